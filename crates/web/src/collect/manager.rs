//! Follows an HA manager: its status, its events, and the observers of its hosts.

use std::io;
use std::time::Duration;

use coordinatool_ha_model::state::Event;
use coordinatool_ha_model::state::record::EVENTS;

use super::observer::Observers;
use super::{AGAIN, Connection, next_status};
use crate::config::{HostPort, OBSERVER_PORT};
use crate::site::Contact;
use crate::site::manager::Manager;

/// Between two questions: in a failover the manager has better things to do.
const PAUSE: Duration = Duration::from_millis(200);

pub async fn follow(at: String, mut connection: Connection, observers: Observers) {
    let mut known = Manager::default();
    let mut revision = 0;
    loop {
        let lost = |error: io::Error| Manager { contact: Contact::Lost(error.to_string()), ..known.clone() };
        let next = ask(&mut connection, &known, &mut revision).await.unwrap_or_else(lost);
        if (&next.contact, &next.status, next.events.last())
            != (&known.contact, &known.status, known.events.last())
        {
            for host in next.status.iter().flat_map(|status| &status.hosts) {
                if let Ok(agent) = HostPort::parse(&host.address, 0) {
                    observers.add(host.id.as_str(), HostPort { port: OBSERVER_PORT, ..agent });
                }
            }
            observers.state.change(|site| site.managers.insert(at.clone(), next.clone()));
        }
        known = next;
        tokio::time::sleep(if known.contact == Contact::Answers || connection.try_next() {
            PAUSE
        } else {
            AGAIN
        })
        .await;
    }
}

async fn ask(connection: &mut Connection, known: &Manager, revision: &mut u32) -> io::Result<Manager> {
    let status = next_status(connection, "ha", revision).await?;
    // After a break it may be another manager, with another history.
    let mut events =
        if known.contact == Contact::Answers { known.events.clone() } else { Default::default() };
    let since = events.last().map_or(0, |event| event.at);
    let new: Vec<Event> = connection.get(&format!("/api/v1/ha/events?since={since}")).await?;
    if !new.is_empty() {
        let too_many = (events.len() + new.len()).saturating_sub(EVENTS);
        events = events.iter().chain(&new).skip(too_many).cloned().collect();
    }
    Ok(Manager { contact: Contact::Answers, status: Some(status), events })
}
