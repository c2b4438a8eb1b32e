//! Runs a step on other hosts, by calling their `ctool` over ssh.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_base::error::Result;
use coordinatool_base::host_name::is_same_host;
use coordinatool_cli_common::text::one_line;
use coordinatool_system::hostname;
use coordinatool_system::program::{self, Keep, RunError};
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::sync::Semaphore;

use crate::bundle::Bundle;
use crate::probe::{Probe, ProbeFailures};
use crate::report::Report;
use crate::step::Step;

const MAX_PARALLEL_HOSTS: usize = 32;
const MAX_OUTPUT_BYTES: usize = 64 << 20;
/// Longer than a unit may take to start.
const STEP_TIMEOUT: Duration = Duration::from_secs(20 * 60);
const EXAMINE_TIMEOUT: Duration = Duration::from_secs(2 * 60);
const SSH_OPTIONS: [&str; 3] = ["BatchMode=yes", "ConnectTimeout=15", "ServerAliveInterval=15"];

/// The exit codes of ssh(1) for its own errors, of a shell for an unknown command, and of a usage error.
const SSH_FAILED: i32 = 255;
const NOT_FOUND: i32 = 127;
const USAGE: i32 = 2;

/// The first line of the input of `ctool setup step`. The bundle follows it.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StepRequest {
    pub step: Step,
    pub overwrite: bool,
    /// Replaces [`Step::Examine`], which an older ctool runs instead.
    #[serde(default)]
    pub probe: Option<Probe>,
}

/// Why a step has failed on a host.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StepError {
    #[error("cannot log in: {0}")]
    Unreachable(String),
    #[error("the package coordinatool-client is not installed")]
    NoCtool,
    #[error("its ctool is too old for `ctool setup`; upgrade coordinatool-client")]
    OldCtool,
    #[error("{0}")]
    Failed(String),
    #[error("cannot run {program}: {source}")]
    Run { program: String, source: RunError },
    #[error("cannot read the response of its ctool ({0}); install the same version on all hosts")]
    Response(#[source] serde_json::Error),
}

impl StepError {
    pub(crate) fn with_advice(&self) -> String {
        match self {
            Self::Unreachable(_) => format!("{self}; if the host is off, leave it out with --skip"),
            _ => self.to_string(),
        }
    }
}

/// The way to the hosts of a site.
pub(crate) struct Hosts<'a> {
    pub ssh_command: &'a str,
    pub overwrite: bool,
}

impl Hosts<'_> {
    /// Runs a step on the hosts of the bundles at the same time. Returns the results in the same order.
    pub(crate) async fn run(
        &self,
        step: Step,
        bundles: &[&Bundle],
    ) -> Result<Vec<Result<Report, StepError>>> {
        let request = |bundle| (bundle, StepRequest { step, overwrite: self.overwrite, probe: None });
        self.send(bundles.iter().copied().map(request).collect()).await
    }

    /// Like [`Self::run`], for a probe on each host. A host whose ctool has no probes returns `None`.
    pub(crate) async fn probe(
        &self,
        probes: &[(&Bundle, Probe)],
    ) -> Result<Vec<Result<Option<ProbeFailures>, StepError>>> {
        let request =
            |probe: &Probe| StepRequest { step: Step::Examine, overwrite: false, probe: Some(probe.clone()) };
        let results =
            self.send(probes.iter().map(|(bundle, probe)| (*bundle, request(probe))).collect()).await?;
        Ok(results.into_iter().map(|result| Ok(result?.probe_failures)).collect())
    }

    async fn send(&self, requests: Vec<(&Bundle, StepRequest)>) -> Result<Vec<Result<Report, StepError>>> {
        let slots = Arc::new(Semaphore::new(MAX_PARALLEL_HOSTS));

        // A bundle travels on standard input, so its keys are in no process list and no temporary file.
        let mut tasks = Vec::new();
        for (bundle, request) in requests {
            let timeout = if request.step == Step::Examine { EXAMINE_TIMEOUT } else { STEP_TIMEOUT };
            let command = self.command(&bundle.host)?;
            let request = serde_json::to_string(&request)?;
            let input = format!("{request}\n{}", serde_json::to_string(bundle)?);
            let slots = Arc::clone(&slots);
            tasks.push(tokio::spawn(async move {
                let _slot = slots.acquire().await;
                run_on_host(command, &input, timeout).await
            }));
        }

        let mut results = Vec::new();
        for task in tasks {
            results.push(task.await?);
        }
        Ok(results)
    }

    /// This host needs no ssh access to itself.
    fn command(&self, host: &str) -> Result<Command> {
        let mut command;
        if is_same_host(host, &hostname()) {
            command = program::command(std::env::current_exe()?);
        } else {
            let mut words = self.ssh_command.split_whitespace();
            command = program::command(words.next().unwrap_or("ssh"));
            command
                .args(words)
                .args(SSH_OPTIONS.iter().flat_map(|option| ["-o", option]))
                .args([host, "ctool"]);
        }
        command.args(["setup", "step"]);
        Ok(command)
    }
}

async fn run_on_host(mut command: Command, input: &str, timeout: Duration) -> Result<Report, StepError> {
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let start = SystemTime::now();
    let run = program::run(&mut command, input.as_bytes(), Keep::All(MAX_OUTPUT_BYTES), timeout).await;
    let run = run.map_err(|source| StepError::Run { program, source })?;

    // The result is the last line. A login script or a banner may print others before it.
    let last_line = |text: String| one_line(text.trim_end().lines().last().unwrap_or_default());
    match run.status.code() {
        Some(0) => {
            let output = run.output.text();
            let result: Result<Report, String> =
                serde_json::from_str(output.lines().last().unwrap_or_default())
                    .map_err(StepError::Response)?;
            let mut report = result.map_err(StepError::Failed)?;
            report.clock_lead_seconds = report.clock.map_or(0, |clock| lead(clock, start, SystemTime::now()));
            Ok(report)
        }
        Some(SSH_FAILED) => Err(StepError::Unreachable(last_line(run.errors.text()))),
        Some(NOT_FOUND) => Err(StepError::NoCtool),
        Some(USAGE) => Err(StepError::OldCtool),
        _ => Err(StepError::Failed(format!(
            "the step ended with {}: {}",
            run.status,
            last_line(run.errors.text())
        ))),
    }
}

/// Returns the least number of seconds by which a clock is ahead, if it showed `clock` between `start` and `end`.
fn lead(clock: u64, start: SystemTime, end: SystemTime) -> i64 {
    let [start, end] = [start, end].map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs());
    clock.wrapping_sub(clock.min(end).max(start)).cast_signed()
}
