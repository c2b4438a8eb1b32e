//! Powers hosts on, either after a fencing (`power_on_after_fence`) or at an operator's request.

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::HostId;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{PowerKind, PowerOutcome, PowerRequest, PowerRun};

impl Engine {
    /// Handles the end of a power-on run.
    pub(super) fn switched_on(&mut self, now: Now, host: &HostId, run: &PowerRun, outcome: &PowerOutcome) {
        let success = *outcome == PowerOutcome::On;
        self.end_attempt(now, host, run, success, &outcome.to_string());
        self.record_event(now, "power_on", host.as_str(), None, Some(outcome.to_string()));
        if !success {
            // The host may still be off, and a group may need that proof.
            self.hosts.power_on_failed(host, now.mono);
            self.read_power(now, host);
        }
    }

    /// Schedules the power-on of hosts that a previous manager process fenced automatically and had not yet
    /// powered on.
    pub(super) fn recover_power_on(&mut self) {
        if !self.config.settings.power_on_after_fence {
            return;
        }
        for (host, attempts) in &self.state.fences {
            let last_on =
                attempts.iter().rposition(|attempt| attempt.action == "on" && attempt.result.is_some());
            let since = attempts.get(last_on.map_or(0, |last| last + 1)..).unwrap_or_default();
            let off = |attempt: &&coordinatool_ha_model::state::record::FenceAttempt| attempt.action == "off";
            let automatic = since.iter().filter(off).any(|attempt| attempt.automatic);
            let fenced = since.iter().rfind(off).is_some_and(|last| matches!(last.result, Some((true, _))));
            if automatic && fenced && self.hosts.contains_key(host) {
                self.fencing.schedule_power_on(host.clone());
            }
        }
    }

    /// Powers on each automatically fenced host once, as soon as no group needs it to stay off.
    pub(in crate::engine) fn power_on_fenced(&mut self, now: Now) {
        if self.fencing.to_power_on().is_empty() || !self.view().acts() {
            return;
        }
        let wanted = self.config.settings.power_on_after_fence;
        for host in self.fencing.to_power_on().clone() {
            let Some(entry) = self.hosts.get(&host) else {
                self.fencing.unschedule_power_on(&host);
                continue;
            };
            let alive = entry.is_up() || entry.booting.is_some();
            if !wanted || alive || !self.view().is_fenced(&host) || entry.distrust.is_some() {
                self.fencing.unschedule_power_on(&host);
                continue;
            }
            if self.fencing.runs().contains_key(&host) || self.view().in_maintenance(&host) {
                continue;
            }
            match &entry.off {
                None => self.read_power(now, &host),
                Some(_) if self.view().is_needed_off(now, &host) => {}
                Some(_) => {
                    self.fencing.unschedule_power_on(&host);
                    self.begin_power(
                        now,
                        &host,
                        PowerRequest::by_manager(PowerKind::On, "no group needs the fenced host to stay off"),
                    );
                }
            }
        }
    }
}
