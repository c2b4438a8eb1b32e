//! Old names that the stable Rust API must keep. They are in this crate because Rust allows inherent methods
//! only in the crate that defines the type.

use std::sync::Arc;

use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_model::command::Denied;

pub use crate::fence_agent::exec_ipmitool_if_called_as_wrapper as stand_in_for_ipmitool;
use crate::handle::{Manager, OperatorCommand, Snapshot, Stopping};

impl Manager {
    /// Like [`Self::submit`], but a refusal is a plain [`Denied`]. The stable Rust API keeps this method.
    pub async fn order(&self, order: OperatorCommand) -> Result<Result<Accepted, Denied>, Stopping> {
        Ok(self.submit(order).await?.map_err(|refusal| refusal.denied))
    }

    /// Like [`Self::detailed_status`], but without the structured details. The stable Rust API keeps this
    /// method.
    pub async fn status(&self) -> Result<Arc<Snapshot>, Stopping> {
        let detailed = self.detailed_status().await?;
        Ok(Arc::new(Snapshot::new(detailed.status.clone().into(), detailed.happened.clone())))
    }
}
