//! The state machines of high availability. Pure: no I/O, clocks, threads or randomness.
//!
//! The manager's [`engine`] decides where each resource runs. [`power_change`] fences a host and verifies the result with
//! its fence device. [`election`] chooses the leading manager. The [`agent`] on each server accepts or rejects operations.
//!
//! The central safety rule: a resource may start on a host only if that host has no unfinished operation on it, and every
//! other candidate host has a stopped-proof or an off-proof. `docs/ha-safety.md` defines these proofs.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool` has the
//! stable names.

pub mod agent;
pub mod election;
pub mod engine;
pub mod power_change;
