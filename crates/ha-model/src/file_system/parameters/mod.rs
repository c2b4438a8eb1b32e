//! Lustre's parameters: what the logs of the MGS hold, what the servers have, and how both are changed.
//!
//! [`Parameters`] is what was read of one file system. `comparison` finds where that disagrees, `change` makes the calls of `lctl` that
//! set or unset something.

mod catalog;
mod change;
mod comparison;
mod conf_param;
pub mod logs;
mod name;
pub mod status;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeSet;

pub use change::{Plan, was_removed_already};
pub use name::resolve;

use self::catalog::CATALOG;
use self::logs::Logs;
use self::status::{LiveValue, Permanent};
use crate::ids::HostId;
use crate::jobs::order::ParameterChange;

/// What is known of the parameters of one file system.
#[derive(Debug, Clone)]
pub struct Parameters {
    system: String,
    /// `None`: the MGS could not be asked.
    logs: Option<Logs>,
    /// Oldest first.
    changes: Vec<ParameterChange>,
    values: Vec<LiveValue>,
    /// Servers that run no target of the file system now, but can after a failover.
    standbys: BTreeSet<HostId>,
    warnings: Vec<String>,
}

impl Parameters {
    /// Begins with the logs, and with the changes that are recorded for all file systems of the MGS.
    pub fn new(system: &str, logs: Option<Logs>, mut changes: Vec<ParameterChange>) -> Self {
        changes.retain(|change| name::concerns(&change.setting.name, system));
        let mut known = Self {
            system: system.to_owned(),
            logs,
            changes,
            values: Vec::new(),
            standbys: BTreeSet::new(),
            warnings: Vec::new(),
        };
        if let Some(mut logs) = known.logs.take_if(|logs| logs.shows_removed()) {
            logs.settings.retain(|logged| {
                known.last_change(&logged.setting).is_none_or(|last| last.setting.value.is_some())
            });
            known.logs = Some(logs);
            known.warn(
                "the MGS is older than 2.15: it still shows settings that were removed by hand".to_owned(),
            );
        }
        known
    }

    /// Notes that something could not be read.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Marks servers as standbys. A standby keeps node-wide values such as `at_max` from the time when it ran a target. It
    /// reads the logs only at its next mount, so it need not have the values that are set.
    pub fn set_standbys(&mut self, hosts: BTreeSet<HostId>) {
        self.standbys = hosts;
    }

    /// The names of the catalog, then those of other parameters that are set or were.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> =
            CATALOG.iter().map(|entry| name::widen(entry.name, &self.system)).collect();
        let recorded = self.changes.iter().map(|change| &change.setting.name);
        for other in self.settings().map(|setting| &setting.name).chain(recorded) {
            let other = name::for_all(other, &self.system);
            if catalog::find(&other, &self.system).is_none() && !names.contains(&other) {
                names.push(other);
            }
        }
        names
    }

    /// The arguments of `lctl` that read what may be read of these, if there is any.
    pub fn question(names: &[String]) -> Option<Vec<String>> {
        let readable: Vec<String> = names.iter().filter(|name| name::is_readable(name)).cloned().collect();
        (!readable.is_empty()).then(|| [vec!["get_param".to_owned()], readable].concat())
    }

    /// Takes in what a server has printed for that. Only values of one line are kept; old versions put a long one below its name.
    pub fn answered(&mut self, host: &HostId, names: &[String], printed: &str) {
        let is_asked = |found: &str| names.iter().any(|name| name::covers(name, found));
        let mut found: Vec<(&str, Vec<&str>)> = Vec::new();
        for line in printed.lines() {
            match (line.split_once('=').filter(|(name, _)| is_asked(name)), found.last_mut()) {
                (Some((name, value)), _) => found.push((name, vec![value])),
                (None, Some((_, lines))) => lines.push(line),
                (None, None) => {}
            }
        }
        // Two patterns may stand for one file.
        found.sort();
        found.dedup();
        for (name, mut lines) in found {
            lines.retain(|line| !line.trim().is_empty());
            if let [value] = lines[..]
                && value.len() <= value::LONGEST
            {
                self.values.push(LiveValue {
                    host: host.clone(),
                    name: name.to_owned(),
                    value: value.trim().to_owned(),
                });
            }
        }
    }

    fn settings(&self) -> impl DoubleEndedIterator<Item = &Permanent> {
        self.logs.iter().flat_map(|logs| &logs.settings).map(|logged| &logged.setting)
    }

    fn values_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a LiveValue> {
        self.values.iter().filter(move |live| name::covers(name, &live.name))
    }

    /// The last change that has written or removed a setting.
    fn last_change(&self, setting: &Permanent) -> Option<&ParameterChange> {
        self.changes.iter().rfind(|change| setting.belongs_to(&change.setting.name))
    }

    /// Whether two values of a parameter are the same; `None` where that cannot be told.
    fn same(&self, name: &str, one: &str, other: &str) -> Option<bool> {
        value::same(catalog::find(name, &self.system).map(|entry| entry.kind), one, other)
    }
}

impl Permanent {
    /// Whether setting or unsetting a name replaces it. `conf_param` has a setting for each target where `set_param` has one pattern.
    fn belongs_to(&self, name: &str) -> bool {
        if self.conf_param.is_some() {
            return name::covers(name, &self.name);
        }
        name == self.name || name::partial_name(name).is_some_and(|partial| partial == self.name)
    }
}

/// The setting that holds for one file of a server.
fn holding<'a>(
    mut settings: impl DoubleEndedIterator<Item = &'a Permanent>,
    live: &LiveValue,
) -> Option<&'a Permanent> {
    settings.rfind(|setting| name::covers(&setting.name, &live.name))
}
