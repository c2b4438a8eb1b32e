//! The state of an HA manager, and the reconstruction of failovers from its events.

use std::collections::HashMap;
use std::sync::Arc;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{DetailedEvent, EventKind};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::{GroupStatus, Phase, ResourceStatus};

use super::ConnectionState;
use super::target::{Target, split_name};

#[derive(Debug, Clone, Default)]
pub(crate) struct Manager {
    pub connection: ConnectionState,
    /// The latest status received.
    pub status: Option<Arc<DetailedStatus>>,
    /// The manager's events, oldest first.
    pub events: Arc<[DetailedEvent]>,
}

/// A failover or move of a resource group from one host to another.
#[derive(Debug)]
pub(crate) struct Failover<'a> {
    pub group: &'a str,
    pub from: &'a HostId,
    pub to: &'a HostId,
    /// The events from the cause to the final `running` event. Each event after the first ends one phase.
    pub steps: Vec<&'a DetailedEvent>,
}

/// The part that an event plays in a failover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EventRole {
    Cause,
    Step,
    Unrelated,
}

impl<'a> Failover<'a> {
    /// Collects the steps of the failover. It reads `events` backwards, until it finds the event that caused
    /// the failover.
    fn with_steps_from(mut self, events: &'a [DetailedEvent]) -> Self {
        for event in events.iter().rev() {
            match self.role_of(event) {
                EventRole::Unrelated => {}
                EventRole::Step => self.steps.push(event),
                EventRole::Cause => {
                    self.steps.push(event);
                    break;
                }
            }
        }
        self.steps.reverse();
        self
    }

    fn role_of(&self, event: &DetailedEvent) -> EventRole {
        let is_about_group = event.object == self.group;
        let is_about_old_host = event.object == self.from.as_str();
        // An action of the manager is always a reaction to an earlier event, so it is a step. An action of an
        // operator is the cause.
        let action = if event.is_by_manager() { EventRole::Step } else { EventRole::Cause };

        match event.kind() {
            EventKind::Running | EventKind::Start | EventKind::Stop | EventKind::Move if is_about_group => {
                action
            }
            EventKind::Fence if is_about_old_host => action,
            EventKind::Fencing if is_about_old_host => EventRole::Step,
            EventKind::Lost | EventKind::Leaving | EventKind::Deactivate if is_about_old_host => {
                EventRole::Cause
            }
            EventKind::Failback if event.object == self.to.as_str() => EventRole::Cause,
            EventKind::Failed if is_about_group && event.host.as_ref() == Some(self.from) => EventRole::Cause,
            _ => EventRole::Unrelated,
        }
    }
}

impl Manager {
    /// Returns the failovers and moves, newest first. A start on another host after a deliberate stop is not
    /// included.
    pub(crate) fn failovers(&self) -> impl Iterator<Item = Failover<'_>> {
        // For each group, the index of its latest `running` event so far, and the host of that event.
        let mut last_runs = HashMap::new();
        let mut moves = Vec::new();
        for (index, event) in self.events.iter().enumerate() {
            if event.kind() != EventKind::Running {
                continue;
            }
            let Some(to) = &event.host else { continue };
            let group = event.object.as_str();
            let Some((previous_index, from)) = last_runs.insert(group, (index, to)) else { continue };

            let since_previous_run = &self.events[previous_index + 1..=index];
            if from != to && !was_stopped_deliberately(since_previous_run, group, from) {
                moves.push((Failover { group, from, to, steps: Vec::new() }, since_previous_run));
            }
        }

        // The iterator is lazy, so the steps are computed only for the failovers that the caller reads.
        moves.into_iter().rev().map(|(failover, events)| failover.with_steps_from(events))
    }

    /// Returns whether an operator has stopped the target, or whether it is starting again after such a stop.
    pub(crate) fn is_down_deliberately(&self, target: &Target) -> bool {
        let mut groups = self.status.iter().flat_map(|status| &status.groups);
        let Some(group) = groups.find(|group| mounts(group, target)) else { return false };

        // Stopping a resource also stops those that depend on it.
        let mut resource_and_parents = std::iter::successors(mounting_resource(group, target), |child| {
            group.resources.iter().find(|resource| Some(&resource.id) == child.parent.as_ref())
        });
        if group.stopped_by_operator || resource_and_parents.any(|resource| resource.stopped_by_operator) {
            return true;
        }

        matches!(group.phase, Phase::Planned | Phase::Starting)
            && self.was_last_stop_deliberate(group.id.as_str())
    }

    fn was_last_stop_deliberate(&self, group: &str) -> bool {
        let last_run =
            self.events.iter().rposition(|event| event.kind() == EventKind::Running && event.object == group);
        let Some(index) = last_run else { return false };
        let Some(host) = &self.events[index].host else { return false };
        was_stopped_deliberately(&self.events[index + 1..], group, host)
    }
}

