//! `ctool setup install` and `step`: install a bundle on this host.

use std::io::{self, IsTerminal};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use coordinatool_base::error::{Context, Result};
use coordinatool_cli_common::console::say;
use coordinatool_system::files::{read_up_to, read_whole};

use super::{Confirm, NotConfirmed};
use crate::bundle::Bundle;
use crate::control::remote::StepRequest;
use crate::options::InstallOptions;
use crate::report::{Obstacle, Report};
use crate::step::{Step, schedule};
use crate::{host, output};

const MAX_BUNDLE_BYTES: u64 = 256 << 20;

/// Does not wait for the services of other hosts, whose bundles may be installed later.
pub(super) async fn run(options: &InstallOptions, confirm: Confirm) -> Result {
    let change = &options.change;
    let bundle = read_bundle(&options.bundle)?;
    let mut report = host::run_step(&bundle, Step::Examine, change.overwrite).await?;

    // `apply` takes each step on all hosts, so it can bring a host that was skipped up to date. Here it is not
    // known which step the other hosts have reached.
    if report.skips_replacement_step && !change.overwrite {
        report.obstacles.push(Obstacle::SkipsReplacementStep);
    }

    let has_changes = report.has_changes();
    let obstacles: Vec<_> =
        report.obstacles.iter().map(|obstacle| (bundle.host.clone(), obstacle.with_advice())).collect();

    let reports = [(bundle.host.clone(), report)];
    output::print_changes(&reports, change.verbose);
    output::print_warnings(&reports);
    if !obstacles.is_empty() {
        output::print_problems(&obstacles);
        return Err("nothing was changed".into());
    }
    if !has_changes {
        say("no changes");
    }
    if change.dry_run {
        return Ok(());
    }
    if has_changes && !change.yes && !confirm() {
        return Err(NotConfirmed.into());
    }

    for batch in schedule(&reports) {
        output::progress(&batch, &reports).iter().for_each(|line| say(line));
        host::run_step(&bundle, batch.step, change.overwrite).await?;
    }

    let postponed = output::postponed(&reports);
    output::print_problems(&postponed);
    if postponed.is_empty() { Ok(()) } else { Err("fix the cause, and install the bundle again".into()) }
}

fn read_bundle(path: &Path) -> Result<Bundle> {
    let is_standard_input = path == Path::new("-");
    let name = if is_standard_input { "standard input".to_owned() } else { path.display().to_string() };
    let json = if is_standard_input { read_standard_input() } else { read_whole(path, MAX_BUNDLE_BYTES) };
    let json = json.with_context(|| format!("cannot read {name}"))?;
    Bundle::parse(&json).with_context(|| format!("cannot install {name}"))
}

fn read_standard_input() -> io::Result<Vec<u8>> {
    if io::stdin().is_terminal() {
        return Err(io::Error::other("it is a terminal; redirect standard input from the bundle file"));
    }
    read_up_to(io::stdin().lock(), MAX_BUNDLE_BYTES)
}

/// Prints the result as one line of JSON, also if it is an error. A failed step exits with 0, so any other
/// exit code means that the step could not be run at all.
///
/// For a user other than root, this process is replaced with sudo, which runs the step.
pub(super) async fn run_step() -> Result {
    if !nix::unistd::geteuid().is_root() {
        // sudo cannot prompt for a password, because the standard input carries the bundle.
        let error = Command::new("sudo")
            .args(["-n", "-u", "root"])
            .arg(std::env::current_exe()?)
            .args(["setup", "step"])
            .exec();
        return Err(
            format!("setup must log in as root, or as a user with sudo; cannot run sudo: {error}").into()
        );
    }

    let result: Result<Report, String> = requested_step().await.map_err(|error| error.to_string());
    say(&serde_json::to_string(&result)?);
    Ok(())
}

async fn requested_step() -> Result<Report> {
    let input = read_standard_input().context("cannot read standard input")?;
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let request: StepRequest = serde_json::from_slice(parts.next().unwrap_or_default()).map_err(
        |_| "the ctool on that host does not support this setup step; install the same version on all hosts",
    )?;
    let bundle = Bundle::parse(parts.next().unwrap_or_default()).context("cannot install the bundle")?;
    if let Some(probe) = &request.probe {
        return Ok(Report {
            probe_failures: Some(host::run_probe(&bundle, probe).await?),
            ..Report::default()
        });
    }
    host::run_step(&bundle, request.step, request.overwrite).await
}
