//! Recovers the fencing state of a previous manager process.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::fencing::Goal;
use coordinatool_ha_model::ids::{FenceId, HostId};
use coordinatool_ha_model::state::Record;

use super::RETRY_DELAYS;
use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{Attempt, Course, PowerKind, PowerOutcome, PowerRequest};
use crate::engine::parts::hosts::{OffEvidence, OffProof};
use crate::engine::timers::Timer;
use crate::power_change::PowerChange;

impl Engine {
    /// Restores operator confirmations and distrust of fence devices. For each attempt without a recorded
    /// result, waits until its calls have expired and then queries the power state.
    pub(in crate::engine) fn recover_intents(&mut self, now: Now) {
        let mut open: BTreeMap<HostId, i64> = BTreeMap::new();
        for (host, attempts) in &self.state.fences {
            for attempt in attempts {
                if attempt.action == "confirm" {
                    self.hosts.prove_off(host, OffEvidence::Operator, now.mono);
                } else if attempt.result.is_none() {
                    let until = open.entry(host.clone()).or_insert(attempt.until);
                    *until = attempt.until.max(*until);
                }
            }
        }
        for (host, why) in &self.state.distrusted {
            self.hosts.distrust(host, why);
        }
        for (host, until) in open {
            // Limit the wait, in case the wall clock was changed in the meantime.
            let longest = PowerChange::new(self.view().levels(&host), Goal::Off).budget()
                + RETRY_DELAYS[RETRY_DELAYS.len() - 1];
            let rest = Duration::from_nanos(u64::try_from(until.saturating_sub(now.wall.0)).unwrap_or(0))
                .min(longest);
            let request = PowerRequest::by_manager(
                PowerKind::WaitOut,
                "a previous manager process began a power change",
            );
            let course = Course::Change(PowerChange::new(self.view().levels(&host), Goal::Status));
            let attempt = Attempt { course, intent: None, bystanders: BTreeSet::new() };
            self.timers.set(Timer::Power(host.clone()), now.mono + rest);
            self.fencing.begin_run(host, request, attempt, Some(now.mono + rest));
        }
        self.recover_power_on();
    }

    /// Completes the attempts of a previous manager process, after their calls have expired and the power
    /// state was queried.
    pub(super) fn waited_out(&mut self, now: Now, host: &HostId, outcome: &PowerOutcome) {
        let off = *outcome == PowerOutcome::Off;
        let on = *outcome == PowerOutcome::On;
        let open: Vec<(FenceId, String)> = self
            .state
            .fences
            .get(host)
            .into_iter()
            .flatten()
            .filter(|attempt| attempt.result.is_none())
            .map(|attempt| (attempt.id, attempt.action.clone()))
            .collect();
        let result = format!("the manager restarted during the attempt; power state afterwards: {outcome}");
        for (id, action) in open {
            let success = if action == "off" { off } else { on };
            let host = host.clone();
            let result = result.clone();
            if action == "off" && !off {
                // The previous manager considered the host lost, and its attempt did not power it off. Allow
                // this manager to repeat the attempt.
                self.hosts.resume_fencing(&host);
            }
            self.state.record(Record::FenceResult { id, host, success, result, at: now.wall.0 });
        }
        let text = format!("an attempt by a previous manager process has expired; power state: {outcome}");
        let event = if off { "fence" } else { "fence_failed" };
        self.record_event(now, event, host.as_str(), None, Some(text));
        let is_confirmed =
            self.hosts.get(host).and_then(|entry| entry.off.as_ref()).is_some_and(OffProof::stands);
        if off && !is_confirmed {
            self.take_off_proof(now, host, None);
        }
    }
}
