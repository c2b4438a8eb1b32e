//! Command-line options.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::{Parser, Subcommand, ValueEnum};

use crate::hsm_lists::HsmList;
use crate::sources::Source;

/// Options of `coordinatool-observer`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "coordinatool-observer",
    about = "Export the state and statistics of this Lustre server as Prometheus metrics and as JSON",
    version = coordinatool_base::VERSION
)]
pub struct Options {
    /// Without a command, the observer serves HTTP requests
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Address to listen on (repeatable). Without --certificate, any client that can reach the address can
    /// read job names and client NIDs
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "0.0.0.0:32221")]
    pub listen: Vec<SocketAddr>,
    /// Require TLS and a client certificate with the role web, viewer or admin. The roles server and admin
    /// may read the HSM lists, which are not served without this option. FILE is this host's NAME.crt (role
    /// agent); NAME.key and ca.crt must be in the same directory
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
    /// Who may read this server's Lustre, LNet and storage messages and the logs of its coordinatool services
    #[arg(long, value_name = "ACCESS", default_value = "certificate")]
    pub logs: LogAccess,
    /// On a Lustre client, test each MDT and OST every 10 s with a small synchronous write below DIR
    /// (repeatable, once per file system). DIR is an absolute path on Lustre that only root can write to
    #[arg(long, value_name = "DIR")]
    pub probe: Vec<PathBuf>,
    /// Kill a reader process or storage plugin that runs for longer than this, and count such a probe as
    /// failed. An HSM list may take longer, but must not stall for this long
    #[arg(long, value_name = "SECONDS", default_value_t = 30, global = true)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..))]
    pub deadline: u64,
    /// Directory that contains the storage plugins
    #[arg(long, value_name = "DIR", default_value = coordinatool_system::plugin::FOLDER, global = true)]
    pub plugins: PathBuf,
    /// Directory for lock files, which prevent a second reader process from starting while the first one
    /// hangs
    #[arg(long, value_name = "DIR", global = true)]
    pub run_dir: Option<PathBuf>,
    /// Read /proc, /sys and the journal under this directory instead of under /
    #[arg(long, value_name = "DIR", default_value = "/", global = true, hide = true)]
    pub root: PathBuf,
    /// Override the interval between readings for all sources
    #[arg(long, value_name = "SECONDS", hide = true)]
    pub period: Option<u64>,
    /// Write the first listening address to this file after binding it
    #[arg(long, value_name = "FILE", hide = true)]
    pub address_file: Option<PathBuf>,
}

/// The clients that may read the logs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogAccess {
    /// Clients whose certificate has the role web or admin; requires --certificate
    Certificate,
    /// Every client that may read the metrics
    Public,
    /// No client
    Off,
}

/// One-shot commands that run instead of the HTTP server.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Read one source once, then print one line of JSON followed by the metrics
    Read {
        /// Source to read
        source: Source,
        /// Compute rates from the previous counters in the file on standard input, and update that file
        #[arg(long, hide = true)]
        baseline: bool,
    },
    /// Print the HSM settings and lists of a file system's MDTs on this server, as `lctl get_param` does
    Hsm {
        /// Name of the file system
        fsname: String,
        /// Content of the listing
        list: HsmList,
    },
    /// Run a storage plugin once and print its validated output in the same format as `read`
    Plugin {
        /// File name in the plugin directory, or a path that contains a slash
        name: String,
    },
    /// Run the probes of --probe, and print a report every few seconds
    #[command(hide = true)]
    RunProbes,
}
