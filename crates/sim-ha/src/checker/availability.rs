//! Availability: during an outage, each group that could be started safely runs within a stated time, without
//! an operator.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::state::record::FenceAttempt;

use super::warning::WarningFacts;
use crate::clock::{SECOND, nanoseconds};
use crate::device_names::disk_of;
use crate::devices::Behaviour;
use crate::machines::{Kernel, Volume};
use crate::managers::MANAGERS;
use crate::outages::ProbeFault;
use crate::world::World;
use crate::{Check, Exemption};

/// The time within which a group must run. It covers an `agent_grace` of 30 s, a dead BMC before a level of
/// slow outlets, and a new power query before the start of each member.
pub(crate) const TIME_TO_RUN: u64 = 240 * SECOND;

/// The additional time after a restart of the manager, in which a silent host may be booting.
pub(crate) const FIRST_CONTACT_TIME: u64 = 300 * SECOND;

/// The checker's observations of an outage.
#[derive(Debug, Default)]
pub(crate) struct OutcomeFacts {
    /// Since when each duty of the manager has been due without interruption.
    due_since: BTreeMap<Duty, u64>,
    power_offs: BTreeMap<usize, PowerOff>,
    /// When any manager process has last received a message from each host.
    heard_at: BTreeMap<usize, u64>,
    /// The hosts whose fencing may have powered off another machine, as far as any evidence shows.
    doubtful_fencings: BTreeSet<usize>,
    pub(super) warnings: WarningFacts,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Duty {
    Start(GroupId),
    /// Power a fenced host on again, as `power_on_after_fence` demands.
    PowerOn(usize),
}

/// The first order to power a host off.
#[derive(Debug, Clone, Copy)]
struct PowerOff {
    ordered_at: u64,
    /// When a whole fence level has first reported the host as off since.
    reported_at: Option<u64>,
    /// The manager process that gave the order.
    incarnation: u64,
    /// The latest manager process to which a device has reported the host as off, and the time of its first report.
    latest_report: Option<(u64, u64)>,
    /// An outlet of the host was switched on since.
    is_outlet_restored: bool,
}

/// The true state of the site.
impl World {
    pub(crate) fn volumes_of(&self, group: &Group) -> Vec<Volume> {
        let resources = &self.scenario.config.resources;
        group.members.iter().filter_map(|member| disk_of(&resources.get(member)?.spec)).collect()
    }

    pub(super) fn hosts_of(&self, group: &Group) -> Vec<usize> {
        group.hosts().map(|host| self.number_of(host)).collect()
    }

    /// Returns the host on which clients can use all volumes of a group.
    pub(super) fn server_of(&self, group: &Group) -> Option<usize> {
        let volumes = self.volumes_of(group);
        self.hosts.iter().position(|machine| {
            let serves = |volume| machine.active.contains_key(volume) && !machine.suspended.contains(volume);
            machine.is_responsive() && volumes.iter().all(serves)
        })
    }

    fn has_reachable_kernel(&self, host: usize) -> bool {
        self.hosts[host].is_responsive() && !self.blocked.contains(&(self.leader, MANAGERS + host))
    }

    pub(super) fn has_reachable_agent(&self, host: usize) -> bool {
        self.has_reachable_kernel(host) && self.hosts[host].agent.is_some()
    }

    pub(super) fn is_in_maintenance(&self, host: usize) -> bool {
        self.checker.managers[self.leader].evidence.is_in_maintenance(host, self.now)
    }

    /// Returns whether a host is healthy, and allowed to run groups.
    pub(super) fn can_take_over(&self, host: usize) -> bool {
        let machine = &self.hosts[host];
        self.has_reachable_agent(host)
            && machine.suspended.is_empty()
            && machine.boot_time.is_none()
            && !self.checker.managers[self.leader].decided.deactivated.contains(&machine.id)
            && !self.is_in_maintenance(host)
    }

    pub(super) fn has_failing_probe(&self, host: usize, group: &Group) -> bool {
        self.volumes_of(group).iter().any(|volume| self.hosts[host].failing_probes.contains_key(volume))
    }

    /// Returns whether the BMC that is configured for a host controls another machine.
    fn has_foreign_bmc(&self, host: usize) -> bool {
        let levels = &self.scenario.config.hosts[&self.hosts[host].id].fencing;
        let bmc = levels.first().and_then(|level| level.devices.first());
        bmc.is_some_and(|bmc| self.connection_of(bmc).plug != host)
    }

