//! Types and text formats that all of coordinatool's programs share. Pure: no I/O, clocks or threads.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod api_error;
pub mod commit;
pub mod config;
pub mod duration;
pub mod error;
pub mod host_name;
pub mod json;
pub mod mount_table;
pub mod prometheus;
pub mod size;
pub mod sockets;
pub mod text;
pub mod time;
pub mod wwid;

/// The version, followed by the commit if the build script found one: `1.0.0 (1234567890ab)`.
/// Machine-readable output contains only the version.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("COORDINATOOL_COMMIT_SHOWN"));
