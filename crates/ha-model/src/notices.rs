//! Decides which notifications to send to one receiver, and when. A message contains the changes since the
//! last delivered message, and messages are rate-limited.
//!
//! The caller periodically passes in the current status, delivers any message that it gets back, and reports
//! whether the delivery succeeded. Undelivered content is sent again later.

mod planned_work;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::alert::AlertId;
use coordinatool_base::time::{Mono, Now};

use self::planned_work::{LastHosts, PlannedWork, Relation};
use super::alert::DetailedAlert;
use super::config::{Notify, Topic};
use super::detailed_status::DetailedStatus;
use super::events::EventKind;
use super::ids::GroupId;
use super::state::Event;
use super::status::{Alert, GroupStatus, Phase, Status};

/// Delay before a message is sent, so that related problems share one message. An alert that clears within
/// this time is not sent.
const BATCH_DELAY: Duration = Duration::from_secs(5);
/// Number of messages that can be sent in a row before the hourly rate applies.
const MAX_BURST_MESSAGES: u32 = 5;
/// Maximum number of events in one message. Further ones are only counted.
const MAX_HAPPENINGS: usize = 100;
/// Bounds of the exponential backoff after a failed delivery.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(10);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(600);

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
pub struct Message {
    /// Name of the cluster.
    pub cluster: String,
    /// New alerts, most urgent first.
    pub alerts: Vec<Alert>,
    /// Alerts that were sent earlier and have now cleared.
    pub over: Vec<Alert>,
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
    raised: Vec<DetailedAlert>,
    cleared: Vec<DetailedAlert>,
    happened: Vec<NotifiedEvent>,
    omitted_events: usize,
}

impl Changes {
    fn is_empty(&self) -> bool {
        self.raised.is_empty() && self.cleared.is_empty() && self.happened.is_empty()
    }

    fn to_message(&self, sender: &str) -> Message {
        Message {
            cluster: sender.to_owned(),
            alerts: self.raised.iter().cloned().map(Alert::from).collect(),
            over: self.cleared.iter().cloned().map(Alert::from).collect(),
            happened: self.happened.clone(),
            more: self.omitted_events,
        }
    }
}

/// The notification state of one receiver.
#[derive(Debug)]
pub struct Notices {
    receiver: Arc<Notify>,
    /// The open alerts that were delivered to the receiver, in the form in which they were delivered.
    delivered_alerts: BTreeMap<AlertId, DetailedAlert>,
    happened: VecDeque<NotifiedEvent>,
    /// The number of events that did not fit into `happened`.
    omitted_events: usize,
    last_hosts: LastHosts,
    planned_work: PlannedWork,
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

impl Notices {
    /// Creates the state of a receiver that has not been notified yet.
    pub fn new(wants: Arc<Notify>) -> Self {
        Self {
            receiver: wants,
            delivered_alerts: BTreeMap::new(),
            happened: VecDeque::new(),
            omitted_events: 0,
            last_hosts: LastHosts::new(),
            planned_work: PlannedWork::default(),
            since: None,
            in_delivery: None,
            budget_used_until: Mono::default(),
            retry_at: Mono::default(),
            failures: 0,
        }
    }

    /// Returns the receiver's configuration.
    pub fn wants(&self) -> &Arc<Notify> {
        &self.receiver
    }

    /// Finds the planned work that began before this receiver existed, for example under another manager.
    /// Call this method before the first poll. The events in `history` are not sent to the receiver.
    pub fn replay_history(&mut self, now: Now, status: &DetailedStatus, history: &[Event]) {
        self.last_hosts = self.planned_work.replay(now, history, status);
    }

