//! The HTTP/1.1 client of the command line, the web UI, the HA manager and the HSM daemon.
//!
//! Callers set their own timeouts and size limits, and decide which requests may be repeated. The crate is
//! separate from `coordinatool-http` so that a client does not compile a server framework.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod address;
mod connection;
mod error_response;
pub mod service_list;

pub use connection::{Connection, Error, Stream, connect_tcp, connect_tls, read_body};
pub use error_response::ErrorResponse;
