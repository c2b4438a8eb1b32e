//! Floating groups, which may run on any of many hosts. Their candidates are only the hosts that were chosen
//! for them or on which they were seen. A dead host that never ran the group therefore does not block its
//! start.
//!
//! A *definition* is one version of a resource's kind and parameters. After a reload, an older definition is
//! tracked until it is proven stopped.

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Group;

use super::machine::Engine;
use super::parts::resources::DefinitionId;

impl Engine {
    /// Makes `chosen` a candidate host of a floating group. A new candidate is stored and probed. All other
    /// candidates become *former* candidates, which are dropped once the group is proven stopped on them. If
    /// `chosen` is `None`, every candidate becomes a former one.
    pub(super) fn choose_floating_candidate(&mut self, now: Now, group: &Group, chosen: Option<&HostId>) {
        if !group.rules.floats {
            return;
        }

        for member in &group.members {
            let Some((id, definition)) = self.resources.definition_of(member) else { continue };
            let others: Vec<HostId> =
                definition.candidates.keys().filter(|host| Some(*host) != chosen).cloned().collect();

            // A new candidate is stored before any operation is sent to it.
            if let Some((definition, host)) = self.resources.choose_floating_candidate(id, chosen).zip(chosen)
            {
                let spec = definition.spec.clone();
                let identity = definition.identity.clone();
                self.add_candidate(&spec, &identity, host);
                self.groups.add_host(&group.id, host);
                self.probe(now, id, host);
            }

            for host in &others {
                self.drop_former_candidate_if_stopped(now, id, host);
            }
        }
    }

    /// Drops the former candidates other than `target`. Call this only when the start on `target` has all its
    /// proofs, so that later starts need no proof from hosts that are off.
    pub(super) fn drop_other_candidates(&mut self, definition: DefinitionId, target: &HostId) {
        let mut obsolete = Vec::new();
        for (id, entry) in self.resources.same_resource(definition) {
            for (host, observed) in &entry.candidates {
                if host != target && observed.is_former_candidate && !observed.has_operation() {
                    obsolete.push((*id, host.clone()));
                }
            }
        }

        for (id, host) in obsolete {
            self.drop_candidate(id, &host);
        }
    }
}
