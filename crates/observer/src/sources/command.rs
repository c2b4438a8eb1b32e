//! Runs the programs that some sources get their data from.

use std::fmt;
use std::process::{Command, ExitStatus};

/// Longest part of a program's error output that is reported, in characters.
const MAX_MESSAGE_CHARS: usize = 300;

/// A program could not be started, or exited with an error.
#[derive(Debug)]
pub(crate) struct CommandError {
    command_line: String,
    /// `None` if the program could not be started.
    status: Option<ExitStatus>,
    /// The program's error output, on one line.
    pub message: String,
}

impl CommandError {
    pub(crate) fn exit_code(&self) -> Option<i32> {
        self.status?.code()
    }
}

impl fmt::Display for CommandError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.status {
            Some(status) => write!(f, "{}: {status}: {}", self.command_line, self.message),
            None => write!(f, "{}: {}", self.command_line, self.message),
        }
    }
}

/// Runs a program and returns its standard output. There is no timeout here: the observer kills a reader
/// process together with its programs, and a probe reports an attempt that takes too long.
pub(crate) fn output_of(program: &str, arguments: &[&str]) -> Result<String, CommandError> {
    let error = |status, message| CommandError {
        command_line: format!("{program} {}", arguments.join(" ")),
        status,
        message,
    };
    let output =
        Command::new(program).args(arguments).output().map_err(|cause| error(None, cause.to_string()))?;
    if output.status.success() {
        return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
    }
    // lnetctl prints its errors as YAML, and some of them on standard output.
    let printed = if output.stderr.is_empty() { &output.stdout } else { &output.stderr };
    let printed = String::from_utf8_lossy(printed);
    let one_line = printed.split_whitespace().collect::<Vec<_>>().join(" ");
    Err(error(Some(output.status), one_line.chars().take(MAX_MESSAGE_CHARS).collect()))
}

/// Returns whether a program is in `PATH`. A missing optional program, such as `zpool`, is not an error.
pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
