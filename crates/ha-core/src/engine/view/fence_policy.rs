//! The fencing policy: when a host may be fenced, queried or unfenced, and why not.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::command::Denied;
use coordinatool_ha_model::config::{FenceAttempts, FenceLevel, Group};
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::status::{HostState, Phase};

use super::View;
use super::management::conflict;
use super::placement::{MAX_LISTED, Obstacle};
use crate::engine::parts::fencing::PowerRun;
use crate::engine::parts::hosts::{HostEntry, OffEvidence, OffProof, Stage};

/// The maximum number of hosts that are fenced concurrently.
const MAX_CONCURRENT_FENCINGS: usize = 10;
/// How long a host that has announced a shutdown is protected from fencing, even if it goes silent.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(120);

/// The reason why a host is not fenced now.
pub enum Hold {
    /// Decide again at this time.
    Until(Mono, String),
    /// Do not fence, but query the fence devices in case the host is already off.
    QueryPower(String),
    /// An operator must act, or the situation must change.
    Operator(String),
}

impl View<'_> {
    /// Decides whether a host may be fenced automatically on behalf of a group. Returns the reason for
    /// fencing it.
    pub fn may_fence(&self, now: Now, id: &HostId, group: &Group) -> Result<String, Hold> {
        let host = self.hosts.get(id).ok_or_else(|| Hold::Operator(format!("host {id} is unknown")))?;
        let why = self.reason_to_fence(id, host, group)?;
        self.check_grace_periods(now, id, host)?;
        self.check_devices_and_groups(id, host, &why)?;
        self.check_failover_host(now, id, group, &why)?;
        self.check_limits(now, id, host, &why)?;
        Ok(why)
    }

    /// A host is fenced only if it is lost, or has a resource that cannot be stopped.
    fn reason_to_fence(&self, id: &HostId, host: &HostEntry, group: &Group) -> Result<String, Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let fence_command = fence_advice(id);
        let confirm = confirm_advice(id);
        if host.config.is_none() {
            return operator(format!(
                "{id} is no longer in the configuration, but {} may still be active there; {confirm}",
                group.id
            ));
        }
        let why = match (&host.must_fence, host.state) {
            (Some(cause), _) => cause.why.clone(),
            (None, HostState::Lost | HostState::Fencing) => host.detail.clone(),
            (None, HostState::Unseen) => {
                let advice = match self.last_fencing_failed(id) {
                    Some(why) => format!("its fence devices failed to power it off ({why}); {confirm}"),
                    None => format!("if the host is dead, run `{fence_command}`"),
                };
                return operator(format!("the group may be running on {id} ({}); {advice}", host.detail));
            }
            (None, HostState::Off) => {
                let group = &group.id;
                return operator(format!(
                    "{id} is down ({}), but {group} is not proven to be stopped there; {confirm}",
                    host.detail
                ));
            }
            (None, HostState::Refused) => return operator(format!("{id} cannot be used: {}", host.detail)),
            (None, _) => return operator(format!("waiting for {id} ({})", host.detail)),
        };
        Ok(why)
    }

    /// A host is not fenced right after its loss, while it reconnects, or while it shuts down.
    fn check_grace_periods(&self, now: Now, id: &HostId, host: &HostEntry) -> Result<(), Hold> {
        if let Some(lost) = host.lost_at {
            let settled = lost + self.config.settings.heartbeat_interval;
            if now.mono < settled && host.must_fence.is_none() {
                return Err(Hold::Until(
                    settled,
                    format!("{id} is lost; waiting briefly before deciding whether to fence it"),
                ));
            }
        }
        // The agent has responded on a new connection. Wait until the registration completes or times out.
        if host.must_fence.is_none() && matches!(host.link, Some((_, Stage::Sealing))) {
            let given_up = host.dialled + self.config.settings.detection_time;
            if now.mono < given_up {
                return Err(Hold::Until(given_up, format!("{id} was lost but is reconnecting")));
            }
        }
        let leaves = self.shuts_down_until(id).filter(|until| now.mono < *until);
        if let Some(until) = leaves {
            return Err(Hold::Until(until, format!("{id} is shutting down")));
        }
        Ok(())
    }

    /// Fencing needs trusted devices, and must not take an unmanaged group down.
    fn check_devices_and_groups(&self, id: &HostId, host: &HostEntry, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let fence_command = fence_advice(id);
        let confirm = confirm_advice(id);
        if !host.can_be_fenced() {
            return operator(format!("{id} needs fencing ({why}), but has no fence device; {confirm}"));
        }
        if let Some(distrust) = &host.distrust {
            return operator(format!("the fence devices of {id} are not trusted: {distrust}; {confirm}"));
        }
        if let Some(unmanaged) = self.unmanaged_group_on(id) {
            return operator(format!(
                "{id} needs fencing ({why}), but is not fenced automatically because {unmanaged} \
                     is unmanaged and was active there; to fence it anyway, run `{fence_command}`"
            ));
        }
        Ok(())
    }

    /// Fencing is useful only if another host can run the group.
    fn check_failover_host(&self, now: Now, id: &HostId, group: &Group, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        // Do not power off a running host just to retry the group on a host where it has already failed.
        let is_alive = self.hosts.get(id).is_some_and(|host| host.must_fence.is_some());
        let active = group.hosts().filter(|other| *other != id).any(|other| {
            if is_alive {
                self.can_run_on(now, group, other).is_ok()
            } else {
                self.can_take(group, other).is_ok()
            }
        });
        if !active {
            let others = group.hosts().filter(|other| *other != id);
            let obstacles: Vec<Obstacle> = others
                .filter_map(|other| self.can_run_on(now, group, other).err())
                .take(MAX_LISTED)
                .collect();
            let why_not: Vec<String> = obstacles.iter().map(ToString::to_string).collect();
            let command = obstacles.iter().find_map(Obstacle::command);
            let command = command.map_or_else(String::new, |command| format!("; run `{command}`"));
            let why_not = why_not.join(", ");
            return operator(format!(
                "{id} needs fencing ({why}), but is not fenced because no other host can run the \
                     group ({why_not}){command}"
            ));
        }
        Ok(())
    }

    /// Limits the attempts for one host, the concurrent fencings, and the number of hosts that are lost together.
    fn check_limits(&self, now: Now, id: &HostId, host: &HostEntry, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let fence_command = fence_advice(id);
        let confirm = confirm_advice(id);
        if !host.resumed
            && let Some(text) = self.fence_limit(now, id)
        {
            // Another attempt would fail like the last one, so suggest a manual confirmation first.
            if let Some(failed) = self.last_fencing_failed(id) {
                return operator(format!(
                    "{id} needs fencing ({why}), but its fence devices failed to power it off \
                         ({failed}); {confirm}; otherwise repair the devices and run `ctool ha reset \
                         {id}`"
                ));
            }
            return operator(format!("{id} needs fencing ({why}), but {text}"));
        }
        if self.fencing.runs().values().filter(|run| run.is_fence()).count() >= MAX_CONCURRENT_FENCINGS {
            return Err(Hold::Until(
                now.mono + Duration::from_secs(1),
                format!(
                    "waiting to fence {id}: the maximum of {MAX_CONCURRENT_FENCINGS} hosts are already being fenced"
                ),
            ));
        }
        if let Some(text) = self.outside_blast_radius(now) {
            return Err(Hold::QueryPower(format!(
                "{id} needs fencing ({why}), but automatic fencing is suspended because {text}; to \
                 fence it anyway, run `{fence_command}`"
            )));
        }
        // After a network outage, hosts reconnect one by one. The first one to return must not cause the
        // others to be fenced.
        let settled = self.hosts.cut_off_at().map(|at| at + self.config.settings.detection_time * 2);
        if let Some(settled) = settled.filter(|settled| now.mono < *settled) {
            return Err(Hold::Until(
                settled,
                format!(
                    "{id} needs fencing ({why}), but fencing is delayed so that hosts can reconnect \
                     after a widespread outage"
                ),
            ));
        }
        Ok(())
    }

    /// Checks whether an operator may fence a host. `force` skips the checks of its partners and of earlier
    /// fencings.
    pub fn check_operator_fence(&self, host: &HostId, force: bool) -> Result<(), Denied> {
        self.require_acting()?;
        self.require_host(host)?;
        let refuse = |why: &str| conflict(format!("Will not fence '{host}': {why}"));
        // An operator who has repaired the device need not wait for the next automatic retry.
        if self.fencing.runs().get(host).is_some_and(|run| run.is_fence() && !run.awaits_retry()) {
            return refuse("Another fence request is already in progress. Wait for it to finish.");
        }
        if self.fencing.runs().get(host).is_some_and(PowerRun::grants_access) {
            return refuse("Host is being powered on or unfenced. Wait for that to finish.");
        }
        let partners = self.partners(host);
        if !force {
            if self.is_fenced(host) {
                return refuse("Host has already been fenced.");
            }
            if !partners.is_empty() && !partners.iter().any(|partner| self.is_active(partner)) {
                return refuse("Partner is deactivated.");
            }
            let connected = |partner: &HostId| self.is_active(partner) && self.hosts.is_up(partner);
            if !partners.is_empty() && !partners.iter().any(connected) {
                return refuse("Partner is disconnected.");
            }
        }
        if !self.hosts.get(host).is_some_and(|host| host.can_be_fenced()) {
            return refuse("Host has no fence device.");
        }
        Ok(())
    }

    /// Returns true if `ctool ha fence` would be accepted without `--force`.
    pub fn would_fence(&self, host: &HostId) -> bool {
        self.check_operator_fence(host, false).is_ok()
    }

    /// Returns true if the power state of an unreachable host may be queried. If the host was never seen, its
    /// fence devices are untested. It must then have had `detection_time` to respond, and its kernel must be
    /// silent.
    pub fn may_query_power(&self, now: Now, id: &HostId) -> bool {
        let known = self.state.seen.contains(id) || self.state.fences.contains_key(id);
        let waited = now.mono.since(self.leadership.begun()) >= self.config.settings.detection_time;
        self.hosts.get(id).is_some_and(|host| {
            host.distrust.is_none()
                && (matches!(host.state, HostState::Lost | HostState::Unseen) || host.has_left())
                && (known || (waited && host.unanswered))
        })
    }

    /// Returns an unmanaged group that was last seen active on a host. Such a group prevents automatic
    /// fencing of the host.
    pub fn unmanaged_group_on(&self, host: &HostId) -> Option<&GroupId> {
        let was_there = |id: &&GroupId| {
            self.config.groups.get(*id).is_some_and(|group| {
                group
                    .members
                    .iter()
                    .any(|member| self.resources.known(member, host).is_some_and(|known| known.last_active))
            })
        };
        self.groups
            .of_host(host)
            .filter(|id| !self.is_managed(id) && !self.is_instance(id) && !self.groups.is_held(id))
            .find(was_there)
    }

    /// Returns the reason if `fence_attempts` forbids another automatic fencing of a host.
    fn fence_limit(&self, now: Now, host: &HostId) -> Option<String> {
        match self.config.settings.fence_attempts {
            FenceAttempts::OnceUntilReset => self.is_fenced(host).then(|| {
                format!(
                    "it has not been reset since it was last fenced; to allow automatic fencing again, \
                     run `ctool ha reset {host}`"
                )
            }),
            FenceAttempts::Within { count, window } => (self.fencings_within(now, host, window)
                >= usize::try_from(count).unwrap_or(usize::MAX))
            .then(|| {
                format!(
                    "it has reached the limit of {count} automatic fencings (`fence_attempts`); to allow \
                 another one, run `ctool ha reset {host}`"
                )
            }),
        }
    }

    /// Returns how often a host was fenced automatically within the last `window`.
    pub fn fencings_within(&self, now: Now, host: &HostId, window: Duration) -> usize {
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        let automatic = self.state.fences.get(host).into_iter().flatten().filter(|attempt| attempt.automatic);
        automatic
            .filter(|attempt| now.wall.0.saturating_sub(attempt.at.saturating_add(attempt.shift)) < window)
            .count()
    }

    /// Returns the error of the last completed attempt to power off a host, if that attempt failed.
    pub fn last_fencing_failed(&self, host: &HostId) -> Option<&str> {
        let attempts = self.state.fences.get(host)?;
        let last =
            attempts.iter().rev().find(|attempt| attempt.action == "off" && attempt.result.is_some())?;
        last.result.as_ref().filter(|(success, _)| !success).map(|(_, why)| why.as_str())
    }

    /// Returns HALO's "fenced" flag: since its last reset, the host was fenced or an automatic fencing was
    /// attempted.
    pub fn is_fenced(&self, host: &HostId) -> bool {
        self.state.fences.get(host).is_some_and(|all| {
            all.iter().any(|attempt| {
                attempt.action == "off" && (attempt.automatic || matches!(attempt.result, Some((true, _))))
            })
        })
    }

    /// Returns a reason not to fence if so many hosts are lost that this manager is more likely to be the one
    /// cut off.
    pub fn outside_blast_radius(&self, now: Now) -> Option<String> {
        let all: Vec<_> = self.hosts.values().filter(|host| host.config.is_some()).collect();
        // Watchdog resets do not count, because they also occur when this manager is cut off.
        let seen_off = |off: &OffProof| off.evidence != OffEvidence::Watchdog;
        // Neither does a stored shutdown, because the host may have booted while no manager was running.
        let seen_leaving = |host: &HostEntry| host.has_left() && host.seen;
        let visible = all
            .iter()
            .filter(|host| host.is_up() || host.off.as_ref().is_some_and(seen_off) || seen_leaving(host))
            .count();
        if visible * 2 < all.len() {
            return Some(format!(
                "only {visible} of {} hosts are reachable or known to be off, so this manager may \
                     be cut off from the network",
                all.len()
            ));
        }
        let settings = &self.config.settings;
        let window = settings.detection_time + settings.heartbeat_interval * 2;
        let newest = all.iter().filter(|host| host.off.is_none()).filter_map(|host| host.lost_at).max()?;
        let lost = all
            .iter()
            .filter(|host| host.off.is_none())
            .filter_map(|host| host.lost_at)
            .filter(|at| newest.since(*at) <= window && now.mono.since(*at) < window * 1000)
            .count();
        let limit = (all.len() * usize::from(settings.blast_radius_percent) / 100).max(1);
        (lost > limit).then(|| format!("{lost} hosts were lost at the same time (the limit is {limit})"))
    }

    /// Returns until when a host that is shutting down is protected from fencing.
    fn shuts_down_until(&self, id: &HostId) -> Option<Mono> {
        Some(self.hosts.get(id)?.departure?.since + SHUTDOWN_GRACE)
    }

    /// Returns the configured fence levels of a host, except those that contain a distrusted device.
    pub fn levels(&self, host: &HostId) -> Vec<FenceLevel> {
        let Some(config) = self.hosts.get(host).and_then(|host| host.config.as_ref()) else {
            return Vec::new();
        };
        let Some(distrusted) = self.state.distrusted_devices.get(host) else { return config.fencing.clone() };
        let is_trusted =
            |level: &&FenceLevel| !level.devices.iter().any(|device| distrusted.contains_key(&device.name));
        config.fencing.iter().filter(is_trusted).cloned().collect()
    }

    /// Returns true if a host is connected and no resource requires it to be fenced.
    pub fn is_back(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.is_up() && entry.must_fence.is_none())
    }

    pub fn is_distrusted(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.distrust.is_some())
    }

    /// Returns true if a group is still failing over and needs this host to stay off.
    pub fn is_needed_off(&self, now: Now, host: &HostId) -> bool {
        self.groups.of_host(host).any(|id| {
            let Some(group) = self.config.groups.get(id) else { return false };
            let settled = self.groups.get(id).is_none_or(|entry| {
                matches!(entry.phase, Phase::Running | Phase::Partial | Phase::Failed | Phase::Frozen)
            });
            let stopped = self.is_stopped_by_operator(group);
            !settled && !stopped && self.is_managed(id) && self.choose(now, group, Some(host)).is_ok()
        })
    }

    /// Returns true if a host must be unfenced before any resource may start on it.
    pub fn awaits_unfencing(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| {
            let boot = entry.agent.as_ref().map(|agent| &agent.boot);
            boot.is_some() && entry.unfenced.as_ref() != boot && entry.can_be_fenced()
        })
    }

    /// Returns true if a host's unfencing is pending and has not failed.
    pub fn is_being_unfenced(&self, host: &HostId) -> bool {
        self.awaits_unfencing(host)
            && self.hosts.get(host).is_some_and(|host| host.unfencing_failed.is_none())
    }

    /// Returns the error if a host needs unfencing and the last attempt failed.
    pub fn unfencing_failure(&self, host: &HostId) -> Option<String> {
        let (why, _) = self.hosts.get(host)?.unfencing_failed.as_ref()?;
        self.awaits_unfencing(host).then(|| format!("unfencing {host} failed: {why}"))
    }
}

fn fence_advice(host: &HostId) -> String {
    format!("ctool ha fence {host}")
}

fn confirm_advice(host: &HostId) -> String {
    format!("if you have verified that {host} is powered off, run `ctool ha confirm-off {host}`")
}
