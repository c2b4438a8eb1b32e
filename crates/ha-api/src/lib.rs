//! The JSON types of the HA manager's API. The manager writes them. The command line and the web UI read
//! them, and need neither the configuration nor the engine for that.
//!
//! Fields may be added but never changed. The manager also stores some of these types, such as
//! [`events::Event`], and sends some to its agents.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod alert;
mod alert_kind;
pub mod command;
pub mod detailed_status;
pub mod events;
pub mod file_system;
pub mod ids;
pub mod jobs;
pub mod ocf;
pub mod reasons;
pub mod status;
pub mod suggestion;
