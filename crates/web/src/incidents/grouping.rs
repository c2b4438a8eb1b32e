//! Groups alerts under their causes, and orders the groups by impact.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};

use crate::alerts::{Alert, Fault, Severity, Shared};

/// An alert, and the alerts that it explains directly or indirectly.
#[derive(Debug, Clone)]
pub(crate) struct AlertGroup {
    pub cause: Alert,
    pub effects: Vec<Alert>,
}

impl AlertGroup {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Alert> + Clone {
        std::iter::once(&self.cause).chain(&self.effects)
    }

    /// Returns the highest severity. Muted and planned alerts count only if there are no others.
    pub(crate) fn severity(&self) -> Severity {
        let worst = self.iter().min_by_key(|alert| (alert.is_muted(), alert.is_planned(), alert.severity));
        worst.unwrap_or(&self.cause).severity
    }

    /// A group is muted only if all its alerts are, so that a muted cause cannot hide a new effect.
    pub(crate) fn is_muted(&self) -> bool {
        self.iter().all(Alert::is_muted)
    }

    /// Returns whether at least one alert is not muted, and planned work explains all alerts that are not
    /// muted.
    pub(crate) fn is_planned(&self) -> bool {
        !self.is_muted() && self.iter().all(|alert| alert.is_muted() || alert.is_planned())
    }

    /// Returns whether an alert of the group is neither acknowledged, muted nor planned.
    pub(crate) fn needs_attention(&self) -> bool {
        self.iter().any(|alert| alert.silence.is_none() && !alert.is_planned())
    }

    pub(crate) fn affects(&self, file_system: &str) -> bool {
        self.iter().any(|alert| alert.file_systems.contains(file_system))
    }
}

/// Groups each alert under its cause, and returns the most urgent group first. The time is linear in the
/// number of alerts, apart from sorting.
pub(crate) fn group(mut alerts: Vec<Alert>) -> Vec<AlertGroup> {
    // `Fault` declares causes before their effects, so each alert is sorted after all alerts that can explain
    // it.
    alerts.sort_by_key(|alert| (alert.kind, alert.is_muted(), alert.severity, alert.since()));
    let mut grouping = Grouping::default();
    for alert in &alerts {
        grouping.add(alert);
    }

    // Sort the effects within each group, and then the groups. In both lists, muted and planned entries come
    // last. The worst severity and the highest impact come first.
    let mut groups = grouping.groups;
    for group in &mut groups {
        group
            .effects
            .sort_by_key(|alert| (alert.is_muted(), alert.is_planned(), alert.severity, alert.kind.impact()));
    }
    groups.sort_by_cached_key(|group| {
        let impact = group.iter().map(|alert| alert.kind.impact()).min();
        let targets: BTreeSet<_> = group.iter().flat_map(|alert| &alert.targets).collect();
        (
            group.is_muted(),
            group.is_planned(),
            group.severity(),
            !group.needs_attention(),
            impact,
            Reverse(targets.len()),
        )
    });
    groups
}

/// A fault, with the type and the name of an object that it involves.
type FaultOnObject<'a> = (Fault, Shared, &'a String);

/// The groups that have been formed so far.
#[derive(Default)]
struct Grouping<'a> {
    groups: Vec<AlertGroup>,
    /// The index of the group that contains the first alert for each fault and object.
    group_indexes: HashMap<FaultOnObject<'a>, usize>,
    /// Like `group_indexes`, but only for the alerts at the root of a group.
    root_indexes: HashMap<FaultOnObject<'a>, usize>,
}

impl<'a> Grouping<'a> {
    /// Adds an alert to the group of its most likely cause, or else starts a group with it.
    fn add(&mut self, alert: &'a Alert) {
        let group_of_cause = self.group_of_cause(alert);
        let index = group_of_cause.unwrap_or(self.groups.len());
        match group_of_cause {
            Some(index) => self.groups[index].effects.push(alert.clone()),
            None => self.groups.push(AlertGroup { cause: alert.clone(), effects: Vec::new() }),
        }

        for shared in [Shared::Server, Shared::Target, Shared::FileSystem] {
            for object in objects(alert, shared) {
                self.group_indexes.entry((alert.kind, shared, object)).or_insert(index);
                if group_of_cause.is_none() {
                    self.root_indexes.insert((alert.kind, shared, object), index);
                }
            }
        }
    }

    fn group_of_cause(&self, alert: &'a Alert) -> Option<usize> {
        alert.kind.causes().iter().find_map(|&(cause, shared)| {
            // An alert can join another alert of the same kind only if that other alert is the root of its
            // group. Otherwise it would inherit the other alert's cause.
            let indexes = if cause == alert.kind { &self.root_indexes } else { &self.group_indexes };
            objects(alert, shared)
                .into_iter()
                .find_map(|object| indexes.get(&(cause, shared, object)).copied())
        })
    }
}

fn objects(alert: &Alert, shared: Shared) -> Vec<&String> {
    match shared {
        Shared::Server => alert.servers.iter().collect(),
        Shared::Target => alert.targets.iter().collect(),
        Shared::FileSystem => alert.file_systems.iter().collect(),
    }
}
