//! Runs tests as child processes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use super::catalog::Test;
use crate::process::{BUILT_VARIABLE, CommandExt, command};
use crate::{Result, workspace};

const SEED_VARIABLE: &str = "COORDINATOOL_TEST_SEED";
/// If no test finishes for this long, the running tests are printed, so that a hang can be identified.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
/// Text in a test's output that marks a safety violation: a resource was active on two hosts, or a kill test
/// found a lost or repeated request. Load on the machine cannot excuse either, so such a test is never
/// retried.
const SAFETY_VIOLATION_MARKERS: [&str; 2] = ["started twice: ", "safety violation: "];

#[derive(Clone, Copy, PartialEq)]
pub enum Verdict {
    Passed,
    Ignored,
    Failed,
    /// A failure that is never retried.
    SafetyViolation,
    /// Failed beside other tests and passed alone.
    Flaky,
}

pub struct Outcome<'a> {
    pub test: &'a Test,
    pub verdict: Verdict,
    pub duration: Duration,
}

pub struct Runner {
    logs: PathBuf,
    /// The seed of randomized tests. It is fixed for the whole run, so that a retry makes the same choices.
    seed: String,
}

impl Runner {
    pub fn new() -> Result<Self> {
        let seed = std::env::var(SEED_VARIABLE).unwrap_or_else(|_| std::process::id().to_string());
        let runner = Self { logs: workspace::empty_directory("test-logs")?, seed };
        std::fs::write(runner.skip_log(), "")?;
        Ok(runner)
    }

    /// Returns the path of the skip log. A test that cannot run on this machine appends its name, a tab and
    /// the reason to it.
    pub fn skip_log(&self) -> PathBuf {
        self.logs.join("skipped.tsv")
    }

    pub fn run_all<'a>(&self, tests: &[&'a Test], jobs: usize) -> Result<Vec<Outcome<'a>>> {
        let (sender, receiver) = mpsc::channel();
        let mut pending = tests.iter().copied().enumerate();
        let mut running = BTreeMap::new();
        let mut outcomes = Vec::new();
        std::thread::scope(|scope| {
            while outcomes.len() < tests.len() {
                for (index, test) in pending.by_ref().take(jobs - running.len()) {
                    running.insert(index, test.full_name.as_str());
                    let sender = sender.clone();
                    scope.spawn(move || sender.send((index, self.run_one(test, "log"))).is_ok());
                }
                match receiver.recv_timeout(PROGRESS_INTERVAL) {
                    Ok((index, outcome)) => {
                        running.remove(&index);
                        outcomes.push(outcome?);
                    }
                    Err(_) => {
                        println!("still running: {}", Vec::from_iter(running.values().copied()).join(", "))
                    }
                }
            }
            Ok(outcomes)
        })
    }

    pub fn retry(&self, test: &Test) -> Result<Verdict> {
        Ok(self.run_one(test, "retry.log")?.verdict)
    }

    fn run_one<'a>(&self, test: &'a Test, log_extension: &str) -> Result<Outcome<'a>> {
        // Use a file rather than a pipe, which a leaked child process would keep open.
        let log = self.logs.join(format!("{}.{log_extension}", test.full_name));
        let start = Instant::now();
        let status = command(&test.executable)
            .args(["--exact", &test.name])
            .current_dir(&test.directory)
            .env(BUILT_VARIABLE, "1")
            .env(SEED_VARIABLE, &self.seed)
            .env("COORDINATOOL_SKIP_LOG", self.skip_log())
            .log_to(&log)?
            .status()?;
        let duration = start.elapsed();

        let output = workspace::read(log)?;
        let verdict = if status.success() && output.contains(" 1 passed;") {
            Verdict::Passed
        } else if status.success() && output.contains(" 1 ignored;") {
            Verdict::Ignored
        } else if SAFETY_VIOLATION_MARKERS.iter().any(|marker| output.contains(marker)) {
            Verdict::SafetyViolation
        } else {
            Verdict::Failed
        };
        let name = &test.full_name;
        match verdict {
            Verdict::Passed => println!("test {name} ... ok ({:.1} s)", duration.as_secs_f64()),
            Verdict::Ignored => println!("test {name} ... ignored"),
            _ => {
                // Indent the output, so that tools that count failed tests match only the final report.
                let output: String = output.lines().flat_map(|line| ["  | ", line, "\n"]).collect();
                println!("Failure of {name} ({status}):\n{output}");
            }
        }
        Ok(Outcome { test, verdict, duration })
    }
}
