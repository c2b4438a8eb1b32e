//! TLS, roles and the socket of the local administrator, with real processes.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod attacks;
mod roles;
mod site;
