//! Detects that the manager process was paused, for example by a suspended VM, SIGSTOP or a stuck disk.
//! Heartbeats missed during the pause are not evidence against a host, and reports from before the pause are
//! no longer proofs.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::EventKind;

use super::machine::Engine;

impl Engine {
    /// Detects a pause and adjusts deadlines and proofs. Must be called before an event is processed. Returns
    /// true if there was a pause.
    pub(super) fn notice_pause(&mut self, now: Now) -> bool {
        let late = now.mono.since(self.timers.next());
        let heartbeat = self.config.settings.heartbeat_interval;
        if self.timers.next() == Mono::MAX || late <= heartbeat * 2 {
            return false;
        }
        let text = format!("the manager process was stalled for {:.1} s", late.as_secs_f64());
        self.record_cluster_event(now, EventKind::Paused, text);
        self.hosts.manager_paused(now.mono, late, &self.config.settings);
        self.resources.manager_paused(now.mono, late);
        self.operations.manager_paused(late);
        self.fencing.manager_paused(now.mono, heartbeat);
        self.leadership.manager_paused(late);
        true
    }
}
