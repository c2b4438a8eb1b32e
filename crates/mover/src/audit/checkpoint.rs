//! The progress of `ctool copy verify`, which `--resume` keeps in a file.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use coordinatool_base::error::{Context, Result};
use coordinatool_system::files::read_whole;
use coordinatool_system::records_file::RecordsFile;
use serde::{Deserialize, Serialize};

use super::report::{FileReport, Totals, json_line};

const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 64 << 20;
const MAX_KEPT_PROBLEMS: usize = 1000;

/// The options that a resumed run must repeat, or else it would report success for work that was not done.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Scope {
    pub paths: Vec<String>,
    pub destinations: Vec<String>,
    pub archive_ids: Vec<u32>,
    pub checksum: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Checkpoint {
    format: u32,
    scope: Scope,
    /// All files up to this path have been checked. The path need not be UTF-8.
    position: Vec<u8>,
    pub totals: Totals,
    pub first_problems: Vec<FileReport>,
}

/// Why a checkpoint file cannot be used to resume a check.
#[derive(Debug, thiserror::Error)]
enum InvalidCheckpoint {
    #[error("it was not written by `ctool copy verify`: {0}")]
    Syntax(#[from] serde_json::Error),
    #[error("its format {0} needs a newer coordinatool")]
    Format(u32),
    #[error(
        "it belongs to a run with other options; delete the file, or repeat these options: {}",
        json_line(.0).trim_end()
    )]
    OtherScope(Scope),
}

impl Checkpoint {
    /// Starts from the beginning if there is no file, or an empty one from `mktemp`.
    pub(super) fn load(path: Option<&Path>, scope: Scope) -> Result<Self> {
        match path {
            Some(path) if !super::walk::is_deleted(path) => {
                Self::read(path, scope).with_context(|| format!("cannot resume from {}", path.display()))
            }
            _ => Ok(Self::new(scope)),
        }
    }

    fn new(scope: Scope) -> Self {
        Self {
            format: FORMAT,
            scope,
            position: Vec::new(),
            totals: Totals::default(),
            first_problems: Vec::new(),
        }
    }

    fn read(path: &Path, scope: Scope) -> Result<Self> {
        // Saving replaces the file, which must not happen to /dev/null.
        if !path.is_file() {
            return Err("not a regular file".into());
        }
        Ok(Self::parse(&read_whole(path, MAX_FILE_BYTES)?, scope)?)
    }

    fn parse(bytes: &[u8], scope: Scope) -> Result<Self, InvalidCheckpoint> {
        if bytes.is_empty() {
            return Ok(Self::new(scope));
        }

        let saved: Self = serde_json::from_slice(bytes)?;
        if saved.format != FORMAT {
            return Err(InvalidCheckpoint::Format(saved.format));
        }
        if saved.scope != scope {
            return Err(InvalidCheckpoint::OtherScope(saved.scope));
        }
        Ok(saved)
    }

    pub(super) fn save(&self, path: &Path) -> Result {
        RecordsFile::create(path, json_line(self).as_bytes())
            .map(drop)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    pub(super) fn position(&self) -> PathBuf {
        OsStr::from_bytes(&self.position).into()
    }

    pub(super) fn advance(&mut self, path: &Path, report: FileReport) {
        self.position = path.as_os_str().as_bytes().to_vec();
        self.totals.add(&report);
        if report.state.is_problem() && self.first_problems.len() < MAX_KEPT_PROBLEMS {
            self.first_problems.push(report);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_1_is_read_only_with_the_same_options() {
        let sample = include_str!("../../../../tests/data/formats/copy-verify-1.json");
        let parse = |text: &str, checksum| {
            let scope = Scope {
                paths: vec!["/l".into()],
                destinations: vec!["/a".into()],
                archive_ids: vec![],
                checksum,
            };
            Checkpoint::parse(text.as_bytes(), scope)
        };
        let saved = parse(sample, false).unwrap();
        assert_eq!((saved.position(), saved.totals.files()), ("/l/b".into(), 2));
        assert!(saved.first_problems[0].problem_line().starts_with("LOST: /l/b: /a has no copy"));
        assert!(matches!(parse(sample, true), Err(InvalidCheckpoint::OtherScope(_))));
        let newer = sample.replace("\"format\":1", "\"format\":2");
        assert!(matches!(parse(&newer, false), Err(InvalidCheckpoint::Format(2))));
        assert!(matches!(parse("notes", false), Err(InvalidCheckpoint::Syntax(_))));
    }
}
