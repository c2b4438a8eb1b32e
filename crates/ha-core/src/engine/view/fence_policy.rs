//! The fencing policy: when a host may be fenced, queried or unfenced, and why not.
//!
//! A *power run* is one fencing, power-on, power query or unfencing of a host, with its retries. The
//! *partners* of a host are the other hosts of its groups.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_api::reasons::{FenceBlocker, FenceReason, FenceWait, MAX_LISTED, WidespreadOutage};
use coordinatool_ha_api::status::{HostState, Phase};
use coordinatool_ha_model::command::{Denial, DeniedOperation};
use coordinatool_ha_model::config::{FenceAttempts, Group};
use coordinatool_ha_model::state::FenceAction;
use coordinatool_ha_model::state::record::FenceAttempt;

use super::View;

use crate::engine::parts::fencing::{CallOff, PowerRun};
use crate::engine::parts::hosts::{HostEntry, LinkStage, OffEvidence};

/// The maximum number of hosts that are fenced concurrently.
const MAX_CONCURRENT_FENCINGS: usize = 10;
/// How long a host that has announced a shutdown is protected from fencing, even if it goes silent.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(120);

/// How long a lost host has to respond on a new connection. That is enough for two attempts that
/// fail at once.
const RECONNECT_GRACE: Duration = Duration::from_millis(130);

/// Why a host is not fenced now, and what the manager does instead.
pub(crate) enum FenceDelay {
    /// Decide again at this time.
    Until(Mono, FenceWait),
    /// Too many hosts are lost. Query the fence devices, in case the host is already off.
    Outage(FenceWait),
    /// An operator must act, or the situation must change.
    Indefinite(FenceWait),
}

impl FenceDelay {
    pub(crate) fn into_wait(self) -> FenceWait {
        match self {
            Self::Until(_, wait) | Self::Outage(wait) | Self::Indefinite(wait) => wait,
        }
    }
}

