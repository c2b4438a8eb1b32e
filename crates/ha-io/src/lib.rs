//! I/O that the HA manager, the agent, the command line and the web UI share: configuration files, framed
//! connections and notifications.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool` has the
//! stable names.

pub mod config_files;
pub mod framed;
pub mod notify;
pub mod process_tree;
pub mod secret_file;
