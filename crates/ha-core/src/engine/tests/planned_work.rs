//! Tests which notifications the engine's status and events cause during planned work.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::Severity;
use coordinatool_alert::receiver::{Notify, NotifyWay, Topic};
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::notices::Notices;

use super::harness::{Harness, pair};
use super::shutdowns::shut_down;
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);
/// The longest time between two polls of the manager's notifier.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// One item of a notification.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Item {
    Raised(AlertKind, String),
    Cleared(AlertKind, String),
    Event(Topic, String),
}

fn raised(kind: AlertKind, object: &str) -> Item {
    Item::Raised(kind, object.to_owned())
}

fn event(topic: Topic, object: &str) -> Item {
    Item::Event(topic, object.to_owned())
}

/// A cluster with one receiver of all topics.
struct Site {
    harness: Harness,
    notices: Notices,
    explicit_topics: Vec<Topic>,
    events_seen: usize,
}

impl Site {
    fn new(config: Config, explicit_topics: &[Topic]) -> Self {
        let receiver = Notify {
            way: NotifyWay::Program { words: Vec::new() },
            about: Topic::ALL.map(|(_, topic)| topic).into(),
            severity: Severity::Warning,
            per_hour: 3600,
        };
        let mut site = Self {
            harness: Harness::at_home(config),
            notices: Notices::new(Arc::new(receiver)),
            explicit_topics: explicit_topics.to_vec(),
            events_seen: 0,
        };
        assert_eq!(site.sent_within(MINUTE), []);
        site
    }

    fn submit(&mut self, command: Command) {
        self.harness.submit(command).unwrap();
    }

    /// Replaces the manager, and with it the state of the receiver.
    fn restart_manager(&mut self) {
        let history: Vec<_> = self.harness.stored.events.iter().cloned().collect();
        self.events_seen = history.len();
        self.harness.restart(self.harness.stored.clone(), LostState::No);

        self.notices = Notices::new(Arc::clone(self.notices.wants()));
        self.notices.replay_history(self.harness.now, &self.harness.status(), &history);
    }

    fn move_pool1(&mut self) {
        self.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) });
    }

    /// Advances the time, and returns everything that the receiver gets meanwhile.
    fn sent_within(&mut self, time: Duration) -> Vec<Item> {
        let mut items = Vec::new();
        for _ in 0..time.as_secs() / POLL_INTERVAL.as_secs() {
            self.harness.run(POLL_INTERVAL);
            let events: Vec<_> = self.harness.stored.events.iter().skip(self.events_seen).cloned().collect();
            self.events_seen += events.len();

            let now = self.harness.now;
            let message =
                self.notices.poll_cluster(now, &self.harness.status(), &events, &self.explicit_topics);
            let Some(message) = message else { continue };
            self.notices.delivered(now, true);
            items.extend(message.alerts.into_iter().map(|alert| Item::Raised(alert.kind, alert.object)));
            items.extend(message.over.into_iter().map(|alert| Item::Cleared(alert.kind, alert.object)));
            items.extend(message.happened.into_iter().map(|event| Item::Event(event.topic, event.object)));
        }
        items
    }

    #[track_caller]
    fn assert_sent_within(&mut self, time: Duration, expected: &[Item]) {
        let sent = self.sent_within(time);
        assert!(expected.iter().all(|item| sent.contains(item)), "{sent:?}");
    }
}

#[test]
fn a_move_and_a_failback_are_silent_but_a_later_failover_is_not() {
    let mut site = Site::new(pair(), &[]);

    site.move_pool1();
    assert_eq!(site.sent_within(MINUTE), []);
    assert!(site.harness.is_on("pool1", "h0"));
    site.submit(Command::Failback { host: "h1".into() });
    assert_eq!(site.sent_within(MINUTE), []);
    assert!(site.harness.is_on("pool1", "h1"));

    site.harness.crash("h1");
    site.assert_sent_within(MINUTE, &[event(Topic::Fencing, "h1"), event(Topic::Failovers, "pool1")]);
}

#[test]
fn a_deactivated_host_may_be_down() {
    let mut site = Site::new(pair(), &[]);

    site.submit(Command::Deactivate { host: "h1".into(), force: false });
    assert_eq!(site.sent_within(MINUTE), []);
    shut_down(&mut site.harness, "h1");
    assert_eq!(site.sent_within(20 * MINUTE), []);

    site.submit(Command::Activate { host: "h1".into() });
    assert_eq!(site.sent_within(MINUTE), [raised(AlertKind::NoFailoverHost, "h0")]);
}

#[test]
fn a_receiver_gets_planned_work_of_its_explicit_topics_only() {
    for (topic, expected) in [
        (Topic::Alerts, raised(AlertKind::NoFailoverHost, "h0")),
        (Topic::Failovers, event(Topic::Failovers, "pool1")),
    ] {
        let mut site = Site::new(pair(), &[topic]);
        site.submit(Command::Deactivate { host: "h1".into(), force: false });
        assert_eq!(site.sent_within(MINUTE), [expected]);
    }
}

#[test]
fn a_reboot_notifies_only_when_it_overruns() {
    let mut site = Site::new(pair(), &[]);

    shut_down(&mut site.harness, "h1");
    assert_eq!(site.sent_within(14 * MINUTE), []);
    assert!(site.harness.is_on("pool1", "h0"));
    assert_eq!(site.sent_within(2 * MINUTE), [raised(AlertKind::NoFailoverHost, "h0")]);
}

