//! The rules by which several managers share one configuration, and the version history of that
//! configuration.
//!
//! The configuration in force is a [`Document`] that is stored with the state. The files of each manager are
//! a working copy of that document. A manager's [`Base`] records the content on which its files are based.
//! The base determines whether the files may be loaded ([`undone_changes`]), and whether the manager may
//! update them ([`plan_update`]).

mod base;
mod changes;
mod document;
mod history;
mod masking;
mod render;
mod rewrite;
mod tree;
mod update;

pub use base::{Base, FileId, LocalFile, ModificationTime};
pub use changes::{changes, undone_changes};
pub use document::{Document, DocumentError};
pub use history::{FilesDifference, History, InForce, Stored, Version, VersionNumber, configuration_line};
pub use update::{Update, UpdateMode, plan_update};

#[cfg(test)]
mod tests;
