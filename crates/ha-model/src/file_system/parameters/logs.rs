//! What the logs of an MGS have set for one file system.

use super::conf_param;
use super::status::{Method, Permanent};
use crate::file_system::llog;
use crate::file_system::parameters::name;

/// A version of Lustre: major and minor.
pub type Version = (u32, u32);

/// From here on `llog_print` can show what `set_param -P` has set (commit 320e736191).
const SHOWS_SET_PARAM: Version = (2, 12);
/// From here on it leaves out what was replaced or deleted (commit 2a5b50d207).
const HIDES_REMOVED: Version = (2, 15);

/// The version in what `lctl get_param version` prints: `version=2.17.0`, or several lines with `lustre: 2.5.3` first.
pub fn version(printed: &str) -> Option<Version> {
    let mut numbers = printed.split(|c: char| !c.is_ascii_digit()).filter(|digits| !digits.is_empty());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

/// The logs that hold parameters of a file system, given what `llog_catlist` prints. That of `set_param -P` is the last, since a node
/// reads it last (`mgc_process_config` in `lustre/mgc/mgc_request.c`).
pub fn wanted(system: &str, version: Version, listed: &str) -> Vec<String> {
    let is_own = |log: &&str| {
        log.strip_prefix(system) == Some("-client") || conf_param::target(log, system) == Some(log)
    };
    let mut logs: Vec<String> = llog::names(listed).filter(is_own).map(str::to_owned).collect();
    logs.sort();
    logs.extend((version >= SHOWS_SET_PARAM).then(|| llog::PARAMS.to_owned()));
    logs
}

/// A setting, and the logs and indexes of its records.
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
    /// Where two overlap, the later one holds.
    pub(super) settings: Vec<Logged>,
}

impl Logs {
    /// Reads the logs that are [`wanted`], each a name and what `llog_print` prints.
    pub fn read(system: &str, version: Version, logs: &[(String, String)]) -> Self {
        let mut settings: Vec<Logged> = Vec::new();
        for (log, text) in logs {
            for record in llog::assignments(text) {
                let Some(setting) = setting(&record, system) else { continue };
                let is_same = |old: &Logged| {
                    (&old.setting.name, &old.setting.conf_param) == (&setting.name, &setting.conf_param)
                };
                let mut records = settings
                    .iter()
                    .position(is_same)
                    .map(|old| settings.remove(old).records)
                    .unwrap_or_default();
                records.push((log.clone(), record.index));
                settings.push(Logged { setting, records });
            }
        }
        let targets =
            logs.iter().filter_map(|(log, _)| conf_param::target(log, system)).map(str::to_owned).collect();
        Self { version, targets, settings }
    }

    /// Leaves out that a target is inactive: `fs retire-ost` has done that, and it is no parameter to keep an eye on.
    pub fn pass_over_retired(&mut self, target: &str) {
        let own = format!("{target}.osc.active");
        self.settings.retain(|logged| logged.setting.conf_param.as_ref() != Some(&own));
    }

    /// How parameters are set with this MGS.
    pub(super) fn method(&self) -> Method {
        if self.version >= SHOWS_SET_PARAM { Method::SetParam } else { Method::ConfParam }
    }

    /// Whether a setting that was deleted looks like one that holds.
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
    name::concerns(&name, system).then(|| Permanent { name, value: record.value.to_owned(), conf_param })
}
