//! The options that several nouns share.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use coordinatool_cli_common::remote::RemoteOptions;

/// The help heading of the options that select a daemon.
const DAEMON: &str = "Daemon selection";

/// The options that select a daemon on this host.
#[derive(Debug, Clone, Default, Args)]
pub struct LocalDaemon {
    /// API socket of the HSM daemon [default: api_socket in the configuration, or the only socket in
    /// /run/coordinatool]
    #[arg(long, global = true, value_name = "PATH", help_heading = DAEMON)]
    pub socket: Option<PathBuf>,
    /// File system whose daemon to use, if this host runs several
    #[arg(long, global = true, value_name = "FSNAME", conflicts_with = "socket", help_heading = DAEMON)]
    pub fs: Option<String>,
    /// Configuration file [default: $COORDINATOOL_CONF, /etc/coordinatool.conf]
    #[arg(short, long, global = true, value_name = "FILE", help_heading = DAEMON)]
    pub config: Option<PathBuf>,
}

impl LocalDaemon {
    pub(crate) fn is_selected(&self) -> bool {
        self.socket.is_some() || self.fs.is_some() || self.config.is_some()
    }
}

/// The options that select a daemon, on this host or on another one.
#[derive(Debug, Clone, Args)]
pub struct DaemonOptions {
    #[command(flatten)]
    pub place: LocalDaemon,
    #[command(flatten)]
    pub remote: RemoteOptions,
}

/// The arguments of a noun whose verbs `C` may use an HSM daemon.
#[derive(Debug, Args)]
pub struct WithDaemon<C: Subcommand> {
    #[command(flatten)]
    pub daemon: DaemonOptions,
    #[command(subcommand)]
    pub command: C,
}

#[derive(Debug, Clone, Args)]
pub(crate) struct PolicyEngineOptions {
    /// Socket of the policy engine [default: /run/coordinatool/policy-*.sock, unless --socket or --server is
    /// given]
    #[arg(long, value_name = "PATH")]
    pub policy_socket: Option<PathBuf>,
}

/// The `--json` option.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct JsonOption {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}
