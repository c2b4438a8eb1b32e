//! Runs an external locator program that reads and prints lines.

use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Running};
use tokio::process::Command;
use tokio::time::{Instant, timeout_at};

const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Runs the program with `input` on stdin. Returns its output and, if it exited normally, its exit code. On
/// timeout the program's whole process group is killed.
pub fn run(argv: &[String], input: String, timeout: Duration) -> io::Result<(String, Option<i32>)> {
    let (program, arguments) = argv.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = program::command(program);
    command.args(arguments).stderr(Stdio::inherit()).process_group(0);
    let (text, status) = coordinatool_system::runtime()?.block_on(exchange(&mut command, &input, timeout))?;
    if !status.is_some_and(|status| status.success()) {
        // Output that the program printed before it failed is still used.
        let status = status.map_or("killed".to_owned(), |status| status.to_string());
        tracing::warn!(program, status, "the tape locator failed");
    }
    Ok((text, status.and_then(|status| status.code())))
}

/// Sends the input and collects the output. If the output is complete but the program does not exit in time,
/// returns the output without an exit status.
async fn exchange(
    command: &mut Command,
    input: &str,
    timeout: Duration,
) -> io::Result<(String, Option<ExitStatus>)> {
    let deadline = Instant::now() + timeout;
    let mut child = Running::start(command, input.as_bytes()).map_err(io::Error::other)?;
    let mut output = Output::new(Keep::All(MAX_RESPONSE_BYTES));
    let mut errors = Output::new(Keep::First(0));
    let response = async {
        timeout_at(deadline, child.communicate(&mut output, &mut errors)).await?.map_err(io::Error::other)?;
        let text = String::from_utf8(output.bytes()).map_err(io::Error::other)?;
        Ok((text, timeout_at(deadline, child.wait()).await.ok().and_then(Result::ok)))
    };
    let response = response.await;
    // Reap the child now, because the runtime is dropped after this call. This wait has no limit, so that
    // programs that survive the kill cannot pile up. The core has its own timeout for a location.
    child.kill_group();
    child.wait().await.map_err(io::Error::other)?;
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sh(script: &str, input: &str, timeout: u64) -> io::Result<String> {
        let argv = ["/bin/sh", "-c", script].map(str::to_owned);
        run(&argv, input.to_owned(), Duration::from_millis(timeout)).map(|(text, _)| text)
    }

    #[test]
    fn input_goes_in_and_output_comes_out() {
        assert_eq!(sh("cat", "a\nb\n", 60_000).unwrap(), "a\nb\n");
        assert_eq!(
            sh("echo found; exit 3", "", 60_000).unwrap(),
            "found\n",
            "output must be kept when the program fails"
        );
        // Exceed the pipe capacity in both directions, and with a program that does not read its input.
        let long = "x".repeat(1 << 20);
        assert_eq!(sh("cat", &long, 60_000).unwrap(), long);
        assert_eq!(sh("echo no", &long, 60_000).unwrap(), "no\n");
    }

    #[test]
    fn timeout_kills_the_process_group() {
        let error = sh("sleep 1000 & sleep 1000", "", 50).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }

    #[test]
    fn bad_output_or_program_is_an_error() {
        assert!(sh("head -c 5000000 /dev/zero", "", 60_000).is_err(), "oversized output must be rejected");
        assert!(sh("printf '\\377'", "", 60_000).is_err(), "output that is not UTF-8 must be rejected");
        assert!(run(&["/nonexistent".into()], String::new(), Duration::from_secs(1)).is_err());
        assert!(run(&[], String::new(), Duration::from_secs(1)).is_err());
    }
}
