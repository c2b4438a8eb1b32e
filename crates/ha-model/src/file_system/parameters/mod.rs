//! Lustre parameters: the settings in the MGS logs, the live values on the servers, and how to change both.
//!
//! [`Parameters`] holds the data that was read for one file system. `comparison` finds inconsistencies in it,
//! and `change` plans the `lctl` calls that set or unset a parameter.

mod catalog;
mod change;
mod comparison;
mod conf_param;
pub mod logs;
mod name;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeSet;

pub use change::{Plan, was_removed_already};
use coordinatool_ha_api::file_system::parameter_patterns::covers;
use coordinatool_ha_api::file_system::parameters::{LiveValue, ParameterChange, Permanent};
use coordinatool_ha_api::ids::HostId;
pub use name::resolve;

use self::catalog::CATALOG;
use self::logs::Logs;

/// The known parameter settings, values and history of one file system.
#[derive(Debug, Clone)]
pub struct Parameters {
    system: String,
    /// `None` if the MGS could not be queried.
    logs: Option<Logs>,
    /// Oldest first.
    changes: Vec<ParameterChange>,
    values: Vec<LiveValue>,
    /// Servers that currently run no target of the file system, but can after a failover.
    idle_failover_hosts: BTreeSet<HostId>,
    warnings: Vec<String>,
}

impl Parameters {
    /// Creates the state from the MGS logs and the recorded changes. `changes` may cover all file systems of
    /// the MGS, and is filtered to `system`.
    pub fn new(system: &str, logs: Option<Logs>, mut changes: Vec<ParameterChange>) -> Self {
        changes.retain(|change| name::concerns(&change.setting.name, system));
        let mut known = Self {
            system: system.to_owned(),
            logs,
            changes,
            values: Vec::new(),
            idle_failover_hosts: BTreeSet::new(),
            warnings: Vec::new(),
        };

        // An old MGS still lists removed settings. The history identifies those that the manager removed.
        if let Some(mut logs) = known.logs.take_if(|logs| logs.shows_removed()) {
            logs.settings.retain(|logged| {
                known.last_change(&logged.setting).is_none_or(|last| last.setting.value.is_some())
            });
            known.logs = Some(logs);
            known.warn(
                "the MGS is older than Lustre 2.15, so it still lists settings that were removed manually"
                    .to_owned(),
            );
        }
        known
    }

    /// Adds a warning that some data could not be read.
    pub fn warn(&mut self, warning: String) {
        self.warnings.push(warning);
    }

    /// Marks servers as idle failover hosts. Such a host keeps node-wide values such as `at_max` from the
    /// time when it ran a target. It reads the logs only at its next mount, so its values may differ from the
    /// current settings.
    pub fn set_standbys(&mut self, hosts: BTreeSet<HostId>) {
        self.idle_failover_hosts = hosts;
    }

    /// Returns the names in the catalog, followed by other parameters that are set or have recorded changes.
    pub fn names(&self) -> Vec<String> {
        let mut names: Vec<String> =
            CATALOG.iter().map(|entry| name::with_devices(entry.name, &self.system)).collect();
        let recorded = self.changes.iter().map(|change| &change.setting.name);
        for other in self.settings().map(|setting| &setting.name).chain(recorded) {
            let other = name::for_all(other, &self.system);
            if catalog::find(&other, &self.system).is_none() && !names.contains(&other) {
                names.push(other);
            }
        }
        names
    }

    /// Returns the `lctl` arguments that query the readable parameters among `names`, or `None` if none is
    /// readable.
    pub fn get_param_arguments(names: &[String]) -> Option<Vec<String>> {
        let readable: Vec<String> = names.iter().filter(|name| name::is_readable(name)).cloned().collect();
        if readable.is_empty() { None } else { Some([vec!["get_param".to_owned()], readable].concat()) }
    }

    /// Adds the current values on `host`, from the output of `lctl get_param` for the patterns `names`.
    /// Values with several lines or above `MAX_VALUE_BYTES` cannot be set, and are dropped. A value on the
    /// line after its name is kept, because old Lustre versions print a long value there.
    pub fn add_live_values(&mut self, host: &HostId, names: &[String], printed: &str) {
        // A line that does not start with a requested name continues the previous value.
        let mut parameters: Vec<(&str, Vec<&str>)> = Vec::new();
        for line in printed.lines() {
            if let Some((name, value)) = line.split_once('=')
                && names.iter().any(|requested| covers(requested, name))
            {
                parameters.push((name, vec![value]));
            } else if let Some((_, lines)) = parameters.last_mut() {
                lines.push(line);
            }
        }

        // Two patterns may match the same parameter file.
        parameters.sort();
        parameters.dedup();

        for (name, mut lines) in parameters {
            lines.retain(|line| !line.trim().is_empty());
            if let [value] = lines[..]
                && value.len() <= value::MAX_VALUE_BYTES
            {
                let value = value.trim().to_owned();
                self.values.push(LiveValue { host: host.clone(), name: name.to_owned(), value });
            }
        }
    }

    fn settings(&self) -> impl DoubleEndedIterator<Item = &Permanent> {
        self.logs.iter().flat_map(|logs| &logs.settings).map(|logged| &logged.setting)
    }

    fn values_of<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a LiveValue> {
        self.values.iter().filter(move |live| covers(name, &live.name))
    }

    /// Returns the last recorded change that wrote or removed a setting.
    fn last_change(&self, setting: &Permanent) -> Option<&ParameterChange> {
        self.changes.iter().rfind(|change| setting.is_replaced_by_change_of(&change.setting.name))
    }

    /// Returns whether two values of a parameter are equivalent, or `None` if that cannot be determined.
    fn are_equivalent(&self, name: &str, one: &str, other: &str) -> Option<bool> {
        value::same(catalog::find(name, &self.system).map(|entry| entry.kind), one, other)
    }
}

/// Returns the setting that applies to a live value: the last one whose pattern matches.
fn effective_setting<'a>(
    mut settings: impl DoubleEndedIterator<Item = &'a Permanent>,
    live: &LiveValue,
) -> Option<&'a Permanent> {
    settings.rfind(|setting| covers(&setting.name, &live.name))
}
