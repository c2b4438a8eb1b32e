//! Resources that are one by the meta-data of their agent: they agree in all parameters that it marks `unique` (OCF RA API
//! 1.1, "Resource Agent Meta-Data").
//!
//! Only servers have the meta-data. It comes with the result of each probe, and so before any start.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::status::{Alert, AlertKind};

use super::knowledge::{Subject, SubjectId};
use super::machine::Engine;

impl Engine {
    /// The agent of a resource calls these parameters unique. Servers may have several versions of it: each of them counts.
    pub(super) fn learn_unique(&mut self, subject: SubjectId, names: &[String]) {
        let Some(entry) = self.subjects.get(&subject).filter(|_| !names.is_empty()) else { return };
        if self.unique.entry(entry.spec.kind.clone()).or_default().insert(names.to_vec()) {
            self.index_groups();
            self.touch_all();
        }
    }

    /// Brings [`Subject::aliases`] up to date.
    pub(super) fn find_aliases(&mut self) {
        let mut alike: BTreeMap<_, Vec<(SubjectId, &Subject)>> = BTreeMap::new();
        for (id, subject) in self.subjects.iter().filter(|(_, subject)| Resource::is_unnamed(&subject.spec)) {
            for names in self.unique.get(&subject.spec.kind).into_iter().flatten() {
                let values: Vec<_> = names.iter().map(|name| subject.spec.parameters.get(name)).collect();
                if values.iter().any(Option::is_some) {
                    alike.entry((&subject.spec.kind, names, values)).or_default().push((*id, subject));
                }
            }
        }
        let mut pairs = Vec::new();
        for set in alike.values() {
            for (id, one) in set {
                pairs.extend(
                    set.iter().filter(|(_, other)| are_aliases(one, other)).map(|(other, _)| (*id, *other)),
                );
            }
        }
        self.subjects.values_mut().for_each(|subject| subject.aliases.clear());
        for (id, alias) in pairs {
            if let Some(subject) = self.subjects.get_mut(&id) {
                subject.aliases.insert(alias);
            }
        }
    }

    /// One alert for each resource that the configuration has under an earlier name as well.
    pub(super) fn alias_alerts(&self) -> impl Iterator<Item = Alert> {
        self.subjects.iter().filter(|(_, subject)| subject.current).filter_map(|(id, subject)| {
            let mut aliases = subject.aliases.range(..id).filter_map(|alias| self.subjects.get(alias));
            let (kind, other) = (&subject.spec.kind, &aliases.find(|alias| alias.current)?.spec.id);
            let text = format!(
                "it is the same as {other} by the parameters that {kind} calls unique, so only one is started: correct the configuration"
            );
            let alert = Alert::new(AlertKind::DuplicateResource, subject.spec.id.as_str(), text, self.begun_at);
            Some(alert.with_command("coordinatool-client ha reload".to_owned()))
        })
    }
}

/// Agents also call unique what is so on each host, as a port or a pid file: two resources of the configuration that have no
/// host in common stay two.
fn are_aliases(one: &Subject, other: &Subject) -> bool {
    let apart = one.current && other.current && !one.on.keys().any(|host| other.on.contains_key(host));
    one.identity != other.identity && one.spec.id != other.spec.id && !apart
}
