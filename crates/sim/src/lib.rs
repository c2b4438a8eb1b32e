//! The program `coordinatool-sim`, which runs the deterministic simulators of the crates `sim-*`.
//!
//! A simulator runs a whole system in one process on virtual time, and a seed determines each run. It runs the
//! production state machines, without test-only branches. Their environment is simulated: a byte-level
//! network, a disk that tears unsynced writes, and processes that crash. A checker that shares no rules with
//! the state machines verifies every run.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

pub mod cli;
