//! `ctool doctor`: checks a site and prints one line per check, with the fix for each failure.
//!
//! `facts` queries Lustre, the daemon, S3 servers and the HA manager. `checks` has the pure functions that
//! turn these facts into findings, and `report` prints the findings. System calls on a Lustre mount can block
//! indefinitely, so they all run in a child process (`worker`), and so does the optional `round_trip` of a
//! scratch file.

mod checks;
mod facts;
#[cfg(feature = "ha")]
mod hosts;
mod messages;
mod report;
mod round_trip;
mod steps;
mod worker;

use std::process::ExitCode;

use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{print, print_error, run_async};

use self::report::{Exit, Report};
use crate::nagios;
use crate::options::doctor::{DoctorOptions, Part};

/// Runs the checks, prints the findings and returns the exit code.
pub(crate) fn run(options: &DoctorOptions) -> ExitCode {
    if let Some(job) = &options.worker {
        return worker::main(job);
    }
    run_async(async {
        examine(options).await.unwrap_or_else(|error| {
            if options.nagios {
                return nagios::report_unknown(&error.to_string());
            }
            print_error(&error.to_string());
            Exit::Usage.into()
        })
    })
}

/// Runs all checks and prints the report. With `--round-trip`, it then archives, restores and deletes a
/// scratch file, even if other checks have failed.
async fn examine(options: &DoctorOptions) -> Result<ExitCode> {
    if options.round_trip.is_some() && !options.includes(Part::Hsm) {
        return Err("cannot combine --round-trip with --only ha: the round trip is an HSM check".into());
    }

    // The round trip can take minutes, so the other findings are printed first.
    let prints_lines = !options.json && !options.nagios;
    let mut findings = checks::all(&facts::gather(options).await?);
    #[cfg(feature = "ha")]
    findings.extend(hosts::findings(options).await);
    if prints_lines {
        print(&report::lines(&findings));
    }

    let mut interrupted = false;
    if let Some(directory) = &options.round_trip {
        let outcome = round_trip::run_in_child(directory, options).await;
        interrupted = outcome.interrupted;
        let round_trip_findings = checks::round_trip::findings(&outcome);
        if prints_lines {
            print(&report::lines(&round_trip_findings));
        }
        findings.extend(round_trip_findings);
    }

    let report = Report::new(findings);
    if options.nagios && interrupted {
        return Ok(nagios::report_unknown("the round trip was interrupted"));
    } else if options.nagios {
        return Ok(nagios::report(report.problems(), &report.summary.to_string()));
    } else if options.json {
        print(&format!("{}\n", serde_json::to_string_pretty(&report)?));
    } else {
        print(&format!("\n{}\n", report.summary));
    }
    Ok(if interrupted { Exit::Interrupted } else { report.exit(options.strict) }.into())
}
