//! The model of Lustre that both simulators use: inodes, their names, and the answers that the engine gets.
//!
//! The model has no clock, no random numbers and no faults. Each simulator decides when something happens,
//! writes its own changelog, and informs its own checker.

mod answers;
mod inode;
mod namespace;
mod permissions;
mod quarantine;

use coordinatool_policy_core::Fid;
pub use inode::{Inode, Name, PIN_XATTR};
pub use namespace::Namespace;
pub use permissions::STICKY;
pub use quarantine::BatchId;

/// The FID of the first inode that is created, which must be the root directory.
pub const ROOT: Fid = Fid::new(1, 1, 0);

/// The sequence of a FID is its MDT plus one.
pub fn mdt_of(fid: Fid) -> usize {
    fid.seq as usize - 1
}
