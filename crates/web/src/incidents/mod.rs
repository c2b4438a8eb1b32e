//! Incidents: alerts that are grouped under their cause. [`group`] forms the groups, and the
//! [`IncidentJournal`] gives each an identity and a timeline that outlast its alerts.

mod grouping;
mod journal;
#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;

pub(crate) use grouping::{AlertGroup, group};
pub(crate) use journal::{IncidentId, IncidentJournal, IncidentRecord};

/// An incident that has open alerts.
#[derive(Debug, Clone)]
pub(crate) struct Incident {
    pub record: Arc<IncidentRecord>,
    pub alerts: AlertGroup,
}

#[derive(Debug, Default)]
pub(crate) struct Incidents {
    /// Ordered by impact, highest first.
    pub open: Vec<Incident>,
    /// The records of open and past incidents, oldest first.
    pub records: Vec<Arc<IncidentRecord>>,
}

impl Incidents {
    pub(crate) fn open_with_id(&self, id: IncidentId) -> Option<&Incident> {
        self.open.iter().find(|incident| incident.record.id == id)
    }
}
