//! `ctool doctor`: checks a site and prints one line per check, with the fix for each failure.
//!
//! `facts` queries Lustre, the daemon, S3 servers and the HA manager. `checks` has the pure functions that turn
//! these facts into findings, and `report` prints the findings. System calls on a Lustre mount can block indefinitely, so
//! they all run in a child process (`worker`), and so does the optional `round_trip` of a scratch file.

mod checks;
mod facts;
mod report;
mod round_trip;
mod worker;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, ValueEnum};
use coordinatool_cli_common::console::{examples, print, print_error, run_async};
use coordinatool_cli_common::text::duration;

use self::report::{Exit, Report};
use crate::hsm::Daemon;
use crate::policy_engines::PolicyEngines;

const EXAMPLES: [(&str, &str); 3] = [
    ("Check this host and the services that it reaches", "ctool doctor"),
    ("Check the HSM of one file system", "ctool doctor --only hsm /mnt/lustre"),
    ("Also archive and restore a scratch file", "ctool doctor --round-trip /mnt/lustre/tmp"),
];

const EXIT_CODES: &str = "\
Exit codes:
  0    no check failed; there may be warnings, and checks that could not be made
  1    at least one check failed
  2    invalid command line or configuration file
  3    no check could be made; with --strict, also a warning or a check that could not be made
  130  the round trip was interrupted";

/// The arguments of `ctool doctor`.
#[derive(Debug, Clone, Args)]
#[group(skip)]
#[command(after_help = format!("{}\n\n{EXIT_CODES}", examples(&EXAMPLES)))]
pub struct Options {
    /// Lustre client mount, or a directory in it [default: the daemon's file system, or the only one mounted]
    #[arg(value_name = "MOUNT")]
    mount: Option<PathBuf>,
    /// Check only HSM or only HA, even if this host shows no sign that it is in use
    #[arg(long, value_name = "PART")]
    only: Option<Part>,
    /// Exit with 3 if there is a warning, or if a check could not be made
    #[arg(long)]
    strict: bool,
    /// Print the findings as JSON
    #[arg(long)]
    json: bool,
    /// How long to wait for each response from Lustre, the daemon or the HA manager
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    probe_timeout: Duration,
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, value_name = "PATH", conflicts_with = "server")]
    ha_socket: Option<PathBuf>,
    #[command(flatten)]
    policy: PolicyEngines,
    /// Directory whose certificates (*.crt) are checked for expiry [default: /etc/coordinatool/tls]
    #[arg(long, value_name = "DIR")]
    tls_dir: Option<PathBuf>,

    /// Create a 1 MiB scratch file in DIR, then archive, release, restore, compare and remove it
    #[arg(long, value_name = "DIR")]
    round_trip: Option<PathBuf>,
    /// Archive id for the round trip [default: the MDT's default_archive_id]
    #[arg(long, value_name = "ID", requires = "round_trip", value_parser = clap::value_parser!(u32).range(1..))]
    archive: Option<u32>,
    /// How long the round trip may take; a tape archive may need more
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "2m", requires = "round_trip")]
    timeout: Duration,

    #[command(flatten)]
    daemon: Daemon,

    /// Runs a job of the doctor's child process, given as JSON
    #[arg(long, hide = true, value_name = "JOB")]
    worker: Option<String>,
}

/// The two independent parts of a site.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The MDTs' HSM settings, the daemon, its movers and the policy engine
    Hsm,
    /// The HA manager, its agents and their fence devices
    Ha,
}

impl Options {
    fn includes(&self, part: Part) -> bool {
        self.only.is_none_or(|only| only == part)
    }
}

/// Runs the checks, prints the findings and returns the exit code.
pub fn run(options: Options) -> ExitCode {
    if let Some(job) = &options.worker {
        return worker::main(job);
    }
    run_async(async {
        examine(&options).await.unwrap_or_else(|error| {
            print_error(&error);
            Exit::Usage
        })
    })
}

async fn examine(options: &Options) -> Result<Exit, String> {
    if options.round_trip.is_some() && !options.includes(Part::Hsm) {
        return Err("cannot combine --round-trip with --only ha: the round trip is an HSM check".to_owned());
    }
    let mut findings = checks::all(&facts::gather(options).await?);
    let mut interrupted = false;
    // The round trip can take minutes, so the other findings are printed first.
    if !options.json {
        print(&report::lines(&findings));
    }
    if let Some(directory) = &options.round_trip {
        let outcome = round_trip::supervise(directory, options).await;
        interrupted = outcome.interrupted;
        let more = checks::round_trip::findings(&outcome);
        if !options.json {
            print(&report::lines(&more));
        }
        findings.extend(more);
    }
    let report = Report::new(findings);
    if options.json {
        let json = serde_json::to_string_pretty(&report).map_err(|error| error.to_string())?;
        print(&format!("{json}\n"));
    } else {
        print(&format!("\n{}\n", report.summary));
    }
    Ok(if interrupted { Exit::Interrupted } else { report.summary.exit(options.strict) })
}
