//! The alerts for a target that is mounted twice, not mounted, in recovery or nearly full, and for a missing
//! MGS.

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_api::status::{HostState, Phase};
use coordinatool_observer_api::source_name;

use super::{Alert, AlertSubject, Fault, capacity, recovery};
use crate::events::Subsystem;
use crate::history::SLOT_SECONDS;
use crate::site::manager::mounting_resource;
use crate::site::target::{MountState, Target};
use crate::site::{ConnectionState, MgsLocation, Site};
use crate::time::seconds;

/// How long an MGS may take to start on another server before an alert is raised.
const MGS_MOVE_SECONDS: u64 = 45;

pub(crate) fn double_mounts(site: &Site) -> impl Iterator<Item = Alert> {
    let servers = site.servers.values().filter(|server| server.is_fresh(source_name::TARGETS));
    servers.flat_map(|server| server.targets.values()).filter_map(|target| double_mount(site, target))
}

/// Returns an alert if the target `one`, which a server reports as mounted, is also mounted on another
/// server.
fn double_mount(site: &Site, one: &Target) -> Option<Alert> {
    let other = site.targets.get(one.name())?;
    if other.server == one.server || other.state != MountState::Mounted {
        return None;
    }

    // After a move, both servers report the target for a short time, but their readings do not overlap.
    let overlap_seconds = one.read_at.min(other.read_at).saturating_sub(one.since.max(other.since));
    if overlap_seconds < SLOT_SECONDS {
        return None;
    }

    let text = format!("double mount: the target is mounted on both {} and {}", one.server, other.server);
    let alert = AlertSubject::target(one.name()).alert(Fault::DoubleMount, "twice", text);
    Some(alert.with_file_systems([&*one.file_system]))
}

/// Returns all alerts of targets except [`double_mounts`].
pub(crate) fn find(site: &Site) -> Vec<Alert> {
    // A target that is only known from the history may be on a server that has not been polled yet.
    let is_complete = site.is_complete();
    let targets = site.targets.values().filter(|target| is_complete || !target.server.is_empty());

    let mut found = Vec::new();
    for target in targets {
        let alerts = not_mounted(site, target).into_iter().chain(recovery::in_recovery(target));
        let alerts = alerts.chain(capacity::of_target(site, target));
        found.extend(alerts.map(|alert| alert.with_file_systems([&*target.file_system])));
    }

    found.extend(site.mgs_locations.iter().filter_map(|(name, location)| missing_mgs(site, name, location)));
    found
}

/// Returns an alert if a file system's MGS is no longer mounted on its last known server, although targets of
/// the file system are mounted.
fn missing_mgs(site: &Site, file_system: &str, last: &MgsLocation) -> Option<Alert> {
    let server = site.servers.get(&last.server).filter(|server| server.is_fresh(source_name::TARGETS))?;
    if server.targets_read_at.saturating_sub(last.seen_at) < MGS_MOVE_SECONDS {
        return None;
    }
    // An MGS that has just started lists a file system only after it has loaded that file system's
    // configuration (`mgs_find_or_make_fsdb`, lustre/mgs/mgs_llog.c).
    let is_starting = site.servers.values().any(|server| server.has_mgs && server.mgs_of.is_empty());
    let mut targets = site.targets.values().filter(|target| target.file_system == file_system);
    if is_starting || !targets.any(|target| target.state == MountState::Mounted) {
        return None;
    }

    let text = format!("the MGS is not mounted; it was last mounted on {}", last.server);
    let alert = AlertSubject::new(Subsystem::Lustre, file_system, "/fs")
        .alert(Fault::MgsDown, "mgs", text)
        .with_since(last.seen_at)
        .with_file_systems([file_system]);
    Some(Alert { servers: vec![last.server.clone()], ..alert })
}

