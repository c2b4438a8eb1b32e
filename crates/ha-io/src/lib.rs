//! I/O that the HA manager, the agent and the command line share: configuration files and framed connections.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod config_files;
pub mod framed;
