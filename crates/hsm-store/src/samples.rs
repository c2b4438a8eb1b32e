//! Sample requests and operations for tests of the stores and their callers.

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::store_op::StoreOp;
use lustreapi_sys::Fid;

/// Returns an archive request whose FID is derived from `cookie`.
pub fn item(cookie: u64) -> ActionItem {
    let fid = Fid::new(0x2_0000_0401, cookie as u32, 0);
    ActionItem { timestamp: 1, ..ActionItem::new(Action::Archive, fid, cookie, 1) }
}

/// Returns the operation that stores `item(cookie)`.
pub fn put(cookie: u64) -> StoreOp {
    StoreOp::Put(item(cookie))
}

/// Returns the operation that assigns `item(cookie)` to a mover.
pub fn assign(cookie: u64, mover: &str) -> StoreOp {
    StoreOp::Assign { key: item(cookie).key(), mover: mover.into() }
}

/// Returns the operation that requeues `item(cookie)`.
pub fn unassign(cookie: u64) -> StoreOp {
    StoreOp::Unassign { key: item(cookie).key() }
}

/// Returns the operation that removes `item(cookie)`.
pub fn remove(cookie: u64) -> StoreOp {
    StoreOp::Remove { key: item(cookie).key() }
}
