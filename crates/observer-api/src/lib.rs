//! The JSON types of the observer's API (`docs/reference/observer.md`). The observer writes them, and the web
//! UI and the command line read them. [`report`] is the envelope, and most other modules have the facts of
//! one source.
//!
//! Fields may be added but never changed. A reader must accept older and newer observers. So a new field
//! must be an `Option` or have `#[serde(default)]`, and an enum that can grow needs `#[serde(other)]`.
//!
//! This crate is internal to coordinatool. Its interface can change in any version.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

pub mod activity;
pub mod cluster;
pub mod disks;
pub mod host;
pub mod kernel;
pub mod logs;
pub mod network;
pub mod probe;
pub mod quotas;
pub mod report;
pub mod source_name;
pub mod storage;
pub mod targets;
#[cfg(test)]
mod tests;
