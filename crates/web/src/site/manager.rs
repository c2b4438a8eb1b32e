//! The state of an HA manager, and the reconstruction of failovers from its events.

use std::collections::HashMap;
use std::sync::Arc;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::status::{GroupStatus, Phase, ResourceStatus, Status};

use super::ConnectionState;
use super::target::{Target, split_name};

#[derive(Debug, Clone, Default)]
pub struct Manager {
    pub contact: ConnectionState,
    /// The latest status received.
    pub status: Option<Arc<Status>>,
    /// The manager's events, oldest first.
    pub events: Arc<[Event]>,
}

/// A failover or move of a resource group from one host to another.
#[derive(Debug)]
pub struct Failover<'a> {
    pub group: &'a str,
    pub from: &'a HostId,
    pub to: &'a HostId,
    /// The events from the cause to the final `running` event. Each event after the first ends one phase.
    pub steps: Vec<&'a Event>,
}

impl Manager {
    /// Returns the failovers and moves, newest first. A start on another host after a deliberate stop is not
    /// included.
    pub fn failovers(&self) -> impl Iterator<Item = Failover<'_>> {
        let mut ran = HashMap::new();
        let mut changes = Vec::new();
        for (end, event) in self.events.iter().enumerate().filter(|(_, event)| event.event == "running") {
            let Some(to) = &event.host else { continue };
            if let Some((begin, from)) = ran.insert(&event.object, (end, to)).filter(|(_, from)| *from != to)
                && !was_stopped_deliberately(&self.events[begin + 1..end], &event.object, from)
            {
                changes.push((&self.events[begin + 1..=end], event.object.as_str(), from, to));
            }
        }
        changes.into_iter().rev().map(|(events, group, from, to)| {
            let mut steps = Vec::new();
            for event in events.iter().rev() {
                let (is_step, is_cause) = match event.event.as_str() {
                    "running" | "start" | "stop" | "move" => (event.object == group, event.by != "manager"),
                    "fence" => (event.object == from.as_str(), event.by != "manager"),
                    "fencing" => (event.object == from.as_str(), false),
                    "lost" | "leaving" | "deactivate" => (event.object == from.as_str(), true),
                    "failback" => (event.object == to.as_str(), true),
                    "failed" => (event.object == group && event.host.as_ref() == Some(from), true),
                    _ => (false, false),
                };
                steps.extend(is_step.then_some(event));
                if is_step && is_cause {
                    break;
                }
            }
            steps.reverse();
            Failover { group, from, to, steps }
        })
    }

    /// Returns whether an operator has stopped the target, or whether it is starting again after such a stop.
    pub fn is_down_deliberately(&self, target: &Target) -> bool {
        let mut groups = self.status.iter().flat_map(|status| &status.groups);
        let Some(group) = groups.find(|group| mounts(group, target)) else { return false };
        let mut chain = std::iter::successors(mounting_resource(group, target), |child| {
            group.resources.iter().find(|resource| Some(&resource.id) == child.parent.as_ref())
        });
        if group.stopped_by_operator || chain.any(|resource| resource.stopped_by_operator) {
            return true;
        }
        let id = group.id.as_str();
        let last_run = self.events.iter().rposition(|event| event.event == "running" && event.object == id);
        matches!(group.phase, Phase::Planned | Phase::Starting)
            && last_run.is_some_and(|index| {
                let host = self.events[index].host.as_ref();
                host.is_some_and(|host| was_stopped_deliberately(&self.events[index + 1..], id, host))
            })
    }
}

/// Returns whether a group that ran on `host` was stopped by an operator's command. `events` are the events
/// since the group started there.
fn was_stopped_deliberately(events: &[Event], group: &str, host: &HostId) -> bool {
    let mut is_commanded = false;
    for event in events {
        match event.event.as_str() {
            "stop" if event.object == group => return is_commanded || event.by != "manager",
            "start" if event.object == group => return false,
            "site_shutdown" => is_commanded = true,
            // A group that is not named after a target can belong to any file system.
            "fs_stop" | "fs_nids" => {
                is_commanded |= split_name(group).is_none_or(|(_, system)| system == event.object);
            }
            "move" | "failed" if event.object == group => is_commanded = false,
            "lost" | "leaving" | "deactivate" if event.object == host.as_str() => is_commanded = false,
            "failback" => is_commanded = false,
            _ => {}
        }
    }
    false
}

/// Returns when the cause of an event occurred, in nanoseconds. A host is declared lost only after the
/// detection time. Stored events have that time only in their comment (`Liveness::DetectionExpired` in ha-core).
pub fn cause_time(event: &Event) -> i64 {
    let comment = event.comment.as_deref().filter(|_| event.event == "lost");
    let silence = comment
        .and_then(|text| text.strip_prefix("no response for ")?.strip_suffix(" s")?.parse::<f64>().ok());
    event.at.saturating_sub(silence.map_or(0, |seconds| (seconds * 1e9) as i64))
}

/// Returns whether the command with this id is still running.
pub fn runs(status: &Status, id: u64) -> bool {
    status
        .commands
        .iter()
        .any(|command| command.id.0 == id && matches!(command.progress, Progress::Running { .. }))
}

/// Returns the hosts that may run a group, with the home host first.
pub fn hosts(group: &GroupStatus) -> impl Iterator<Item = &str> {
    std::iter::once(&group.home).chain(&group.failover).map(HostId::as_str)
}

/// Returns whether a group mounts a target. That is the case if one of its resources has the target's name,
/// or if the group can run on the target's server and a resource refers to the target's device or mount
/// point.
pub fn mounts(group: &GroupStatus, target: &Target) -> bool {
    mounting_resource(group, target).is_some()
}

/// Returns the resource of a group that mounts a target. See [`mounts`].
pub fn mounting_resource<'a>(group: &'a GroupStatus, target: &Target) -> Option<&'a ResourceStatus> {
    let is_its = |value| {
        [&target.facts.device, &target.facts.mounted_on].iter().any(|known| known.as_ref() == Some(value))
    };
    let is_there = hosts(group).any(|host| is_same_host(host, &target.server));
    group.resources.iter().find(|resource| {
        resource.id.as_str() == target.name() || is_there && resource.parameters.values().any(is_its)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the steps of each failover in a comma-separated list of events, each written as `EVENT OBJECT
    /// [HOST [BY]]`.
    fn failovers(events: &str) -> Vec<String> {
        let event = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let host = words.get(2).map(|host| (*host).into());
            let by = words.get(3).unwrap_or(&"manager").to_string();
            Event { at: 0, event: words[0].into(), object: words[1].into(), host, by, comment: None }
        };
        let manager = Manager { events: events.split(", ").map(event).collect(), ..Manager::default() };
        let steps = |failover: Failover<'_>| {
            failover.steps.iter().map(|step| &*step.event).collect::<Vec<_>>().join(" ")
        };
        manager.failovers().map(steps).collect()
    }

    #[test]
    fn a_failover_begins_with_its_cause() {
        let reported = "running g a, lost a, connected a, lost a, lost c, fencing a, fence a, start other b, start g b, running g b, \
                    failed g b, running g b, move g - anna, stop g b, start g a, running g a";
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
