//! The life cycle of an operation on the agent: request, intent, execution, result and leftover processes.

mod exit;
mod recovery;

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::{LinkId, OperationId, ResourceId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::protocol;
use coordinatool_ha_model::protocol::{Action, AgentOperation, FromAgent, Refusal, Unfinished};

pub(super) use self::exit::MainProcessExit;
use super::event::{Effect, Intent, IntentRecord};
use super::machine::{AfterStore, Agent};
use super::sessions::Session;

/// The maximum number of concurrent operations.
const MAX_OPERATIONS: usize = 256;
/// The maximum number of concurrent tasks (queries and job steps). Tasks can hang, and must leave capacity
/// for monitors.
const MAX_TASKS: usize = 64;

/// An unfinished operation.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) spec: protocol::Operation,
    stage: OperationStage,
    /// The operation has no processes left.
    has_no_processes: bool,
}

impl Operation {
    fn new(spec: protocol::Operation, stage: OperationStage) -> Self {
        Self { spec, stage, has_no_processes: false }
    }

    /// Returns true for a start that a previous agent process began and whose completion was not observed.
    fn is_inherited_start(&self) -> bool {
        self.stage == OperationStage::Inherited && self.is_start()
    }

    fn is_start(&self) -> bool {
        self.spec.action == Action::Start
    }

