//! When it is believed that a host is off, and when not any more.

use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::{CommandId, HostId};
use coordinatool_ha_model::state::Record;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{PowerKind, PowerOutcome, PowerRequest};
use crate::engine::parts::hosts::{OffEvidence, Stage};
use crate::engine::timers::Timer;

/// A device that did not answer is asked again after this time.
const ASK_AGAIN: Duration = Duration::from_secs(5);

/// The consequence of a report that a host is off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum OffReport {
    /// The host's devices are distrusted, or the host was removed.
    Ignored,
    /// The host is still connected, and must fall silent first.
    AwaitsSilence,
    Accepted,
}

impl Engine {
    /// A host's devices report it as off. If it must fall silent first, `command` ends with that wait.
    pub(super) fn take_off_proof(
        &mut self,
        now: Now,
        host: &HostId,
        command: Option<CommandId>,
    ) -> OffReport {
        let Some(entry) = self.hosts.get(host).filter(|entry| entry.distrust.is_none()) else {
            return OffReport::Ignored;
        };
        if entry.link.is_some_and(|(_, stage)| stage != Stage::Dialling) {
            let until =
                self.hosts.await_silence(host, command, now.mono, self.config.settings.heartbeat_interval);
            self.timers.by(Timer::Host(host.clone()), until);
            return OffReport::AwaitsSilence;
        }
        self.hosts.prove_off(host, OffEvidence::FenceDevice, now.mono);
        self.host_is_off(now, host);
        OffReport::Accepted
    }

    /// A host that shall be off has fallen silent: for long enough, or its connection broke.
    pub(in crate::engine) fn believe_silence(&mut self, now: Now, host: &HostId, broken: bool) {
        let Some(silence) = self.hosts.get(host).and_then(|entry| entry.silence) else { return };
        if !broken && now.mono < silence.until {
            self.timers.by(Timer::Host(host.clone()), silence.until);
            return;
        }
        self.hosts.stop_awaiting_silence(host);
        self.lose_link(now, host, "powered off");
        self.hosts.prove_off(host, OffEvidence::FenceDevice, silence.told);
        self.host_is_off(now, host);
        if let Some(command) = silence.command {
            self.power_command_over(
                now,
                host,
                command,
                PowerKind::Fence { automatic: false },
                &PowerOutcome::Off,
            );
        }
    }

    /// A host that shall be off was heard all the same.
    pub(in crate::engine) fn silence_broken(&mut self, now: Now, host: &HostId) {
        let Some(silence) = self.hosts.stop_awaiting_silence(host) else { return };
        let text = "a fence device said that it is off, and its agent was heard after that";
        self.distrust(now, host, text.to_owned());
        if let Some(command) = silence.command {
            self.power_command_over(
                now,
                host,
                command,
                PowerKind::Fence { automatic: false },
                &PowerOutcome::Aborted(text.to_owned()),
            );
        }
    }

    pub(in crate::engine) fn host_is_off(&mut self, now: Now, host: &HostId) {
        self.hosts.powered_off(host, now.mono);
        self.forget_knowledge(now, host);
        self.resources.host_powered_off(host);
        self.judge_host(now, host);
        self.groups.touch_host(host);
    }

    /// An off-proof is too old, or it is not known whether a host is off: its devices are asked.
    pub(in crate::engine) fn read_power(&mut self, now: Now, host: &HostId) {
        let Some(entry) = self.hosts.get(host) else { return };
        if self.fencing.runs().contains_key(host) {
            return;
        }
        if let Some(again) = entry.ask_power_at.filter(|again| now.mono < *again) {
            self.timers.by(Timer::Host(host.clone()), again);
            return;
        }
        self.begin_power(now, host, PowerRequest::by_manager(PowerKind::Look, "a fresh proof is needed"));
    }

    pub(super) fn ask_again_later(&mut self, now: Now, host: &HostId) {
        if self.hosts.contains_key(host) {
            self.hosts.defer_power_query(host, now.mono + ASK_AGAIN);
            self.timers.by(Timer::Host(host.clone()), now.mono + ASK_AGAIN);
        }
    }

    /// Its devices, or its own kernel, say that a host is on which counted as off.
    pub(in crate::engine) fn seen_on(&mut self, now: Now, host: &HostId, what: &str) {
        let Some(entry) = self.hosts.get(host) else { return };
        let Some(off) = &entry.off else { return };
        let text = format!("it counted as off ({}), {what}", off.evidence);
        self.note(now, "power", host.as_str(), None, Some(text));
        self.no_longer_off(now, host);
    }

    /// No proof that a host is off holds any more; it has time to boot before it counts as lost.
    pub(super) fn no_longer_off(&mut self, now: Now, host: &HostId) {
        if !self.hosts.contains_key(host) {
            return;
        }
        self.hosts.revoke_off_proof(host, now.mono);
        self.heard_again(host);
        self.judge_host(now, host);
        self.groups.touch_host(host);
    }

    /// What an operator answered for does not hold any more.
    pub(in crate::engine) fn heard_again(&mut self, host: &HostId) {
        let confirmed = self
            .state
            .fences
            .get(host)
            .is_some_and(|all| all.iter().any(|attempt| attempt.action == "confirm"));
        if confirmed {
            self.state.record(Record::Alive { host: host.clone() });
        }
    }
}