    /// Takes the current status and the events since the last call. Returns a message if one is due.
    ///
    /// The expected results of planned work are left out, except those of `explicit_topics`: the topics that
    /// the receiver's configuration asks for explicitly.
    pub fn poll_cluster(
        &mut self,
        now: Now,
        status: &DetailedStatus,
        events: &[Event],
        explicit_topics: &[Topic],
    ) -> Option<Message> {
        for event in events {
            match self.planned_work.record_event(now.mono, event, status, &self.last_hosts) {
                Relation::RequestedPowerOff if !explicit_topics.contains(&Topic::Fencing) => {}
                Relation::RequestedPowerOff | Relation::Other => self.queue_fencing(event),
                Relation::FailureOfWork => self.queue_failure_of_work(event),
            }
        }
        self.planned_work.record_status(now.mono, status, &self.last_hosts);

        for (group, failover) in self.take_moves(now, &status.groups) {
            if explicit_topics.contains(&Topic::Failovers)
                || !self.planned_work.is_interrupted(now.mono, group)
            {
                self.queue(failover);
            }
        }

        let mut alerts = status.alerts.clone();
        if !explicit_topics.contains(&Topic::Alerts) {
            // Keep every alert that was already delivered. Otherwise it would be reported as resolved.
            alerts.retain(|alert| {
                self.delivered_alerts.contains_key(&alert.id)
                    || !self.planned_work.explains(now.mono, alert, status, &self.last_hosts)
            });
        }

        self.planned_work.forget_completed(status, events, &self.last_hosts);
        self.poll_alerts(now, &status.cluster, &alerts)
    }

    /// Like [`Self::poll_cluster`], for a status whose alerts have no ids. Planned work is not left out.
    pub fn look(&mut self, now: Now, status: &Status, events: &[Event]) -> Option<Message> {
        for event in events {
            self.queue_fencing(event);
        }
        for (_, failover) in self.take_moves(now, &status.groups) {
            self.queue(failover);
        }
        self.check_alerts(now, &status.cluster, &status.alerts)
    }

    /// Like [`Self::poll_alerts`], for alerts that have no ids. Such an alert is identified by its kind,
    /// object and position.
    pub fn check_alerts(&mut self, now: Now, sender: &str, alerts: &[Alert]) -> Option<Message> {
        self.poll_alerts(now, sender, &DetailedAlert::from_released(alerts.iter().cloned()))
    }

    /// Like [`Self::poll_cluster`], for a sender that has alerts but no cluster. `sender` replaces the
    /// cluster's name.
    pub fn poll_alerts(&mut self, now: Now, sender: &str, alerts: &[DetailedAlert]) -> Option<Message> {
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

    /// Queues an event if it is the result of a fencing.
    fn queue_fencing(&mut self, event: &Event) {
        let result = match event.kind() {
            EventKind::Fence => "powered off",
            EventKind::FenceFailed => "could not be powered off",
            _ => return,
        };
        let text = format!("{result}: {}", event.comment.as_deref().unwrap_or_default());
        self.queue(NotifiedEvent { topic: Topic::Fencing, object: event.object.clone(), text, at: event.at });
    }

    /// Queues a notification that a resource has failed during planned work. Without it, the failure could go
    /// unreported: if the group returns to its host, there is neither a failover nor an alert.
    fn queue_failure_of_work(&mut self, event: &Event) {
        let place = event.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
        let text =
            format!("failed{place} during planned work: {}", event.comment.as_deref().unwrap_or_default());
        self.queue(NotifiedEvent {
            topic: Topic::Failovers,
            object: event.object.clone(),
            text,
            at: event.at,
        });
    }

    /// Records where the groups are running. Returns a failover for each group that is on another host than
    /// before.
    fn take_moves<'a>(&mut self, now: Now, groups: &'a [GroupStatus]) -> Vec<(&'a GroupId, NotifiedEvent)> {
        let mut moves = Vec::new();
        for group in groups.iter().filter(|group| group.phase == Phase::Running) {
            let Some(host) = &group.location else { continue };
            let Some(previous) = self.last_hosts.insert(group.id.clone(), host.clone()) else { continue };
            if previous != *host {
                let text = format!("moved from {previous} to {host}");
                let object = group.id.to_string();
                moves.push((
                    &group.id,
                    NotifiedEvent { topic: Topic::Failovers, object, text, at: now.wall.0 },
                ));
            }
        }
        moves
    }

    fn queue(&mut self, event: NotifiedEvent) {
        if !self.wants_topic(event.topic) {
            return;
        }

        if self.happened.len() < MAX_HAPPENINGS {
            self.happened.push_back(event);
        } else {
            self.omitted_events += 1;
        }
    }

