//! Carries out the decisions of the [fencing policy](crate::engine::view::fence_policy).
//!
//! A *power run* is one fencing, power-on, power query or unfencing of a host, with its retries. An
//! *off-proof* is the evidence that a host is off: a report of its fence devices, an operator's confirmation,
//! or the expiry of its watchdog.

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::FenceWait;
use coordinatool_ha_model::config::Group;

use crate::engine::machine::Engine;
use crate::engine::parts::fencing::{PowerKind, PowerReason, PowerRequest, PowerRun};
use crate::engine::parts::hosts::OffEvidence;

use crate::engine::view::fence_policy::FenceDelay;

impl Engine {
    /// Fences a host if the policy allows it, because `group` needs proof that the host is off. Returns what
    /// the group is now waiting for. Without fencing, this may still query the power state, or create an
    /// off-proof if the host's watchdog must have reset it.
    pub(in crate::engine) fn fence_if_allowed(&mut self, now: Now, id: &HostId, group: &Group) -> FenceWait {
        // A host with self-protection is reset by its own watchdog. Once the reset must have happened, the
        // host counts as proven off, even if its fence devices never respond.
        let is_lost =
            self.hosts.get(id).is_some_and(|host| host.lost_at.is_some() && host.off_proof.is_none());
        let is_refuted = self.view().disk_used_by(id).is_some();
        if is_lost
            && !is_refuted
            && let Some(reset_by) = self.view().watchdog_reset_deadline(id)
        {
            if now.mono >= reset_by {
                self.accept_watchdog_reset(now, id);
                return FenceWait::WatchdogExpired;
            }
            self.reconcile_no_later_than(group, reset_by);
        }

        // The fence devices have already reported the host as off. It only remains to wait until the host
        // stops sending messages.
        if self.fencing.of(id).awaited_silence.is_some() {
            return FenceWait::AwaitingSilence;
        }
        // Let an earlier power run finish, because a host has only one at a time.
        if let Some(run) = self.fencing.runs().get(id) {
            return self.progress_of_run(now, id, group, run);
        }

        match self.view().may_fence(now, id, group) {
            Ok(reason) => {
                let kind = PowerKind::Fence { automatic: true };
                let request = PowerRequest::by_manager(kind, PowerReason::Fence(reason));
                self.begin_power(now, id, PowerRequest { needed_by: Some(group.id.clone()), ..request });
                FenceWait::PoweringOff
            }
            Err(delay) => self.postpone_fencing(now, id, group, delay),
        }
    }

    fn accept_watchdog_reset(&mut self, now: Now, id: &HostId) {
        self.hosts.record_off_proof(id, OffEvidence::Watchdog, now.mono);
        self.record_host_event(now, EventKind::Fence, id, OffEvidence::Watchdog);
        self.handle_host_off(now, id);
    }

    /// Arranges what happens in place of a fencing that is not allowed now: a later check, or power queries.
    fn postpone_fencing(&mut self, now: Now, id: &HostId, group: &Group, delay: FenceDelay) -> FenceWait {
        match delay {
            FenceDelay::Until(at, wait) => {
                self.reconcile_no_later_than(group, at);
                wait
            }
            FenceDelay::Outage(wait) => {
                self.hosts.note_cut_off(now.mono);
                // The hosts may already be off, for example after a rack lost power. They then need no
                // fencing.
                self.poll_power(now, id, group);
                if self.fencing.runs().contains_key(id) {
                    self.query_power_of_lost_hosts(now);
                }
                wait
            }
            FenceDelay::Indefinite(wait) => {
                // A host that is already off needs neither fencing nor an operator.
                if self.view().may_query_power(now, id) {
                    self.poll_power(now, id, group);
                }
                wait
            }
        }
    }

    /// Queries the lost hosts whose groups do not ask for that, for example because their whole pair is lost.
    /// Each host that is off makes it less likely that this manager is cut off.
    fn query_power_of_lost_hosts(&mut self, now: Now) {
        let unproven = self.hosts.iter().filter(|(_, host)| !host.is_up() && host.off_proof.is_none());
        for id in unproven.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            self.query_power_if_allowed(now, &id);
        }
    }

    /// Returns what a group is waiting for while a host has a power run.
    fn progress_of_run(&self, now: Now, id: &HostId, group: &Group, run: &PowerRun) -> FenceWait {
        match run.kind() {
            PowerKind::Fence { .. } if run.is_verifying() => FenceWait::VerifyingOtherHosts,
            PowerKind::Fence { .. } if run.awaits_retry() => {
                FenceWait::AwaitingRetry { error: run.last_failure().to_owned() }
            }
            PowerKind::Fence { .. } => FenceWait::PoweringOff,
            PowerKind::AwaitEarlierAttempt(_) => FenceWait::AwaitingEarlierAttempt,
            PowerKind::On => FenceWait::PoweringOn,
            PowerKind::Unfence => FenceWait::Unfencing,
            // The power query repeats continually, so it tells the operator little. Show the reason why the
            // host is not fenced instead.
            PowerKind::Query => match self.view().may_fence(now, id, group) {
                Err(delay) => delay.into_wait(),
                Ok(_) => FenceWait::QueryingPower,
            },
        }
    }

    /// Queries a host's power state periodically while a group needs to know whether the host is off.
    fn poll_power(&mut self, now: Now, id: &HostId, group: &Group) {
        if let Some(again) = self.query_power_if_due(now, id) {
            self.reconcile_no_later_than(group, again);
        }
    }

    /// Queries a host's power state if that is allowed and due. It sets no timer, so the caller must poll.
    pub(in crate::engine) fn query_power_if_allowed(&mut self, now: Now, id: &HostId) {
        if self.view().may_query_power(now, id) {
            self.query_power_if_due(now, id);
        }
    }

    /// Queries a host's power state if the last result is old enough. Returns a time by which the next query
    /// is due.
    pub(in crate::engine) fn query_power_if_due(&mut self, now: Now, id: &HostId) -> Option<Mono> {
        let every = self.config.settings.detection_time;
        if !self.hosts.can_be_fenced(id) {
            return None;
        }

        let due = self.fencing.of(id).power_queried_at.map_or(now.mono, |read| read + every);
        if due <= now.mono {
            self.query_power(now, id);
        }
        Some(due.max(now.mono) + every)
    }
}
