//! Runs other programs, for a bounded time and with bounded output.
//!
//! Operations of resource agents outlive the agent that began them, so it runs those in a way of its own.

use std::collections::VecDeque;
use std::ffi::OsStr;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, Command};

/// Why a program was not seen to its end.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// It cannot be started.
    #[error(transparent)]
    Start(io::Error),
    /// It cannot be read, or waited for.
    #[error(transparent)]
    Read(io::Error),
    /// It took too long.
    #[error("no answer")]
    Timeout,
    /// It printed more than so many bytes.
    #[error("it prints more than {0} bytes")]
    TooMuch(u64),
}

/// Takes what a program prints.
pub trait Sink {
    /// The next part. An error ends the run.
    fn take(&mut self, part: &[u8]) -> impl Future<Output = Result<(), RunError>>;
}

/// How many bytes of an output are kept, and which.
#[derive(Debug, Clone, Copy)]
pub enum Keep {
    /// All of them: more is an error.
    All(usize),
    /// Its beginning.
    First(usize),
    /// Its end.
    Last(usize),
}

/// What is kept of an output.
#[derive(Debug)]
pub struct Output {
    bytes: VecDeque<u8>,
    keep: Keep,
    cut: bool,
}

impl Output {
    /// Nothing yet.
    pub fn new(keep: Keep) -> Self {
        Self { bytes: VecDeque::new(), keep, cut: false }
    }

    /// Adds what came next.
    pub fn add(&mut self, part: &[u8]) {
        self.bytes.extend(part);
        let all = self.bytes.len();
        match self.keep {
            Keep::All(most) | Keep::First(most) => self.bytes.truncate(most),
            Keep::Last(most) => drop(self.bytes.drain(..all.saturating_sub(most))),
        }
        self.cut |= self.bytes.len() < all;
    }

    /// Whether something is missing.
    pub fn is_cut(&self) -> bool {
        self.cut
    }

    /// As it came.
    pub fn bytes(&self) -> Vec<u8> {
        self.bytes.clone().into()
    }

    /// With what is not UTF-8 replaced.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }
}

impl Sink for Output {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        self.add(part);
        match self.keep {
            Keep::All(most) if self.cut => Err(RunError::TooMuch(most as u64)),
            _ => Ok(()),
        }
    }
}

/// A command without input whose outputs are both read. With `process_group(0)`, what it starts is killed with it.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// How a program ended, and what it printed.
#[derive(Debug)]
pub struct Run {
    /// Its exit code or signal.
    pub status: ExitStatus,
    /// Standard output.
    pub output: Output,
    /// Standard error.
    pub errors: Output,
}

/// Runs a [`command`] to its end.
///
/// # Errors
/// See [`RunError`]. It is killed then, as when the future is dropped.
pub async fn run(command: &mut Command, input: &[u8], keep: Keep, limit: Duration) -> Result<Run, RunError> {
    let mut output = Output::new(keep);
    let mut errors = Output::new(keep);
    let status = Running::start(command, input)?.finish(&mut output, &mut errors, limit).await?;
    Ok(Run { status, output, errors })
}

/// What a [`command`] of the system prints, however it ends.
///
/// # Errors
/// As [`run`].
pub async fn output(command: &mut Command, limit: Duration) -> Result<String, RunError> {
    Ok(run(command, b"", Keep::First(16 << 20), limit).await?.output.text())
}

/// A program that is killed when this is dropped, with its process group if it leads one.
#[derive(Debug)]
pub struct Running<'a> {
    child: Child,
    input: &'a [u8],
}

impl<'a> Running<'a> {
    /// Starts a [`command`] that is to get this on standard input.
    pub fn start(command: &mut Command, input: &'a [u8]) -> Result<Self, RunError> {
        if !input.is_empty() {
            command.stdin(Stdio::piped());
        }
        Ok(Self { child: command.kill_on_drop(true).spawn().map_err(RunError::Start)?, input })
    }

    /// Its process id, until it was waited for: then that is free for others.
    pub fn id(&self) -> Option<Pid> {
        Pid::from_raw(self.child.id()?.try_into().ok()?)
    }

    /// Writes its input, and reads both outputs until they are closed.
    pub fn communicate<'s, O: Sink, E: Sink>(
        &mut self,
        output: &'s mut O,
        errors: &'s mut E,
    ) -> impl Future<Output = Result<(), RunError>> + use<'a, 's, O, E> {
        let stdin = self.child.stdin.take();
        let input = self.input;
        let write = async move {
            if let Some(mut stdin) = stdin {
                // A program need not read what it is told.
                let _ = stdin.write_all(input).await;
            }
            Ok(())
        };
        let output = read(self.child.stdout.take(), output);
        let errors = read(self.child.stderr.take(), errors);
        async { tokio::try_join!(write, output, errors).map(drop) }
    }

    /// Waits for its end.
    pub async fn wait(&mut self) -> Result<ExitStatus, RunError> {
        self.child.wait().await.map_err(RunError::Read)
    }

    /// [`Self::communicate`], then [`Self::wait`], both within `limit`.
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

    /// Kills the process group that it leads, if there is one.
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
    fn a_tail_is_what_came_last() {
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
