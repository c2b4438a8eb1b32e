//! Decides what the permissions of files allow an ordinary user, for services that run as root.
//!
//! A Lustre client applies Linux's rules for modes and ACLs (`ll_inode_permission` calls
//! `generic_permission`). [`User::may`] applies the same rules, so it also works for a deleted file, and the
//! services need no capability to change their user id. A test compares the results with those of the kernel.

pub mod acl;
#[cfg(test)]
mod tests;
mod user;
mod view;

pub use self::user::{Access, FilePermissions, LookupError, User};
pub use self::view::{OpenFile, UserView};
