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
/// The time limit for a run of journalctl that reads old entries. New entries are not read during such a run.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(600);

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
    let mut reader = Reader::new("journalctl".into(), stream, root, logs);
    loop {
        let cause = reader.follow().await.err().unwrap_or(JournalctlError::Exited);
        reader.logs.set_problem(stream, Some(format!("cannot read {subject}: journalctl: {cause}")));
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// What a run of journalctl is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Reads the entries after the cursor.
    NewEntries,
    /// Searches old entries for faults that last until the host reboots, such as an LBUG. This run does not
    /// move the cursor.
    PermanentFaults,
}

struct Reader {
    journalctl: PathBuf,
    /// The purpose of the current run.
    purpose: Purpose,
    has_searched_boot: bool,
    search_timeout: Duration,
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
    fn new(journalctl: PathBuf, stream: Stream, root: PathBuf, logs: Logs) -> Self {
        Self {
            journalctl,
            purpose: Purpose::NewEntries,
            has_searched_boot: false,
            search_timeout: SEARCH_TIMEOUT,
            stream,
            root,
            logs,
            cursor: None,
            boot_id: None,
            partial: Vec::new(),
        }
    }

    async fn follow(&mut self) -> Result<(), JournalctlError> {
        // Catch up in a separate run, because `--follow` shows only the current boot (seen with systemd 252).
        let backlog = format!("--lines={BACKLOG_ENTRIES}");
        let range = if self.cursor.is_none() { &backlog } else { "--no-tail" };
        self.run(Purpose::NewEntries, &[range], self.search_timeout).await?;

        // Every kernel logs messages while it boots. If the journal has none, journald is not recording
        // kernel messages.
        let problem = if self.stream == Stream::Kernel && self.cursor.is_none() {
            Some("the journal has no kernel messages; check Storage and ReadKMsg in journald.conf".to_owned())
        } else {
            None
        };
        self.logs.set_problem(self.stream, problem);

        // A permanent fault, such as an LBUG, can be older than the backlog. Only the kernel's reader has a
        // `boot_id`.
        if !self.has_searched_boot
            && let Some(boot_id) = &self.boot_id
        {
            let this_boot = format!("_BOOT_ID={boot_id}");
            let options = ["--priority=warning", &this_boot];
            match self.run(Purpose::PermanentFaults, &options, self.search_timeout).await {
                // Another search would take as long, and new entries would never be followed.
                Err(JournalctlError::Run(RunError::Timeout)) => tracing::warn!(
                    "journalctl timed out while searching the kernel log of this boot; an LBUG from before the \
                     observer's start may not be reported"
                ),
                result => result?,
            }
        }
        self.has_searched_boot = true;

        self.run(Purpose::NewEntries, &["--follow", "--no-tail"], Duration::MAX).await
    }

    async fn run(
        &mut self,
        purpose: Purpose,
        options: &[&str],
        limit: Duration,
    ) -> Result<(), JournalctlError> {
        self.purpose = purpose;
        let mut command = program::command(&self.journalctl);
        command.args(["--quiet", "--all", "--output=json"]).arg(format!("--output-fields={FIELDS}"));
        if self.root != Path::new("/") {
            command.arg("--root").arg(&self.root);
        }
        if purpose == Purpose::NewEntries {
            command.args(self.cursor.iter().map(|cursor| format!("--after-cursor={cursor}")));
        }
        command.args(options).args(matches(self.stream));

        self.partial.clear();
        let mut errors = Output::new(Keep::Last(MAX_STDERR_BYTES));
        let status = Running::start(&mut command, b"")?.finish(self, &mut errors, limit).await?;
        if !status.success() {
            return Err(JournalctlError::Failed { status, stderr: errors.text().to_string() });
        }
        Ok(())
    }

    fn accept_if_permanent_fault(&self, entry: &Entry) {
        if let Some(line) = entry.line(self.stream)
            && let Some(fault) = Fault::of(&line.text, entry.priority())
        {
            self.logs.add_fault_if_permanent(fault, line.time_us);
        }
    }

