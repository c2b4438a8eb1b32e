//! Finds differences between the manager's recorded changes, the MGS logs and the servers' live values.
//!
//! A *setting* is a record in the logs of the MGS, whose name may be a pattern. A *live* value is the one
//! that a server is using now. The *catalog* lists the parameters whose kind and default are known.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::parameter_patterns::{covers, overlap};
use coordinatool_ha_api::file_system::parameters::{
    Difference, DifferenceKind, LiveValue, ParameterChange, ParameterStatus, ParametersStatus, Permanent,
};

use super::catalog::{self, DefaultValue, Entry};
use super::logs::Logs;
use super::{Parameters, effective_setting};
use crate::file_system::parameters::name;

impl Parameters {
    /// Returns the status of the named parameters.
    pub fn status(&self, names: &[String]) -> ParametersStatus {
        ParametersStatus {
            file_system: self.system.clone(),
            method: self.logs.as_ref().map(Logs::method),
            parameters: names.iter().map(|name| self.parameter(name)).collect(),
            warnings: self.warnings.clone(),
        }
    }

    /// Checks that a parameter exists.
    ///
    /// # Errors
    /// Fails if it is in none of the catalog, the MGS logs, the recorded changes and the live values. The
    /// error includes a suggestion and lists the hosts that could not be queried.
    pub fn check_exists(&self, name: &str) -> Result<(), Vec<String>> {
        let ParameterStatus { description, settings, values, changes, .. } = self.parameter(name);
        let is_known =
            description.is_some() || !settings.is_empty() || !values.is_empty() || !changes.is_empty();
        if is_known { Ok(()) } else { Err([vec![name::unknown(name)], self.warnings.clone()].concat()) }
    }

    fn parameter(&self, name: &str) -> ParameterStatus {
        let entry = catalog::find(name, &self.system);
        let mut status = ParameterStatus {
            name: name.to_owned(),
            description: entry.map(|entry| entry.describe(&self.system)),
            settings: self.settings().filter(|setting| overlap(name, &setting.name)).cloned().collect(),
            values: self.values_of(name).cloned().collect(),
            changes: self
                .changes
                .iter()
                .filter(|change| overlap(name, &change.setting.name))
                .cloned()
                .collect(),
            differences: Vec::new(),
        };
        if self.logs.is_some() {
            status.differences = self.differences(&status, entry);
        }
        status
    }

    /// Compares one parameter in the manager's history, in the MGS logs and on the servers. `entry` is the
    /// parameter's catalog entry. If `entry` is `None`, a live value is checked only if a setting applies to
    /// it.
    fn differences(&self, status: &ParameterStatus, entry: Option<&Entry>) -> Vec<Difference> {
        let ParameterStatus { settings, values, changes, .. } = status;
        let mut differences = Vec::new();

        // Compare the MGS logs with the manager's history, in both directions.
        differences.extend(settings.iter().filter_map(|setting| self.check_set_manually(setting)));
        for (index, change) in changes.iter().enumerate() {
            differences.extend(check_removed_manually(change, &changes[index + 1..], settings));
        }

        // Compare the servers with the MGS logs. An idle failover host reads the logs only at its next mount,
        // so it may differ.
        let mut values_without_setting = Vec::new();
        for live in values {
            let Some(setting) = effective_setting(settings.iter(), live) else {
                values_without_setting.push(live);
                continue;
            };
            let is_idle = self.idle_failover_hosts.contains(&live.host);
            let is_known_to_differ =
                self.are_equivalent(&live.name, &setting.value, &live.value) == Some(false);
            if is_known_to_differ && !is_idle {
                let expected = format!("the MGS has {}", setting.value);
                differences.push(on_server(DifferenceKind::NotAsLogged, live, &expected));
            }
        }

        if let Some(entry) = entry {
            differences.extend(check_changed_manually(entry, &values_without_setting));
        }
        differences
    }

    fn check_set_manually(&self, setting: &Permanent) -> Option<Difference> {
        let Permanent { name, value, conf_param } = setting;
        let recorded = match self.last_change(setting).map(|change| (&change.setting.value, &change.by)) {
            Some((Some(ours), _))
                if ours == value || self.are_equivalent(name, ours, value) == Some(true) =>
            {
                return None;
            }
            Some((Some(ours), by)) => format!("; {by} had set {ours}"),
            Some((None, by)) => format!("; {by} had unset it"),
            None => String::new(),
        };
        let how = conf_param.as_ref().map_or("set_param -P".to_owned(), |own| format!("conf_param {own}"));
        let message = format!("{name} was set to {value} manually with {how}{recorded}");
        Some(Difference { kind: DifferenceKind::SetByHand, host: None, message })
    }
}

fn check_removed_manually(
    change: &ParameterChange,
    later: &[ParameterChange],
    settings: &[Permanent],
) -> Option<Difference> {
    let name = &change.setting.name;
    let value = change.setting.value.as_ref()?;
    let is_replaced = later.iter().any(|later| covers(&later.setting.name, name));
    if is_replaced || settings.iter().any(|setting| setting.is_replaced_by_change_of(name)) {
        return None;
    }

    Some(Difference {
        kind: DifferenceKind::RemovedByHand,
        host: None,
        message: format!("{name} was removed from the MGS manually; {} had set {value}", change.by),
    })
}

/// Finds values that someone has changed directly on a server. No setting on the MGS applies to `values`, so
/// each should be the default.
fn check_changed_manually(entry: &Entry, values: &[&LiveValue]) -> Vec<Difference> {
    let mut differences = Vec::new();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for live in values {
        *counts.entry(&live.value).or_default() += 1;
    }

    for live in values {
        let expected = match entry.default_value {
            // The default depends on the machine, so no value is unexpected.
            DefaultValue::Varies => continue,
            DefaultValue::Fixed(default) => {
                if entry.kind.normalize(default) == entry.kind.normalize(&live.value) {
                    continue;
                }
                format!("it is not set on the MGS, and its default is {default}")
            }
            // The default is unknown but the same on similar targets, so compare the values with each other.
            DefaultValue::Uniform => {
                let Some(usual) = more_usual_value(&counts, &live.value) else { continue };
                format!("it is not set on the MGS, and other servers or targets have the value {usual}")
            }
        };
        differences.push(on_server(DifferenceKind::ChangedByHand, live, &expected));
    }
    differences
}

/// Returns the most frequent value apart from `value`, if it occurs at least as often as `value`. If two
/// values are equally frequent, it is unknown which one was changed, so the caller reports both.
fn more_usual_value<'a>(counts: &BTreeMap<&'a str, usize>, value: &str) -> Option<&'a str> {
    let own_count = counts.get(value)?;
    let others = counts.iter().filter(|(other, count)| **other != value && *count >= own_count);
    others.max_by_key(|(_, count)| **count).map(|(other, _)| *other)
}

fn on_server(kind: DifferenceKind, live: &LiveValue, instead: &str) -> Difference {
    let LiveValue { host, name, value } = live;
    Difference { kind, host: Some(host.clone()), message: format!("{name} is {value} on {host}; {instead}") }
}
