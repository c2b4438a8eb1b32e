//! Plans the `lctl` calls that set or unset a parameter.
//!
//! A *setting* is a record in the logs of the MGS, whose name may be a pattern. A *live* value is the one
//! that a server is using now. Two names *overlap* if some parameter matches both.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::parameter_patterns::overlap;
use coordinatool_ha_api::file_system::parameters::{LiveValue, Method, Permanent, Setting, Side};
use coordinatool_ha_api::ids::HostId;

use super::catalog::Entry;
use super::logs::{Logged, Logs};
use super::name::MAX_NAME_BYTES;
use super::value::{self, InvalidValue, Kind};
use super::{Parameters, catalog, conf_param, effective_setting};
use crate::command::{Denied, DeniedKind};
use crate::file_system::llog;
use crate::file_system::parameters::name;
use crate::jobs::order::ParameterOrder;

/// A planned parameter change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Plan {
    /// The command for the engine.
    pub order: ParameterOrder,
    /// Notes and warnings for the operator.
    pub notes: Vec<String>,
}

/// The reason why a parameter cannot be set to a value.
#[derive(Debug, thiserror::Error)]
enum InvalidSetting {
    #[error("`{0}` is longer than the {MAX_NAME_BYTES} bytes that an MGS accepts")]
    NameTooLong(String),
    #[error(transparent)]
    Value(#[from] InvalidValue),
    /// `warnings` lists the servers that could not be queried. The parameter may exist on those servers.
    #[error("{}{} (use --force to set it anyway)", name::unknown(.parameter), continued(.warnings))]
    UnknownName { parameter: String, warnings: Vec<String> },
    #[error("{} accepts {}, not `{value}` (use --force to set it anyway)", .entry.name, valid_values(.entry))]
    OutOfRange { entry: &'static Entry, value: String },
}

/// Joins `clauses` for appending to a message, with `; ` before each clause.
fn continued(clauses: &[String]) -> String {
    clauses.iter().map(|clause| format!("; {clause}")).collect()
}

fn valid_values(entry: &Entry) -> String {
    let range = entry.kind.range();
    if entry.unit.is_empty() { range } else { format!("{range} ({})", entry.unit) }
}

/// Returns whether a call of a [`Plan`] failed only because the setting was already removed. The MGS returns
/// `ENOENT` in that case (`mgs_modify_param` in `lustre/mgs/mgs_llog.c`, `llog_cancel_arr_rec`), which `lctl`
/// reports only as text.
pub fn was_removed_already(arguments: &[String], error: &str) -> bool {
    arguments.iter().any(|word| word == "-d" || word == "llog_cancel")
        && error.contains("No such file or directory")
}

impl Parameters {
    /// Plans setting a parameter on the MGS, and immediately on the servers that have a different value.
    /// `neighbours` are the other file systems of the MGS. `force` accepts an unknown name or an out-of-range
    /// value.
    ///
    /// # Errors
    /// Fails if the name or value is invalid, which Lustre itself would not report, or if the MGS logs could
    /// not be read.
    pub fn set(&self, name: &str, entered: &str, force: bool, neighbours: &[String]) -> Result<Plan, Denied> {
        let value = self
            .value_to_write(name, entered, force)
            .map_err(|error| Denied { kind: DeniedKind::Invalid, message: error.to_string() })?;
        let logs = self.logs_for_change()?;
        let on_mgs = match logs.method() {
            Method::SetParam => set_param_calls(logs, name, &value)?,
            Method::ConfParam => conf_param_calls(logs, &self.system, name, &value)?,
        };

        // If the MGS already has this setting with this value, the MGS leaves the old record where it is in
        // the log. Later overlapping records then still override the setting.
        let new = Permanent { name: name.to_owned(), value: value.clone(), conf_param: None };
        let later_settings: Vec<&Permanent> = self
            .settings()
            .skip_while(|old| **old != new)
            .skip(1)
            .filter(|old| overlap(name, &old.name))
            .collect();

        // The servers get the value directly too, because they apply a setting of the MGS only with a delay.
        let on_servers = self.set_param_calls_on_servers(name, |live| {
            Some(
                effective_setting(later_settings.iter().copied(), live).map_or(&*value, |other| &other.value),
            )
        });

        let mut notes = self.notes_about_overlaps(name, &later_settings);
        if logs.method() == Method::SetParam {
            notes.extend(note_about_neighbours(name, neighbours));
            if name::is_squash_of_mdts(name) {
                let note = "clients older than Lustre 2.15.2 ignore this name; to apply the setting to these \
                            clients too, use only the part of the name after the last dot";
                notes.push(note.to_owned());
            }
        }

        let setting =
            Setting { name: name.to_owned(), value: Some(value), before: self.value_without_setting(name) };
        Ok(self.plan(setting, on_mgs, on_servers, notes))
    }

    /// Returns notes about the existing settings that overlap the new setting for `name`. Each note says
    /// which setting applies. The settings in `later_settings` take precedence over the new setting.
    fn notes_about_overlaps(&self, name: &str, later_settings: &[&Permanent]) -> Vec<String> {
        let mut notes = Vec::new();
        for other in later_settings {
            notes.push(format!("{}={} was set later and still takes precedence", other.name, other.value));
        }
        for old in self.settings() {
            if !old.is_replaced_by_change_of(name)
                && overlap(name, &old.name)
                && !later_settings.contains(&old)
            {
                notes.push(format!(
                    "{}={} stays in the MGS logs, but the new setting overrides it where both apply",
                    old.name, old.value
                ));
            }
        }
        notes
    }

    /// Plans removing a setting from the MGS, and restoring the servers' previous value or the default.
    /// `neighbours` are the other file systems of the MGS.
    ///
    /// # Errors
    /// Fails if the parameter is not set, or if the MGS logs could not be read.
    pub fn unset(&self, name: &str, neighbours: &[String]) -> Result<Plan, Denied> {
        let logs = self.logs_for_change()?;

        // Several settings can overlap `name`. Remove those that a change of `name` replaces, and keep the
        // others, such as a setting with a wider pattern.
        let overlapping = logs.settings.iter().filter(|old| overlap(name, &old.setting.name));
        let (removed, kept): (Vec<_>, Vec<_>) =
            overlapping.partition(|old| old.setting.is_replaced_by_change_of(name));
        let kept: Vec<&Permanent> = kept.into_iter().map(|old| &old.setting).collect();
        let mut on_mgs = removed.iter().map(|old| removal(old)).collect::<Result<Vec<_>, _>>()?.concat();

        // The MGS does not notify the servers of a removal, so set the value on the servers directly. Use the
        // value of a kept setting if one applies. Otherwise use the value from before the manager set the
        // parameter, or else the default.
        let entry = catalog::find(name, &self.system);
        let recorded = self.last_recorded_set(name);
        let before = recorded.and_then(|setting| setting.before.clone());
        let restored = before.as_deref().or_else(|| entry?.default());
        let on_servers = self.set_param_calls_on_servers(name, |live| {
            effective_setting(kept.iter().copied(), live).map(|other| &*other.value).or(restored)
        });

        let mut notes: Vec<String> = kept
            .iter()
            .map(|other| {
                format!("{}={} remains set; to remove it, unset that exact name", other.name, other.value)
            })
            .collect();

        // Even if neither the MGS nor the history has a setting, an unset is useful if someone has changed
        // the value directly on a server: it restores the default there. That does not apply if another
        // setting covers the name.
        let has_setting = !removed.is_empty() || recorded.is_some();
        let resets_servers = !on_servers.is_empty() && kept.is_empty();
        if !has_setting && !resets_servers {
            self.check_exists(name)
                .map_err(|why| Denied { kind: DeniedKind::NotFound, message: why.join("; ") })?;
            return Err(conflict([vec![format!("{name} is not set")], notes].concat().join("; ")));
        }

        if on_mgs.is_empty() && on_servers.is_empty() {
            // The MGS and the servers need no change, but the manager's history does. The history records a
            // change only when a job is done, so add a job that only lists the logs.
            on_mgs.push(llog::list());
        }

        // Tell the operator where the removed value stays in effect. A name without a dot, such as `at_max`,
        // belongs to the node and not to one of its mounts.
        let until = if name.contains('.') { "remount" } else { "reload the Lustre modules" };
        if restored.is_none()
            && self.values_of(name).any(|live| effective_setting(kept.iter().copied(), live).is_none())
        {
            notes.push(format!(
                "the previous value is unknown, so servers keep the current value until they {until}"
            ));
        }
        if entry.is_none_or(|entry| entry.side != Side::Server) {
            notes.push(format!("clients keep the current value until they {until}"));
        }
        if removed.iter().any(|old| old.setting.conf_param.is_none()) {
            notes.extend(note_about_neighbours(name, neighbours));
        }
        Ok(self.plan(Setting { name: name.to_owned(), value: None, before }, on_mgs, on_servers, notes))
    }

    /// Validates a name and value, and returns the value in the form to write. `force` accepts an unknown
    /// name or an out-of-range value.
    fn value_to_write(&self, name: &str, entered: &str, force: bool) -> Result<String, InvalidSetting> {
        if name.len() > MAX_NAME_BYTES {
            return Err(InvalidSetting::NameTooLong(name.to_owned()));
        }
        value::check(entered)?;
        let entered = entered.trim().to_owned();

        // A parameter outside the catalog has no known range. It exists if a server reports a value for it.
        let Some(entry) = catalog::find(name, &self.system) else {
            if force || self.values_of(name).next().is_some() {
                return Ok(entered);
            }
            return Err(InvalidSetting::UnknownName {
                parameter: name.to_owned(),
                warnings: self.warnings.clone(),
            });
        };

        match entry.kind.normalize(&entered) {
            // Normalizing would turn a size into a number of pages. Keep the value as it was entered, because
            // a size is correct for any page size.
            Some(_) if entry.kind == Kind::Pages => Ok(entered),
            Some(normalized) => Ok(normalized),
            None if force => Ok(entered),
            None => Err(InvalidSetting::OutOfRange { entry, value: entered }),
        }
    }

    fn logs_for_change(&self) -> Result<&Logs, Denied> {
        self.logs.as_ref().ok_or_else(|| conflict(self.warnings.join("; ")))
    }

    /// Returns the last recorded change of exactly this name, unless that change was an unset.
    fn last_recorded_set(&self, name: &str) -> Option<&Setting> {
        self.changes
            .iter()
            .map(|change| &change.setting)
            .rfind(|setting| setting.name == name)
            .filter(|setting| setting.value.is_some())
    }

    /// Returns the value that the servers have, or had, while the parameter is not set.
    fn value_without_setting(&self, name: &str) -> Option<String> {
        if let Some(recorded) = self.last_recorded_set(name) {
            return recorded.before.clone();
        }

        let values: Vec<&LiveValue> =
            self.values_of(name).filter(|live| !self.idle_failover_hosts.contains(&live.host)).collect();
        let first = &values.first()?.value;
        let is_common = values
            .iter()
            .all(|live| live.value == *first && effective_setting(self.settings(), live).is_none());

        // A multiple-choice parameter reads back as `crc32 adler [crc32c]`, which is not a valid value to
        // write.
        let is_choice = first.contains(" [") || first.contains("] ");
        if is_common && !is_choice { Some(first.clone()) } else { None }
    }

    /// Returns one `lctl set_param` call for each server that has a value other than `wanted`. These calls
    /// are needed because the MGS alone is not enough: servers apply a new MGS setting only after a few
    /// seconds, do not apply it at all if the MGS already had it, and are never notified of a removal.
    fn set_param_calls_on_servers<'a>(
        &self,
        name: &str,
        wanted: impl Fn(&LiveValue) -> Option<&'a str>,
    ) -> Vec<(HostId, Vec<String>)> {
        let mut calls: BTreeMap<HostId, Vec<String>> = BTreeMap::new();
        for live in self.values_of(name) {
            let Some(value) =
                wanted(live).filter(|value| self.are_equivalent(name, value, &live.value) != Some(true))
            else {
                continue;
            };
            // Normalize, because a value that was read, such as `stopped`, is not always valid to write.
            let normal = catalog::find(name, &self.system).and_then(|entry| entry.kind.normalize(value));
            let assignment = format!("{}={}", live.name, normal.as_deref().unwrap_or(value));
            calls.entry(live.host.clone()).or_insert_with(|| call(["set_param"])).push(assignment);
        }
        calls.into_iter().collect()
    }

    fn plan(
        &self,
        setting: Setting,
        on_mgs: Vec<Vec<String>>,
        on_servers: Vec<(HostId, Vec<String>)>,
        notes: Vec<String>,
    ) -> Plan {
        let order = ParameterOrder { file_system: self.system.clone(), setting, on_mgs, on_servers };
        let warnings = self.warnings.iter().map(|warning| format!("warning: {warning}"));
        Plan { order, notes: notes.into_iter().map(|note| format!("note: {note}")).chain(warnings).collect() }
    }
}

/// Returns the `lctl` calls that store a value on an MGS that has `set_param -P`.
fn set_param_calls(logs: &Logs, name: &str, value: &str) -> Result<Vec<Vec<String>>, Denied> {
    let mut calls = vec![call(["set_param", "-P", &format!("{name}={value}")])];

    // Remove the replaced settings, so that the result does not depend on which log a node reads last.
    for old in &logs.settings {
        let is_overwritten = old.setting.conf_param.is_none() && old.setting.name == name;
        if old.setting.is_replaced_by_change_of(name) && !is_overwritten {
            calls.extend(removal(old)?);
        }
    }
    Ok(calls)
}

/// Returns the `lctl` calls that store a value on an MGS that has only `conf_param`.
fn conf_param_calls(logs: &Logs, system: &str, name: &str, value: &str) -> Result<Vec<Vec<String>>, Denied> {
    let names = conf_param::names(name, system, &logs.targets);
    if names.is_empty() {
        return Err(conflict(format!(
            "cannot set {name}: the MGS is older than Lustre 2.12, so only `conf_param` can be used, and \
             `conf_param` does not support this parameter"
        )));
    }
    Ok(names.iter().map(|name| call(["conf_param", &format!("{name}={value}")])).collect())
}

/// Returns the `lctl` calls that remove a setting from the logs.
fn removal(Logged { setting, records }: &Logged) -> Result<Vec<Vec<String>>, Denied> {
    Ok(match &setting.conf_param {
        None => vec![call(["set_param", "-P", "-d", &setting.name])],
        // Lustre treats `.active` specially: see `PARAM_ACTIVE` in `mgs_write_log_param`.
        Some(own) if own.ends_with(".active") => {
            return Err(conflict(format!(
                "refusing to remove {own}: that would deactivate its target permanently"
            )));
        }
        Some(own) if conf_param::cannot_be_deleted(own) => {
            // Lustre 2.12 rejects `--log_idx` after a positional argument (`jt_llog_cancel` in
            // `lustre/utils/obd.c`).
            records
                .iter()
                .map(|(log, index)| call(["--device", "MGS", "llog_cancel", log, &index.to_string()]))
                .collect()
        }
        Some(own) => vec![call(["conf_param", "-d", own])],
    })
}

fn note_about_neighbours(name: &str, neighbours: &[String]) -> Option<String> {
    let others: Vec<&str> =
        neighbours.iter().map(String::as_str).filter(|other| name::concerns(name, other)).collect();
    if others.is_empty() {
        return None;
    }
    Some(format!("this change also applies to {} on the same MGS", others.join(", ")))
}

fn call<const N: usize>(words: [&str; N]) -> Vec<String> {
    words.map(str::to_owned).into()
}

fn conflict(message: String) -> Denied {
    Denied { kind: DeniedKind::Conflict, message }
}
