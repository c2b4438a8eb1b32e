//! Reports a test that cannot run on this machine. Rust's own test harness can only pass or fail a running test.

use std::fs::OpenOptions;
use std::io::Write;

/// Records that the current test, or a part of it, cannot run here. The runner then counts the test as skipped,
/// which fails a CI run.
pub fn skip(reason: &str) {
    eprintln!("skipped: {reason}");

    if let Some(path) = std::env::var_os("COORDINATOOL_SKIP_LOG") {
        let log = OpenOptions::new().create(true).append(true).open(path);
        log.and_then(|mut log| writeln!(log, "{reason}")).expect("cannot record that the test is skipped");
    }
}
