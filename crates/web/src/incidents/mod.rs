//! Incidents: alerts that are grouped under their cause. [`group`] forms the groups, and the [`Journal`] gives
//! each an identity and a timeline that outlast its alerts.

mod grouping;
mod journal;
#[cfg(test)]
pub mod tests;

use std::sync::Arc;

pub use grouping::{AlertGroup, group};
pub use journal::{IncidentId, Journal, Record};

/// An incident that has open alerts.
#[derive(Debug, Clone)]
pub struct Incident {
    pub record: Arc<Record>,
    pub alerts: AlertGroup,
}

#[derive(Debug, Default)]
pub struct Incidents {
    /// Ordered by impact, highest first.
    pub open: Vec<Incident>,
    /// The records of open and past incidents, oldest first.
    pub records: Vec<Arc<Record>>,
}

impl Incidents {
    pub fn open_with_id(&self, id: IncidentId) -> Option<&Incident> {
        self.open.iter().find(|incident| incident.record.id == id)
    }
}
