//! The simulators of the policy engine: one for the rules that use HSM and mirrors, and one for purge rules.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

mod file_system;
pub mod policy;
pub mod purge;
