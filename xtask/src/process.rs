//! Helpers that run other programs.

use std::ffi::OsStr;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::Result;

/// Set for tests and demos when the workspace is already built, so that they do not run cargo themselves.
pub const BUILT_VARIABLE: &str = "COORDINATOOL_TEST_BUILT";

/// Creates a command without the variables that `cargo run` sets to describe this package.
///
/// Some build scripts, such as ring's, watch those variables. A nested cargo would compile them again.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&name);
        }
    }
    command.stdin(Stdio::null());
    command
}

/// Creates a cargo command from arguments that are separated by spaces.
pub fn cargo(arguments: &str) -> Command {
    let mut cargo = command("cargo");
    // rustc's allocator, jemalloc, is faster with huge pages.
    cargo.args(arguments.split_whitespace()).env("MALLOC_CONF", "thp:always,metadata_thp:always");
    cargo
}

pub trait CommandExt {
    /// Runs the command. Fails unless it succeeds.
    fn run(&mut self) -> Result;

    /// Like `run`, but returns the standard output.
    fn read(&mut self) -> Result<String>;

    /// Redirects standard output and standard error to a new file.
    fn log_to(&mut self, path: &Path) -> Result<&mut Self>;
}

impl CommandExt for Command {
    fn run(&mut self) -> Result {
        self.stdout(Stdio::inherit()).read().map(drop)
    }

    fn read(&mut self) -> Result<String> {
        let output = self.stderr(Stdio::inherit()).output();
        let words = std::iter::once(self.get_program()).chain(self.get_args());
        let line = words.map(OsStr::to_string_lossy).collect::<Vec<_>>().join(" ");
        let output = output.map_err(|error| format!("cannot run `{line}`: {error}"))?;
        if !output.status.success() {
            return Err(format!("`{line}` failed: {}", output.status).into());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn log_to(&mut self, path: &Path) -> Result<&mut Self> {
        let log = File::create(path).map_err(|error| format!("cannot create {}: {error}", path.display()))?;
        Ok(self.stdout(log.try_clone()?).stderr(log))
    }
}

pub fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

pub fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}
