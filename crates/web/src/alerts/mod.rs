//! One list of all that needs attention: [`rules`] find it, the [`Ledger`] knows since when and who has seen it.

pub mod rules;
mod storage;

use std::collections::{BTreeMap, BTreeSet};

pub use coordinatool_ha_model::status::Severity;
use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::auth::Role;
use crate::events::{Event, Part};

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Alert {
    /// The same for as long as it lasts, while numbers in its text change. One that gets worse is another one.
    pub key: String,
    /// The key that this alert had while its manager sent no `kind`. `alerts.json` may still use it.
    #[serde(skip)]
    pub former_key: Option<String>,
    pub severity: Severity,
    pub part: Part,
    pub subject: String,
    pub file_systems: BTreeSet<String>,
    pub text: String,
    /// What to do, in words.
    pub advice: String,
    /// A command that helps or says more.
    pub command: Option<String>,
    /// The same as an order, and who may give it.
    #[serde(skip)]
    pub order: Option<(Address, Role)>,
    /// The page that says more.
    pub page: String,
    pub since: u64,
    pub silence: Option<Silence>,
}

/// Somebody has acknowledged an alert, which holds while it lasts; or muted it, which also holds if it comes back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub by: String,
    pub note: String,
    pub muted_until: Option<u64>,
}

impl Alert {
    pub fn is_muted(&self) -> bool {
        self.silence.as_ref().is_some_and(|silence| silence.muted_until.is_some())
    }
}

/// `critical` or `warning`
pub fn word(severity: Severity) -> &'static str {
    if severity == Severity::Critical { "critical" } else { "warning" }
}

/// What is remembered of alerts, by their keys: `alerts.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ledger {
    raised: BTreeMap<String, Event>,
    silenced: BTreeMap<String, Silence>,
}

impl Ledger {
    /// Completes the alerts that there are now, the most urgent first. Returns an event for each that is new or over. None is over
    /// unless the list `is_complete`.
    pub fn follow(&mut self, alerts: &mut [Alert], is_complete: bool, now: u64) -> Vec<Event> {
        alerts.iter().for_each(|alert| self.migrate_key(alert));
        let mut events = Vec::new();
        let present: BTreeSet<_> = alerts.iter().map(|alert| &alert.key).collect();
        self.raised.retain(|key, raised| {
            let is_over = is_complete && !present.contains(key);
            events.extend(is_over.then(|| Event { at: now, what: "cleared".to_owned(), ..raised.clone() }));
            !is_over
        });
        self.silenced.retain(|key, silence| {
            silence.muted_until.map_or(self.raised.contains_key(key), |until| now < until)
        });
        for alert in alerts.iter_mut() {
            let raised = self.raised.entry(alert.key.clone()).or_insert_with(|| {
                let since = if alert.since == 0 { now } else { alert.since };
                let event =
                    Event::new(since, alert.part, &alert.subject, word(alert.severity), alert.text.clone());
                events.push(event.clone());
                event
            });
            alert.since = raised.at;
            alert.silence = self.silenced.get(&alert.key).cloned();
        }
        alerts.sort_by_key(|alert| (alert.is_muted(), alert.severity, alert.silence.is_some()));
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

    /// `None` takes it back.
    pub fn silence(&mut self, key: &str, silence: Option<Silence>) {
        self.silenced.remove(key);
        self.silenced.extend(silence.map(|silence| (key.to_owned(), silence)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::Site;
    use crate::site::tests::{hear, ost};

    #[test]
    fn only_a_mute_outlasts_its_alert() {
        let mut site = Site::default();
        hear(&mut site, "x", 100, 100, ost(0));
        for muted_until in [None, Some(500)] {
            let mut ledger = Ledger::default();
            let mut alerts = rules::find(&site);
            assert_eq!(ledger.follow(&mut alerts, true, 100)[0].text, "95 % of its space is used");
            ledger.silence(
                &alerts[0].key,
                Some(Silence { by: "anna".into(), note: String::new(), muted_until }),
            );
            assert_eq!(ledger.follow(&mut [], false, 110), [], "as after a restart");
            assert_eq!(ledger.follow(&mut alerts, true, 120), []);
            assert!(alerts[0].since == 100 && alerts[0].silence.is_some());
            assert_eq!(ledger.follow(&mut [], true, 130)[0].what, "cleared");
            ledger.follow(&mut alerts, true, 140);
            assert_eq!(alerts[0].silence.is_some(), muted_until.is_some());
            ledger.follow(&mut alerts, true, 500);
            assert_eq!(alerts[0].silence, None);
        }
    }
}
