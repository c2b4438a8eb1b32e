//! Terminal output and API access that the HSM and HA command lines share.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod api;
pub mod bucket_test;
pub mod console;
pub mod copy;
pub mod daemons;
pub mod du;
pub mod parallel;
pub mod policy;
pub mod progress;
pub mod prompt;
pub mod remote;
pub mod search_arguments;
pub mod services;
pub mod table;
pub mod text;
pub mod user_command;
mod wall_clock;
