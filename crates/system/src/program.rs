//! Runs other programs, with a timeout and bounded output.
//!
//! The HA agent does not use this for resource agent operations, because those must survive a restart of the
//! agent.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// The reason why a program could not be run to completion.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The program could not be started.
    #[error(transparent)]
    Start(io::Error),
    /// Reading its output or waiting for its exit failed.
    #[error(transparent)]
    Read(io::Error),
    /// The program exceeded the timeout.
    #[error("timed out")]
    Timeout,
    /// The program printed more than this number of bytes.
    #[error("the output is longer than {0} bytes")]
    TooMuch(u64),
}

/// A consumer of a program's output.
pub trait Sink {
    /// Consumes the next chunk of output. An error aborts the run.
    fn take(&mut self, part: &[u8]) -> impl Future<Output = Result<(), RunError>>;
}

/// The part of a program's output to keep, and its maximum size in bytes.
#[derive(Debug, Clone, Copy)]
pub enum Keep {
    /// Keep all output. Exceeding the limit is an error.
    All(usize),
    /// Keep the beginning.
    First(usize),
    /// Keep the end.
    Last(usize),
}

/// A bounded buffer for a program's output.
#[derive(Debug)]
pub struct Output {
    bytes: VecDeque<u8>,
    keep: Keep,
    cut: bool,
}

impl Output {
    /// Creates an empty buffer.
    pub fn new(keep: Keep) -> Self {
        Self { bytes: VecDeque::new(), keep, cut: false }
    }

    /// Appends a chunk, and discards the bytes that exceed the limit.
    pub fn add(&mut self, part: &[u8]) {
        self.bytes.extend(part);
        let all = self.bytes.len();
        match self.keep {
            Keep::All(max_bytes) | Keep::First(max_bytes) => self.bytes.truncate(max_bytes),
            Keep::Last(max_bytes) => drop(self.bytes.drain(..all.saturating_sub(max_bytes))),
        }
        self.cut |= self.bytes.len() < all;
    }

    /// Returns whether any output was discarded.
    pub fn is_cut(&self) -> bool {
        self.cut
    }

    /// Returns the kept bytes unchanged.
    pub fn bytes(&self) -> Vec<u8> {
        self.bytes.clone().into()
    }

    /// Returns the kept output as text, with invalid UTF-8 replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }
}

impl Sink for Output {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        self.add(part);
        match self.keep {
            Keep::All(max_bytes) if self.cut => Err(RunError::TooMuch(max_bytes as u64)),
            _ => Ok(()),
        }
    }
}

/// Creates a command with no standard input, and with standard output and standard error piped. If the caller
/// sets `process_group(0)`, the program's children are killed with it.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// The exit status and the output of a program.
#[derive(Debug)]
pub struct Run {
    pub status: ExitStatus,
    /// Standard output.
    pub output: Output,
    /// Standard error.
    pub errors: Output,
}

/// Runs a [`command`] to completion.
///
/// # Errors
/// See [`RunError`]. The program is killed after an error, and also when the future is dropped.
pub async fn run(command: &mut Command, input: &[u8], keep: Keep, limit: Duration) -> Result<Run, RunError> {
    let mut output = Output::new(keep);
    let mut errors = Output::new(keep);
    let status = Running::start(command, input)?.finish(&mut output, &mut errors, limit).await?;
    Ok(Run { status, output, errors })
}

/// Like [`run`] without input, for a thread that has no async runtime. This returns at the `limit` even if
/// the program is blocked in the kernel and survives the kill.
///
/// # Errors
/// See [`run`].
pub fn run_blocking(command: &mut Command, keep: Keep, limit: Duration) -> Result<Run, RunError> {
    crate::runtime().map_err(RunError::Start)?.block_on(run(command, b"", keep, limit))
}

/// Runs a [`command`] and returns the first 16 MiB of its standard output, regardless of its exit status.
///
/// # Errors
/// See [`run`].
pub async fn output(command: &mut Command, limit: Duration) -> Result<String, RunError> {
    Ok(run(command, b"", Keep::First(16 << 20), limit).await?.output.text())
}

/// A running program. Dropping this kills the program, and its process group if it is the group's leader.
#[derive(Debug)]
pub struct Running<'a> {
    child: Child,
    input: &'a [u8],
}

impl<'a> Running<'a> {
    /// Starts a [`command`]. [`Self::communicate`] later writes `input` to its standard input.
    pub fn start(command: &mut Command, input: &'a [u8]) -> Result<Self, RunError> {
        if !input.is_empty() {
            command.stdin(Stdio::piped());
        }
        Ok(Self { child: command.kill_on_drop(true).spawn().map_err(RunError::Start)?, input })
    }

    /// Returns the process id, or `None` once the process has been reaped and its id can be reused.
    pub fn id(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id()?.try_into().ok()?)
    }

    /// Writes the input, and reads standard output and standard error until both are closed.
    pub fn communicate<'s, O: Sink, E: Sink>(
        &mut self,
        output: &'s mut O,
        errors: &'s mut E,
    ) -> impl Future<Output = Result<(), RunError>> + use<'a, 's, O, E> {
        let stdin = self.child.stdin.take();
        let input = self.input;
        let write = async move {
            if let Some(mut stdin) = stdin {
                // It is not an error if the program does not read its input.
                let _ = stdin.write_all(input).await;
            }
            Ok(())
        };
        let output = read(self.child.stdout.take(), output);
        let errors = read(self.child.stderr.take(), errors);
        async { tokio::try_join!(write, output, errors).map(drop) }
    }

    /// Waits for the program to exit.
    pub async fn wait(&mut self) -> Result<ExitStatus, RunError> {
        self.child.wait().await.map_err(RunError::Read)
    }

    /// Runs [`Self::communicate`] and then [`Self::wait`], with `limit` as the timeout for both together.
    pub async fn finish(
        mut self,
        output: &mut impl Sink,
        errors: &mut impl Sink,
        limit: Duration,
    ) -> Result<ExitStatus, RunError> {
        let whole = async {
            self.communicate(output, errors).await?;
            self.wait().await
        };
        tokio::time::timeout(limit, whole).await.map_err(|_| RunError::Timeout)?
    }

    /// Kills the program's process group, if the program is a group leader.
    pub fn kill_group(&self) {
        if let Some(id) = self.id() {
            let _ = kill_process_group(id, Signal::KILL);
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.kill_group();
    }
}

async fn read(pipe: Option<impl AsyncRead + Unpin>, sink: &mut impl Sink) -> Result<(), RunError> {
    let Some(mut pipe) = pipe else { return Ok(()) };
    let mut part = vec![0; 8 << 10];
    while let len @ 1.. = pipe.read(&mut part).await.map_err(RunError::Read)? {
        sink.take(&part[..len]).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keep_last_keeps_the_end_of_the_output() {
        for (parts, text, cut) in [
            (&[""][..], "", false),
            (&["abc"], "abc", false),
            (&["abcde"], "abcde", false),
            (&["ab", "cde"], "abcde", false),
            (&["ab", "cdef"], "bcdef", true),
            (&["abcdefgh"], "defgh", true),
            (&["abcde", "fghijklm"], "ijklm", true),
        ] {
            let mut tail = Output::new(Keep::Last(5));
            parts.iter().for_each(|part| tail.add(part.as_bytes()));
            assert_eq!((tail.text().as_str(), tail.is_cut()), (text, cut), "{parts:?}");
        }
    }
}