    fn has_own_bmc(&self, host: usize) -> bool {
        !self.has_foreign_bmc(host) && !self.has_shared_bmc(host)
    }

    /// Returns whether the BMC of a host is wrong in a way that no check can show.
    pub(super) fn has_hidden_device_fault(&self, host: usize) -> bool {
        let is_miswired = self.has_foreign_bmc(host) && !self.scenario.wiring[host].reports_uuid;
        !self.has_shared_bmc(host)
            && (is_miswired || self.hosts[host].devices[0].behaviour == Behaviour::Lies)
    }

    /// Returns whether a fence level of a host works, and controls that host.
    pub(super) fn has_working_fence_level(&self, host: usize) -> bool {
        let machine = &self.hosts[host];
        let works =
            |device: usize| matches!(machine.devices[device].behaviour, Behaviour::Honest | Behaviour::Slow);
        let has_outlets = machine.devices.len() > 1 && (1..machine.devices.len()).all(works);

        !self.scenario.config.hosts[&machine.id].fencing.is_empty()
            && !self.has_hidden_device_fault(host)
            && ((self.has_own_bmc(host) && works(0) && machine.bmc_has_power()) || has_outlets)
    }
}

/// What the manager could do.
impl World {
    /// Returns whether a group could be started safely, with evidence that the manager can get.
    fn could_be_started(&self, group: &Group) -> bool {
        let config = &self.scenario.config;
        let hosts = self.hosts_of(group);
        let is_down = |name| self.server_of(&config.groups[&config.resources[name].group]).is_none();
        if config.resources[&group.root].after.iter().any(is_down) {
            return false;
        }

        // A group that was on a host in maintenance is the operator's business.
        let is_maintained = |host: &usize| self.is_in_maintenance(*host);
        if hosts.iter().any(is_maintained) {
            return false;
        }

        let mut destinations = hosts.iter().filter(|host| self.can_take_over(**host));
        let is_possible = destinations.any(|destination| {
            hosts.iter().all(|other| other == destination || self.could_be_proven_inactive(*other, group))
        });
        is_possible && !self.is_beyond_the_manager(group)
    }

    fn could_be_proven_inactive(&self, host: usize, group: &Group) -> bool {
        let machine = &self.hosts[host];
        if machine.boot_time.is_some() {
            return self.checker.managers[self.leader].left.contains(&host);
        }
        if self.has_reachable_agent(host) && machine.suspended.is_empty() {
            return !self.has_failing_probe(host, group);
        }

        // `fence_attempts` may forbid a second fencing.
        let may_be_fenced = machine.boot == 1 && self.do_settings_allow_fencing(&BTreeSet::new());
        self.is_provably_off(host) || (self.has_working_fence_level(host) && may_be_fenced)
    }

    fn is_provably_off(&self, host: usize) -> bool {
        // Outlets do not show that a host was switched off behind them.
        let machine = &self.hosts[host];
        let is_shown = !machine.bmc_has_power()
            || (self.has_own_bmc(host) && machine.devices[0].behaviour != Behaviour::Fails);
        machine.kernel == Kernel::Off && self.has_working_fence_level(host) && is_shown
    }

    /// Returns whether so few hosts are missing that `blast_radius` and the majority rule allow a fencing. The
    /// `doubted` hosts count as missing even if they are off.
    fn do_settings_allow_fencing(&self, doubted: &BTreeSet<usize>) -> bool {
        let hosts = self.hosts.len();
        let missing = (0..hosts).filter(|host| {
            !self.has_reachable_agent(*host) && (!self.is_provably_off(*host) || doubted.contains(host))
        });
        let limit = hosts * usize::from(self.scenario.config.settings.blast_radius_percent) / 100;
        missing.count() <= limit.max(1).min(hosts / 2)
    }

