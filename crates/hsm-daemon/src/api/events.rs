//! `GET /api/v1/hsm/events`: a stream of server-sent events.
//!
//! The coordinator emits request and mover events while there is a subscriber. Alert events come from polling
//! the status, once for all subscribers. Past events are not replayed; clients use `history` and `status`
//! instead. An event may be sent before the change that it describes is durable.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use axum::extract::{Query, State};
use coordinatool_alert::AlertId;
use coordinatool_base::time::Wall;
use coordinatool_hsm_api::alert::StartTimes;
use coordinatool_hsm_api::{ApiAlert, ApiEvent, EventKind, FidText, HsmAlert};
use coordinatool_hsm_core::feed::FeedEvent;
use coordinatool_http::envelope::Problem;
use coordinatool_http::stream::{Follower, Followers};
use coordinatool_system::clock::Clock;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};

use super::{ApiResult, Context, invalid};
use crate::api::status;

/// Interval between alert checks while there is a subscriber.
const ALERT_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between alert checks without a subscriber. The start time of an alert can be late by this much.
/// The interval is long, because a check counts all requests.
const IDLE_ALERT_POLL_INTERVAL: Duration = Duration::from_secs(60);

/// The subscribers of the event stream, and the current alerts.
#[derive(Debug, Default)]
pub struct EventSubscribers {
    followers: Followers,
    alerts: watch::Sender<AlertCheck>,
    start_times: Mutex<StartTimes>,
}

/// The result of the latest check of the alerts.
#[derive(Debug, Clone, Default)]
struct AlertCheck {
    /// Nanoseconds since the epoch.
    checked_at: i64,
    active: Vec<ApiAlert>,
}

impl EventSubscribers {
    /// Gives each of the current alerts the time at which it was first seen.
    pub(super) fn assign_start_times(&self, alerts: &mut [HsmAlert], now: Wall) {
        self.start_times.lock().assign(alerts, now.0 / 1_000_000);
    }
}

/// Periodically checks the alerts, and publishes them to the subscribers. Runs until the daemon stops.
pub async fn watch_alerts(context: Context) {
    let mut checked_at = Instant::now();
    loop {
        tokio::time::sleep(ALERT_POLL_INTERVAL).await;
        let has_subscriber = context.follow.alerts.receiver_count() > 0;
        if !has_subscriber && checked_at.elapsed() < IDLE_ALERT_POLL_INTERVAL {
            continue;
        }

        checked_at = Instant::now();
        if let Ok(status) = status::gather(&context).await {
            context.follow.alerts.send_replace(AlertCheck { checked_at: status.now, active: status.alerts });
        }
    }
}

/// Query parameters that filter the events.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EventParameters {
    kind: Option<String>,
    fid: Option<String>,
    mover: Option<String>,
    failed: bool,
}

/// The parsed form of the query parameters.
#[derive(Debug, Default)]
struct Filter {
    kinds: Vec<EventKind>,
    fid: Option<FidText>,
    mover: Option<String>,
    failed: bool,
}

impl EventParameters {
    fn filter(self) -> Result<Filter, Problem> {
        let mut kinds = Vec::new();
        for name in self.kind.iter().flat_map(|kinds| kinds.split(',')) {
            let Some((_, kind)) = EventKind::ALL.iter().find(|(known, _)| *known == name) else {
                return Err(invalid(format!(
                    "kind: invalid value {name:?}; expected request, mover or alert"
                )));
            };
            kinds.push(*kind);
        }

        let fid = self.fid.map(|fid| fid.parse()).transpose().map_err(invalid)?;
        Ok(Filter { kinds, fid, mover: self.mover, failed: self.failed })
    }
}

impl Filter {
    fn wants(&self, event: &ApiEvent) -> bool {
        // The `fid` and `failed` filters only match request events.
        let of_requests = self.fid.is_some() || self.failed;
        (self.kinds.is_empty() || self.kinds.contains(&event.kind))
            && (!of_requests || event.kind == EventKind::Request)
            && self.fid.is_none_or(|fid| event.fid == Some(fid))
            && self.mover.as_ref().is_none_or(|mover| event.mover.as_ref() == Some(mover))
            && (!self.failed || event.status.is_some_and(|status| status != 0))
    }
}

/// The alerts that a subscriber has been sent, by id.
#[derive(Debug, Default)]
struct SentAlerts(BTreeMap<AlertId, ApiAlert>);

impl SentAlerts {
    /// Replaces the known alerts, and returns an event for each alert that was cleared or raised.
    fn update(&mut self, at: i64, alerts: &[ApiAlert]) -> Vec<ApiEvent> {
        let current: BTreeMap<_, _> =
            alerts.iter().map(|alert| (alert.common.id.clone(), alert.clone())).collect();

        let cleared = self.0.values().filter(|alert| !current.contains_key(&alert.common.id));
        let mut events: Vec<ApiEvent> = cleared.map(|alert| ApiEvent::of_alert(at, alert, false)).collect();
        let raised = alerts.iter().filter(|alert| !self.0.contains_key(&alert.common.id));
        events.extend(raised.map(|alert| ApiEvent::of_alert(at, alert, true)));

        self.0 = current;
        events
    }
}