    fn accept(&mut self, entry: Entry) {
        // The backlog can begin before a reboot, which has ended the faults of that time.
        if self.stream == Stream::Kernel && entry.boot_id != self.boot_id {
            self.boot_id.clone_from(&entry.boot_id);
            self.logs.forget_faults();
        }

        if let Some(line) = entry.line(self.stream) {
            // Faults are recognized before the rate limit can drop their lines.
            if self.stream == Stream::Kernel {
                self.logs.examine(&line, entry.priority());
            }
            self.logs.add(self.stream, line);
        }

        if self.cursor.replace(entry.cursor).is_none() {
            self.logs.set_readable(self.stream);
        }
    }
}

impl Sink for Reader {
    async fn take(&mut self, part: &[u8]) -> Result<(), RunError> {
        for piece in part.split_inclusive(|byte| *byte == b'\n') {
            self.partial.extend_from_slice(piece);
            self.partial.truncate(MAX_ENTRY_BYTES);
            if piece.ends_with(b"\n") {
                // Skip an entry that is too long or has repeated fields. Only programs whose lines the
                // observer does not serve write such entries.
                if let Ok(entry) = serde_json::from_slice(&self.partial) {
                    match self.purpose {
                        Purpose::NewEntries => self.accept(entry),
                        Purpose::PermanentFaults => self.accept_if_permanent_fault(&entry),
                    }
                }
                self.partial.clear();
            }
        }
        // During a flood of log messages, the pipe is never empty. Yield, so that HTTP requests are still
        // served.
        tokio::task::yield_now().await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only a search of the boot `b` finds the LBUG.
    const JOURNALCTL: &str = r#"#!/bin/sh
entry() {
    printf '{"__CURSOR": "%s", "__REALTIME_TIMESTAMP": "%s", ' "$1" "$1"
    printf '"_BOOT_ID": "b", "PRIORITY": "3", "MESSAGE": "%s"}\n' "$2"
}
case "$*" in
    *--after-cursor=*) ;;
    *--lines=*) entry 9000 'Lustre: the last line' ;;
    *_BOOT_ID=b*) entry 1 'LustreError: 7:0:(a.c:1:f()) LBUG' ;;
esac
"#;

    #[test]
    fn only_a_journal_that_could_be_read_earlier_is_a_failure_of_the_source() {
        let logs = Logs::empty();
        logs.set_problem(Stream::Kernel, Some("no journal".to_owned()));
        let report = logs.fault_report();
        assert!(report["unavailable"].is_string() && report["problems"].is_null(), "{report}");

        logs.set_readable(Stream::Kernel);
        logs.set_problem(Stream::Kernel, Some("killed".to_owned()));
        let report = logs.fault_report();
        assert!(report["unavailable"].is_null() && report["problems"][0].is_string(), "{report}");
    }

    #[tokio::test]
    async fn a_permanent_fault_before_the_backlog_is_found() {
        let directory = tempfile::tempdir().unwrap();
        let journalctl = directory.path().join("journalctl");
        harness::write_program(&journalctl, JOURNALCTL);

        let mut reader = Reader::new(journalctl, Stream::Kernel, "/".into(), Logs::empty());
        reader.follow().await.unwrap();

        assert_eq!(reader.logs.fault_report()["faults"][0]["kind"], "lbug");
        assert_eq!(reader.cursor.as_deref(), Some("9000"));
    }

    #[tokio::test]
    async fn a_hung_journalctl_ends_the_attempt() {
        let directory = tempfile::tempdir().unwrap();
        let journalctl = directory.path().join("journalctl");
        harness::write_program(&journalctl, "#!/bin/sh\nexec sleep 1000\n");

        let mut reader = Reader::new(journalctl, Stream::Kernel, "/".into(), Logs::empty());
        reader.search_timeout = Duration::from_millis(50);
        assert!(matches!(reader.follow().await, Err(JournalctlError::Run(RunError::Timeout))));
    }
}
