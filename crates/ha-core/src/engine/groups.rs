//! What a group needs next: it is looked at as a whole each time something happened to it.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::{GroupId, HostId, ResourceId};
use coordinatool_ha_model::status::Phase;
use coordinatool_ha_model::storage;

use super::knowledge::Known;
use super::machine::Engine;
use super::steps::Pass;
use super::timers::Timer;

/// Where members of a group are for sure.
#[derive(Debug, Clone, Copy)]
enum Place<'a> {
    Nowhere,
    On(&'a HostId),
    Several,
}

/// What the engine remembers of a group beside its durable flags.
#[derive(Debug)]
pub(super) struct GroupEntry {
    pub(super) phase: Phase,
    /// What it waits for, in words.
    pub(super) waits_for: Vec<String>,
    /// Where it ran last and is to go on: the first choice after a failure of all of it.
    pub(super) place: Option<HostId>,
    /// Where it is, or is about to be started.
    pub(super) planned: Option<HostId>,
    /// Since when it does not run as a whole.
    pub(super) down_since: Mono,
    /// Of an instance of a clone: since when all of it runs that is meant to.
    pub(super) up_since: Option<Mono>,
    /// Of an instance of a clone: since when it is meant to run, and does not.
    pub(super) wanted_since: Option<Mono>,
    /// Since when it is in this phase, and waits or does not.
    pub(super) since: i64,
}

impl GroupEntry {
    pub(super) fn new(now: Now) -> Self {
        Self {
            phase: Phase::Unknown,
            waits_for: Vec::new(),
            place: None,
            planned: None,
            down_since: now.mono,
            up_since: None,
            wanted_since: None,
            since: now.wall.0,
        }
    }
}

impl Engine {
    /// Looks at a group and gives the orders that it needs next.
    pub(super) fn reconcile(&mut self, now: Now, id: &GroupId) {
        let Some(group) = self.config.groups.get(id).cloned() else { return };
        if !self.is_steady(id) {
            self.touch_jobs(now);
        }
        let mut waits = Vec::new();
        let phase = self.next_steps(now, &group, &mut waits);
        // Nothing tells it when one of all its hosts, or another group, makes room.
        if group.rules != Default::default() && !waits.is_empty() {
            self.timers.by(Timer::Group(id.clone()), now.mono + self.config.settings.heartbeat_interval);
        }
        waits.sort();
        waits.dedup();
        let Some(entry) = self.groups.get_mut(id) else { return };
        let was = std::mem::replace(&mut entry.phase, phase);
        let why = waits.join("; ");
        if was != phase || entry.waits_for.is_empty() != waits.is_empty() {
            entry.since = now.wall.0;
        }
        entry.waits_for = waits;
        if was != phase {
            if was == Phase::Running {
                entry.down_since = now.mono;
            }
            self.touched.append(&mut self.held_back);
        }
        self.follow_instance(now, &group, phase);
        if was != phase
            && matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.location(&group)
        {
            self.reread_service_nodes_of(now, &group, &host);
        }
        // Not only the command that waits for it: after a restart of the manager nobody does.
        if matches!(phase, Phase::Running | Phase::Partial)
            && let Some(host) = self.location(&group)
        {
            self.forget_destination(id, &host);
        }
        if was != phase {
            let event = match phase {
                Phase::Frozen => "frozen",
                Phase::Failed if self.is_tried_again(now, &group) => "failed_everywhere",
                Phase::Failed => "gave_up",
                Phase::Running if was != Phase::Partial => "running",
                _ => return,
            };
            let location = self.location(&group);
            let why = (!why.is_empty()).then_some(why);
            self.note(now, event, id.as_str(), location.as_ref(), why);
        }
    }

    fn next_steps(&mut self, now: Now, group: &Arc<Group>, waits: &mut Vec<String>) -> Phase {
        let found = self.place(group);
        if matches!(found, Place::Several) {
            let places: Vec<String> = self
                .whereabouts(group)
                .iter()
                .map(|(host, members)| {
                    let names: Vec<&str> = members.iter().map(ResourceId::as_str).collect();
                    format!("{} on {host}", names.join(", "))
                })
                .collect();
            waits.push(format!(
                "active on more than one host ({}): nothing is done until one of them is stopped by hand",
                places.join("; ")
            ));
            return Phase::Frozen;
        }
        let location = if let Place::On(host) = found { Some(host.clone()) } else { None };
        // Where it only failed to start it has no place.
        let runs = |host: &HostId| {
            group
                .members
                .iter()
                .any(|member| self.known(member, host).is_some_and(|known| known.is_running()))
        };
        if let Some(location) = location.clone().filter(runs)
            && let Some(entry) = self.groups.get_mut(&group.id)
        {
            entry.place = Some(location);
        }
        if !self.acts() || !self.is_managed(&group.id) {
            self.forget_place(&group.id);
            self.plan_on(&group.id, location.as_ref());
            return self.phase_of_unmanaged(group, location.as_ref());
        }
        self.repeat_tests(now, group, location.as_ref());
        match location.or_else(|| self.location_in_error(group)) {
            Some(location) => self.steps_at(&mut Pass { now, group, waits }, &location),
            None => self.steps_from_nowhere(&mut Pass { now, group, waits }),
        }
    }

