//! Hierarchical storage management on one machine, without Lustre: an embedded Lustre, the daemon, and two movers that run an
//! unmodified copytool. Tells what happens and proves it, or leaves a person in a shell with all of it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod site;
mod story;
mod summary;

use std::process::ExitCode;

fn main() -> ExitCode {
    harness::demo::run("demo.sh", "each file's content and requests", story::tell, site::open)
}
