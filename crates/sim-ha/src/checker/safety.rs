//! Safety: no target is active twice.
//!
//! A double start is excused only for one operation and one other host: the manager must have been deceived
//! about that host when it decided on that operation ([`super::evidence`]).

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_core::engine::Effect;
use coordinatool_ha_model::protocol::{Action, ResourceSpec, ToAgent};

use super::evidence::DeceptionSource;
use crate::device_names::disk_of;
use crate::machines::{Cause, Volume};
use crate::world::World;
use crate::{Check, Exemption};

#[derive(Debug, Default)]
pub(super) struct SafetyFacts {
    /// Each start and each step of a job.
    decisions: BTreeMap<OperationId, Decision>,
    /// The volumes of floating groups, each with a host that the manager took for off when it started the
    /// volume elsewhere. The manager forgets such a host until the host registers again.
    abandoned: BTreeSet<(Volume, usize)>,
    /// For each manager whose state lacks records that etcd has lost, the hosts that have not registered yet.
    unknown_after_rollback: BTreeMap<usize, BTreeSet<usize>>,
}

#[derive(Debug)]
struct Decision {
    at: u64,
    /// The hosts whose true state the manager could not know, each with the reason.
    excuses: BTreeMap<usize, Exemption>,
}

impl World {
    /// Records what a manager could know when it decided on the operations among `effects`.
    pub(super) fn observe_decisions(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            let Effect::Send { message: ToAgent::Order(order), .. } = effect else { continue };
            if matches!(order.operation.action, Action::Start | Action::Change) {
                let excuses = self.excuses_for(manager, &order.operation.resource);
                self.note_abandoned_hosts(manager, &order.operation.resource);
                self.checker.safety.decisions.insert(order.id, Decision { at: self.now, excuses });
            }
        }
    }

    fn excuses_for(&self, manager: usize, resource: &ResourceSpec) -> BTreeMap<usize, Exemption> {
        let facts = &self.checker.safety;
        let volume = disk_of(resource);
        let mut excuses = BTreeMap::new();

        for &host in facts.unknown_after_rollback.get(&manager).into_iter().flatten() {
            let is_candidate = self.is_stored_candidate(manager, volume.as_ref(), host);
            if !is_candidate || self.has_stored_confirmation(manager, host) {
                excuses.insert(host, Exemption::DoubleStartAfterEtcdRollback);
            }
        }
        for (_, host) in facts.abandoned.iter().filter(|(abandoned, _)| Some(abandoned) == volume.as_ref()) {
            excuses.insert(*host, Exemption::DoubleStartOfFloatingGroup);
        }
        for (host, source) in self.checker.managers[manager].evidence.deceptions() {
            let exemption = match source {
                DeceptionSource::FenceDevice => Exemption::DoubleStartAfterFalseReport,
                DeceptionSource::Operator => Exemption::DoubleStartAfterWrongConfirmation,
            };
            excuses.insert(host, exemption);
        }
        excuses
    }

    fn is_stored_candidate(&self, manager: usize, volume: Option<&Volume>, host: usize) -> bool {
        let Some(process) = &self.managers[manager].process else { return false };
        let id = &self.hosts[host].id;
        let mut on_host = process.engine.state().candidates.values().filter_map(|hosts| hosts.get(id));
        on_host.any(|candidate| disk_of(&candidate.spec).as_ref() == volume)
    }

    fn note_abandoned_hosts(&mut self, manager: usize, resource: &ResourceSpec) {
        let Some(process) = &self.managers[manager].process else { return };
        let config = process.engine.config();
        let group = config.resources.get(&resource.id).and_then(|it| config.groups.get(&it.group));
        if let Some(volume) = disk_of(resource)
            && group.is_some_and(|group| group.rules.floats)
        {
            let hosts = self.checker.managers[manager].evidence.deceptions().map(|(host, _)| host);
            self.checker.safety.abandoned.extend(hosts.map(|host| (volume.clone(), host)));
        }
    }

    /// Records whether the state of a new leader lacks records that etcd has lost.
    pub(super) fn observe_elected_state(&mut self, manager: usize, has_lost_records: bool) {
        let unknown = if has_lost_records { (0..self.hosts.len()).collect() } else { BTreeSet::new() };
        self.checker.safety.unknown_after_rollback.insert(manager, unknown);
    }

    /// Records that a host has reported its active resources to a manager.
    pub(super) fn observe_registration(&mut self, manager: usize, host: usize) {
        let facts = &mut self.checker.safety;
        facts.abandoned.retain(|(_, abandoned)| *abandoned != host);
        if let Some(unknown) = facts.unknown_after_rollback.get_mut(&manager) {
            unknown.remove(&host);
        }
    }

    /// Checks that a volume that is active or starting on `host` is neither active nor starting on any other
    /// host.
    pub(crate) fn check_single_host(&mut self, host: usize, volume: &str, cause: Cause) {
        for (other, machine) in self.hosts.iter().enumerate() {
            if other == host {
                continue;
            }

            let active = machine.active.get(volume);
            let is_double = active.is_some() || machine.is_starting(volume);
            let order = match (cause, active) {
                (Cause::Manual, _) | (_, Some((Cause::Manual, _))) => {
                    Exemption::DoubleStartByHand.count_if(is_double);
                    continue;
                }
                (Cause::Operation(order), _) => order,
            };

            Check::ActiveOnOneHost.reached();
            if !is_double {
                continue;
            }
            if let Some(exemption) = self.excuse_for_double_start(order, host, other, volume) {
                exemption.count();
                continue;
            }

            let how = if active.is_some() { "is active" } else { "is being started" };
            return self.fail(
                Check::ActiveOnOneHost,
                format!("double start: {volume} is started on h{host} by {order} while it {how} on h{other}"),
            );
        }
    }

    /// Returns the excuse of the later decision. That is normally `order`, but `order` may have been delayed.
    fn excuse_for_double_start(
        &self,
        order: OperationId,
        host: usize,
        other: usize,
        volume: &str,
    ) -> Option<Exemption> {
        let own = self.checker.safety.decisions.get(&order)?;
        let mut later = self.decisions_on(other, |used| used == volume).filter(|it| it.at >= own.at);
        own.excuses.get(&other).or_else(|| later.find_map(|decision| decision.excuses.get(&host))).copied()
    }

    /// Returns whether an operation on one of two hosts was decided while the manager could not know that the
    /// other host is running.
    pub(crate) fn was_decided_in_ignorance(&self, one: usize, other: usize) -> bool {
        let is_excused =
            |on, about| self.decisions_on(on, |_| true).any(|it| it.excuses.contains_key(&about));
        is_excused(one, other) || is_excused(other, one)
    }

    /// Returns the decisions behind the active volumes and the running operations of a host.
    fn decisions_on(
        &self,
        host: usize,
        is_wanted: impl Fn(&str) -> bool + Copy,
    ) -> impl Iterator<Item = &Decision> {
        let machine = &self.hosts[host];
        let finished = machine.active.iter().filter_map(move |(volume, (cause, _))| match cause {
            Cause::Operation(order) if is_wanted(volume) => Some(order),
            _ => None,
        });
        let running = machine.cgroups.iter().filter(move |(_, cgroup)| is_wanted(&cgroup.volume));
        let orders = finished.chain(running.map(|(order, _)| order));
        orders.filter_map(|order| self.checker.safety.decisions.get(order))
    }
}
