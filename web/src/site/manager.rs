//! An HA manager, and the failovers in its events.

use std::collections::HashMap;
use std::sync::Arc;

use coordinatool::ha::command::Progress;
use coordinatool::ha::ids::HostId;
use coordinatool::ha::state::Event;
use coordinatool::ha::status::{GroupStatus, Status};

use super::Contact;
use super::target::Target;

#[derive(Debug, Clone, Default)]
pub struct Manager {
    pub contact: Contact,
    /// What it said last.
    pub status: Option<Arc<Status>>,
    /// Oldest first.
    pub events: Arc<[Event]>,
}

/// A resource group's way from one host to another.
#[derive(Debug)]
pub struct Failover<'a> {
    pub group: &'a str,
    pub from: &'a HostId,
    pub to: &'a HostId,
    /// From the cause to `running`: each of the others ends a phase.
    pub steps: Vec<&'a Event>,
}

impl Manager {
    /// Failovers and moves, the last first.
    pub fn failovers(&self) -> impl Iterator<Item = Failover<'_>> {
        let mut ran = HashMap::new();
        let mut changes = Vec::new();
        for (end, event) in self.events.iter().enumerate().filter(|(_, event)| event.event == "running") {
            let Some(to) = &event.host else { continue };
            if let Some((begin, from)) = ran.insert(&event.object, (end, to)).filter(|(_, from)| *from != to)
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
}

/// Whether the command of this number goes on.
pub fn runs(status: &Status, id: u64) -> bool {
    status
        .commands
        .iter()
        .any(|command| command.id.0 == id && matches!(command.progress, Progress::Running { .. }))
}

/// Where a group may run, its home first.
pub fn hosts(group: &GroupStatus) -> impl Iterator<Item = &str> {
    std::iter::once(&group.home).chain(&group.failover).map(HostId::as_str)
}

/// Whether a group mounts a target: a resource is called like it, or names its device or mount point on its server.
pub fn mounts(group: &GroupStatus, target: &Target) -> bool {
    let is_its = |value| {
        [&target.facts.device, &target.facts.mounted_on].iter().any(|known| known.as_ref() == Some(value))
    };
    let is_there = hosts(group).any(|host| super::is_same_host(host, &target.server));
    group.resources.iter().any(|resource| {
        resource.id.as_str() == target.name() || is_there && resource.parameters.values().any(is_its)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failover_begins_with_its_cause() {
        let told = "running g a, lost a, connected a, lost a, lost c, fencing a, fence a, start other b, start g b, running g b, \
                    failed g b, running g b, move g - anna, stop g b, start g a, running g a";
        let event = |text: &str| {
            let words: Vec<&str> = text.split(' ').collect();
            let (host, by) =
                (words.get(2).map(|host| (*host).into()), words.get(3).unwrap_or(&"manager").to_string());
            Event { at: 0, event: words[0].into(), object: words[1].into(), host, by, comment: None }
        };
        let manager = Manager { events: told.split(", ").map(event).collect(), ..Manager::default() };
        let steps = |failover: Failover<'_>| {
            failover.steps.iter().map(|step| &*step.event).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(
            manager.failovers().map(steps).collect::<Vec<_>>(),
            ["move stop start running", "lost fencing fence start running"]
        );
    }
}
