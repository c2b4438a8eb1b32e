//! Sends notifications (`notify` in the configuration). The notifier polls the manager like any client.

use std::time::Duration;

use coordinatool_ha_api::events::{Event, EventKind};
use coordinatool_ha_model::notices::ClusterWatch;
use coordinatool_notify::{Origin, Receiver};
use coordinatool_system::clock::Clock;

use super::handle::{EventFilter, Manager, Stopping};

/// The minimum time between two polls of the manager.
const MIN_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum time between two polls. Alerts can appear and clear without a commit.
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A receiver, with the failovers and the planned work that have been followed for it.
struct ClusterReceiver {
    receiver: Receiver,
    watch: ClusterWatch,
}

/// Sends notifications for as long as the manager runs.
pub(crate) async fn run(manager: Manager) {
    // The loop ends only when the manager stops.
    let Err(Stopping) = notify_until_stopped(manager).await;
}

/// Passes the alerts and new events to each configured receiver, until the manager stops. Events from before
/// this call are not sent. The receivers are updated after each reload.
async fn notify_until_stopped(manager: Manager) -> Result<!, Stopping> {
    let clock = Clock::new();
    let mut changes = manager.changes();
    let (_old_events, mut events_seen) = manager.events(events_after(0)).await?;
    let mut receivers = configured_receivers(&manager, Vec::new(), events_seen, clock).await?;

    loop {
        let (events, events_recorded) = manager.events(events_after(events_seen)).await?;
        if events.iter().any(|event| event.kind() == EventKind::Reload) {
            receivers = configured_receivers(&manager, receivers, events_seen, clock).await?;
        }
        events_seen = events_recorded;

        // Without receivers, only wait for the state to change. A reload that adds a receiver also changes
        // the state.
        if receivers.is_empty() {
            changes.changed().await.map_err(|_| Stopping)?;
            tokio::time::sleep(MIN_POLL_INTERVAL).await;
            continue;
        }

        let snapshot = manager.detailed_status().await?;
        let explicit_topics = manager.versions()?.explicit_topics();
        for ClusterReceiver { receiver, watch } in &mut receivers {
            let topics = explicit_topics.of(receiver.configuration());
            receiver
                .poll(clock.now(), |queue, now| watch.poll(queue, now, &snapshot.status, &events, &topics))
                .await;
        }

        // Poll again when the state changes. Also poll after a timeout, because alerts can appear and clear
        // while the state stays the same.
        tokio::time::sleep(MIN_POLL_INTERVAL).await;
        let _ = tokio::time::timeout(MAX_POLL_INTERVAL - MIN_POLL_INTERVAL, changes.changed()).await;
    }
}

/// Selects the events after the first `count` that this manager has recorded.
fn events_after(count: u64) -> EventFilter {
    EventFilter { after: Some(count), limit: usize::MAX, ..EventFilter::default() }
}

/// Returns the receivers of the active configuration. Unchanged receivers keep their record of the
/// notifications already sent. A new receiver replays the history, to find the planned work that is in
/// progress. The replay ends with the event that brought the event counter to `events_seen`.
async fn configured_receivers(
    manager: &Manager,
    mut old: Vec<ClusterReceiver>,
    events_seen: u64,
    clock: Clock,
) -> Result<Vec<ClusterReceiver>, Stopping> {
    let config = manager.config().await?;
    let mut receivers = Vec::new();
    for configuration in &config.notify {
        if let Some(index) = old.iter().position(|old| old.receiver.configuration() == configuration) {
            receivers.push(old.swap_remove(index));
            continue;
        }

        let history = history_until(manager, events_seen).await?;
        let snapshot = manager.detailed_status().await?;
        let mut watch = ClusterWatch::default();
        watch.replay_history(clock.now(), &snapshot.status, &history);
        let receiver = Receiver::new(configuration.clone(), Origin::ha_manager());
        receivers.push(ClusterReceiver { receiver, watch });
    }
    Ok(receivers)
}

/// Returns the stored events of earlier managers, followed by the first `count` events that this manager has
/// recorded.
async fn history_until(manager: &Manager, count: u64) -> Result<Vec<Event>, Stopping> {
    let all = EventFilter { since: Some(i64::MIN), limit: usize::MAX, ..EventFilter::default() };
    let (mut history, recorded) = manager.events(all).await?;

    let newer = usize::try_from(recorded.saturating_sub(count)).unwrap_or(usize::MAX);
    history.truncate(history.len().saturating_sub(newer));
    Ok(history)
}
