//! Decides which notifications to send to one receiver, and when. A message contains the changes since the
//! last delivered message, and messages are rate-limited.
//!
//! The caller periodically passes in the open alerts, delivers any message that it gets back, and reports
//! whether the delivery succeeded. Undelivered content is sent again later.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};

use crate::receiver::{Notify, Topic};
use crate::{AlertId, Severity};

/// Delay before a message is sent, so that related problems share one message. An alert that clears within
/// this time is not sent.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// Number of messages that can be sent in a row before the hourly rate applies.
const MAX_BURST_MESSAGES: u32 = 5;
/// Maximum number of events in one message. Further ones are only counted.
pub const MAX_HAPPENINGS: usize = 100;
/// Bounds of the exponential backoff after a failed delivery.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

/// What a notification contains about an alert. The most urgent alert sorts first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct NotifiedAlert {
    pub severity: Severity,
    /// The affected object, such as a host or a target.
    pub object: String,
    pub text: String,
    /// The suggested action as a command line.
    pub command: Option<String>,
    /// When the problem began, in nanoseconds since the Unix epoch.
    pub since: i64,
    /// The name that the alert's kind has in JSON. It becomes a label in a webhook.
    pub kind: Option<&'static str>,
}

/// An alert that has not cleared yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenAlert {
    pub id: AlertId,
    pub content: NotifiedAlert,
}

/// A one-time event, as opposed to an alert, which lasts until it clears.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NotifiedEvent {
    /// [`Topic::Failovers`] or [`Topic::Fencing`].
    pub topic: Topic,
    /// The group or host.
    pub object: String,
    /// The description for the receiver.
    pub text: String,
    /// Wall-clock time in nanoseconds.
    pub at: i64,
}

/// One notification.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NoticeMessage {
    /// The name of the cluster, or of the sender's host.
    pub cluster: String,
    /// New alerts, most urgent first.
    pub alerts: Vec<NotifiedAlert>,
    /// Alerts that were sent earlier and have now cleared.
    pub over: Vec<NotifiedAlert>,
    /// Failovers and fencing events, oldest first.
    pub happened: Vec<NotifiedEvent>,
    /// The number of further events that did not fit into `happened`.
    pub more: usize,
}

/// The changes since the last delivered message.
#[derive(Debug, Default)]
struct Changes {
    /// Alerts that were not delivered yet, or whose severity or command has changed since the delivery. The
    /// most urgent is first.
    raised: Vec<OpenAlert>,
    cleared: Vec<OpenAlert>,
    happened: Vec<NotifiedEvent>,
    omitted_events: usize,
}

impl Changes {
    fn is_empty(&self) -> bool {
        self.raised.is_empty() && self.cleared.is_empty() && self.happened.is_empty()
    }

    fn to_message(&self, sender: &str) -> NoticeMessage {
        NoticeMessage {
            cluster: sender.to_owned(),
            alerts: self.raised.iter().map(|alert| alert.content.clone()).collect(),
            over: self.cleared.iter().map(|alert| alert.content.clone()).collect(),
            happened: self.happened.clone(),
            more: self.omitted_events,
        }
    }
}

/// The notification state of one receiver.
#[derive(Debug)]
pub struct NoticeQueue {
    receiver: Arc<Notify>,
    /// The open alerts that were delivered to the receiver, in the form in which they were delivered.
    delivered_alerts: BTreeMap<AlertId, OpenAlert>,
    happened: VecDeque<NotifiedEvent>,
    /// The number of events that did not fit into `happened`.
    omitted_events: usize,
    /// When the content that is waiting to be sent first appeared.
    since: Option<Mono>,
    /// The content of the message whose delivery is in progress.
    in_delivery: Option<Changes>,
    /// The state of the rate limiter. Each message moves this time forward by 1/`per_hour` of an hour.
    budget_used_until: Mono,
    /// The earliest time for the next attempt after a failed delivery.
    retry_at: Mono,
    failures: u32,
}

impl NoticeQueue {
    /// Creates the state of a receiver that has not been notified yet.
    pub fn new(receiver: Arc<Notify>) -> Self {
        Self {
            receiver,
            delivered_alerts: BTreeMap::new(),
            happened: VecDeque::new(),
            omitted_events: 0,
            since: None,
            in_delivery: None,
            budget_used_until: Mono::default(),
            retry_at: Mono::default(),
            failures: 0,
        }
    }

    /// Returns the receiver's configuration.
    pub fn receiver(&self) -> &Arc<Notify> {
        &self.receiver
    }