/// Returns whether a group that ran on `host` was stopped by an operator's command. `events` are the events
/// since the group started there.
fn was_stopped_deliberately(events: &[DetailedEvent], group: &str, host: &HostId) -> bool {
    // A command such as the stop of a file system also stops groups. The `Stop` event of each group then
    // names the manager as its author, and not the operator. `is_commanded` is true if such a command is the
    // latest reason to stop the group.
    let mut is_commanded = false;
    for event in events {
        match event.kind() {
            EventKind::Stop if event.object == group => return is_commanded || !event.is_by_manager(),
            EventKind::Start if event.object == group => return false,
            EventKind::SiteShutdown => is_commanded = true,
            // A group that is not named after a target can belong to any file system.
            EventKind::FsStop | EventKind::FsNids => {
                is_commanded |= split_name(group).is_none_or(|(_, system)| system == event.object);
            }
            EventKind::Move | EventKind::Failed if event.object == group => is_commanded = false,
            EventKind::Lost | EventKind::Leaving | EventKind::Deactivate if event.object == host.as_str() => {
                is_commanded = false
            }
            EventKind::Failback => is_commanded = false,
            _ => {}
        }
    }
    false
}

/// Returns when the cause of an event occurred, in nanoseconds. A host is declared lost only after it has
/// been silent for the detection time.
pub(crate) fn cause_time(event: &DetailedEvent) -> i64 {
    let silence = event.silence().unwrap_or_default();
    event.at.saturating_sub(silence.as_nanos().try_into().unwrap_or(i64::MAX))
}

/// Returns whether the command with this id is still running.
pub(crate) fn runs(status: &DetailedStatus, id: u64) -> bool {
    status
        .commands
        .iter()
        .any(|command| command.id.0 == id && matches!(command.progress, Progress::Running { .. }))
}

/// Returns the hosts that may run a group, with the home host first.
pub(crate) fn hosts(group: &GroupStatus) -> impl Iterator<Item = &str> {
    std::iter::once(&group.home).chain(&group.failover).map(HostId::as_str)
}

/// Returns whether a group mounts a target. That is the case if one of its resources has the target's name,
/// or if the group can run on the target's server and a resource refers to the target's device or mount
/// point.
pub(crate) fn mounts(group: &GroupStatus, target: &Target) -> bool {
    mounting_resource(group, target).is_some()
}

/// Returns the resource of a group that mounts a target. See [`mounts`].
pub(crate) fn mounting_resource<'a>(group: &'a GroupStatus, target: &Target) -> Option<&'a ResourceStatus> {
    // Other servers can use the same paths for other targets.
    let can_run_on_server = hosts(group).any(|host| is_same_host(host, &target.server));
    group.resources.iter().find(|resource| {
        resource.id.as_str() == target.name() || (can_run_on_server && has_path_of(resource, target))
    })
}

/// Returns whether a parameter of the resource is the target's device or mount point.
fn has_path_of(resource: &ResourceStatus, target: &Target) -> bool {
    let paths = [target.facts.device.as_ref(), target.facts.mounted_on.as_ref()];
    resource.parameters.values().any(|value| paths.contains(&Some(value)))
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::events::Event as StoredEvent;

    use super::*;

    /// Returns the steps of each failover in a comma-separated list of events, each written as `EVENT OBJECT
    /// [HOST [BY]]`.
    fn failovers(events: &str) -> Vec<String> {
        let event = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let host = words.get(2).map(|host| (*host).into());
            let by = words.get(3).unwrap_or(&"manager").to_string();
            let event = words[0].into();
            DetailedEvent::from(StoredEvent {
                at: 0,
                event,
                object: words[1].into(),
                host,
                by,
                comment: None,
            })
        };
        let manager = Manager { events: events.split(", ").map(event).collect(), ..Manager::default() };
        let steps = |failover: Failover<'_>| {
            failover.steps.iter().map(|step| &*step.event).collect::<Vec<_>>().join(" ")
        };
        manager.failovers().map(steps).collect()
    }

    #[test]
    fn a_failover_begins_with_its_cause() {
        let reported = "running g a, lost a, connected a, lost a, lost c, fencing a, fence a, start other \
            b, start g b, running g b, failed g b, running g b, move g - anna, stop g b, start g a, running \
            g a";
        assert_eq!(failovers(reported), ["move stop start running", "lost fencing fence start running"]);
    }

    #[test]
    fn a_start_after_a_deliberate_stop_is_not_a_failover() {
        for (between, count) in [
            ("fs_stop fs - anna, stop T a, fs_start fs - anna", 0),
            ("site_shutdown cluster - anna, stop T a, leaving a, site_start cluster - anna", 0),
            ("stop T - anna, stop T a, start T - anna", 0),
            ("fs_stop other - anna, stop T a", 1),
            ("fs_stop fs - anna, lost a, fence a", 1),
            ("fs_stop fs - anna, cancel 3 - anna, failed T a, stop T a", 1),
        ] {
            let events = format!("running T a, {between}, start T b, running T b").replace('T', "fs-OST0000");
            assert_eq!(failovers(&events).len(), count, "{between}");
        }
    }
}
