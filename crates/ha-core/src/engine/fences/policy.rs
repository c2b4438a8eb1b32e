//! When a host may be fenced without an operator, and why not.

use super::*;
use crate::engine::hosts::Stage;
use crate::engine::placement::{NAMED, Obstacle};

impl Engine {
    /// A group needs to know that a host is off. Fences it if that is allowed; says what is waited for.
    pub(in crate::engine) fn consider_fence(&mut self, now: Now, id: &HostId, group: &Arc<Group>) -> String {
        if let Some(until) = self.watchdog_fired(id)
            && self.hosts.get(id).is_some_and(|host| host.lost_at.is_some() && host.off.is_none())
        {
            if now.mono >= until {
                if let Some(host) = self.hosts.get_mut(id) {
                    host.off = Some(OffProof { read: now.mono, stands: true, how: OffProof::BY_WATCHDOG });
                }
                self.note(now, "fence", id.as_str(), None, Some(OffProof::BY_WATCHDOG.to_owned()));
                self.host_is_off(now, id);
                return format!("{id} was reset by its watchdog");
            }
            self.timers.by(Timer::Group(group.id.clone()), until);
        }
        if self.hosts.get(id).is_some_and(|host| host.silence.is_some()) {
            return format!("{id} shall be off: it must fall silent");
        }
        if let Some(run) = self.power.get(id) {
            return match run.kind {
                PowerKind::Fence { .. } if matches!(run.course, Course::Listen) => {
                    format!("{id} was powered off; the other hosts are listened to")
                }
                PowerKind::Fence { .. } if run.pause_until.is_some() => {
                    format!(
                        "fencing {id} failed and is tried again: {}; once you have seen that it is off: coordinatool-client ha confirm-off {id}",
                        run.failed
                    )
                }
                PowerKind::Fence { .. } => format!("{id} is being powered off"),
                PowerKind::WaitOut => format!(
                    "an attempt of an earlier manager to fence {id} is waited out; once you have seen that it is off: coordinatool-client ha confirm-off {id}"
                ),
                PowerKind::On => format!("{id} is being powered on"),
                PowerKind::Unfence => format!("{id} is being let in by its fence devices"),
                // It is asked again and again; what keeps it from being fenced is what an operator must know.
                PowerKind::Look => match self.may_fence(now, id, group) {
                    Err(Hold::Until(_, text) | Hold::Look(text) | Hold::Operator(text)) => text,
                    Ok(_) => format!("the fence device of {id} is being asked"),
                },
            };
        }
        match self.may_fence(now, id, group) {
            Ok(why) => {
                self.begin_power(now, id, PowerKind::Fence { automatic: true }, "manager", &why, None);
                format!("{id} is being powered off")
            }
            Err(Hold::Until(at, text)) => {
                self.timers.by(Timer::Group(group.id.clone()), at);
                text
            }
            Err(Hold::Look(text)) => {
                self.cut_off_at = Some(now.mono);
                // Those that are off already need no action: a rack without power.
                self.ask_power_regularly(now, id, group);
                text
            }
            Err(Hold::Operator(text)) => {
                // What is off already needs neither a fencing nor an operator.
                if self.may_be_asked(now, id) {
                    self.ask_power_regularly(now, id, group);
                }
                text
            }
        }
    }

    /// Whether its devices may be asked whether a host is off: it is out of reach. One that this manager has never seen
    /// alive, so that nothing is known of its devices either, must have had time to answer, and its kernel must be silent.
    fn may_be_asked(&self, now: Now, id: &HostId) -> bool {
        let known = self.state.seen.contains(id) || self.state.fences.contains_key(id);
        let waited = now.mono.since(self.begun) >= self.config.settings.detection_time;
        self.hosts.get(id).is_some_and(|host| {
            host.distrust.is_none()
                && (matches!(host.state, HostState::Lost | HostState::Unseen) || host.has_left())
                && (known || (waited && host.unanswered))
        })
    }

    /// Asks a host's devices again and again while a group needs to know whether it is off.
    fn ask_power_regularly(&mut self, now: Now, id: &HostId, group: &Group) {
        if let Some(again) = self.ask_power_if_due(now, id) {
            self.timers.by(Timer::Group(group.id.clone()), again);
        }
    }

    /// The same for a job, which is looked at often enough.
    pub(in crate::engine) fn ask_whether_off(&mut self, now: Now, id: &HostId) {
        if self.may_be_asked(now, id) {
            self.ask_power_if_due(now, id);
        }
    }

