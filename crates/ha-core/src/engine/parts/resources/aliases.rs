//! Detects duplicate resources. Two resources are aliases if they agree in all parameters that their resource
//! agent marks as `unique` (OCF RA API 1.1, "Resource Agent Meta-Data").
//!
//! Only the servers have the metadata. It arrives with the result of each probe, and therefore before any
//! start.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::Resource;

use super::{Resources, Subject, SubjectId};

impl Resources {
    /// Records the parameters that a resource's agent marks as unique. Returns true if they are new. Servers may have different
    /// versions of the agent, and each version counts.
    pub fn learn_unique(&mut self, subject: SubjectId, names: &[String]) -> bool {
        let Some(entry) = self.subjects.get(&subject).filter(|_| !names.is_empty()) else { return false };
        self.unique.entry(entry.spec.kind.clone()).or_default().insert(names.to_vec())
    }

    /// Recomputes [`Subject::aliases`].
    pub fn find_aliases(&mut self) {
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
}

/// Returns true if two definitions with equal unique parameters are the same resource. Resource agents also
/// mark parameters that are unique only per host, such as a port or a pid file. Two configured resources
/// without a common host are therefore not aliases.
fn are_aliases(one: &Subject, other: &Subject) -> bool {
    let apart = one.current && other.current && !one.on.keys().any(|host| other.on.contains_key(host));
    one.identity != other.identity && one.spec.id != other.spec.id && !apart
}
