//! Groups alerts under their causes, and orders the groups by impact.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use crate::alerts::{Alert, Severity, Shared};

/// An alert, and the alerts that it explains directly or indirectly.
#[derive(Debug, Clone)]
pub struct AlertGroup {
    pub cause: Alert,
    pub effects: Vec<Alert>,
}

impl AlertGroup {
    pub fn iter(&self) -> impl Iterator<Item = &Alert> + Clone {
        std::iter::once(&self.cause).chain(&self.effects)
    }

    /// Returns the highest severity. Muted alerts count only if all are muted.
    pub fn severity(&self) -> Severity {
        self.iter().min_by_key(|alert| (alert.is_muted(), alert.severity)).unwrap_or(&self.cause).severity
    }

    /// A group is muted only if all its alerts are, so that a muted cause cannot hide a new effect.
    pub fn is_muted(&self) -> bool {
        self.iter().all(Alert::is_muted)
    }

    /// Returns whether an alert of the group is neither acknowledged nor muted.
    pub fn is_new(&self) -> bool {
        self.iter().any(|alert| alert.silence.is_none())
    }

    pub fn affects(&self, file_system: &str) -> bool {
        self.iter().any(|alert| alert.file_systems.contains(file_system))
    }
}

/// Returns the groups with the highest impact first. The time is linear in the number of alerts, apart from sorting.
pub fn group(mut alerts: Vec<Alert>) -> Vec<AlertGroup> {
    alerts.sort_by_key(|alert| (alert.fault, alert.is_muted(), alert.severity, alert.since));
    let mut groups: Vec<AlertGroup> = Vec::new();
    // For each fault and object, the index of the group that contains the first such alert.
    let mut group_indexes = HashMap::new();
    // The same for only the alerts at the root of a group. An alert does not inherit the cause of a similar one.
    let mut root_indexes = HashMap::new();
    for alert in &alerts {
        let explained_by = alert.fault.causes().iter().find_map(|&(cause, shared)| {
            let indexes = if cause == alert.fault { &root_indexes } else { &group_indexes };
            objects(alert, shared)
                .into_iter()
                .find_map(|object| indexes.get(&(cause, shared, object)).copied())
        });
        let index = explained_by.unwrap_or(groups.len());
        match groups.get_mut(index) {
            Some(group) => group.effects.push(alert.clone()),
            None => groups.push(AlertGroup { cause: alert.clone(), effects: Vec::new() }),
        }
        for shared in [Shared::Server, Shared::Target, Shared::FileSystem] {
            for object in objects(alert, shared) {
                group_indexes.entry((alert.fault, shared, object)).or_insert(index);
                if explained_by.is_none() {
                    root_indexes.insert((alert.fault, shared, object), index);
                }
            }
        }
    }
    for group in &mut groups {
        group.effects.sort_by_key(|alert| (alert.is_muted(), alert.severity, alert.fault.impact()));
    }
    groups.sort_by_cached_key(|group| {
        let impact = group.iter().map(|alert| alert.fault.impact()).min();
        let targets: BTreeSet<_> = group.iter().flat_map(|alert| &alert.targets).collect();
        (group.is_muted(), group.severity(), !group.is_new(), impact, Reverse(targets.len()))
    });
    groups
}

fn objects(alert: &Alert, shared: Shared) -> Vec<&String> {
    match shared {
        Shared::Server => alert.servers.iter().collect(),
        Shared::Target => alert.targets.iter().collect(),
        Shared::FileSystem => alert.file_systems.iter().collect(),
    }
}
