//! Rebuilds the agent's state from the records and processes of a previous agent process.
//!
//! An *inherited* operation may still be at work, so its processes are awaited. A *lingering* operation has
//! ended, and its remaining processes are being killed.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::OperationId;
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_model::process::owner;
use coordinatool_ha_model::protocol::Action;

use super::{Operation, OperationStage};
use crate::agent::event::{Effect, Intent, IntentRecord};
use crate::agent::machine::{Agent, Registration};

/// The content of the stored records.
#[derive(Default)]
struct Stored {
    registration: Option<Registration>,
    /// The operations that were not forgotten.
    intents: BTreeMap<OperationId, Intent>,
    completions: BTreeMap<OperationId, Completion>,
}

/// What the records show about the end of an operation.
enum Completion {
    /// The agent process ended before the operation did.
    Unrecorded,
    /// The operation was refused after its intent was stored.
    NeverBegan,
    Exited(Outcome),
}

impl Stored {
    fn apply(&mut self, record: IntentRecord) {
        match record {
            // If two registrations with the same epoch were stored, the second one was rejected.
            IntentRecord::Sealed { epoch, manager, run, cluster, batch } => {
                if self.registration.as_ref().is_none_or(|highest| highest.epoch < epoch) {
                    self.registration = Some(Registration { epoch, manager, run, cluster, batch });
                }
            }
            IntentRecord::Intent(intent) => {
                self.intents.insert(intent.order, intent);
            }
            IntentRecord::Over { order: operation_id, outcome } => {
                self.completions
                    .insert(operation_id, outcome.map_or(Completion::NeverBegan, Completion::Exited));
            }
            IntentRecord::Forgotten { order: operation_id } => {
                self.intents.remove(&operation_id);
            }
        }
    }
}

impl Agent {
    /// Restores the registration and the operations. `alive` lists the operations that still have processes.
    /// Those without a stored intent are killed.
    pub(in crate::agent) fn recover(&mut self, records: Vec<IntentRecord>, alive: Vec<OperationId>) {
        let mut stored = Stored::default();
        for record in records {
            stored.apply(record);
        }
        let Stored { registration, intents, completions } = stored;
        self.recovered = true;
        self.registration = registration;

        for (operation_id, intent) in &intents {
            // Operations from an earlier boot cannot still be running.
            if intent.boot == self.identity.boot {
                let completion = completions.get(operation_id).unwrap_or(&Completion::Unrecorded);
                self.recover_operation(intent, completion, alive.contains(operation_id));
            }
        }

        // An operation without an intent is a monitor from the previous agent process. It changes nothing, so
        // it is safe to kill. The processes of a start are the running resource, and are kept.
        for operation_id in alive {
            if !intents.contains_key(&operation_id) && !self.start_owns_processes(operation_id) {
                self.effects.push(Effect::Kill { order: operation_id });
            }
        }
    }

    /// Restores one operation that a previous agent process stored in this boot. Depending on how it ended,
    /// its remaining processes count as the running resource, are killed, or are awaited.
    fn recover_operation(&mut self, intent: &Intent, completion: &Completion, has_processes: bool) {
        let operation_id = intent.order;
        let spec = &intent.operation;

        // A start without a recorded end may have succeeded, so its resource needs a stop too.
        let outcome = match completion {
            Completion::Unrecorded => Some(&Outcome::Lost),
            Completion::NeverBegan => None,
            Completion::Exited(outcome) => Some(outcome),
        };
        self.track_start_without_stop(operation_id, spec, outcome);

        match completion {
            // The operation is over.
            Completion::NeverBegan | Completion::Exited(_) if !has_processes => {}
            // The start has succeeded, or may have. Its processes are the running resource.
            Completion::Exited(Outcome::Exited(0) | Outcome::Lost) if spec.action == Action::Start => {
                self.starts_with_processes.entry(owner(&spec.resource)).or_default().push(operation_id);
            }
            // The operation has ended, but the previous agent process did not finish killing its leftover
            // processes. Kill them now.
            Completion::Exited(outcome) => {
                let stage = OperationStage::Lingering(outcome.clone());
                self.operations.insert(operation_id, Operation::new(spec.clone(), stage));
                self.effects.push(Effect::Kill { order: operation_id });
            }
            // The exit code is lost, but the operation may still be running. Wait for its processes to exit,
            // and do not kill them.
            Completion::Unrecorded | Completion::NeverBegan => {
                let operation = Operation::new(spec.clone(), OperationStage::Inherited);
                self.operations.insert(operation_id, operation);
                self.effects.push(Effect::Watch { order: operation_id });
            }
        }
    }
}
