//! Stores and recovers the mover policies that survive a restart: quarantines, drains and operators' limits.
//!
//! A quarantine is stored with its wall-clock end time, the number of consecutive quarantines and its cause.
//! Its record is written in the step that changes it.

use std::time::Duration;

use coordinatool_base::time::{Now, Wall};

use super::policy::Policy;
use super::quarantine::{Quarantine, QuarantineCause};
use super::{MoverChange, Movers};
use crate::context::Context;
use crate::effect::Effects;
use crate::operator::CommandError;

/// Prefixes of the store records, which are named `PREFIX/MOVER`.
const DRAIN: &str = "drain";
const QUARANTINE: &str = "quarantine";
const LIMIT: &str = "limit";

/// The maximum number of movers that can be drained or limited at the same time.
const MAX_OPERATOR_POLICIES: usize = 4096;

/// A quarantine ends early if no other mover can do the work. After a restart, the other movers get this long
/// to reconnect before that rule is applied.
const RECONNECT_PERIOD: Duration = Duration::from_secs(60);

/// The suffix of the store record of a quarantine whose cause is [`QuarantineCause::MissedCopies`].
const MISSED_COPIES: &str = " cause=missed_copies";

/// The content of the record of a quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct StoredQuarantine {
    /// `None` in the trial phase.
    until: Option<Wall>,
    consecutive_quarantines: u32,
    cause: QuarantineCause,
}

impl StoredQuarantine {
    fn of(policy: &Policy, now: Now) -> Option<Self> {
        let until = match policy.quarantine? {
            Quarantine::Until(at) => Some(now.wall_at(at)),
            Quarantine::Trial(_) => None,
        };
        Some(Self {
            until,
            consecutive_quarantines: policy.consecutive_quarantines,
            cause: policy.quarantine_cause,
        })
    }

    /// Returns `until=NANOSECONDS times=N` or `trial times=N`, followed by [`MISSED_COPIES`] if that is the
    /// cause.
    fn to_record(self) -> String {
        let times = self.consecutive_quarantines;
        let cause = match self.cause {
            QuarantineCause::Errors => "",
            QuarantineCause::MissedCopies => MISSED_COPIES,
        };
        match self.until {
            Some(until) => format!("until={} times={times}{cause}", until.0),
            None => format!("trial times={times}{cause}"),
        }
    }

    fn from_record(value: &str) -> Option<Self> {
        let (value, cause) = match value.strip_suffix(MISSED_COPIES) {
            Some(rest) => (rest, QuarantineCause::MissedCopies),
            None => (value, QuarantineCause::Errors),
        };

        let (state, times) = value.split_once(" times=")?;
        let until = match state.strip_prefix("until=") {
            Some(until) => Some(Wall(until.parse().ok()?)),
            None if state == "trial" => None,
            None => return None,
        };
        Some(Self { until, consecutive_quarantines: times.parse().ok()?, cause })
    }
}

impl Movers {
    /// Stores the quarantines that changed in this step.
    pub(super) fn record_quarantines(&mut self, cx: &Context, effects: &mut Effects) {
        // This runs for every event, and iterating over even an empty set costs a measurable time.
        if self.policies.changed.is_empty() {
            return;
        }
        for name in std::mem::take(&mut self.policies.changed) {
            let stored = self.policies.get(&name).and_then(|policy| StoredQuarantine::of(policy, cx.now));
            effects.record(format!("{QUARANTINE}/{name}"), stored.map(StoredQuarantine::to_record));
        }
    }

    /// Loads the stored quarantine of the mover `name`. A quarantine that has expired continues with its
    /// trial phase. A quarantine that errors have caused is discarded if `quarantine_errors` is 0. `record`
    /// is the name of the store record, for the log.
    fn recovered_quarantine(&mut self, cx: &Context, record: &str, name: &str, value: &str) {
        let Some(StoredQuarantine { until, consecutive_quarantines, cause }) =
            StoredQuarantine::from_record(value)
        else {
            tracing::error!(record, value, "cannot parse the store record of a quarantine; ignoring it");
            return;
        };

        // Quarantines for errors have been turned off. Mark the mover as changed, so that its store record is
        // deleted at the end of the step.
        if cause == QuarantineCause::Errors && cx.config.quarantine.errors == 0 {
            tracing::info!(
                mover = name,
                "ending the mover's stored quarantine because quarantine_errors is now 0"
            );
            self.policies.changed.insert(name.into());
            return;
        }

        // A record without an end time means that the quarantine is in its trial phase.
        let left = until.map_or(0, |until| u64::try_from(until.0.saturating_sub(cx.now.wall.0)).unwrap_or(0));
        // Cap the remaining time at the longest quarantine, in case the clock was wrong.
        let left = Duration::from_nanos(left).min(self.longest_quarantine(cx));
        let until = cx.now.mono + left;
        let now = cx.now.mono;

        let policy = self.policies.get_mut(name);
        policy.consecutive_quarantines = consecutive_quarantines;
        policy.quarantine_cause = cause;
        policy.quarantine =
            Some(if left.is_zero() { Quarantine::AWAITING_TRIAL } else { Quarantine::Until(until) });
        tracing::warn!(
            mover = name,
            seconds = left.as_secs(),
            "mover is still in quarantine from before the restart"
        );
        self.policies.quarantined.insert(name.into());

        if !left.is_zero() {
            self.wake_mover_at(until, name);
        }

        // A quarantine ends early if no other mover can do the work. That is known only after the others have
        // had time to reconnect.
        self.policies.review_at = Some(now + RECONNECT_PERIOD);
        self.wake_mover_at(now + RECONNECT_PERIOD, name);
    }

