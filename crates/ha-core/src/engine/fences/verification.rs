//! The right plug? Whoever was alive when a host was powered off must be heard after that, before it is believed.

use std::collections::BTreeSet;

use coordinatool_base::time::Now;
use coordinatool_ha_model::fencing::Verdict;
use coordinatool_ha_model::ids::HostId;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{Course, PowerRun};
use crate::engine::timers::Timer;

impl Engine {
    /// All connected hosts except this one.
    pub(super) fn bystanders(&self, host: &HostId) -> BTreeSet<HostId> {
        let up = self.hosts.iter().filter(|(other, entry)| *other != host && entry.is_up());
        up.map(|(other, _)| other.clone()).collect()
    }

    /// The bystanders that were alive when a run switched a device, unless the run has already waited for them.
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

    /// Waits until every other host was heard; who is not heard in time was hit in its place.
    pub(super) fn listen(&mut self, now: Now, host: &HostId) {
        let patience = self.config.settings.detection_time;
        let Some(run) = self.fencing.runs().get(host) else { return };
        let Course::Verify { since, unheard } = &run.attempt().course else { return };
        let end = *since + patience;
        let missing = unheard.first().cloned();
        if missing.is_some() && now.mono < end {
            self.timers.set(Timer::Power(host.clone()), end);
            return;
        }
        let Some(other) = missing else {
            return self.power_over(now, host, Verdict::Off { acted: true });
        };
        let text = format!("{other} fell silent while {host} was powered off: is it the right plug?");
        self.distrust(now, host, text.clone());
        self.power_over(now, host, Verdict::Failed(text));
    }

    /// A host was heard: it was not hit by what is done to others.
    pub(in crate::engine) fn heard_after_fencing(&mut self, now: Now, heard: &HostId) {
        let tolerance = self.config.settings.heartbeat_interval / 4;
        for host in self.fencing.bystander_heard(heard, now.mono, tolerance) {
            self.listen(now, &host);
        }
    }
}
