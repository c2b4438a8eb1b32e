//! Builds the daemon's settings from the command line, the environment, the configuration file and the
//! defaults.

mod failover;
mod key;
mod lints;
#[cfg(test)]
mod load_tests;
pub(crate) mod movers;
mod redis;
mod scheduling;
mod settings;
pub(crate) mod values;
pub mod work_limits;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::config;
use coordinatool_base::config::{LineKind, Owner, Problem, keys};
use coordinatool_hsm_core::config::BatchConfig;
use coordinatool_system::files::read_up_to;

use self::redis::RedisKeys;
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
    /// In the order in which they occurred.
    pub notes: Vec<Note>,
}

/// All configuration errors, displayed one per line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}", .0.iter().map(Problem::to_string).collect::<Vec<_>>().join("\n"))]
pub struct Problems(pub Vec<Problem>);

/// Access to environment variables and files, which tests can replace.
pub trait Sources {
    /// Returns the value of an environment variable.
    fn env(&self, name: &str) -> Option<OsString>;
    /// Reads a file.
    fn file(&self, path: &Path) -> io::Result<Vec<u8>>;
}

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
    pub(super) places: BTreeMap<&'static str, String>,
}

/// Loads the whole configuration, continuing after errors.
pub(super) fn examine(options: &Options, sources: &dyn Sources) -> Examined {
    let mut loader = Loader::default();
    loader.file(options, sources);
    loader.environment(sources);
    loader.options(options);
    loader.finish()
}

#[derive(Default)]
struct Loader {
    settings: Settings,
    slice: Option<(u64, u64)>,
    slots: Option<u64>,
    archive_ids: Vec<u32>,
    redis: RedisKeys,
    scheduling: Scheduling,
    locator: LocatorKeys,
    record: record::Settings,
    lustre_none: bool,
    places: BTreeMap<&'static str, String>,
    notes: Vec<Note>,
    problems: Vec<Problem>,
}

impl Loader {
    fn problem(&mut self, place: &str, message: impl Into<String>) {
        self.problems.push(Problem::at(place, message));
    }

    fn file(&mut self, options: &Options, sources: &dyn Sources) {
        let named = options.config.clone().or_else(|| sources.env(config::CONF_ENV).map(PathBuf::from));
        let required = named.is_some();
        let path = named.unwrap_or_else(|| PathBuf::from(config::DEFAULT_PATH));
        let shown = path.display().to_string();
        let text = match sources.file(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound && !required => {
                self.notes.push(Note::Info(format!("configuration file {shown} not found, skipping it")));
                return;
            }
            Err(error) => {
                return self.problem(&shown, format!("cannot read the configuration file: {error}"));
            }
        };
        let mut earlier = lints::EarlierLines::default();
        for line in config::lines(&config::decode(&text)) {
            let place = format!("{shown}:{}", line.number);
            let (name, value) = match line.kind {
                LineKind::Pair { key, value } => (key, value),
                LineKind::Bare { key } => (key, ""),
                LineKind::NotText => {
                    self.problem(&place, "this line is not valid UTF-8; save the file as UTF-8");
                    continue;
                }
            };
            let Some(key) = keys::find(name) else {
                self.notes.push(Note::Warn(format!("{place}: {}", config::unknown_key(name, Owner::Server))));
                continue;
            };
            if value.is_empty() && !key.may_be_empty {
                let text = format!("{place}: skipping `{name}`, which has no value");
                self.notes.push(Note::Warn(text));
                continue;
            }
            if key.owner != Owner::Client {
                if let Err(message) = self.set(key.name, value, &place) {
                    self.problem(&place, format!("{}: {message}", key.name));
                    continue;
                }
                if self.problems.is_empty() {
                    self.notes.push(Note::Info(format!("{place}: {} set to '{value}'", key.name)));
                }
            }
            let findings =
                [lints::of_value(key.name, value), earlier.replaced_by(line.number, key.name, value)];
            let warning = |finding| Note::Warn(format!("{place}: {}: {finding}", key.name));
            self.notes.extend(findings.into_iter().flatten().map(warning));
        }
    }

    fn environment(&mut self, sources: &dyn Sources) {
        for key in keys::KEYS.iter().filter(|key| key.owner != Owner::Client) {
            let Some(name) = key.env else { continue };
            let Some(value) = sources.env(name) else { continue };
            let Some(value) = value.to_str() else {
                self.problem(name, "the value is not valid UTF-8");
                continue;
            };
            match self.set(key.name, value, name) {
                Ok(()) => self.notes.push(Note::Info(format!("environment: {name} set to '{value}'"))),
                Err(message) => self.problem(name, message),
            }
        }
    }

    fn option(&mut self, key: &'static str, option: &str, value: &str) {
        if let Err(message) = self.set(key, value, option) {
            self.problem(option, message);
        }
    }

