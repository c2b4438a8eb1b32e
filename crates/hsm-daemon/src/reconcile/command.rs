//! Runs the command that lists the MDTs' requests. It runs without a shell and with a timeout, and its output
//! is streamed rather than buffered.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, RunError, Running, Sink};

/// Maximum output size, enough for ten million requests.
const MAX_STDOUT_BYTES: u64 = 4 << 30;
/// How much of the command's stderr is kept for the error message.
const MAX_STDERR_BYTES: usize = 2048;

/// Why the command produced no listing.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("the command is empty")]
    Empty,
    /// The program cannot be started.
    #[error("cannot run `{program}`: {source}")]
    Start { program: String, source: io::Error },
    #[error("cannot read the command's output: {0}")]
    Read(io::Error),
    #[error("the command did not finish within {} s and was killed", .0.as_secs_f64())]
    Timeout(Duration),
    #[error("the command printed more than {MAX_STDOUT_BYTES} bytes and was killed")]
    TooMuch,
    /// The command exited unsuccessfully.
    #[error("the command failed: {status}{}", stderr_suffix(.errors))]
    Failed {
        status: ExitStatus,
        /// The beginning of the command's stderr.
        errors: String,
    },
}

fn stderr_suffix(errors: &str) -> String {
    let errors = errors.trim();
    if errors.is_empty() { String::new() } else { format!(": {errors}") }
}

/// Runs a command and passes its output to `take` in parts, awaiting each call. If this returns an error, the
/// output must not be trusted.
pub async fn run(argv: &[String], limit: Duration, take: impl AsyncFnMut(&[u8])) -> Result<(), CommandError> {
    let (program, arguments) = argv.split_first().ok_or(CommandError::Empty)?;
    let why = |error| match error {
        RunError::Start(source) => CommandError::Start { program: program.clone(), source },
        RunError::Read(error) => CommandError::Read(error),
        RunError::Timeout => CommandError::Timeout(limit),
        RunError::TooMuch(_) => CommandError::TooMuch,
    };
    let child =
        Running::start(program::command(program).args(arguments).process_group(0), b"").map_err(why)?;
    let mut errors = Output::new(Keep::First(MAX_STDERR_BYTES));
    let status = child.finish(&mut Parts { take, total: 0 }, &mut errors, limit).await.map_err(why)?;
    if status.success() { Ok(()) } else { Err(CommandError::Failed { status, errors: errors.text() }) }
}

struct Parts<F> {
    take: F,
    total: u64,
}

impl<F: AsyncFnMut(&[u8])> Sink for Parts<F> {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        self.total += part.len() as u64;
        if self.total > MAX_STDOUT_BYTES {
            return Err(RunError::TooMuch(MAX_STDOUT_BYTES));
        }
        (self.take)(part).await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str) -> Vec<String> {
        ["sh", "-c", script].map(str::to_owned).to_vec()
    }

    async fn run_for(script: &str, limit: Duration) -> (Vec<u8>, Result<(), CommandError>) {
        let mut all = Vec::new();
        let result = run(&sh(script), limit, async |part: &[u8]| all.extend_from_slice(part)).await;
        (all, result)
    }

    const LONG: Duration = Duration::from_secs(60);

    #[tokio::test]
    async fn output_is_streamed_and_errors_include_stderr() {
        let (all, result) = run_for("seq 1 100000", LONG).await;
        assert!(result.is_ok());
        assert_eq!(all.len(), 588_895);
        let (all, result) = run_for("echo some; echo 'no route to host' >&2; exit 255", LONG).await;
        assert_eq!(all, b"some\n");
        let text = result.unwrap_err().to_string();
        assert!(text.contains("255") && text.contains("no route to host"), "{text}");
        let missing = run(&["/nonexistent/program".to_owned()], LONG, async |_: &[u8]| ()).await;
        assert!(missing.unwrap_err().to_string().contains("/nonexistent/program"));
        assert!(matches!(run(&[], LONG, async |_: &[u8]| ()).await, Err(CommandError::Empty)));
    }

    /// The command writes more to stderr than a pipe can hold.
    #[tokio::test]
    async fn large_stderr_does_not_block_the_command() {
        let (all, result) = run_for("seq 1 100000 >&2; echo end", LONG).await;
        assert!(result.is_ok());
        assert_eq!(all, b"end\n");
    }

    /// The timeout also kills a background process that keeps the output pipe open.
    #[tokio::test]
    async fn timeout_kills_background_processes_too() {
        let script = "sleep 600 & echo $!; wait";
        let (all, result) = run_for(script, Duration::from_millis(300)).await;
        assert!(matches!(result, Err(CommandError::Timeout(_))), "{result:?}");
        let sleeper: i32 = String::from_utf8(all).unwrap().trim().parse().unwrap();
        let state = || std::fs::read_to_string(format!("/proc/{sleeper}/stat")).ok();
        // The parent is dead, and the process that inherited the child may take a moment to reap it.
        for _ in 0..500 {
            if state().is_none_or(|stat| stat.rsplit(')').next().unwrap().trim_start().starts_with('Z')) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("the background process is still running: {:?}", state());
    }
}
