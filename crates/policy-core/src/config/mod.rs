//! Parses the policy file. coordinatool-policy.yaml(5) describes its format.

mod error;
mod purge;
mod rules;
mod settings;
#[cfg(test)]
mod tests;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::Permission;

pub(crate) use self::rules::{DEFAULT_MAX_FILES, MAX_FILES, MAX_PARALLEL_OPERATIONS, MAX_RULES};
use coordinatool_base::sockets::{DIRECTORY, POLICY_PREFIX};
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_yaml::{Dialect, ErrorLocation, Node, NullValue, Reader};

pub use crate::condition::{Accounts, NoAccounts};
use crate::policy::{Policy, Scope};

pub const DEFAULT_PATH: &str = "/etc/coordinatool/policy.yaml";
/// The environment variable that overrides [`DEFAULT_PATH`].
pub const PATH_ENV: &str = "COORDINATOOL_POLICY";
pub const MAX_FILE_BYTES: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// Absolute, like all paths in the configuration.
    pub mount: PathBuf,
    pub changelog_user: ChangelogUser,
    /// `None` disables periodic scans.
    pub scan_interval: Option<Duration>,
    pub scan_threads: usize,
    pub scan_threads_scope: Scope,
    /// A scan reads the xattrs of each new or changed file, even if no rule needs them.
    pub scan_xattrs: bool,
    /// Use [`Self::state_dir`], which applies the default.
    pub state_dir: Option<PathBuf>,
    /// Use [`Self::index`].
    pub postgres_url_file: Option<PathBuf>,
    /// The directory of the journal of deleted files.
    pub journal_dir: PathBuf,
    /// How long the records of deleted files without a copy are kept.
    pub keep_deleted: Duration,
    /// Use [`Self::api_socket`], which applies the default.
    pub api_socket: Option<PathBuf>,
    pub api_group: Option<String>,
    pub api_read_group: Option<String>,
    /// `ADDRESS:PORT`. Implies [`Self::tls`].
    pub api_listen: Option<String>,
    /// `ADDRESS:PORT` on which ordinary users connect. Implies [`Self::tls`].
    pub user_listen: Option<String>,
    /// The highest role that the web UI has on [`Self::api_listen`].
    pub web: Permission,
    /// `ADDRESS:PORT`.
    pub metrics_listen: Option<String>,
    pub tls: Option<TlsFiles>,
    /// `None` selects the default socket of the file system's daemon.
    pub hsm_daemon: Option<HsmDaemon>,
    /// The lowest `hsm.max_requests` of the MDTs.
    pub mdt_max_requests: Option<u64>,
    /// The engine reads each copy before the first release of its file.
    pub verify_checksums: bool,
    /// The age at which data without a copy raises an alert. `None` disables the alert.
    pub unarchived_alert: Option<Duration>,
    /// The time between two catalogs of a destination. `None` disables catalogs.
    pub catalog_interval: Option<Duration>,
    /// How far back catalogs are kept.
    pub keep_catalogs: Duration,
    /// `None` keeps the logs of purged files forever.
    pub keep_purge_logs: Option<Duration>,
    /// Where users have the file system mounted. Lists and mails show their paths below it.
    pub login_mount: PathBuf,
    pub policy: Policy,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChangelogUser {
    /// Scan-only mode.
    None,
    /// The same id on all MDTs, such as `cl1`.
    All(String),
    PerMdt(BTreeMap<MdtIndex, String>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum IndexLocation {
    /// The path of the database file.
    Sqlite(PathBuf),
    /// The URL can contain a password, so it is in a file of its own.
    Postgres { url_file: PathBuf },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub ca: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

/// The address of the HSM daemon's API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HsmDaemon {
    Socket(PathBuf),
    /// `HOST:PORT` of each host on which the daemon can run. Not empty. Implies [`Config::tls`].
    Tls(Vec<String>),
}

/// A valid policy file.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed {
    pub config: Config,
    pub warnings: Vec<Problem>,
}

/// An error or a warning. Print it as `FILE:{problem}`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
#[error("{line}: {message}")]
pub struct Problem {
    /// Counted from 1.
    pub line: usize,
    pub message: String,
}

/// A forgotten value is an error: an empty `exclude:` or `when:` must not widen a rule.
const DIALECT: Dialect = Dialect {
    null: NullValue::Invalid,
    errors_at: ErrorLocation::Key,
    allows_extension_keys: false,
    max_errors: 100,
};

/// Parses a policy file, or returns all its errors in the order of their lines.
pub fn parse(text: &str, accounts: &dyn Accounts) -> Result<Parsed, Vec<Problem>> {
    if text.len() > MAX_FILE_BYTES {
        return Err(vec![Problem::new(1, &format!("the file is larger than {MAX_FILE_BYTES} bytes"))]);
    }

    let root = coordinatool_yaml::parse(text, 0)
        .map_err(|faults| faults.into_iter().map(Problem::from).collect::<Vec<_>>())?;
    if root.text_bytes() > MAX_FILE_BYTES {
        let message = format!("the file is larger than {MAX_FILE_BYTES} bytes when its aliases are expanded");
        return Err(vec![Problem::new(1, &message)]);
    }

    let config = read(&root, settings::Rules::Read(accounts))?;
    Ok(Parsed { warnings: warnings::find(&config, &root), config })
}

/// Parses only the settings, so that the changelogs can be drained and files undeleted whatever is wrong with
/// the rules. Even the valid rules are dropped, because an invalid rule may have been meant to protect files
/// from them.
pub fn parse_without_rules(text: &str) -> Result<Config, Vec<Problem>> {
    let root = coordinatool_yaml::parse(text, 0)
        .or_else(|_| coordinatool_yaml::parse(&blank_out_rules(text), 0))
        .map_err(|faults| faults.into_iter().map(Problem::from).collect::<Vec<_>>())?;
    read(&root, settings::Rules::Skip)
}

fn read(root: &Node, rule_reading: settings::Rules<'_>) -> Result<Config, Vec<Problem>> {
    let mut reader = Reader::new(&DIALECT, Vec::new());
    match settings::read(&mut reader, root, rule_reading) {
        Some(config) if reader.errors.is_empty() => Ok(config),
        _ => {
            // The set sorts the errors by line, and drops the repetitions that aliases cause.
            let errors: BTreeSet<_> = reader.errors.into_iter().map(Problem::from).collect();
            Err(errors.into_iter().collect())
        }
    }
}

/// Replaces the sections `exclude` and `rules` with empty lines, so that the settings can be parsed even if
/// these sections are not valid YAML.
fn blank_out_rules(text: &str) -> String {
    let mut kept = String::new();
    let mut is_in_rules = false;
    for line in text.lines() {
        if let Some((key, _)) = line.split_once(':')
            && settings::KEYS.contains(&key)
        {
            is_in_rules = key == "exclude" || key == "rules";
        }
        if !is_in_rules {
            kept.push_str(line);
        }
        kept.push('\n');
    }
    kept
}

impl Config {
    pub fn state_dir(&self, fsname: &str) -> PathBuf {
        self.state_dir.clone().unwrap_or_else(|| format!("/var/lib/coordinatool-policy/{fsname}").into())
    }

    pub fn index(&self, fsname: &str) -> IndexLocation {
        match self.postgres_url_file.clone() {
            Some(url_file) => IndexLocation::Postgres { url_file },
            None => IndexLocation::Sqlite(self.state_dir(fsname).join("index.sqlite")),
        }
    }

    pub fn api_socket(&self, fsname: &str) -> PathBuf {
        self.api_socket.clone().unwrap_or_else(|| format!("{DIRECTORY}/{POLICY_PREFIX}{fsname}.sock").into())
    }
}

impl ChangelogUser {
    /// Returns `None` in scan-only mode, and for an MDT that the file does not list.
    pub fn of(&self, mdt: MdtIndex) -> Option<&str> {
        match self {
            Self::None => None,
            Self::All(user) => Some(user),
            Self::PerMdt(users) => users.get(&mdt).map(String::as_str),
        }
    }
}

impl Problem {
    fn new(line: usize, message: &str) -> Self {
        Self { line: line.max(1), message: coordinatool_base::text::one_line(message) }
    }
}

impl From<coordinatool_yaml::Problem> for Problem {
    fn from(problem: coordinatool_yaml::Problem) -> Self {
        let coordinatool_yaml::Problem { line, key, message, hint, .. } = problem;
        let separator = if key.is_empty() { "" } else { ": " };
        let hint = hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        Self::new(line, &format!("{key}{separator}{message}{hint}"))
    }
}

impl From<coordinatool_yaml::Fault> for Problem {
    fn from(fault: coordinatool_yaml::Fault) -> Self {
        let hint = fault.hint.map(|hint| format!("; {hint}")).unwrap_or_default();
        Self::new(fault.place.line, &format!("{}{hint}", fault.message))
    }
}
