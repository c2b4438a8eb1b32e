//! Rebuilds the agent's state from the records and processes of a previous agent process.

use super::*;

impl Agent {
    pub(in crate::agent) fn recover(&mut self, records: Vec<IntentRecord>, alive: Vec<OrderId>) {
        self.recovered = true;
        let mut intents: std::collections::BTreeMap<OrderId, Intent> = Default::default();
        let mut over: std::collections::BTreeMap<OrderId, Option<Outcome>> = Default::default();
        for record in records {
            match record {
                IntentRecord::Sealed { epoch, manager, run, cluster, batch } => {
                    let seal = crate::agent::machine::Seal { epoch, manager, run, cluster, batch };
                    // If two registrations with the same epoch were stored, the second one was rejected.
                    if self.seal.as_ref().is_none_or(|present| present.epoch < seal.epoch) {
                        self.seal = Some(seal);
                    }
                }
                IntentRecord::Intent(intent) => {
                    intents.insert(intent.order, intent);
                }
                IntentRecord::Over { order, outcome } => {
                    over.insert(order, outcome);
                }
                IntentRecord::Forgotten { order } => {
                    intents.remove(&order);
                }
            }
        }
        for (order, intent) in &intents {
            // Operations from an earlier boot cannot still be running.
            if intent.boot != self.identity.boot {
                continue;
            }
            let resource = owner(&intent.operation.resource);
            let has_processes = alive.contains(order);
            let outcome = over.get(order).map_or(Some(&Outcome::Lost), Option::as_ref);
            self.track_unstopped(*order, &intent.operation, outcome);
            match over.get(order) {
                Some(_) if !has_processes => {}
                Some(Some(Outcome::Exited(0) | Outcome::Lost))
                    if intent.operation.action == Action::Start =>
                {
                    self.started.entry(resource).or_default().push(*order);
                }
                // The leftover processes were due to be killed before the restart, so kill them now.
                Some(Some(outcome)) => {
                    let operation =
                        Operation::new(intent.operation.clone(), OperationStage::Lingering(outcome.clone()));
                    self.operations.insert(*order, operation);
                    self.out.push(Effect::Kill { order: *order });
                }
                // The operation's completion was not recorded. Its exit code is lost, but it may have
                // processes: wait for them and do not kill them.
                Some(None) | None => {
                    let operation = Operation::new(intent.operation.clone(), OperationStage::Inherited);
                    self.operations.insert(*order, operation);
                    self.out.push(Effect::Watch { order: *order });
                }
            }
        }
        for order in alive {
            let known = intents.contains_key(&order) || self.start_owns_processes(order);
            if !known {
                // This is a monitor from the previous agent process. It changes nothing, so it is safe to
                // kill.
                self.out.push(Effect::Kill { order });
            }
        }
    }
}
