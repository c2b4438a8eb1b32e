//! What an earlier run of the agent has left.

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
                    // Of two that were stored with one epoch, the second was rejected.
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
            // What an earlier boot began is over.
            if intent.boot != self.identity.boot {
                continue;
            }
            let resource = owner(&intent.operation.resource);
            let lives = alive.contains(order);
            let outcome = over.get(order).map_or(Some(&Outcome::Lost), Option::as_ref);
            self.note_change(*order, &intent.operation, outcome);
            match over.get(order) {
                Some(_) if !lives => {}
                Some(Some(Outcome::Exited(0) | Outcome::Lost))
                    if intent.operation.action == Action::Start =>
                {
                    self.started.entry(resource).or_default().push(*order);
                }
                // What it left was to be killed, and still is.
                Some(Some(outcome)) => {
                    let operation =
                        Operation::new(intent.operation.clone(), OperationStage::Lingering(outcome.clone()));
                    self.operations.insert(*order, operation);
                    self.out.push(Effect::Kill { order: *order });
                }
                // Its end was not seen. Its code is lost, its processes are not: wait for them, kill nothing.
                Some(None) | None => {
                    let operation = Operation::new(intent.operation.clone(), OperationStage::Found);
                    self.operations.insert(*order, operation);
                    self.out.push(Effect::Watch { order: *order });
                }
            }
        }
        for order in alive {
            let known = intents.contains_key(&order) || self.has_left_resource(order);
            if !known {
                // A monitor of an earlier run: it changes nothing, so it may go.
                self.out.push(Effect::Kill { order });
            }
        }
    }
}
