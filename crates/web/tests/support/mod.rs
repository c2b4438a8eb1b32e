//! A simulated site on the local machine and a browser driver, for the tests, the demo and the benchmark.
#![allow(dead_code, reason = "the tests, the demo and the benchmark each use only a part of this module")]

pub mod browser;
pub mod disks;
pub mod incidents;
pub mod job_files;
pub mod journal;
pub mod lustre_files;
pub mod page;
pub mod policy;
pub mod prometheus;
mod quota_files;
pub mod site;

use std::path::Path;
use std::process::Command;

use harness::{Process, Programs, TEST_VARIABLE};

/// Returns a command that runs one of the workspace's programs.
pub fn program(name: &str) -> Command {
    Command::new(Programs::find_ha().path(name))
}

/// Starts a process that logs to the test directory `directory` and is killed when that directory is cleaned
/// up.
pub fn spawn(name: &str, mut command: Command, directory: &Path) -> Process {
    command.env(TEST_VARIABLE, directory);
    let log = directory.join(format!("{name}.log"));
    let _ = std::fs::remove_file(&log);
    Process::spawn(name, command, &log)
}

#[track_caller]
pub fn wait<T>(description: &str, probe: impl FnMut() -> Option<T>) -> T {
    let Some(found) = harness::poll(harness::wait_limit(), probe) else {
        panic!("timed out waiting for {description}")
    };
    found
}

/// Waits until the process's log contains `before` followed by `after`, and returns the text between them.
pub fn logged(process: &mut Process, before: &str, after: &str) -> String {
    wait(before, || {
        assert!(process.is_running(), "{}", process.log());
        Some(process.log().split_once(before)?.1.split_once(after)?.0.to_owned())
    })
}

pub fn curl() -> Command {
    let mut curl = Command::new("curl");
    curl.args(["-sSg", "--noproxy", "*", "--max-time", "120"]);
    curl
}
