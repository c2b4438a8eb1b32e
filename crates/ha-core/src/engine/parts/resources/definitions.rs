//! Transitions that add and remove resource definitions and their candidate hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_model::ids::{HostId, Identity, StorageName};
use coordinatool_ha_model::process::group_of;
use coordinatool_ha_model::protocol::ResourceSpec;

use super::{Known, Resources, Subject, SubjectId};

impl Resources {
    /// Marks all definitions as removed. Call [`Self::configure`] for each configured resource, then
    /// [`Self::end_reconfiguration`].
    pub fn begin_reconfiguration(&mut self, reused_names: BTreeSet<StorageName>) {
        self.reused_names = reused_names;
        self.current.clear();
        for subject in self.subjects.values_mut() {
            subject.current = false;
        }
    }

    /// Makes a definition the configured one. Its candidates outside `hosts` stay, as former candidates.
    pub fn configure(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity, hosts: &[HostId]) {
        let id = self.define(spec, identity);
        self.current.insert(spec.id.clone(), id);
        let Some(subject) = self.subjects.get_mut(&id) else { return };
        subject.current = true;
        for host in hosts {
            subject.on.entry(host.clone()).or_insert_with(|| Known::new(false));
        }
        for (host, known) in &mut subject.on {
            known.former = !hosts.contains(host);
        }
    }

    pub fn end_reconfiguration(&mut self) {
        for subject in self.subjects.values_mut().filter(|subject| !subject.current) {
            subject.on.values_mut().for_each(|known| known.former = true);
        }
    }

    /// Adds a host on which a definition may be active, whether or not the configuration lists that host.
    pub fn add_former(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity, host: HostId) {
        let id = self.define(spec, identity);
        if let Some(subject) = self.subjects.get_mut(&id) {
            subject.on.entry(host).or_insert_with(|| Known::new(true));
        }
    }

    /// Makes `chosen` the only current candidate of a floating resource. Returns the definition if the host is a new candidate.
    pub fn float_to(&mut self, subject: SubjectId, chosen: Option<&HostId>) -> Option<&Subject> {
        let subject = self.subjects.get_mut(&subject)?;
        subject.on.iter_mut().for_each(|(host, known)| known.former = Some(host) != chosen);
        let host = chosen.filter(|host| !subject.on.contains_key(*host))?;
        subject.on.insert(host.clone(), Known::new(false));
        Some(subject)
    }

    /// Removes a candidate, which requires a proof that the definition is not active there. A removed definition is
    /// forgotten with its last candidate.
    pub fn remove_candidate(&mut self, subject: SubjectId, host: &HostId) {
        let Some(entry) = self.subjects.get_mut(&subject) else { return };
        entry.on.remove(host);
        if entry.on.is_empty() && !entry.current {
            self.by_name.entry(entry.spec.id.clone()).or_default().remove(&subject);
            self.by_identity.entry(entry.identity.clone()).or_default().remove(&subject);
            self.subjects.remove(&subject);
        }
    }

    /// Replaces [`Subject::scoped`] and [`Subject::same_storage`] of all definitions. Each link works in both directions.
    pub fn link_storage(&mut self, scoped: &BTreeSet<SubjectId>, links: Vec<(SubjectId, SubjectId)>) {
        for (id, subject) in &mut self.subjects {
            subject.scoped = scoped.contains(id);
            subject.same_storage.clear();
        }
        for (id, other) in links.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]) {
            if let Some(subject) = self.subjects.get_mut(&id) {
                subject.same_storage.insert(other);
            }
        }
    }

    /// Updates [`Self::retired_processes`].
    pub fn find_retired_processes(&mut self) {
        // A group's root is not retired just because its commands for the level `stop` have changed.
        let goes_on = |subject: &Subject| {
            subject.current || (subject.is_process_root() && self.current.contains_key(&subject.spec.id))
        };
        let retired = self
            .subjects
            .iter()
            .filter(|(_, subject)| group_of(&subject.spec).is_some() && !goes_on(subject));
        self.retired_processes = retired.map(|(id, _)| *id).collect();
    }

    /// Returns the id of a definition, and creates the definition if it is new.
    fn define(&mut self, spec: &Arc<ResourceSpec>, identity: &Identity) -> SubjectId {
        let is_equal = |id: &SubjectId| self.subjects.get(id).is_some_and(|subject| subject.spec == *spec);
        if let Some(id) = self.named(&spec.id).find(is_equal) {
            return id;
        }
        self.last_subject += 1;
        let id = SubjectId(self.last_subject);
        let subject = Subject {
            spec: spec.clone(),
            identity: identity.clone(),
            aliases: BTreeSet::new(),
            storage: StorageName::of(spec),
            same_storage: BTreeSet::new(),
            scoped: false,
            current: false,
            on: BTreeMap::new(),
            wanted_since: None,
        };
        self.subjects.insert(id, subject);
        self.by_name.entry(spec.id.clone()).or_default().insert(id);
        self.by_identity.entry(identity.clone()).or_default().insert(id);
        id
    }
}
