//! Builds the daemon's settings from the command line, the environment, the configuration file and the
//! defaults.

mod error;
mod failover;
mod key;
mod lints;
#[cfg(test)]
mod load_tests;
pub(crate) mod movers;
mod redis;
mod scheduling;
mod settings;
mod values;
pub(crate) mod work_limits;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt;
use std::io;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::config::Problem;
pub use coordinatool_config::Sources;
use coordinatool_config::programs::DaemonSetting;
use coordinatool_config::{Assignment, ConfigFile, DEFAULT_PATH, LoadEvent, Origin, defaults, read_option};
use coordinatool_hsm_core::config::BatchConfig;
use coordinatool_system::files::read_up_to;

pub(crate) use self::error::ValueError;
use self::redis::{Conflict, RedisKeys};
pub use self::redis::{RedisAccess, RedisSentinels};
use self::scheduling::Scheduling;
pub use self::settings::{Limits, Lustre, Redis, RedisServer, Settings, StoreKind, instance};
use super::locator::settings::LocatorKeys;
use super::options::Options;
use crate::record;

/// A message from loading the configuration. It is logged later, once the log level is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Note {
    /// A probable mistake in the configuration.
    Warn(String),
    Info(String),
}

/// The settings, and the messages from loading them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Loaded {
    pub settings: Settings,
    /// The messages, in the order in which they occurred.
    pub notes: Vec<Note>,
}

/// All configuration errors, displayed one per line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n"))]
pub struct Problems(pub Vec<Problem>);

/// The location that an error message names if the error concerns several command line options.
const COMMAND_LINE: &str = "command line";

/// Maximum size of the configuration file. A larger file, or an endless device, is certainly a mistake.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// The real environment and files.
#[derive(Debug, Clone, Copy, Default)]
pub struct System;

impl Sources for System {
    fn env(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        let bytes = read_up_to(std::fs::File::open(path)?, MAX_FILE_BYTES + 1)?;
        if bytes.len() as u64 > MAX_FILE_BYTES {
            let text = format!("the file is larger than {MAX_FILE_BYTES} bytes");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, text));
        }
        Ok(bytes)
    }
}

/// Combines the command line, the environment, the file and the defaults, in this order of precedence.
///
/// # Errors
/// Returns all errors, followed by the warnings.
pub fn load(options: &Options, sources: &dyn Sources) -> Result<Loaded, Problems> {
    let Examined { loaded, problems, .. } = examine(options, sources);
    if problems.is_empty() { Ok(loaded) } else { Err(Problems(problems)) }
}

/// The full result of loading a configuration, including an invalid one.
#[derive(Debug)]
pub(super) struct Examined {
    /// The settings that could be parsed.
    pub(super) loaded: Loaded,
    /// The errors. If there are any, the warnings are appended.
    pub(super) problems: Vec<Problem>,
    /// Where each key was last set.
    pub(super) key_origins: BTreeMap<&'static str, String>,
}

/// Loads the whole configuration, continuing after errors.
pub(super) fn examine(options: &Options, sources: &dyn Sources) -> Examined {
    let mut loader = Loader::default();
    let file = ConfigFile::choose(options.config.as_deref(), sources);
    for event in coordinatool_config::load(&file, sources) {
        loader.apply(event);
    }
    loader.read_options(options);
    loader.finish()
}

#[derive(Default)]
struct Loader {
    settings: Settings,
    /// `batch_archives_slices_sec`: how long an idle batch keeps its slot, and how long a busy batch keeps
    /// it.
    slice: Option<(u64, u64)>,
    /// `batch_archives_slots_per_client`.
    slots: Option<u32>,
    archive_ids: Vec<u32>,
    redis: RedisKeys,
    scheduling: Scheduling,
    locator: LocatorKeys,
    record: record::Settings,
    /// `lustre none` was set explicitly.
    lustre_none: bool,
    key_origins: BTreeMap<&'static str, String>,
    earlier_lines: lints::EarlierLines,
    notes: Vec<Note>,
    /// The warnings about single lines, variables and options. They are also in `notes`.
    line_warnings: Vec<Problem>,
    problems: Vec<Problem>,
}

impl Loader {
    fn add_error(&mut self, place: &str, message: impl Into<String>) {
        self.problems.push(Problem::at(place, message));
    }

