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
    version
)]
pub struct Options {
    /// What to do instead of listening
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Listen here (repeatable). Whoever reaches the address may read names of file systems, users and jobs
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:32221")]
    pub listen: Vec<SocketAddr>,
    /// Seconds after which a process that reads is killed
    #[arg(long, value_name = "SECONDS", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..))]
    pub deadline: u64,
    /// Directory of the locks that keep a second process from reading what hangs
    #[arg(long, value_name = "DIR", global = true)]
    pub run_dir: Option<PathBuf>,
    /// Read the files of another machine, below this directory
    #[arg(long, value_name = "DIR", default_value = "/", global = true, hide = true)]
    pub root: PathBuf,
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
}