impl View<'_> {
    /// Decides whether a host may be fenced automatically on behalf of a group. Returns the reason for
    /// fencing it.
    pub(crate) fn may_fence(&self, now: Now, id: &HostId, group: &Group) -> Result<FenceReason, FenceDelay> {
        let host = self.hosts.get(id).ok_or(FenceDelay::Indefinite(FenceWait::UnknownHost))?;
        if let Some(resource) = self.disk_used_by(id) {
            return Err(FenceDelay::Indefinite(FenceWait::DiskInUse { resource: resource.clone() }));
        }
        let reason = self.reason_to_fence(id, host, group).map_err(FenceDelay::Indefinite)?;

        self.check_grace_periods(now, id, host)?;
        self.check_devices_and_groups(id, host, &reason).map_err(FenceDelay::Indefinite)?;
        self.check_failover_host(now, id, host, group)
            .and_then(|()| self.check_attempts(now, id))
            .map_err(|blocker| FenceDelay::Indefinite(blocked(&reason, blocker)))?;
        self.check_other_hosts(now, &reason)?;
        Ok(reason)
    }

    /// Returns why a host needs fencing, or else what `group` waits for. A host is fenced only if it is lost,
    /// or has a resource that cannot be stopped. `may_fence` checks whether the fencing is also allowed.
    fn reason_to_fence(
        &self,
        id: &HostId,
        host: &HostEntry,
        group: &Group,
    ) -> Result<FenceReason, FenceWait> {
        // A host that was removed from the configuration has no fence devices.
        if host.config.is_none() {
            return Err(FenceWait::HostRemoved { group: group.id.clone() });
        }
        if let Some(must_fence) = &host.must_fence {
            return Ok(must_fence.reason.clone());
        }

        let detail = host.detail.clone();
        match host.state {
            HostState::Lost | HostState::Fencing => Ok(FenceReason::HostLost { detail }),
            HostState::Unseen => {
                let last_fence_error = self.last_fence_error(id).map(str::to_owned);
                Err(FenceWait::HostUnseen { detail, last_fence_error })
            }
            // The host has shut down, but the group was not seen stopped during that shutdown.
            HostState::Off => Err(FenceWait::NotProvenStopped { group: group.id.clone(), detail }),
            // The agent responds, but this manager cannot use it.
            HostState::Refused => Err(FenceWait::HostRefused { detail }),
            HostState::Connected | HostState::Suspect | HostState::AgentDown => {
                Err(FenceWait::HostNotLost { detail })
            }
        }
    }

    /// A host is not fenced right after its loss, while it reconnects, or while it shuts down.
    fn check_grace_periods(&self, now: Now, id: &HostId, host: &HostEntry) -> Result<(), FenceDelay> {
        let settings = &self.config.settings;

        if host.must_fence.is_none() {
            // If other hosts are lost within one heartbeat interval, the cause may be a network outage. If none
            // can be, wait only until the connection that replaces the silent one has had that interval.
            if let Some(lost_at) = host.lost_at {
                let interval = settings.heartbeat_interval;
                let delay = if self.is_only_silent_host(now, id, host) {
                    let head_start = settings.detection_time - self.connection_timeout();
                    interval.saturating_sub(head_start).max(RECONNECT_GRACE.min(interval))
                } else {
                    interval
                };
                wait_until(now, lost_at + delay, FenceWait::JustLost)?;
            }

            // The host may have returned while the manager was stalled.
            if let Some(resumed_at) = self.hosts.resumed_at() {
                wait_until(now, resumed_at + settings.heartbeat_interval, FenceWait::Reconnecting)?;
            }

            // The agent has responded on a new connection. Wait until the registration completes or times
            // out.
            if matches!(host.link, Some((_, LinkStage::Registering)))
                && let Some(deadline) = self.handshake_deadline(id)
            {
                wait_until(now, deadline, FenceWait::Reconnecting)?;
            }
        }

        match self.shuts_down_until(id) {
            Some(until) => wait_until(now, until, FenceWait::ShuttingDown),
            None => Ok(()),
        }
    }

    /// Returns true if the heartbeats of all other hosts have been punctual since a host went silent. Hosts that
    /// are already lost or have shut down do not count.
    fn is_only_silent_host(&self, now: Now, id: &HostId, host: &HostEntry) -> bool {
        let Some(silent_since) = host.last_message_at else { return false };
        let recently = now.mono - self.config.settings.heartbeat_interval * 2;

        let others = self.hosts.iter().filter(|(other, _)| *other != id).map(|(_, other)| other);
        others.filter(|other| other.lost_at.is_none() && !other.has_left()).all(|other| {
            other.punctual_since.is_some_and(|since| since <= silent_since)
                && other.last_message_at.is_some_and(|at| at >= recently)
        })
    }

    /// Fencing needs trusted devices, and must disturb neither an unmanaged group nor a maintenance.
    fn check_devices_and_groups(
        &self,
        id: &HostId,
        host: &HostEntry,
        reason: &FenceReason,
    ) -> Result<(), FenceWait> {
        if !host.can_be_fenced() {
            return Err(blocked(reason, FenceBlocker::NoFenceDevice));
        }
        if let Some(why) = self.objection_to_devices(id) {
            return Err(FenceWait::DevicesDistrusted { why });
        }
        if let Some(group) = self.unmanaged_group_on(id) {
            return Err(blocked(reason, FenceBlocker::UnmanagedGroup { group: group.clone() }));
        }
        if self.in_maintenance(id) {
            return Err(blocked(reason, FenceBlocker::Maintenance));
        }
        Ok(())
    }

    /// Fencing is useful only if another host can run the group.
    fn check_failover_host(
        &self,
        now: Now,
        id: &HostId,
        host: &HostEntry,
        group: &Group,
    ) -> Result<(), FenceBlocker> {
        let others: Vec<&HostId> = group.hosts().filter(|other| *other != id).collect();

        // If the host is still running, do not power it off just to retry the group on another host where the
        // group has already failed. If the host is lost, such a retry is the group's only chance.
        let has_failover_host = if host.must_fence.is_some() {
            others.iter().any(|other| self.can_run_on(now, group, other).is_ok())
        } else {
            others.iter().any(|other| self.can_run_ignoring_failures(group, other).is_ok())
        };
        if has_failover_host {
            return Ok(());
        }

        let obstacles = others.iter().filter_map(|other| self.can_run_on(now, group, other).err());
        Err(FenceBlocker::NoFailoverHost { obstacles: obstacles.take(MAX_LISTED).collect() })
    }

    /// Returns why a run would not be begun now, if it is an automatic fencing.
    pub(crate) fn reason_to_call_off(&self, now: Now, id: &HostId, run: &PowerRun) -> Option<CallOff> {
        let needed_by = run.request().needed_by.as_ref()?;
        if self.in_maintenance(id) {
            return Some(CallOff::Maintenance);
        }
        if self.needs_no_fencing(id) {
            return Some(CallOff::Reconnected);
        }

        let host = self.hosts.get(id)?;
        let mut groups =
            self.groups.of_host(id).chain([needed_by]).filter_map(|group| self.config.groups.get(group));
        let can_move_any = groups.any(|group| self.check_failover_host(now, id, host, group).is_ok());
        if can_move_any && self.unmanaged_group_on(id).is_none() {
            None
        } else {
            Some(CallOff::NoGroupCanMove)
        }
    }

    /// Returns true if the retry of a failed fencing waits, without a time limit, until a group can move.
    pub(crate) fn is_retry_postponed(&self, now: Now, id: &HostId, run: &PowerRun) -> bool {
        run.awaits_retry() && self.reason_to_call_off(now, id, run) == Some(CallOff::NoGroupCanMove)
    }

    /// Enforces `fence_attempts`. An attempt that a previous manager process did not finish may be repeated.
    fn check_attempts(&self, now: Now, id: &HostId) -> Result<(), FenceBlocker> {
        if self.fencing.of(id).unfinished_fencing.is_some() {
            return Ok(());
        }
        let Some(limit) = self.fence_limit(now, id) else { return Ok(()) };

        // Another attempt would fail like the last one, so suggest a manual confirmation first.
        match self.last_fence_error(id) {
            Some(error) => Err(FenceBlocker::LastAttemptFailed { error: error.to_owned() }),
            None => Err(limit),
        }
    }

    /// Delays a fencing if too many fencings are running, if too many hosts are lost, or if hosts are still
    /// reconnecting after an outage.
    fn check_other_hosts(&self, now: Now, reason: &FenceReason) -> Result<(), FenceDelay> {
        if self.fencing.runs().values().filter(|run| run.is_fence()).count() >= MAX_CONCURRENT_FENCINGS {
            let wait = FenceWait::TooManyFencings { limit: MAX_CONCURRENT_FENCINGS };
            return Err(FenceDelay::Until(now.mono + Duration::from_secs(1), wait));
        }

        if let Some(outage) = self.widespread_outage(now) {
            return Err(FenceDelay::Outage(blocked(reason, FenceBlocker::WidespreadOutage { outage })));
        }

        // After a network outage, hosts reconnect one by one. The first one to return must not cause the
        // others to be fenced.
        let Some(cut_off_at) = self.hosts.cut_off_at() else { return Ok(()) };
        let settled_at = cut_off_at + self.config.settings.detection_time * 2;
        wait_until(now, settled_at, blocked(reason, FenceBlocker::HostsReconnecting))
    }

    /// Checks whether an operator may fence a host. `force` skips the checks of its partners and of earlier
    /// fencings.
    pub(crate) fn check_operator_fence(&self, host: &HostId, force: bool) -> Result<(), Denial> {
        self.require_acting()?;
        self.require_host(host)?;
        let fence = DeniedOperation::Fence { host: host.clone() };

        if let Some(run) = self.fencing.runs().get(host) {
            // An operator who has repaired the device need not wait for the next automatic retry.
            if run.is_fence() && !run.awaits_retry() {
                return Err(
                    fence.because("Another fence request is already in progress. Wait for it to finish.")
                );
            }
            if run.grants_access() {
                return Err(fence.because("Host is being powered on or unfenced. Wait for that to finish."));
            }
        }

        if !force {
            if self.is_fenced(host) {
                return Err(fence.because("Host has already been fenced."));
            }

            // The partners are the other hosts of this host's groups. At least one partner must be able to
            // take over the groups.
            let partners = self.partners(host);
            let active: Vec<&HostId> = partners.iter().filter(|partner| self.is_activated(partner)).collect();
            if !partners.is_empty() && active.is_empty() {
                return Err(fence.because("Partner is deactivated."));
            }
            if !partners.is_empty() && !active.iter().any(|partner| self.hosts.is_up(partner)) {
                return Err(fence.because("Partner is disconnected."));
            }
        }

        if !self.hosts.can_be_fenced(host) {
            return Err(fence.because("Host has no fence device."));
        }
        if let Some(why) = self.objection_to_all_levels(host) {
            return Err(fence.because(format!("Host has no usable fence device: {why}.")));
        }
        Ok(())
    }

    /// Returns true if `ctool ha fence` would be accepted without `--force`.
    pub(crate) fn accepts_fence_command(&self, host: &HostId) -> bool {
        self.check_operator_fence(host, false).is_ok()
    }

    /// Returns true if the power state of an unreachable host may be queried. If the host was never seen, its
    /// fence devices are untested. It must then have had `detection_time` to respond, and its kernel must be
    /// silent.
    pub(crate) fn may_query_power(&self, now: Now, id: &HostId) -> bool {
        let Some(host) = self.hosts.get(id) else { return false };
        let is_unreachable = matches!(host.state, HostState::Lost | HostState::Unseen) || host.has_left();
        if !is_unreachable || self.is_distrusted(id) {
            return false;
        }

        let is_known = self.state.seen.contains(id) || self.state.fences.contains_key(id);
        let had_time = now.mono.since(self.leadership.started_at()) >= self.config.settings.detection_time;
        is_known || (had_time && host.is_kernel_silent)
    }

    /// Returns an unmanaged group that was last seen active on a host. Such a group prevents automatic
    /// fencing of the host.
    pub(crate) fn unmanaged_group_on(&self, host: &HostId) -> Option<&GroupId> {
        self.groups
            .of_host(host)
            .filter(|id| !self.is_managed(id) && !self.is_instance(id) && !self.groups.is_held_by_job(id))
            .find(|id| self.was_last_active_on(id, host))
    }

    pub(super) fn was_last_active_on(&self, group: &GroupId, host: &HostId) -> bool {
        let Some(group) = self.config.groups.get(group) else { return false };
        group
            .members
            .iter()
            .filter_map(|member| self.resources.state_of(member, host))
            .any(|observed| observed.was_last_active)
    }

    /// Returns the reason if `fence_attempts` forbids another automatic fencing of a host.
    fn fence_limit(&self, now: Now, host: &HostId) -> Option<FenceBlocker> {
        match self.config.settings.fence_attempts {
            FenceAttempts::OnceUntilReset if self.is_fenced(host) => Some(FenceBlocker::NotReset),
            FenceAttempts::Within { count, window }
                if self.fencings_within(now, host, window)
                    >= usize::try_from(count).unwrap_or(usize::MAX) =>
            {
                Some(FenceBlocker::AttemptLimit { limit: count })
            }
            FenceAttempts::OnceUntilReset | FenceAttempts::Within { .. } => None,
        }
    }

    /// Returns true if the past fencings of a host need no alert any more: the manager has begun each fencing, none
    /// is within the window of `fence_attempts`, and the fence devices need no attention.
    pub(crate) fn have_fencings_expired(&self, now: Now, host: &HostId) -> bool {
        let FenceAttempts::Within { window, .. } = self.config.settings.fence_attempts else { return false };
        self.fencings_within(now, host, window) == 0
            && !self.has_operator_begun_fencing(host)
            && !self.has_unresolved_off_call(host)
    }

    /// Returns true if an operator has begun one of the stored fencings of a host.
    ///
    /// A retry is stored like an operator's attempt, because neither counts against `fence_attempts`. So all attempts
    /// between a failed call of `off` and the next success count as part of the same fencing.
    fn has_operator_begun_fencing(&self, host: &HostId) -> bool {
        let mut is_unfinished = false;
        for attempt in self.attempts_to_power_off(host) {
            if !attempt.automatic && !is_unfinished {
                return true;
            }
            is_unfinished = (is_unfinished || attempt.has_called_off()) && !attempt.has_succeeded();
        }
        false
    }

    /// Returns true if the last fencing that called `off` has not succeeded.
    ///
    /// Only `off` tests whether a device can switch the power. The periodic check asks only for the status. So does
    /// a fencing whose host is already off, or reconnects in time.
    pub(crate) fn has_unresolved_off_call(&self, host: &HostId) -> bool {
        let last_call = self.attempts_to_power_off(host).rfind(|attempt| attempt.has_called_off());
        last_call.is_some_and(|attempt| !attempt.has_succeeded())
    }

    /// Returns how often a host was fenced automatically within the last `window`.
    pub(crate) fn fencings_within(&self, now: Now, host: &HostId, window: Duration) -> usize {
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        let automatic = self.state.fence_attempts(host).iter().filter(|attempt| attempt.automatic);
        automatic
            .filter(|attempt| now.wall.0.saturating_sub(attempt.at.saturating_add(attempt.shift)) < window)
            .count()
    }

    /// Returns the error of the last completed attempt to power off a host, if that attempt failed.
    pub(crate) fn last_fence_error(&self, host: &HostId) -> Option<&str> {
        let (success, result) =
            self.attempts_to_power_off(host).rev().find_map(|attempt| attempt.result.as_ref())?;
        if *success { None } else { Some(result) }
    }

    fn attempts_to_power_off(
        &self,
        host: &HostId,
    ) -> impl DoubleEndedIterator<Item = &FenceAttempt> + use<'_> {
        self.state.fence_attempts(host).iter().filter(|attempt| attempt.is(FenceAction::Off))
    }

    /// Returns HALO's "fenced" flag: since the last `ctool ha reset` of the host, the host was fenced or an
    /// automatic fencing was attempted.
    pub(crate) fn is_fenced(&self, host: &HostId) -> bool {
        self.attempts_to_power_off(host).any(|attempt| attempt.automatic || attempt.has_succeeded())
    }

    /// Detects that very many hosts are lost. It is then more likely that this manager is cut off from the
    /// network, so it must not fence. Returns `None` if there is no such outage.
    pub(crate) fn widespread_outage(&self, now: Now) -> Option<WidespreadOutage> {
        let all: Vec<_> = self.hosts.values().filter(|host| host.config.is_some()).collect();

        let visible = all.iter().filter(|host| is_visible(host)).count();
        if visible * 2 < all.len() {
            return Some(WidespreadOutage::MinorityVisible { visible, hosts: all.len() });
        }

        // Count the hosts that were lost together with the most recent one, and are not proven off.
        let settings = &self.config.settings;
        let window = settings.detection_time + settings.heartbeat_interval * 2;
        let losses = all.iter().filter(|host| host.off_proof.is_none()).filter_map(|host| host.lost_at);
        let newest = losses.clone().max()?;
        let lost =
            losses.filter(|at| newest.since(*at) <= window && now.mono.since(*at) < window * 1000).count();

        let limit = (all.len() * usize::from(settings.blast_radius_percent) / 100).max(1);
        if lost > limit { Some(WidespreadOutage::LostTogether { lost, limit }) } else { None }
    }

    /// Returns until when a host that is shutting down is protected from fencing.
    fn shuts_down_until(&self, id: &HostId) -> Option<Mono> {
        Some(self.hosts.get(id)?.departure?.since + SHUTDOWN_GRACE)
    }

    /// Returns true if a host is connected and no resource requires it to be fenced.
    pub(crate) fn needs_no_fencing(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.is_up() && entry.must_fence.is_none())
    }

    /// Returns true if a group is still failing over and needs this host to stay off.
    pub(crate) fn must_stay_off(&self, now: Now, host: &HostId) -> bool {
        let mut groups = self.groups.of_host(host).filter_map(|id| self.config.groups.get(id));
        groups.any(|group| {
            let is_settled = matches!(
                self.phase(&group.id),
                None | Some(Phase::Running | Phase::Partial | Phase::Failed | Phase::Frozen)
            );
            !is_settled
                && !self.is_stopped_by_operator(group)
                && self.is_managed(&group.id)
                && self.best_host_except(now, group, Some(host)).is_ok()
        })
    }

    /// Returns true if a host must be unfenced before any resource may start on it.
    pub(crate) fn awaits_unfencing(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| {
            let boot = entry.agent.as_ref().map(|agent| &agent.boot);
            boot.is_some() && self.fencing.of(host).unfenced.as_ref() != boot && entry.can_be_fenced()
        })
    }

    /// Returns true if a host's unfencing is pending and has not failed.
    pub(crate) fn is_being_unfenced(&self, host: &HostId) -> bool {
        self.awaits_unfencing(host) && self.fencing.of(host).unfencing_failed.is_none()
    }

    /// Returns the error if a host needs unfencing and the last attempt failed.
    pub(crate) fn unfencing_error(&self, host: &HostId) -> Option<&str> {
        let (error, _) = self.fencing.of(host).unfencing_failed.as_ref()?;
        if self.awaits_unfencing(host) { Some(error) } else { None }
    }
}

/// Returns true if a host is evidence that this manager is not cut off from the network. That is so if the
/// host is connected, is proven off, or has shut down in an orderly way.
fn is_visible(host: &HostEntry) -> bool {
    // An off-proof from a watchdog does not count, because watchdogs also reset hosts when this manager is
    // cut off.
    let was_seen_off = host.off_proof.as_ref().is_some_and(|off| off.evidence != OffEvidence::Watchdog);
    // A shutdown counts only if this manager process has observed it. After an earlier shutdown, the host may
    // have booted while no manager was running.
    let was_seen_leaving = host.has_left() && host.was_registered;

    host.is_up() || was_seen_off || was_seen_leaving
}

fn blocked(reason: &FenceReason, blocker: FenceBlocker) -> FenceWait {
    FenceWait::Blocked { reason: reason.clone(), blocker }
}

/// Delays the fencing if `until` is in the future.
fn wait_until(now: Now, until: Mono, wait: FenceWait) -> Result<(), FenceDelay> {
    if now.mono < until { Err(FenceDelay::Until(until, wait)) } else { Ok(()) }
}
