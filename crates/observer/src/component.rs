//! The metrics of storage components.

use coordinatool_observer_api::storage::Component;

use crate::metrics::{Family, Metrics};

static STATE: Family =
    Family::gauge("coordinatool_storage_state", "State of a storage component: 0 ok, 1 degraded, 2 failed");
static STATISTIC: Family =
    Family::gauge("coordinatool_storage_statistic", "Counter or measurement reported by a storage component");

/// Adds the component's state and statistics to `metrics`, labeled with `source`.
pub fn measure(component: &Component, source: &str, metrics: &mut Metrics) {
    let labels = [("source", source), ("kind", &component.kind), ("id", &component.id)];
    if let Some(state) = component.state {
        metrics.add(&STATE, &labels, state as u64);
    }
    for (name, value) in &component.statistics {
        metrics.add_number(&STATISTIC, &[&labels[..], &[("name", name)]].concat(), value);
    }
}
