//! The data model of high availability: configuration, the agent protocol, persistent state and jobs.
//! It is pure: it uses no I/O, clocks, threads or randomness. The state machines that use it are in
//! `coordinatool-ha-core`, and the types of the manager's API are in `coordinatool-ha-api`.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! exports the stable Rust API.

#![warn(unreachable_pub)]

pub mod command;
pub mod config;
pub mod fencing;
pub mod file_system;
pub mod hsm;
pub mod jobs;
pub mod multi_mount;
pub mod notices;
pub mod ocf;
pub mod process;
pub mod protocol;
pub mod records;
mod released;
pub mod state;
pub mod storage;
