//! The end of an operation: the exit of its main process, and then of the processes that it left behind.
//!
//! An operation is *lingering* while the processes that it left behind are being killed. It is *inherited* if
//! a previous agent process began it.

use coordinatool_ha_api::ids::{OperationId, ResourceId};
use coordinatool_ha_api::ocf::{Monitored, Outcome};
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::process::owner;
use coordinatool_ha_model::protocol::{self, Action, Finished, FromAgent};

use super::{Operation, OperationStage};
use crate::agent::event::{Effect, IntentRecord};
use crate::agent::machine::{AfterStore, Agent};

/// The fields of [`crate::agent::Event::Exited`].
pub(in crate::agent) struct MainProcessExit {
    pub outcome: Outcome,
    pub reason: String,
    pub took_ms: u64,
    pub left_behind: bool,
    pub advised_interval_ms: Option<u64>,
    pub unique: Vec<String>,
}

/// What the outcome of an operation shows about its resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Finding {
    /// A start has succeeded, or may have. Its remaining processes are the resource itself.
    Started,
    /// A probe or monitor has found the resource running.
    Running,
    Stopped,
    Nothing,
}

impl Finding {
    fn of(operation: &Operation, outcome: &Outcome) -> Self {
        match operation.spec.action {
            Action::Start if outcome.succeeded() => Self::Started,
            // The exit code is unknown, so the next probe decides: if it finds the resource stopped, the
            // remaining processes are killed.
            Action::Start if operation.is_inherited_start() && *outcome == Outcome::Lost => Self::Started,
            Action::Stop if outcome.succeeded() => Self::Stopped,
            Action::Probe | Action::Monitor { .. } => match outcome.monitored() {
                Monitored::Running { .. } => Self::Running,
                Monitored::Stopped | Monitored::NotInstalled => Self::Stopped,
                Monitored::Failed(_) => Self::Nothing,
            },
            Action::Start | Action::Stop | Action::Query | Action::Change => Self::Nothing,
        }
    }
}

impl Agent {
    /// Handles the exit of an operation's main process. Kills the leftover processes, stores the outcome of
    /// an operation that changes the host, and reports the result to the manager.
    pub(in crate::agent) fn main_process_exited(&mut self, id: OperationId, exit: MainProcessExit) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let spec = operation.spec.clone();
        let finding = Finding::of(operation, &exit.outcome);
        operation.has_no_processes = !exit.left_behind;

        // Kill the leftover processes, except after a start that succeeded or may have succeeded: then they
        // are the running resource. If the resource is now stopped, also kill the processes of its earlier
        // starts, because such a process could still act later.
        let mut to_kill = Vec::new();
        if exit.left_behind && finding != Finding::Started {
            to_kill.push(id);
        }
        if finding == Finding::Stopped {
            to_kill.extend(self.starts_with_processes.remove(&spec.resource.id).unwrap_or_default());
        }

        // Until the leftover processes are gone, the operation stays unfinished, and its result does not
        // prove that the resource is stopped.
        let unfinished = !to_kill.is_empty();
        if unfinished {
            operation.stage = OperationStage::Lingering(exit.outcome.clone());
        } else {
            self.operations.remove(&id);
        }

        // A probe that finds the resource running completes the starts that a previous agent process began.
        if finding == Finding::Running {
            self.adopt_inherited_starts(&spec.resource.id, &owner(&spec.resource));
        }
        self.kill_leftovers(id, &spec, to_kill);

