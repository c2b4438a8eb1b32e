//! Stores and recovers the mover policies that survive a restart: quarantines, drains and operators' limits.
//!
//! A quarantine is stored with its wall-clock end time and the number of consecutive quarantines. Its record
//! is written in the step that changes it.

use std::time::Duration;

use coordinatool_base::time::{Mono, Wall};

use super::quarantine::Quarantine;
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

/// After a restart, movers get this long to reconnect before a quarantine is lifted for lack of other movers.
const RECONNECT_PERIOD: Duration = Duration::from_secs(60);

/// Formats a quarantine as `until=NANOSECONDS times=N` or `trial times=N`.
fn to_record(quarantine: Quarantine, times: u32, wall: impl Fn(Mono) -> Wall) -> String {
    match quarantine {
        Quarantine::Until(at) => format!("until={} times={times}", wall(at).0),
        Quarantine::Trial(_) => format!("trial times={times}"),
    }
}

/// Parses a quarantine record into its end time (`None` for the trial phase) and the number of consecutive
/// quarantines.
fn from_record(value: &str) -> Option<(Option<Wall>, u32)> {
    let (state, times) = value.split_once(" times=")?;
    let until = match state.strip_prefix("until=") {
        Some(until) => Some(Wall(until.parse().ok()?)),
        None if state == "trial" => None,
        None => return None,
    };
    Some((until, times.parse().ok()?))
}

impl Movers {
    /// Stores the quarantines that changed in this step.
    pub(super) fn record_quarantines(&mut self, cx: &Context, effects: &mut Effects) {
        // This runs for every event, and iterating over even an empty set costs a measurable time.
        if self.policies.changed.is_empty() {
            return;
        }
        for name in std::mem::take(&mut self.policies.changed) {
            let policy = self.policies.get(&name);
            let wall = |at| cx.now.wall_at(at);
            let value = policy
                .and_then(|policy| Some(to_record(policy.quarantine?, policy.consecutive_quarantines, wall)));
            effects.record(format!("{QUARANTINE}/{name}"), value);
        }
    }

    /// Loads the stored quarantine of the mover `name`. A quarantine that has expired continues with its
    /// trial phase. It is discarded if `quarantine_errors` is 0. `record` is the name of the store record,
    /// for the log.
    fn recovered_quarantine(&mut self, cx: &Context, record: &str, name: &str, value: &str) {
        let Some((until, consecutive_quarantines)) = from_record(value) else {
            tracing::error!(record, value, "cannot parse the store record of a quarantine; ignoring it");
            return;
        };

        // Quarantines have been turned off. The record of a changed mover without a quarantine is deleted at
        // the end of the step.
        if cx.config.quarantine.errors == 0 {
            tracing::info!(
                mover = name,
                "ending the mover's stored quarantine because quarantine_errors is now 0"
            );
            self.policies.changed.insert(name.into());
            return;
        }

        // A record without an end is that of the trial phase.
        let left = until.map_or(0, |until| u64::try_from(until.0.saturating_sub(cx.now.wall.0)).unwrap_or(0));
        // Cap the remaining time at the longest quarantine, in case the clock was wrong.
        let left = Duration::from_nanos(left).min(self.longest_quarantine(cx));
        let until = cx.now.mono + left;
        let now = cx.now.mono;

        let policy = self.policies.get_mut(name);
        policy.consecutive_quarantines = consecutive_quarantines;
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
    use crate::ids::Handle;

    #[test]
    fn records_are_read_as_they_were_written() {
        let wall = |at: Mono| Wall(at.0 as i64 + 5);
        let until = to_record(Quarantine::Until(Mono(10)), 3, wall);
        assert_eq!((&*until, from_record(&until)), ("until=15 times=3", Some((Some(Wall(15)), 3))));
        let trial = to_record(Quarantine::Trial(Handle::FIRST), 1, wall);
        assert_eq!((&*trial, from_record(&trial)), ("trial times=1", Some((None, 1))));
        for wrong in ["", "until= times=1", "until=1", "trial", "trial times=x", "other times=1"] {
            assert_eq!(from_record(wrong), None, "{wrong}");
        }
    }
}
