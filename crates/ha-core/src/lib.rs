//! The state machines for high availability. They are pure: no I/O, clocks, threads or randomness.
//!
//! The manager's [`engine`] decides where each resource runs. [`power_change`] fences a host and verifies the
//! result with its fence device. [`election`] chooses the leading manager. The [`agent`] on each server
//! accepts or rejects operations.
//!
//! The central safety rule: a resource may start on a host only if that host has no unfinished operation on
//! it, and every other candidate host has a stopped-proof or an off-proof. `docs/internals/ha-safety.md`
//! defines these proofs.
//!
//! Terms that the code uses:
//!
//! - In released messages and records, `order` is the id of an operation (start, stop, probe, ...), and
//!   `ToAgent::Order` requests one.
//! - There, `Seal` and `sealed` stand for the registration of a manager's epoch with an agent. The agent then
//!   rejects all older managers.
//! - A *run* is the lifetime of one manager or agent process.
//! - A *link* is a connection between a manager and an agent.
//! - The *caller* is the I/O layer that feeds events to a state machine and executes its effects.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod agent;
pub mod election;
pub mod engine;
pub mod power_change;
mod released;
