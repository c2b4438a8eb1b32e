//! Functions that return alerts in the released format. [`crate::alerts`] has their successors.

use coordinatool_hsm_api::{Alert, Store};

use crate::UnresponsiveMover;
use crate::alerts::{self, Facts};

/// Returns all current alerts, the most severe first.
pub fn alerts(facts: &Facts<'_>) -> Vec<Alert> {
    alerts::from_facts(facts).iter().map(Alert::from).collect()
}

/// Returns the alerts about the store.
pub fn store_alerts(store: &Store) -> Vec<Alert> {
    alerts::from_store(store).iter().map(Alert::from).collect()
}

/// See [`alerts::unconfirmed_copies`].
pub fn unconfirmed_copies_alert(count: u64, files: &[String]) -> Option<Alert> {
    alerts::unconfirmed_copies(count, files).as_ref().map(Alert::from)
}

/// See [`alerts::unresponsive_mover`].
pub fn unresponsive_mover_alert(mover: &UnresponsiveMover) -> Alert {
    Alert::from(&alerts::unresponsive_mover(mover))
}