    /// Returns whether the receiver was notified of this alert, and not yet of its end.
    pub fn was_delivered(&self, id: &AlertId) -> bool {
        self.delivered_alerts.contains_key(id)
    }

    /// Adds an event to the next message, if the receiver subscribes to its topic.
    pub fn add_event(&mut self, event: NotifiedEvent) {
        if !self.wants_topic(event.topic) {
            return;
        }

        if self.happened.len() < MAX_HAPPENINGS {
            self.happened.push_back(event);
        } else {
            self.omitted_events += 1;
        }
    }

    /// Takes all alerts that are open now. Returns a message if one is due. `sender` names the cluster or
    /// host.
    pub fn poll(&mut self, now: Now, sender: &str, alerts: &[OpenAlert]) -> Option<NoticeMessage> {
        if self.in_delivery.is_some() {
            return None;
        }

        let changes = self.changes_since_last_delivery(alerts);
        if changes.is_empty() {
            self.since = None;
            return None;
        }

        let since = *self.since.get_or_insert(now.mono);
        let cost = Duration::from_secs(3600) / self.receiver.per_hour.max(1);
        let is_within_rate = self.budget_used_until <= now.mono + cost * (MAX_BURST_MESSAGES - 1);
        if now.mono.since(since) < BATCH_DELAY || !is_within_rate || now.mono < self.retry_at {
            return None;
        }

        self.budget_used_until = self.budget_used_until.max(now.mono) + cost;
        Some(self.in_delivery.insert(changes).to_message(sender))
    }

    /// Records whether the last message was delivered.
    pub fn delivered(&mut self, now: Now, succeeded: bool) {
        let Some(changes) = self.in_delivery.take() else { return };
        if !succeeded {
            let pause = MIN_RETRY_DELAY * 2_u32.saturating_pow(self.failures.min(10));
            self.retry_at = now.mono + pause.min(MAX_RETRY_DELAY);
            self.failures += 1;
            return;
        }

        self.failures = 0;
        self.since = None;

        // A changed alert can be in both `cleared` and `raised`, so remove the cleared alerts first.
        for alert in &changes.cleared {
            self.delivered_alerts.remove(&alert.id);
        }
        self.delivered_alerts.extend(changes.raised.into_iter().map(|alert| (alert.id.clone(), alert)));

        // Further events may have been queued during the delivery.
        self.happened.drain(..changes.happened.len().min(self.happened.len()));
        self.omitted_events -= changes.omitted_events;
    }

    fn wants_topic(&self, topic: Topic) -> bool {
        self.receiver.about.contains(&topic)
    }

    /// Compares the current alerts with those that were delivered to the receiver, and adds the queued
    /// failovers and fencings.
    fn changes_since_last_delivery(&self, alerts: &[OpenAlert]) -> Changes {
        let mut current = Vec::new();
        if self.wants_topic(Topic::Alerts) {
            // `Critical` sorts before `Warning`, so `<=` means "at least as urgent".
            current.extend(
                alerts.iter().filter(|alert| alert.content.severity <= self.receiver.severity).cloned(),
            );
        }
        AlertId::make_unique(current.iter_mut().map(|alert| &mut alert.id));

        let current_ids: BTreeSet<&AlertId> = current.iter().map(|alert| &alert.id).collect();
        let mut cleared: Vec<OpenAlert> = self
            .delivered_alerts
            .values()
            .filter(|alert| !current_ids.contains(&alert.id))
            .cloned()
            .collect();

        let mut raised: Vec<OpenAlert> =
            current.into_iter().filter(|alert| self.is_new_or_changed(alert)).collect();
        raised.sort_by(|one, other| one.content.cmp(&other.content));

        // The receiver of a webhook tells alerts apart by their severity and text. So clear the earlier form
        // of a changed alert, or the receiver would keep that form open forever.
        for alert in &raised {
            if let Some(earlier) = self.delivered_alerts.get(&alert.id)
                && (earlier.content.severity != alert.content.severity
                    || earlier.content.text != alert.content.text)
            {
                cleared.push(earlier.clone());
            }
        }
        cleared.sort_by(|one, other| one.content.cmp(&other.content));

        Changes {
            raised,
            cleared,
            happened: self.happened.iter().cloned().collect(),
            omitted_events: self.omitted_events,
        }
    }

    /// Returns true if `alert` was not delivered yet, or if its severity or suggested command has changed
    /// since. A changed text alone does not count, because the text may contain a duration or a count.
    fn is_new_or_changed(&self, alert: &OpenAlert) -> bool {
        self.delivered_alerts.get(&alert.id).is_none_or(|known| {
            known.content.severity != alert.content.severity || known.content.command != alert.content.command
        })
    }
}