    /// Compares the current alerts with those that were delivered to the receiver, and adds the queued
    /// failovers and fencings.
    fn changes_since_last_delivery(&self, alerts: &[DetailedAlert]) -> Changes {
        let mut current = Vec::new();
        if self.wants_topic(Topic::Alerts) {
            // `Critical` sorts before `Warning`, so `<=` means "at least as urgent".
            current.extend(alerts.iter().filter(|alert| alert.severity <= self.receiver.severity).cloned());
        }
        DetailedAlert::make_ids_unique(&mut current);

        let current_ids: BTreeSet<&AlertId> = current.iter().map(|alert| &alert.id).collect();
        let mut cleared: Vec<DetailedAlert> = self
            .delivered_alerts
            .values()
            .filter(|alert| !current_ids.contains(&alert.id))
            .cloned()
            .collect();

        let mut raised: Vec<DetailedAlert> =
            current.into_iter().filter(|alert| self.is_new_or_changed(alert)).collect();
        DetailedAlert::sort(&mut raised);

        // The receiver of a webhook tells alerts apart by their severity and text. So clear the earlier form
        // of a changed alert, or the receiver would keep that form open forever.
        for alert in &raised {
            if let Some(earlier) = self.delivered_alerts.get(&alert.id)
                && (earlier.severity != alert.severity || earlier.text != alert.text)
            {
                cleared.push(earlier.clone());
            }
        }
        DetailedAlert::sort(&mut cleared);

        Changes {
            raised,
            cleared,
            happened: self.happened.iter().cloned().collect(),
            omitted_events: self.omitted_events,
        }
    }