#[test]
fn a_reboot_keeps_its_time_limit_under_the_next_manager() {
    let mut site = Site::new(pair(), &[]);
    shut_down(&mut site.harness, "h1");
    assert_eq!(site.sent_within(10 * MINUTE), []);

    site.restart_manager();
    assert_eq!(site.sent_within(4 * MINUTE), []);
    site.assert_sent_within(2 * MINUTE, &[raised(AlertKind::NoFailoverHost, "h0")]);
}

#[test]
fn a_move_stays_silent_under_the_next_manager_but_a_later_failover_does_not() {
    let mut site = Site::new(pair(), &[]);
    site.harness.host("h0").hung.insert(("start", "pool1".into()));
    site.move_pool1();
    assert_eq!(site.sent_within(2 * POLL_INTERVAL), []);

    site.restart_manager();
    assert_eq!(site.sent_within(3 * POLL_INTERVAL), []);
    site.harness.end("h0", 0);
    assert_eq!(site.sent_within(MINUTE), []);
    assert!(site.harness.is_on("pool1", "h0"));

    site.restart_manager();
    site.harness.run(POLL_INTERVAL);
    site.harness.crash("h0");
    site.assert_sent_within(MINUTE, &[event(Topic::Fencing, "h0"), event(Topic::Failovers, "pool1")]);
}

#[test]
fn a_group_that_waits_for_its_rebooting_host_notifies_when_that_overruns() {
    let mut config = pair();
    config.settings.shutdown_wait = 30 * MINUTE;
    let mut site = Site::new(config, &[]);

    shut_down(&mut site.harness, "h1");
    assert_eq!(site.sent_within(14 * MINUTE), []);
    site.assert_sent_within(2 * MINUTE, &[raised(AlertKind::GroupWaiting, "pool1")]);
}

#[test]
fn a_failed_move_notifies_although_the_group_returns() {
    let mut site = Site::new(pair(), &[]);

    site.harness.host("h0").codes.insert(("start", "ost1".into()), 5);
    site.move_pool1();
    site.assert_sent_within(MINUTE, &[event(Topic::Failovers, "ost1")]);
    assert!(site.harness.is_on("pool1", "h1"));
}

#[test]
fn a_host_that_is_still_down_notifies_at_the_end_of_its_maintenance() {
    let mut site = Site::new(pair(), &[]);

    site.submit(Command::Maintenance { target: Some("h1".to_owned()), time: 5 * MINUTE });
    site.harness.crash("h1");
    assert_eq!(site.sent_within(4 * MINUTE), []);
    site.assert_sent_within(2 * MINUTE, &[event(Topic::Fencing, "h1"), event(Topic::Failovers, "pool1")]);
}

#[test]
fn a_maintenance_does_not_resolve_an_alert_that_was_sent() {
    let mut site = Site::new(pair(), &[]);
    site.harness.device_answers.insert("h1".into(), DeviceAnswer::Unsupported);
    site.harness.crash("h1");
    site.assert_sent_within(2 * MINUTE, &[raised(AlertKind::HostLost, "h1")]);

    site.submit(Command::Maintenance { target: None, time: 5 * MINUTE });
    let sent = site.sent_within(MINUTE);

    // An alert whose command changes is cleared and raised in one message.
    let is_cleared = sent.contains(&Item::Cleared(AlertKind::HostLost, "h1".to_owned()));
    assert!(!is_cleared || sent.contains(&raised(AlertKind::HostLost, "h1")), "{sent:?}");
}

#[test]
fn a_power_off_is_planned_but_a_fencing_is_not() {
    let power_off = Command::Power { host: "h1".into(), action: PowerCommand::Off };

    let mut site = Site::new(pair(), &[]);
    site.submit(power_off.clone());
    assert_eq!(site.sent_within(MINUTE), []);

    let mut site = Site::new(pair(), &[Topic::Fencing]);
    site.submit(power_off);
    assert_eq!(site.sent_within(MINUTE), [event(Topic::Fencing, "h1")]);

    let mut site = Site::new(pair(), &[]);
    site.submit(Command::Fence { host: "h1".into(), force: false });
    site.assert_sent_within(MINUTE, &[event(Topic::Fencing, "h1"), event(Topic::Failovers, "pool1")]);
}

#[test]
fn a_reboot_beside_a_deactivated_host_notifies_that_the_groups_are_down() {
    let mut site = Site::new(pair(), &[]);
    site.submit(Command::Deactivate { host: "h1".into(), force: false });
    assert_eq!(site.sent_within(MINUTE), []);

    shut_down(&mut site.harness, "h0");
    let expected = ["pool0", "pool1"].map(|group| raised(AlertKind::GroupDown, group));
    site.assert_sent_within(MINUTE, &expected);
}

#[test]
fn an_outage_is_not_reported_as_over_while_its_group_is_still_starting() {
    let mut site = Site::new(pair(), &[]);
    site.harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    site.harness.crash("h1");
    assert!(site.sent_within(3 * MINUTE).contains(&raised(AlertKind::GroupDown, "pool1")));

    let cleared = Item::Cleared(AlertKind::GroupDown, "pool1".to_owned());
    site.harness.host("h0").hung.insert(("start", "ost1".into()));
    site.submit(Command::ConfirmOff { host: "h1".into() });
    assert!(!site.sent_within(Duration::from_secs(20)).contains(&cleared));

    site.harness.end("h0", 0);
    assert!(site.sent_within(MINUTE).contains(&cleared));
}
