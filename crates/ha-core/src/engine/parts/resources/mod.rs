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

pub use knowledge::{Definition, DefinitionId, KnownState, StateOnHost};
pub use observations::Observation;

/// Every definition that is configured or may still be active. Dereferences to their map for reading.
#[derive(Debug, Clone, Default)]
pub struct Resources {
    definitions: BTreeMap<DefinitionId, Definition>,
    last_definition: u32,
    /// The configured definition of each resource.
    current: FxHashMap<ResourceId, DefinitionId>,
    by_name: FxHashMap<ResourceId, BTreeSet<DefinitionId>>,
    by_identity: FxHashMap<Identity, BTreeSet<DefinitionId>>,
    /// The sets of parameters that the resource agent of each resource kind marks as unique.
    unique: BTreeMap<String, BTreeSet<Vec<String>>>,
    reused_names: BTreeSet<StorageName>,
    retired_processes: Vec<DefinitionId>,
    /// An index of the operations in [`StateOnHost::unfinished`], which saves a scan of all definitions after each result. It may
    /// list operations that no definition has any more.
    unfinished: BTreeMap<HostId, BTreeSet<OrderId>>,
}

impl Deref for Resources {
    type Target = BTreeMap<DefinitionId, Definition>;

    fn deref(&self) -> &Self::Target {
        &self.definitions
    }
}

impl Resources {
    /// The configured definition of a resource.
    pub fn definition_of(&self, resource: &ResourceId) -> Option<(DefinitionId, &Definition)> {
        let id = *self.current.get(resource)?;
        self.definitions.get(&id).map(|definition| (id, definition))
    }

    /// The state of a configured resource on a host.
    pub fn known(&self, resource: &ResourceId, host: &HostId) -> Option<&StateOnHost> {
        self.known_on(*self.current.get(resource)?, host)
    }

    /// The state of a definition on a host.
    pub fn known_on(&self, definition: DefinitionId, host: &HostId) -> Option<&StateOnHost> {
        self.definitions.get(&definition)?.on.get(host).map(Box::as_ref)
    }

    /// All definitions with this name, configured or not.
    pub fn named(&self, name: &ResourceId) -> impl Iterator<Item = DefinitionId> {
        self.by_name.get(name).into_iter().flatten().copied()
    }

    /// The candidate hosts of a definition.
    pub fn candidates(&self, definition: DefinitionId) -> Vec<HostId> {
        self.definitions
            .get(&definition)
            .into_iter()
            .flat_map(|definition| definition.on.keys().cloned())
            .collect()
    }

    /// Storage names that the configuration uses for different devices on different hosts.
    pub fn reused_names(&self) -> &BTreeSet<StorageName> {
        &self.reused_names
    }

    /// Processes that are no longer configured and must be stopped.
    pub fn retired_processes(&self) -> impl Iterator<Item = (&DefinitionId, &Definition)> {
        self.retired_processes.iter().filter_map(|id| self.definitions.get_key_value(id))
    }

    /// Returns all definitions that may refer to the same resource: those for the same device, and older ones
    /// with the same name.
    pub fn same_resource(
        &self,
        definition: DefinitionId,
    ) -> impl Iterator<Item = (&DefinitionId, &Definition)> {
        let wanted = self.definitions.get(&definition);
        let named = wanted.and_then(|wanted| self.by_name.get(&wanted.spec.id));
        let same = wanted.and_then(|wanted| self.by_identity.get(&wanted.identity));
        let same = same.filter(|_| wanted.is_some_and(|wanted| !wanted.scoped));
        let is_listed = move |id: &DefinitionId| same.map_or(*id == definition, |same| same.contains(id));
        let itself = self.definitions.get_key_value(&definition).filter(|_| same.is_none());
        let is_old = move |id: &DefinitionId| {
            named.is_some_and(|named| named.contains(id))
                && self.definitions.get(id).is_some_and(|other| !other.current)
        };
        let old = named.into_iter().flatten().filter(move |id| !is_listed(id) && is_old(id));
        let linked = wanted.into_iter().flat_map(|wanted| wanted.aliases.union(&wanted.same_storage));
        let linked = linked.filter(move |id| !is_old(id));
        let others = same.into_iter().flatten().chain(old).chain(linked);
        itself.into_iter().chain(others.filter_map(|id| self.definitions.get_key_value(id)))
    }

    /// The host on which a configured resource runs, with no start or stop pending.
    pub fn running_on(&self, resource: &ResourceId) -> Option<&HostId> {
        let (_, definition) = self.definition_of(resource)?;
        definition
            .on
            .iter()
            .find(|(_, known)| known.is_running() && !known.is_changing())
            .map(|(host, _)| host)
    }

    fn known_mut(&mut self, definition: DefinitionId, host: &HostId) -> Option<&mut StateOnHost> {
        self.definitions.get_mut(&definition)?.on.get_mut(host).map(Box::as_mut)
    }
}
