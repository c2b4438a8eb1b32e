//! Recognizes the moves, fencings and alerts that planned work causes, for as long as that work has neither
//! failed nor taken longer than expected.
//!
//! *Planned work* is an operator's command that stops, starts or moves groups, a maintenance, a deactivated
//! host, or an orderly shutdown. Anything that this module does not recognize counts as unplanned, and is
//! reported to the receivers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_alert::AlertId;
use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{Event, EventKind};
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::reasons::{DrainProgress, FenceWait, WaitReason};
use coordinatool_ha_api::status::{AlertKind, GroupStatus, HostState, Phase};

/// How long a command or a reboot may take. The web UI uses the same limits.
const MAX_INTERRUPTION: Duration = Duration::from_secs(15 * 60);
/// How long an alert about a deactivated host counts as planned work. The limit is long, because Lustre
/// clients do not notice such a host.
const MAX_OUT_OF_SERVICE: Duration = Duration::from_secs(24 * 3600);

/// The host on which each group was last seen running.
pub(super) type LastHosts = BTreeMap<GroupId, HostId>;

/// How an event relates to planned work.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Relation {
    /// The event is the fencing that `ctool ha power off` has requested.
    RequestedPowerOff,
    /// Planned work is interrupting a group, and the event is the first failure of a resource in that group.
    FailureOfWork,
    Other,
}

/// The cause that is stopping or moving a group, or that keeps it from running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Interruption {
    /// Planned work, which should be complete at the time `until`.
    Planned { until: Mono },
    /// A fault. An operator's command that reacts to the fault does not turn the fault into planned work.
    Fault,
}

/// The planned work in one cluster. Each poll calls [`Self::record_event`] for each new event, then
/// [`Self::record_status`], then the queries, and last [`Self::forget_completed`].
#[derive(Debug, Default)]
pub(super) struct PlannedWork {
    groups: BTreeMap<GroupId, Interruption>,
    /// The hosts that were shut down or powered off deliberately, and the time by which each should be back.
    rebooting_hosts: BTreeMap<HostId, Mono>,
    /// The hosts whose `ctool ha power off` has no result yet.
    requested_power_offs: BTreeSet<HostId>,
    /// When each open alert was first seen. The alert's own `since` can be earlier, because `since` is the
    /// time of the last change of the alert's host or group.
    alerts_seen_at: BTreeMap<AlertId, Mono>,
}

/// Methods that record the progress of planned work.
impl PlannedWork {
    /// Replays the events in `history` to find the planned work that is still in progress. That work keeps
    /// its original time limit. Returns the host on which each group last ran.
    pub(super) fn replay(&mut self, now: Now, history: &[Event], status: &DetailedStatus) -> LastHosts {
        use EventKind::*;
        let mut last_hosts = LastHosts::new();
        for event in history {
            // An event can be in the future, if the previous manager had another clock.
            let age = Duration::from_nanos(u64::try_from(now.wall.0.saturating_sub(event.at)).unwrap_or(0));
            let until = now.mono + MAX_INTERRUPTION.saturating_sub(age);

            match event.kind() {
                Running => {
                    let group = GroupId::from(event.object.as_str());
                    // A `Running` event has a `comment` if the group is still waiting for something, such as
                    // its move. So only an event without a `comment` ends the interruption.
                    if event.comment.is_none() {
                        self.groups.remove(&group);
                    }
                    last_hosts.extend(event.host.clone().map(|host| (group, host)));
                }
                // The events do not show which groups the jobs of these commands have stopped. So count all
                // groups as interrupted. The next `Running` event of a group ends that group's interruption.
                FsStart | FsNids | FsCheck | SiteStart => {
                    for group in &status.groups {
                        self.interrupt(&group.id, Interruption::Planned { until });
                    }
                }
                _ => drop(self.apply_event(now.mono, until, event, status, &last_hosts)),
            }
        }
        last_hosts
    }