    /// Returns whether a known limit of the manager keeps a group down.
    fn is_beyond_the_manager(&self, group: &Group) -> bool {
        let Some(outage) = &self.outage else { return false };
        let hosts = self.hosts_of(group);
        let (present, absent): (Vec<usize>, Vec<usize>) =
            hosts.iter().partition(|it| self.can_take_over(**it));

        let volumes = self.volumes_of(group);
        let fails_for_good = |host: &usize| {
            volumes.iter().any(|it| self.hosts[*host].failing_probes.get(it) == Some(&ProbeFault::Always))
        };
        let has_failing_probe = present.len() > 1 && present.iter().any(fails_for_good);
        let has_unverifiable_stop = present.iter().any(|host| {
            let machine = &self.hosts[*host];
            let has_ended_here = |volume| {
                self.checker.last_hosts.get(volume) == Some(host) && !machine.active.contains_key(volume)
            };
            machine.failing_probes.keys().any(has_ended_here)
        });

        let may_be_booting = |host: &usize| {
            let has_power_again = outage.facts.power_offs.get(host).is_some_and(|it| it.is_outlet_restored);
            has_power_again && !self.is_provably_off(*host)
        };

        // A doubted host blocks its own groups, and counts toward `blast_radius` for all others.
        let is_blocked_by = |doubted: &BTreeSet<usize>| {
            let needs_fencing = absent.iter().any(|host| !self.is_provably_off(*host));
            let is_suspended = !doubted.is_empty() && !self.do_settings_allow_fencing(doubted);
            absent.iter().any(|host| doubted.contains(host)) || (needs_fencing && is_suspended)
        };
        let groups = self.scenario.config.groups.values();
        let refused = groups.filter(|other| other.members.iter().any(|it| self.checker.refused.contains(it)));
        let has_doubtful_fencing = is_blocked_by(&outage.facts.doubtful_fencings);
        let shares_a_refusal = is_blocked_by(&refused.flat_map(|other| self.hosts_of(other)).collect());

        Exemption::ProbeFailsOnSpareHost.count_if(has_failing_probe)
            || Exemption::StopCannotBeVerified.count_if(has_unverifiable_stop)
            || Exemption::FencingCoincidesWithLoss.count_if(has_doubtful_fencing)
            || Exemption::HostMayBeBooting.count_if(absent.iter().any(may_be_booting))
            || Exemption::HostSharesRefusedDisk.count_if(shares_a_refusal)
    }

    /// Returns whether the manager has fenced a host that no group needs to stay off.
    fn should_be_powered_on(&self, host: usize) -> bool {
        let Some(outage) = &self.outage else { return false };
        let config = &self.scenario.config;
        let mut groups = config.groups.values().filter(|group| self.hosts_of(group).contains(&host));
        let runs_well = |group: &std::sync::Arc<Group>| {
            self.server_of(group).is_some_and(|server| self.has_reachable_agent(server))
                && !self.hosts_of(group).iter().any(|other| self.checker.ever_falsely_off.contains(other))
        };

        config.settings.power_on_after_fence
            && self.checker.managers[self.leader].automatic.contains_key(&self.hosts[host].id)
            && outage.facts.power_offs.get(&host).is_some_and(|it| it.reported_at.is_some())
            && !outage.facts.doubtful_fencings.contains(&host)
            && self.hosts[host].boot == 1
            && self.is_provably_off(host)
            && self.hosts[host].devices.iter().all(|device| device.behaviour != Behaviour::Fails)
            && groups.all(runs_well)
    }
}

/// Observations and the check.
impl World {
    pub(super) fn observe_power_off_order(&mut self, host: usize) {
        let incarnation = self.managers[self.leader].incarnation;
        let order = PowerOff {
            ordered_at: self.now,
            reported_at: None,
            incarnation,
            latest_report: None,
            is_outlet_restored: false,
        };
        if let Some(outage) = &mut self.outage {
            outage.facts.power_offs.entry(host).or_insert(order);
        }
    }

    pub(super) fn observe_message_from(&mut self, host: usize) {
        if let Some(outage) = &mut self.outage {
            outage.facts.heard_at.insert(host, self.now);
        }
    }

    pub(super) fn observe_off_report(&mut self, host: usize) {
        let incarnation = self.managers[self.leader].incarnation;
        if let Some(power_off) = self.outage.as_mut().and_then(|it| it.facts.power_offs.get_mut(&host)) {
            power_off.reported_at.get_or_insert(self.now);
            power_off.latest_report.take_if(|(receiver, _)| *receiver != incarnation);
            power_off.latest_report.get_or_insert((incarnation, self.now));
        }
    }

