//! A mover's configuration and its connection to the coordinator, shared by the preload library and
//! `coordinatool-mover`. It runs inside other programs, so it starts no threads and has no global state.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![deny(unsafe_code)]
#![warn(unreachable_pub)]

pub mod archive_mount;
mod channel;
pub mod completion;
mod config;
mod connection;
mod error;
pub mod guards;
#[allow(unsafe_code, reason = "Lustre's ioctls")]
pub mod hsm_file;
pub mod mirrors;
mod mounts;
pub mod mtime;
#[allow(unsafe_code, reason = "a copytool can close our sockets, so they cannot be owned descriptors")]
pub mod net;
pub mod restore_commit;
mod servers;

pub use config::Config;
pub use connection::Connection;
use coordinatool_hsm_protocol::shim::Level;
pub use error::{ConnectionError, ListenerError, TlsConfigError};
pub use servers::Servers;

/// Writes one line to the program's log.
pub type Log = fn(Level, &str);
