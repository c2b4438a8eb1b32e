//! Holds: named suspensions of dispatch, which can expire. They are independent of the operator's lock, so a
//! program that ends its own hold cannot unlock the coordinator.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_api::{Drain, Hold};
use serde::{Deserialize, Serialize};

use super::Coordinator;
use super::timers::CoordinatorTimer;
use crate::effect::Effects;
use crate::operator::CommandError;

/// The prefix of the store records of holds.
pub(super) const HOLD: &str = "hold/";
const MAX_HOLDS: usize = 64;

/// The holds that are in effect, by name.
pub(super) type Holds = BTreeMap<String, ActiveHold>;

#[derive(Debug)]
pub(super) struct ActiveHold {
    record: HoldRecord,
    expires: Option<Mono>,
}

/// The value of a hold's store record, as JSON.
#[derive(Debug, Default, Serialize, Deserialize)]
struct HoldRecord {
    reason: String,
    expiry: Option<Expiry>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct Expiry {
    /// The wall-clock time in nanoseconds.
    until: i64,
    /// The duration that was requested. If the next daemon's clock is behind, the hold still lasts no longer
    /// than this.
    duration_ms: u64,
}

impl Coordinator {
    /// Returns the progress of a drain.
    pub fn drain(&self) -> Drain {
        let holds = self.holds.iter().map(|(name, hold)| Hold {
            name: name.clone(),
            reason: hold.record.reason.clone(),
            until: hold.record.expiry.map(|expiry| expiry.until),
        });

        Drain {
            running: self.cx.counts.running.iter().sum::<u64>()
                + u64::from(self.cx.table.awaiting_claim().len),
            lock: self.cx.lock.into(),
            holds: holds.collect(),
        }
    }

    /// Sets a hold, or replaces the reason and the expiry of an existing one.
    pub(super) fn hold(
        &mut self,
        name: String,
        reason: String,
        duration: Option<Duration>,
        effects: &mut Effects,
    ) -> Result<(), CommandError> {
        if self.holds.len() >= MAX_HOLDS && !self.holds.contains_key(&name) {
            return Err(CommandError::TooManyHolds(MAX_HOLDS));
        }
        let now = self.cx.now;
        let expiry = duration.map(|duration| Expiry {
            until: now.wall_at(now.mono + duration).0,
            duration_ms: u64::try_from(duration.as_millis()).unwrap_or(u64::MAX),
        });
        let record = HoldRecord { reason, expiry };
        // Serializing strings and numbers cannot fail.
        effects.record(format!("{HOLD}{name}"), Some(serde_json::to_string(&record).unwrap_or_default()));
        self.holds.insert(name, ActiveHold { record, expires: duration.map(|duration| now.mono + duration) });
        self.holds_changed();
        Ok(())
    }

    /// Ends the holds that `ends` selects by name.
    pub(super) fn end_holds(&mut self, ends: impl Fn(&str) -> bool, effects: &mut Effects) {
        for name in self.holds.keys().filter(|name| ends(name)) {
            effects.record(format!("{HOLD}{name}"), None);
        }
        self.holds.retain(|name, _| !ends(name));
        self.holds_changed();
    }

    pub(super) fn expire_holds(&mut self, effects: &mut Effects) {
        let now = self.cx.now.mono;
        let expired = self.holds.iter().filter(|(_, hold)| hold.expires.is_some_and(|at| at <= now));
        let expired: Vec<String> = expired.map(|(name, _)| name.clone()).collect();
        for name in &expired {
            tracing::warn!(
                hold = name,
                "ending a hold because it was not renewed in time; this hold no longer blocks the dispatch \
                 of requests"
            );
        }
        self.end_holds(|name| expired.iter().any(|other| other == name), effects);
    }

    /// Loads a hold from the store. A record that cannot be parsed becomes a hold that does not expire.
    pub(super) fn recover_hold(&mut self, name: &str, value: &str) {
        let record: HoldRecord = serde_json::from_str(value).unwrap_or_else(|error| {
            tracing::error!(
                hold = name,
                "cannot parse the store record of a hold: {error}; run `ctool hsm unlock` to resume dispatch"
            );
            HoldRecord::default()
        });
        let now = self.cx.now;
        let expires = record.expiry.map(|Expiry { until, duration_ms }| {
            let left = Duration::from_nanos(until.saturating_sub(now.wall.0).max(0).unsigned_abs());
            now.mono + left.min(Duration::from_millis(duration_ms))
        });
        self.holds.insert(name.to_owned(), ActiveHold { record, expires });
        self.holds_changed();
    }

    fn holds_changed(&mut self) {
        match self.holds.values().filter_map(|hold| hold.expires).min() {
            Some(at) => self.timers.set(CoordinatorTimer::Holds, at),
            None => {
                self.timers.clear(&CoordinatorTimer::Holds);
            }
        }
        let was_held = std::mem::replace(&mut self.cx.is_held, !self.holds.is_empty());
        if was_held && !self.cx.is_held {
            self.dispatch.wake_everyone();
        }
    }
}
