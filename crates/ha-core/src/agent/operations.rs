//! Operations from order to end: intents, results, and processes that stay behind.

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
use super::machine::{Agent, Storing};

/// Operations that may be under way at the same time.
const MAX_OPERATIONS: usize = 256;
/// So many of them may be tasks: these may hang, and must leave room for monitors.
const MAX_TASKS: usize = 64;

/// An operation that is not over.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) what: protocol::Operation,
    stage: OperationStage,
    /// None of its own processes is left.
    empty: bool,
}

impl Operation {
    fn new(what: protocol::Operation, stage: OperationStage) -> Self {
        Self { what, stage, empty: false }
    }

    /// A start that an earlier run of this agent began, and whose end was not seen.
    fn is_found_start(&self) -> bool {
        self.stage == OperationStage::Found && self.what.action == Action::Start
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum OperationStage {
    /// Its intent is being stored. Who gave the order, and what that promised, is checked again when it is executed.
    Intended(LinkId, Box<Order>),
    /// Its process runs.
    Running,
    /// An earlier run of the agent began it, and its processes are still there.
    Found,
    /// Its own process ended, others of it are left.
    Lingering(Outcome),
}

impl Agent {
    /// A manager wants something done.
    pub(super) fn ordered(&mut self, now: Now, link: LinkId, order: Order) {
        if let Err(reason) = self.may_execute(now, link, &order) {
            return self.refuse(link, order.id, reason);
        }
        let busy = self
            .operations
            .iter()
            .filter(|(_, operation)| operation.what.resource.id == order.operation.resource.id)
            .find(|(_, operation)| order.operation.action.changes() || !operation.is_found_start())
            .map(|(id, _)| *id);
        if let Some(busy) = busy {
            return self.refuse(link, order.id, Refusal::Busy(busy));
        }
        if self.operations.len() >= MAX_OPERATIONS {
            let reason = format!("more than {MAX_OPERATIONS} operations at once");
            return self.refuse(link, order.id, Refusal::Unacceptable(reason));
        }
        let is_task = |what: &protocol::Operation| what.resource.kind == task::KIND;
        if is_task(&order.operation) && self.orders_where(|other| is_task(&other.what)).len() >= MAX_TASKS {
            let reason = format!("more than {MAX_TASKS} tasks at once");
            return self.refuse(link, order.id, Refusal::Unacceptable(reason));
        }
        let id = order.id;
        let what = task::without_secrets(&order.operation);
        if what.action.changes() {
            let intent = Intent { order: id, boot: self.identity.boot.clone(), operation: what.clone() };
            self.operations.insert(id, Operation::new(what, OperationStage::Intended(link, Box::new(order))));
            self.store(IntentRecord::Intent(intent), Storing::Intent(id));
        } else {
            self.operations.insert(id, Operation::new(what.clone(), OperationStage::Running));
            self.out.push(Effect::Run { order: id, operation: what });
        }
    }

    /// Whether an order may be executed at this moment.
    fn may_execute(&self, now: Now, link: LinkId, order: &Order) -> Result<(), Refusal> {
        let Some(seal) = &self.seal else { return Err(Refusal::NotSealed) };
        if seal.excludes(order.id.epoch, order.id.run) {
            return Err(Refusal::Sealed(seal.epoch));
        }
        if self.obeyed != Some(link) || order.id.epoch != seal.epoch {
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
            let fresh = self.sessions.get(&link).map(super::sessions::Session::fresh).unwrap_or_default();
            let age = self.heartbeats.sent_at(order.heartbeat).map(|sent| now.mono.since(sent));
            if age.is_none_or(|age| age > fresh) {
                let age = age.map_or(u64::MAX, |age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX));
                return Err(Refusal::StaleHeartbeat(age));
            }
        }
        Ok(())
    }

    fn refuse(&mut self, link: LinkId, order: OrderId, reason: Refusal) {
        self.send(link, FromAgent::Refused { order, reason });
    }

    /// The intent is on disk: now, and only if everything still holds, it is executed.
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
                self.store(IntentRecord::Over { order: id, outcome: None }, Storing::Other);
                self.store(IntentRecord::Forgotten { order: id }, Storing::Other);
            }
            if self.sessions.contains_key(&link) {
                self.refuse(link, id, reason);
            }
            // Who has sealed meanwhile was told of it as unfinished.
            if self.obeyed != Some(link) {
                self.tell_emptied(id, &order.operation.resource.id);
            }
            return;
        }
        if let Some(operation) = self.operations.get_mut(&id) {
            operation.stage = OperationStage::Running;
        }
        self.results.remove(&order.operation.resource.id);
        self.out.push(Effect::Run { order: id, operation: order.operation });
    }

    /// The process of an operation ended.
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
        let what = operation.what.clone();
        let action = what.action;
        let resource = what.resource.id.clone();
        // Of a start whose end nobody saw, others are left: they may be the resource. Who looks at it will know, and if it is
        // stopped they go.
        let lost = operation.is_found_start() && outcome == Outcome::Lost;
        let started = lost || (outcome.succeeded() && action == Action::Start);
        let mut lingering = Vec::new();
        // What a successful start leaves behind is the resource itself.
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
            // Nothing of the resource may be left: neither of this operation nor of the starts before it. A start that said
            // yes may have a child that acts only later.
            lingering.extend(self.started.remove(&resource).unwrap_or_default());
        }
        let looks = matches!(action, Action::Probe | Action::Monitor { .. });
        let running = looks && matches!(outcome.monitored(), Monitored::Running { .. });
        operation.empty = !left_behind;
        let unfinished = !lingering.is_empty();
        if unfinished {
            operation.stage = OperationStage::Lingering(outcome.clone());
        } else {
            self.operations.remove(&id);
        }
        if running {
            self.adopt(&resource, &owner(&what.resource));
        }
        for order in lingering {
            if order != id {
                let what = protocol::Operation { action: Action::Start, ..what.clone() };
                let stage = OperationStage::Lingering(Outcome::Exited(0));
                self.operations.insert(order, Operation::new(what, stage));
            }
            self.out.push(Effect::Kill { order });
        }
        if action.changes() {
            self.store(IntentRecord::Over { order: id, outcome: Some(outcome.clone()) }, Storing::Other);
        }
        if started && left_behind {
            self.started.entry(owner(&what.resource)).or_default().push(id);
        }
        if let Some(before) = self.note_change(id, &what, Some(&outcome)) {
            self.forget_start(before);
        }
        let unstopped = looks && self.unstopped.contains_key(&Resource::identify(&what.resource));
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
        self.tell(FromAgent::Finished(finished));
    }

    /// Keeps in mind what was started and not stopped. Gives the start that need not be remembered for that any more.
    fn note_change(
        &mut self,
        id: OrderId,
        operation: &protocol::Operation,
        outcome: Option<&Outcome>,
    ) -> Option<OrderId> {
        let identity = || Resource::identify(&operation.resource);
        match (operation.action, outcome?) {
            // By the standard it was not even tried (OCF RA API 1.1, exit codes).
            (Action::Start, Outcome::Exited(2..=6) | Outcome::NotRun(_)) => None,
            (Action::Start, _) => {
                let before = self.unstopped.insert(identity(), (id, operation.resource.clone()));
                before.map(|(start, _)| start).filter(|start| *start != id)
            }
            (Action::Stop, Outcome::Exited(0)) => self.unstopped.remove(&identity()).map(|(start, _)| start),
            _ => None,
        }
    }

    /// What was started and not stopped, or is being started.
    pub(super) fn started_resources(&self) -> Vec<protocol::ResourceSpec> {
        let starts = self.operations.values().map(|operation| &operation.what);
        let starts = starts.filter(|what| what.action == Action::Start).map(|what| &what.resource);
        self.unstopped.values().map(|(_, spec)| spec).chain(starts).cloned().collect()
    }

    /// Whether the processes of this start belong to its resource.
    fn has_left_resource(&self, order: OrderId) -> bool {
        self.started.values().flatten().any(|start| *start == order)
    }

    fn orders_where(&self, wanted: impl Fn(&Operation) -> bool) -> Vec<OrderId> {
        self.operations.iter().filter(|(_, operation)| wanted(operation)).map(|(id, _)| *id).collect()
    }

    /// A start is not remembered any more as the last one of what was not stopped.
    fn forget_start(&mut self, order: OrderId) {
        let needed = self.has_left_resource(order)
            || self.results.values().any(|result| result.order == order)
            || self.operations.contains_key(&order);
        if !needed {
            self.store(IntentRecord::Forgotten { order }, Storing::Other);
        }
    }

    /// It runs: what an earlier run of this agent had started is the resource, and what it left belongs to it.
    fn adopt(&mut self, resource: &ResourceId, owner: &ResourceId) {
        for id in self.orders_where(|found| found.what.resource.id == *resource && found.is_found_start()) {
            self.operations.remove(&id);
            self.store(IntentRecord::Over { order: id, outcome: Some(Outcome::Exited(0)) }, Storing::Other);
            self.started.entry(owner.clone()).or_default().push(id);
            self.tell_emptied(id, resource);
        }
    }

    /// The last process of an operation is gone.
    pub(super) fn emptied(&mut self, id: OrderId) {
        let Some(operation) = self.operations.get_mut(&id) else { return };
        let resource = operation.what.resource.id.clone();
        let action = operation.what.action;
        operation.empty = true;
        match operation.stage.clone() {
            OperationStage::Found => {
                self.operations.remove(&id);
                self.store(IntentRecord::Over { order: id, outcome: Some(Outcome::Lost) }, Storing::Other);
                let finished = Finished {
                    order: id,
                    resource: resource.clone(),
                    action,
                    outcome: Outcome::Lost,
                    unfinished: false,
                    reason: "the agent was restarted while it ran".to_owned(),
                    took_ms: 0,
                    advised_interval_ms: None,
                    unique: Vec::new(),
                    unstopped: false,
                };
                self.results.insert(resource.clone(), finished.clone());
                self.tell(FromAgent::Finished(finished));
                self.tell_emptied(id, &resource);
            }
            OperationStage::Lingering(_) => {
                if action == Action::Start {
                    self.operations.remove(&id);
                    self.tell_emptied(id, &resource);
                }
                self.release(&resource);
            }
            // Its own process has not ended yet, so this is not the end.
            OperationStage::Intended(..) | OperationStage::Running => {}
        }
    }

    /// To the manager that is obeyed, if there is one.
    fn tell(&mut self, message: FromAgent) {
        if let Some(link) = self.obeyed {
            self.send(link, message);
        }
    }

    fn tell_emptied(&mut self, order: OrderId, resource: &ResourceId) {
        if let Some(result) = self.results.get_mut(resource).filter(|result| result.order == order) {
            result.unfinished = false;
        }
        self.tell(FromAgent::Emptied { order, resource: resource.clone() });
    }

    /// Ends what has nothing left. What proves a stop also waits for what the starts before it had left.
    fn release(&mut self, resource: &ResourceId) {
        let lingering = |operation: &Operation| {
            operation.what.resource.id == *resource && matches!(operation.stage, OperationStage::Lingering(_))
        };
        let is_start = |operation: &Operation| operation.what.action == Action::Start;
        let starts = self.operations.values().any(|operation| lingering(operation) && is_start(operation));
        for id in self.orders_where(|one| lingering(one) && one.empty && (!starts || is_start(one))) {
            self.operations.remove(&id);
            self.tell_emptied(id, resource);
        }
    }

    /// Whether a start or stop is not over.
    pub(super) fn is_changing_anything(&self) -> bool {
        self.operations
            .values()
            .any(|operation| matches!(operation.what.action, Action::Start | Action::Stop))
    }

    /// Everything that is not over, for a manager that seals.
    pub(super) fn unfinished(&self) -> Vec<Unfinished> {
        self.operations
            .iter()
            .map(|(order, operation)| Unfinished {
                order: *order,
                resource: operation.what.resource.clone(),
                action: operation.what.action,
                outcome: match &operation.stage {
                    OperationStage::Lingering(outcome) => Some(outcome.clone()),
                    _ => None,
                },
            })
            .collect()
    }

    /// Results that no manager has confirmed.
    pub(super) fn send_results(&mut self, link: LinkId) {
        for finished in self.results.values().cloned().collect::<Vec<_>>() {
            self.send(link, FromAgent::Finished(finished));
        }
    }

    pub(super) fn abandon(&mut self, order: OrderId) {
        let running = |operation: &Operation| {
            let is_found_task =
                operation.stage == OperationStage::Found && operation.what.action == Action::Change;
            operation.stage == OperationStage::Running || is_found_task
        };
        if self.operations.get(&order).is_some_and(running) {
            self.out.push(Effect::Kill { order });
        }
    }

    pub(super) fn forget(&mut self, orders: &[OrderId]) {
        for order in orders {
            let had = self.results.values().any(|result| result.order == *order);
            self.results.retain(|_, result| result.order != *order);
            // A start that succeeded stays recorded: its processes are the resource.
            let started =
                self.has_left_resource(*order) || self.unstopped.values().any(|(start, _)| start == order);
            if had && !started && !self.operations.contains_key(order) {
                self.store(IntentRecord::Forgotten { order: *order }, Storing::Other);
            }
        }
    }
}
