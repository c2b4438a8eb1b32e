//! The copy of the sources in which mutations are built. The real sources and their build are never changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use super::Sources;
use crate::process::{CommandExt, cargo, command};
use crate::sim::Build;
use crate::{Result, workspace};

pub struct Tree {
    sources: PathBuf,
    target: PathBuf,
}

/// The unit tests of one crate.
pub struct TestProgram {
    pub executable: PathBuf,
    /// The directory of the crate, in which cargo would run the tests.
    pub directory: PathBuf,
}

impl Tree {
    /// Copies the sources, with some files changed.
    pub fn create(changed: &Sources) -> Result<Self> {
        let directory = workspace::target_directory().join("mutants");
        let tree = Self { sources: directory.join("tree"), target: directory.join("target") };
        fs::create_dir_all(&tree.sources)?;
        if !tree.target.exists() {
            copy_compiled_dependencies(
                &workspace::target_directory().join("debug"),
                &tree.target.join("debug"),
            )?;
        }
        tree.synchronize(changed)?;
        Ok(tree)
    }

    /// Builds `coordinatool-sim` with optimization, and returns its path.
    pub fn build_simulator(&self) -> Result<PathBuf> {
        println!("building the simulators in {}", self.sources.display());
        self.compile(cargo("build --package coordinatool-sim --profile").arg(Build::Optimized.profile()))?;
        Ok(Build::Optimized.program(&self.target))
    }

    /// Builds the unit tests of some directories in `crates`, without optimization.
    pub fn build_unit_tests(&self, crates: &BTreeSet<&str>) -> Result<BTreeMap<String, TestProgram>> {
        println!("building the unit tests in {}", self.sources.display());
        let mut build = cargo("test --no-run --lib --message-format=json-render-diagnostics");
        let messages =
            self.compile(build.args(crates.iter().map(|name| format!("--package=coordinatool-{name}"))))?;
        let messages =
            messages.lines().map(serde_json::from_str).collect::<serde_json::Result<Vec<Value>>>()?;

        let mut programs = BTreeMap::new();
        for &name in crates {
            let library = format!("coordinatool_{}", name.replace('-', "_"));
            let mut artifacts = messages.iter().filter(|message| message["target"]["name"] == library);
            let executable = artifacts
                .find_map(|artifact| artifact["executable"].as_str())
                .ok_or_else(|| format!("cargo has built no unit tests for {name}"))?;
            let directory = self.sources.join("crates").join(name);
            programs.insert(name.to_owned(), TestProgram { executable: executable.into(), directory });
        }
        Ok(programs)
    }

    /// Runs a cargo command in the copy, and returns its standard output.
    fn compile(&self, build: &mut Command) -> Result<String> {
        // Mutations leave code unused, so the compiler's messages are shown only if the build fails.
        build.arg("--quiet").current_dir(&self.sources).env("CARGO_TARGET_DIR", &self.target);
        let output = build.output()?;
        if !output.status.success() {
            let messages = String::from_utf8_lossy(&output.stderr);
            return Err(
                format!("the sources in {} do not compile:\n{messages}", self.sources.display()).into()
            );
        }
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Updates the copy. Writes only the files that differ, because cargo uses modification times to decide
    /// which crates to compile.
    fn synchronize(&self, changed: &Sources) -> Result {
        let mut stale: BTreeSet<PathBuf> = workspace::files_below(&self.sources)?.into_iter().collect();
        for path in workspace::source_files()? {
            let content = match changed.get(&path) {
                Some(text) => text.clone().into_bytes(),
                None => fs::read(&path)?,
            };
            let copy = self.sources.join(&path);
            stale.remove(&copy);
            if !fs::read(&copy).is_ok_and(|existing| existing == content) {
                fs::create_dir_all(copy.parent().unwrap_or(&self.sources))?;
                fs::write(copy, content)?;
            }
        }
        for path in stale {
            fs::remove_file(path)?;
        }
        Ok(())
    }
}

/// Copies third-party libraries from an existing build, with their modification times, so that cargo can reuse them.
fn copy_compiled_dependencies(from: &Path, to: &Path) -> Result {
    let Ok(packages) = fs::read_dir(from.join("build")) else { return Ok(()) };
    let own = workspace::packages()?;
    let to = to.join("build");
    fs::create_dir_all(&to)?;

    for package in packages {
        let package = package?;
        if own.iter().all(|own| package.file_name() != own.name.as_str()) {
            command("cp").arg("-a").arg(package.path()).arg(&to).run()?;
        }
    }
    Ok(())
}
