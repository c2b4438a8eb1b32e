//! The HTTP APIs of both roles ([`hsm`], `ha`), each on a unix socket for the local administrator, and over TLS (`remote`).
//!
//! GET reads, POST acts, every answer below `/api/v1` is in an `envelope`. The APIs reach the cores through handles; of the
//! rest of the server only what starts a process names them.

pub mod access;
pub mod address;
mod body;
pub mod caller;
mod document;
mod envelope;
mod grant;
#[cfg(feature = "daemon")]
mod ha;
pub mod hsm;
mod prometheus;
pub(crate) mod remote;
mod revision;
mod serve;
mod stall;
mod stream;

#[cfg(feature = "daemon")]
pub(crate) use self::ha::Sockets;
#[cfg(feature = "daemon")]
pub use self::ha::{Context, router, serve, serve_metrics};
pub use self::hsm::sockets::{Api, Parts, Wanted};
pub(crate) use self::serve::bind_tcp;
pub use super::handle::{Loop, Stopping};
pub use super::local_socket::{DIRECTORY, Place, usual_socket};
