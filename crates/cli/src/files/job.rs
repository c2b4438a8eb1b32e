//! The state of one run of a `ctool file` verb.

use std::path::{Path, PathBuf};
use std::time::Instant;

use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::text::shown;
use lustreapi_sys::Fid;
use serde::Serialize;

use super::progress::Amount;
use crate::options::common::LocalDaemon;
use crate::options::files::{FileAction, WaitTimes};

/// One action to apply to a set of files.
#[derive(Debug)]
pub(super) struct FileJob<'a> {
    pub action: FileAction,
    pub archive_id: u32,
    pub data: &'a [u8],
    /// Whether to archive a file even if it has an up-to-date copy.
    pub force: bool,
    /// Whether to submit requests. False for `wait`, which waits for requests from someone else.
    pub submits_requests: bool,
    /// `None` returns without waiting for completion.
    pub wait: Option<WaitTimes>,
    pub local_daemon: &'a LocalDaemon,
}

impl<'a> FileJob<'a> {
    /// Returns a job that submits requests without data, and does not wait for them.
    pub(super) fn new(action: FileAction, local_daemon: &'a LocalDaemon) -> Self {
        Self {
            action,
            archive_id: 0,
            data: &[],
            force: false,
            submits_requests: true,
            wait: None,
            local_daemon,
        }
    }
}

/// A file that has not reached the target state yet.
#[derive(Debug)]
pub(super) struct PendingFile {
    pub path: PathBuf,
    pub fid: Fid,
    pub size: u64,
    /// The archive that has the file's copy, or 0.
    pub archive_id: u32,
    pub mount: usize,
    /// Lustre considers the file's copy up to date, and ignores an archive request until the file is marked
    /// dirty.
    pub needs_dirty_flag: bool,
    /// Lustre has accepted the request.
    pub submitted: bool,
    /// The bytes copied so far, as of `last_checked`.
    pub copied_bytes: u64,
    /// When the MDT was last queried for this file's request.
    pub last_checked: Option<Instant>,
}

/// A file for which the action failed.
#[derive(Debug, Serialize)]
pub(super) struct Failure {
    pub path: String,
    pub error: String,
}

/// The results for all files.
#[derive(Debug, Default)]
pub(super) struct Report {
    /// Files that were already in the target state.
    pub already_done: u64,
    /// Files that reached the target state during this run.
    pub done: Amount,
    /// The number of skipped entries that are not regular files, such as directories and comments in a list.
    pub skipped: u64,
    pub failures: Vec<Failure>,
}

impl Report {
    /// Returns the summary's counts of the files that were already done, have failed, are still in progress
    /// or were skipped. Counts of zero are left out.
    pub(super) fn other_counts(&self, action: FileAction, unfinished: u64) -> Vec<String> {
        let already = if action == FileAction::Restore { "already online" } else { "already done" };
        let counts = [
            (self.already_done, already),
            (self.failures.len() as u64, "failed"),
            (unfinished, "still in progress"),
            (self.skipped, "skipped (not regular files)"),
        ];
        counts
            .iter()
            .filter(|(number, _)| *number > 0)
            .map(|(number, label)| format!("{number} {label}"))
            .collect()
    }

    /// Records a failure and prints it immediately, because the remaining files may take hours.
    pub(super) fn fail(&mut self, path: &Path, error: impl Into<String>) {
        let failure = Failure { path: path.display().to_string(), error: error.into() };
        print_error(&format!("{}: {}", shown(path), failure.error));
        self.failures.push(failure);
    }
}
