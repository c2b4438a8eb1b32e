//! Transitions that add and remove resource definitions and their candidate hosts.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::ids::{HostId, Identity, ResourceId};
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::storage::{self, StorageName};

use super::{Definition, DefinitionId, Resources, StateOnHost};

impl Resources {
    /// Marks all definitions as removed. Call [`Self::configure`] for each configured resource, then
    /// [`Self::end_reconfiguration`].
    pub(crate) fn begin_reconfiguration(&mut self, reused_names: BTreeSet<StorageName>) {
        self.reused_names = reused_names;
        self.current.clear();
        for definition in self.definitions.values_mut() {
            definition.is_configured = false;
        }
    }

    /// Makes a definition the configured one. Its candidates outside `hosts` stay, as former candidates.
    pub(crate) fn configure(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity, hosts: &[HostId]) {
        let id = self.define(spec, identity);
        self.current.insert(spec.id.clone(), id);
        let Some(definition) = self.definitions.get_mut(&id) else { return };
        definition.is_configured = true;
        for host in hosts {
            definition.candidates.entry(host.clone()).or_insert_with(StateOnHost::on_configured_host);
        }
        for (host, observed) in &mut definition.candidates {
            observed.is_former_candidate = !hosts.contains(host);
        }
    }

    pub(crate) fn end_reconfiguration(&mut self) {
        for definition in self.definitions.values_mut().filter(|definition| !definition.is_configured) {
            definition.candidates.values_mut().for_each(|observed| observed.is_former_candidate = true);
        }
    }

    /// Adds a host on which a definition may be active, whether or not the configuration lists that host.
    pub(crate) fn add_former(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity, host: HostId) {
        let id = self.define(spec, identity);
        if let Some(definition) = self.definitions.get_mut(&id) {
            definition.candidates.entry(host).or_insert_with(StateOnHost::on_former_host);
        }
    }

    /// Makes `chosen` the only current candidate of a floating resource. Returns the definition if the host
    /// is a new candidate.
    pub(crate) fn choose_floating_candidate(
        &mut self,
        definition: DefinitionId,
        chosen: Option<&HostId>,
    ) -> Option<&Definition> {
        let definition = self.definitions.get_mut(&definition)?;
        definition
            .candidates
            .iter_mut()
            .for_each(|(host, observed)| observed.is_former_candidate = Some(host) != chosen);
        let host = chosen.filter(|host| !definition.candidates.contains_key(*host))?;
        definition.candidates.insert(host.clone(), StateOnHost::on_configured_host());
        Some(definition)
    }

    /// Removes a candidate, which requires a proof that the definition is not active there. A removed
    /// definition is forgotten with its last candidate.
    pub(crate) fn remove_candidate(&mut self, definition: DefinitionId, host: &HostId) {
        let Some(entry) = self.definitions.get_mut(&definition) else { return };
        entry.candidates.remove(host);
        if entry.candidates.is_empty() && !entry.is_configured {
            self.by_name.entry(entry.spec.id.clone()).or_default().remove(&definition);
            self.by_identity.entry(entry.identity.clone()).or_default().remove(&definition);
            self.definitions.remove(&definition);
        }
    }

    /// Replaces [`Definition::has_scoped_storage`] and [`Definition::same_storage`] of all definitions. Each
    /// link works in both directions.
    pub(crate) fn link_storage(
        &mut self,
        scoped: &BTreeSet<DefinitionId>,
        links: Vec<(DefinitionId, DefinitionId)>,
    ) {
        for (id, definition) in &mut self.definitions {
            definition.has_scoped_storage = scoped.contains(id);
            definition.same_storage.clear();
        }
        for (id, other) in links.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]) {
            if let Some(definition) = self.definitions.get_mut(&id) {
                definition.same_storage.insert(other);
            }
        }
    }

    /// Returns the targets that may still be active, but that the configuration has under no name.
    pub(crate) fn unconfigured_targets(&self) -> impl Iterator<Item = &ResourceId> {
        let targets = self.definitions.iter().filter(|(id, definition)| {
            storage::is_target(&definition.spec)
                && !self.current.contains_key(&definition.spec.id)
                && self.same_resource(**id).all(|(_, other)| !other.is_configured)
        });
        targets.map(|(_, definition)| &definition.spec.id)
    }

    /// Updates [`Self::removed_processes`].
    pub(crate) fn find_removed_processes(&mut self) {
        let removed = self.definitions.iter().filter(|(_, definition)| self.is_removed_process(definition));
        self.removed_processes = removed.map(|(id, _)| *id).collect();
    }

    fn is_removed_process(&self, definition: &Definition) -> bool {
        if definition.is_configured || group_of(&definition.spec).is_none() {
            return false;
        }
        // The root of a process group gets a new definition when the commands of the level `stop` change. The
        // old definition does not count as a removed process while the root is still configured.
        !(definition.is_process_root() && self.current.contains_key(&definition.spec.id))
    }

    /// Returns the id of a definition, and creates the definition if it is new. A new definition has no
    /// candidate hosts, and is not marked as configured.
    fn define(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity) -> DefinitionId {
        let existing =
            self.named(&spec.id).find(|id| self.definitions.get(id).is_some_and(|other| other.spec == *spec));
        if let Some(id) = existing {
            return id;
        }

        self.last_definition += 1;
        let id = DefinitionId(self.last_definition);
        let definition = Definition {
            spec: spec.clone(),
            identity: identity.clone(),
            aliases: BTreeSet::new(),
            storage: StorageName::of(spec),
            hosts_without_device: BTreeSet::new(),
            hosts_without_mountpoint: BTreeSet::new(),
            configured_serial: None,
            serials: BTreeMap::new(),
            same_storage: BTreeSet::new(),
            has_scoped_storage: false,
            is_configured: false,
            candidates: BTreeMap::new(),
            proofs_since: None,
        };

        self.definitions.insert(id, definition);
        self.by_name.entry(spec.id.clone()).or_default().insert(id);
        self.by_identity.entry(identity.clone()).or_default().insert(id);
        id
    }
}