    /// Reports an error at the place where `key` was set.
    fn add_error_at_key(&mut self, key: &str, message: impl fmt::Display) {
        let place = self.key_origins.get(key).map_or(key, String::as_str);
        self.problems.push(Problem::at(place, format!("{key}: {message}")));
    }

    fn warn(&mut self, warning: Problem) {
        self.notes.push(Note::Warn(warning.to_string()));
        self.line_warnings.push(warning);
    }

    fn apply(&mut self, event: LoadEvent<DaemonSetting>) {
        match event {
            LoadEvent::Set(setting, assignment) => {
                self.key_origins.insert(assignment.key, assignment.place.clone());
                if let Err(error) = self.set(setting, &assignment) {
                    return self.problems.push(assignment.problem(&error));
                }
                self.note_value(&assignment);
                self.lint(&assignment);
            }
            // Movers read the same file. Their keys are not applied here, but they get the same warnings.
            LoadEvent::OtherProgram(assignment) => self.lint(&assignment),
            LoadEvent::NoFile => {
                self.notes
                    .push(Note::Info(format!("configuration file {DEFAULT_PATH} not found, skipping it")));
            }
            LoadEvent::Warning(warning) => self.warn(warning),
            LoadEvent::Error(error) => self.problems.push(error),
        }
    }

    fn note_value(&mut self, assignment: &Assignment) {
        // The notes are shown only for a valid configuration.
        if !self.problems.is_empty() {
            return;
        }
        let Assignment { key, text, origin, place } = assignment;
        match origin {
            Origin::Line(_) => self.notes.push(Note::Info(format!("{place}: {key} set to '{text}'"))),
            Origin::Environment => {
                self.notes.push(Note::Info(format!("environment: {place} set to '{text}'")))
            }
            Origin::CommandLine => {}
        }
    }

    /// Warns about a line of the file that is easily misread.
    fn lint(&mut self, assignment: &Assignment) {
        let Assignment { key, text, origin: Origin::Line(line), .. } = assignment else { return };
        let warnings = [lints::value_warning(key, text), self.earlier_lines.record(*line, key, text)];
        for warning in warnings.into_iter().flatten() {
            self.warn(assignment.problem(&warning));
        }
    }

    /// Applies the command line. Call this after the file and the environment, whose values it overrides.
    fn read_options(&mut self, options: &Options) {
        // Each row has the configuration key, the option that sets it, and the option's value.
        let texts = [
            ("host", "--host", options.host.as_deref()),
            ("port", "--port", options.port.as_deref()),
            ("redis_host", "--redis-host", options.redis_host.as_deref()),
            ("redis_port", "--redis-port", options.redis_port.as_deref()),
            ("client_grace_ms", "--client-grace", options.client_grace.as_deref()),
            ("lustre", "--lustre", options.lustre.as_deref()),
            ("fsname", "--fsname", options.fsname.as_deref()),
            ("store", "--store", options.store.as_deref()),
            ("api_socket", "--api-socket", options.api_socket.as_deref()),
        ];
        for (key, option, value) in texts {
            if let Some(value) = value {
                self.apply(read_option(key, option, value));
            }
        }

        if options.state_dir.is_some() {
            self.settings.state_dir.clone_from(&options.state_dir);
        }

        // Archive ids on the command line replace those from the file.
        if !options.archive.is_empty() {
            self.archive_ids.clear();
        }
        for value in &options.archive {
            self.apply(read_option("archive_id", "--archive", value));
        }

        // `--verbose` and `--quiet` move the log level relative to the configured one.
        let steps = i32::from(options.verbose) - i32::from(options.quiet);
        self.settings.verbose = self.settings.verbose.moved(steps);

        self.read_mount_point(options);
    }

    fn read_mount_point(&mut self, options: &Options) {
        match options.mount.as_slice() {
            [] => self.check_without_mount_point(options),
            [mount] => {
                if options.lustre.as_deref().is_some_and(|lustre| lustre.eq_ignore_ascii_case("none")) {
                    let text = "a mount point and `--lustre none` contradict each other; remove one of them";
                    return self.add_error(COMMAND_LINE, text);
                }
                self.settings.lustre = Lustre::Mount(mount.clone());
            }
            [_, more @ ..] => {
                let words: Vec<_> = more.iter().map(|path| path.display().to_string()).collect();
                let text =
                    format!("unexpected argument `{}`: only one mount point can be given", words.join(" "));
                self.add_error(COMMAND_LINE, text);
            }
        }
    }

