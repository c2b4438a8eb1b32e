//! Old names that released versions have made public. They are here because Rust allows inherent methods only
//! in the crate that defines the type.

use coordinatool_ha_api::ids::Epoch;

use crate::agent::Agent;

impl Agent {
    /// The old name of [`Self::registered_epoch`], which earlier releases made public.
    pub fn sealed(&self) -> Epoch {
        self.registered_epoch()
    }
}
