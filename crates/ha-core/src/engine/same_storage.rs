//! Links each removed resource definition to the configured resources that may use the same storage.
//!
//! Normally a [`StorageName`] means one device in the whole cluster, and a removed definition is linked to
//! every resource that uses the name. A host-local name such as `tank` can mean a different device on each
//! server pair. For such a name the state holds a *scope* per candidate host: the hosts that may see the same
//! device. The scope is stored because the candidates alone do not show, after a restart, whether a resource
//! was removed from one pair or renamed and moved to another.
//!
//! A *definition* is one version of a resource's kind and parameters. It is *removed* if the configuration no
//! longer has it, but it may still be active. Its *successors* are the configured ones that may use its
//! device.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::state::record::StorageScopes;
use coordinatool_ha_model::storage::StorageName;

use super::machine::Engine;
use super::parts::resources::{Definition, DefinitionId};

/// A definition that uses a storage name.
struct StorageUser<'a> {
    id: DefinitionId,
    definition: &'a Definition,
    /// The definition's configured hosts. Empty for a removed definition.
    hosts: BTreeSet<&'a HostId>,
}

/// All definitions that use one storage name.
#[derive(Default)]
struct StorageUsers<'a> {
    configured: Vec<StorageUser<'a>>,
    removed: Vec<StorageUser<'a>>,
}

impl Engine {
    /// Stores scopes for each storage name that the new configuration uses for several devices for the first
    /// time. Until now, such a name meant one device on all its recorded hosts. So this function must run
    /// before the new candidates are recorded.
    pub(super) fn record_scopes_of_reused_names(&mut self) {
        if self.resources.reused_names().is_empty() {
            return;
        }
        let mut recorded: BTreeMap<StorageName, BTreeSet<HostId>> = BTreeMap::new();
        for (host, candidate) in self.state.candidates.values().flatten() {
            if let Some(storage) = StorageName::of(&candidate.spec)
                && self.resources.reused_names().contains(&storage)
                && !self.state.storage_scopes.contains_key(&storage)
            {
                recorded.entry(storage).or_default().insert(host.clone());
            }
        }
        for (storage, hosts) in recorded {
            let scopes = hosts.iter().map(|host| (host.clone(), hosts.clone())).collect();
            self.state.record(Record::StorageScopes { storage, scopes });
        }
    }

    /// Links each removed definition to the configured ones that may use its device, so that they start only
    /// once it is proven stopped. If one storage name means different devices on different hosts, this also
    /// stores each host's *scope*: the hosts that may see the same device under that name.
    pub(super) fn link_by_storage(&mut self) {
        let mut links = Vec::new();
        let mut scoped = BTreeSet::new();
        let mut records = Vec::new();
        let no_scopes = StorageScopes::new();

        for (storage, users) in self.users_of_storage() {
            // A storage name needs scopes while the configuration uses it for several devices. After that,
            // the name keeps its scopes until its removed definitions are gone.
            let stored = self.state.storage_scopes.get(storage);
            let needs_scopes = self.resources.reused_names().contains(storage)
                || (stored.is_some() && !users.removed.is_empty());
            let old_scopes = stored.unwrap_or(&no_scopes);

            let new_scopes = if needs_scopes {
                scoped.extend(users.configured.iter().chain(&users.removed).map(|user| user.id));
                users.link_within_scopes(old_scopes, &mut links)
            } else {
                users.link_across_cluster(&mut links);
                StorageScopes::new()
            };

            if new_scopes != *old_scopes {
                records.push(Record::StorageScopes { storage: storage.clone(), scopes: new_scopes });
            }
        }

        for record in records {
            self.state.record(record);
        }
        self.resources.link_storage(&scoped, links);
    }

    /// Returns the definitions that use each storage name. Only three kinds of name are included: names that
    /// mean several devices, names with stored scopes, and names that a removed definition uses. Most
    /// clusters have no such name.
    fn users_of_storage(&self) -> BTreeMap<&StorageName, StorageUsers<'_>> {
        let removed = self.resources.values().filter(|definition| !definition.is_configured);
        let names = removed.filter_map(|definition| definition.storage.as_ref());
        let names = names.chain(self.resources.reused_names()).chain(self.state.storage_scopes.keys());
        let mut all: BTreeMap<_, _> = names.map(|name| (name, StorageUsers::default())).collect();
        for (id, definition) in self.resources.iter() {
            let Some(users) = definition.storage.as_ref().and_then(|name| all.get_mut(name)) else {
                continue;
            };
            match self.config.resources.get(&definition.spec.id) {
                Some(resource) if definition.is_configured => users.configured.push(StorageUser {
                    id: *id,
                    definition,
                    hosts: self.config.hosts_of(resource).collect(),
                }),
                _ => users.removed.push(StorageUser { id: *id, definition, hosts: BTreeSet::new() }),
            }
        }
        all
    }
}

