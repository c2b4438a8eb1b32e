//! Released names that Rust requires in the crate that defines their type.

use coordinatool_ha_model::command::{Accepted, Denied};

use crate::handle::{Manager, OperatorCommand, Stopping};

impl Manager {
    /// The released name of [`Self::submit`].
    pub async fn order(&self, order: OperatorCommand) -> Result<Result<Accepted, Denied>, Stopping> {
        self.submit(order).await
    }
}