    /// Returns true if `alert` was not delivered yet, or if its severity or suggested command has changed
    /// since. A changed text alone does not count, because the text may contain a duration or a count.
    fn is_new_or_changed(&self, alert: &DetailedAlert) -> bool {
        self.delivered_alerts
            .get(&alert.id)
            .is_none_or(|known| known.severity != alert.severity || known.command != alert.command)
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Wall;

    use super::*;
    use crate::config::NotifyWay;
    use crate::ids::Epoch;
    use crate::status::{AlertKind, Severity};
    use crate::suggestion::SuggestedCommand;

    fn receiver(per_hour: u32) -> Notices {
        let way = NotifyWay::Program { words: vec!["/bin/true".to_owned()] };
        let about = Topic::ALL.iter().map(|(_, topic)| *topic).collect();
        Notices::new(Arc::new(Notify { way, about, severity: Severity::Warning, per_hour }))
    }

    fn at(seconds: u64) -> Now {
        Now { mono: Mono(seconds * 1_000_000_000), wall: Wall(0) }
    }

    fn status(alerts: &[&str], place: &str) -> Status {
        let alert = |text: &&str| Alert::new(AlertKind::HostLost, "oss1", *text, 0);
        let group = GroupStatus {
            id: "pool1".into(),
            managed: true,
            phase: if place.is_empty() { Phase::Stopped } else { Phase::Running },
            waits_for: Vec::new(),
            home: "oss1".into(),
            failover: Vec::new(),
            location: Some(place).filter(|place| !place.is_empty()).map(Into::into),
            stopped_by_operator: false,
            maintenance_until: None,
            resources: Vec::new(),
            init: None,
        };
        Status {
            cluster: "lab".to_owned(),
            managed: true,
            epoch: Epoch(1),
            superseded: false,
            maintenance_until: None,
            hosts: Vec::new(),
            groups: vec![group],
            alerts: alerts.iter().map(alert).collect(),
            commands: Vec::new(),
            managers: Vec::new(),
        }
    }

    fn texts(message: &Message) -> (Vec<&str>, Vec<&str>) {
        let texts = |alerts: &[Alert]| alerts.len();
        assert!(texts(&message.alerts) + texts(&message.over) + message.happened.len() > 0);
        let alerts = message.alerts.iter().map(|alert| alert.text.as_str()).collect();
        (alerts, message.happened.iter().map(|event| event.text.as_str()).collect())
    }

    #[test]
    fn outage_and_recovery_are_one_message_each() {
        let mut notices = receiver(20);
        assert_eq!(notices.look(at(0), &status(&[], "oss1"), &[]), None);
        assert_eq!(notices.look(at(10), &status(&["silent for 8 s"], ""), &[]), None);
        let event = Event {
            at: 1,
            event: "fence".to_owned(),
            object: "oss1".to_owned(),
            host: None,
            by: "manager".to_owned(),
            comment: Some("off".to_owned()),
        };
        assert_eq!(notices.look(at(12), &status(&["silent for 10 s"], "oss2"), &[event]), None);
        let message = notices.look(at(15), &status(&["silent for 13 s"], "oss2"), &[]).expect("message");
        let happened = vec!["powered off: off", "moved from oss1 to oss2"];
        assert_eq!(texts(&message), (vec!["silent for 13 s"], happened));
        // No second message is produced during a delivery. Afterwards, only changes are sent.
        assert_eq!(notices.look(at(30), &status(&["silent for 28 s"], "oss2"), &[]), None);
        notices.delivered(at(30), true);
        assert_eq!(notices.look(at(60), &status(&["silent for 58 s"], "oss2"), &[]), None);
        assert_eq!(notices.look(at(61), &status(&[], "oss2"), &[]), None);
        let message = notices.look(at(66), &status(&[], "oss2"), &[]).expect("end");
        assert_eq!((message.alerts.len(), message.over.len(), message.happened.len()), (0, 1, 0));
    }

    /// Polls until a message is due, and reports its delivery. Returns the numbers of new and cleared alerts.
    fn next_delivery(notices: &mut Notices, second: u64, alerts: &[DetailedAlert]) -> Option<(usize, usize)> {
        assert_eq!(notices.poll_alerts(at(second), "lab", alerts), None);
        let message = notices.poll_alerts(at(second + 5), "lab", alerts)?;
        notices.delivered(at(second + 5), true);
        Some((message.alerts.len(), message.over.len()))
    }

    #[test]
    fn an_alert_is_sent_again_for_a_new_command_but_not_for_a_new_text() {
        let mut notices = receiver(3600);
        let down = |text| DetailedAlert::new(AlertKind::GroupDown, "pool1", text, 0);
        let stuck =
            down("fencing failed").with_suggestion(SuggestedCommand::ConfirmOff { host: "oss1".into() });

        assert_eq!(next_delivery(&mut notices, 0, &[down("oss1 is lost")]), Some((1, 0)));
        assert_eq!(next_delivery(&mut notices, 10, &[down("oss1 is being powered off")]), None);
        assert_eq!(next_delivery(&mut notices, 20, &[stuck]), Some((1, 1)));
        assert_eq!(next_delivery(&mut notices, 30, &[]), Some((0, 1)));
    }

    #[test]
    fn alerts_whose_texts_differ_only_in_digits_are_both_sent() {
        let mut notices = receiver(3600);
        let failing =
            |name| DetailedAlert::new(AlertKind::FenceDeviceFailing, "oss1", name, 0).with_detail(name);

        assert_eq!(next_delivery(&mut notices, 0, &[failing("pdu1"), failing("pdu2")]), Some((2, 0)));
        assert_eq!(next_delivery(&mut notices, 10, &[failing("pdu2")]), Some((0, 1)));
    }

    #[test]
    fn short_lived_alert_is_not_sent() {
        let mut notices = receiver(20);
        for second in 0..60 {
            let alerts: &[&str] = if second % 4 == 0 { &["flickers"] } else { &[] };
            assert_eq!(notices.look(at(second), &status(alerts, ""), &[]), None);
        }
    }

    #[test]
    fn failed_delivery_is_retried_with_backoff() {
        let mut notices = receiver(3600);
        let mut tried = Vec::new();
        for second in 0..3600 {
            if notices.look(at(second), &status(&["down"], ""), &[]).is_some() {
                tried.push(second);
                notices.delivered(at(second), false);
            }
        }
        assert_eq!(tried[..4], [5, 15, 35, 75]);
        assert!(tried.len() < 15, "{tried:?}");
    }

    #[test]
    fn messages_are_limited_per_hour() {
        let mut notices = receiver(20);
        let mut in_delivery = 0;
        for second in 0..3600 {
            let place = if second / 10 % 2 == 0 { "oss1" } else { "oss2" };
            if let Some(message) = notices.look(at(second), &status(&[], place), &[]) {
                assert!(message.happened.len() <= MAX_HAPPENINGS);
                in_delivery += 1;
                notices.delivered(at(second), true);
            }
        }
        assert!((20..=25).contains(&in_delivery), "{in_delivery}");
    }
}
