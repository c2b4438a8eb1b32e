//! Runs Lustre's `lfs` command.

use std::io;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use super::sys;

/// Runs `lfs` on a file, and returns its exit status and standard error. `lfs` is killed if this process
/// dies. There is no timeout, because copying a large file can take days.
pub fn run(arguments: &[String], file: &Path) -> io::Result<Output> {
    let mut command = Command::new("lfs");
    command.args(arguments).arg(file).stdin(Stdio::null()).stdout(Stdio::null());
    sys::kill_with_parent(&mut command);
    command.output()
}
