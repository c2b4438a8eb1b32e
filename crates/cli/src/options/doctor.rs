//! The arguments of `ctool doctor`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum, value_parser};
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::text::duration;

use super::common::{DaemonOptions, PolicyEngineOptions};

const EXAMPLES: [(&str, &str); 3] = [
    ("Check this host, its services, and the services in services.conf", "ctool doctor"),
    ("Check the HSM of one file system", "ctool doctor --only hsm /mnt/lustre"),
    ("Also archive and restore a scratch file", "ctool doctor --round-trip /mnt/lustre/tmp"),
];

const EXIT_CODES: &str = "\
Exit codes without --nagios:
  0    no check failed; there may be warnings, and checks that could not be made
  1    at least one check failed
  2    invalid command line or configuration file
  3    no check could be made; with --strict, also a warning or a check that could not be made
  130  the round trip was interrupted";

/// The arguments of `ctool doctor`.
#[derive(Debug, Clone, Args)]
#[group(skip)]
#[command(after_help = format!("{}\n\n{EXIT_CODES}", examples(&EXAMPLES)))]
pub struct DoctorOptions {
    /// Lustre client mount, or a directory in it [default: the daemon's file system, or the only one mounted]
    #[arg(value_name = "MOUNT")]
    pub(crate) mount: Option<PathBuf>,
    /// Check only HSM or only HA, even if this host shows no sign that it is in use
    #[arg(long, value_name = "PART")]
    pub(crate) only: Option<Part>,
    /// Exit with 3 if there is a warning, or if a check could not be made
    #[arg(long)]
    pub(crate) strict: bool,
    /// Print the findings as JSON
    #[arg(long)]
    pub(crate) json: bool,
    /// Act as a monitoring plugin: exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3 (UNKNOWN)
    #[arg(long, conflicts_with_all = ["json", "strict"])]
    pub(crate) nagios: bool,
    /// How long to wait for each response from Lustre, the daemon or the HA manager
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    pub(crate) probe_timeout: Duration,
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, value_name = "PATH", conflicts_with = "server")]
    pub(crate) ha_socket: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) policy: PolicyEngineOptions,
    /// Directory whose certificates (*.crt) are checked for expiry [default: /etc/coordinatool/tls]
    #[arg(long, value_name = "DIR")]
    pub(crate) tls_dir: Option<PathBuf>,

    /// Create a 1 MiB scratch file in DIR, then archive, release, restore, compare and remove it
    #[arg(long, value_name = "DIR")]
    pub(crate) round_trip: Option<PathBuf>,
    /// Archive id for the round trip [default: the MDT's default_archive_id]
    #[arg(long, value_name = "ID", requires = "round_trip", value_parser = value_parser!(u32).range(1..))]
    pub(crate) archive: Option<u32>,
    /// How long the round trip may take; a tape archive may need more
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m", requires = "round_trip")]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) daemon: DaemonOptions,

    /// Runs a job of the doctor's child process, given as JSON
    #[arg(long, hide = true, value_name = "JOB")]
    pub(crate) worker: Option<String>,
}

/// The two independent parts of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Part {
    /// The MDTs' HSM settings, the daemon, its movers and the policy engine
    Hsm,
    /// The HA manager, its agents and their fence devices
    Ha,
}

impl DoctorOptions {
    pub(crate) fn includes(&self, part: Part) -> bool {
        self.only.is_none_or(|only| only == part)
    }
}
