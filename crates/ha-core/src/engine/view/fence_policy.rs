//! The fencing policy: when a host may be fenced, queried or unfenced, and why not.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::command::Denied;
use coordinatool_ha_model::config::{FenceAttempts, FenceLevel, Group};
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::status::{HostState, Phase};

use super::View;
use super::management::conflict;
use super::placement::{NAMED, Obstacle};
use crate::engine::parts::fencing::PowerRun;
use crate::engine::parts::hosts::{HostEntry, OffEvidence, OffProof, Stage};

/// How many hosts may be fenced at the same time.
const AT_ONCE: usize = 10;
/// A server that is being shut down, and falls silent without a word, is not powered off before this time.
const SHUTDOWN: Duration = Duration::from_secs(120);

/// Why a host is not fenced now.
pub enum Hold {
    /// Look again at this time.
    Until(Mono, String),
    /// Ask its devices whether it is off already.
    Look(String),
    /// An operator is needed, or something must change.
    Operator(String),
}

impl View<'_> {
    /// Whether a host may be fenced automatically for the sake of a group. Returns the reason for fencing it.
    pub fn may_fence(&self, now: Now, id: &HostId, group: &Group) -> Result<String, Hold> {
        let host = self.hosts.get(id).ok_or_else(|| Hold::Operator(format!("{id} is unknown")))?;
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
        let by_hand = fence_advice(id);
        let confirm = confirm_advice(id);
        if host.config.is_none() {
            return operator(format!(
                "{id} is not in the configuration any more, but {} may be active there; {confirm}",
                group.id
            ));
        }
        let why = match (&host.must_fence, host.state) {
            (Some(cause), _) => cause.why.clone(),
            (None, HostState::Lost | HostState::Fencing) => host.detail.clone(),
            (None, HostState::Unseen) => {
                let advice = match self.last_fencing_failed(id) {
                    Some(why) => format!("its fence devices could not switch it off ({why}); {confirm}"),
                    None => format!("if it is dead: {by_hand}"),
                };
                return operator(format!("{id} may run it ({}); {advice}", host.detail));
            }
            (None, HostState::Off) => {
                let group = &group.id;
                return operator(format!(
                    "{id}: {}, but {group} may have been active there; {confirm}",
                    host.detail
                ));
            }
            (None, HostState::Refused) => return operator(format!("{id} cannot be used: {}", host.detail)),
            (None, _) => return operator(format!("{id}: {}", host.detail)),
        };
        Ok(why)
    }

    /// A host is not fenced right after its loss, while it reconnects, or while it shuts down.
    fn check_grace_periods(&self, now: Now, id: &HostId, host: &HostEntry) -> Result<(), Hold> {
        if let Some(lost) = host.lost_at {
            let settled = lost + self.config.settings.heartbeat_interval;
            if now.mono < settled && host.must_fence.is_none() {
                return Err(Hold::Until(settled, format!("{id} is lost")));
            }
        }
        // Its agent has answered a new connection: that is sealed or given up by then.
        if host.must_fence.is_none() && matches!(host.link, Some((_, Stage::Sealing))) {
            let given_up = host.dialled + self.config.settings.detection_time;
            if now.mono < given_up {
                return Err(Hold::Until(given_up, format!("{id} was lost, and answers again")));
            }
        }
        let leaves = self.shuts_down_until(id).filter(|until| now.mono < *until);
        if let Some(until) = leaves {
            return Err(Hold::Until(until, format!("{id} is being shut down")));
        }
        Ok(())
    }

    /// Fencing needs trusted devices, and must not take an unmanaged group down.
    fn check_devices_and_groups(&self, id: &HostId, host: &HostEntry, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let by_hand = fence_advice(id);
        let confirm = confirm_advice(id);
        if !host.can_be_fenced() {
            return operator(format!("{id} is lost ({why}) and has no fence device; {confirm}"));
        }
        if let Some(distrust) = &host.distrust {
            return operator(format!("the fence devices of {id} are not believed: {distrust}; {confirm}"));
        }
        if let Some(unmanaged) = self.unmanaged_group_on(id) {
            return operator(format!(
                "{id} is lost ({why}), but is not fenced because {unmanaged} is unmanaged and was there; {by_hand}"
            ));
        }
        Ok(())
    }

    /// Fencing is useful only if another host can run the group.
    fn check_failover_host(&self, now: Now, id: &HostId, group: &Group, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        // A host that lives is not switched off to try what failed elsewhere.
        let lives = self.hosts.get(id).is_some_and(|host| host.must_fence.is_some());
        let active = group.hosts().filter(|other| *other != id).any(|other| {
            if lives {
                self.can_run_on(now, group, other).is_ok()
            } else {
                self.can_take(group, other).is_ok()
            }
        });
        if !active {
            let others = group.hosts().filter(|other| *other != id);
            let obstacles: Vec<Obstacle> =
                others.filter_map(|other| self.can_run_on(now, group, other).err()).take(NAMED).collect();
            let why_not: Vec<String> = obstacles.iter().map(ToString::to_string).collect();
            let command = obstacles.iter().find_map(Obstacle::command);
            let command = command.map_or_else(String::new, |command| format!("; {command}"));
            let why_not = why_not.join(", ");
            return operator(format!(
                "{id} is lost ({why}), and no other host can run it ({why_not}){command}"
            ));
        }
        Ok(())
    }

    /// Limits the attempts for one host, the concurrent fencings, and the number of hosts that are lost together.
    fn check_limits(&self, now: Now, id: &HostId, host: &HostEntry, why: &str) -> Result<(), Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let by_hand = fence_advice(id);
        let confirm = confirm_advice(id);
        if !host.resumed
            && let Some(text) = self.fence_limit(now, id)
        {
            // Another attempt would end like the last one.
            if let Some(failed) = self.last_fencing_failed(id) {
                return operator(format!(
                    "{id} is lost ({why}), and its fence devices could not switch it off ({failed}); {confirm}; or, when they work again: coordinatool-client ha reset {id}"
                ));
            }
            return operator(format!("{id} is lost ({why}), but {text}"));
        }
        if self.fencing.runs().values().filter(|run| run.is_fence()).count() >= AT_ONCE {
            return Err(Hold::Until(
                now.mono + Duration::from_secs(1),
                format!("{AT_ONCE} hosts are being fenced already"),
            ));
        }
        if let Some(text) = self.outside_blast_radius(now) {
            return Err(Hold::Look(format!("{id} is lost ({why}), but {text}; {by_hand}")));
        }
        // Hosts come back one after the other: the first must not have the others fenced.
        let settled = self.hosts.cut_off_at().map(|at| at + self.config.settings.detection_time * 2);
        if let Some(settled) = settled.filter(|settled| now.mono < *settled) {
            return Err(Hold::Until(
                settled,
                format!("{id} is lost ({why}); others that were lost have time to come back"),
            ));
        }
        Ok(())
    }

    /// Whether an operator may fence a host. `force` overrides the checks of its partners and of earlier fencings.
    pub fn check_operator_fence(&self, host: &HostId, force: bool) -> Result<(), Denied> {
        self.require_acting()?;
        self.require_host(host)?;
        let refuse = |why: &str| conflict(format!("Will not fence '{host}': {why}"));
        // Who has mended the device need not wait for the next attempt.
        if self.fencing.runs().get(host).is_some_and(|run| run.is_fence() && !run.awaits_retry()) {
            return refuse("Another fence request is already in progress. Wait for it to finish.");
        }
        if self.fencing.runs().get(host).is_some_and(PowerRun::lets_in) {
            return refuse("Its power is being changed. Wait for it to finish.");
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

    /// Whether `fence` works without force.
    pub fn would_fence(&self, host: &HostId) -> bool {
        self.check_operator_fence(host, false).is_ok()
    }

    /// Whether its devices may be asked whether a host is off: it is out of reach. One that this manager has never seen
    /// alive, so that nothing is known of its devices either, must have had time to answer, and its kernel must be silent.
    pub fn may_be_asked(&self, now: Now, id: &HostId) -> bool {
        let known = self.state.seen.contains(id) || self.state.fences.contains_key(id);
        let waited = now.mono.since(self.leadership.begun()) >= self.config.settings.detection_time;
        self.hosts.get(id).is_some_and(|host| {
            host.distrust.is_none()
                && (matches!(host.state, HostState::Lost | HostState::Unseen) || host.has_left())
                && (known || (waited && host.unanswered))
        })
    }

    /// A group that was on a host and may not be touched.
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

    /// Why a host may not be fenced automatically once more.
    fn fence_limit(&self, now: Now, host: &HostId) -> Option<String> {
        match self.config.settings.fence_attempts {
            FenceAttempts::OnceUntilReset => self.is_fenced(host).then(|| {
                format!("was fenced before and not reset since: coordinatool-client ha reset {host}")
            }),
            FenceAttempts::Within { count, window } => (self.fencings_within(now, host, window)
                >= usize::try_from(count).unwrap_or(usize::MAX))
            .then(|| format!("was fenced {count} times lately: coordinatool-client ha reset {host}")),
        }
    }

    /// How often a host was fenced automatically within this time.
    pub fn fencings_within(&self, now: Now, host: &HostId, window: Duration) -> usize {
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        let automatic = self.state.fences.get(host).into_iter().flatten().filter(|attempt| attempt.automatic);
        automatic
            .filter(|attempt| now.wall.0.saturating_sub(attempt.at.saturating_add(attempt.shift)) < window)
            .count()
    }

    /// Why the last attempt to switch a host off came to nothing, if so.
    pub fn last_fencing_failed(&self, host: &HostId) -> Option<&str> {
        let attempts = self.state.fences.get(host)?;
        let last =
            attempts.iter().rev().find(|attempt| attempt.action == "off" && attempt.result.is_some())?;
        last.result.as_ref().filter(|(success, _)| !success).map(|(_, why)| why.as_str())
    }

    /// HALO's "fenced" flag: it was fenced, by whomever, or that was tried, and was not reset since.
    pub fn is_fenced(&self, host: &HostId) -> bool {
        self.state.fences.get(host).is_some_and(|all| {
            all.iter().any(|attempt| {
                attempt.action == "off" && (attempt.automatic || matches!(attempt.result, Some((true, _))))
            })
        })
    }

    /// Whether so many hosts are gone that rather this manager is cut off.
    pub fn outside_blast_radius(&self, now: Now) -> Option<String> {
        let all: Vec<_> = self.hosts.values().filter(|host| host.config.is_some()).collect();
        // Watchdogs fire as well when it is this manager that is cut off.
        let seen_off = |off: &OffProof| off.evidence != OffEvidence::Watchdog;
        let visible = all
            .iter()
            .filter(|host| host.is_up() || host.off.as_ref().is_some_and(seen_off) || host.has_left())
            .count();
        if visible * 2 < all.len() {
            return Some(format!(
                "only {visible} of {} hosts are visible: this manager may be the one that is cut off",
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
        (lost > limit).then(|| {
            format!("{lost} hosts were lost at the same time (more than {limit}): nothing is fenced")
        })
    }

    /// Until when a host that is being shut down is not powered off.
    fn shuts_down_until(&self, id: &HostId) -> Option<Mono> {
        Some(self.hosts.get(id)?.departure?.since + SHUTDOWN)
    }

    /// How a host is powered off: the levels of its configuration whose devices are all believed.
    pub fn levels(&self, host: &HostId) -> Vec<FenceLevel> {
        let Some(config) = self.hosts.get(host).and_then(|host| host.config.as_ref()) else {
            return Vec::new();
        };
        let Some(distrusted) = self.state.distrusted_devices.get(host) else { return config.fencing.clone() };
        let believed =
            |level: &&FenceLevel| !level.devices.iter().any(|device| distrusted.contains_key(&device.name));
        config.fencing.iter().filter(believed).cloned().collect()
    }

    /// A host that was lost is connected again, so that it need not be fenced any more.
    pub fn is_back(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.is_up() && entry.must_fence.is_none())
    }

    pub fn is_distrusted(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| entry.distrust.is_some())
    }

    /// Whether a group is on its way to another host, for which this one must be off.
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

    /// Whether nothing may be started on a connected host before its devices have let it in.
    pub fn awaits_unfencing(&self, host: &HostId) -> bool {
        self.hosts.get(host).is_some_and(|entry| {
            let boot = entry.agent.as_ref().map(|agent| &agent.boot);
            boot.is_some() && entry.unfenced.as_ref() != boot && entry.can_be_fenced()
        })
    }

    /// The devices of a connected host are about to let it in; nothing may be started there before that.
    pub fn is_being_let_in(&self, host: &HostId) -> bool {
        self.awaits_unfencing(host)
            && self.hosts.get(host).is_some_and(|host| host.unfencing_failed.is_none())
    }

    /// The devices of a connected host have failed to let it in: why.
    pub fn is_not_let_in(&self, host: &HostId) -> Option<String> {
        let (why, _) = self.hosts.get(host)?.unfencing_failed.as_ref()?;
        self.awaits_unfencing(host).then(|| format!("{host}: its fence devices do not let it in: {why}"))
    }
}

fn fence_advice(host: &HostId) -> String {
    format!("coordinatool-client ha fence {host}")
}

fn confirm_advice(host: &HostId) -> String {
    format!("once you have seen that it is off: coordinatool-client ha confirm-off {host}")
}
