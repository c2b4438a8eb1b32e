//! The resource definitions, their candidate hosts, and the last known state of each definition on each candidate.
//!
//! [`definitions`] has the transitions that add and remove definitions and candidates. [`observations`] has those that
//! change the known state.

mod aliases;
mod definitions;
mod knowledge;
mod observations;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use coordinatool_ha_model::ids::{HostId, Identity, OrderId, ResourceId, StorageName};
use rustc_hash::FxHashMap;

pub use knowledge::{Known, KnownState, Subject, SubjectId};
pub use observations::Observation;

/// Every definition that is configured or may still be active. Dereferences to their map for reading.
#[derive(Debug, Clone, Default)]
pub struct Resources {
    subjects: BTreeMap<SubjectId, Subject>,
    last_subject: u32,
    /// The configured definition of each resource.
    current: FxHashMap<ResourceId, SubjectId>,
    by_name: FxHashMap<ResourceId, BTreeSet<SubjectId>>,
    by_identity: FxHashMap<Identity, BTreeSet<SubjectId>>,
    /// The sets of parameters that the agent of each resource kind marks as unique.
    unique: BTreeMap<String, BTreeSet<Vec<String>>>,
    reused_names: BTreeSet<StorageName>,
    retired_processes: Vec<SubjectId>,
    /// An index of the operations in [`Known::unfinished`], which saves a scan of all definitions after each result. It may
    /// list operations that no definition has any more.
    unfinished: BTreeMap<HostId, BTreeSet<OrderId>>,
}

impl Deref for Resources {
    type Target = BTreeMap<SubjectId, Subject>;

    fn deref(&self) -> &Self::Target {
        &self.subjects
    }
}

impl Resources {
    /// The configured definition of a resource.
    pub fn subject_of(&self, resource: &ResourceId) -> Option<(SubjectId, &Subject)> {
        let id = *self.current.get(resource)?;
        self.subjects.get(&id).map(|subject| (id, subject))
    }

    /// The state of a configured resource on a host.
    pub fn known(&self, resource: &ResourceId, host: &HostId) -> Option<&Known> {
        self.known_on(*self.current.get(resource)?, host)
    }

    /// The state of a definition on a host.
    pub fn known_on(&self, subject: SubjectId, host: &HostId) -> Option<&Known> {
        self.subjects.get(&subject)?.on.get(host).map(Box::as_ref)
    }

    /// All definitions with this name, configured or not.
    pub fn named(&self, name: &ResourceId) -> impl Iterator<Item = SubjectId> {
        self.by_name.get(name).into_iter().flatten().copied()
    }

    /// The candidate hosts of a definition.
    pub fn candidates(&self, subject: SubjectId) -> Vec<HostId> {
        self.subjects.get(&subject).into_iter().flat_map(|subject| subject.on.keys().cloned()).collect()
    }

    /// Storage names that the configuration uses for different devices on different hosts.
    pub fn reused_names(&self) -> &BTreeSet<StorageName> {
        &self.reused_names
    }

    /// Processes that are no longer configured and must be stopped.
    pub fn retired_processes(&self) -> impl Iterator<Item = (&SubjectId, &Subject)> {
        self.retired_processes.iter().filter_map(|id| self.subjects.get_key_value(id))
    }

    /// Returns all definitions that may refer to the same resource: those for the same device, and older ones
    /// with the same name.
    pub fn same_resource(&self, subject: SubjectId) -> impl Iterator<Item = (&SubjectId, &Subject)> {
        let wanted = self.subjects.get(&subject);
        let named = wanted.and_then(|wanted| self.by_name.get(&wanted.spec.id));
        let same = wanted.and_then(|wanted| self.by_identity.get(&wanted.identity));
        let same = same.filter(|_| wanted.is_some_and(|wanted| !wanted.scoped));
        let is_listed = move |id: &SubjectId| same.map_or(*id == subject, |same| same.contains(id));
        let itself = self.subjects.get_key_value(&subject).filter(|_| same.is_none());
        let is_old = move |id: &SubjectId| {
            named.is_some_and(|named| named.contains(id))
                && self.subjects.get(id).is_some_and(|other| !other.current)
        };
        let old = named.into_iter().flatten().filter(move |id| !is_listed(id) && is_old(id));
        let linked = wanted.into_iter().flat_map(|wanted| wanted.aliases.union(&wanted.same_storage));
        let linked = linked.filter(move |id| !is_old(id));
        let others = same.into_iter().flatten().chain(old).chain(linked);
        itself.into_iter().chain(others.filter_map(|id| self.subjects.get_key_value(id)))
    }

    /// The host on which a configured resource runs, with no start or stop pending.
    pub fn running_on(&self, resource: &ResourceId) -> Option<&HostId> {
        let (_, subject) = self.subject_of(resource)?;
        subject.on.iter().find(|(_, known)| known.is_running() && !known.is_changing()).map(|(host, _)| host)
    }

    fn known_mut(&mut self, subject: SubjectId, host: &HostId) -> Option<&mut Known> {
        self.subjects.get_mut(&subject)?.on.get_mut(host).map(Box::as_mut)
    }
}