    /// Records the start of planned work if the event announces such work. Ends the planned work if the event
    /// shows that the work has failed.
    pub(super) fn record_event(
        &mut self,
        now: Mono,
        event: &Event,
        status: &DetailedStatus,
        last_hosts: &LastHosts,
    ) -> Relation {
        self.apply_event(now, now + MAX_INTERRUPTION, event, status, last_hosts)
    }

    /// Like [`Self::record_event`], for work that should be complete at the time `until`.
    fn apply_event(
        &mut self,
        now: Mono,
        until: Mono,
        event: &Event,
        status: &DetailedStatus,
        last_hosts: &LastHosts,
    ) -> Relation {
        let relation = self.record_host_event(event, until);

        let Some(interruption) = interruption_by(event, until) else { return relation };
        let mut has_work_failed = false;
        for group in status.groups.iter().filter(|group| concerns(event, group, last_hosts)) {
            // In a maintenance, the operator may stop resources manually. Monitors report that as a failure.
            if is_in_maintenance(group, status, last_hosts) {
                continue;
            }

            has_work_failed |= event.kind() == EventKind::Failed && self.is_interrupted(now, &group.id);
            self.interrupt(&group.id, interruption);
        }
        if has_work_failed { Relation::FailureOfWork } else { relation }
    }

    /// Records the start and the end of a deliberate shutdown or power-off of a host.
    fn record_host_event(&mut self, event: &Event, until: Mono) -> Relation {
        let host = event.object.as_str();
        match event.kind() {
            EventKind::Leaving => {
                self.rebooting_hosts.insert(host.into(), until);
            }
            EventKind::PowerOffRequested => {
                self.rebooting_hosts.insert(host.into(), until);
                self.requested_power_offs.insert(host.into());
            }
            EventKind::Fence => {
                if self.requested_power_offs.remove(host) {
                    return Relation::RequestedPowerOff;
                }
                self.rebooting_hosts.remove(host);
            }
            EventKind::Connected | EventKind::FenceRequested | EventKind::FenceFailed => {
                self.rebooting_hosts.remove(host);
                self.requested_power_offs.remove(host);
            }
            _ => {}
        }
        Relation::Other
    }

    fn interrupt(&mut self, group: &GroupId, interruption: Interruption) {
        if self.groups.get(group) != Some(&Interruption::Fault) {
            self.groups.insert(group.clone(), interruption);
        }
    }

    /// Records when each alert was first seen. Also records the planned work that lasts until an operator
    /// ends it: maintenance, and groups that an operator has stopped.
    pub(super) fn record_status(&mut self, now: Mono, status: &DetailedStatus, last_hosts: &LastHosts) {
        // After a maintenance period or an operator's stop, the next start of the group is planned work too.
        // This includes groups that a `ctool fs` or `ctool site` command has stopped, because the jobs of
        // these commands stop groups as an operator would.
        let planned = Interruption::Planned { until: now + MAX_INTERRUPTION };
        for group in &status.groups {
            if is_in_maintenance(group, status, last_hosts) {
                self.groups.insert(group.id.clone(), planned);
            } else if group.stopped_by_operator {
                self.interrupt(&group.id, planned);
            }
        }

        let earlier = std::mem::take(&mut self.alerts_seen_at);
        for alert in &status.alerts {
            self.alerts_seen_at.insert(alert.id.clone(), earlier.get(&alert.id).copied().unwrap_or(now));
        }
    }

    /// Forgets the interruptions of the groups that are running again. `events` are the new events of the
    /// current poll.
    pub(super) fn forget_completed(
        &mut self,
        status: &DetailedStatus,
        events: &[Event],
        last_hosts: &LastHosts,
    ) {
        let running_events = events.iter().filter(|event| event.kind() == EventKind::Running);
        let started: BTreeSet<&str> = running_events.map(|event| event.object.as_str()).collect();

        for group in &status.groups {
            // The phase `Running` alone does not end planned work, because a command may not have stopped the
            // group yet. It is safe to forget the interruption of a group in maintenance, because each poll
            // records that interruption again.
            let has_ended = started.contains(group.id.as_str())
                || is_in_maintenance(group, status, last_hosts)
                || self.groups.get(&group.id) == Some(&Interruption::Fault);
            if has_ended && group.phase == Phase::Running && group.waits_for.is_empty() {
                self.groups.remove(&group.id);
            }
        }
    }
}

