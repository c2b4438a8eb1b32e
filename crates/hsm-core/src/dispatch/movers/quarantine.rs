//! Quarantine: a mover that fails too often gets no requests for a while, and then one trial request.
//!
//! A mover is quarantined if it has had `quarantine_errors` errors and more errors than successes within
//! `quarantine_window_ms`, provided that other movers can do all its work. An error does not count if it
//! points to the file, or to an archive that the mover cannot write to ([`super::paused_archives`]). A
//! missing copy counts once another mover has found it ([`super::copy_search`]).

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{EBUSY, ECANCELED, ENOENT, ENOSYS, NO_COPY};

use super::Movers;
use super::copy_search::CopyMisses;
use super::registry::{Mover, MoverChange};
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::errno::SUCCESS;
use crate::ids::{Handle, MoverId};
use crate::outcome::ArchiveAtFault;

/// Each failed trial doubles the length of the quarantine, up to this multiple of `quarantine_ms`.
const MAX_BACKOFF_FACTOR: u32 = 16;

/// The phase of a quarantine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quarantine {
    /// The mover gets no requests until this time.
    Until(Mono),
    /// The mover gets one trial request, whose result ends or renews the quarantine. The handle is `NONE`
    /// until it is dispatched.
    Trial(Handle),
}

impl Quarantine {
    /// The trial phase, before its request has been dispatched.
    pub(super) const AWAITING_TRIAL: Self = Self::Trial(Handle::NONE);
}

/// Why a mover is in quarantine. `quarantine_errors 0` disables only the quarantines that errors cause.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum QuarantineCause {
    #[default]
    Errors,
    MissedCopies,
}

impl Movers {
    pub(super) fn begin_quarantine(&mut self, cx: &mut Context, name: &str) -> MoverChange {
        let policy = self.policies.get_mut(name);
        let factor = 1u32
            .checked_shl(policy.consecutive_quarantines)
            .unwrap_or(MAX_BACKOFF_FACTOR)
            .min(MAX_BACKOFF_FACTOR);
        policy.consecutive_quarantines = policy.consecutive_quarantines.saturating_add(1);
        let time = cx.config.quarantine.time.saturating_mul(factor);
        let until = cx.now.mono + time;
        policy.quarantine = Some(Quarantine::Until(until));
        cx.counts.quarantines += 1;
        tracing::error!(
            mover = name,
            seconds = time.as_secs(),
            "mover failed too often; it is in quarantine and gets no requests"
        );
        self.policies.quarantined.insert(name.into());
        self.policies.changed.insert(name.into());
        self.wake_mover_at(until, name);
        MoverChange::Quarantined(cx.now.wall_at(until))
    }

    /// Returns the maximum length of a quarantine.
    pub(super) fn longest_quarantine(&self, cx: &Context) -> Duration {
        cx.config.quarantine.time.saturating_mul(MAX_BACKOFF_FACTOR)
    }

    pub(super) fn end_quarantine(&mut self, name: &str) {
        let policy = self.policies.get_mut(name);
        policy.quarantine = None;
        policy.quarantine_cause = QuarantineCause::default();
        policy.consecutive_quarantines = 0;
        policy.copy_misses = CopyMisses::default();
        policy.recent_results = Default::default();
        self.policies.quarantined.remove(name);
        self.policies.changed.insert(name.into());
    }

    /// Starts the trial phase if the mover's quarantine has expired.
    pub(super) fn start_trial_if_due(&mut self, cx: &Context, name: &str) -> Option<MoverChange> {
        let quarantine = self.policies.get(name)?.quarantine?;
        if !matches!(quarantine, Quarantine::Until(at) if at <= cx.now.mono) {
            return None;
        }

        tracing::info!(mover = name, "quarantine expired; the mover gets one trial request");
        self.policies.changed.insert(name.into());
        let policy = self.policies.get_mut(name);
        policy.quarantine = Some(Quarantine::AWAITING_TRIAL);
        policy.copy_misses = CopyMisses::default();
        Some(MoverChange::Trial)
    }

    /// Ends or renews a quarantine, according to the result of the trial request.
    fn finish_trial(&mut self, cx: &mut Context, mover: MoverId, errno: i32) -> MoverChange {
        let name = self.entries.at(mover).id.clone();
        if errno != 0 {
            return self.begin_quarantine(cx, &name);
        }
        tracing::info!(mover = %name, "trial request succeeded; ending the mover's quarantine");
        self.end_quarantine(&name);
        MoverChange::Released
    }

