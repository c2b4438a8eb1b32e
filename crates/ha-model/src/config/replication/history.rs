//! The versions of the configuration, and the form in which they are stored with the state.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::document::{Document, DocumentError};
use crate::records;

const MAX_VERSIONS: usize = 100;
const MAX_CHANGES_PER_VERSION: usize = 30;
/// The maximum total size of the texts in the history. The limit is needed because every new version writes
/// the whole history to etcd.
const MAX_HISTORY_BYTES: usize = 128 << 10;

/// Versions are numbered from 1. The number 0 stands for a configuration that was stored without a history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct VersionNumber(pub u64);

impl fmt::Display for VersionNumber {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// One change of the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Version {
    pub version: VersionNumber,
    /// Wall-clock time in nanoseconds.
    pub at: i64,
    /// The user who made the change, or the event that caused it.
    pub by: String,
    pub reason: Option<String>,
    /// The host of the manager whose files were loaded.
    pub host: String,
    /// The [`super::changes()`] since the previous version.
    pub changes: Vec<String>,
}

impl Version {
    fn text_bytes(&self) -> usize {
        self.changes.iter().chain(&self.reason).map(String::len).sum()
    }
}

/// The most recent versions, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct History(Vec<Version>);

impl History {
    pub fn versions(&self) -> &[Version] {
        &self.0
    }

    /// Returns the number of the newest version.
    pub fn number(&self) -> VersionNumber {
        self.0.last().map(|last| last.version).unwrap_or_default()
    }

    /// Adds a version with the next number, and drops the oldest ones that exceed the limits.
    pub fn add(&mut self, mut version: Version) {
        version.version = VersionNumber(self.number().0.saturating_add(1));
        let omitted = version.changes.len().saturating_sub(MAX_CHANGES_PER_VERSION);
        if omitted > 0 {
            version.changes.truncate(MAX_CHANGES_PER_VERSION);
            version.changes.push(format!("({omitted} more)"));
        }
        self.0.push(version);

        while self.0.len() > MAX_VERSIONS
            || (self.0.len() > 1 && self.0.iter().map(Version::text_bytes).sum::<usize>() > MAX_HISTORY_BYTES)
        {
            self.0.remove(0);
        }
    }

    /// Adds this history to a [`crate::config::Config::source`]. It becomes an `x-` key, so that a manager of
    /// an earlier release can still load the result.
    pub fn add_to_source(&self, source: &str) -> String {
        // The history consists of numbers and strings, so serialization cannot fail.
        let history = serde_json::to_string(self).unwrap_or_default();
        source.replacen('{', &format!("{{\"x-history\": {history},"), 1)
    }
}

/// A configuration and its history.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Stored {
    pub document: Document,
    pub history: History,
}

impl Stored {
    /// Parses [`crate::state::State::configuration`].
    pub fn parse(source: &str) -> Result<Self, DocumentError> {
        #[derive(Deserialize)]
        struct Source {
            #[serde(rename = "x-history")]
            history: History,
        }
        let history = serde_json::from_str::<Source>(source).map(|source| source.history).unwrap_or_default();
        Ok(Self { document: Document::parse(source)?, history })
    }

    /// Parses a [`configuration_line`]. Returns `None` if it is damaged or holds no configuration.
    pub fn from_line(line: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Text {
            #[serde(alias = "configuration")]
            text: Option<String>,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "snake_case")]
        enum Line {
            State { state: Text },
            Record { change: Text },
        }
        let (Line::State { state: found } | Line::Record { change: found }) =
            records::read(line).records.pop()?;
        Self::parse(&found.text?).ok()
    }
}

/// Finds the line of a state file that holds the newest configuration. A standby uses this instead of
/// [`crate::state::log::recover`], which needs far more time and memory.
pub fn configuration_line(state_file: &[u8]) -> Option<&[u8]> {
    const CHECKSUM_BYTES: usize = "00000000 ".len();
    const PREFIXES: [&[u8]; 2] = [br#"{"record":{"change":{"record":"configuration""#, br#"{"state":"#];

    // Search backwards. Text after the last newline is an incomplete line, and is skipped.
    let mut line_starts = memchr::memrchr_iter(b'\n', state_file).map(|newline| newline + 1).chain([0]);
    let mut end = line_starts.next()?;
    for start in line_starts {
        let line = &state_file[start..end];
        let json = line.get(CHECKSUM_BYTES..).unwrap_or_default();
        if PREFIXES.iter().any(|prefix| json.starts_with(prefix)) {
            return Some(line);
        }
        end = start;
    }
    None
}

/// The response to `GET /api/v1/ha/config`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InForce {
    #[serde(flatten)]
    pub version: Version,
    /// The configuration as YAML, without secrets.
    pub text: String,
}

/// The response to `GET /api/v1/ha/config/diff`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilesDifference {
    /// The version in force.
    pub version: VersionNumber,
    /// The host of the manager whose files were compared.
    pub host: String,
    /// The path of that manager's main configuration file.
    pub file: String,
    /// The changes that loading the files would make.
    pub changes: Vec<String>,
    /// The items of `changes` that would undo a newer change of the configuration in force. A reload is
    /// refused unless this list is empty.
    pub undone: Vec<String>,
}
