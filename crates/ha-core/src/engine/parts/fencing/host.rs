//! What the fencing knows about one host, apart from its current power run.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_api::ids::{BootId, CommandId, HostId};
use coordinatool_ha_model::fencing::Verdict;

use super::{Fencing, PowerOutcome};
use crate::power_change::PowerChange;

/// The fencing state of one host.
#[derive(Debug, Default)]
pub(crate) struct HostFencing {
    /// The latest power state that the fence devices reported, and its time.
    pub power: Option<(PowerOutcome, Wall)>,
    /// When the last power run ended.
    pub power_queried_at: Option<Mono>,
    /// After a failed power query, the earliest time for the next one.
    pub power_query_retry_at: Option<Mono>,
    /// The host was running when a fencing switched its device off, and has not registered since.
    pub was_switched_while_running: bool,
    /// The first device of the fence level that has last reported the host as off, unless the host has registered
    /// or a device was switched off since. A power-on does not erase it.
    pub reported_off_by: Option<String>,
    /// Set if the fence devices reported the host as off while it was connected. The report becomes a proof
    /// once the host goes silent.
    pub awaited_silence: Option<Silence>,
    /// Present if the last fencing may be repeated although it has used up `fence_attempts`.
    pub unfinished_fencing: Option<UnfinishedFencing>,
    /// How many automatic power-ons have failed since the last fencing began.
    pub failed_power_ons: usize,
    /// The boot for which the host was unfenced.
    pub unfenced: Option<BootId>,
    /// The error of a failed unfencing, and the time of the next attempt.
    pub unfencing_failed: Option<(String, Mono)>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnfinishedFencing {
    /// By a maintenance, a reconnection or a restart of the manager.
    Interrupted,
    /// An earlier manager process has ended it before it switched anything. That can be long ago.
    EndedWithoutCall,
}

impl HostFencing {
    /// Records the final verdict of `change`, and returns the verdict to act on.
    pub(super) fn weigh(&mut self, change: &PowerChange, verdict: Verdict) -> Verdict {
        match (&verdict, &self.reported_off_by) {
            (Verdict::Off { .. }, _) => self.reported_off_by = change.leading_device().map(str::to_owned),
            // The outlets of a host stay on when its BMC switches it off, so their report is no news.
            (Verdict::On, Some(device)) if change.is_query_that_skipped(device) => {
                return Verdict::Failed(format!(
                    "{device} has reported the host as off, but no longer responds; a later fence level reports \
                     that the host has power"
                ));
            }
            _ => {}
        }
        verdict
    }
}

/// The state of a host for which no fence device was called yet.
static UNTOUCHED: HostFencing = HostFencing {
    power: None,
    power_queried_at: None,
    power_query_retry_at: None,
    was_switched_while_running: false,
    reported_off_by: None,
    awaited_silence: None,
    unfinished_fencing: None,
    failed_power_ons: 0,
    unfenced: None,
    unfencing_failed: None,
};

/// The wait for a connected host to go silent after its fence devices reported it as off.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Silence {
    pub received_at: Mono,
    /// Messages that arrive before this time are ignored, because they may have been sent before the
    /// power-off.
    pub tolerate_until: Mono,
    pub until: Mono,
    /// The operator command that completes when the wait ends.
    pub command: Option<CommandId>,
}

impl Silence {
    /// Returns when the manager must next look at the host: after the tolerance, and at the end.
    pub(crate) fn next_check(&self, now: Mono) -> Mono {
        if now <= self.tolerate_until { self.tolerate_until + Duration::from_millis(1) } else { self.until }
    }

    pub(super) fn restart(&mut self, now: Mono, heartbeat: Duration) {
        self.tolerate_until = now + heartbeat;
        self.until = now + heartbeat * 3;
    }
}

impl Fencing {
    pub(crate) fn of(&self, host: &HostId) -> &HostFencing {
        self.hosts.get(host).unwrap_or(&UNTOUCHED)
    }

    pub(super) fn host_mut(&mut self, host: &HostId) -> &mut HostFencing {
        self.hosts.entry(host.clone()).or_default()
    }

