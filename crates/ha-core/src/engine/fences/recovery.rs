//! What an earlier run of the manager had begun.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::fencing::Goal;
use coordinatool_ha_model::ids::{FenceId, HostId};
use coordinatool_ha_model::state::Record;

use super::REPEAT;
use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{Attempt, Course, PowerKind, PowerOutcome, PowerRequest};
use crate::engine::parts::hosts::{OffEvidence, OffProof};
use crate::engine::timers::Timer;
use crate::power_change::PowerChange;

impl Engine {
    /// Attempts of an earlier run without a known end: they are waited out, then looked at. What an operator had confirmed
    /// holds on, and so does distrust.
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
            // A clock that was set meanwhile must not make it wait for ever.
            let longest =
                PowerChange::new(self.view().levels(&host), Goal::Off).budget() + REPEAT[REPEAT.len() - 1];
            let rest = Duration::from_nanos(u64::try_from(until.saturating_sub(now.wall.0)).unwrap_or(0))
                .min(longest);
            let request =
                PowerRequest::by_manager(PowerKind::WaitOut, "an earlier run of the manager began it");
            let course = Course::Change(PowerChange::new(self.view().levels(&host), Goal::Status));
            let attempt = Attempt { course, intent: None, bystanders: BTreeSet::new() };
            self.timers.set(Timer::Power(host.clone()), now.mono + rest);
            self.fencing.begin_run(host, request, attempt, Some(now.mono + rest));
        }
        self.recover_power_on();
    }

    /// No call of an earlier run can be alive any more, and its devices were asked.
    pub(super) fn waited_out(&mut self, now: Now, host: &HostId, said: &PowerOutcome) {
        let off = *said == PowerOutcome::Off;
        let on = *said == PowerOutcome::On;
        let open: Vec<(FenceId, String)> = self
            .state
            .fences
            .get(host)
            .into_iter()
            .flatten()
            .filter(|attempt| attempt.result.is_none())
            .map(|attempt| (attempt.id, attempt.action.clone()))
            .collect();
        let result = format!("the manager was restarted meanwhile; then its power was {said}");
        for (id, action) in open {
            let success = if action == "off" { off } else { on };
            let host = host.clone();
            let result = result.clone();
            if action == "off" && !off {
                // It was lost for that run, and nothing says that it is not. That attempt has not been made use of.
                self.hosts.resume_fencing(&host);
            }
            self.state.record(Record::FenceResult { id, host, success, result, at: now.wall.0 });
        }
        let text = format!("an attempt of an earlier run ended: its power is {said}");
        let event = if off { "fence" } else { "fence_failed" };
        self.note(now, event, host.as_str(), None, Some(text));
        let is_confirmed =
            self.hosts.get(host).and_then(|entry| entry.off.as_ref()).is_some_and(OffProof::stands);
        if off && !is_confirmed {
            self.take_off_proof(now, host, None);
        }
    }
}
