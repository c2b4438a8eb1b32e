//! The combined alert list. [`rules`] detects the alerts, and the [`AlertLedger`] stores when each was raised
//! and who has acknowledged it.

mod activity;
mod alert;
mod capacity;
mod causes;
mod daemon;
mod ha;
mod health;
mod kernel;
mod kinds;
mod outage;
mod policy;
mod recovery;
pub(crate) mod recurring_errors;
mod reported;
pub(crate) mod rules;
#[cfg(test)]
mod scenarios;
mod server;
mod storage;
mod symptoms;
mod target;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use alert::{Alert, AlertSubject, Step, SuggestedAction, severity_name};
pub(crate) use causes::Shared;
pub(crate) use coordinatool_alert::Severity;
pub(crate) use kinds::Fault;
use serde::{Deserialize, Serialize};

use crate::events::Event;

/// Maximum number of objects that the text of an alert lists by name.
const MAX_NAMES_LISTED: usize = 3;
/// The time that the slowest rule needs to raise an alert after a restart.
const REDETECTION_SECONDS: u64 = 120;

/// An acknowledgement or a mute. An acknowledgement ends when the alert clears. A mute lasts until
/// `muted_until`, even if the alert clears and is raised again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
pub(crate) struct Silence {
    pub by: String,
    pub note: String,
    pub muted_until: Option<u64>,
}

pub(crate) fn abbreviated_list(all: impl ExactSizeIterator<Item = String>) -> String {
    let more = all.len().saturating_sub(MAX_NAMES_LISTED);
    let named = all.take(MAX_NAMES_LISTED).collect::<Vec<_>>().join(", ");
    if more == 0 { named } else { format!("{named} and {more} more") }
}

/// The persistent state of alerts, by alert key. It is stored in `alerts.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AlertLedger {
    raised: BTreeMap<String, Event>,
    silenced: BTreeMap<String, Silence>,
    /// The keys of the acknowledged alerts that no rule has raised again since the web UI restarted. Each
    /// value is the time until which the alert is kept.
    #[serde(skip)]
    kept_after_restart: BTreeMap<String, u64>,
}

impl AlertLedger {
    /// Prepares a ledger that was loaded at startup. Rules that compare readings need time to find their
    /// alerts again, and clearing those alerts in the meantime would discard their acknowledgements.
    pub(crate) fn restarted(mut self, now: u64) -> Self {
        let acknowledged = self.silenced.iter().filter(|(_, silence)| silence.muted_until.is_none());
        self.kept_after_restart =
            acknowledged.map(|(key, _)| (key.clone(), now + REDETECTION_SECONDS)).collect();
        self
    }

    /// Fills in the start time and silence of the current `alerts`, and sorts them by urgency. Returns an
    /// event for each alert that was raised or cleared. Alerts are cleared only if `is_complete`, which means
    /// that all sources have been polled.
    ///
    /// Also drops the silences (acknowledgements and mutes) that have ended. The caller must save the ledger.
    pub(crate) fn update(&mut self, alerts: &mut [Alert], is_complete: bool, now: u64) -> Vec<Event> {
        for alert in alerts.iter() {
            self.migrate_key(alert);
        }

        let present: BTreeSet<_> = alerts.iter().map(|alert| &alert.key).collect();
        // An alert that was acknowledged before a restart is not cleared until the rules have had time to
        // find it again.
        self.kept_after_restart.retain(|key, until| now < *until && !present.contains(key));
        let mut events = if is_complete { self.clear_all_except(&present, now) } else { Vec::new() };

        // A mute ends at `muted_until`. An acknowledgement ends when its alert clears.
        self.silenced.retain(|key, silence| match silence.muted_until {
            Some(until) => now < until,
            None => self.raised.contains_key(key),
        });

        for alert in alerts.iter_mut() {
            if !self.raised.contains_key(&alert.key) {
                let event = raising_event(alert, now);
                self.raised.insert(alert.key.clone(), event.clone());
                events.push(event);
            }
            alert.set_since(self.raised[&alert.key].at);
            alert.silence = self.silenced.get(&alert.key).cloned();
        }

        // The worst severity sorts first. Within a severity, acknowledged alerts come last.
        alerts.sort_by_key(|alert| (alert.is_muted(), alert.severity, alert.silence.is_some()));
        events
    }