    /// Ends what was only true while the host was absent.
    pub(crate) fn host_registered(&mut self, id: &HostId) {
        let host = self.host_mut(id);
        host.power.take_if(|(outcome, _)| *outcome == PowerOutcome::Off);
        host.was_switched_while_running = false;
        host.reported_off_by = None;

        // Probes now show which disks the host uses.
        self.doubts.forget_refusals_of(id);
    }

    pub(crate) fn host_removed(&mut self, id: &HostId) {
        self.hosts.remove(id);
        self.unverified_switches.remove(id);
        self.doubts.forget_reset_of(id);
        self.doubts.forget_refusals_of(id);
    }
}

/// Transitions for the reports of fence devices.
impl Fencing {
    pub(crate) fn power_run_ended(&mut self, id: &HostId, outcome: PowerOutcome, now: Now) {
        let host = self.host_mut(id);
        host.power = Some((outcome, now.wall));
        host.power_queried_at = Some(now.mono);
    }

    pub(crate) fn note_off_call(&mut self, id: &HostId, is_running: bool) {
        let host = self.host_mut(id);
        host.was_switched_while_running |= is_running;
        host.reported_off_by = None;
    }

    /// A regular device check reported the host as on.
    pub(crate) fn note_on_report(&mut self, id: &HostId, now: Wall) {
        self.host_mut(id).power = Some((PowerOutcome::On, now));
    }

    pub(crate) fn defer_power_query(&mut self, id: &HostId, until: Mono) {
        self.host_mut(id).power_query_retry_at = Some(until);
    }

    /// Starts the wait for a connected host to go silent after its fence devices reported it as off.
    pub(crate) fn await_silence(
        &mut self,
        id: &HostId,
        command: Option<CommandId>,
        now: Mono,
        heartbeat: Duration,
    ) {
        let host = self.host_mut(id);
        let command = command.or(host.awaited_silence.and_then(|silence| silence.command));
        let silence = host.awaited_silence.insert(Silence {
            received_at: now,
            tolerate_until: now,
            until: now,
            command,
        });
        silence.restart(now, heartbeat);
    }

    pub(crate) fn stop_awaiting_silence(&mut self, id: &HostId) -> Option<Silence> {
        self.hosts.get_mut(id)?.awaited_silence.take()
    }
}

/// Transitions that track whether a host needs another fencing or an unfencing.
impl Fencing {
    /// Records that a fencing was interrupted, so that its repetition does not count as a further attempt.
    pub(crate) fn allow_repeated_fencing(&mut self, id: &HostId, why: UnfinishedFencing) {
        self.host_mut(id).unfinished_fencing = Some(why);
    }

    pub(crate) fn fencing_begun(&mut self, id: &HostId) {
        let host = self.host_mut(id);
        host.unfinished_fencing = None;
        host.failed_power_ons = 0;
    }

    pub(crate) fn automatic_power_on_failed(&mut self, id: &HostId) {
        self.host_mut(id).failed_power_ons += 1;
    }

    pub(crate) fn recover_failed_power_ons(&mut self, id: &HostId, count: usize) {
        self.host_mut(id).failed_power_ons = count;
    }

    /// The host was fenced, so it must be unfenced before it runs resources again.
    pub(crate) fn require_unfencing(&mut self, id: &HostId) {
        self.host_mut(id).unfenced = None;
    }

    /// Records a successful unfencing. `boot` is the boot of the host that may now run resources. It is
    /// `None` if the host's fence devices were replaced during the unfencing.
    pub(crate) fn unfencing_succeeded(&mut self, id: &HostId, boot: Option<BootId>) {
        let host = self.host_mut(id);
        host.unfenced = boot;
        host.unfencing_failed = None;
    }

    pub(crate) fn unfencing_failed(&mut self, id: &HostId, why: String, retry_at: Mono) {
        self.host_mut(id).unfencing_failed = Some((why, retry_at));
    }

    pub(crate) fn forget_unfencing_failure(&mut self, id: &HostId) {
        self.host_mut(id).unfencing_failed = None;
    }
}
