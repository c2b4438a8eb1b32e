//! The results of an audit, as text and as JSON.

use std::path::Path;

use coordinatool_archive::{Error, Finding, Readiness};
use coordinatool_base::text::one_line;
use coordinatool_cli_common::text::{count, moment, size};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum FileState {
    Good,
    /// No copy is bad, but a restore must wait for a recall.
    Cold,
    /// One of two copies is bad.
    Degraded,
    /// All copies are bad, but the data is still in Lustre.
    Unprotected,
    /// All copies are bad, and the file is released.
    Lost,
    Unchecked,
    /// The file needs no copy, because it is not archived or is dirty.
    NotArchived,
}

impl FileState {
    pub(super) fn of(copies: &[CopyReport], released: bool) -> Self {
        let bad = copies.iter().filter(|copy| matches!(copy.state, CopyState::Missing | CopyState::Damaged));
        match bad.count() {
            0 if copies.iter().all(|copy| copy.state.is_cold()) => Self::Cold,
            0 if copies.iter().all(|copy| copy.state == CopyState::Good || copy.state.is_cold()) => {
                Self::Good
            }
            0 => Self::Unchecked,
            bad if bad < copies.len() => Self::Degraded,
            _ if released => Self::Lost,
            _ => Self::Unprotected,
        }
    }

    pub(super) fn is_problem(self) -> bool {
        !matches!(self, Self::Good | Self::Cold | Self::NotArchived)
    }

