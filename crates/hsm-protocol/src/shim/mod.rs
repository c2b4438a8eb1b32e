//! The mover's side of the protocol as a pure state machine. `libcoordinatool_client.so` runs it between a
//! copytool and the daemon.
//!
//! [`Shim`] takes [`Event`]s with the current time and returns [`Effect`]s. It tracks the connection, the
//! requests that the copytool holds, the completions that the daemon has not acknowledged, and the lease. The
//! caller (the `preload` crate or the simulator) provides sockets, pipes, clocks and the real liblustreapi.

mod config;
mod epochs;
pub mod event;
mod in_flight;
mod lease;
mod link;
mod machine;
#[cfg(test)]
mod tests;

pub use config::ShimConfig;
pub use event::{Effect, Event, Level, MoverCompletion};
pub use machine::Shim;