    pub(crate) fn observe_outlet_on(&mut self, host: usize) {
        if let Some(power_off) = self.outage.as_mut().and_then(|it| it.facts.power_offs.get_mut(&host)) {
            power_off.is_outlet_restored = true;
        }
    }

    /// Returns whether another host went silent without a known cause while `host` was fenced, and no UUID can
    /// show that the fence device of `host` is innocent.
    fn is_fencing_doubtful(&self, facts: &OutcomeFacts, host: usize) -> bool {
        let Some(power_off) = facts.power_offs.get(&host) else { return false };
        let settings = &self.scenario.config.settings;
        let beat = nanoseconds(settings.heartbeat_interval);

        // A restart loses the host's UUID, and the times of all heartbeats.
        let manager = &self.managers[self.leader];
        let has_stored_success = manager.process.as_ref().is_none_or(|process| {
            process
                .engine
                .state()
                .fence_attempts(&self.hosts[host].id)
                .iter()
                .any(FenceAttempt::has_succeeded)
        });
        let is_interrupted = power_off.incarnation != manager.incarnation && !has_stored_success;
        let has_used_outlets = self.hosts[host].devices.iter().skip(1).any(|outlet| !outlet.on);
        let was_told_uuid = power_off.incarnation != manager.incarnation
            || self.checker.managers[self.leader].evidence.has_uuid_of(host);
        let has_uuid = self.scenario.wiring[host].reports_uuid && was_told_uuid && !has_used_outlets;

        // A host that responds after the new process has seen the only device off was not hit. The stored call
        // does not show which of several devices was switched.
        let has_one_device = self.hosts[host].devices.len() == 1;
        let cleared_at = match power_off.latest_report {
            Some((receiver, at)) if receiver == manager.incarnation && has_one_device => at + beat,
            _ => u64::MAX,
        };
        let suspicious = match power_off.reported_at {
            _ if is_interrupted => power_off.ordered_at - nanoseconds(settings.detection_time)..cleared_at,
            Some(reported_at) if !has_uuid => power_off.ordered_at - 3 * beat..reported_at + beat,
            _ => return false,
        };

        facts.heard_at.iter().any(|(other, &heard_at)| {
            // A fencing does not explain the silence of a host that has been heard again since.
            let is_fenced = facts.power_offs.get(other).is_some_and(|own| {
                own.ordered_at <= heard_at + beat
                    && own.reported_at.is_none_or(|off_at| heard_at <= off_at + beat)
                    && self.has_working_fence_level(*other)
            });
            *other != host
                && suspicious.contains(&heard_at)
                && !self.has_reachable_kernel(*other)
                && !is_fenced
        })
    }

    pub(crate) fn check_availability(&mut self) {
        let Some(outage) = self.outage.as_ref().filter(|outage| !outage.has_operator) else { return };
        let hosts = 0..self.hosts.len();
        let doubtful: Vec<_> =
            hosts.clone().filter(|it| self.is_fencing_doubtful(&outage.facts, *it)).collect();

        let groups = self.scenario.config.groups.values();
        let to_start = groups.filter(|group| self.server_of(group).is_none() && self.could_be_started(group));
        let to_power_on = hosts.filter(|host| self.should_be_powered_on(*host));
        let duties =
            to_start.map(|group| Duty::Start(group.id.clone())).chain(to_power_on.map(Duty::PowerOn));
        let since = |duty: &Duty| outage.facts.due_since.get(duty).copied().unwrap_or(self.now);
        let due_since: BTreeMap<Duty, u64> = duties.map(|duty| (duty.clone(), since(&duty))).collect();

        let was_restarted = self.managers[self.leader].incarnation > 1;
        let limit = if was_restarted { TIME_TO_RUN + FIRST_CONTACT_TIME } else { TIME_TO_RUN };
        for (duty, since) in &due_since {
            let (check, what) = match duty {
                Duty::Start(group) => (Check::StartableGroupRuns, format!("{group} is down")),
                Duty::PowerOn(host) => (Check::FencedHostIsPoweredOn, format!("the fenced h{host} is off")),
            };
            check.reached();
            if self.now > since + limit {
                let problems = self.describe_problems();
                self.fail(check, format!("{what} for {} s without need:\n{problems}", limit / SECOND));
            }
        }

        if let Some(outage) = &mut self.outage {
            outage.facts.due_since = due_since;
            outage.facts.doubtful_fencings.extend(doubtful);
        }
    }
}
