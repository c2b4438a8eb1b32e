//! The alerts for full targets, unbalanced OSTs and exceeded quotas.

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, abbreviated_list};
use crate::activity::ActorKind;
use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::quotas::{ExceededQuotas, QuotaResource};
use crate::site::target::{MountState, Target};
use crate::units::Unit;
use crate::url::Url;

/// The fractions of used space or inodes at which a target raises a warning and a critical alert.
const WARNING_USAGE: f64 = 0.9;
const CRITICAL_USAGE: f64 = 0.98;
/// An OST is out of balance if its usage is at least `MIN_UNBALANCED_USAGE`, and exceeds the median of its
/// peers by `MAX_USAGE_ABOVE_PEERS`. Lustre corrects smaller differences: from 17 %, it prefers emptier OSTs
/// for new files (`LOV_QOS_DEF_THRESHOLD_RR_PCT`, lustre/include/lu_object.h).
const MIN_UNBALANCED_USAGE: f64 = 0.7;
const MAX_USAGE_ABOVE_PEERS: f64 = 0.3;

#[derive(Debug, Clone, Copy)]
enum Resource {
    Space,
    Inodes,
}

pub(super) fn of_target(site: &Site, target: &Target) -> impl Iterator<Item = Alert> + use<> {
    let alerts = [
        nearly_full(target, Resource::Space),
        nearly_full(target, Resource::Inodes),
        unbalanced(site, target),
    ];
    alerts.into_iter().flatten()
}

pub(super) fn is_nearly_full(target: &Target) -> bool {
    [target.space_used(), target.inodes_used()].into_iter().flatten().any(|used| used >= WARNING_USAGE)
}

fn nearly_full(target: &Target, resource: Resource) -> Option<Alert> {
    // The rule names are part of the stored keys.
    let (rule, noun, used) = match resource {
        Resource::Space => ("space is", "space", target.space_used()?),
        Resource::Inodes => ("inodes are", "inode", target.inodes_used()?),
    };
    if used < WARNING_USAGE {
        return None;
    }

    let severity = if used >= CRITICAL_USAGE { Critical } else { Warning };
    let text = format!("{noun} usage is {}", Unit::Share.show(used as f32));
    let (advice, command) = advice_for_full(target, resource);
    let alert = AlertSubject::target(target.name()).graded_alert(Fault::TargetFull, severity, rule, text);
    Some(alert.with_advice(advice).with_command(command))
}

/// Returns the advice for a target that is running out of `resource`, and the command that lists its files.
fn advice_for_full(target: &Target, resource: Resource) -> (String, String) {
    // ZFS has no fixed number of inodes. Lustre estimates it from the free space (`osd_objset_statfs`,
    // lustre/osd-zfs/osd_handler.c).
    let resource = if target.is_on_zfs() { Resource::Space } else { resource };
    let (remedy, option) = match (target.kind, resource) {
        (ObjectKind::Ost, Resource::Space) => (
            "Writes to files on this OST fail when it is full, even if others have free space. Delete files, \
             or move them with lfs migrate.",
            "--ost",
        ),
        (ObjectKind::Ost, Resource::Inodes) => (
            "Without free inodes, this OST gets no new files. Delete small files, or move them with lfs \
             migrate.",
            "--ost",
        ),
        (_, Resource::Space) => (
            "Creating and changing files fails when this MDT is full. Check its page for a changelog \
             backlog, and look for Data-on-MDT files. Deleting data on OSTs frees almost no space on the \
             MDT.",
            "--mdt",
        ),
        (_, Resource::Inodes) => (
            "No file can be created on this MDT when it has no free inodes. Delete files, or move \
             directories to another MDT with lfs migrate -m.",
            "--mdt",
        ),
    };

    let snapshots = if target.is_on_zfs() {
        " Snapshots, other datasets and a ZFS quota can also take the space; check zfs list -o space."
    } else {
        ""
    };
    (
        format!("{remedy}{snapshots} To list the files on this target, run on a Lustre client:"),
        format!("lfs find MOUNT {option} {}_UUID", target.name()),
    )
}

/// Returns an alert for an OST that is much fuller than its peers. Returns `None` once the usage reaches
/// `WARNING_USAGE`, because the OST then has the alert for a full target.
fn unbalanced(site: &Site, target: &Target) -> Option<Alert> {
    if target.kind != ObjectKind::Ost || target.state != MountState::Mounted {
        return None;
    }
    let used = target.space_used().filter(|used| (MIN_UNBALANCED_USAGE..WARNING_USAGE).contains(used))?;
    let peers = site.health.targets.get(target.name())?.peers.space_used(used)?;
    if used - peers < MAX_USAGE_ABOVE_PEERS {
        return None;
    }

    let [used, peers] = [used, peers].map(|share| Unit::Share.show(share as f32));
    let text = format!("OST is out of balance: it is {used} full, and its peers are {peers} full");
    let alert = AlertSubject::target(target.name())
        .alert(Fault::TargetImbalance, "unbalanced", text)
        .with_command(format!("lfs find MOUNT --ost {}_UUID --size +1G", target.name()));
    Some(alert)
}

/// Returns one alert per file system and quota type. A site where exceeded quotas are normal can then mute
/// that alert.
pub(super) fn exceeded_quotas(site: &Site) -> impl Iterator<Item = Alert> {
    site.exceeded_quotas.iter().filter_map(|exceeded| quota_alert(site, exceeded))
}

/// Returns the one alert for all owners in `exceeded`, or `None` if there are none. Its command shows the
/// quota of the first owner.
fn quota_alert(site: &Site, exceeded: &ExceededQuotas) -> Option<Alert> {
    let ExceededQuotas { file_system, kind, master, owners } = exceeded;
    let descriptions = owners.iter().map(|(id, resource)| {
        let owner =
            if *kind == "user" { site.names.label(&ActorKind::User.actor(id.0)) } else { id.0.to_string() };
        let limit = match resource {
            QuotaResource::Space => "space limit".to_owned(),
            QuotaResource::Files => "file limit".to_owned(),
            QuotaResource::SpaceInPool(pool) => format!("space limit of the OST pool {pool}"),
        };
        format!("{kind} {owner} has reached the {limit}")
    });
    let text = format!("quota exceeded: {}", abbreviated_list(descriptions));

    // `lfs quota` selects the quota type with `-u`, `-g` or `-p`. Write `--pool NAME` with a space, because
    // `lfs quota` ignores the name in `--pool=NAME` (`lfs_quota`, lustre/utils/lfs.c).
    let (id, resource) = owners.first()?;
    let pool_option = match resource {
        QuotaResource::SpaceInPool(pool) => format!(" --pool {pool}"),
        QuotaResource::Space | QuotaResource::Files => String::new(),
    };
    let command = format!("lfs quota -h -{} {}{pool_option} MOUNT", kind.get(..1)?, id.0);

    let alert = AlertSubject::new(Subsystem::Lustre, file_system, "/quotas")
        .alert(Fault::QuotaExceeded, &format!("quota {kind}"), text)
        .with_command(command)
        .with_file_systems([file_system.as_str()]);

    let page = Url::new("/quotas").with("only", file_system).with("type", kind);
    Some(Alert { page, servers: vec![master.clone()], ..alert })
}