    /// Clears the alerts that are neither `present` nor in `kept_after_restart`, and returns their events.
    fn clear_all_except(&mut self, present: &BTreeSet<&String>, now: u64) -> Vec<Event> {
        let mut events = Vec::new();
        self.raised.retain(|key, raised| {
            let is_kept = present.contains(key) || self.kept_after_restart.contains_key(key);
            if !is_kept {
                events.push(Event { at: now, what: "cleared".to_owned(), ..raised.clone() });
            }
            is_kept
        });
        events
    }

    /// Moves the entries stored under an alert's former key to its current key.
    fn migrate_key(&mut self, alert: &Alert) {
        let Some(former) = &alert.former_key else { return };
        if let Some(raised) = self.raised.remove(former) {
            self.raised.entry(alert.key.clone()).or_insert(raised);
        }
        if let Some(silence) = self.silenced.remove(former) {
            self.silenced.entry(alert.key.clone()).or_insert(silence);
        }
    }

    /// Acknowledges or mutes an alert. `None` reopens it.
    pub(crate) fn silence(&mut self, key: &str, silence: Option<Silence>) {
        match silence {
            Some(silence) => self.silenced.insert(key.to_owned(), silence),
            None => self.silenced.remove(key),
        };
    }
}

/// Returns the event for a new alert. The event's time is the start of the fault, or `now` if the start is
/// unknown.
fn raising_event(alert: &Alert, now: u64) -> Event {
    let at = if alert.since() == 0 { now } else { alert.since() };
    Event::new(at, alert.subsystem, &alert.subject, severity_name(alert.severity), alert.text.clone())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::Site;
    use crate::site::tests::{ost, receive_targets};

    #[test]
    fn an_acknowledgement_survives_until_its_alert_is_detected_again_after_a_restart() {
        for (absent_at, is_kept) in [(240, true), (400, false)] {
            let mut alerts =
                [crate::incidents::tests::alert("a", Fault::TargetSlow, Severity::Warning, "x/a")];
            let mut ledger = AlertLedger::default();
            ledger.update(&mut alerts, true, 100);
            ledger.silence(
                &alerts[0].key,
                Some(Silence { by: "admin".into(), note: String::new(), muted_until: None }),
            );
            let mut ledger = ledger.restarted(200);
            ledger.update(&mut [], true, absent_at);
            ledger.update(&mut alerts, true, absent_at + 1);
            assert_eq!(alerts[0].silence.is_some(), is_kept);
            assert_eq!(ledger.update(&mut [], true, absent_at + 2)[0].what, "cleared");
        }
    }

    #[test]
    fn only_a_mute_outlasts_its_alert() {
        let mut site = Site::default();
        receive_targets(&mut site, "x", 100, 100, ost(0));
        for muted_until in [None, Some(500)] {
            let mut ledger = AlertLedger::default();
            let mut alerts = rules::find(&site);
            assert_eq!(ledger.update(&mut alerts, true, 100)[0].text, "space usage is 95 %");
            ledger.silence(
                &alerts[0].key,
                Some(Silence { by: "anna".into(), note: String::new(), muted_until }),
            );
            assert_eq!(
                ledger.update(&mut [], false, 110),
                [],
                "an incomplete list, as after a restart, must not clear alerts"
            );
            assert_eq!(ledger.update(&mut alerts, true, 120), []);
            assert!(alerts[0].since() == 100 && alerts[0].silence.is_some());
            assert_eq!(ledger.update(&mut [], true, 130)[0].what, "cleared");
            ledger.update(&mut alerts, true, 140);
            assert_eq!(alerts[0].silence.is_some(), muted_until.is_some());
            ledger.update(&mut alerts, true, 500);
            assert_eq!(alerts[0].silence, None);
        }
    }
}
