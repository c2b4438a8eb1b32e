//! The HTTP server that the HSM daemon and the HA manager share.
//!
//! Each API listens on a unix socket for local administrators ([`serve`]) and optionally on a TLS port
//! ([`remote`]). GET reads and POST acts. Every response below `/api/v1` is wrapped in an [`envelope`].
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod access;
pub mod body;
pub mod caller;
pub mod document;
pub mod envelope;
pub mod grant;
pub mod local_socket;
pub mod remote;
pub mod revision;
mod schema_forms;
pub mod serve;
pub mod stream;
