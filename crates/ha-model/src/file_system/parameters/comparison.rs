//! Finds differences between the manager's recorded changes, the MGS logs and the servers' live values.

use std::collections::BTreeMap;

use super::catalog::{self, Entry, Unset};
use super::logs::Logs;
use super::status::{Difference, DifferenceKind, LiveValue, ParameterStatus, ParametersStatus, Permanent};
use super::{Parameters, effective_setting};
use crate::file_system::parameters::name;
use crate::jobs::order::ParameterChange;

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
    pub fn knows(&self, name: &str) -> Result<(), Vec<String>> {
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
            settings: self.settings().filter(|setting| name::overlap(name, &setting.name)).cloned().collect(),
            values: self.values_of(name).cloned().collect(),
            changes: self
                .changes
                .iter()
                .filter(|change| name::overlap(name, &change.setting.name))
                .cloned()
                .collect(),
            differences: Vec::new(),
        };
        if self.logs.is_some() {
            status.differences = self.differences(&status, entry);
        }
        status
    }

    fn differences(&self, status: &ParameterStatus, entry: Option<&Entry>) -> Vec<Difference> {
        let ParameterStatus { settings, values, changes, .. } = status;
        let mut found: Vec<_> = settings.iter().filter_map(|setting| self.set_by_hand(setting)).collect();
        found.extend(
            changes
                .iter()
                .enumerate()
                .filter_map(|(place, change)| removed_by_hand(change, &changes[place + 1..], settings)),
        );
        let mut unset = Vec::new();
        for live in values {
            match effective_setting(settings.iter(), live) {
                None => unset.push(live),
                Some(_) if self.standbys.contains(&live.host) => {}
                Some(setting) if self.same(&live.name, &setting.value, &live.value) == Some(false) => {
                    found.push(on_server(
                        DifferenceKind::NotAsLogged,
                        live,
                        &format!("the MGS has {}", setting.value),
                    ));
                }
                Some(_) => {}
            }
        }
        found.extend(entry.into_iter().flat_map(|entry| changed_by_hand(entry, &unset)));
        found
    }

    fn set_by_hand(&self, setting: &Permanent) -> Option<Difference> {
        let Permanent { name, value, conf_param } = setting;
        let recorded = match self.last_change(setting).map(|change| (&change.setting.value, &change.by)) {
            Some((Some(ours), _)) if ours == value || self.same(name, ours, value) == Some(true) => {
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

fn removed_by_hand(
    change: &ParameterChange,
    later: &[ParameterChange],
    settings: &[Permanent],
) -> Option<Difference> {
    let name = &change.setting.name;
    let value = change.setting.value.as_ref()?;
    let is_replaced = later.iter().any(|later| name::covers(&later.setting.name, name));
    (!is_replaced && !settings.iter().any(|setting| setting.belongs_to(name))).then(|| Difference {
        kind: DifferenceKind::RemovedByHand,
        host: None,
        message: format!("{name} was removed from the MGS manually; {} had set {value}", change.by),
    })
}

/// Finds unexpected values among live `values` to which no setting applies.
fn changed_by_hand(entry: &Entry, values: &[&LiveValue]) -> Vec<Difference> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for live in values {
        *counts.entry(&live.value).or_default() += 1;
    }
    let differs = |live: &&LiveValue| {
        let instead = match entry.unset {
            Unset::Varies => return None,
            Unset::Fixed(default) if entry.kind.normalize(default) == entry.kind.normalize(&live.value) => {
                return None;
            }
            Unset::Fixed(default) => format!("it is not set on the MGS, and its default is {default}"),
            // If no single value is the most common, the changed one cannot be identified, so all are
            // reported.
            Unset::Uniform => {
                let own = counts.get(live.value.as_str())?;
                let others = counts.iter().filter(|(value, count)| **value != live.value && *count >= own);
                format!(
                    "it is not set on the MGS, and the value elsewhere is {}",
                    others.max_by_key(|(_, count)| **count)?.0
                )
            }
        };
        Some(on_server(DifferenceKind::ChangedByHand, live, &instead))
    };
    values.iter().filter_map(differs).collect()
}

fn on_server(kind: DifferenceKind, live: &LiveValue, instead: &str) -> Difference {
    let LiveValue { host, name, value } = live;
    Difference { kind, host: Some(host.clone()), message: format!("{name} is {value} on {host}; {instead}") }
}
