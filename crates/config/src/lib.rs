//! The keys of `coordinatool.conf`, and the loader that all programs use. Pure: a program passes in its
//! access to files and environment variables.
//!
//! - [`keys`] declares each key once, in a group. A group is an enum with one variant for each of its keys.
//! - [`programs`] lists the groups that each program reads, and the ways in which the programs differ.
//! - [`load`] turns the file and the environment into such variants. A program matches them without a
//!   wildcard, so it does not compile until it handles a new key.
//!
//! A new key rebuilds every package that depends on this crate. So the syntax of lines and values, which other
//! files share, is in `coordinatool_base::config`, and the cores get their settings as arguments.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod declaration;
pub mod keys;
mod loader;
pub mod programs;
#[cfg(test)]
mod tests;
mod values;

pub use declaration::{Key, KeySet, Owner, Property, find, nearest, unknown_key};
pub use keys::{KEYS, defaults};
pub use loader::{
    Assignment, CONF_ENV, ConfigFile, DEFAULT_PATH, LoadEvent, Origin, Sources, apply_until_error, load,
    read_option, values_in_file,
};
pub use values::InvalidValue;