    fn options(&mut self, options: &Options) {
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
                self.option(key, option, value);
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
            self.option("archive_id", "--archive", value);
        }
        let steps = i32::from(options.verbose) - i32::from(options.quiet);
        self.settings.verbose = self.settings.verbose.moved(steps);
        match options.mount.as_slice() {
            [] => {
                let lustre_specified = options.lustre.is_some() || self.settings.lustre != Lustre::None;
                // `--check-config` does not need a mount point.
                if !lustre_specified && !self.lustre_none && !options.check_config {
                    self.problem(
                        "command line",
                        "no mount point specified; give MOUNTPOINT, or use `--lustre none --fsname \
                             NAME`",
                    );
                }
            }
            [mount] => {
                let explicit_none = options.lustre.as_deref().is_some_and(|l| l.eq_ignore_ascii_case("none"));
                if explicit_none {
                    let text = "a mount point and `--lustre none` contradict each other; remove one of them";
                    self.problem("command line", text);
                } else {
                    self.settings.lustre = Lustre::Mount(mount.clone());
                }
            }
            [_, more @ ..] => {
                let words: Vec<_> = more.iter().map(|path| path.display().to_string()).collect();
                let text =
                    format!("unexpected argument `{}`: only one mount point can be given", words.join(" "));
                self.problem("command line", text);
            }
        }
        let lustre_specified = self.lustre_none || !options.check_config;
        let none = options.mount.is_empty() && self.settings.lustre == Lustre::None && lustre_specified;
        if none && self.settings.fsname.is_none() && self.problems.is_empty() {
            self.problem("command line", "`--lustre none` needs `--fsname NAME`");
        }
    }

    fn finish(mut self) -> Examined {
        // Warnings added below may only be consequences of an error, so they are not reported with the
        // errors.
        let parse_note_count = self.notes.len();
        self.problems.extend(self.settings.security.problems());
        let (errors, warnings) = std::mem::take(&mut self.redis).finish(&mut self.settings);
        for (key, text) in errors {
            let place = self.places.get(key).map_or(key, String::as_str);
            self.problems.push(Problem::at(place, format!("{key}: {text}")));
        }
        self.notes.extend(warnings.into_iter().map(Note::Warn));
        if self.settings.store == StoreKind::Redis && self.settings.redis == Redis::Disabled {
            let text = "`store redis` needs a redis server, but `redis_host` is empty; remove one of the \
                     two settings";
            self.problem("store", text);
        }
        let hsm = &mut self.settings.hsm;
        self.notes.extend(self.scheduling.finish(hsm).into_iter().map(Note::Warn));
        let (locator, warnings) = self.locator.finish(hsm);
        self.settings.locator = locator;
        self.notes.extend(warnings.into_iter().map(Note::Warn));
        hsm.archive_ids = self.archive_ids;
        hsm.batch = match (self.slice, self.slots.unwrap_or(1)) {
            (None | Some((0, _)), _) | (_, 0) => None,
            (Some((idle, max)), slots) => Some(BatchConfig {
                idle: Duration::from_secs(idle),
                max: (max > 0).then(|| Duration::from_secs(max)),
                slots: u32::try_from(slots).unwrap_or(u32::MAX),
            }),
        };
        if self.settings.lustre == Lustre::None {
            // Without an MDT, requests need no keepalives and cannot be handed back.
            hsm.request_timeout = Duration::ZERO;
        }
        hsm.lease = hsm.lease.min(hsm.client_grace);
        let half = match (&self.settings.reporting_dir, &hsm.reporting_hint) {
            (Some(_), None) => Some(("reporting_dir", "reporting_hint")),
            (None, Some(_)) => Some(("reporting_hint", "reporting_dir")),
            _ => None,
        };
        if let Some((set, unset)) = half {
            let text = format!("{set} was set without {unset}, reporting disabled");
            self.notes.push(Note::Warn(text));
            self.settings.reporting_dir = None;
            self.settings.hsm.reporting_hint = None;
        }
        if !self.record.directory.as_os_str().is_empty() {
            // The request record needs each file's owner and size, so enable those lookups.
            self.settings.hsm.count_bytes = true;
            self.settings.record = Some(self.record);
        }
        let (errors, warnings) = failover::check(&self.settings);
        for text in errors {
            let place = self.places.get("failover").map_or("failover", String::as_str);
            self.problems.push(Problem::at(place, format!("failover: {text}")));
        }
        self.notes.extend(warnings.into_iter().map(|text| Note::Warn(format!("failover: {text}"))));
        if !self.problems.is_empty() {
            let warnings = self.notes[..parse_note_count].iter().filter_map(|note| match note {
                Note::Warn(text) => Some(text.split_once(": ").unwrap_or(("configuration", text))),
                Note::Info(_) => None,
            });
            self.problems.extend(warnings.map(|(place, text)| Problem::at(place, text)));
        }
        let loaded = Loaded { settings: self.settings, notes: self.notes };
        Examined { loaded, problems: self.problems, places: self.places }
    }
}