/// Returns the alert for a target that is unmounted or whose state is unknown. There is none if its server's
/// observer does not respond, if it was stopped deliberately, or if a manager has newer evidence that it is
/// running.
fn not_mounted(site: &Site, target: &Target) -> Option<Alert> {
    if target.state == MountState::Mounted {
        return None;
    }
    // The alert for a silent observer covers the targets of its server, unless they are known to be down.
    let is_observer_silent = site.servers.get(&target.server).is_some_and(|server| server.is_silent());
    let awaits_start = is_observer_silent && awaits_start(site, target);
    let is_covered = is_observer_silent && !awaits_start;
    if is_covered || site.is_stopped_deliberately(target) || manager_reports_running(site, target) {
        return None;
    }

    // Never advise mounting the target manually, because that can cause a double mount.
    const SEE_HA_PAGE: &str = "The High availability page shows why the target has not failed over. To test \
                               whether the target responds, run on a Lustre client:";
    const CHECK_SERVER: &str = "The server may be overloaded, or a disk may hang. To test whether the target \
                                responds, run on a Lustre client:";
    const UNMANAGED: &str = "The HA manager does not start the target, because it is set to unmanaged. \
         You can make it managed again on the High availability page. To test whether the target \
         responds, run on a Lustre client:";
    let server = &target.server;
    // A target without a server is only known from the history.
    let (kind, text, advice) = if target.state == MountState::Unmounted || awaits_start {
        let is_unmanaged = site.group_of(target).is_some_and(|group| !group.managed);
        let advice = if is_unmanaged { UNMANAGED } else { SEE_HA_PAGE };
        (Fault::TargetDown, format!("target is not mounted; it was last mounted on {server}"), advice)
    } else if server.is_empty() {
        (Fault::TargetUnknown, "target is not mounted on any responding server".to_owned(), SEE_HA_PAGE)
    } else {
        let text = format!("target state unknown: no current data from the observer on {server}");
        (Fault::TargetUnknown, text, CHECK_SERVER)
    };

    let alert = AlertSubject::target(target.name()).alert(kind, "gone", text);
    Some(alert.with_since(target.read_at).with_advice(advice).with_command("lfs check servers"))
}

/// Returns whether a manager reports that the target's last server is up, and that the target is not running.
/// That is the case if the server has rebooted before the end of the failover.
pub(super) fn awaits_start(site: &Site, target: &Target) -> bool {
    site.managed_host(&target.server).is_some_and(|host| host.state == HostState::Connected)
        && site.group_of(target).is_some_and(|group| group.phase != Phase::Running)
}

/// For a target that no observer reports as mounted, returns since when the target has been running according
/// to its HA manager. Returns `None` unless the manager reports it as running and has newer information than
/// the observers.
pub(super) fn running_unobserved_since(site: &Site, target: &Target) -> Option<u64> {
    if !manager_reports_running(site, target) {
        return None;
    }
    let group = site.group_of(target)?;
    let started = mounting_resource(group, target)?.on.get(group.location.as_ref()?);
    Some(started.map_or(target.read_at, |started| seconds(started.since)))
}

/// Returns whether a manager reports the target as running and has newer information than the observers. That
/// is the case just after a failover, and while the target's observer is down.
fn manager_reports_running(site: &Site, target: &Target) -> bool {
    if site.managers.values().any(|manager| manager.connection != ConnectionState::Responding) {
        return false;
    }
    let Some(group) = site.group_of(target).filter(|group| group.phase == Phase::Running) else {
        return false;
    };
    let Some(host) = &group.location else { return false };
    if target.state == MountState::Unknown || !is_same_host(host.as_str(), &target.server) {
        return true;
    }

    // The target is on the server where it was last observed. The manager's information is newer only if the
    // manager has restarted the target there after the observer's last reading.
    let Some(started) = mounting_resource(group, target).and_then(|resource| resource.on.get(host)) else {
        return false;
    };
    site.servers
        .get(&target.server)
        .is_some_and(|server| server.targets_read_at <= seconds(started.since) + 1)
}