/// `GET /api/v1/hsm/events?kind=&fid=&mover=&failed=`: streams the active alerts, followed by new events.
pub async fn events(State(context): State<Context>, Query(parameters): Query<EventParameters>) -> ApiResult {
    let filter = parameters.filter()?;
    let core_events = context.core.with(|shell| shell.follow()).await?;
    let alerts = context.follow.alerts.subscribe();

    let follow = context.follow.clone();
    Ok(follow.followers.answer(|follower| async move {
        let subscription = Subscription { follower, filter, sent_alerts: SentAlerts::default() };
        // The stream ends when the subscriber disconnects, or after a final event that gives the reason. The
        // result needs no handling.
        let _ = subscription.stream(&context, core_events, alerts).await;
    }))
}

/// One client of the event stream.
struct Subscription {
    follower: Follower,
    filter: Filter,
    sent_alerts: SentAlerts,
}

/// The stream has ended.
struct StreamEnded;

impl Subscription {
    /// Sends the active alerts, and then each new event and alert change that matches the filter. The
    /// stream ends when the client disconnects, when it reads so slowly that it misses
    /// events, or when the daemon stops.
    async fn stream(
        mut self,
        context: &Context,
        mut core_events: broadcast::Receiver<FeedEvent>,
        mut alerts: watch::Receiver<AlertCheck>,
    ) -> Result<!, StreamEnded> {
        // Query the status directly, because the alerts published for other subscribers may be stale.
        if let Ok(status) = status::gather(context).await {
            self.send_alert_changes(status.now, &status.alerts).await?;
        }

        loop {
            tokio::select! {
                received = core_events.recv() => match received {
                    Ok(event) => self.send(&ApiEvent::from(&event)).await?,
                    Err(error) => return Err(self.send_final_event(error).await),
                },
                changed = alerts.changed() => {
                    changed.map_err(|_| StreamEnded)?;
                    let check = alerts.borrow_and_update().clone();
                    self.send_alert_changes(check.checked_at, &check.active).await?;
                }
                () = self.follower.disconnected() => return Err(StreamEnded),
            }
        }
    }

    /// Sends an event if it matches the filter.
    async fn send(&self, event: &ApiEvent) -> Result<(), StreamEnded> {
        if self.filter.wants(event) && !self.follower.send_event(event).await {
            return Err(StreamEnded);
        }
        Ok(())
    }

    async fn send_alert_changes(&mut self, at: i64, current: &[ApiAlert]) -> Result<(), StreamEnded> {
        for event in self.sent_alerts.update(at, current) {
            self.send(&event).await?;
        }
        Ok(())
    }

    /// Tells the client why its stream ends, whatever its filter is.
    async fn send_final_event(&self, error: RecvError) -> StreamEnded {
        let (cause, text) = match error {
            RecvError::Lagged(missed) => {
                ("slow", format!("{missed} events were dropped because this client read them too slowly"))
            }
            RecvError::Closed => ("stopping", "the daemon is stopping".to_owned()),
        };
        self.follower.send_event(&ApiEvent::of_end(Clock::new().now().wall.0, cause, text)).await;
        StreamEnded
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_alert::Severity;
    use coordinatool_hsm_api::{AlertKind, alert};

    use super::*;

    #[test]
    fn alert_is_sent_once_even_if_its_text_changes() {
        let alert = |kind: &str, about: &str, text: &str| {
            ApiAlert::from(alert::new(
                Severity::Warning,
                AlertKind::from_name(kind),
                about,
                text.into(),
                None,
            ))
        };
        let mut known = SentAlerts::default();
        let mut told = |alerts: &[ApiAlert]| -> Vec<String> {
            let name = |event: ApiEvent| format!("{} {}", event.what, event.alert.unwrap().about);
            known.update(1, alerts).into_iter().map(name).collect()
        };
        assert_eq!(
            told(&[alert("drained", "m0", "a"), alert("drained", "m1", "a")]),
            ["raised m0", "raised m1"]
        );
        assert!(told(&[alert("drained", "m0", "b"), alert("drained", "m1", "c")]).is_empty());
        assert_eq!(told(&[alert("drained", "m1", "c"), alert("locked", "", "")]), ["cleared m0", "raised "]);
    }

    #[test]
    fn filters_select_events() {
        let wanted = |text: &str| serde_json::from_str::<EventParameters>(text).unwrap().filter();
        let request = ApiEvent {
            fid: Some("0x1:0x2:0x0".parse().unwrap()),
            mover: Some("m0".into()),
            status: Some(5),
            ..ApiEvent::default()
        };
        let good = ApiEvent { status: Some(0), ..request.clone() };
        let mover = ApiEvent { kind: EventKind::Mover, mover: Some("m0".into()), ..ApiEvent::default() };
        let alert = ApiEvent { kind: EventKind::Alert, ..ApiEvent::default() };
        let cases: [(&str, [bool; 4]); 6] = [
            ("{}", [true, true, true, true]),
            (r#"{"kind": "mover,alert"}"#, [false, false, true, true]),
            (r#"{"fid": "[0x1:0x2:0x0]"}"#, [true, true, false, false]),
            (r#"{"fid": "0x1:0x3:0x0"}"#, [false, false, false, false]),
            (r#"{"mover": "m0"}"#, [true, true, true, false]),
            (r#"{"failed": true}"#, [true, false, false, false]),
        ];
        for (text, want) in cases {
            let filter = wanted(text).unwrap();
            assert_eq!([&request, &good, &mover, &alert].map(|event| filter.wants(event)), want, "{text}");
        }
        assert!(wanted(r#"{"kind": "end"}"#).unwrap_err().errors[0].contains("alert"));
        assert!(wanted(r#"{"fid": "x"}"#).is_err());
    }
}
