//! Released names that Rust requires in the crate that defines their type.

use std::sync::Arc;

use coordinatool_ha_model::command::{Accepted, Denied};

pub use crate::fence_agent::exec_ipmitool_if_called_as_wrapper as stand_in_for_ipmitool;
use crate::handle::{Manager, OperatorCommand, Snapshot, Stopping};

impl Manager {
    /// The released form of [`Self::submit`].
    pub async fn order(&self, order: OperatorCommand) -> Result<Result<Accepted, Denied>, Stopping> {
        Ok(self.submit(order).await?.map_err(|refusal| refusal.denied))
    }

    /// The released form of [`Self::detailed_status`].
    pub async fn status(&self) -> Result<Arc<Snapshot>, Stopping> {
        let detailed = self.detailed_status().await?;
        Ok(Arc::new(Snapshot::new(detailed.status.clone().into(), detailed.happened.clone())))
    }
}