    /// Loads a store record about a mover's policy. Returns the mover's name, or `None` for any other record.
    pub(crate) fn recover_policy<'a>(
        &mut self,
        cx: &Context,
        record: &'a str,
        value: &str,
    ) -> Option<&'a str> {
        let (kind, name) = record.split_once('/').filter(|(_, name)| !name.is_empty())?;
        match kind {
            QUARANTINE => self.recovered_quarantine(cx, record, name, value),
            DRAIN => self.recovered_drain(name),
            LIMIT => self.recovered_limit(record, name, value),
            _ => return None,
        }
        Some(name)
    }

    fn recovered_drain(&mut self, name: &str) {
        tracing::warn!(
            mover = name,
            "mover is still drained from before the restart; it gets no requests until you run \
             `ctool mover undrain`"
        );
        self.policies.get_mut(name).drained = true;
    }

    fn recovered_limit(&mut self, record: &str, name: &str, value: &str) {
        let Some(most) = value.strip_prefix("max=").and_then(|most| most.parse::<u32>().ok()) else {
            tracing::error!(record, value, "cannot parse the store record of a mover limit; ignoring it");
            return;
        };

        tracing::warn!(
            mover = name,
            most,
            "an operator's limit on this mover's concurrent requests is still in effect from before the \
             restart"
        );
        self.policies.get_mut(name).most = Some(most);
    }

    /// Applies an operator's command to drain, limit or unquarantine a mover. Returns whether the policy
    /// changed.
    pub(crate) fn apply_command(
        &mut self,
        cx: &Context,
        name: &str,
        change: MoverChange,
        effects: &mut Effects,
    ) -> Result<bool, CommandError> {
        match change {
            MoverChange::Drained(drained) => self.set_drained(cx, name, drained, effects),
            MoverChange::Limited(most) => self.set_limit(name, most, effects),
            MoverChange::Released => {
                if self.policies.get(name).is_none_or(|policy| policy.quarantine.is_none()) {
                    return Err(CommandError::NotQuarantined(name.to_owned()));
                }
                self.end_quarantine(name);
                Ok(true)
            }
            _ => unreachable!("{change:?} is not an operator command"),
        }
    }

    fn set_drained(
        &mut self,
        cx: &Context,
        name: &str,
        drained: bool,
        effects: &mut Effects,
    ) -> Result<bool, CommandError> {
        if name.is_empty() {
            return Err(CommandError::DrainAnonymous);
        }
        if self.policies.get(name).is_some_and(|policy| policy.drained) == drained {
            return Ok(false);
        }
        if drained {
            self.check_room_for_policy()?;
        }

        self.policies.get_mut(name).drained = drained;
        effects.record(format!("{DRAIN}/{name}"), drained.then(|| format!("since={}", cx.now.wall.0)));
        Ok(true)
    }

    fn set_limit(
        &mut self,
        name: &str,
        most: Option<u32>,
        effects: &mut Effects,
    ) -> Result<bool, CommandError> {
        if name.is_empty() {
            return Err(CommandError::LimitAnonymous);
        }
        if self.policies.get(name).and_then(|policy| policy.most) == most {
            return Ok(false);
        }
        if most.is_some() {
            self.check_room_for_policy()?;
        }

        self.policies.get_mut(name).most = most;
        effects.record(format!("{LIMIT}/{name}"), most.map(|most| format!("max={most}")));
        Ok(true)
    }

    fn check_room_for_policy(&self) -> Result<(), CommandError> {
        if self.policies.count_set_by_operators() >= MAX_OPERATOR_POLICIES {
            return Err(CommandError::TooManyPolicies(MAX_OPERATOR_POLICIES));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_read_as_they_were_written() {
        for (record, until, cause) in [
            ("until=15 times=3", Some(Wall(15)), QuarantineCause::Errors),
            ("trial times=3", None, QuarantineCause::Errors),
            ("until=15 times=3 cause=missed_copies", Some(Wall(15)), QuarantineCause::MissedCopies),
            ("trial times=3 cause=missed_copies", None, QuarantineCause::MissedCopies),
        ] {
            let stored = StoredQuarantine { until, consecutive_quarantines: 3, cause };
            assert_eq!(stored.to_record(), record);
            assert_eq!(StoredQuarantine::from_record(record), Some(stored));
        }
        for wrong in ["", "until= times=1", "until=1", "trial", "trial times=x", "other times=1"] {
            assert_eq!(StoredQuarantine::from_record(wrong), None, "{wrong}");
        }
    }
}
