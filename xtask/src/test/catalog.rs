//! Builds the test programs, lists their tests, and decides which tests may run at the same time.

use std::path::{Path, PathBuf};

use serde_json::Value;

use crate::Result;
use crate::process::{CommandExt, cargo, command};

/// Name prefixes of the integration tests that only compute. All unit tests belong to the same phase.
const COMPUTING_TESTS: &[&str] = &["embedded::", "fuzz::", "lustre_sim::mdt_", "properties::", "seeds::"];
/// Tests that keep all processors busy with real processes, which would delay heartbeats in other tests.
const STRESS_TESTS: &[&str] = &["preload::stress::", "stress::"];
/// Tests that use Chromium, which drops its connections whenever another test adds a network interface.
const BROWSER_TESTS: &[&str] = &["page::"];

const JOBS_VARIABLE: &str = "COORDINATOOL_TEST_JOBS";
const WAITING_TESTS_PER_PROCESSOR: usize = 3;

/// Tests of different phases never run at the same time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Phase {
    Computing,
    /// Tests with real processes, which spend most of their time waiting for timers.
    Waiting,
    Stress,
    Browser,
}

impl Phase {
    pub const ALL: [Self; 4] = [Self::Computing, Self::Waiting, Self::Stress, Self::Browser];

    fn of_integration_test(full_name: &str) -> Self {
        [(COMPUTING_TESTS, Self::Computing), (STRESS_TESTS, Self::Stress), (BROWSER_TESTS, Self::Browser)]
            .into_iter()
            .find(|(prefixes, _)| prefixes.iter().any(|prefix| full_name.starts_with(prefix)))
            .map_or(Self::Waiting, |(_, phase)| phase)
    }

    /// Returns how many tests of this phase run at a time.
    pub fn jobs(self) -> Result<usize> {
        let processors = std::thread::available_parallelism()?.get();
        if self != Self::Waiting {
            return Ok(processors);
        }
        match std::env::var(JOBS_VARIABLE) {
            Ok(text) => match text.parse() {
                Ok(jobs @ 1..) => Ok(jobs),
                _ => Err(format!("{JOBS_VARIABLE} must be a positive number, not `{text}`").into()),
            },
            Err(_) => Ok(WAITING_TESTS_PER_PROCESSOR * processors),
        }
    }
}

pub struct Test {
    /// The name within its program.
    pub name: String,
    /// `PROGRAM::NAME`.
    pub full_name: String,
    pub executable: PathBuf,
    /// The directory of its package, in which cargo would run it.
    pub directory: PathBuf,
    pub phase: Phase,
}

/// Builds the given test programs, or all of them, and the programs that tests start. Returns the tests.
pub fn build(programs: &[String]) -> Result<Vec<Test>> {
    // Always the whole workspace: a smaller selection enables other features, and compiles most crates again.
    let mut build =
        cargo("build --workspace --lib --bins --examples --message-format json-render-diagnostics");
    if programs.is_empty() {
        build.arg("--tests");
    }
    build.args(programs.iter().map(|program| format!("--test={program}")));

    let mut tests = Vec::new();
    for line in build.read()?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message["profile"]["test"] == true {
            tests.extend(list_tests(&message)?);
        }
    }
    tests.sort_by(|one, other| one.full_name.cmp(&other.full_name));
    Ok(tests)
}

/// Lists the tests of the program that a `compiler-artifact` message describes.
fn list_tests(artifact: &Value) -> Result<Vec<Test>> {
    let text = |pointer| {
        artifact
            .pointer(pointer)
            .and_then(Value::as_str)
            .ok_or_else(|| format!("cargo's message lacks {pointer}"))
    };
    let program = text("/target/name")?;
    let is_integration_test = text("/target/kind/0")? == "test";
    let executable = Path::new(text("/executable")?);
    let directory = Path::new(text("/manifest_path")?).with_file_name("");

    let list = command(executable).args(["--list", "--format", "terse"]).read()?;
    let tests = list.lines().filter_map(|line| line.strip_suffix(": test")).map(|name| {
        let full_name = format!("{program}::{name}");
        let phase =
            if is_integration_test { Phase::of_integration_test(&full_name) } else { Phase::Computing };
        Test {
            name: name.to_owned(),
            full_name,
            executable: executable.to_owned(),
            directory: directory.clone(),
            phase,
        }
    });
    Ok(tests.collect())
}