/// Queries that tell whether planned work explains a move or an alert.
impl PlannedWork {
    /// Returns whether planned work is stopping, starting or moving a group, and has not exceeded its time
    /// limit.
    pub(super) fn is_interrupted(&self, now: Mono, group: &GroupId) -> bool {
        matches!(self.groups.get(group), Some(Interruption::Planned { until }) if now < *until)
    }

    /// Returns whether an alert is an expected result of planned work that has not exceeded its time limit.
    pub(super) fn explains(
        &self,
        now: Mono,
        alert: &DetailedAlert,
        status: &DetailedStatus,
        last_hosts: &LastHosts,
    ) -> bool {
        let age = self.alerts_seen_at.get(&alert.id).map_or(Duration::ZERO, |seen_at| now.since(*seen_at));
        let may_be_down = |host: &str| self.may_be_down(now, host, age, status);

        match alert.kind {
            // `FenceDeviceFailing` is expected too, because a server that is unplugged for repair takes its
            // fence device down with it.
            AlertKind::HostLost
            | AlertKind::AgentDown
            | AlertKind::HostFenced
            | AlertKind::FenceDeviceFailing => may_be_down(&alert.object),

            AlertKind::NoFailoverHost => first_group_without_failover(alert, status).is_some_and(|group| {
                let hosts = group.failover.iter().chain([&group.home]).map(HostId::as_str);
                hosts.filter(|host| *host != alert.object).all(may_be_down)
            }),

            AlertKind::GroupDown | AlertKind::GroupWaiting => {
                let Some(group) = status.groups.iter().find(|group| group.id.as_str() == alert.object) else {
                    return false;
                };
                if is_in_maintenance(group, status, last_hosts) {
                    return true;
                }

                let mut reasons = status.wait_reasons.get(&group.id).into_iter().flatten();
                age < MAX_INTERRUPTION
                    && self.is_interrupted(now, &group.id)
                    && reasons.all(|reason| self.is_expected_wait(now, reason, status))
            }

            // The manager pauses HSM work only for a planned stop.
            AlertKind::HsmHeld => age < MAX_INTERRUPTION,
            _ => false,
        }
    }

    /// Returns whether planned work has taken a host out of service. A deactivated host counts only while
    /// `alert_age` is below `MAX_OUT_OF_SERVICE`.
    fn may_be_down(&self, now: Mono, id: &str, alert_age: Duration, status: &DetailedStatus) -> bool {
        let Some(host) = status.hosts.iter().find(|host| host.id.as_str() == id) else { return false };
        status.maintenance_until.is_some()
            || host.maintenance_until.is_some()
            || (!host.active && alert_age < MAX_OUT_OF_SERVICE)
            || self.is_rebooting(now, &host.id)
    }

    fn is_rebooting(&self, now: Mono, host: &HostId) -> bool {
        self.rebooting_hosts.get(host).is_some_and(|until| now < *until)
    }