    /// Replaces the mover's trial request if it is `old`. `NONE` means that no trial request has been
    /// dispatched.
    pub(super) fn move_trial(&mut self, name: &str, old: Handle, new: Handle) {
        if self.policies.get(name).is_some_and(|policy| policy.quarantine == Some(Quarantine::Trial(old))) {
            self.policies.get_mut(name).quarantine = Some(Quarantine::Trial(new));
        }
    }

    /// Returns the other connected movers that respond, and are neither drained nor in quarantine.
    fn other_healthy_movers(&self, mover: MoverId) -> impl Iterator<Item = &Mover> {
        self.connected_movers().filter_map(move |other| {
            let entry = self.entries.at(other);
            let is_barred =
                self.policy(other).is_some_and(|policy| policy.drained || policy.quarantine.is_some());
            (other != mover && entry.is_mover && entry.is_responsive() && !is_barred).then_some(entry)
        })
    }

    /// Returns the connected movers that are in quarantine.
    pub(crate) fn quarantined(&self) -> Vec<MoverId> {
        let known = self.policies.quarantined.iter().filter_map(|name| self.mover_named(name));
        known.filter(|&mover| self.entries.at(mover).is_connected()).collect()
    }
}

impl Dispatch {
    /// Updates a mover's statistics with the result of a request that was not cancelled. Returns the
    /// resulting change of its quarantine, if any.
    ///
    /// The request must still be on its mover, and `errno` is 0 for a success. `archive_at_fault` tells
    /// whether the archive has caused the error. Every error appears in the statistics, but not every error
    /// counts toward a quarantine.
    pub(crate) fn update_mover_health(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        errno: i32,
        archive_at_fault: ArchiveAtFault,
    ) -> Option<MoverChange> {
        let mover = cx.table.at(handle).mover;
        let size = self.size_of(cx, handle);
        let policy = self.movers.policies.get_mut(&self.movers.entries.at(mover).id);
        policy.count(cx.table.target(handle), errno, size);

        // A report of a missing copy counts against this mover only after another mover has found that copy.
        if cx.table.at(handle).kind != Kind::Archive {
            if NO_COPY.contains(&errno) {
                policy.copy_misses.reported = policy.copy_misses.reported.saturating_add(1);
                return None;
            }
            if errno == SUCCESS {
                policy.copy_misses = CopyMisses::default();
            }
        }

        // These errors are not the mover's fault: for example, the file was deleted (ENOENT), or the file
        // changed while it was archived (EBUSY).
        if archive_at_fault == ArchiveAtFault::Yes || [ECANCELED, ENOENT, ENOSYS, EBUSY].contains(&errno) {
            return None;
        }
        let rules = cx.config.quarantine;
        policy.recent_results.add(rules.window, cx.now.mono, errno == SUCCESS);

        // During a quarantine, only the result of the trial request counts. Any other result is from a
        // request that started before the quarantine.
        if policy.quarantine == Some(Quarantine::Trial(handle)) {
            return Some(self.movers.finish_trial(cx, mover, errno));
        }
        let is_quarantine_disabled = rules.errors == 0;
        if errno == SUCCESS || policy.quarantine.is_some() || is_quarantine_disabled {
            return None;
        }

        let (errors, successes) = policy.recent_results.counts(rules.window, cx.now.mono);
        let fails_too_often = errors >= rules.errors && errors > successes;
        // A mover is not quarantined unless other movers can do all its work.
        if !fails_too_often || !self.others_can_replace(mover) {
            return None;
        }
        let name = self.movers.entries.at(mover).id.clone();
        Some(self.movers.begin_quarantine(cx, &name))
    }

    /// Returns whether other movers can do all the work of this one, and no request is queued for it alone.
    pub(super) fn others_can_replace(&self, mover: MoverId) -> bool {
        let entry = self.movers.entries.at(mover);
        if entry.host.is_none() || self.own_queue(mover) > 0 {
            return false;
        }

        if entry.archive_ids.is_empty() {
            self.movers.other_healthy_movers(mover).any(|other| other.archive_ids.is_empty())
        } else {
            entry
                .archive_ids
                .iter()
                .all(|&id| self.movers.other_healthy_movers(mover).any(|other| other.serves(id)))
        }
    }

    /// Ends the quarantine of a mover whose work no other mover can do. Returns whether it did.
    pub(crate) fn release_if_needed(&mut self, mover: MoverId) -> bool {
        let needed = !self.others_can_replace(mover);
        if needed {
            let name = self.movers.entries.at(mover).id.clone();
            tracing::warn!(
                mover = %name,
                "ending the mover's quarantine early because no other mover can do its work"
            );
            self.movers.end_quarantine(&name);
        }
        needed
    }
}
