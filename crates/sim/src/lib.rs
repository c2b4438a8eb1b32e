//! Deterministic simulators that run a whole system in one process on virtual time. A seed determines each
//! run.
//!
//! The simulators run the production state machines, without test-only branches: the coordinator, the codec,
//! the mover's state machine, store recovery and the MDT model. Their environment is simulated: a byte-level
//! network, a disk that tears unsynced writes, and processes that crash. A checker that shares no code with
//! the coordinator verifies every run.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

pub mod archive;
pub mod cli;
pub mod coverage;
pub mod failover;
pub mod ha;
pub mod hsm;
pub mod lustre_version;
pub mod network;
pub mod policy;
pub mod purge;
mod report;
pub mod rng;
pub mod seeds;
pub mod simulator;
