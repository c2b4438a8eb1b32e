//! What all simulators share: seeds, random numbers, the network, the coverage of checks, and reports.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

pub mod coverage;
pub mod lustre_version;
pub mod network;
mod report;
pub mod rng;
pub mod seeds;
pub mod simulator;
pub mod streams;
pub mod violation;
