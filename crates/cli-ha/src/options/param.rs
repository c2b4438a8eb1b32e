//! The command line of `ctool fs param`.

use clap::{Args, Subcommand};

use super::common::{COMMON, ChangeOptions};

/// Options of `ctool fs param`.
#[derive(Debug, Args)]
pub struct ParamOptions {
    /// File system to act on; required if several are configured
    #[arg(long, global = true, value_name = "NAME", help_heading = COMMON)]
    pub(crate) fs: Option<String>,
    #[command(subcommand)]
    pub(crate) command: ParamCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum ParamCommand {
    /// List the parameters that are set on the MGS, with their values on the servers
    List {
        /// Also list all other known parameters, with descriptions
        #[arg(long)]
        all: bool,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a parameter's description, range, change history, and values on the MGS and each server
    Get {
        /// Parameter name: short (max_dirty_mb, osc.max_dirty_mb) or in lctl syntax
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Set a parameter persistently on the MGS, and apply it on the servers now
    Set {
        /// NAME=VALUE; NAME+=N or NAME-=N to adjust the current number; or NAME alone to edit the current
        /// value interactively
        #[arg(value_name = "NAME[=VALUE]")]
        assignment: String,
        /// Accept an unknown name or a value that is out of range
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Remove a setting from the MGS, and restore the previous or default value on the servers
    Unset {
        /// Parameter name: short (max_dirty_mb, osc.max_dirty_mb) or in lctl syntax
        name: String,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Show parameters that were changed manually or have not reached a server
    ///
    /// The exit code is 1 if there is a difference or the MGS cannot be queried.
    Diff {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}
