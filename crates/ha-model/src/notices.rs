//! What one receiver is told, and when: the difference between what it knows and what is, never more often than it likes.
//!
//! The caller shows it the status again and again, delivers the message that it gets, and says whether that worked. What was not
//! delivered stays to be told.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};

use super::config::{Notify, Topic};
use super::ids::{GroupId, HostId};
use super::state::Event;
use super::status::{Alert, Severity, Status};

/// Troubles seldom come alone: so long the first one waits for others. One that is over by then is not told.
const GATHER: Duration = Duration::from_secs(5);
/// So many messages may follow each other at once.
const BURST: u32 = 5;
/// How many happenings a message holds; of more only the number is told.
const MOST: usize = 100;
/// Pauses before a delivery is tried again.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
const LAST_PAUSE: Duration = Duration::from_secs(600);

/// Something that happened, and does not go on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Happening {
    /// What kind: [`Topic::Failovers`] or [`Topic::Fencing`].
    pub topic: Topic,
    /// The group or host.
    pub object: String,
    /// What, in words.
    pub text: String,
    /// When (wall clock, nanoseconds).
    pub at: i64,
}

/// What a receiver is told at once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Message {
    /// Name of the cluster.
    pub cluster: String,
    /// New alerts, most urgent first.
    pub alerts: Vec<Alert>,
    /// Alerts that were told and are over.
    pub over: Vec<Alert>,
    /// What happened, oldest first.
    pub happened: Vec<Happening>,
    /// How many more happened.
    pub more: usize,
}

impl Message {
    fn is_empty(&self) -> bool {
        self.alerts.is_empty() && self.over.is_empty() && self.happened.is_empty()
    }
}

/// What stays the same about an alert while it is there: its text may count seconds.
type Key = (Severity, String, String);

fn key(alert: &Alert) -> Key {
    let text = alert.text.chars().filter(|letter| !letter.is_ascii_digit()).collect();
    (alert.severity, alert.object.clone(), text)
}

/// One receiver.
#[derive(Debug)]
pub struct Notices {
    wants: Arc<Notify>,
    told: BTreeMap<Key, Alert>,
    happened: VecDeque<Happening>,
    more: usize,
    /// Where groups ran last.
    places: BTreeMap<GroupId, HostId>,
    /// Since when there is something to tell.
    since: Option<Mono>,
    /// A message is on its way.
    sent: Option<Message>,
    /// What was sent, as if each message took its share of the hour, is over then.
    paid: Mono,
    /// Not before.
    again: Mono,
    failures: u32,
}

impl Notices {
    /// A receiver that knows nothing yet.
    pub fn new(wants: Arc<Notify>) -> Self {
        Self {
            wants,
            told: BTreeMap::new(),
            happened: VecDeque::new(),
            more: 0,
            places: BTreeMap::new(),
            since: None,
            sent: None,
            paid: Mono::default(),
            again: Mono::default(),
            failures: 0,
        }
    }

    /// Who it is.
    pub fn wants(&self) -> &Arc<Notify> {
        &self.wants
    }

    /// Shows what is, and what happened since the last time. Gives what is to be delivered, if it is time.
    pub fn look(&mut self, now: Now, status: &Status, events: &[Event]) -> Option<Message> {
        self.notice(now, status, events);
        if self.sent.is_some() {
            return None;
        }
        let message = self.message(status);
        if message.is_empty() {
            self.since = None;
            return None;
        }
        let since = *self.since.get_or_insert(now.mono);
        let share = Duration::from_secs(3600) / self.wants.per_hour.max(1);
        let allowed = self.paid <= now.mono + share * (BURST - 1);
        if now.mono.since(since) < GATHER || !allowed || now.mono < self.again {
            return None;
        }
        self.paid = self.paid.max(now.mono) + share;
        self.sent = Some(message.clone());
        Some(message)
    }

    /// Says whether the last message reached its receiver.
    pub fn delivered(&mut self, now: Now, well: bool) {
        let Some(message) = self.sent.take() else { return };
        if !well {
            let pause = FIRST_PAUSE * 2_u32.saturating_pow(self.failures.min(10));
            self.again = now.mono + pause.min(LAST_PAUSE);
            self.failures += 1;
            return;
        }
        self.failures = 0;
        self.since = None;
        self.told.extend(message.alerts.into_iter().map(|alert| (key(&alert), alert)));
        for alert in &message.over {
            self.told.remove(&key(alert));
        }
        self.happened.drain(..message.happened.len().min(self.happened.len()));
        self.more -= message.more;
    }

