//! The data model of high availability: configuration, the agent protocol, persistent state, jobs and status.
//! It is pure: it uses no I/O, clocks, threads or randomness. The state machines that use it are in
//! `coordinatool-ha-core`.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! exports the stable Rust API.

#![warn(unreachable_pub)]

pub mod alert;
mod alert_kind;
pub mod command;
pub mod config;
pub mod detailed_status;
pub mod events;
pub mod fencing;
pub mod file_system;
pub mod hsm;
pub mod ids;
pub mod jobs;
pub mod multi_mount;
pub mod notices;
pub mod ocf;
pub mod process;
pub mod protocol;
pub mod reasons;
pub mod records;
mod released;
pub mod state;
pub mod status;
pub mod storage;
pub mod suggestion;
