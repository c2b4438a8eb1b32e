//! Polls an HA manager for its status and events, and starts polling the observers on its hosts.

use std::io;
use std::time::Duration;

use coordinatool_ha_api::events::{DetailedEvent, EVENTS};

use super::observer::Observers;
use super::{Connection, RETRY_DELAY, next_status};
use crate::config::{HostPort, OBSERVER_PORT};
use crate::site::ConnectionState;
use crate::site::manager::Manager;

/// Delay between polls, which limits the load on the manager during a failover.
const POLL_DELAY: Duration = Duration::from_millis(200);

pub(crate) async fn poll_forever(at: String, mut connection: Connection, observers: Observers) {
    let mut known = Manager::default();
    let mut revision = 0;
    loop {
        let next = match poll_once(&mut connection, &known, &mut revision).await {
            Ok(next) => next,
            Err(error) => Manager { connection: ConnectionState::Lost(error.to_string()), ..known.clone() },
        };

        // Publish the manager's state only if it has changed, because publishing refreshes all open pages.
        if has_changed(&known, &next) {
            observe_hosts(&next, &observers);
            observers.state.change(|site| site.managers.insert(at.clone(), next.clone()));
        }
        known = next;

        // After a failure, another manager may be the leader. Pause only when all of them have been tried.
        let mut delay = POLL_DELAY;
        if known.connection != ConnectionState::Responding && !connection.try_next() {
            delay = RETRY_DELAY;
        }
        tokio::time::sleep(delay).await;
    }
}

fn has_changed(before: &Manager, now: &Manager) -> bool {
    before.connection != now.connection
        || before.status != now.status
        || before.events.last() != now.events.last()
}

/// Starts polling the observers on the manager's hosts, at the addresses of their agents.
fn observe_hosts(manager: &Manager, observers: &Observers) {
    for host in manager.status.iter().flat_map(|status| &status.hosts) {
        if let Ok(agent) = HostPort::parse(&host.address, 0) {
            observers.add(host.id.as_str(), HostPort { port: OBSERVER_PORT, ..agent });
        }
    }
}

async fn poll_once(connection: &mut Connection, known: &Manager, revision: &mut u32) -> io::Result<Manager> {
    let status = next_status(connection, "ha", revision).await?;
    // After a lost connection, a different manager with a different event history may respond, so reload all
    // events.
    let mut events = if known.connection == ConnectionState::Responding {
        known.events.clone()
    } else {
        Default::default()
    };
    let since = events.last().map_or(0, |event| event.at);
    let new: Vec<DetailedEvent> = connection.get(&format!("/api/v1/ha/events?since={since}")).await?;
    if !new.is_empty() {
        let too_many = (events.len() + new.len()).saturating_sub(EVENTS);
        events = events.iter().chain(&new).skip(too_many).cloned().collect();
    }
    Ok(Manager { connection: ConnectionState::Responding, status: Some(status), events })
}
