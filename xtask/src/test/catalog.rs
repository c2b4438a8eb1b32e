//! Builds the test programs and lists their tests.

use std::path::{Path, PathBuf};

use serde_json::Value;

use super::schedule::Load;
use crate::process::{CommandExt, command};
use crate::{Result, workspace};

pub struct Test {
    pub program: String,
    /// The name within its program.
    pub name: String,
    /// `PROGRAM::NAME`.
    pub full_name: String,
    pub executable: PathBuf,
    /// The directory of its package, in which cargo would run it.
    pub directory: PathBuf,
    pub load: Load,
}

impl Test {
    /// Returns whether the test belongs to the program that starts Chromium.
    pub fn may_use_browser(&self) -> bool {
        self.program == "page"
    }
}

/// Builds the given test programs, or all of them, and the programs that tests start. Returns the tests.
pub fn build(programs: &[String]) -> Result<Vec<Test>> {
    let mut build = workspace::build_command();
    build.args(["--message-format", "json-render-diagnostics"]);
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
        let load = if is_integration_test { Load::of_integration_test(&full_name) } else { Load::Computing };
        Test {
            program: program.to_owned(),
            name: name.to_owned(),
            full_name,
            executable: executable.to_owned(),
            directory: directory.clone(),
            load,
        }
    });
    Ok(tests.collect())
}