impl<'a> StorageUser<'a> {
    /// Returns the definition's configured hosts and its candidate hosts.
    fn all_hosts(&self) -> impl Iterator<Item = &'a HostId> {
        self.hosts.iter().copied().chain(self.definition.candidates.keys())
    }

    /// Adds `hosts` to the scope of each of this definition's hosts.
    fn widen_scopes(&self, scopes: &mut StorageScopes, hosts: &BTreeSet<&HostId>) {
        for host in self.all_hosts() {
            scopes.entry(host.clone()).or_default().extend(hosts.iter().copied().cloned());
        }
    }

    /// Returns true if this definition is configured on a host of `removed`, and uses the storage in the same way.
    fn uses_device_of(&self, removed: &Self) -> bool {
        removed.all_hosts().any(|host| self.hosts.contains(host))
            && Resource::is_same_use(&self.definition.spec, &removed.definition.spec)
    }

    fn has_name_of(&self, other: &Self) -> bool {
        self.definition.spec.id == other.definition.spec.id
    }
}

impl<'a> StorageUsers<'a> {
    /// Links a removed definition to the `successors` that can replace it. If a resource with the name of the
    /// removed definition is still configured, only a successor with the same identity can replace the
    /// definition.
    fn links<'b>(
        &'b self,
        removed: &'b StorageUser<'a>,
        successors: impl Iterator<Item = &'b StorageUser<'a>>,
    ) -> impl Iterator<Item = (DefinitionId, DefinitionId)> {
        let kept_its_name = self.configured.iter().any(|user| user.has_name_of(removed));
        let replacements = successors.filter(move |user| {
            user.definition.identity == removed.definition.identity
                || (!kept_its_name && Resource::is_same_use(&user.definition.spec, &removed.definition.spec))
        });
        replacements.map(|user| (removed.id, user.id))
    }

    /// Links the removed definitions to the configured ones, for a storage name that means the same device on
    /// all hosts. Definitions with the same identity need no link, because the identity already connects
    /// them.
    fn link_across_cluster(&self, links: &mut Vec<(DefinitionId, DefinitionId)>) {
        for removed in &self.removed {
            let others =
                self.configured.iter().filter(|user| user.definition.identity != removed.definition.identity);
            links.extend(self.links(removed, others));
        }
    }

    /// Appends to `links` each pair of a removed definition and a configured one that may use the same
    /// device. The storage name means different devices on different hosts. Returns the new scopes: for each
    /// host, the hosts that may see the same device.
    fn link_within_scopes(
        &self,
        old_scopes: &StorageScopes,
        links: &mut Vec<(DefinitionId, DefinitionId)>,
    ) -> StorageScopes {
        // All hosts of a configured resource see the same device.
        let mut scopes = StorageScopes::new();
        for user in &self.configured {
            user.widen_scopes(&mut scopes, &user.all_hosts().collect());
        }

        for removed in &self.removed {
            // The device of the removed definition may be visible on the hosts of that definition, and on
            // every host in the scope of one of these hosts. But a name means one device on one host. So if a
            // configured resource has the name on such a host, the device is that resource's.
            let mut scope: BTreeSet<&HostId> = removed.all_hosts().collect();
            if !self.configured.iter().any(|user| user.uses_device_of(removed)) {
                scope.extend(removed.all_hosts().filter_map(|host| old_scopes.get(host)).flatten());
            }
            let successors = self.successors(removed, &scope, old_scopes);

            // Put the removed definition and its successors into one scope. The scope is stored, so they stay
            // linked until the removed definition is proven stopped everywhere.
            scope.extend(successors.iter().flat_map(|user| user.hosts.iter().copied()));
            for user in successors.iter().chain([&removed]) {
                user.widen_scopes(&mut scopes, &scope);
            }
            links.extend(self.links(removed, successors.into_iter()));
        }
        scopes
    }

    /// Returns the configured resources that may use the device of a removed definition: the resources with
    /// the same name, and the resources with a host in `scope`. If there are none, returns the resources
    /// whose hosts have not used this storage name before.
    fn successors(
        &self,
        removed: &StorageUser<'a>,
        scope: &BTreeSet<&HostId>,
        old_scopes: &StorageScopes,
    ) -> Vec<&StorageUser<'a>> {
        // If a host became a candidate only because its agent reported the resource, the host has no stored
        // scope. The device on such a host may belong to any server pair.
        let may_be_anywhere = removed.all_hosts().any(|host| !old_scopes.contains_key(host));
        let successors: Vec<&StorageUser<'a>> = self
            .configured
            .iter()
            .filter(|user| may_be_anywhere || user.has_name_of(removed) || !user.hosts.is_disjoint(scope))
            .collect();
        if !successors.is_empty() {
            return successors;
        }

        // One reload may have both renamed the resource and moved it to other hosts. The resource then looks
        // like a new one: none of its hosts has used this storage name, and no removed definition has its
        // name.
        self.configured
            .iter()
            .filter(|user| !user.all_hosts().any(|host| old_scopes.contains_key(host)))
            .filter(|user| !self.removed.iter().any(|removed| removed.has_name_of(user)))
            .collect()
    }
}