    pub(super) fn plan_on(&mut self, group: &GroupId, host: Option<&HostId>) {
        if let Some(entry) = self.groups.get_mut(group) {
            entry.planned = host.cloned();
        }
    }

    /// It has no claim to where it was: somebody else decides about that.
    pub(super) fn forget_place(&mut self, group: &GroupId) {
        if let Some(entry) = self.groups.get_mut(group) {
            entry.place = None;
        }
    }

    /// Where members of a group are for sure.
    pub(super) fn whereabouts(&self, group: &Group) -> BTreeMap<HostId, Vec<ResourceId>> {
        let mut here: BTreeMap<HostId, Vec<ResourceId>> = BTreeMap::new();
        for member in &group.members {
            let Some((subject, _)) = self.subject_of(member) else { continue };
            for (_, entry) in self.same_resource(subject) {
                for host in entry.here() {
                    let members = here.entry(host.clone()).or_default();
                    if members.last() != Some(member) {
                        members.push(member.clone());
                    }
                }
            }
        }
        here
    }

    /// Whether a group is on one host.
    fn place(&self, group: &Group) -> Place<'_> {
        if self.is_shared(group) {
            return self.place_of_shared(group);
        }
        let mut place = Place::Nowhere;
        for member in &group.members {
            let Some((subject, _)) = self.subject_of(member) else { continue };
            for (_, entry) in self.same_resource(subject) {
                for (host, _) in entry.on.iter().filter(|(_, known)| known.is_here()) {
                    match place {
                        Place::Nowhere => place = Place::On(host),
                        Place::On(other) if other == host => {}
                        Place::On(_) | Place::Several => return Place::Several,
                    }
                }
            }
        }
        place
    }

    /// Whether a group is nothing but file systems of other machines, which others may have mounted as well.
    pub(super) fn is_shared(&self, group: &Group) -> bool {
        let mut members = group.members.iter().filter_map(|member| self.config.resources.get(member));
        members.all(|resource| storage::is_remote(&resource.spec))
    }

    /// That it is mounted somewhere else means nothing, as long as its own host may have it.
    fn place_of_shared(&self, group: &Group) -> Place<'_> {
        let own = self.groups.get(&group.id).and_then(|entry| entry.place.as_ref());
        let home_is_up = self.hosts.get(&group.home).is_some_and(|host| host.is_up());
        let others = group.failover.iter().filter(|_| !home_is_up || group.rules.floats);
        let is_here = |host: &&HostId| {
            let known = |member: &ResourceId| self.known(member, host).is_some_and(|known| known.is_here());
            group.members.iter().any(known)
        };
        let found = own.into_iter().chain([&group.home]).chain(others).find(is_here);
        found
            .and_then(|host| self.hosts.get_key_value(host))
            .map_or(Place::Nowhere, |(host, _)| Place::On(host))
    }

    /// Where a group is, if that is one host.
    pub(super) fn location(&self, group: &Group) -> Option<HostId> {
        match self.place(group) {
            Place::On(host) => Some(host.clone()),
            Place::Nowhere | Place::Several => None,
        }
    }

    /// It runs nowhere, but one host reports an error for it, or it has died there: there it must be stopped and started
    /// again.
    fn location_in_error(&self, group: &Group) -> Option<HostId> {
        let subjects = group.members.iter().filter_map(|member| self.subject_of(member));
        let mut failed =
            subjects.flat_map(|(_, subject)| subject.on.keys().filter(|host| subject.is_broken_on(host)));
        let first = failed.next()?;
        failed.all(|other| other == first).then(|| first.clone())
    }

    pub(super) fn phase_of_unmanaged(&self, group: &Group, location: Option<&HostId>) -> Phase {
        let known = |member: &ResourceId, host: &HostId| self.known(member, host);
        match location {
            Some(location) => {
                let all = group
                    .members
                    .iter()
                    .all(|member| known(member, location).is_some_and(|known| known.is_running()));
                if all { Phase::Running } else { Phase::Partial }
            }
            None => {
                let stopped = group
                    .members
                    .iter()
                    .filter_map(|member| self.subject_of(member))
                    .all(|(_, subject)| subject.on.iter().all(|(host, known)| self.is_down(host, known)));
                if stopped { Phase::Stopped } else { Phase::Unknown }
            }
        }
    }

    /// For all that is known, it is not active there.
    pub(super) fn is_down(&self, host: &HostId, known: &Known) -> bool {
        known.does_not_run() || self.hosts.get(host).is_some_and(|host| host.off.is_some())
    }
}
