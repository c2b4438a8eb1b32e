//! The `targets` source: space, connections, recovery status and operations of this server's targets.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use coordinatool_observer_api::storage::Mount;
use coordinatool_observer_api::targets::{Changelog, Recovery, Restriction, Target, Targets};
use serde_json::{Value, json};

use super::storage::lustre_mounts;
use super::{allocation, component, operations};
use crate::formats::changelog;
use crate::formats::{recovery, stats};
use crate::metrics::{Family, Metrics};
use crate::parameters::Parameters;
use crate::reader::uptime;

/// A list of numeric parameters, each with the metric that exports it.
type Numbers<const N: usize> = [(&'static str, Family); N];

static EXPORTS: Family =
    Family::gauge("lustre_exports_total", "Connections to a target, including those from other servers");
static GRANTS: Numbers<3> = [
    (
        "tot_dirty",
        Family::gauge(
            "lustre_exports_dirty_total",
            "Dirty bytes that clients have cached but not yet written to an OST",
        ),
    ),
    (
        "tot_granted",
        Family::gauge(
            "lustre_exports_granted_total",
            "Space that an OST has granted to clients for cached writes, in bytes",
        ),
    ),
    (
        "tot_pending",
        Family::gauge(
            "lustre_exports_pending_total",
            "Granted space that is currently being written, in bytes",
        ),
    ),
];
static EVICTIONS: Numbers<1> =
    [("eviction_count", Family::counter("lustre_evictions_total", "Clients that a target has evicted"))];
static SPACE: Numbers<5> = [
    ("kbytesavail", Family::gauge("lustre_available_kilobytes", "Space available to users, in KiB")),
    ("kbytesfree", Family::gauge("lustre_free_kilobytes", "Free space including reserved blocks, in KiB")),
    ("kbytestotal", Family::gauge("lustre_capacity_kilobytes", "Capacity of a target, in KiB")),
    ("filesfree", Family::gauge("lustre_inodes_free", "Free inodes on a target")),
    ("filestotal", Family::gauge("lustre_inodes_maximum", "Total inodes on a target")),
];
static LOCKS: Numbers<4> = [
    (
        "contended_locks",
        Family::gauge(
            "lustre_lock_contended_total",
            "Number of conflicting locks at which a resource counts as contended",
        ),
    ),
    (
        "contention_seconds",
        Family::gauge(
            "lustre_lock_contention_seconds_total",
            "Time for which a resource stays marked as contended, in seconds",
        ),
    ),
    ("lock_count", Family::gauge("lustre_lock_count_total", "Number of LDLM locks on a target")),
    (
        "lock_timeouts",
        Family::counter(
            "lustre_lock_timeout_total",
            "Lock timeouts: a client did not release a lock in time",
        ),
    ),
];
static PEERS: Numbers<2> = [
    (
        "active",
        Family::gauge("lustre_osp_active", "1 if an MDT's connection to a target is active, otherwise 0"),
    ),
    (
        "max_create_count",
        Family::gauge(
            "lustre_osp_max_create_count",
            "Maximum number of objects that an MDT precreates on an OST; 0 disables new objects",
        ),
    ),
];

static CHANGELOG: Family =
    Family::gauge("lustre_changelog_current_index", "Index of the latest record in an MDT's changelog");
static CHANGELOG_USER: Family = Family::gauge(
    "lustre_changelog_user_index",
    "Index of the last changelog record that a changelog user has cleared",
);
static CHANGELOG_IDLE: Family =
    Family::gauge("lustre_changelog_user_idle_sec", "Seconds since a changelog user last cleared records");

/// Adds the target metrics and returns the JSON of this source.
pub(crate) fn read(parameters: &Parameters, root: &Path, metrics: &mut Metrics) -> Value {
    let targets = mounted_targets(parameters, root, metrics);
    add_lock_metrics(parameters, metrics);
    let restrictions = read_peers(parameters, metrics);
    operations::add_client_mount_metrics(parameters, metrics);

    // This directory has one file per file system (`lproc_mgs_add_live`, lustre/mgs/lproc_mgs.c), and two for
    // the MGS's own logs.
    let mut file_systems = parameters.names("mgs/MGS/live");
    file_systems.retain(|name| !["params", "nodemap"].contains(&name.as_str()));

    let pools = allocation::pools(parameters);
    json!(Targets {
        targets,
        has_mgs: parameters.names("mgs").contains("MGS"),
        mgs_of: file_systems.into_iter().collect(),
        restrictions,
        backlogs: parameters
            .names("osp")
            .iter()
            .filter_map(|osp| allocation::backlog(parameters, osp))
            .collect(),
        pools,
    })
}

/// Each mounted target has a directory below `osd-ldiskfs` or `osd-zfs`.
fn mounted_targets(parameters: &Parameters, root: &Path, metrics: &mut Metrics) -> Vec<Target> {
    let mounts = lustre_mounts(&fs::read(root.join("proc/self/mounts")).unwrap_or_default());
    let mut targets = Vec::new();
    for directory in parameters.names("") {
        let Some(backend) = directory.strip_prefix("osd-") else { continue };
        for name in parameters.names(&directory) {
            if let Some(component) = component(&name) {
                targets.push(read_target(parameters, name, component, backend, &mounts, metrics));
            }
        }
    }
    targets
}

/// Returns the block devices and datasets of the mounted targets.
pub(super) fn mounted_devices(parameters: &Parameters) -> Vec<String> {
    let mut devices = Vec::new();
    for directory in parameters.names("").iter().filter(|name| name.starts_with("osd-")) {
        for name in parameters.names(directory) {
            devices.extend(
                parameters.text(&format!("{directory}/{name}/mntdev")).map(|text| text.trim().to_owned()),
            );
        }
    }
    devices
}

fn add_lock_metrics(parameters: &Parameters, metrics: &mut Metrics) {
    for namespace in parameters.names("ldlm/namespaces") {
        // Target namespaces are named like mdt-testfs0-MDT0000_UUID or filter-testfs0-OST0000_UUID. All
        // others belong to clients.
        let target = namespace.strip_prefix("mdt-").or_else(|| namespace.strip_prefix("filter-"));
        let Some(target) = target.and_then(|name| name.strip_suffix("_UUID")) else { continue };
        let Some(component) = component(target) else { continue };

        let labels = [("component", component), ("target", target)];
        export_numbers(parameters, &format!("ldlm/namespaces/{namespace}"), &LOCKS, &labels, metrics);
    }
}

/// Adds the metrics of the MDTs' connections to other targets. Returns the targets on which an MDT of this
/// server creates no objects.
fn read_peers(parameters: &Parameters, metrics: &mut Metrics) -> Vec<Restriction> {
    let mut restrictions = Vec::new();
    for name in parameters.names("osp") {
        // A name such as testfs0-OST0001-osc-MDT0000 is an MDT's connection to an OST.
        let Some(component) = name.rsplit('-').nth(2).and_then(component) else { continue };

        let labels = [("component", component), ("target", &*name)];
        let [active, max_create_count] =
            export_numbers(parameters, &format!("osp/{name}"), &PEERS, &labels, metrics);
        restrictions.extend(allocation::restriction(parameters, &name, active, max_create_count));
    }

    allocation::retain_of_running_mdts(parameters, &mut restrictions);
    restrictions
}

/// Exports the `wanted` parameters of `directory` as metrics, and returns their values in the same order.
fn export_numbers<const N: usize>(
    parameters: &Parameters,
    directory: &str,
    wanted: &'static Numbers<N>,
    labels: &[(&str, &str)],
    metrics: &mut Metrics,
) -> [Option<u64>; N] {
    wanted.each_ref().map(|(name, family)| {
        let number = parameters.number(&format!("{directory}/{name}"))?;
        metrics.add(family, labels, number);
        Some(number)
    })
}

/// Reads one mounted target, adds its metrics, and returns its JSON representation. `component` is `ost`,
/// `mdt` or `mgt`, and `backend` is `ldiskfs` or `zfs`.
fn read_target(
    parameters: &Parameters,
    name: String,
    component: &'static str,
    backend: &str,
    mounts: &[Mount],
    metrics: &mut Metrics,
) -> Target {
    let labels = [("component", component), ("target", &*name)];

    // The parameter directory of the target's backing device (OSD).
    let osd = format!("osd-{backend}/{name}");
    let [available, free, size, free_inodes, inodes] =
        export_numbers(parameters, &osd, &SPACE, &labels, metrics);
    let bulk_io = operations::add_bulk_io_metrics(parameters, &osd, &labels, metrics);

    // The parameter directory of the service that clients connect to.
    let service = match component {
        "ost" => format!("obdfilter/{name}"),
        "mdt" => format!("mdt/{name}"),
        _ => format!("mgs/{name}"),
    };
    let exports = parameters.number(&format!("{service}/num_exports"));
    if let Some(exports) = exports {
        metrics.add(&EXPORTS, &labels, exports);
    }
    // Older Lustre versions do not count evictions (`eviction_count_show`,
    // lustre/obdclass/lprocfs_status_server.c).
    let [evictions] = export_numbers(parameters, &service, &EVICTIONS, &labels, metrics);

    // An MDT counts its metadata operations in a separate file.
    let stats_file = if component == "mdt" { "md_stats" } else { "stats" };
    let stats = parameters.text(&format!("{service}/{stats_file}"));
    match component {
        "ost" => {
            export_numbers(parameters, &service, &GRANTS, &labels, metrics);
            let osd_stats = parameters.text(&format!("{osd}/stats")).unwrap_or_default();
            operations::add_cache_metrics(&osd_stats, &name, metrics);
            operations::add_ost_metrics(stats.as_deref().unwrap_or_default(), &name, metrics);
        }
        "mdt" => operations::add_mdt_metrics(stats.as_deref().unwrap_or_default(), &name, metrics),
        _ => {}
    }

    let recovery = read_recovery(parameters, &service);
    if let Some(recovery) = &recovery {
        recovery::measure(recovery, component, &name, metrics);
    }

    let device = parameters.text(&format!("{osd}/mntdev")).map(|text| text.trim().to_owned());
    let mounted_on = device.as_deref().and_then(|device| mount_point(mounts, device));
    Target {
        component: component.to_owned(),
        backend: Some(backend.to_owned()),
        device,
        mounted_on,
        size_kilobytes: size,
        free_kilobytes: free,
        available_kilobytes: available,
        inodes,
        free_inodes,
        exports,
        evictions,
        operations: stats.as_deref().and_then(operation_totals),
        dirty_bytes: parameters.number(&format!("{service}/tot_dirty")),
        pending_bytes: super::pending::bytes(parameters, &service),
        flags: allocation::flags(parameters, &service, &osd),
        bulk_io,
        changelog: if component == "mdt" { read_changelog(parameters, &name, metrics) } else { None },
        hsm_control: parameters.text(&format!("{service}/hsm_control")).map(|state| state.trim().to_owned()),
        recovery,
        name,
    }
}

fn read_recovery(parameters: &Parameters, service: &str) -> Option<Recovery> {
    let text = parameters.text(&format!("{service}/recovery_status"))?;
    Some(recovery::without_times_since_boot(recovery::parse(&text), uptime().as_secs()))
}

/// Returns `None` if a byte count is unreadable, because a sum of 0 would look like an idle target.
fn operation_totals(text: &str) -> Option<BTreeMap<String, [u64; 2]>> {
    if stats::operations(text).any(|operation| operation.unit == "bytes" && operation.sum.is_none()) {
        return None;
    }
    Some(stats::totals(text).map(|(name, samples, sum)| (name.to_owned(), [samples, sum])).collect())
}

/// Returns the mount point of a target's device.
fn mount_point(mounts: &[Mount], device: &str) -> Option<String> {
    mounts.iter().find(|mount| mount.source == device).map(|mount| mount.path.clone())
}

/// Reads `changelog_users` and adds its metrics.
fn read_changelog(parameters: &Parameters, mdt: &str, metrics: &mut Metrics) -> Option<Changelog> {
    // The MDD device of testfs0-MDT0000 is named testfs0-MDD0000. Its directory can have either name.
    let text = [mdt.to_owned(), mdt.replace("-MDT", "-MDD")]
        .iter()
        .find_map(|name| parameters.text(&format!("mdd/{name}/changelog_users")));
    let changelog = changelog::parse(&text?);
    if let Some(index) = changelog.current_index {
        metrics.add(&CHANGELOG, &[("target", mdt)], index);
    }
    for user in &changelog.users {
        let labels = [("target", mdt), ("user", &*user.id)];
        metrics.add(&CHANGELOG_USER, &labels, user.index);
        if let Some(idle) = user.idle_seconds {
            metrics.add(&CHANGELOG_IDLE, &labels, idle);
        }
    }
    Some(changelog)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mount_points() {
        let mounts = "/dev/sda1 / ext4 rw 0 0\n/dev/vdb /mnt/mdt\\0400 lustre ro,svname=a 0 0\n\
            pool/ost0 /mnt/ost0 lustre_tgt rw 0 0\n";
        let mounts = &lustre_mounts(mounts.as_bytes());
        assert_eq!(mount_point(mounts, "/dev/vdb").as_deref(), Some("/mnt/mdt 0"));
        assert_eq!(mount_point(mounts, "pool/ost0").as_deref(), Some("/mnt/ost0"));
        assert_eq!(mount_point(mounts, "/dev/sda1"), None);
    }
}