    fn is_lingering_on(&self, resource: &ResourceId) -> bool {
        self.spec.resource.id == *resource && matches!(self.stage, OperationStage::Lingering(_))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum OperationStage {
    /// The intent is being stored. The sender and the preconditions are checked again before execution.
    Intended(LinkId, Box<AgentOperation>),
    /// The main process is running.
    Running,
    /// A previous agent process began the operation, and it may still have processes.
    Inherited,
    /// The main process has exited, but other processes remain.
    Lingering(Outcome),
}

impl Agent {
    /// Handles a manager's request to execute an operation.
    pub(super) fn handle_operation_request(&mut self, now: Now, link: LinkId, request: AgentOperation) {
        let id = request.id;
        let verdict =
            self.may_execute(now, link, &request).and_then(|()| self.check_capacity(&request.operation));
        if let Err(reason) = verdict {
            return self.refuse(link, id, reason);
        }

        // An operation that changes nothing needs no intent, because a restarted agent can simply kill it.
        let spec = task::without_secrets(&request.operation);
        if !spec.action.changes() {
            self.operations.insert(id, Operation::new(spec.clone(), OperationStage::Running));
            self.effects.push(Effect::Run { order: id, operation: spec });
            return;
        }

        // The intent is stored without the secrets. Keep the request, which has the secrets, in memory until
        // the intent is stored.
        let intent = Intent { order: id, boot: self.identity.boot.clone(), operation: spec.clone() };
        self.operations.insert(id, Operation::new(spec, OperationStage::Intended(link, Box::new(request))));
        self.store(IntentRecord::Intent(intent), AfterStore::Intent(id));
    }

    /// Checks that the resource has no unfinished operation, and that the agent is within its limits.
    fn check_capacity(&self, requested: &protocol::Operation) -> Result<(), Refusal> {
        for (id, other) in &self.operations {
            // A probe may run next to a start that a previous agent process began, because the probe is
            // needed to learn that start's result.
            let may_overlap = other.is_inherited_start() && !requested.action.changes();
            if other.spec.resource.id == requested.resource.id && !may_overlap {
                return Err(Refusal::Busy(*id));
            }
        }

        if self.operations.len() >= MAX_OPERATIONS {
            let reason = format!("the agent has reached its limit of {MAX_OPERATIONS} concurrent operations");
            return Err(Refusal::Unacceptable(reason));
        }

        let tasks = self.operations.values().filter(|other| other.spec.resource.kind == task::KIND);
        if requested.resource.kind == task::KIND && tasks.count() >= MAX_TASKS {
            let reason = format!("the agent has reached its limit of {MAX_TASKS} concurrent tasks");
            return Err(Refusal::Unacceptable(reason));
        }
        Ok(())
    }

    /// Checks whether an operation may be executed now.
    fn may_execute(&self, now: Now, link: LinkId, request: &AgentOperation) -> Result<(), Refusal> {
        // Only the registered manager may act, and only through its latest connection.
        let Some(registration) = &self.registration else { return Err(Refusal::NotSealed) };
        if registration.excludes(request.id.epoch, request.id.run) {
            return Err(Refusal::Sealed(registration.epoch));
        }
        if self.active_link != Some(link) || request.id.epoch != registration.epoch {
            return Err(Refusal::NotSealed);
        }

        // The manager has based the request on the state of another boot or agent process.
        if request.boot != self.identity.boot || request.agent != self.identity.run {
            return Err(Refusal::OtherRun);
        }

        // Only starts and job steps depend on the manager's proofs that a resource is inactive elsewhere. A
        // delay can make these proofs outdated.
        if !matches!(request.operation.action, Action::Start | Action::Change) {
            return Ok(());
        }
        if self.shutdown.is_some() {
            return Err(Refusal::OtherRun);
        }
        self.check_heartbeat_age(now, link, request.heartbeat)
    }

    /// Checks that a request was sent recently. The request has the number of the last heartbeat that the
    /// manager had received, so the age of that heartbeat limits the age of the request.
    fn check_heartbeat_age(&self, now: Now, link: LinkId, heartbeat: u64) -> Result<(), Refusal> {
        let Some(sent) = self.heartbeats.sent_at(heartbeat) else {
            return Err(Refusal::StaleHeartbeat(u64::MAX));
        };

        let age = now.mono.since(sent);
        let max_age = self.sessions.get(&link).map(Session::max_heartbeat_age).unwrap_or_default();
        if age > max_age {
            return Err(Refusal::StaleHeartbeat(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)));
        }
        Ok(())
    }

    fn refuse(&mut self, link: LinkId, operation_id: OperationId, reason: Refusal) {
        self.send(link, FromAgent::Refused { order: operation_id, reason });
    }

    /// Executes an operation whose intent was stored, provided that its preconditions still hold.
    pub(super) fn intent_stored(&mut self, now: Now, id: OperationId, error: Option<&str>) {
        let stage = self.operations.get(&id).map(|operation| operation.stage.clone());
        let Some(OperationStage::Intended(link, request)) = stage else { return };
        let resource = &request.operation.resource.id;

        if let Some(error) = error {
            return self.cancel_intended(link, id, resource, Refusal::NotStored(error.to_owned()));
        }

        // The write may have taken long enough for another manager to register, or for the proofs to expire.
        if let Err(reason) = self.may_execute(now, link, &request) {
            self.store(IntentRecord::Over { order: id, outcome: None }, AfterStore::Other);
            self.store(IntentRecord::Forgotten { order: id }, AfterStore::Other);
            return self.cancel_intended(link, id, resource, reason);
        }

        if let Some(operation) = self.operations.get_mut(&id) {
            operation.stage = OperationStage::Running;
        }
        self.unacknowledged_results.remove(resource);
        self.effects.push(Effect::Run { order: id, operation: request.operation });
    }

    /// Drops an operation that was accepted from `link` but never began.
    fn cancel_intended(&mut self, link: LinkId, id: OperationId, resource: &ResourceId, reason: Refusal) {
        self.operations.remove(&id);
        if self.sessions.contains_key(&link) {
            self.refuse(link, id, reason);
        }

        // If a manager has registered in the meantime, the agent has told it that this operation is
        // unfinished. So report the completion to that manager.
        if self.active_link != Some(link) {
            self.report_last_process_exited(id, resource);
        }
    }

    /// Returns the resources that are starting, or were started and not stopped.
    pub(super) fn started_resources(&self) -> Vec<protocol::ResourceSpec> {
        let starts = self.operations.values().map(|operation| &operation.spec);
        let starts = starts.filter(|spec| spec.action == Action::Start).map(|spec| &spec.resource);
        self.starts_without_stop.values().map(|(_, spec)| spec).chain(starts).cloned().collect()
    }

    /// Returns true if the processes of this start count as the running resource.
    fn start_owns_processes(&self, operation_id: OperationId) -> bool {
        self.starts_with_processes.values().flatten().any(|start| *start == operation_id)
    }

    fn operations_where(&self, wanted: impl Fn(&Operation) -> bool) -> Vec<OperationId> {
        self.operations.iter().filter(|(_, operation)| wanted(operation)).map(|(id, _)| *id).collect()
    }

    /// Sends a message to the registered manager, if it is connected.
    fn send_to_manager(&mut self, message: FromAgent) {
        if let Some(link) = self.active_link {
            self.send(link, message);
        }
    }

    fn report_last_process_exited(&mut self, operation_id: OperationId, resource: &ResourceId) {
        if let Some(result) =
            self.unacknowledged_results.get_mut(resource).filter(|result| result.order == operation_id)
        {
            result.unfinished = false;
        }
        self.send_to_manager(FromAgent::Emptied { order: operation_id, resource: resource.clone() });
    }

    /// Returns true if any start or stop is unfinished.
    pub(super) fn is_changing_anything(&self) -> bool {
        self.operations
            .values()
            .any(|operation| matches!(operation.spec.action, Action::Start | Action::Stop))
    }

    /// Lists all unfinished operations, for a manager that registers its epoch.
    pub(super) fn unfinished(&self) -> Vec<Unfinished> {
        self.operations
            .iter()
            .map(|(operation_id, operation)| Unfinished {
                order: *operation_id,
                resource: operation.spec.resource.clone(),
                action: operation.spec.action,
                outcome: match &operation.stage {
                    OperationStage::Lingering(outcome) => Some(outcome.clone()),
                    _ => None,
                },
            })
            .collect()
    }

    /// Sends the results that no manager has acknowledged yet.
    pub(super) fn send_results(&mut self, link: LinkId) {
        for finished in self.unacknowledged_results.values().cloned().collect::<Vec<_>>() {
            self.send(link, FromAgent::Finished(finished));
        }
    }

    /// Kills an operation at the manager's request. Of the operations that a previous agent process began,
    /// only job steps can be cancelled.
    pub(super) fn abandon(&mut self, operation_id: OperationId) {
        let Some(operation) = self.operations.get(&operation_id) else { return };
        let is_inherited_step =
            operation.stage == OperationStage::Inherited && operation.spec.action == Action::Change;
        if operation.stage == OperationStage::Running || is_inherited_step {
            self.effects.push(Effect::Kill { order: operation_id });
        }
    }

    /// Drops the results that the manager has acknowledged.
    pub(super) fn forget_results(&mut self, acknowledged: &[OperationId]) {
        for &operation_id in acknowledged {
            let had_result = self.unacknowledged_results.values().any(|result| result.order == operation_id);
            self.unacknowledged_results.retain(|_, result| result.order != operation_id);

            // Keep the record of a start in two cases: its processes count as the running resource, or the
            // resource has not been stopped since.
            let is_active_start = self.start_owns_processes(operation_id)
                || self.starts_without_stop.values().any(|(start, _)| *start == operation_id);
            if had_result && !is_active_start && !self.operations.contains_key(&operation_id) {
                self.store(IntentRecord::Forgotten { order: operation_id }, AfterStore::Other);
            }
        }
    }
}