    fn label(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Cold => "cold",
            Self::Degraded => "degraded",
            Self::Unprotected => "unprotected",
            Self::Lost => "LOST",
            Self::Unchecked => "unchecked",
            Self::NotArchived => "not archived, or modified since",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CopyState {
    Good,
    /// The copy has passed the check, and is in cold storage.
    Cold,
    /// Like `Cold`, while its recall is running.
    Recalling,
    Missing,
    Damaged,
    Unavailable,
    Unchecked,
}

impl CopyState {
    fn is_cold(self) -> bool {
        matches!(self, Self::Cold | Self::Recalling)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct CopyReport {
    pub state: CopyState,
    destination: String,
    location: Option<String>,
    size: Option<u64>,
    checksum: Option<String>,
    /// In nanoseconds since 1970.
    archived_at: Option<i64>,
    pub error: Option<String>,
}

impl From<Finding> for CopyReport {
    fn from(Finding { destination, result }: Finding) -> Self {
        let copy = result.as_ref().ok();
        let version = copy.and_then(|copy| copy.version);
        Self {
            state: match &result {
                Ok(copy) => match copy.readiness {
                    Readiness::Online => CopyState::Good,
                    Readiness::Recalling => CopyState::Recalling,
                    Readiness::Cold => CopyState::Cold,
                },
                Err(Error::Missing(_)) => CopyState::Missing,
                Err(Error::Damaged(_)) => CopyState::Damaged,
                Err(Error::Unavailable(_)) => CopyState::Unavailable,
                Err(_) => CopyState::Unchecked,
            },
            destination,
            location: copy.map(|copy| copy.location.clone()),
            size: copy.map(|copy| copy.attributes.size),
            checksum: version.map(|version| version.checksum.to_string()),
            archived_at: version.and_then(|version| version.generation.0.try_into().ok()),
            error: result.err().map(|error| error.to_string()),
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileReport {
    pub path: String,
    pub state: FileState,
    #[serde(flatten)]
    pub file: Option<FileFacts>,
    pub copies: Vec<CopyReport>,
    /// A recovered file that still depends on the archive of an earlier file system.
    #[serde(skip)]
    pub is_in_old_destination: bool,
    pub error: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct FileFacts {
    pub fid: String,
    pub archive_id: u32,
    pub size: u64,
    pub released: bool,
}

impl FileReport {
    pub(super) fn new(path: &Path, state: FileState) -> Self {
        Self {
            path: path.display().to_string(),
            state,
            file: None,
            copies: Vec::new(),
            is_in_old_destination: false,
            error: None,
        }
    }

    pub(super) fn unchecked(path: &Path, error: String) -> Self {
        Self { error: Some(error), ..Self::new(path, FileState::Unchecked) }
    }

    pub(super) fn problem_line(&self) -> String {
        let errors = self.copies.iter().map(|copy| &copy.error).chain([&self.error]).flatten();
        let errors: Vec<&str> = errors.map(String::as_str).collect();
        format!("{}: {}: {}\n", self.state.label(), self.shown_path(), one_line(&errors.join("; ")))
    }

    pub(super) fn details(&self) -> String {
        let Some(FileFacts { fid, archive_id, size, released }) = &self.file else {
            return self.problem_line();
        };
        let place = if *released { "released" } else { "in Lustre" };
        let mut text = format!("{}: {}\n", self.shown_path(), self.state.label());
        text += &format!("  file    {fid}, {}, {place}, archive {archive_id}\n", count(*size, "byte"));
        for (number, copy) in (1..).zip(&self.copies) {
            let subject = copy.location.as_ref().or(copy.error.as_ref()).unwrap_or(&copy.destination);
            text += &format!("  copy {number}  {}\n", one_line(subject));
            if let Some(size) = copy.size {
                let checksum = copy.checksum.as_deref().unwrap_or("no checksum");
                let time =
                    copy.archived_at.map(|time| format!(", archived {}", moment(time))).unwrap_or_default();
                text += &format!("          {}, {checksum}{time}\n", count(size, "byte"));
            }
            match copy.state {
                CopyState::Cold => text += "          in cold storage; it can be read only after a recall\n",
                CopyState::Recalling => text += "          in cold storage; its recall is running\n",
                _ => {}
            }
        }
        text
    }

    /// Users choose file names, and must not be able to forge lines or send escape sequences.
    fn shown_path(&self) -> String {
        if self.path.contains(char::is_control) { format!("{:?}", self.path) } else { self.path.clone() }
    }
}

/// The totals of an audit. Each field except `bytes` counts files.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Totals {
    pub good: u64,
    /// The checkpoints of older versions lack this field.
    #[serde(default)]
    pub cold: u64,
    degraded: u64,
    unprotected: u64,
    lost: u64,
    unchecked: u64,
    skipped: u64,
    /// Good files with a copy that another copytool wrote.
    without_checksum: u64,
    /// Files of any state whose copies are in an `old_destination`.
    #[serde(default)]
    in_old_destination: u64,
    /// The size of the good files.
    bytes: u64,
}

impl Totals {
    pub(super) fn add(&mut self, report: &FileReport) {
        self.in_old_destination += u64::from(report.is_in_old_destination);
        match report.state {
            FileState::Good => {
                self.good += 1;
                self.bytes = self.bytes.saturating_add(report.file.as_ref().map_or(0, |file| file.size));
                if report.copies.iter().any(|copy| copy.checksum.is_none()) {
                    self.without_checksum += 1;
                }
            }
            FileState::Cold => self.cold += 1,
            FileState::Degraded => self.degraded += 1,
            FileState::Unprotected => self.unprotected += 1,
            FileState::Lost => self.lost += 1,
            FileState::Unchecked => self.unchecked += 1,
            FileState::NotArchived => self.skipped += 1,
        }
    }

    pub(super) fn problems(&self) -> u64 {
        self.degraded + self.unprotected + self.lost + self.unchecked
    }

    pub(super) fn files(&self) -> u64 {
        self.good + self.cold + self.skipped + self.problems()
    }

    /// Returns a line for the good files, and one with advice for each other state that occurs.
    pub(super) fn summary(&self, by_checksum: bool) -> String {
        let method = if by_checksum { "checksum" } else { "length" };
        let mut text =
            format!("{} good ({}), checked by {method}\n", count(self.good, "file"), size(self.bytes));
        if by_checksum && self.without_checksum > 0 {
            text += &format!(
                "  {} of them checked only by length, because a copy has no checksum\n",
                self.without_checksum
            );
        }

        let other_states = [
            (self.cold, "cold: no copy is bad, but a restore must wait for a recall"),
            (
                self.in_old_destination,
                "recovered, with no copy outside an `old_destination`; keep that archive",
            ),
            (self.skipped, "skipped: not archived, dirty or not selected"),
            (self.unchecked, "unchecked: see the errors above"),
            (
                self.degraded,
                "degraded: one copy is bad; if the file is released, restore it first; run `ctool file \
                 archive --force`",
            ),
            (
                self.unprotected,
                "unprotected: no good copy; run `ctool file archive --force` before the file is released",
            ),
            (
                self.lost,
                "LOST: released without a usable copy; follow the advice for the file, or recover the copy from a backup",
            ),
        ];
        for (number, meaning) in other_states {
            if number > 0 {
                text += &format!("{} {meaning}\n", count(number, "file"));
            }
        }
        text
    }
}

pub(super) fn json_line(value: &impl Serialize) -> String {
    format!("{}\n", serde_json::json!(value))
}
