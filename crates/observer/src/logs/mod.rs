//! Follows the systemd journal, and keeps its latest relevant lines for `/api/v1/logs`.
//!
//! The kernel's messages also come from the journal. Unlike `/dev/kmsg`, it needs no `CAP_SYSLOG`, has
//! wall-clock times, and can still have the lines from before a crash.

mod buffer;
pub mod entry;
mod journal;
mod limiter;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use tokio::sync::watch;

use self::buffer::Buffer;
pub use self::buffer::Cursor;
use self::entry::{Line, Stream};

pub const PATH: &str = "/api/v1/logs";
/// How long a request with a cursor waits for new lines. The web UI gives up after 8 s.
const MAX_WAIT: Duration = Duration::from_secs(5);

/// A handle to the collected lines.
#[derive(Debug, Clone)]
pub struct Logs(watch::Sender<Collected>);

#[derive(Debug)]
struct Collected {
    buffer: Buffer,
    problems: BTreeMap<Stream, String>,
}

#[derive(Serialize)]
struct Response<'a> {
    lines: Vec<&'a Line>,
    cursor: String,
    missed: u64,
    now_us: u64,
    problems: Vec<&'a String>,
}

impl Logs {
    /// Starts following the journal under the directory `root`.
    pub fn start(root: &Path) -> Self {
        let collected = Collected { buffer: Buffer::new(now_us()), problems: BTreeMap::new() };
        let logs = Self(watch::Sender::new(collected));
        for stream in [Stream::Kernel, Stream::Daemons] {
            tokio::spawn(journal::follow_forever(stream, root.to_owned(), logs.clone()));
        }
        logs
    }

    /// Returns the lines after `cursor` as JSON. It waits for the next line, so that the last messages of a
    /// crashing server still leave it.
    pub async fn json_after(&self, cursor: Option<Cursor>) -> String {
        let mut changes = self.0.subscribe();
        let has_news = changes.wait_for(|collected| Some(collected.buffer.end()) != cursor);
        // After the timeout, the response has no lines.
        drop(tokio::time::timeout(MAX_WAIT, has_news).await);
        self.0.send_if_modified(|collected| collected.buffer.report_dropped(now_us()));
        let collected = self.0.borrow();
        let batch = collected.buffer.after(cursor);
        let response = Response {
            lines: batch.lines,
            cursor: batch.cursor.to_string(),
            missed: batch.missed,
            now_us: now_us(),
            problems: collected.problems.values().collect(),
        };
        serde_json::to_string(&response).unwrap_or_default()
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
