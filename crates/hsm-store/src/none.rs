//! The store for `store none`, which persists nothing.

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::{Recovery, Store, StoreError};

/// A store that discards all operations. Requests lost in a crash can only be recovered from the MDT, if at
/// all.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoStore;

impl Store for NoStore {
    fn recover(
        &mut self,
        _found: &mut dyn FnMut(ActionItem, Option<String>),
    ) -> Result<Recovery, StoreError> {
        Ok(Recovery::default())
    }

    fn append(&mut self, _ops: &[StoreOp]) -> Result<(), StoreError> {
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn has_room(&mut self) -> bool {
        true
    }

    fn close(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn describe(&self) -> String {
        "no store".to_owned()
    }
}
