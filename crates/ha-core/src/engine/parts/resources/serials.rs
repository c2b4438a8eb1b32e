//! Compares the disk that each host has under a target's device name with the configured one.
//!
//! A name such as `/dev/mapper/mpatha` can lead to another disk after a reboot. If that disk is a snapshot of the target,
//! neither its label nor its multi-mount protection shows the mistake.

use coordinatool_ha_api::ids::{HostId, ResourceId};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::protocol::ProbeFact;

use super::{DefinitionId, Resources};

impl Resources {
    /// Describes the disk of a target on a host, if that is known not to be the configured one.
    pub(crate) fn wrong_disk(&self, resource: &ResourceId, host: &HostId) -> Option<String> {
        let (_, definition) = self.definition_of(resource)?;
        let (configured, found) = (definition.configured_serial.as_ref()?, definition.serials.get(host)?);
        if found == configured {
            return None;
        }
        Some(format!("its device has the serial {found}, but ha.d has {configured}"))
    }

    pub(crate) fn configure_serials(&mut self, config: &Config) {
        for definition in self.definitions.values_mut() {
            definition.configured_serial = None;
        }

        for target in config.file_systems.values().flat_map(|system| &system.targets) {
            if let Some(definition) =
                self.current.get(&target.resource).and_then(|id| self.definitions.get_mut(id))
            {
                definition.configured_serial.clone_from(&target.serial);
            }
        }
    }

    pub(crate) fn note_serial(&mut self, definition: DefinitionId, host: &HostId, facts: &[ProbeFact]) {
        let Some(definition) = self.definitions.get_mut(&definition) else { return };

        // The read of a serial can time out, so the last one counts until the disk is gone.
        if facts.contains(&ProbeFact::NoDevice) {
            definition.serials.remove(host);
        }
        for fact in facts {
            if let ProbeFact::Serial(serial) = fact {
                definition.serials.insert(host.clone(), serial.clone());
            }
        }
    }
}
