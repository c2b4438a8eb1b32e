//! Types shared by the HSM daemon, its store, the movers and the command line. This crate is pure: it uses no
//! I/O, clocks or threads.
//!
//! [`action`] defines HSM requests, [`message`] and [`wire`] define the mover protocol, and [`shim`]
//! implements the mover's side of that protocol as a state machine.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! exports the stable names.

#![warn(unreachable_pub)]

pub mod action;
pub mod copytools;
pub mod errno;
pub mod failover;
pub mod index;
pub mod lustre_call;
pub mod message;
pub mod read_back;
pub mod recall;
pub mod reconcile;
pub mod report;
pub mod shim;
pub mod store_op;
#[cfg(test)]
mod tests;
pub mod wire;