    /// Gives a time by which it is due again.
    fn ask_power_if_due(&mut self, now: Now, id: &HostId) -> Option<Mono> {
        let every = self.config.settings.detection_time;
        let host = self.hosts.get(id).filter(|host| host.can_be_fenced())?;
        let due = host.power_read.map_or(now.mono, |read| read + every);
        if due <= now.mono {
            self.read_power(now, id);
        }
        Some(due.max(now.mono) + every)
    }

    /// Whether a host may be fenced without an operator, and why.
    pub(super) fn may_fence(&self, now: Now, id: &HostId, group: &Group) -> Result<String, Hold> {
        let operator = |text: String| Err(Hold::Operator(text));
        let by_hand = format!("coordinatool-client ha fence {id}");
        let confirm = format!("once you have seen that it is off: coordinatool-client ha confirm-off {id}");
        let Some(host) = self.hosts.get(id) else { return operator(format!("{id} is unknown")) };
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
        // A host that lives is not switched off to try what failed elsewhere.
        let lives = host.must_fence.is_some();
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
        if self.power.values().filter(|run| run.is_fence()).count() >= AT_ONCE {
            return Err(Hold::Until(
                now.mono + Duration::from_secs(1),
                format!("{AT_ONCE} hosts are being fenced already"),
            ));
        }
        if let Some(text) = self.outside_blast_radius(now) {
            return Err(Hold::Look(format!("{id} is lost ({why}), but {text}; {by_hand}")));
        }
        // Hosts come back one after the other: the first must not have the others fenced.
        let settled = self.cut_off_at.map(|at| at + self.config.settings.detection_time * 2);
        if let Some(settled) = settled.filter(|settled| now.mono < *settled) {
            return Err(Hold::Until(
                settled,
                format!("{id} is lost ({why}); others that were lost have time to come back"),
            ));
        }
        Ok(why)
    }

    /// A group that was on a host and may not be touched.
    pub(in crate::engine) fn unmanaged_group_on(&self, host: &HostId) -> Option<&GroupId> {
        let was_there = |id: &&GroupId| {
            self.config.groups.get(*id).is_some_and(|group| {
                group
                    .members
                    .iter()
                    .any(|member| self.known(member, host).is_some_and(|known| known.last_active))
            })
        };
        self.groups_of
            .get(host)?
            .iter()
            .filter(|id| !self.is_managed(id) && !self.is_instance(id) && !self.is_held(id))
            .find(was_there)
    }

    /// Why a host may not be fenced automatically once more.
    pub(super) fn fence_limit(&self, now: Now, host: &HostId) -> Option<String> {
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
    pub(in crate::engine) fn fencings_within(&self, now: Now, host: &HostId, window: Duration) -> usize {
        let window = i64::try_from(window.as_nanos()).unwrap_or(i64::MAX);
        let automatic = self.state.fences.get(host).into_iter().flatten().filter(|attempt| attempt.automatic);
        automatic
            .filter(|attempt| now.wall.0.saturating_sub(attempt.at.saturating_add(attempt.shift)) < window)
            .count()
    }

    /// Why the last attempt to switch a host off came to nothing, if so.
    pub(in crate::engine) fn last_fencing_failed(&self, host: &HostId) -> Option<&str> {
        let attempts = self.state.fences.get(host)?;
        let last =
            attempts.iter().rev().find(|attempt| attempt.action == "off" && attempt.result.is_some())?;
        last.result.as_ref().filter(|(success, _)| !success).map(|(_, why)| why.as_str())
    }

    /// HALO's "fenced" flag: it was fenced, by whomever, or that was tried, and was not reset since.
    pub(in crate::engine) fn is_fenced(&self, host: &HostId) -> bool {
        self.state.fences.get(host).is_some_and(|all| {
            all.iter().any(|attempt| {
                attempt.action == "off" && (attempt.automatic || matches!(attempt.result, Some((true, _))))
            })
        })
    }

    /// Whether so many hosts are gone that rather this manager is cut off.
    pub(in crate::engine) fn outside_blast_radius(&self, now: Now) -> Option<String> {
        let all: Vec<_> = self.hosts.values().filter(|host| host.config.is_some()).collect();
        // Watchdogs fire as well when it is this manager that is cut off.
        let seen_off = |off: &OffProof| off.how != OffProof::BY_WATCHDOG;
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
}

/// Why a host is not fenced now.
pub(super) enum Hold {
    /// Look again at this time.
    Until(Mono, String),
    /// Ask its devices whether it is off already.
    Look(String),
    /// An operator is needed, or something must change.
    Operator(String),
}
