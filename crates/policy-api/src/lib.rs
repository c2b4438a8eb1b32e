//! The JSON types of the policy engine's API. The engine writes them. The command line and the web UI read
//! them, and need neither the rules nor the index for that.
//!
//! Fields may be added but never changed. The engine also stores most of these types in its index.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod alerts;
pub mod file;
pub mod index;
pub mod probe;
pub mod protections;
pub mod purge;
pub mod replies;
pub mod rule;
mod run_end_fields;
pub mod spreadsheet;
pub mod status;
pub mod survey;
pub mod time;
