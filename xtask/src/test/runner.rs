//! Runs one test as a child process, and decides its verdict.

use std::path::PathBuf;
use std::time::Duration;

use super::catalog::Test;
use super::temporary;
use crate::process::{BUILT_VARIABLE, CommandExt, is_root};
use crate::supervisor::{self, Exit, Times};
use crate::{Result, workspace};

const SEED_VARIABLE: &str = "COORDINATOOL_TEST_SEED";
/// Names the file to which `harness::skip` appends its reason.
const SKIP_LOG_VARIABLE: &str = "COORDINATOOL_SKIP_LOG";
/// The output of a test that is marked `#[ignore = "needs root"]`.
const NEEDS_ROOT: &str = "... ignored, needs root\n";
const SUMMARY_START: &str = "test result: ";

#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    Passed,
    /// The test, or a part of it, did not run.
    Skipped {
        reason: String,
    },
    /// A unit test of owners or privileges. It runs whenever root runs the tests, as in CI.
    NeedsRoot,
    Failed,
    /// The process succeeded, but the test did not run to its end.
    EndedEarly,
    TimedOut,
}

pub struct Outcome<'a> {
    pub test: &'a Test,
    pub verdict: Verdict,
    pub times: Times,
}

pub struct Runner {
    pub logs: PathBuf,
    /// The default seed of all randomized tests in this run.
    seed: u64,
    temporary_directory: PathBuf,
    time_limit: Duration,
}

impl Runner {
    pub fn new(time_limit: Duration) -> Result<Self> {
        let seed = match std::env::var(SEED_VARIABLE) {
            Ok(text) => text.parse().map_err(|_| format!("{SEED_VARIABLE}={text} is not a whole number"))?,
            Err(_) => std::process::id().into(),
        };
        let temporary_directory = temporary::directory()?;

        Ok(Self { logs: workspace::empty_directory("test-logs")?, seed, temporary_directory, time_limit })
    }

    /// Prints the variables with which the run can be repeated.
    pub fn print_settings(&self) {
        println!("{SEED_VARIABLE}={} TMPDIR={}", self.seed, self.temporary_directory.display());
    }

    /// Runs a test once, and prints its result.
    pub fn run<'a>(&self, test: &'a Test) -> Result<Outcome<'a>> {
        let log = self.logs.join(format!("{}.log", test.full_name));
        let skip_log = log.with_extension("skipped");

        // Without `--nocapture`, a test that is killed at its time limit would leave no output.
        let mut command = supervisor::supervised(self.time_limit);
        command
            .args(command_prefix(test))
            .arg(&test.executable)
            .args(["--exact", &test.name, "--nocapture"])
            .args(is_root().then_some("--include-ignored"))
            .current_dir(&test.directory)
            .env("TMPDIR", &self.temporary_directory)
            .env(BUILT_VARIABLE, "1")
            .env(SEED_VARIABLE, self.seed.to_string())
            .env(SKIP_LOG_VARIABLE, &skip_log)
            .log_to(&log)?;
        let (exit, times) = supervisor::run(&mut command)?;

        let output = workspace::read(log)?;
        let skip_reason = if skip_log.exists() { Some(workspace::read(skip_log)?) } else { None };
        let outcome = Outcome { test, verdict: verdict(exit, &output, skip_reason.as_deref()), times };
        print_outcome(&outcome, &output);
        Ok(outcome)
    }
}

/// Returns the command that prepares the environment of a test, and then executes the test.
fn command_prefix(test: &Test) -> &'static [&'static str] {
    // Chromium drops its connections when another test adds a network interface, which only root can do.
    if test.may_use_browser() && is_root() {
        return &["unshare", "--net", "sh", "-c", r#"ip link set lo up && exec "$@""#, "sh"];
    }
    &[]
}

fn verdict(exit: Exit, output: &str, skip_reason: Option<&str>) -> Verdict {
    match exit {
        Exit::Success => {}
        Exit::Failure => return Verdict::Failed,
        Exit::TimedOut => return Verdict::TimedOut,
    }

    // A test program also succeeds if it ran no test, or if the test ended the process early. On stable
    // Rust, only the summary line in its output shows that. A test that executes itself again prints two
    // summaries, and the last one counts.
    let has_all_summaries =
        output.matches("running 1 test\n").count() == output.matches(SUMMARY_START).count();
    let summary = output.rsplit_once(SUMMARY_START).map_or("", |(_, summary)| summary);
    if summary.starts_with("ok. 0 passed; 0 failed; 1 ignored;") {
        if output.contains(NEEDS_ROOT) {
            return Verdict::NeedsRoot;
        }
        return Verdict::Skipped { reason: "marked with #[ignore]".to_owned() };
    }
    if !has_all_summaries || !summary.starts_with("ok. 1 passed;") {
        return Verdict::EndedEarly;
    }

    match skip_reason {
        Some(reasons) => Verdict::Skipped { reason: reasons.trim_end().replace('\n', "; ") },
        None => Verdict::Passed,
    }
}

fn print_outcome(outcome: &Outcome, output: &str) {
    let name = &outcome.test.full_name;
    match &outcome.verdict {
        Verdict::Passed => println!("test {name} ... ok ({:.1} s)", outcome.times.wall.as_secs_f64()),
        Verdict::Skipped { reason } => println!("test {name} ... skipped: {reason}"),
        Verdict::NeedsRoot => println!("test {name} ... not run: needs root"),
        Verdict::Failed | Verdict::EndedEarly | Verdict::TimedOut => {
            // Indent the output, so that tools that count failed tests match only the final report.
            let output: String = output.lines().flat_map(|line| ["  | ", line, "\n"]).collect();
            println!("Failure of {name}:\n{output}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSED: &str =
        "running 1 test\ntest result: ok. 1 passed; 0 failed; 0 ignored; 0 measured; 7 filtered out";
    const IGNORED: &str =
        "running 1 test\ntest result: ok. 0 passed; 0 failed; 1 ignored; 0 measured; 7 filtered out";
    const NONE_RAN: &str = "test result: ok. 0 passed; 0 failed; 0 ignored; 0 measured; 8 filtered out";

    #[test]
    fn a_test_passes_only_if_all_of_it_ran() {
        let skipped = |reason: &str| Verdict::Skipped { reason: reason.to_owned() };
        let only_inner_process_ended = format!("running 1 test\n{PASSED}");
        let needs_root = format!("test a ... ignored, needs root\n{IGNORED}");
        let cases = [
            (Exit::Success, PASSED, None, Verdict::Passed),
            (Exit::Success, PASSED, Some("needs root\n"), skipped("needs root")),
            (Exit::Success, IGNORED, None, skipped("marked with #[ignore]")),
            (Exit::Success, &needs_root, None, Verdict::NeedsRoot),
            (Exit::Success, NONE_RAN, None, Verdict::EndedEarly),
            (Exit::Success, "running 1 test\n", None, Verdict::EndedEarly),
            (Exit::Success, "running 1 test\n", Some("needs root\n"), Verdict::EndedEarly),
            (Exit::Success, &only_inner_process_ended, None, Verdict::EndedEarly),
            (Exit::Failure, PASSED, Some("needs root\n"), Verdict::Failed),
            (Exit::TimedOut, PASSED, None, Verdict::TimedOut),
        ];
        for (exit, output, skip_reason, expected) in cases {
            assert_eq!(verdict(exit, output, skip_reason), expected, "{exit:?}, {output}");
        }
    }
}
