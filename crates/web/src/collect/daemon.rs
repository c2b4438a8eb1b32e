//! Polls an HSM daemon for its status and its failed requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_hsm_core::ops::Status;

use super::{Connection, RETRY_DELAY, State, next_status};
use crate::events::{Event, Subsystem};
use crate::site::ConnectionState;
use crate::site::daemon::Daemon;
use crate::time::seconds;

/// Delay between polls. The status of a busy daemon changes constantly, so long polling alone would never
/// wait.
const POLL_DELAY: Duration = Duration::from_millis(700);

pub async fn poll_forever(at: String, mut connection: Connection, state: Arc<State>) {
    let mut known = Daemon::default();
    let mut revision = 0;
    loop {
        let lost =
            |error: io::Error| Daemon { contact: ConnectionState::Lost(error.to_string()), ..known.clone() };
        let next = poll_once(&mut connection, &known, &mut revision).await.unwrap_or_else(lost);
        if let (Some(before), Some(status)) = (&known.status, &next.status) {
            state.add_events(events_of_movers(before, status));
        }
        state.change_metrics(|site| site.daemons.insert(at.clone(), next.clone()));
        known = next;
        tokio::time::sleep(if known.contact == ConnectionState::Responding {
            POLL_DELAY
        } else {
            RETRY_DELAY
        })
        .await;
    }
}

async fn poll_once(connection: &mut Connection, known: &Daemon, revision: &mut u32) -> io::Result<Daemon> {
    let status: Arc<Status> = next_status(connection, "hsm", revision).await?;
    // The list of failed requests can be long. Fetch it only when the counters change, and otherwise every 30
    // seconds.
    let mark = |status: &Status| (status.dead_letters, status.counters.retried, seconds(status.now) / 30);
    let failed = match &known.status {
        Some(before) if mark(before) == mark(&status) => known.failed.clone(),
        _ => connection.get("/api/v1/hsm/dead-letters").await?,
    };
    Ok(Daemon { contact: ConnectionState::Responding, status: Some(status), failed })
}

fn events_of_movers(before: &Status, status: &Status) -> Vec<Event> {
    let mut states = BTreeMap::new();
    for (when, status) in [before, status].into_iter().enumerate() {
        for mover in status.movers.iter().filter(|mover| mover.is_mover) {
            states.entry(&mover.id).or_insert(["gone"; 2])[when] = match mover.state() {
                lasting @ ("away" | "quarantined" | "drained") => lasting,
                _ => "ready",
            };
        }
    }
    let changed = states.into_iter().filter(|(_, [before, now])| before != now);
    changed
        .map(|(id, [_, now])| {
            Event::new(seconds(status.now), Subsystem::Hsm, id, now, format!("mover of {}", status.fsname))
        })
        .collect()
}
