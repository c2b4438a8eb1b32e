//! A running job step: executes its programs and records their output with secrets redacted.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::process::ExitStatus;
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_ha_api::ids::OperationId;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, RunError, Running, Sink};
use tokio::process::Command;

use super::output::OutputFile;
use super::{TaskPaths, exit_code};
use crate::root::NotInstalled;

/// How long to keep reading output after a program has exited. A leftover child may hold the pipes open.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The reason for a failure is taken from the end of the output, limited to this many bytes and lines.
const REASON_BYTES: usize = 2000;
const REASON_LINES: usize = 3;
/// The replacement for a secret.
const REDACTED: &[u8] = b"***";

/// The failure of a program that a job step runs.
#[derive(Debug, thiserror::Error)]
pub(super) enum StepError {
    #[error(transparent)]
    NotInstalled(#[from] NotInstalled),
    #[error("cannot run {program}: {source}")]
    Run { program: String, source: RunError },
    /// `reason` is the end of the program's output.
    #[error("{reason}")]
    Exited { code: u8, reason: String },
}

impl StepError {
    pub(crate) fn exit_code(&self) -> Option<u8> {
        match self {
            Self::Exited { code, .. } => Some(*code),
            Self::NotInstalled(_) | Self::Run { .. } => None,
        }
    }
}

/// A running job step.
pub(super) struct Step<'a> {
    pub paths: &'a TaskPaths,
    pub secrets: BTreeMap<String, String>,
    output: RefCell<OutputFile>,
}

impl<'a> Step<'a> {
    pub(crate) fn begin(
        paths: &'a TaskPaths,
        operation_id: OperationId,
        secrets: BTreeMap<String, String>,
    ) -> Result<Self> {
        Ok(Self { paths, secrets, output: OutputFile::create(&paths.state, operation_id)?.into() })
    }

    /// Appends a comment line to the output.
    pub(crate) fn note(&self, line: &str) {
        self.output.borrow_mut().add(format!("# {line}\n").as_bytes());
    }

    /// Runs a program on the server, without a timeout.
    pub(crate) async fn run(&self, name: &str, arguments: &[impl AsRef<str>]) -> Result<(), StepError> {
        let arguments: Vec<&str> = arguments.iter().map(AsRef::as_ref).collect();
        let mut command = program::command(self.paths.root.program(name)?);
        self.execute(&format!("{name} {}", arguments.join(" ")), command.args(arguments), b"").await
    }

    /// Runs a [`program::command`] without a timeout, and appends `command_line` and the program's output to
    /// the step's output. Secrets are redacted in the program's output, but not in `command_line`. After an
    /// unsuccessful exit, the error has the last lines of standard error, or else of standard output.
    pub(crate) async fn execute(
        &self,
        command_line: &str,
        command: &mut Command,
        input: &[u8],
    ) -> Result<(), StepError> {
        self.output.borrow_mut().add(format!("$ {command_line}\n").as_bytes());
        let name = command_line.split(' ').next().unwrap_or(command_line);

        let mut stdout = self.redacting_stream();
        let mut stderr = self.redacting_stream();
        let status = run_to_exit(command, input, &mut stdout, &mut stderr).await;

        // A stream holds back bytes that may be the start of a secret. Flush both streams, whether or not the
        // program has succeeded.
        let last_output = stdout.flush_and_get_last_lines();
        let last_errors = stderr.flush_and_get_last_lines();

        let status = status.map_err(|source| StepError::Run { program: name.to_owned(), source })?;
        if status.success() {
            return Ok(());
        }
        let reason =
            last_errors.or(last_output).unwrap_or_else(|| format!("{name} failed with no output ({status})"));
        Err(StepError::Exited { code: exit_code(status), reason })
    }

    fn redacting_stream(&self) -> Stream<'_> {
        let redactor = Redactor::new(self.secrets.values());
        Stream { file: &self.output, redactor, tail: Output::new(Keep::Last(REASON_BYTES)) }
    }
}

async fn run_to_exit(
    command: &mut Command,
    input: &[u8],
    stdout: &mut Stream<'_>,
    stderr: &mut Stream<'_>,
) -> Result<ExitStatus, RunError> {
    let mut running = Running::start(command, input)?;
    let mut communication = std::pin::pin!(running.communicate(stdout, stderr));
    tokio::select! {
        _ = &mut communication => running.wait().await,
        status = running.wait() => {
            let _ = tokio::time::timeout(OUTPUT_DRAIN_TIMEOUT, communication).await;
            status
        }
    }
}

