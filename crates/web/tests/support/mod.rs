//! A whole site on this machine and a browser, for the tests, the demo and the benchmark.
#![allow(dead_code, reason = "each of these needs a part")]

pub mod browser;
pub mod lustre_files;
pub mod page;
pub mod site;

use std::path::Path;
use std::process::Command;

use harness::{Process, Programs, TEST_VARIABLE};

/// One of our programs.
pub fn program(name: &str) -> Command {
    Command::new(Programs::find_ha().path(name))
}

/// Starts what ends with a directory of the harness, and logs there.
pub fn spawn(name: &str, mut command: Command, directory: &Path) -> Process {
    command.env(TEST_VARIABLE, directory);
    let log = directory.join(format!("{name}.log"));
    let _ = std::fs::remove_file(&log);
    Process::spawn(name, command, &log)
}

#[track_caller]
pub fn wait<T>(what: &str, look: impl FnMut() -> Option<T>) -> T {
    let Some(found) = harness::poll(harness::patience(), look) else { panic!("waited in vain for {what}") };
    found
}

/// What stands in a log between two texts, once it does.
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
