//! The manager was stopped for a while (a paused machine, SIGSTOP, a stuck disk): what it did not hear in that time is no
//! evidence, and what it had been told before is no proof any more.

use coordinatool_base::time::{Mono, Now};

use super::machine::Engine;

impl Engine {
    /// To be called before anything else is done with an event. Whether there was a pause.
    pub(super) fn notice_pause(&mut self, now: Now) -> bool {
        let late = now.mono.since(self.timers.next());
        let heartbeat = self.config.settings.heartbeat_interval;
        if self.timers.next() == Mono::MAX || late <= heartbeat * 2 {
            return false;
        }
        let text = format!("this manager stood still for {:.1} s", late.as_secs_f64());
        self.note(now, "paused", "cluster", None, Some(text));
        self.hosts.manager_paused(now.mono, late, &self.config.settings);
        self.resources.manager_paused(now.mono, late);
        self.operations.manager_paused(late);
        self.fencing.manager_paused(now.mono);
        self.leadership.manager_paused(late);
        true
    }
}
