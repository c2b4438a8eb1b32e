//! The stored attempts to change the power of hosts.

use coordinatool_ha_api::ids::{FenceId, HostId};

use super::State;
use super::record::{ATTEMPTS, FenceAttempt};

/// What a [`FenceAttempt`] does to its host. Records store the action as a string, because their format is
/// published and cannot change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FenceAction {
    Off,
    On,
    Unfence,
    /// No device is called: an operator confirms that the host is off.
    Confirm,
    /// No device is called: by the report of the fence devices, the boot has ended whose id is the result of this
    /// attempt. A second result removes the attempt.
    EndBoot,
    /// A failed fencing that an operator has reset. It may have powered off another machine.
    UnverifiedOff,
    /// No device is called: the preceding failed fencings need no verification any more.
    Judged,
}

impl FenceAction {
    /// Returns the stored name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::On => "on",
            Self::Unfence => "unfence",
            Self::Confirm => "confirm",
            Self::EndBoot => "end_boot",
            Self::UnverifiedOff => "unverified_off",
            Self::Judged => "judged",
        }
    }

    /// Parses a stored name. Returns `None` for an action that only a newer release has.
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Off, Self::On, Self::Unfence, Self::Confirm, Self::EndBoot, Self::UnverifiedOff, Self::Judged]
            .into_iter()
            .find(|action| action.as_str() == name)
    }
}

impl FenceAttempt {
    pub fn is(&self, action: FenceAction) -> bool {
        self.action == action.as_str()
    }

    /// Returns true while the attempt has no recorded result.
    pub fn is_open(&self) -> bool {
        self.result.is_none()
    }

    pub fn has_succeeded(&self) -> bool {
        matches!(self.result, Some((true, _)))
    }

    /// Returns true if the attempt is only stored to judge the fence devices.
    pub fn is_evidence(&self) -> bool {
        self.is(FenceAction::EndBoot) || self.is(FenceAction::UnverifiedOff) || self.is(FenceAction::Judged)
    }

    /// Returns the deadline of the attempt's last call, by the clock of its beginning.
    pub fn unshifted_deadline(&self) -> i64 {
        self.until.saturating_sub(self.shift)
    }

    /// Returns true for an automatic fencing that has failed before it called `off`.
    pub fn is_fencing_without_call(&self) -> bool {
        let has_failed = matches!(self.result, Some((false, _)));
        self.is(FenceAction::Off) && self.automatic && has_failed && !self.has_called_off()
    }

    /// Returns true if the attempt has called `off`. Only a call that can switch the power extends the deadline.
    pub fn has_called_off(&self) -> bool {
        (self.is(FenceAction::Off) || self.is(FenceAction::UnverifiedOff))
            && self.unshifted_deadline() > self.at
    }
}

impl State {
    /// Returns the retained attempts on a host, oldest first.
    pub fn fence_attempts(&self, host: &HostId) -> &[FenceAttempt] {
        self.fences.get(host).map_or(&[], Vec::as_slice)
    }

    /// Returns the attempts that have called `off` since the last successful attempt on a host, newest first.
    pub fn unverified_off_calls(&self, host: &HostId) -> impl Iterator<Item = &FenceAttempt> + use<'_> {
        let newest_first = self.fence_attempts(host).iter().rev();
        newest_first.take_while(|attempt| !attempt.has_succeeded()).filter(|attempt| attempt.has_called_off())
    }

    pub(super) fn begin_fence_attempt(&mut self, host: &HostId, attempt: FenceAttempt) {
        self.advance_clock(attempt.at);
        self.last_fence = self.last_fence.max(attempt.id);
        self.fences.entry(host.clone()).or_default().push(attempt);
    }

    pub(super) fn extend_fence_attempt(&mut self, host: &HostId, id: FenceId, until: i64) {
        let Some(attempts) = self.fences.get_mut(host) else { return };
        if let Some(attempt) = attempts.iter_mut().find(|attempt| attempt.id == id) {
            attempt.until = attempt.until.max(until);
        }
    }

    pub(super) fn end_fence_attempt(&mut self, host: &HostId, id: FenceId, result: (bool, String)) {
        self.change_fence_attempts(host, |attempts| {
            attempts
                .retain(|attempt| attempt.id != id || attempt.is_open() || !attempt.is(FenceAction::EndBoot));
            if let Some(attempt) = attempts.iter_mut().find(|attempt| attempt.id == id) {
                attempt.result = Some(result);
            }

            // A finished unfence attempt has no further effect, so drop it.
            attempts.retain(|attempt| !attempt.is(FenceAction::Unfence) || attempt.is_open());

            // Keep attempts without a result, because the next manager must wait for them. Also keep
            // operators' confirmations, which the next manager uses as proof that the host is off, and the ended
            // boot.
            if attempts.len() > ATTEMPTS
                && let Some(oldest) = attempts.iter().position(|attempt| {
                    !attempt.is_open()
                        && !attempt.is(FenceAction::Confirm)
                        && !attempt.is(FenceAction::EndBoot)
                })
            {
                attempts.remove(oldest);
            }
        });
    }

    /// Trusts the fence devices of a host again, and forgets the attempts that count toward `fence_attempts`.
    pub(super) fn reset_host(&mut self, host: &HostId) {
        self.distrusted.remove(host);
        self.distrusted_devices.remove(host);

        // Keep the attempts that have no result yet: the manager must wait for their deadlines even after a
        // reset. Also keep what can still show that a fencing has missed its host.
        let unverified: Vec<FenceId> = self.unverified_off_calls(host).map(|attempt| attempt.id).collect();
        self.change_fence_attempts(host, |attempts| {
            attempts.retain(|it| it.is_open() || it.is(FenceAction::EndBoot) || unverified.contains(&it.id));
            for attempt in attempts {
                attempt.automatic = false;
                if !attempt.is_open() && attempt.is(FenceAction::Off) {
                    FenceAction::UnverifiedOff.as_str().clone_into(&mut attempt.action);
                }
            }
        });
    }

    pub(super) fn withdraw_confirmation(&mut self, host: &HostId) {
        self.change_fence_attempts(host, |attempts| {
            attempts.retain(|attempt| !attempt.is(FenceAction::Confirm))
        });
    }

    /// Changes the attempts on a host, and removes the host's entry if none remains.
    fn change_fence_attempts(&mut self, host: &HostId, change: impl FnOnce(&mut Vec<FenceAttempt>)) {
        let Some(attempts) = self.fences.get_mut(host) else { return };
        change(attempts);
        if attempts.is_empty() {
            self.fences.remove(host);
        }
    }
}