    /// Checks that the file system is known although the command line has no MOUNTPOINT.
    fn check_without_mount_point(&mut self, options: &Options) {
        let has_mount_key = self.settings.lustre != Lustre::None;
        // `--check-config` does not need a mount point.
        let is_optional = options.check_config && !self.lustre_none;
        if has_mount_key || is_optional {
            return;
        }

        if options.lustre.is_none() && !self.lustre_none {
            let text = "no mount point specified; give MOUNTPOINT, or use `--lustre none --fsname NAME`";
            self.add_error(COMMAND_LINE, text);
        } else if self.settings.fsname.is_none() && self.problems.is_empty() {
            self.add_error(COMMAND_LINE, "`--lustre none` needs `--fsname NAME`");
        }
    }

    /// Combines the keys that depend on each other.
    fn finish(mut self) -> Examined {
        self.problems.extend(self.settings.security.problems());
        self.finish_store();
        self.finish_scheduling();
        self.finish_timeouts();
        self.finish_outputs();

        let failover::FailoverFindings { errors, warnings } = failover::check(&self.settings);
        for error in errors {
            self.add_error_at_key("failover", error);
        }
        self.notes.extend(warnings.into_iter().map(|text| Note::Warn(format!("failover: {text}"))));

        // Add the warnings about single lines, because they may explain an error. Leave out the warnings of
        // this function, because they may only be consequences of an error.
        if !self.problems.is_empty() {
            self.problems.append(&mut self.line_warnings);
        }
        let loaded = Loaded { settings: self.settings, notes: self.notes };
        Examined { loaded, problems: self.problems, key_origins: self.key_origins }
    }

    fn finish_store(&mut self) {
        let (conflicts, warnings) = std::mem::take(&mut self.redis).finish(&mut self.settings);
        for Conflict { key, kind } in conflicts {
            self.add_error_at_key(key, kind);
        }
        self.notes.extend(warnings.into_iter().map(Note::Warn));

        if self.settings.store == StoreKind::Redis && self.settings.redis == Redis::Disabled {
            let text = "`store redis` needs a redis server, but `redis_host` is empty; remove one of the \
                        two settings";
            self.add_error("store", text);
        }
    }

    fn finish_scheduling(&mut self) {
        let hsm = &mut self.settings.hsm;
        let warnings = std::mem::take(&mut self.scheduling).finish(hsm);
        self.notes.extend(warnings.into_iter().map(Note::Warn));

        let (locator, warnings) = std::mem::take(&mut self.locator).finish(hsm);
        self.settings.locator = locator;
        self.notes.extend(warnings.into_iter().map(Note::Warn));

        hsm.archive_ids = std::mem::take(&mut self.archive_ids);
        let slots = self.slots.unwrap_or_else(defaults::batch_archives_slots_per_client);
        hsm.batch = match self.slice {
            Some((idle, max)) if idle > 0 && slots > 0 => Some(BatchConfig {
                idle: Duration::from_secs(idle),
                max: if max == 0 { None } else { Some(Duration::from_secs(max)) },
                slots,
            }),
            _ => None,
        };
    }

    fn finish_timeouts(&mut self) {
        let hsm = &mut self.settings.hsm;
        if self.settings.lustre == Lustre::None {
            // Without an MDT, requests need no keepalives, and cannot be returned to an MDT as failed.
            hsm.request_timeout = Duration::ZERO;
        }

        // A mover must stop its requests before the daemon gives them to another mover.
        hsm.lease = hsm.lease.min(hsm.client_grace);
    }

    fn finish_outputs(&mut self) {
        let incomplete_reporting = match (&self.settings.reporting_dir, &self.settings.hsm.reporting_hint) {
            (Some(_), None) => Some(("reporting_dir", "reporting_hint")),
            (None, Some(_)) => Some(("reporting_hint", "reporting_dir")),
            _ => None,
        };
        if let Some((set, unset)) = incomplete_reporting {
            self.notes.push(Note::Warn(format!("{set} was set without {unset}, reporting disabled")));
            self.settings.reporting_dir = None;
            self.settings.hsm.reporting_hint = None;
        }

        if !self.record.directory.as_os_str().is_empty() {
            // The request record needs each file's owner and size, so enable those lookups.
            self.settings.hsm.count_bytes = true;
            self.settings.record = Some(std::mem::take(&mut self.record));
        }
    }
}
