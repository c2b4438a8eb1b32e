//! The metrics of storage components.

use std::collections::HashMap;

use coordinatool_observer_api::storage::{Component, ComponentState};

use crate::metrics::{Family, Metrics};

static STATE: Family =
    Family::gauge("coordinatool_storage_state", "State of a storage component: 0 ok, 1 degraded, 2 failed");
static STATISTIC: Family =
    Family::gauge("coordinatool_storage_statistic", "Counter or measurement reported by a storage component");
static OUTAGES: Family = Family::gauge(
    "coordinatool_storage_outages",
    "Pools, target devices and volumes that have failed, or depend on a failed component without redundancy",
);

/// Adds the states and statistics of a source's components to `metrics`. `holds_target` selects the components whose
/// failure would affect a target.
pub fn measure(
    components: &[Component],
    source: &str,
    holds_target: impl Fn(&Component) -> bool,
    metrics: &mut Metrics,
) {
    for component in components {
        let labels = [("source", source), ("kind", &component.kind), ("id", &component.id)];
        if let Some(state) = component.state {
            metrics.add(&STATE, &labels, state as u64);
        }
        for (name, value) in &component.statistics {
            metrics.add_number(&STATISTIC, &[&labels[..], &[("name", name)]].concat(), value);
        }
    }

    let outages = out_of_service(components).into_values().filter(|component| holds_target(component));
    metrics.add_number(&OUTAGES, &[("source", source)], outages.count());
}

/// Returns the failed components, and those that depend on one and have no state of their own, by their ids.
fn out_of_service(components: &[Component]) -> HashMap<&str, &Component> {
    let mut dependents: HashMap<&str, Vec<&Component>> = HashMap::new();
    for component in components.iter().filter(|component| component.state.is_none()) {
        for id in &component.depends_on {
            dependents.entry(id).or_default().push(component);
        }
    }

    let mut found = HashMap::new();
    let mut next: Vec<_> =
        components.iter().filter(|one| one.state == Some(ComponentState::Failed)).collect();
    while let Some(component) = next.pop() {
        found.insert(component.id.as_str(), component);
        next.extend(dependents.remove(component.id.as_str()).unwrap_or_default());
    }
    found
}