    fn wants_topic(&self, topic: Topic) -> bool {
        self.wants.about.contains(&topic)
    }

    /// Keeps what happened.
    fn notice(&mut self, now: Now, status: &Status, events: &[Event]) {
        let mut found = Vec::new();
        for event in events.iter().filter(|event| matches!(event.event.as_str(), "fence" | "fence_failed")) {
            let what = if event.event == "fence" { "powered off" } else { "could not be powered off" };
            let comment = event.comment.as_deref().unwrap_or_default();
            let text = format!("{what}: {comment}");
            found.push(Happening { topic: Topic::Fencing, object: event.object.clone(), text, at: event.at });
        }
        for group in &status.groups {
            let Some(place) =
                group.location.as_ref().filter(|_| group.phase == super::status::Phase::Running)
            else {
                continue;
            };
            let was = self.places.insert(group.id.clone(), place.clone());
            if let Some(was) = was.filter(|was| was != place) {
                let text = format!("runs on {place}, and was on {was} before");
                let object = group.id.to_string();
                found.push(Happening { topic: Topic::Failovers, object, text, at: now.wall.0 });
            }
        }
        for happening in found.into_iter().filter(|happening| self.wants.about.contains(&happening.topic)) {
            if self.happened.len() < MOST {
                self.happened.push_back(happening);
            } else {
                self.more += 1;
            }
        }
    }

    fn message(&self, status: &Status) -> Message {
        let mut present: BTreeMap<Key, &Alert> = BTreeMap::new();
        if self.wants_topic(Topic::Alerts) {
            // The most urgent have the least severity in this order.
            let urgent = status.alerts.iter().filter(|alert| alert.severity <= self.wants.severity);
            present.extend(urgent.map(|alert| (key(alert), alert)));
        }
        let new = present.iter().filter(|(key, _)| !self.told.contains_key(*key));
        let over = self.told.iter().filter(|(key, _)| !present.contains_key(*key));
        Message {
            cluster: status.cluster.clone(),
            alerts: new.map(|(_, alert)| (*alert).clone()).collect(),
            over: over.map(|(_, alert)| alert.clone()).collect(),
            happened: self.happened.iter().cloned().collect(),
            more: self.more,
        }
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Wall;

    use super::*;
    use crate::config::NotifyWay;
    use crate::ids::Epoch;
    use crate::status::{AlertKind, GroupStatus, Phase};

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
        (alerts, message.happened.iter().map(|happening| happening.text.as_str()).collect())
    }

    #[test]
    fn an_outage_is_one_message_and_its_end_another() {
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
        let happened = vec!["powered off: off", "runs on oss2, and was on oss1 before"];
        assert_eq!(texts(&message), (vec!["silent for 13 s"], happened));
        // While it is on its way there is no other; once it arrived, only what is new.
        assert_eq!(notices.look(at(30), &status(&["silent for 28 s"], "oss2"), &[]), None);
        notices.delivered(at(30), true);
        assert_eq!(notices.look(at(60), &status(&["silent for 58 s"], "oss2"), &[]), None);
        assert_eq!(notices.look(at(61), &status(&[], "oss2"), &[]), None);
        let message = notices.look(at(66), &status(&[], "oss2"), &[]).expect("end");
        assert_eq!((message.alerts.len(), message.over.len(), message.happened.len()), (0, 1, 0));
    }

    #[test]
    fn what_is_over_at_once_is_not_told() {
        let mut notices = receiver(20);
        for second in 0..60 {
            let alerts: &[&str] = if second % 4 == 0 { &["flickers"] } else { &[] };
            assert_eq!(notices.look(at(second), &status(alerts, ""), &[]), None);
        }
    }

    #[test]
    fn what_did_not_arrive_is_told_again_less_and_less_often() {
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
    fn an_hour_of_trouble_is_no_flood() {
        let mut notices = receiver(20);
        let mut sent = 0;
        for second in 0..3600 {
            let place = if second / 10 % 2 == 0 { "oss1" } else { "oss2" };
            if let Some(message) = notices.look(at(second), &status(&[], place), &[]) {
                assert!(message.happened.len() <= MOST);
                sent += 1;
                notices.delivered(at(second), true);
            }
        }
        assert!((20..=25).contains(&sent), "{sent}");
    }
}
