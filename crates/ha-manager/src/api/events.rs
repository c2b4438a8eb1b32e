//! `/api/v1/ha/events`: the event history, as a list and as a stream.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use coordinatool_ha_api::events::EVENTS;
use coordinatool_http::envelope::{Problem, success};
use serde::Deserialize;

use super::Context;
use crate::handle::EventFilter;

/// The query parameters that filter events.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    object: Option<String>,
    since: Option<i64>,
    limit: Option<usize>,
}

impl EventsQuery {
    fn filter(self) -> EventFilter {
        EventFilter {
            since: self.since,
            object: self.object,
            after: None,
            limit: self.limit.unwrap_or(EVENTS),
        }
    }
}

/// `GET /api/v1/ha/events?object=&since=&limit=`: oldest first; `since` in nanoseconds since the epoch.
pub(super) async fn list(
    State(context): State<Context>,
    Query(query): Query<EventsQuery>,
) -> Result<Response, Problem> {
    Ok(success(StatusCode::OK, context.manager.detailed_events(query.filter()).await?.0))
}

/// `GET /api/v1/ha/events/stream`: sends the matching events as server-sent events, followed by new events as
/// they occur.
pub(super) async fn stream(State(context): State<Context>, Query(query): Query<EventsQuery>) -> Response {
    let mut filter = query.filter();
    let manager = context.manager;
    context.followers.answer(|follower| async move {
        let mut changes = manager.changes();
        loop {
            // This fails only if the manager is stopping.
            let Ok((events, event_counter)) = manager.detailed_events(filter.clone()).await else { return };

            // From now on, send every new event. The counter identifies those, because the clock can go back.
            filter.after = Some(event_counter);
            filter.since = None;
            filter.limit = usize::MAX;

            for event in &events {
                let is_client_connected = follower.send_event(event).await;
                if !is_client_connected {
                    return;
                }
            }

            // Wait for the next change of the state, unless the manager stops or the client disconnects.
            tokio::select! {
                changed = changes.changed() => if changed.is_err() { return },
                () = follower.disconnected() => return,
            }
        }
    })
}
