//! Functions that return alerts in the format of earlier releases. The functions that replace them are in
//! [`crate::alerts`].

use coordinatool_hsm_api::{Alert, Store};

use crate::alerts::{self, Facts};

/// Returns all current alerts, the most severe first.
pub fn alerts(facts: &Facts<'_>) -> Vec<Alert> {
    alerts::from_facts(facts).iter().map(Alert::from).collect()
}

/// Returns the alerts about the store.
pub fn store_alerts(store: &Store) -> Vec<Alert> {
    alerts::from_store(store).iter().map(Alert::from).collect()
}
