//! Follows the systemd journal, and keeps its latest relevant lines for `/api/v1/logs`.
//!
//! The kernel's messages also come from the journal. Unlike `/dev/kmsg`, it needs no `CAP_SYSLOG`, has
//! wall-clock times, and can still have the lines from before a crash.

mod buffer;
pub mod entry;
mod faults;
mod journal;
mod limiter;
mod recurring;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use coordinatool_observer_api::kernel::Kernel;
use coordinatool_observer_api::logs::{Line, LogPage, MICROS_PER_SECOND};
use serde_json::json;
use serde_json::value::to_raw_value;
use tokio::sync::watch;

use self::buffer::Buffer;
pub use self::buffer::Cursor;
use self::entry::Stream;
use self::faults::{Fault, Faults};
use self::recurring::{MessageKind, RecurringMessages};
use crate::reader::{Origin, ReadError, Readings};

/// How long a request with a cursor waits for new lines. The web UI gives up after 8 s.
const MAX_WAIT: Duration = Duration::from_secs(5);
pub(crate) const FAULT_REPORT_PERIOD: Duration = Duration::from_secs(2);

/// A handle to the collected lines.
#[derive(Debug, Clone)]
pub struct Logs(watch::Sender<Collected>);

#[derive(Debug)]
struct Collected {
    buffer: Buffer,
    faults: Faults,
    recurring: RecurringMessages,
    problems: BTreeMap<Stream, String>,
    /// The journal has delivered a kernel message since the observer started.
    has_kernel_log: bool,
}

impl Logs {
    /// Starts following the journal under the directory `root`.
    pub fn start(root: &Path) -> Self {
        let logs = Self::empty();
        for stream in [Stream::Kernel, Stream::Daemons] {
            tokio::spawn(journal::follow_forever(stream, root.to_owned(), logs.clone()));
        }
        logs
    }

    fn empty() -> Self {
        let collected = Collected {
            buffer: Buffer::new(now_us()),
            faults: Faults::default(),
            recurring: RecurringMessages::default(),
            problems: BTreeMap::new(),
            has_kernel_log: false,
        };
        Self(watch::Sender::new(collected))
    }

    /// Returns the lines after `cursor` as JSON. If there are none, waits up to `MAX_WAIT` for the next line.
    /// A client thus gets each line at once, even if the server crashes soon afterwards.
    pub async fn json_after(&self, cursor: Option<Cursor>) -> String {
        let mut changes = self.0.subscribe();
        let has_news = changes.wait_for(|collected| Some(collected.buffer.end()) != cursor);
        // After the timeout, the response has no lines.
        drop(tokio::time::timeout(MAX_WAIT, has_news).await);
        self.0.send_if_modified(|collected| collected.buffer.report_dropped(now_us()));
        let collected = self.0.borrow();
        let batch = collected.buffer.after(cursor);
        let response = LogPage {
            lines: batch.lines.into_iter().cloned().collect(),
            cursor: batch.cursor.to_string(),
            missed: batch.missed,
            now_us: now_us(),
            problems: collected.problems.values().cloned().collect(),
        };
        serde_json::to_string(&response).unwrap_or_default()
    }

    /// Keeps the `kernel` source current.
    pub(crate) async fn report_faults_forever(self, readings: Readings) {
        loop {
            let facts = to_raw_value(&self.fault_report()).map_err(ReadError::from);
            readings.store(&Origin::Kernel, facts.map(|facts| (facts, String::new())));
            tokio::time::sleep(FAULT_REPORT_PERIOD).await;
        }
    }

    /// Returns the JSON of the `kernel` source. On a host without a journal, it only sets `unavailable`, and
    /// the source has not failed. If the journal was readable earlier, the error goes into `problems`
    /// instead, because the administrator relies on the alerts from the journal.
    fn fault_report(&self) -> serde_json::Value {
        let collected = self.0.borrow();
        let problem = collected.problems.get(&Stream::Kernel);
        let now = now_us() / MICROS_PER_SECOND;
        let faults = collected.faults.current(now);
        let recurring = collected.recurring.current(now);
        match problem {
            Some(problem) if collected.has_kernel_log => {
                let mut facts = json!(Kernel { faults, recurring, unavailable: None });
                facts["problems"] = json!([problem]);
                facts
            }
            _ => json!(Kernel { faults, recurring, unavailable: problem.cloned() }),
        }
    }

    /// Records that the journal has delivered the first entry of a stream.
    fn set_readable(&self, stream: Stream) {
        self.set_problem(stream, None);
        self.change_quietly(|collected| collected.has_kernel_log |= stream == Stream::Kernel);
    }

    /// Checks whether a line of the kernel reports a fault, or else repeats a message of Lustre.
    fn examine(&self, line: &Line, priority: u8) {
        let at = line.time_us / MICROS_PER_SECOND;
        if let Some(fault) = Fault::of(&line.text, priority) {
            self.change_quietly(|collected| collected.faults.add(fault, at));
        } else if let Some(kind) = MessageKind::of(&line.text, priority) {
            self.change_quietly(|collected| collected.recurring.add(kind, at));
        }
    }

    fn add_fault_if_permanent(&self, fault: Fault, time_us: u64) {
        let at = time_us / MICROS_PER_SECOND;
        self.change_quietly(|collected| collected.faults.add_if_permanent(fault, at));
    }

    fn forget_faults(&self) {
        self.change_quietly(|collected| {
            collected.faults = Faults::default();
            collected.recurring = RecurringMessages::default();
        });
    }

    /// Does not wake the clients that wait for lines.
    fn change_quietly(&self, change: impl FnOnce(&mut Collected)) {
        self.0.send_if_modified(|collected| {
            change(collected);
            false
        });
    }

    fn add(&self, stream: Stream, line: Line) {
        self.0.send_if_modified(|collected| collected.buffer.add(stream, line));
    }

    /// Sets or clears the reason why a stream is unavailable. A problem is logged once.
    fn set_problem(&self, stream: Stream, problem: Option<String>) {
        self.0.send_if_modified(|collected| {
            if let (None, Some(problem)) = (collected.problems.remove(&stream), &problem) {
                tracing::warn!("{problem}");
            }
            collected.problems.extend(problem.map(|problem| (stream, problem)));
            false
        });
    }
}

fn now_us() -> u64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
}
