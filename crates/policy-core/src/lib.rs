//! The rules and decisions of `coordinatool-policy`.
//!
//! The engine consists of *workers*: a [`reader::Reader`] per MDT, one [`indexer::Indexer`], and a
//! [`runner::Runner`] per rule. Workers share nothing but the index, and reach the outside world only through
//! the traits in [`ports`]. The service calls each worker's `step` in a thread of its own. The simulator
//! calls the same code, and injects other events between any two calls of a port.
//!
//! After `step` returns an error, drop the worker and create a new one. It continues from the index.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod alerts;
pub mod allocation;
pub mod browse;
pub mod catalog;
pub mod condition;
pub mod config;
pub mod decision;
pub mod deleted;
pub mod documents;
mod evacuation;
pub mod file;
pub mod hints;
pub mod indexer;
mod keywords;
pub mod layout;
mod lost_deletion;
mod mdt_clock;
pub mod paths;
pub mod placement;
pub mod policy;
pub mod ports;
pub mod protections;
pub mod purge;
pub mod reader;
pub mod recover;
pub mod robinhood;
pub mod runner;
pub mod status;
pub mod survey;
pub mod time;
pub mod undelete;
pub mod units;

pub use keywords::UnknownWord;
pub use lustreapi_sys::Fid;

/// The result of a worker's step: whether the next step should follow immediately.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Busy,
    /// The next step should follow in about a second.
    Idle,
}