    /// Returns whether `reason` is a normal reason for a group to wait during planned work.
    fn is_expected_wait(&self, now: Mono, reason: &WaitReason, status: &DetailedStatus) -> bool {
        match reason {
            WaitReason::Moving { .. }
            | WaitReason::HostShuttingDown { .. }
            | WaitReason::HostLeaving { .. }
            | WaitReason::HostMayReturn { .. }
            | WaitReason::SlowOperation { .. }
            | WaitReason::Unfencing { .. }
            | WaitReason::PreferredClone { .. }
            | WaitReason::Predecessor { .. }
            | WaitReason::SharedDependent { .. } => true,

            // These reasons are normal when a new manager continues the work of the previous one.
            // `UnfinishedOperation` also occurs after a timeout, but that failure has already ended the
            // planned work.
            WaitReason::UnfinishedOperation { .. } | WaitReason::HostNotRegistered { .. } => true,

            WaitReason::DrainingHsm { progress, .. } => {
                matches!(progress, DrainProgress::Contacting | DrainProgress::RequestsRunning { .. })
            }
            // A host that goes silent before it has completed its shutdown keeps its groups down for minutes.
            WaitReason::Fencing { host, wait: FenceWait::ShuttingDown }
                if status.hosts.iter().any(|shown| shown.id == *host && shown.state == HostState::Lost) =>
            {
                false
            }
            WaitReason::Fencing { host, wait } => self.is_rebooting(now, host) && ends_by_itself(wait),
            // This includes `NoHost`. Planned work may explain why each host is unusable, but nobody has planned
            // that the group is down.
            _ => false,
        }
    }
}

/// Returns whether `wait` ends without an operator's help. `wait` is the reason why a group still lacks the
/// proof that a rebooting host is off.
fn ends_by_itself(wait: &FenceWait) -> bool {
    matches!(
        wait,
        FenceWait::ShuttingDown
            | FenceWait::PoweringOff
            | FenceWait::VerifyingOtherHosts
            | FenceWait::AwaitingSilence
            | FenceWait::QueryingPower
            | FenceWait::PoweringOn
            | FenceWait::HostNotLost { .. }
    )
}

/// Returns the kind of interruption that an event causes, or `None` if the event interrupts no group.
fn interruption_by(event: &Event, until: Mono) -> Option<Interruption> {
    use EventKind::*;
    match event.kind() {
        // The manager's own starts and stops of resources have the same event kinds as an operator's
        // commands, but are not planned work.
        Start | Stop if event.is_by_manager() => None,
        Start | Stop | Move | Failback | Deactivate | Leave | Leaving | PowerOffRequested => {
            Some(Interruption::Planned { until })
        }
        Fencing if event.is_by_manager() => Some(Interruption::Fault),
        Failed | DiskInUse | Lost | MustFence | FenceRequested | FenceFailed | ConfirmOff => {
            Some(Interruption::Fault)
        }
        _ => None,
    }
}

/// Returns whether `event` concerns `group`. Call this only if [`interruption_by`] returns `Some` for the
/// event.
fn concerns(event: &Event, group: &GroupStatus, last_hosts: &LastHosts) -> bool {
    use EventKind::*;
    let has_resource = group.resources.iter().any(|resource| resource.id.as_str() == event.object);
    let was_on_host = last_hosts.get(&group.id).is_some_and(|host| host.as_str() == event.object);
    match event.kind() {
        Start => has_resource && group.phase != Phase::Running,
        Stop | Move | Failed | DiskInUse => has_resource,
        Failback => group.home.as_str() == event.object && !was_on_host,
        _ => was_on_host,
    }
}

fn is_in_maintenance(group: &GroupStatus, status: &DetailedStatus, last_hosts: &LastHosts) -> bool {
    if status.maintenance_until.is_some() || group.maintenance_until.is_some() {
        return true;
    }

    // A group whose host is down has no location.
    let group_host = group.location.as_ref().or_else(|| last_hosts.get(&group.id));
    status.hosts.iter().any(|host| host.maintenance_until.is_some() && Some(&host.id) == group_host)
}

/// Returns the group whose name is in the id of a `no_failover_host` alert. One alert can cover several
/// groups, but they all have the same obstacles, so this group stands for all of them.
fn first_group_without_failover<'a>(
    alert: &DetailedAlert,
    status: &'a DetailedStatus,
) -> Option<&'a GroupStatus> {
    let id_of_host = AlertId::new(alert.kind.name(), &alert.subject);
    let mut on_host = status
        .groups
        .iter()
        .filter(|group| group.location.as_ref().is_some_and(|host| host.as_str() == alert.object));
    on_host.find(|group| id_of_host.clone().with_detail(group.id.as_str()) == alert.id)
}
