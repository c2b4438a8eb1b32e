//! The daemon as a process: start and stop, the mover protocol, TLS and the remote APIs.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod api_remote;
mod dead_peer;
mod hostile;
mod lifecycle;
mod observe;
mod start;
mod tls;
