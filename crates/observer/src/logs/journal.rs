//! Runs `journalctl`, and restarts it at the last cursor if it exits.

use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use coordinatool_base::text::one_line;
use coordinatool_system::program::{self, Keep, Output, RunError, Running, Sink};

use super::Logs;
use super::entry::{Entry, FIELDS, Stream};
use super::faults::Fault;

/// The number of earlier entries that are read at startup.
const BACKLOG_ENTRIES: usize = 5000;
/// journald cuts a service's lines at 48 KiB (`LineMax`), and JSON needs up to five characters per byte.
const MAX_ENTRY_BYTES: usize = 256 << 10;
const MAX_STDERR_BYTES: usize = 300;
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the matches for journalctl. `--unit=coordinatool*` would miss units that first log later, because
/// journalctl expands the pattern only once.
fn matches(stream: Stream) -> &'static [&'static str] {
    match stream {
        Stream::Kernel => &["_TRANSPORT=kernel"],
        Stream::Daemons => &[
            "SYSLOG_IDENTIFIER=coordinatool",
            "SYSLOG_IDENTIFIER=coordinatool-agent",
            "SYSLOG_IDENTIFIER=coordinatool-mover",
            "SYSLOG_IDENTIFIER=coordinatool-observer",
            "SYSLOG_IDENTIFIER=coordinatool-policy",
            "SYSLOG_IDENTIFIER=coordinatool-web",
            // systemd's reports of failed services.
            "+",
            "_PID=1",
            "PRIORITY=3",
            "PRIORITY=4",
            "PRIORITY=5",
        ],
    }
}

#[derive(Debug, thiserror::Error)]
enum JournalctlError {
    #[error(transparent)]
    Run(#[from] RunError),
    #[error("{status}: {}", one_line(.stderr))]
    Failed { status: ExitStatus, stderr: String },
    #[error("exited unexpectedly")]
    Exited,
}

pub(crate) async fn follow_forever(stream: Stream, root: PathBuf, logs: Logs) {
    let subject = match stream {
        Stream::Kernel => "the kernel log",
        Stream::Daemons => "the daemons' logs",
    };
    let mut reader = Reader { stream, root, logs, cursor: None, boot_id: None, partial: Vec::new() };
    loop {
        let cause = reader.follow().await.err().unwrap_or(JournalctlError::Exited);
        reader.logs.set_problem(stream, Some(format!("cannot read {subject}: journalctl: {cause}")));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

struct Reader {
    stream: Stream,
    root: PathBuf,
    logs: Logs,
    /// The journal's cursor of the last entry.
    cursor: Option<String>,
    /// The boot during which the last entry was logged.
    boot_id: Option<String>,
    /// The start of an entry whose end has not arrived yet.
    partial: Vec<u8>,
}

impl Reader {
    async fn follow(&mut self) -> Result<(), JournalctlError> {
        // Catch up in a separate run, because `--follow` shows only the current boot (seen with systemd 252).
        let backlog = format!("--lines={BACKLOG_ENTRIES}");
        self.run(&[if self.cursor.is_none() { &backlog } else { "--no-tail" }]).await?;

        // Every kernel logs messages while it boots, so a journal without any does not record them.
        let problem = if self.stream == Stream::Kernel && self.cursor.is_none() {
            Some("the journal has no kernel messages; check Storage and ReadKMsg in journald.conf".to_owned())
        } else {
            None
        };
        self.logs.set_problem(self.stream, problem);

        self.run(&["--follow", "--no-tail"]).await
    }

    async fn run(&mut self, options: &[&str]) -> Result<(), JournalctlError> {
        let mut command = program::command("journalctl");
        command.args(["--quiet", "--all", "--output=json"]).arg(format!("--output-fields={FIELDS}"));
        if self.root != Path::new("/") {
            command.arg("--root").arg(&self.root);
        }
        command.args(self.cursor.iter().map(|cursor| format!("--after-cursor={cursor}")));
        command.args(options).args(matches(self.stream));

        self.partial.clear();
        let mut errors = Output::new(Keep::Last(MAX_STDERR_BYTES));
        let status = Running::start(&mut command, b"")?.finish(self, &mut errors, Duration::MAX).await?;
        if !status.success() {
            return Err(JournalctlError::Failed { status, stderr: errors.text().to_string() });
        }
        Ok(())
    }

    fn accept(&mut self, entry: Entry) {
        // The backlog can begin before a reboot, which has ended the faults of that time.
        if self.stream == Stream::Kernel && entry.boot_id != self.boot_id {
            self.boot_id.clone_from(&entry.boot_id);
            self.logs.forget_faults();
        }

        if let Some(line) = entry.line(self.stream) {
            // Faults are recognized before the rate limit can drop their lines.
            if self.stream == Stream::Kernel
                && let Some(fault) = Fault::of(&line.text, entry.priority())
            {
                self.logs.add_fault(fault, line.time_us);
            }
            self.logs.add(self.stream, line);
        }

        if self.cursor.replace(entry.cursor).is_none() {
            self.logs.set_problem(self.stream, None);
        }
    }
}

impl Sink for Reader {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            self.partial.truncate(MAX_ENTRY_BYTES);
            if piece.ends_with(b"\n") {
                // Only other programs write entries that are too long or have repeated fields.
                if let Ok(entry) = serde_json::from_slice(&self.partial) {
                    self.accept(entry);
                }
                self.partial.clear();
            }
        }
        // During a storm the pipe is never empty. Let the HTTP requests run.
        tokio::task::yield_now().await;
        Ok(())
    }
}
