//! Builds the test programs and lists their tests.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::schedule::Load;
use super::selection::Selection;
use crate::process::{CommandExt, cargo, command};
use crate::{Result, workspace};

const SHARED_LIBRARIES: [&str; 2] = ["libcoordinatool_client.so", "liblustreapi.so"];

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

/// Builds the selected test programs, and the programs that their tests start. Returns their tests.
pub fn build(selection: &Selection) -> Result<Vec<Test>> {
    // With `--workspace`, every selection has the same cargo features, so nothing is compiled twice.
    let build = || cargo("build --workspace --message-format json-render-diagnostics");
    let programs = selection.areas.iter().flat_map(|area| area.programs).copied().flatten();
    let programs: Vec<String> = programs.map(|program| format!("--bin={program}")).collect();

    // Cargo ignores `--test NAME` beside `--tests`, so each needs its own build.
    let mut messages = String::new();
    if selection.has_quick_tests() {
        messages += &build().args(&programs).arg("--tests").read()?;
    }
    if !selection.test_programs.is_empty() {
        let test_programs = selection.test_programs.iter().map(|program| format!("--test={program}"));
        messages += &build().args(&programs).args(test_programs).read()?;
    }

    let mut tests = Vec::new();
    for line in messages.lines() {
        let message: Value = serde_json::from_str(line)?;
        link_shared_library(&message)?;
        if message["profile"]["test"] == true {
            tests.extend(list_tests(&message)?);
        }
    }
    tests.sort_by(|one, other| one.full_name.cmp(&other.full_name));
    Ok(tests)
}

/// Puts the shared library of a message beside the programs. Cargo does not, because it builds the library as a
/// dependency of the harness. The option `--lib` would copy it, but would also build every other library.
fn link_shared_library(message: &Value) -> Result {
    let mut files = message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let found = files.find_map(|file| {
        let name = SHARED_LIBRARIES.iter().find(|name| Path::new(file).ends_with(name))?;
        Some((name, Path::new(file)))
    });
    let Some((name, library)) = found else { return Ok(()) };

    let programs = workspace::target_directory().join("debug");
    let link = programs.join(name);
    if link.canonicalize().ok() == Some(library.canonicalize()?) {
        return Ok(());
    }
    if link.symlink_metadata().is_ok() {
        fs::remove_file(&link)?;
    }
    // A relative link survives a move of the clone.
    Ok(std::os::unix::fs::symlink(library.strip_prefix(&programs).unwrap_or(library), link)?)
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