        self.record_exit(id, &spec, finding, &exit);
        self.report_exit(id, &spec, exit, unfinished);
    }

    /// Stores the outcome of an operation that changes the host, and tracks which resources are started.
    fn record_exit(
        &mut self,
        id: OperationId,
        spec: &protocol::Operation,
        finding: Finding,
        exit: &MainProcessExit,
    ) {
        if spec.action.changes() {
            let outcome = Some(exit.outcome.clone());
            self.store(IntentRecord::Over { order: id, outcome }, AfterStore::Other);
        }

        // The remaining processes of a successful start are the running resource.
        if finding == Finding::Started && exit.left_behind {
            self.starts_with_processes.entry(owner(&spec.resource)).or_default().push(id);
        }

        // A new start or a successful stop makes the record of the resource's earlier start obsolete.
        if let Some(earlier_start) = self.track_start_without_stop(id, spec, Some(&exit.outcome)) {
            self.forget_start(earlier_start);
        }
    }

    /// Kills the processes of the operations in `to_kill`. `exited` is the operation whose main process has
    /// just exited. All others in `to_kill` are completed starts of the same resource. They count as
    /// unfinished again until their processes are gone.
    fn kill_leftovers(&mut self, exited: OperationId, spec: &protocol::Operation, to_kill: Vec<OperationId>) {
        for operation_id in to_kill {
            if operation_id != exited {
                let start = protocol::Operation { action: Action::Start, ..spec.clone() };
                let stage = OperationStage::Lingering(Outcome::Exited(0));
                self.operations.insert(operation_id, Operation::new(start, stage));
            }
            self.effects.push(Effect::Kill { order: operation_id });
        }
    }

    /// Sends the result of an operation to the manager. `unfinished` means that leftover processes are still
    /// being killed, so the result is no proof yet.
    fn report_exit(
        &mut self,
        id: OperationId,
        spec: &protocol::Operation,
        exit: MainProcessExit,
        unfinished: bool,
    ) {
        let is_probe = matches!(spec.action, Action::Probe | Action::Monitor { .. });
        let finished = Finished {
            order: id,
            resource: spec.resource.id.clone(),
            action: spec.action,
            outcome: exit.outcome,
            unfinished,
            reason: exit.reason,
            took_ms: exit.took_ms,
            advised_interval_ms: exit.advised_interval_ms,
            unique: exit.unique,
            // If the resource was started in this boot and not stopped since, then a probe result of "not
            // running" does not prove that the resource is stopped.
            unstopped: is_probe && self.starts_without_stop.contains_key(&Resource::identify(&spec.resource)),
        };

        // The manager can repeat a probe, but not a start, stop or job step. So keep the result of a start,
        // stop or job step until the manager acknowledges the result.
        if spec.action.changes() {
            self.unacknowledged_results.insert(spec.resource.id.clone(), finished.clone());
        }
        self.send_to_manager(FromAgent::Finished(finished));
    }

    /// Updates the set of resources that were started and not stopped. If the operation replaces or removes
    /// an earlier start in the set, returns the id of the earlier start.
    pub(super) fn track_start_without_stop(
        &mut self,
        id: OperationId,
        operation: &protocol::Operation,
        outcome: Option<&Outcome>,
    ) -> Option<OperationId> {
        let resource = &operation.resource;
        match (operation.action, outcome?) {
            // With these exit codes the start was not even attempted (OCF RA API 1.1, exit codes).
            (Action::Start, Outcome::Exited(2..=6) | Outcome::NotRun(_)) => None,
            (Action::Start, _) => {
                let replaced =
                    self.starts_without_stop.insert(Resource::identify(resource), (id, resource.clone()));
                replaced.map(|(start, _)| start).filter(|start| *start != id)
            }
            (Action::Stop, Outcome::Exited(0)) => {
                self.starts_without_stop.remove(&Resource::identify(resource)).map(|(start, _)| start)
            }
            _ => None,
        }
    }

    /// Records that the agent no longer needs to remember a start operation. Does nothing while the start is
    /// in progress, still owns processes, or has a result that the manager has not acknowledged.
    fn forget_start(&mut self, operation_id: OperationId) {
        let is_tracked = self.start_owns_processes(operation_id)
            || self.unacknowledged_results.values().any(|result| result.order == operation_id)
            || self.operations.contains_key(&operation_id);
        if !is_tracked {
            self.store(IntentRecord::Forgotten { order: operation_id }, AfterStore::Other);
        }
    }

    /// Completes the starts that a previous agent process began, after a probe found the resource running.
    /// Their remaining processes now count as the resource.
    fn adopt_inherited_starts(&mut self, resource: &ResourceId, owner: &ResourceId) {
        let starts = self.operations_where(|operation| {
            operation.spec.resource.id == *resource && operation.is_inherited_start()
        });
        for id in starts {
            self.operations.remove(&id);
            let outcome = Some(Outcome::Exited(0));
            self.store(IntentRecord::Over { order: id, outcome }, AfterStore::Other);
            self.starts_with_processes.entry(owner.clone()).or_default().push(id);
            self.report_last_process_exited(id, resource);
        }
    }

    /// Handles the exit of an operation's last process.
    pub(in crate::agent) fn last_process_exited(&mut self, id: OperationId) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let resource = operation.spec.resource.id.clone();
        let action = operation.spec.action;
        operation.has_no_processes = true;

        match operation.stage {
            OperationStage::Inherited => self.complete_inherited(id, &resource, action),
            OperationStage::Lingering(_) => {
                if action == Action::Start {
                    self.operations.remove(&id);
                    self.report_last_process_exited(id, &resource);
                }
                self.complete_lingering(&resource);
            }
            // The exit of the main process has not been reported yet, so the operation is not complete.
            OperationStage::Intended(..) | OperationStage::Running => {}
        }
    }

    /// Completes an operation of a previous agent process. Only that process could have read its exit code.
    fn complete_inherited(&mut self, id: OperationId, resource: &ResourceId, action: Action) {
        self.operations.remove(&id);
        self.store(IntentRecord::Over { order: id, outcome: Some(Outcome::Lost) }, AfterStore::Other);

        let finished = Finished {
            order: id,
            resource: resource.clone(),
            action,
            outcome: Outcome::Lost,
            unfinished: false,
            reason: "the agent restarted during the operation".to_owned(),
            took_ms: 0,
            advised_interval_ms: None,
            unique: Vec::new(),
            unstopped: false,
        };
        self.unacknowledged_results.insert(resource.clone(), finished.clone());
        self.send_to_manager(FromAgent::Finished(finished));
        self.report_last_process_exited(id, resource);
    }

    /// Completes the lingering operations on a resource that have no processes left. A stop or probe that
    /// serves as proof also waits until the processes of earlier starts are gone.
    fn complete_lingering(&mut self, resource: &ResourceId) {
        let has_lingering_start = self
            .operations
            .values()
            .any(|operation| operation.is_lingering_on(resource) && operation.is_start());
        let complete = self.operations_where(|operation| {
            let waits_for_start = has_lingering_start && !operation.is_start();
            operation.is_lingering_on(resource) && operation.has_no_processes && !waits_for_start
        });

        for id in complete {
            self.operations.remove(&id);
            self.report_last_process_exited(id, resource);
        }
    }
}
