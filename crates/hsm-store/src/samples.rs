//! Requests and operations for the tests of stores, and of what writes to them.

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::store_op::StoreOp;
use lustreapi_sys::Fid;

/// An archive of a file of its own.
pub fn item(cookie: u64) -> ActionItem {
    let fid = Fid::new(0x2_0000_0401, cookie as u32, 0);
    ActionItem { timestamp: 1, ..ActionItem::new(Action::Archive, fid, cookie, 1) }
}

/// Stores that request.
pub fn put(cookie: u64) -> StoreOp {
    StoreOp::Put(item(cookie))
}

/// Assigns that request to a mover.
pub fn assign(cookie: u64, mover: &str) -> StoreOp {
    StoreOp::Assign { key: item(cookie).key(), mover: mover.into() }
}

/// Returns that request to the queue.
pub fn unassign(cookie: u64) -> StoreOp {
    StoreOp::Unassign { key: item(cookie).key() }
}

/// Removes that request.
pub fn remove(cookie: u64) -> StoreOp {
    StoreOp::Remove { key: item(cookie).key() }
}
