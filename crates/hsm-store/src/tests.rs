//! Requests and operations for the tests of stores, and of what writes to them.

use lustreapi_sys::Fid;

use crate::hsm::effect::StoreOp;
use crate::hsm::{Action, ActionItem};

/// An archive of a file of its own.
pub fn item(cookie: u64) -> ActionItem {
    let fid = Fid::new(0x2_0000_0401, cookie as u32, 0);
    ActionItem { timestamp: 1, ..ActionItem::new(Action::Archive, fid, cookie, 1) }
}

pub fn put(cookie: u64) -> StoreOp {
    StoreOp::Put(item(cookie))
}

pub fn assign(cookie: u64, mover: &str) -> StoreOp {
    StoreOp::Assign { key: item(cookie).key(), mover: mover.into() }
}

pub fn unassign(cookie: u64) -> StoreOp {
    StoreOp::Unassign { key: item(cookie).key() }
}

pub fn remove(cookie: u64) -> StoreOp {
    StoreOp::Remove { key: item(cookie).key() }
}
