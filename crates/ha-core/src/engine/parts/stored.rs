//! The durable state, which changes only through records.

use std::ops::Deref;
use std::sync::Arc;

use coordinatool_ha_api::ids::{HostId, Identity};
use coordinatool_ha_model::protocol::ResourceSpec;
use coordinatool_ha_model::state::{Record, State};

/// The [`State`] that a successor would load. Dereferences to it for reading.
#[derive(Debug, Default)]
pub(crate) struct Stored {
    state: State,
    /// Records that are applied to `state` but not yet passed to the caller.
    records: Vec<Record>,
}

impl Deref for Stored {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl Stored {
    pub(crate) fn new(state: State) -> Self {
        Self { state, records: Vec::new() }
    }

    /// Applies a record and queues it for the journal.
    pub(crate) fn record(&mut self, record: Record) {
        self.state.apply(&record);
        self.records.push(record);
    }

    pub(crate) fn take_records(&mut self) -> Vec<Record> {
        std::mem::take(&mut self.records)
    }

    /// Saves memory by replacing a candidate's own copy of a definition with an equal shared one. The value
    /// does not change.
    pub(crate) fn share_spec(&mut self, identity: &Identity, host: &HostId, spec: &Arc<ResourceSpec>) {
        let stored = self.state.candidates.get_mut(identity).and_then(|hosts| hosts.get_mut(host));
        if let Some(stored) = stored.filter(|stored| stored.spec == *spec) {
            stored.spec = Arc::clone(spec);
        }
    }
}
