//! Polls the active HSM daemon of a file system for its status and its failed requests.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_api::ApiStatus;

use super::{Connection, RETRY_DELAY, SharedState, next_status};
use crate::config::HostPort;
use crate::events::{Event, Subsystem};
use crate::site::ConnectionState;
use crate::site::daemon::Daemon;
use crate::time::seconds;

/// Delay between polls. The status of a busy daemon changes constantly, so each long poll returns at once.
/// Without this delay, there would be no pause between polls.
const POLL_DELAY: Duration = Duration::from_millis(700);
/// For this long after a failure, the daemons of a failover group are polled quickly and no alert is raised.
const TAKEOVER_GRACE: Duration = Duration::from_secs(6);
const TAKEOVER_POLL_DELAY: Duration = Duration::from_millis(200);
const FAILED_LIST_PERIOD_SECONDS: u64 = 30;

/// Keeps the daemon's entry in the site current, and records events for changes of movers and for takeovers.
/// `at` is the key of that entry. The key stays the same if another daemon of the failover group takes over.
///
/// A single daemon counts as lost at the first error. A group counts as lost only after `TAKEOVER_GRACE`, and
/// when each of its daemons has failed.
pub(crate) async fn poll_forever(at: String, mut connection: Connection, state: Arc<SharedState>) {
    let mut previous = Daemon::default();
    let mut revision = 0;
    let mut outage = None;
    loop {
        let next = match poll_once(&mut connection, &previous, &mut revision).await {
            Ok(next) => {
                outage = None;
                next
            }
            Err(error) if !connection.has_standbys() => previous.lost(error.to_string()),
            // The address may belong to a standby, or a takeover may be in progress. Try the next daemon.
            Err(error) => {
                let outage = outage.get_or_insert_with(Outage::new);
                outage.record(connection.to(), &error);
                connection.try_next();
                if outage.may_be_takeover(connection.to()) {
                    tokio::time::sleep(TAKEOVER_POLL_DELAY).await;
                    continue;
                }
                previous.lost(outage.describe())
            }
        };

        if let (Some(before), Some(status)) = (&previous.status, &next.status) {
            let events = events_of_movers(before, status).into_iter().chain(takeover_event(before, status));
            state.add_events(events);
        }
        state.change_metrics(|site| site.daemons.insert(at.clone(), next.clone()));
        previous = next;

        let delay = if previous.connection == ConnectionState::Responding { POLL_DELAY } else { RETRY_DELAY };
        tokio::time::sleep(delay).await;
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

    fn record(&mut self, address: &HostPort, error: &io::Error) {
        self.errors.insert(address.clone(), format!("{address}: {error}"));
    }

    /// Returns true until the grace time is over and every daemon has failed. `next` is the address of the
    /// daemon that will be polled next.
    fn may_be_takeover(&self, next: &HostPort) -> bool {
        self.started.elapsed() < TAKEOVER_GRACE || !self.errors.contains_key(next)
    }

    fn describe(&self) -> String {
        self.errors.values().map(String::as_str).collect::<Vec<_>>().join("; ")
    }
}

fn takeover_event(before: &ApiStatus, status: &ApiStatus) -> Option<Event> {
    let old = &before.failover.as_ref()?.name;
    let new = &status.failover.as_ref()?.name;
    if old == new {
        return None;
    }
    let text = format!("{new} is the active daemon instead of {old}");
    Some(Event::new(seconds(status.now), Subsystem::Hsm, &status.fsname, "takeover", text))
}

async fn poll_once(connection: &mut Connection, known: &Daemon, revision: &mut u32) -> io::Result<Daemon> {
    let status: Arc<ApiStatus> = next_status(connection, "hsm", revision).await?;
    let failed = match &known.status {
        Some(before) if !should_fetch_failed_requests(before, &status) => known.failed.clone(),
        _ => connection.get("/api/v1/hsm/dead-letters").await?,
    };
    Ok(known.responding(status, failed))
}

/// The list of failed requests can be long, so it is fetched only periodically and when its counters change.
fn should_fetch_failed_requests(before: &ApiStatus, status: &ApiStatus) -> bool {
    before.dead_letters != status.dead_letters
        || before.counters.retried != status.counters.retried
        || seconds(before.now) / FAILED_LIST_PERIOD_SECONDS
            != seconds(status.now) / FAILED_LIST_PERIOD_SECONDS
}

/// Returns an event for each mover that has appeared, disappeared or changed its state.
fn events_of_movers(before: &ApiStatus, status: &ApiStatus) -> Vec<Event> {
    let old_states = mover_states(before);
    let new_states = mover_states(status);
    let ids: BTreeSet<_> = old_states.keys().chain(new_states.keys()).collect();

    let mut events = Vec::new();
    for id in ids {
        if old_states.get(id) != new_states.get(id) {
            let state = new_states.get(id).unwrap_or(&"gone");
            let text = format!("mover of {}", status.fsname);
            events.push(Event::new(seconds(status.now), Subsystem::Hsm, id, state, text));
        }
    }
    events
}

/// Returns the state of each mover, by id. Any state other than `away`, `quarantined` and `drained` is
/// returned as `ready`.
fn mover_states(status: &ApiStatus) -> BTreeMap<&str, &str> {
    let movers = status.movers.iter().filter(|mover| mover.is_mover);
    movers
        .map(|mover| match mover.state() {
            lasting @ ("away" | "quarantined" | "drained") => (mover.id.as_str(), lasting),
            _ => (mover.id.as_str(), "ready"),
        })
        .collect()
}
