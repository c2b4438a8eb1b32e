//! Verifies that a fencing hit the right machine. Every other host that was running at the time (a bystander)
//! must send a message afterwards before the fencing counts as successful.

use std::collections::BTreeSet;

use coordinatool_base::time::Now;
use coordinatool_ha_model::fencing::Verdict;
use coordinatool_ha_model::ids::HostId;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{Course, PowerRun};
use crate::engine::timers::Timer;

impl Engine {
    /// Returns all connected hosts except `host`.
    pub(super) fn bystanders(&self, host: &HostId) -> BTreeSet<HostId> {
        let up = self.hosts.iter().filter(|(other, entry)| *other != host && entry.is_up());
        up.map(|(other, _)| other.clone()).collect()
    }

    /// Returns the bystanders that were running when a power run switched a device. Returns none if the run
    /// has already waited for them.
    pub(super) fn bystanders_to_hear(&self, run: &PowerRun) -> BTreeSet<HostId> {
        let Some(switched) = run.switched_at().filter(|_| !run.is_verifying()) else {
            return BTreeSet::new();
        };
        let recently = switched - self.config.settings.heartbeat_interval * 2;
        let was_alive = |host: &&HostId| {
            self.hosts.get(*host).is_some_and(|entry| entry.last_sign.is_some_and(|sign| sign >= recently))
        };
        run.attempt().bystanders.iter().filter(was_alive).cloned().collect()
    }

    /// Waits until every bystander has sent a message. If one stays silent, the fencing is assumed to have
    /// hit it instead, and fails.
    pub(super) fn await_bystanders(&mut self, now: Now, host: &HostId) {
        let timeout = self.config.settings.detection_time;
        let Some(run) = self.fencing.runs().get(host) else { return };
        let Course::Verify { since, unheard } = &run.attempt().course else { return };
        let end = *since + timeout;
        let missing = unheard.first().cloned();
        if missing.is_some() && now.mono < end {
            self.timers.set(Timer::Power(host.clone()), end);
            return;
        }
        let Some(other) = missing else {
            return self.power_over(now, host, Verdict::Off { acted: true });
        };
        let text = format!(
            "{other} stopped responding when {host} was fenced; check that the fence device of {host} \
             controls the right plug"
        );
        self.distrust(now, host, text.clone());
        self.power_over(now, host, Verdict::Failed(text));
    }

    /// Records a message from a host, which shows that no fencing of another host has hit it.
    pub(in crate::engine) fn heard_after_fencing(&mut self, now: Now, heard: &HostId) {
        let tolerance = self.config.settings.heartbeat_interval / 4;
        for host in self.fencing.bystander_heard(heard, now.mono, tolerance) {
            self.await_bystanders(now, &host);
        }
    }
}
