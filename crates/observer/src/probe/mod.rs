//! The `probe` source: tests each MDT and OST from a Lustre client, as a user's program would use it.
//!
//! A write to a hung target cannot be interrupted. All attempts therefore run in a child process, each in its
//! own thread. That process keeps running and prints a report every few seconds, so a hung target delays
//! neither the other targets nor the observer's other sources.

mod attempt;
mod directory;
mod schedule;
mod targets;

use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant};

use coordinatool_base::error::Result;
use coordinatool_observer_api::probe::{Probe, ProbeResult};
use coordinatool_observer_api::source_name;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::Child;

use self::schedule::Schedule;
use crate::metrics::{Family, Metrics};
use crate::options::Options;
use crate::parameters::Parameters;
use crate::reader::{self, Origin, ReadError, Readings};

/// The pause between the end of one attempt on a target and the start of the next.
pub(crate) const PERIOD: Duration = Duration::from_secs(10);

static SUCCESS: Family =
    Family::gauge("coordinatool_probe_success", "1 if the last probe of a target succeeded, otherwise 0");
static DURATION: Family = Family::gauge(
    "coordinatool_probe_seconds",
    "Duration of a step (request, open or write) in the last successful probe of a target",
);

fn period(options: &Options) -> Duration {
    options.period.map_or(PERIOD, Duration::from_secs)
}

/// Runs the probe process, stores each of its reports, and restarts it if it exits.
pub(crate) async fn follow_forever(readings: Readings, options: Options) {
    loop {
        readings.begin(&Origin::Probe);
        let error = match start(&options) {
            Ok(child) => follow(child, &readings).await,
            Err(error) => ReadError::Start(error),
        };
        readings.store(&Origin::Probe, Err(error));
        tokio::time::sleep(period(&options)).await;
    }
}

fn start(options: &Options) -> io::Result<Child> {
    let mut command = reader::command(options);
    for directory in &options.probe {
        command.arg("--probe").arg(directory);
    }
    command.arg(format!("--period={}", period(options).as_secs()));
    command.arg(format!("--deadline={}", options.deadline));
    command.arg("run-probes").spawn()
}

/// Stores the reports of a probe process until it exits, and returns the reason for the exit.
async fn follow(mut child: Child, readings: &Readings) -> ReadError {
    let Some(stdout) = child.stdout.take() else { return ReadError::NoOutput };
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        readings.store(&Origin::Probe, serde_json::from_str(&line).map_err(ReadError::from));
        // If the next report does not come, the source appears as blocked.
        readings.begin(&Origin::Probe);
    }

    // A process that is still running exits when it finds the pipe closed.
    drop(lines);
    match child.wait_with_output().await {
        Ok(output) if output.stderr.is_empty() => ReadError::Exited(output.status),
        Ok(output) => ReadError::Reported { stderr: String::from_utf8_lossy(&output.stderr).trim().into() },
        Err(error) => ReadError::Wait(error),
    }
}

/// Runs in the probe process: probes the targets, and prints a line with the JSON array `[FACTS, METRICS]`
/// twice per period.
///
/// # Errors
/// Fails if the probe process of a previous observer still exists, or when standard output is closed.
pub fn run(options: &Options) -> Result {
    let _lock = reader::become_reader(source_name::PROBE, options.run_dir.as_deref())?;
    let mut schedule = Schedule::new(period(options), Duration::from_secs(options.deadline), attempt::run);
    loop {
        // File systems can be mounted, and targets added, at any time.
        let parameters = Parameters::below(&options.root);
        let directories = options.probe.iter().map(Path::new);
        schedule.set_targets(targets::find(&parameters, &options.root, directories));

        schedule.run_until(Instant::now() + period(options) / 2);

        let probe = Probe { targets: schedule.reports() };
        let mut facts = json!(probe);
        facts["problems"] = parameters.problems().into();
        writeln!(io::stdout(), "{}", json!([facts, metrics(&probe.targets).text()]))?;
    }
}

fn metrics(reports: &[ProbeResult]) -> Metrics {
    let mut metrics = Metrics::default();
    for report in reports {
        let target = ("target", report.target.as_str());
        if report.failure.is_some() {
            metrics.add(&SUCCESS, &[target], 0);
        } else if let Some(timing) = report.timing {
            metrics.add(&SUCCESS, &[target], 1);
            metrics.add_number(&DURATION, &[("step", "request"), target], timing.request_seconds);
            metrics.add_number(&DURATION, &[("step", "open"), target], timing.open_seconds);
            metrics.add_number(&DURATION, &[("step", "write"), target], timing.write_seconds);
        }
    }
    metrics
}
