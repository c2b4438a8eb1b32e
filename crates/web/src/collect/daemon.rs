//! Polls the active HSM daemon of a file system for its status and its failed requests.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_core::ops::Status;

use super::{Connection, RETRY_DELAY, State, next_status};
use crate::config::HostPort;
use crate::events::{Event, Subsystem};
use crate::site::ConnectionState;
use crate::site::daemon::Daemon;
use crate::time::seconds;

/// Delay between polls. The status of a busy daemon changes constantly, so long polling alone would never
/// wait.
const POLL_DELAY: Duration = Duration::from_millis(700);
/// For this long after a failure, the daemons of a failover group are polled quickly and no alert is raised.
const TAKEOVER_GRACE: Duration = Duration::from_secs(6);
const TAKEOVER_POLL_DELAY: Duration = Duration::from_millis(200);

pub async fn poll_forever(at: String, mut connection: Connection, state: Arc<State>) {
    let mut known = Daemon::default();
    let mut revision = 0;
    let mut outage = None;
    loop {
        let next = match poll_once(&mut connection, &known, &mut revision).await {
            Ok(next) => {
                outage = None;
                next
            }
            Err(error) if connection.has_standbys() => {
                let Outage { started, errors } = outage.get_or_insert_with(Outage::new);
                let address = connection.to();
                errors.insert(address.clone(), format!("{address}: {error}"));
                connection.try_next();
                if started.elapsed() < TAKEOVER_GRACE || !errors.contains_key(connection.to()) {
                    tokio::time::sleep(TAKEOVER_POLL_DELAY).await;
                    continue;
                }
                let errors: Vec<&str> = errors.values().map(String::as_str).collect();
                Daemon { contact: ConnectionState::Lost(errors.join("; ")), ..known.clone() }
            }
            Err(error) => Daemon { contact: ConnectionState::Lost(error.to_string()), ..known.clone() },
        };
        if let (Some(before), Some(status)) = (&known.status, &next.status) {
            state.add_events(
                events_of_movers(before, status).into_iter().chain(takeover_event(before, status)),
            );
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

/// A time during which no daemon of a failover group has returned the status.
struct Outage {
    started: Instant,
    /// The latest error of each daemon.
    errors: BTreeMap<HostPort, String>,
}

impl Outage {
    fn new() -> Self {
        Self { started: Instant::now(), errors: BTreeMap::new() }
    }
}

fn takeover_event(before: &Status, status: &Status) -> Option<Event> {
    let old = &before.failover.as_ref()?.name;
    let new = &status.failover.as_ref()?.name;
    let text = format!("{new} is the active daemon instead of {old}");
    (old != new).then(|| Event::new(seconds(status.now), Subsystem::Hsm, &status.fsname, "takeover", text))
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
