//! Long-polls each observer for log lines. It uses its own connections, and one thread stores the lines, so
//! that a log storm does not delay the metrics.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_observer_api::logs::{Line, LogPage, MICROS_PER_SECOND, PATH, Severity};
use tokio::sync::mpsc::{Sender, channel};

use super::{Connection, SharedState};
use crate::logs::Update;
use crate::time::now;
use crate::url::Url;

/// The pause after a poll and after a write. It also limits how often an open Logs page is refreshed.
const PAUSE: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// When this many updates are not stored yet, polling waits.
const MAX_QUEUED_UPDATES: usize = 64;
/// An observer sends at most 500 lines of 1 KiB, and JSON needs up to six characters per byte.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The tolerated error of a server's clock. It is longer than the request timeout, so that a slow response is
/// not mistaken for a wrong clock.
const MAX_CLOCK_ERROR_SECONDS: u64 = 10;

fn update_of(page: LogPage, server: String, now: u64) -> Update {
    let LogPage { mut lines, mut problems, missed, now_us, .. } = page;
    if missed > 0
        && let Some(first) = lines.first()
    {
        lines.push(Line {
            time_us: first.time_us.saturating_sub(1),
            source: "kernel".to_owned(),
            severity: Severity::Warning,
            text: format!("Lines that the observer discarded before the web UI could fetch them: {missed}"),
        });
    }

    if now.abs_diff(now_us / MICROS_PER_SECOND) > MAX_CLOCK_ERROR_SECONDS {
        problems.push(format!(
            "the clock differs from the web UI's by more than {MAX_CLOCK_ERROR_SECONDS} s, so lines \
             appear at the wrong time"
        ));
    }
    Update { server, lines, problems }
}

/// Starts the thread that stores the updates.
pub(crate) fn start_writer(state: Arc<SharedState>) -> io::Result<Sender<Update>> {
    let (sender, mut receiver) = channel(MAX_QUEUED_UPDATES);
    std::thread::Builder::new().name("logs".into()).spawn(move || {
        let mut updates = Vec::new();
        while receiver.blocking_recv_many(&mut updates, MAX_QUEUED_UPDATES) > 0 {
            let error = state.logs.add(&updates).err();
            updates.clear();
            // Pause for longer after an error, because each further attempt rewrites the whole file.
            let pause = if error.is_some() { RETRY_DELAY } else { PAUSE };
            state.set_internal_problem("logs", error.map(|error| format!("cannot save the logs: {error}")));
            std::thread::sleep(pause);
        }
    })?;
    Ok(sender)
}

pub(crate) async fn poll_forever(server: String, mut connection: Connection, writer: Sender<Update>) {
    let mut cursor = String::new();
    let mut problems = Vec::new();
    loop {
        let (update, pause) = match poll_once(&mut connection, &cursor).await {
            Ok(response) => {
                cursor.clone_from(&response.cursor);
                (update_of(response, server.clone(), now()), PAUSE)
            }
            Err(error) => {
                let problems = vec![format!("cannot fetch new lines: {error}")];
                (Update { server: server.clone(), lines: Vec::new(), problems }, RETRY_DELAY)
            }
        };
        if !update.lines.is_empty() || update.problems != problems {
            problems.clone_from(&update.problems);
            if writer.send(update).await.is_err() {
                return;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

async fn poll_once(connection: &mut Connection, cursor: &str) -> io::Result<LogPage> {
    // Before the first poll, check that the observer serves logs. Its response for `/` lists the paths that
    // it serves.
    if cursor.is_empty() && !String::from_utf8_lossy(&connection.fetch("/").await?).contains(PATH) {
        return Err(io::Error::other("this version of the observer does not serve logs; upgrade it"));
    }
    let body = connection.fetch(&Url::new(PATH).with("after", cursor).to_string()).await?;
    if body.len() > MAX_RESPONSE_BYTES {
        return Err(io::Error::other(format!("the response is longer than {MAX_RESPONSE_BYTES} bytes")));
    }
    Ok(serde_json::from_slice(&body)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_and_wrong_clocks_are_reported() {
        let update = |missed, now| {
            let lines = vec![Line::default()];
            let page = LogPage { lines, cursor: String::new(), missed, now_us: 0, problems: Vec::new() };
            update_of(page, "oss1".into(), now)
        };
        assert_eq!((update(0, 3).lines.len(), update(0, 3).problems.len()), (1, 0));
        assert!(update(42, 3).lines[1].text.ends_with(": 42"));
        assert!(update(0, 60).problems[0].starts_with("the clock differs"));
    }
}
