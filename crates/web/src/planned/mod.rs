//! Recognizes the alerts that planned work causes. They are shown, but send no notification until the work
//! takes longer than expected.
//!
//! Each source of planned work describes it as a [`Downtime`]: the [`Schedule`] that users fill in, the HA
//! managers, and Pacemaker.

mod manager;
mod pacemaker;
mod schedule;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::Serialize;

pub(crate) use self::schedule::{Schedule, ScheduleError, ScheduledWork, WorkForm};
use crate::alerts::{Alert, Fault};
use crate::site::Site;
use crate::site::target::{MountState, Target};
use crate::time::DAY;

/// How long clients may have to wait for work that has no stated end. It is Lustre's default limit for one
/// recovery (`OBD_RECOVERY_TIME_HARD`, lustre/include/obd_support.h).
const MAX_INTERRUPTION_SECONDS: u64 = 900;
/// Like `MAX_INTERRUPTION_SECONDS`, for work that clients do not notice, such as the repair of a server whose
/// targets run elsewhere.
const MAX_OUT_OF_SERVICE_SECONDS: u64 = DAY;
/// The time that the site needs to return to normal after a recovery or a boot. Within it, clients catch up
/// and the observers deliver new readings.
const CATCH_UP_SECONDS: u64 = 120;
/// An alert may start up to this long before the work that caused it, because its start time is the time of
/// the last good reading.
const MAX_BACKDATING_SECONDS: u64 = 60;

/// The planned work that explains an alert.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
pub(crate) struct Planned {
    /// A description of the work, for display.
    pub description: String,
    /// The Unix time by which the alert should have cleared.
    pub until: u64,
    /// `until` has passed, so the alert is treated like any other.
    pub has_overrun: bool,
}

impl Alert {
    /// Returns whether the alert is an expected result of planned work that has not taken longer than
    /// expected.
    pub(crate) fn is_planned(&self) -> bool {
        self.planned.as_ref().is_some_and(|planned| !planned.has_overrun)
    }
}

/// Work that takes servers or targets out of service.
#[derive(Debug, Default)]
struct Downtime<'a> {
    description: String,
    /// The servers that are expected to be down, by their names in [`Site::servers`].
    servers: BTreeSet<&'a str>,
    /// The targets and resource groups that are expected to be unavailable.
    targets: BTreeSet<&'a str>,
    /// `None` if the start is unknown.
    began: Option<u64>,
    /// `None` if the work has no stated end. Each alert then counts as planned until its `default_deadline`.
    ends: Option<u64>,
}

/// Sets [`Alert::planned`] for each alert that planned work explains, also if that work has overrun. If there
/// are several explanations, the one that ends last is used. The alerts must already have their start times.
pub(crate) fn mark(alerts: &mut [Alert], site: &Site, schedule: &Schedule, now: u64) {
    if alerts.is_empty() {
        return;
    }

    let mut downtimes = schedule.downtimes(site, now);
    downtimes.extend(manager::downtimes(site, now));
    downtimes.extend(pacemaker::downtimes(site, now));

    // A double mount destroys data, so its alert is never marked as planned.
    for alert in alerts.iter_mut().filter(|alert| alert.kind != Fault::DoubleMount) {
        // Each explanation is a description of the work, and the time by which the alert should clear.
        // Scheduled work explains any alert about the objects that it names. A downtime explains only the
        // alerts that are expected while its servers or targets are out of service.
        let mut explanations = Vec::new();
        for work in schedule.begun(now).filter(|work| work.covers(alert)) {
            explanations.push((work.description(), work.until));
        }
        for downtime in downtimes.iter().filter(|downtime| downtime.explains(alert, site)) {
            let until = downtime.ends.unwrap_or_else(|| default_deadline(alert, site));
            explanations.push((downtime.description.clone(), until));
        }
        if alert.is_deliberate {
            explanations.push(("an operator's command".to_owned(), default_deadline(alert, site)));
        }

        // Ignore work that ended before the alert began. Such work is unrelated to the alert, and must not be
        // reported as taking too long.
        explanations.retain(|(_, until)| alert.since() < *until);
        let last_to_end = explanations.into_iter().max_by_key(|(_, until)| *until);
        alert.planned =
            last_to_end.map(|(description, until)| Planned { description, until, has_overrun: now >= until });
    }
}

/// Returns the time until which an alert is tolerated if its work has no stated end.
fn default_deadline(alert: &Alert, site: &Site) -> u64 {
    let delays_clients = match Reach::of(alert) {
        // The alert for a server that is down lists the server's targets until they run elsewhere.
        Reach::Server | Reach::AllServers | Reach::Redundancy => alert
            .targets
            .iter()
            .any(|name| site.targets.get(name).is_none_or(|target| !site.is_stopped_deliberately(target))),
        // An unavailable mover delays no client: other movers take over from a drained one. If none can, a
        // separate alert is raised.
        _ => alert.kind != Fault::MoverUnavailable,
    };

    let limit = if delays_clients { MAX_INTERRUPTION_SECONDS } else { MAX_OUT_OF_SERVICE_SECONDS };
    alert.since().saturating_add(limit)
}

