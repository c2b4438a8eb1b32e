//! Checks how agents and managers use the multi-mount protection of disks.

use std::collections::BTreeSet;

use coordinatool_ha_api::ids::{OperationId, ResourceId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::status::{AlertKind, Status};
use coordinatool_ha_core::engine::{Effect, Event};
use coordinatool_ha_model::command::{Command, Request};
use coordinatool_ha_model::multi_mount::ldiskfs::MmpBlock;
use coordinatool_ha_model::protocol::{Action, Finished, FromAgent, ToAgent};
use coordinatool_sim_common::violation::Violation;

use crate::device_names::disk_of;
use crate::world::World;
use crate::{Check, Exemption};

/// What one manager process has been told about starts that a disk refused.
#[derive(Debug, Clone, Default)]
pub(super) struct RefusalFacts {
    /// The start that a disk has refused, if the message that the engine is processing reports such a
    /// refusal.
    arriving: Option<(OperationId, ResourceId)>,
    /// Resources whose refusal the manager has acknowledged, and that it must not start.
    blocked: BTreeSet<ResourceId>,
    /// Resources that an agent has reported as running since the manager last started them.
    seen_running: BTreeSet<ResourceId>,
}

fn reports_running(finished: &Finished) -> bool {
    finished.action != Action::Stop && matches!(finished.outcome, Outcome::Exited(0 | 190))
}

impl RefusalFacts {
    fn observe_result(&mut self, finished: &Finished) {
        if finished.outcome == Outcome::DISK_IN_USE {
            self.arriving = Some((finished.order, finished.resource.clone()));
        }

        if reports_running(finished) {
            self.blocked.remove(&finished.resource);
            self.seen_running.insert(finished.resource.clone());
        }
    }
}

impl World {
    /// Checks an agent's report that another machine is using a volume. That machine must have written
    /// `block` while the start was running. Otherwise the MMP block that a dead host left behind could stop a
    /// failover.
    pub(crate) fn check_reported_user(&mut self, host: usize, order: OperationId, block: &MmpBlock) {
        let machine = &self.hosts[host];
        let Some(start) = machine.cgroups.get(&order) else { return };

        Check::ReportedDiskUserIsAlive.reached();
        if block.update_time < start.began || block.node == machine.id.as_str() {
            self.fail(
                Check::ReportedDiskUserIsAlive,
                format!("h{host} reports that {} is in use by {}, which is false", start.volume, block.node),
            );
        }
    }

    /// Observes an event before the engine receives it.
    pub(super) fn observe_for_refusals(&mut self, manager: usize, event: &Event) {
        let Some(process) = &self.managers[manager].process else { return };
        let resources = &process.engine.config().resources;
        let facts = &mut self.checker.managers[manager];
        facts.refusals.arriving = None;

        match event {
            Event::Received { message: FromAgent::Finished(finished), .. } => {
                facts.refusals.observe_result(finished);
                if reports_running(finished) {
                    facts.evidence.dismiss_disks(|resource| *resource == finished.resource);
                }
            }
            // Only a command that names the resource or its group dismisses a refusal.
            Event::Request(Request {
                command: Command::Clear { target: Some(name) },
                dry_run: false,
                ..
            }) => {
                let is_named = |resource: &ResourceId| {
                    resource.as_str() == name
                        || resources.get(resource).is_some_and(|it| it.group.as_str() == name)
                };
                facts.refusals.blocked.retain(|resource| !is_named(resource));
                facts.evidence.dismiss_disks(is_named);
            }
            _ => {}
        }
    }

    /// Checks that a manager does not start a resource again, on any host, after the resource's disk has
    /// refused a start.
    pub(super) fn check_refusals_respected(&mut self, manager: usize, effects: &[Effect]) {
        for effect in effects {
            let Effect::Send { message, .. } = effect else { continue };
            match message {
                ToAgent::Forget { orders } => self.observe_acknowledged(manager, orders),
                ToAgent::Order(order) if order.operation.action == Action::Start => {
                    let resource = &order.operation.resource.id;
                    let facts = &mut self.checker.managers[manager].refusals;
                    facts.seen_running.remove(resource);
                    if facts.blocked.contains(resource) {
                        self.fail(
                            Check::RefusedStartIsNotRepeated,
                            format!("manager {manager} starts {resource} again after its disk refused"),
                        );
                    }
                }
                _ => {}
            }
        }
    }

    /// The manager acknowledges each result that it has processed. It ignores those from a closed connection.
    fn observe_acknowledged(&mut self, manager: usize, orders: &[OperationId]) {
        let facts = &mut self.checker.managers[manager].refusals;
        let Some((_, resource)) = facts.arriving.take_if(|(order, _)| orders.contains(order)) else { return };

        let process = self.managers[manager].process.as_ref();
        let is_configured = process.is_some_and(|it| it.engine.config().resources.contains_key(&resource));
        if !Exemption::RefusalOfRunningResource
            .count_if(!is_configured || facts.seen_running.contains(&resource))
        {
            Check::RefusedStartIsNotRepeated.reached();
            facts.blocked.insert(resource.clone());
            self.observe_disk_refusal(manager, &resource);
            self.checker.refused.insert(resource);
        }
    }

    /// Checks that each group with a blocked resource has the alert for it.
    pub(crate) fn check_refusal_alerts(&mut self, manager: usize, status: &Status) {
        for group in &status.groups {
            let blocked = &self.checker.managers[manager].refusals.blocked;
            if !group.resources.iter().any(|resource| blocked.contains(&resource.id)) {
                continue;
            }

            Check::RefusedStartHasAlert.reached();
            if count_alerts(status, AlertKind::DiskInUse, group.id.as_str()) == 0 {
                self.fail(
                    Check::RefusedStartHasAlert,
                    format!("a disk of {} has refused a start, but there is no alert", group.id),
                );
            }
        }
    }

    /// Describes each group that has the wrong number of `DiskUnprotected` alerts. A group with a failover
    /// host must have one alert for each target without multi-mount protection. Other groups must have none.
    pub(crate) fn protection_alert_problems(&self, status: &Status) -> Vec<Violation> {
        if self.scenario.protected_volumes.is_empty() && !self.jobs.are_simulated() {
            return Vec::new();
        }

        let config = &self.managers[self.leader].config;
        let mut problems = Vec::new();
        for group in config.groups.values() {
            let members = group.members.iter().filter_map(|member| config.resources.get(member));
            let targets = members.filter(|resource| resource.spec.kind == "lustre/Lustre");
            let unprotected = targets
                .filter_map(|resource| disk_of(&resource.spec))
                .filter(|volume| volume.starts_with("/dev/") && !self.is_protected(volume));
            let expected = if group.failover.is_empty() { 0 } else { unprotected.count() };

            Check::UnprotectedDiskHasAlert.reached();
            let found = count_alerts(status, AlertKind::DiskUnprotected, group.id.as_str());
            if found != expected {
                problems.push(
                    Check::UnprotectedDiskHasAlert.violated(format!(
                        "{} has {expected} unprotected disks and {found} alerts",
                        group.id
                    )),
                );
            }
        }
        problems
    }
}

fn count_alerts(status: &Status, kind: AlertKind, object: &str) -> usize {
    status.alerts.iter().filter(|alert| alert.kind == kind && alert.object == object).count()
}
