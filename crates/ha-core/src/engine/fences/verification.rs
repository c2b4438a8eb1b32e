//! Verifies that a fencing hit the right machine. Every other host that was running at the time (a bystander)
//! must send a message afterwards before the fencing counts as successful.

use std::collections::BTreeSet;

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::fencing::Verdict;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{AttemptProcedure, PowerRun};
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
        let Some(switched_at) = run.switched_at() else { return BTreeSet::new() };
        if run.is_verifying() {
            return BTreeSet::new();
        }

        // The silence of a host that had already stopped responding is no evidence that this fencing has
        // powered it off.
        let recently = switched_at - self.config.settings.heartbeat_interval * 2;
        let mut bystanders = run.attempt().bystanders.clone();
        bystanders.retain(|id| {
            self.hosts.get(id).and_then(|host| host.last_message_at).is_some_and(|at| at >= recently)
        });
        bystanders
    }

    /// Waits until every bystander has sent a message. The bystanders are the other hosts that were running.
    /// If one stays silent, the fencing is assumed to have powered off that host by mistake, and fails.
    pub(super) fn await_bystanders(&mut self, now: Now, host: &HostId) {
        let Some(run) = self.fencing.runs().get(host) else { return };
        let AttemptProcedure::Verify { since, unheard } = &run.attempt().procedure else { return };
        let Some(silent) = unheard.first() else {
            return self.power_run_finished(now, host, Verdict::Off { acted: true });
        };

        let deadline = *since + self.config.settings.detection_time;
        if now.mono < deadline {
            self.timers.set(Timer::Power(host.clone()), deadline);
            return;
        }

        let text = format!(
            "{silent} stopped responding when {host} was fenced; check that the fence device of {host} \
             controls the right plug"
        );
        self.distrust_fence_devices(now, host, text.clone());
        self.power_run_finished(now, host, Verdict::Failed(text));
    }

    /// Records a message from the host `heard`. The message shows that `heard` was not powered off by mistake
    /// when another host was fenced.
    pub(in crate::engine) fn heard_after_fencing(&mut self, now: Now, heard: &HostId) {
        let tolerance = self.config.settings.heartbeat_interval / 4;
        for host in self.fencing.bystander_heard(heard, now.mono, tolerance) {
            self.await_bystanders(now, &host);
        }
    }
}
