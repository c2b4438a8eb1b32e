//! A command whose output is a listing: run without a shell, for a bounded time, its output never held as a whole.

use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, RunError, Running, Sink};

/// Most bytes of output: ten million requests.
const MOST_OUTPUT: u64 = 4 << 30;
/// What is kept of what it says on standard error.
const MOST_ERRORS: usize = 2048;

/// Why a command gave no listing.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    /// There is no program in it.
    #[error("the command is empty")]
    Empty,
    /// It cannot be started.
    #[error("cannot run `{program}`: {source}")]
    Start {
        /// The program.
        program: String,
        /// What the system said.
        source: io::Error,
    },
    /// Its output cannot be read.
    #[error("cannot read what the command prints: {0}")]
    Read(io::Error),
    /// It took too long and was killed.
    #[error("the command did not end within {} s and was killed", .0.as_secs_f64())]
    Timeout(Duration),
    /// It printed too much and was killed.
    #[error("the command printed more than {MOST_OUTPUT} bytes and was killed")]
    TooMuch,
    /// It failed.
    #[error("the command failed: {status}{}", said(.errors))]
    Failed {
        /// How.
        status: ExitStatus,
        /// What it said.
        errors: String,
    },
}

fn said(errors: &str) -> String {
    let errors = errors.trim();
    if errors.is_empty() { String::new() } else { format!(": {errors}") }
}

/// Runs a command and hands over what it prints, part by part; each part is waited for. A command that does not succeed has
/// printed nothing that can be relied on.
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
    let mut errors = Output::new(Keep::First(MOST_ERRORS));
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
        if self.total > MOST_OUTPUT {
            return Err(RunError::TooMuch(MOST_OUTPUT));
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
    async fn output_comes_in_parts_and_a_failure_says_why() {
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

    /// More than a pipe holds, on standard error.
    #[tokio::test]
    async fn a_talkative_command_does_not_hang() {
        let (all, result) = run_for("seq 1 100000 >&2; echo end", LONG).await;
        assert!(result.is_ok());
        assert_eq!(all, b"end\n");
    }

    /// Also what it left in the background, which holds its output open.
    #[tokio::test]
    async fn what_takes_too_long_is_killed_with_all_it_started() {
        let script = "sleep 600 & echo $!; wait";
        let (all, result) = run_for(script, Duration::from_millis(300)).await;
        assert!(matches!(result, Err(CommandError::Timeout(_))), "{result:?}");
        let sleeper: i32 = String::from_utf8(all).unwrap().trim().parse().unwrap();
        let state = || std::fs::read_to_string(format!("/proc/{sleeper}/stat")).ok();
        // Its parent is gone; whoever inherited it may take a moment to take note.
        for _ in 0..500 {
            if state().is_none_or(|stat| stat.rsplit(')').next().unwrap().trim_start().starts_with('Z')) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("it still runs: {:?}", state());
    }
}
