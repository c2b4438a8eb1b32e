//! The `ha`, `fs`, `job`, `site` and `cert` commands of `ctool`, and the HALO-compatible program `halo`.
//!
//! A command passes through three layers: [`options`] defines its command line, [`commands`] runs it, and
//! [`output`] renders its result. `options` imports neither of the others, and `output` does not import
//! `commands`.
//!
//! [`discover`] and [`import`] turn the data of other programs into a [`draft`] of an HA configuration. They
//! import none of the three layers.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![warn(unreachable_pub)]

pub mod commands;
pub mod discover;
pub mod draft;
pub mod import;
pub mod options;
mod outcome;
pub mod output;

pub use commands::ha::{CompletionScript, run};
pub use commands::manager::{configured_manager, manager_socket};
pub use options::WithManager;
pub use outcome::{Completion, Outcome};
