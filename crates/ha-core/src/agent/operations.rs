//! The life cycle of an operation on the agent: request, intent, execution, result and leftover processes.

mod recovery;

use coordinatool_base::time::Now;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::ids::{LinkId, OrderId, ResourceId};
use coordinatool_ha_model::jobs::task;
use coordinatool_ha_model::ocf::{Monitored, Outcome};
use coordinatool_ha_model::process::owner;
use coordinatool_ha_model::protocol;
use coordinatool_ha_model::protocol::{Action, Finished, FromAgent, Order, Refusal, Unfinished};

use super::event::{Effect, Intent, IntentRecord};
use super::machine::{AfterStore, Agent};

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
    empty: bool,
}

impl Operation {
    fn new(spec: protocol::Operation, stage: OperationStage) -> Self {
        Self { spec, stage, empty: false }
    }

    /// Returns true for a start that a previous agent process began and whose completion was not observed.
    fn is_inherited_start(&self) -> bool {
        self.stage == OperationStage::Inherited && self.spec.action == Action::Start
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum OperationStage {
    /// The intent is being stored. The sender and the preconditions are checked again before execution.
    Intended(LinkId, Box<Order>),
    /// The main process is running.
    Running,
    /// A previous agent process began the operation, and it may still have processes.
    Inherited,
    /// The main process has exited, but other processes remain.
    Lingering(Outcome),
}

impl Agent {
    /// Handles a manager's request to execute an operation.
    pub(super) fn handle_order(&mut self, now: Now, link: LinkId, order: Order) {
        if let Err(reason) = self.may_execute(now, link, &order) {
            return self.refuse(link, order.id, reason);
        }
        let busy = self
            .operations
            .iter()
            .filter(|(_, operation)| operation.spec.resource.id == order.operation.resource.id)
            .find(|(_, operation)| order.operation.action.changes() || !operation.is_inherited_start())
            .map(|(id, _)| *id);
        if let Some(busy) = busy {
            return self.refuse(link, order.id, Refusal::Busy(busy));
        }
        if self.operations.len() >= MAX_OPERATIONS {
            let reason = format!("the agent has reached its limit of {MAX_OPERATIONS} concurrent operations");
            return self.refuse(link, order.id, Refusal::Unacceptable(reason));
        }
        let is_task = |spec: &protocol::Operation| spec.resource.kind == task::KIND;
        if is_task(&order.operation) && self.orders_where(|other| is_task(&other.spec)).len() >= MAX_TASKS {
            let reason = format!("the agent has reached its limit of {MAX_TASKS} concurrent tasks");
            return self.refuse(link, order.id, Refusal::Unacceptable(reason));
        }
        let id = order.id;
        let spec = task::without_secrets(&order.operation);
        if spec.action.changes() {
            let intent = Intent { order: id, boot: self.identity.boot.clone(), operation: spec.clone() };
            self.operations.insert(id, Operation::new(spec, OperationStage::Intended(link, Box::new(order))));
            self.store(IntentRecord::Intent(intent), AfterStore::Intent(id));
        } else {
            self.operations.insert(id, Operation::new(spec.clone(), OperationStage::Running));
            self.out.push(Effect::Run { order: id, operation: spec });
        }
    }

    /// Checks whether an operation may be executed now.
    fn may_execute(&self, now: Now, link: LinkId, order: &Order) -> Result<(), Refusal> {
        let Some(seal) = &self.seal else { return Err(Refusal::NotSealed) };
        if seal.excludes(order.id.epoch, order.id.run) {
            return Err(Refusal::Sealed(seal.epoch));
        }
        if self.active_link != Some(link) || order.id.epoch != seal.epoch {
            return Err(Refusal::NotSealed);
        }
        if order.boot != self.identity.boot || order.agent != self.identity.run {
            return Err(Refusal::OtherRun);
        }
        let needs_proofs = matches!(order.operation.action, Action::Start | Action::Change);
        if needs_proofs && self.departure.is_some() {
            return Err(Refusal::OtherRun);
        }
        if needs_proofs {
            let max_heartbeat_age =
                self.sessions.get(&link).map(super::sessions::Session::max_heartbeat_age).unwrap_or_default();
            let age = self.heartbeats.sent_at(order.heartbeat).map(|sent| now.mono.since(sent));
            if age.is_none_or(|age| age > max_heartbeat_age) {
                let age = age.map_or(u64::MAX, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
                return Err(Refusal::StaleHeartbeat(age));
            }
        }
        Ok(())
    }

    fn refuse(&mut self, link: LinkId, order: OrderId, reason: Refusal) {
        self.send(link, FromAgent::Refused { order, reason });
    }

    /// Executes an operation whose intent was stored, provided that its preconditions still hold.
    pub(super) fn intent_stored(&mut self, now: Now, id: OrderId, error: Option<&str>) {
        let stage = self.operations.get(&id).map(|operation| operation.stage.clone());
        let Some(OperationStage::Intended(link, order)) = stage else { return };
        let verdict = match error {
            Some(error) => Err(Refusal::NotStored(error.to_owned())),
            None => self.may_execute(now, link, &order),
        };
        if let Err(reason) = verdict {
            self.operations.remove(&id);
            if error.is_none() {
                self.store(IntentRecord::Over { order: id, outcome: None }, AfterStore::Other);
                self.store(IntentRecord::Forgotten { order: id }, AfterStore::Other);
            }
            if self.sessions.contains_key(&link) {
                self.refuse(link, id, reason);
            }
            // A manager that registered in the meantime received this operation as unfinished, so report its
            // completion.
            if self.active_link != Some(link) {
                self.report_emptied(id, &order.operation.resource.id);
            }
            return;
        }
        if let Some(operation) = self.operations.get_mut(&id) {
            operation.stage = OperationStage::Running;
        }
        self.results.remove(&order.operation.resource.id);
        self.out.push(Effect::Run { order: id, operation: order.operation });
    }

    /// Handles the exit of an operation's main process.
    pub(super) fn exited(
        &mut self,
        id: OrderId,
        outcome: Outcome,
        reason: String,
        took_ms: u64,
        left_behind: bool,
        (advised_interval_ms, unique): (Option<u64>, Vec<String>),
    ) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let spec = operation.spec.clone();
        let action = spec.action;
        let resource = spec.resource.id.clone();
        // If the exit code of a start is unknown, its remaining processes may be the running resource. The
        // next probe decides: if it finds the resource stopped, they are killed.
        let lost = operation.is_inherited_start() && outcome == Outcome::Lost;
        let started = lost || (outcome.succeeded() && action == Action::Start);
        let mut lingering = Vec::new();
        // Processes left by a successful start are the resource itself. All other leftover processes are
        // killed.
        if left_behind && !started {
            lingering.push(id);
        }
        let stopped = match action {
            Action::Start | Action::Query | Action::Change => false,
            Action::Stop => outcome.succeeded(),
            Action::Probe | Action::Monitor { .. } => {
                matches!(outcome.monitored(), Monitored::Stopped | Monitored::NotInstalled)
            }
        };
        if stopped {
            // A stopped resource must have no processes, either from this operation or from earlier starts. A
            // start that reported success may have a child process that acts later.
            lingering.extend(self.started.remove(&resource).unwrap_or_default());
        }
        let is_probe = matches!(action, Action::Probe | Action::Monitor { .. });
        let running = is_probe && matches!(outcome.monitored(), Monitored::Running { .. });
        operation.empty = !left_behind;
        let unfinished = !lingering.is_empty();
        if unfinished {
            operation.stage = OperationStage::Lingering(outcome.clone());
        } else {
            self.operations.remove(&id);
        }
        if running {
            self.adopt(&resource, &owner(&spec.resource));
        }
        for order in lingering {
            if order != id {
                let spec = protocol::Operation { action: Action::Start, ..spec.clone() };
                let stage = OperationStage::Lingering(Outcome::Exited(0));
                self.operations.insert(order, Operation::new(spec, stage));
            }
            self.out.push(Effect::Kill { order });
        }
        if action.changes() {
            self.store(IntentRecord::Over { order: id, outcome: Some(outcome.clone()) }, AfterStore::Other);
        }
        if started && left_behind {
            self.started.entry(owner(&spec.resource)).or_default().push(id);
        }
        if let Some(before) = self.track_unstopped(id, &spec, Some(&outcome)) {
            self.forget_start(before);
        }
        let unstopped = is_probe && self.unstopped.contains_key(&Resource::identify(&spec.resource));
        let finished = Finished {
            order: id,
            resource: resource.clone(),
            action,
            outcome,
            unfinished,
            reason,
            took_ms,
            advised_interval_ms,
            unique,
            unstopped,
        };
        if action.changes() {
            self.results.insert(resource, finished.clone());
        }
        self.send_to_manager(FromAgent::Finished(finished));
    }

    /// Updates the set of resources that were started and not stopped. Returns the earlier start that this
    /// removes from the set.
    fn track_unstopped(
        &mut self,
        id: OrderId,
        operation: &protocol::Operation,
        outcome: Option<&Outcome>,
    ) -> Option<OrderId> {
        let identity = || Resource::identify(&operation.resource);
        match (operation.action, outcome?) {
            // With these exit codes the start was not even attempted (OCF RA API 1.1, exit codes).
            (Action::Start, Outcome::Exited(2..=6) | Outcome::NotRun(_)) => None,
            (Action::Start, _) => {
                let before = self.unstopped.insert(identity(), (id, operation.resource.clone()));
                before.map(|(start, _)| start).filter(|start| *start != id)
            }
            (Action::Stop, Outcome::Exited(0)) => self.unstopped.remove(&identity()).map(|(start, _)| start),
            _ => None,
        }
    }

    /// Returns the resources that are starting, or were started and not stopped.
    pub(super) fn started_resources(&self) -> Vec<protocol::ResourceSpec> {
        let starts = self.operations.values().map(|operation| &operation.spec);
        let starts = starts.filter(|spec| spec.action == Action::Start).map(|spec| &spec.resource);
        self.unstopped.values().map(|(_, spec)| spec).chain(starts).cloned().collect()
    }

    /// Returns true if the processes of this start count as the running resource.
    fn start_owns_processes(&self, order: OrderId) -> bool {
        self.started.values().flatten().any(|start| *start == order)
    }

    fn orders_where(&self, wanted: impl Fn(&Operation) -> bool) -> Vec<OrderId> {
        self.operations.iter().filter(|(_, operation)| wanted(operation)).map(|(id, _)| *id).collect()
    }

    /// Records that a start can be forgotten, unless its processes, its result or its execution are still
    /// tracked.
    fn forget_start(&mut self, order: OrderId) {
        let needed = self.start_owns_processes(order)
            || self.results.values().any(|result| result.order == order)
            || self.operations.contains_key(&order);
        if !needed {
            self.store(IntentRecord::Forgotten { order }, AfterStore::Other);
        }
    }

    /// Completes the starts that a previous agent process began, after a probe found the resource running.
    /// Their remaining processes now count as the resource.
    fn adopt(&mut self, resource: &ResourceId, owner: &ResourceId) {
        for id in self.orders_where(|found| found.spec.resource.id == *resource && found.is_inherited_start())
        {
            self.operations.remove(&id);
            self.store(
                IntentRecord::Over { order: id, outcome: Some(Outcome::Exited(0)) },
                AfterStore::Other,
            );
            self.started.entry(owner.clone()).or_default().push(id);
            self.report_emptied(id, resource);
        }
    }

    /// Handles the exit of an operation's last process.
    pub(super) fn emptied(&mut self, id: OrderId) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let resource = operation.spec.resource.id.clone();
        let action = operation.spec.action;
        operation.empty = true;
        match operation.stage.clone() {
            OperationStage::Inherited => {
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
                self.results.insert(resource.clone(), finished.clone());
                self.send_to_manager(FromAgent::Finished(finished));
                self.report_emptied(id, &resource);
            }
            OperationStage::Lingering(_) => {
                if action == Action::Start {
                    self.operations.remove(&id);
                    self.report_emptied(id, &resource);
                }
                self.release(&resource);
            }
            // The exit of the main process has not been reported yet, so the operation is not complete.
            OperationStage::Intended(..) | OperationStage::Running => {}
        }
    }

    /// Sends a message to the registered manager, if it is connected.
    fn send_to_manager(&mut self, message: FromAgent) {
        if let Some(link) = self.active_link {
            self.send(link, message);
        }
    }

    fn report_emptied(&mut self, order: OrderId, resource: &ResourceId) {
        if let Some(result) = self.results.get_mut(resource).filter(|result| result.order == order) {
            result.unfinished = false;
        }
        self.send_to_manager(FromAgent::Emptied { order, resource: resource.clone() });
    }

    /// Completes the lingering operations on a resource that have no processes left. A stop or probe that
    /// serves as proof also waits until the processes of earlier starts are gone.
    fn release(&mut self, resource: &ResourceId) {
        let lingering = |operation: &Operation| {
            operation.spec.resource.id == *resource && matches!(operation.stage, OperationStage::Lingering(_))
        };
        let is_start = |operation: &Operation| operation.spec.action == Action::Start;
        let starts = self.operations.values().any(|operation| lingering(operation) && is_start(operation));
        for id in self.orders_where(|one| lingering(one) && one.empty && (!starts || is_start(one))) {
            self.operations.remove(&id);
            self.report_emptied(id, resource);
        }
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
            .map(|(order, operation)| Unfinished {
                order: *order,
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
        for finished in self.results.values().cloned().collect::<Vec<_>>() {
            self.send(link, FromAgent::Finished(finished));
        }
    }

    pub(super) fn abandon(&mut self, order: OrderId) {
        let running = |operation: &Operation| {
            let is_inherited_task =
                operation.stage == OperationStage::Inherited && operation.spec.action == Action::Change;
            operation.stage == OperationStage::Running || is_inherited_task
        };
        if self.operations.get(&order).is_some_and(running) {
            self.out.push(Effect::Kill { order });
        }
    }

    pub(super) fn forget(&mut self, orders: &[OrderId]) {
        for order in orders {
            let had = self.results.values().any(|result| result.order == *order);
            self.results.retain(|_, result| result.order != *order);
            // Keep the record of a start while its processes are the resource or the resource has not been
            // stopped.
            let started =
                self.start_owns_processes(*order) || self.unstopped.values().any(|(start, _)| start == order);
            if had && !started && !self.operations.contains_key(order) {
                self.store(IntentRecord::Forgotten { order: *order }, AfterStore::Other);
            }
        }
    }
}
