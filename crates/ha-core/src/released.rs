//! Released names that Rust requires in the crate that defines their type.

use coordinatool_ha_model::ids::Epoch;

use crate::agent::Agent;

impl Agent {
    /// The released name of [`Self::registered_epoch`].
    pub fn sealed(&self) -> Epoch {
        self.registered_epoch()
    }
}
