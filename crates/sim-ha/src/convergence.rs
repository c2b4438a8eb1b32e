//! Periodic checks of the managers' status, and the check that the cluster converges after the last fault.

use std::fmt::Write as _;

use coordinatool_ha_api::status::Phase;
use coordinatool_sim_common::violation::{CheckId, Violation};

use super::Check;
use super::device_names::disk_of;
use super::world::{Task, World};

impl World {
    /// Returns whether the cluster has recovered, so that the run can end.
    pub(super) fn has_converged(&self) -> bool {
        self.checker.converged
    }

    /// Checks the status of each manager. After the last fault, also checks convergence and makes repairs.
    pub(super) fn periodic_check(&mut self) {
        for number in 0..self.managers.len() {
            let now = self.managers[number].clock.now(self.now);
            let Some(process) = &self.managers[number].process else { continue };
            let status = process.engine.status(now);

            for group in status.groups.iter().filter(|group| group.phase == Phase::Frozen) {
                self.report.frozen += 1;
                Check::FrozenGroupHasAlert.reached();
                if !status.alerts.iter().any(|alert| alert.object == group.id.as_str()) {
                    self.fail(Check::FrozenGroupHasAlert, format!("{} is frozen without an alert", group.id));
                }
            }

            self.check_refusal_alerts(number, &status);

            if !self.managers[number].process.as_ref().is_some_and(|process| process.is_stopped()) {
                self.check_decisions(number);
            }
        }
        if self.faults_over {
            let converged = self.convergence_problems().is_empty();
            // Convergence counts only once `stable_time` has passed since the faults ended.
            self.checker.converged =
                converged && self.now > self.faults_over_since + self.scenario.stable_time;
            if !converged {
                self.repair_cluster();
            }
        }
        let next = self.check_interval();
        self.after(next, Task::PeriodicCheck);
    }

    /// Describes each reason why the cluster has not converged yet.
    fn convergence_problems(&self) -> Vec<Violation> {
        let mut found = self.client_mount_problems();
        let manager = &self.managers[self.leader];
        let Some(process) = manager.process.as_ref().filter(|process| !process.is_stopped()) else {
            return vec![Check::ClusterRecovers.violated("no manager is running")];
        };
        let status = process.engine.status(manager.clock.now(self.now));
        if !manager.manage {
            if status.hosts.iter().any(|host| host.state != coordinatool_ha_api::status::HostState::Connected)
            {
                found.push(Check::ClusterRecovers.violated("not all hosts are connected"));
            }
            return found;
        }
        for group in manager.config.groups.values() {
            let volumes: Vec<String> = group
                .members
                .iter()
                .filter_map(|member| disk_of(&manager.config.resources.get(member)?.spec))
                .collect();
            let places: Vec<usize> = (0..self.hosts.len())
                .filter(|host| volumes.iter().any(|volume| self.hosts[*host].active.contains_key(volume)))
                .collect();
            let whole = places.len() == 1
                && volumes.iter().all(|volume| self.hosts[places[0]].active.contains_key(volume));
            let shown = status.groups.iter().find(|shown| shown.id == group.id);
            if !whole || shown.is_none_or(|shown| shown.phase != Phase::Running) {
                let shown = shown.map(|shown| (shown.phase, shown.waits_for.clone()));
                found.push(
                    Check::ClusterRecovers
                        .violated(format!("{}: active on hosts {places:?}, status {shown:?}", group.id)),
                );
            }
        }
        found.extend(self.protection_alert_problems(&status));
        found
    }

    /// Returns the check behind the first reason why the cluster has not converged.
    pub(super) fn check_that_prevents_recovery(&self) -> CheckId {
        self.convergence_problems().first().map_or(Check::ClusterRecovers.into(), |problem| problem.check)
    }

    /// Describes the convergence problems, alerts and host states for a failure report.
    pub(super) fn describe_problems(&self) -> String {
        let problems: Vec<_> =
            self.convergence_problems().into_iter().map(|problem| problem.message).collect();
        let mut text = problems.join("\n");
        let manager = &self.managers[self.leader];
        if let Some(process) = &manager.process {
            let status = process.engine.status(manager.clock.now(self.now));
            for host in &status.hosts {
                let _ = write!(text, "\n{}: {:?}, {}", host.id, host.state, host.detail);
            }
            for alert in &status.alerts {
                let _ = write!(text, "\nalert: {}: {}", alert.object, alert.text);
            }
        }
        for (number, machine) in self.hosts.iter().enumerate() {
            let cgroups = machine.cgroups.len();
            let active: Vec<_> = machine.active.keys().collect();
            let agent = machine.agent.is_some();
            let _ = write!(
                text,
                "\nh{number} is {:?}, active {active:?}, {cgroups} cgroups, agent: {agent}",
                machine.kernel
            );
        }
        text
    }
}