/// The standard output or standard error of a program.
struct Stream<'a> {
    file: &'a RefCell<OutputFile>,
    redactor: Redactor,
    tail: Output,
}

impl Stream<'_> {
    fn add(&mut self, part: &[u8], position: ChunkPosition) {
        let shown = self.redactor.redact_chunk(part, position);
        self.file.borrow_mut().add(&shown);
        self.tail.add(&shown);
    }

    /// Flushes the stream and returns its last non-empty lines, joined into one.
    fn flush_and_get_last_lines(mut self) -> Option<String> {
        self.add(b"", ChunkPosition::Last);
        let text = self.tail.text();
        let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        lines.rchunks(REASON_LINES).next().map(|last| last.join(" | "))
    }
}

impl Sink for Stream<'_> {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        self.add(part, ChunkPosition::MoreFollows);
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ChunkPosition {
    MoreFollows,
    Last,
}

/// Redacts secrets in a byte stream, even if a secret is split across chunks.
struct Redactor {
    /// Each secret in three forms: raw, JSON-escaped, and JSON-escaped to ASCII as Python writes it.
    secrets: Vec<Vec<u8>>,
    /// Bytes that are held back because they may be the start of a secret.
    held_back: Vec<u8>,
}

impl Redactor {
    fn new<'a>(secrets: impl Iterator<Item = &'a String>) -> Self {
        Self {
            secrets: secrets
                .filter(|secret| !secret.is_empty())
                .flat_map(|secret| spellings(secret))
                .collect(),
            held_back: Vec::new(),
        }
    }

    /// Adds a chunk, and returns the redacted bytes that are safe to output now. An end that may be the start
    /// of a secret is kept for the next call, unless this is the last chunk.
    fn redact_chunk(&mut self, part: &[u8], position: ChunkPosition) -> Vec<u8> {
        self.held_back.extend(part);
        let mut shown = Vec::new();
        let mut rest = &self.held_back[..];

        while let Some((first, after)) = rest.split_first() {
            let may_become_secret =
                self.secrets.iter().any(|secret| secret.len() > rest.len() && secret.starts_with(rest));
            if may_become_secret && position == ChunkPosition::MoreFollows {
                break;
            }

            // One secret can be the start of another, so replace the longest match.
            let longest_match =
                self.secrets.iter().filter(|secret| rest.starts_with(secret)).map(Vec::len).max();
            if let Some(length) = longest_match {
                shown.extend(REDACTED);
                rest = &rest[length..];
            } else {
                shown.push(*first);
                rest = after;
            }
        }

        self.held_back = rest.to_vec();
        shown
    }
}

/// Returns the forms that [`Redactor::secrets`] describes.
fn spellings(secret: &str) -> [Vec<u8>; 3] {
    let quoted = serde_json::json!(secret).to_string();
    let json = &quoted[1..quoted.len() - 1];

    let mut ascii_json = String::new();
    for unit in json.encode_utf16() {
        match u8::try_from(unit) {
            Ok(byte @ ..0x7f) => ascii_json.push(char::from(byte)),
            _ => ascii_json += &format!("\\u{unit:04x}"),
        }
    }
    [secret.into(), json.into(), ascii_json.into()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_is_redacted_across_any_chunk_boundary() {
        let secrets = ["abc", "abcde", "x\"\ny", "", "ü🔑"].map(str::to_owned);
        let text = b"\\u00fc\\ud83d\\udd11 aabc abcde abcd x\"\ny {\"k\": \"x\\\"\\ny\"} ab";
        for length in 1..=text.len() {
            let mut redactor = Redactor::new(secrets.iter());
            let mut shown: Vec<u8> = text
                .chunks(length)
                .flat_map(|part| redactor.redact_chunk(part, ChunkPosition::MoreFollows))
                .collect();
            shown.extend(redactor.redact_chunk(b"", ChunkPosition::Last));
            assert_eq!(
                String::from_utf8_lossy(&shown),
                "*** a*** *** ***d *** {\"k\": \"***\"} ab",
                "{length}"
            );
        }
    }
}
