//! Groups that may run on any of many hosts. Their candidates are only the hosts that were chosen for them or where they were
//! seen, so that a dead host which never had them holds up nothing.

use std::collections::BTreeMap;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::ids::HostId;

use super::knowledge::{Known, KnownState, SubjectId};
use super::machine::Engine;

impl Engine {
    /// Its hosts, those with the fewest other groups first.
    pub(super) fn by_load<'a>(&self, group: &'a Group) -> Vec<&'a HostId> {
        let mut load: BTreeMap<&HostId, usize> = BTreeMap::new();
        let others = self.groups.iter().filter(|(id, _)| **id != group.id && !self.is_instance(id));
        others
            .filter_map(|(_, entry)| entry.planned.as_ref())
            .for_each(|host| *load.entry(host).or_default() += 1);
        let mut hosts: Vec<&HostId> = group.hosts().collect();
        hosts.sort_by_cached_key(|host| load.get(host));
        hosts
    }

    /// Whether no host is chosen yet for a group that floats: the first that answers must not get all of them, and a group
    /// that is being looked for where it was most likely runs there.
    pub(super) fn is_too_early_to_float(&self, group: &Group) -> bool {
        let is_looked_for = || {
            let subjects = group.members.iter().filter_map(|member| self.subject_of(member));
            let mut known = subjects.flat_map(|(_, subject)| subject.on.values());
            self.groups.get(&group.id).is_some_and(|entry| entry.planned.is_none())
                && known.any(|known| known.state == KnownState::Unknown && known.pending.is_some())
        };
        group.rules.floats && (self.succession.awaited().is_some() || is_looked_for())
    }

    /// Makes a host the candidate of a group that floats. Others stay so until it is proven stopped there.
    pub(super) fn float_to(&mut self, now: Now, group: &Group, chosen: Option<&HostId>) {
        for member in group.members.iter().filter(|_| group.rules.floats) {
            let Some(id) = self.current.get(member).copied() else { continue };
            let Some(subject) = self.subjects.get_mut(&id) else { continue };
            subject.on.iter_mut().for_each(|(host, known)| known.former = Some(host) != chosen);
            let others: Vec<HostId> =
                subject.on.keys().filter(|host| Some(*host) != chosen).cloned().collect();
            if let Some(host) = chosen.filter(|host| !subject.on.contains_key(*host)) {
                subject.on.insert(host.clone(), Known::new(false));
                let (spec, identity) = (subject.spec.clone(), subject.identity.clone());
                self.add_candidate(&spec, &identity, host);
                self.groups_of.entry(host.clone()).or_default().insert(group.id.clone());
                self.look(now, id, host);
            }
            others.iter().for_each(|host| self.settle_former(now, id, host));
        }
    }

    /// Whether a resource floats, and was not seen running on a host.
    pub(super) fn is_only_chosen(&self, subject: SubjectId, host: &HostId) -> bool {
        let group = self.group_of(subject).and_then(|group| self.config.groups.get(&group));
        let known = self.subjects.get(&subject).and_then(|subject| subject.on.get(host));
        group.is_some_and(|group| group.rules.floats) && known.is_some_and(|known| !known.unstopped)
    }

    /// All proofs for a start on `target` are there: hosts that are off are not needed again.
    pub(super) fn drop_other_candidates(&mut self, subject: SubjectId, target: &HostId) {
        let all =
            self.same_resource(subject).flat_map(|(id, entry)| entry.on.iter().map(move |on| (*id, on)));
        let others = all.filter(|(_, (host, known))| *host != target && known.former && known.is_quiet());
        for (id, host) in others.map(|(id, (host, _))| (id, host.clone())).collect::<Vec<_>>() {
            self.drop_candidate(id, &host);
        }
    }
}