/// The object whose downtime explains an alert. The alert is expected while this object is out of service.
#[derive(Debug, Clone, Copy)]
enum Reach {
    /// The server that the alert is about.
    Server,
    /// All servers that report the fault.
    AllServers,
    /// A failover partner of the server that the alert is about.
    Redundancy,
    /// All targets that the alert is about.
    Targets,
    /// Any target that the alert is about.
    AnyTarget,
    /// The server, or any target on it.
    ServerOrTarget,
    /// Any target of the file system.
    FileSystem,
    /// Downtime does not cause the alert.
    Nothing,
}

impl Reach {
    fn of(alert: &Alert) -> Self {
        use Fault::*;
        match alert.kind {
            ServerDown | HostState | ObserverSilent => Self::Server,
            // For example, the alert for a fence device is expected while its server is being repaired.
            Other if alert.targets.is_empty() => Self::Server,
            // The alert is about the LNet interface of one server, or about a router that many servers cannot
            // reach.
            Network if alert.targets.is_empty() => Self::AllServers,
            NoFailoverHost => Self::Redundancy,
            NoNewFiles => Self::Targets,
            // If a probe has trouble opening files, its alert lists the MDTs. Opening a file can involve any
            // of the MDTs, but no OST.
            ProbeFailed | ProbeSlow if !alert.targets.contains(&alert.subject) => Self::AnyTarget,
            TargetDown | TargetUnknown | TargetUnreachable | Recovery | TargetStalled | TargetSlow
            | TargetAvoided | CoordinatorOff | ProbeFailed | ProbeSlow | Network => Self::Targets,
            ReadBlocked | MgsDown | ServerOverloaded | RecurringErrors => Self::ServerOrTarget,
            FileSystemSlow | HsmDelayed | PolicyStalled => Self::FileSystem,
            _ => Self::Nothing,
        }
    }
}

impl Downtime<'_> {
    fn explains(&self, alert: &Alert, site: &Site) -> bool {
        // Work that began after the alert does not explain it. The operator may only be reacting to the
        // fault.
        if self.began.is_some_and(|began| alert.since().saturating_add(MAX_BACKDATING_SECONDS) < began) {
            return false;
        }

        let has_server = alert.servers.first().is_some_and(|server| self.servers.contains(server.as_str()));
        let mut targets = self.targets.iter().filter_map(|name| site.targets.get(*name));
        match Reach::of(alert) {
            Reach::Server => has_server,
            Reach::AllServers => {
                has_server && alert.servers.iter().all(|server| self.servers.contains(server.as_str()))
            }
            Reach::Redundancy => alert.servers.iter().any(|server| self.servers.contains(server.as_str())),
            Reach::Targets => self.has_all_targets_of(alert, site),
            Reach::AnyTarget => targets.any(|target| alert.targets.contains(target.name())),
            Reach::ServerOrTarget => {
                has_server || targets.any(|target| alert.servers.contains(&target.server))
            }
            Reach::FileSystem => targets.any(|target| alert.file_systems.contains(&target.file_system)),
            Reach::Nothing => false,
        }
    }

    /// Returns whether this downtime includes all targets of an alert. An HA manager's alert also lists its
    /// resource group, which counts only if the alert lists no known target.
    fn has_all_targets_of(&self, alert: &Alert, site: &Site) -> bool {
        let mut known = alert.targets.iter().filter(|name| site.targets.contains_key(*name)).peekable();
        if known.peek().is_some() {
            known.all(|name| self.targets.contains(name.as_str()))
        } else {
            alert.targets.iter().any(|name| self.targets.contains(name.as_str()))
        }
    }
}

/// Returns whether a target is not known to be mounted, is in recovery, or has only just completed one.
fn is_down_or_recovering(target: &Target, now: u64) -> bool {
    target.state != MountState::Mounted
        || target.recovery().is_some()
        || recovery_end(target).is_some_and(|end| now < end.saturating_add(CATCH_UP_SECONDS))
}

/// Returns when the target's recovery ended. Unlike [`Target::recovered_at`], it returns `None` if the
/// observer does not report the time.
fn recovery_end(target: &Target) -> Option<u64> {
    let recovery = target.facts.recovery.as_ref()?;
    recovery.started_at?.checked_add(recovery.duration?)
}

/// Returns the names under which the site has these hosts.
fn server_names<'a, 'b>(site: &'a Site, hosts: impl IntoIterator<Item = &'b str>) -> BTreeSet<&'a str> {
    hosts.into_iter().filter_map(|host| site.server(host)).map(|(name, _)| name).collect()
}
