//! Demonstrates hierarchical storage management on one machine without Lustre: an embedded Lustre, the
//! daemon, movers and the policy engine. The demo either runs and verifies a workload, or opens a shell.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod policies;
mod recovery;
mod site;
mod story;
mod summary;
mod takeover;

use std::process::ExitCode;

fn main() -> ExitCode {
    harness::demo::run("demo.sh", "each file's checksum and requests", story::run, site::open)
}
