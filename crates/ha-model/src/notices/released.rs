//! The notification types of the stable Rust API. They combine a [`ClusterWatch`] with its [`NoticeQueue`],
//! and their messages contain the manager's own alert type.

use std::sync::Arc;

use coordinatool_alert::notices::{NoticeMessage, NoticeQueue, NotifiedEvent};
use coordinatool_alert::receiver::{Notify, Topic};
use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::status::{Alert, Status};

use super::{ClusterWatch, open_alerts, queue_fencing};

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

impl From<NoticeMessage> for Message {
    fn from(message: NoticeMessage) -> Self {
        let NoticeMessage { cluster, alerts, over, happened, more } = message;
        let [alerts, over] = [alerts, over].map(|alerts| alerts.into_iter().map(Alert::from).collect());
        Self { cluster, alerts, over, happened, more }
    }
}

/// The notification state of one receiver.
#[derive(Debug)]
pub struct Notices {
    watch: ClusterWatch,
    queue: NoticeQueue,
}

impl Notices {
    /// Creates the state of a receiver that has not been notified yet.
    pub fn new(wants: Arc<Notify>) -> Self {
        Self { watch: ClusterWatch::default(), queue: NoticeQueue::new(wants) }
    }

    /// Returns the receiver's configuration.
    pub fn wants(&self) -> &Arc<Notify> {
        self.queue.receiver()
    }

    /// See [`ClusterWatch::replay_history`].
    pub fn replay_history(&mut self, now: Now, status: &DetailedStatus, history: &[Event]) {
        self.watch.replay_history(now, status, history);
    }

    /// See [`ClusterWatch::poll`].
    pub fn poll_cluster(
        &mut self,
        now: Now,
        status: &DetailedStatus,
        events: &[Event],
        explicit_topics: &[Topic],
    ) -> Option<Message> {
        self.watch.poll(&mut self.queue, now, status, events, explicit_topics).map(Message::from)
    }

    /// Like [`Self::poll_cluster`], for a status whose alerts have no ids. Planned work is not left out.
    pub fn look(&mut self, now: Now, status: &Status, events: &[Event]) -> Option<Message> {
        for event in events {
            queue_fencing(&mut self.queue, event);
        }
        for (_, failover) in self.watch.take_moves(now, &status.groups) {
            self.queue.add_event(failover);
        }
        self.check_alerts(now, &status.cluster, &status.alerts)
    }

    /// Like [`Self::poll_alerts`], for alerts that have no ids. Such an alert is identified by its kind,
    /// object and position.
    pub fn check_alerts(&mut self, now: Now, sender: &str, alerts: &[Alert]) -> Option<Message> {
        self.poll_alerts(now, sender, &DetailedAlert::from_released(alerts.iter().cloned()))
    }

    /// See [`NoticeQueue::poll`].
    pub fn poll_alerts(&mut self, now: Now, sender: &str, alerts: &[DetailedAlert]) -> Option<Message> {
        self.queue.poll(now, sender, &open_alerts(alerts)).map(Message::from)
    }

    /// Records whether the last message was delivered.
    pub fn delivered(&mut self, now: Now, succeeded: bool) {
        self.queue.delivered(now, succeeded);
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_alert::Severity;
    use coordinatool_alert::notices::MAX_HAPPENINGS;
    use coordinatool_alert::receiver::NotifyWay;
    use coordinatool_base::time::{Mono, Wall};
    use coordinatool_ha_api::ids::Epoch;
    use coordinatool_ha_api::status::{AlertKind, GroupStatus, Phase};
    use coordinatool_ha_api::suggestion::SuggestedCommand;

    use super::*;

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
