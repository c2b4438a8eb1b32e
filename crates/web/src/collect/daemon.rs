//! Follows an HSM daemon: its status and its failed requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_hsm_core::ops::Status;

use super::{AGAIN, Connection, State, next_status};
use crate::events::{Event, Part};
use crate::site::Contact;
use crate::site::daemon::Daemon;
use crate::time::seconds;

/// Between two questions: the status of a busy daemon is always another one.
const PAUSE: Duration = Duration::from_millis(700);

pub async fn follow(at: String, mut connection: Connection, state: Arc<State>) {
    let mut known = Daemon::default();
    let mut revision = 0;
    loop {
        let lost = |error: io::Error| Daemon { contact: Contact::Lost(error.to_string()), ..known.clone() };
        let next = ask(&mut connection, &known, &mut revision).await.unwrap_or_else(lost);
        if let (Some(before), Some(status)) = (&known.status, &next.status) {
            state.tell(events_of_movers(before, status));
        }
        state.change_figures(|site| site.daemons.insert(at.clone(), next.clone()));
        known = next;
        tokio::time::sleep(if known.contact == Contact::Answers { PAUSE } else { AGAIN }).await;
    }
}

async fn ask(connection: &mut Connection, known: &Daemon, revision: &mut u32) -> io::Result<Daemon> {
    let status: Arc<Status> = next_status(connection, "hsm", revision).await?;
    // The list may be long: it is fetched when its counts change, and else twice a minute.
    let mark = |status: &Status| (status.dead_letters, status.counters.retried, seconds(status.now) / 30);
    let failed = match &known.status {
        Some(before) if mark(before) == mark(&status) => known.failed.clone(),
        _ => connection.get("/api/v1/hsm/dead-letters").await?,
    };
    Ok(Daemon { contact: Contact::Answers, status: Some(status), failed })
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
            Event::new(seconds(status.now), Part::Hsm, id, now, format!("mover of {}", status.fsname))
        })
        .collect()
}
