//! The port on which ordinary users reach the HSM daemon and the policy engine (`user_listen`).
//!
//! It shares no route with the administrators' APIs. TLS authenticates the service, and [`munge`] the user.
//! Each connection carries one request of the [`protocol`]. The [`server`] applies all limits that do not
//! depend on the command, and each service decides what the user may see and change.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod client;
pub mod hsm;
pub mod munge;
pub mod protocol;
pub mod server;
mod slots;
