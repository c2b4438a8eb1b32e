//! Applies the assessment of a host's liveness, and handles its signs of life.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, earlier};
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::HostState;

use super::machine::Engine;
use super::parts::hosts::{Liveness, Stage};
use super::timers::Timer;
use super::view::liveness::Assessment;

impl Engine {
    /// Updates the state of a host, drops a connection that has timed out, and sets the timer for the next assessment.
    pub(super) fn assess_host(&mut self, now: Now, id: &HostId) {
        if let Some(silent) = self.view().heartbeat_timeout(id, now.mono) {
            self.lose_link(now, id, &format!("no heartbeat for {:.1} s", silent.as_secs_f64()));
        }
        let Some(Assessment { liveness, recheck_at }) = self.view().assess(id, now.mono) else { return };
        if let Some(was) = self.hosts.set_liveness(id, &liveness, now) {
            self.host_state_changed(now, id, was, &liveness);
        }
        let handshake_deadline = self.handshake_deadline(id);
        if handshake_deadline.is_some_and(|deadline| now.mono >= deadline) {
            return self.lose_link(now, id, "the agent did not complete the handshake in time");
        }
        if let Some(wake) = earlier(recheck_at, handshake_deadline) {
            self.timers.set(Timer::Host(id.clone()), wake.max(now.mono + Duration::from_millis(1)));
        }
    }

    /// Returns the time by which an established connection must have completed the epoch registration.
    fn handshake_deadline(&self, id: &HostId) -> Option<Mono> {
        let host = self.hosts.get(id)?;
        matches!(host.link, Some((_, Stage::Greeting | Stage::Sealing)))
            .then(|| host.dialled + self.config.settings.detection_time)
    }

    fn host_state_changed(&mut self, now: Now, id: &HostId, was: HostState, liveness: &Liveness) {
        let state = liveness.state();
        if matches!(state, HostState::Off | HostState::Unseen) {
            self.record_joined(id, None);
        }
        let event = match state {
            HostState::Connected if was != HostState::Suspect => Some("connected"),
            HostState::Lost => Some("lost"),
            HostState::AgentDown => Some("agent_down"),
            HostState::Refused => Some("refused"),
            _ => None,
        };
        if let Some(event) = event {
            self.record_event(now, event, id.as_str(), None, Some(liveness.to_string()));
        }
        self.groups.touch_host(id);
    }

    /// Handles any message from a host's agent as evidence that the host is running.
    pub(super) fn sign_of_life(&mut self, now: Now, id: &HostId) {
        self.hosts.heard(id, now.mono);
        let Some(host) = self.hosts.get(id) else { return };
        if host.silence.is_some_and(|silence| now.mono > silence.tolerate_until) {
            self.silence_broken(now, id);
        }
        self.contradict_devices(now, id);
        self.heard_after_fencing(now, id);
    }
}
