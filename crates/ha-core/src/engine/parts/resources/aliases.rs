//! Detects duplicate resources. Two resources are aliases if they agree in all parameters that their resource
//! agent marks as `unique` (OCF RA API 1.1, "Resource Agent Meta-Data").
//!
//! Only the servers have the metadata. It arrives with the result of each probe, and therefore before any
//! start.

use std::collections::BTreeMap;

use coordinatool_ha_model::config::Resource;

use super::{Definition, DefinitionId, Resources};

impl Resources {
    /// Records the parameters that a resource's agent marks as unique. Returns true if they are new. Servers
    /// may have different versions of the resource agent, and the parameters of each version are kept.
    pub(crate) fn learn_unique(&mut self, definition: DefinitionId, names: &[String]) -> bool {
        if names.is_empty() {
            return false;
        }
        let Some(entry) = self.definitions.get(&definition) else { return false };
        self.unique.entry(entry.spec.kind.clone()).or_default().insert(names.to_vec())
    }

    /// Recomputes [`Definition::aliases`].
    pub(crate) fn find_aliases(&mut self) {
        let pairs = self.alias_pairs();
        for definition in self.definitions.values_mut() {
            definition.aliases.clear();
        }

        for (id, alias) in pairs {
            if let Some(definition) = self.definitions.get_mut(&id) {
                definition.aliases.insert(alias);
            }
        }
    }

    /// Returns each pair of aliases, in both orders.
    fn alias_pairs(&self) -> Vec<(DefinitionId, DefinitionId)> {
        // Collect the definitions that have the same kind and the same values of its unique parameters.
        let mut alike: BTreeMap<_, Vec<(DefinitionId, &Definition)>> = BTreeMap::new();
        for (id, definition) in
            self.definitions.iter().filter(|(_, definition)| Resource::is_unnamed(&definition.spec))
        {
            for names in self.unique.get(&definition.spec.kind).into_iter().flatten() {
                let values: Vec<_> = names.iter().map(|name| definition.spec.parameters.get(name)).collect();
                if values.iter().any(Option::is_some) {
                    alike.entry((&definition.spec.kind, names, values)).or_default().push((*id, definition));
                }
            }
        }

        let mut pairs = Vec::new();
        for set in alike.values() {
            for (id, one) in set {
                let aliases = set.iter().filter(|(_, other)| are_aliases(one, other));
                pairs.extend(aliases.map(|(alias, _)| (*id, *alias)));
            }
        }
        pairs
    }
}

/// Returns true if two definitions with equal unique parameters are the same resource. Resource agents also
/// mark parameters that are unique only per host, such as a port or a pid file. Two configured resources
/// without a common host are therefore not aliases.
fn are_aliases(one: &Definition, other: &Definition) -> bool {
    let apart = one.is_configured
        && other.is_configured
        && !one.candidates.keys().any(|host| other.candidates.contains_key(host));
    one.identity != other.identity && one.spec.id != other.spec.id && !apart
}
