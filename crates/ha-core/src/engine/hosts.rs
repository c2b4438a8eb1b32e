//! Applies the assessment of a host's liveness, and handles its signs of life.

use std::time::Duration;

use coordinatool_base::time::{Now, earlier};
use coordinatool_ha_api::events::{EventDetail, EventKind};
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::HostState;

use super::machine::Engine;
use super::parts::hosts::Liveness;
use super::timers::Timer;
use super::view::liveness::Assessment;

impl Engine {
    /// Updates the state of a host, drops a connection that has timed out, and sets the timer for the next
    /// assessment.
    pub(super) fn assess_host(&mut self, now: Now, id: &HostId) {
        if let Some(silent) = self.view().heartbeat_timeout(id, now.mono) {
            self.close_and_reconnect(now, id, &format!("no heartbeat for {:.1} s", silent.as_secs_f64()));
            // The host may be fenced soon, so try a new connection at once.
            self.timers.set(Timer::Connect(id.clone()), now.mono);
        }

        let Some(Assessment { liveness, recheck_at }) = self.view().assess(id, now.mono) else { return };
        if let Some(previous) = self.hosts.set_liveness(id, &liveness, now) {
            self.host_state_changed(now, id, previous, &liveness);
        }

        let handshake_deadline = self.view().handshake_deadline(id);
        if handshake_deadline.is_some_and(|deadline| now.mono >= deadline) {
            return self.close_and_reconnect(now, id, "the agent did not complete the handshake in time");
        }
        // The host has only one timer, so setting it must not drop the end of the wait for its silence.
        let silence_deadline =
            self.fencing.of(id).awaited_silence.map(|silence| silence.next_check(now.mono));
        if let Some(wake) = earlier(earlier(recheck_at, handshake_deadline), silence_deadline) {
            self.timers.set(Timer::Host(id.clone()), wake.max(now.mono + Duration::from_millis(1)));
        }
    }

    fn host_state_changed(&mut self, now: Now, id: &HostId, previous: HostState, liveness: &Liveness) {
        // The next leader must not expect this host to respond.
        let state = liveness.state();
        if matches!(state, HostState::Off | HostState::Unseen) {
            self.record_joined(id, None);
        }

        // The host may be fenced soon, so it must not wait for the next regular connection attempt.
        if state == HostState::Lost && self.hosts.get(id).is_some_and(|host| host.link.is_none()) {
            self.hosts.reset_connect_failures(id);
            self.timers.set(Timer::Connect(id.clone()), now.mono);
        }

        let kind = match state {
            HostState::Connected if previous != HostState::Suspect => Some(EventKind::Connected),
            HostState::Lost => Some(EventKind::Lost),
            HostState::AgentDown => Some(EventKind::AgentDown),
            HostState::Refused => Some(EventKind::Refused),
            _ => None,
        };
        if let Some(kind) = kind {
            self.record_host_event(now, kind, id, liveness);
            if let Liveness::DetectionExpired(silence) = liveness {
                let silent_ms = u64::try_from(silence.as_millis()).unwrap_or(u64::MAX);
                self.detail_last_event(EventDetail::Silence { silent_ms });
            }
        }

        self.groups.mark_groups_of_host(id);
    }

    /// Handles any message from a host's agent as evidence that the host is running.
    pub(super) fn handle_sign_of_life(&mut self, now: Now, id: &HostId) {
        self.hosts.heard(id, now.mono);
        self.refute_off_reports(now, id);
    }
}
