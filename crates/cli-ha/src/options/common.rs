//! The options and arguments that several commands share.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use coordinatool_cli_common::remote::RemoteOptions;

/// The help heading of the options that many HA commands share.
pub const COMMON: &str = "Common options";

/// The options of every command that changes something.
#[derive(Debug, Clone, Default, Args)]
pub struct ChangeOptions {
    /// Reason to record in the history
    #[arg(long, value_name = "TEXT", help_heading = COMMON)]
    pub reason: Option<String>,
    /// Show the consequences without changing anything
    #[arg(long, help_heading = COMMON)]
    pub dry_run: bool,
    /// Print the command's id and return without waiting for the result
    #[arg(long, help_heading = COMMON)]
    pub no_wait: bool,
    /// Print one JSON object per line
    #[arg(long, help_heading = COMMON)]
    pub json: bool,
}

/// The options of a command that prompts for confirmation.
#[derive(Debug, Args)]
pub struct ConfirmOptions {
    #[command(flatten)]
    pub acting: ChangeOptions,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub yes: bool,
}

/// The actions of `ctool ha power` and `halo power`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PowerAction {
    /// Power on
    On,
    /// Power off; the host's managed resources then fail over
    Off,
    /// Query the fence devices for the power state
    Status,
}

/// The arguments of a noun whose verbs `C` use the HA manager.
#[derive(Debug, Args)]
pub struct WithManager<C: Subcommand> {
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, global = true, value_name = "PATH", help_heading = COMMON)]
    pub(crate) socket: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) remote: RemoteOptions,
    #[command(subcommand)]
    pub(crate) command: C,
}
