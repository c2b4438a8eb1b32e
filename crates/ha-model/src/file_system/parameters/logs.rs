//! Extracts the settings of one file system from the MGS logs.

use coordinatool_ha_api::file_system::parameters::{Method, Permanent};

use super::conf_param;
use crate::file_system::llog;
use crate::file_system::parameters::name;

/// A Lustre version: major and minor.
pub type Version = (u32, u32);

/// The first version whose `llog_print` shows `set_param -P` settings (commit 320e736191).
const SHOWS_SET_PARAM: Version = (2, 12);
/// The first version whose `llog_print` omits replaced and deleted settings (commit 2a5b50d207).
const HIDES_REMOVED: Version = (2, 15);

/// Parses the output of `lctl get_param version`: `version=2.17.0`, or several lines that start with `lustre:
/// 2.5.3`.
pub fn version(printed: &str) -> Option<Version> {
    let mut numbers = printed.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// Selects the logs with a file system's parameters from the output of `llog_catlist`. The `set_param -P` log
/// comes last, because nodes read it last (`mgc_process_config` in `lustre/mgc/mgc_request.c`).
pub fn wanted(system: &str, version: Version, listed: &str) -> Vec<String> {
    let mut logs: Vec<String> =
        llog::names(listed).filter(|log| is_log_of(log, system)).map(str::to_owned).collect();
    logs.sort();
    if version >= SHOWS_SET_PARAM {
        logs.push(llog::PARAMS.to_owned());
    }
    logs
}

/// Returns whether a log is the client log of a file system, or the log of one of its targets.
fn is_log_of(log: &str, system: &str) -> bool {
    log.strip_prefix(system) == Some("-client") || conf_param::target(log, system) == Some(log)
}

/// A setting, with the log name and index of each of its records.
#[derive(Debug, Clone)]
pub(super) struct Logged {
    pub setting: Permanent,
    pub records: Vec<(String, u32)>,
}

/// The settings of one file system.
#[derive(Debug, Clone)]
pub struct Logs {
    version: Version,
    /// The targets that have a log.
    pub(super) targets: Vec<String>,
    /// If two settings overlap, the later one takes precedence.
    pub(super) settings: Vec<Logged>,
}

impl Logs {
    /// Parses the logs that [`wanted`] selected. Each is given as its name and its `llog_print` output.
    pub fn read(system: &str, version: Version, logs: &[(String, String)]) -> Self {
        let mut settings: Vec<Logged> = Vec::new();
        for (log, text) in logs {
            for record in llog::assignments(text) {
                let Some(setting) = setting(&record, system) else { continue };

                // A repeated setting moves to the end, because the last one takes precedence. Its entry also
                // lists the earlier records, so that a removal can cancel all of them.
                let earlier = settings.iter().position(|old| {
                    old.setting.name == setting.name && old.setting.conf_param == setting.conf_param
                });
                let mut records = match earlier {
                    Some(position) => settings.remove(position).records,
                    None => Vec::new(),
                };
                records.push((log.clone(), record.index));
                settings.push(Logged { setting, records });
            }
        }

        let targets =
            logs.iter().filter_map(|(log, _)| conf_param::target(log, system)).map(str::to_owned).collect();
        Self { version, targets, settings }
    }

    /// Hides the `osc.active` setting of a retired target. `ctool fs retire-ost` made that setting, so it
    /// must not be reported as a manual change.
    pub fn hide_retired_target(&mut self, target: &str) {
        let own = format!("{target}.osc.active");
        self.settings.retain(|logged| logged.setting.conf_param.as_ref() != Some(&own));
    }

    /// Returns the command that sets parameters on this MGS version.
    pub(super) fn method(&self) -> Method {
        if self.version >= SHOWS_SET_PARAM { Method::SetParam } else { Method::ConfParam }
    }

    /// Returns whether this MGS version lists deleted settings as if they were active.
    pub(super) fn shows_removed(&self) -> bool {
        self.version < HIDES_REMOVED
    }
}

fn setting(record: &llog::Assignment, system: &str) -> Option<Permanent> {
    let (name, conf_param) = match record.method {
        Method::SetParam => (record.name.to_owned(), None),
        Method::ConfParam => {
            let own = conf_param::of_record(record, system)?;
            (conf_param::translate(&own, system)?, Some(own))
        }
    };

    // The log of `set_param -P` also has the settings of the MGS's other file systems.
    if !name::concerns(&name, system) {
        return None;
    }
    Some(Permanent { name, value: record.value.to_owned(), conf_param })
}
