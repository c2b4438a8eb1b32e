//! The command line.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand};

use crate::sources::Source;

/// Options of `coordinatool-observer`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "coordinatool-observer",
    about = "Tells what this Lustre server does and how it is: metrics for Prometheus, and JSON",
    version = coordinatool_base::VERSION
)]
pub struct Options {
    /// What to do instead of listening
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Listen here (repeatable). Without --certificate, whoever reaches the address may read names of jobs and clients
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:32221")]
    pub listen: Vec<SocketAddr>,
    /// Answer only over TLS, to the roles web, read_only and admin: this host's NAME.crt (role agent), with NAME.key and ca.crt beside it
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Seconds after which a process that reads is killed
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..), global = true)]
    pub deadline: u64,
    /// Directory of storage plugins
    #[arg(long, value_name = "DIR", default_value = coordinatool_system::plugin::FOLDER, global = true)]
    pub plugins: PathBuf,
    /// Directory of the locks that keep a second process from reading what hangs
    #[arg(long, value_name = "DIR", global = true)]
    pub run_dir: Option<PathBuf>,
    /// Read the files of another machine, below this directory
    #[arg(long, value_name = "DIR", default_value = "/", global = true, hide = true)]
    pub root: PathBuf,
    /// Read every source this often
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub period: Option<u64>,
    /// Write the first address listened on into this file, once it is
    #[arg(long, value_name = "FILE", hide = true)]
    pub address_file: Option<PathBuf>,
}

/// What to do instead of listening.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Read once, and print JSON in one line, then metrics
    Read {
        /// What
        source: Source,
    },
    /// Ask a storage plugin once, and print what is made of its answer, as `read` does
    Plugin {
        /// Its name in the directory of plugins, or a path with a slash
        name: String,
    },
}
