//! The definitions of all command lines, and their help. Nothing here runs a command.
//!
//! Start with [`tree`], which defines all commands as `ctool NOUN VERB`.

pub mod aliases;
pub mod args;
pub mod common;
pub mod doctor;
mod examples;
pub mod files;
pub(crate) mod find_syntax;
pub mod help;
pub mod hsm;
pub mod hsm_verbs;
pub mod program;
pub mod time;
pub mod tree;
