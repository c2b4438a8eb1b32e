//! `ctool file list`: prints the HSM states of files, and a summary.

use std::collections::{BTreeMap, HashSet};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use coordinatool_cli_common::console::{print, say};
use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_cli_common::text::{self, shown, size};
use coordinatool_lustre::GUARD_DIRECTORY;
use coordinatool_lustre::file::{self, HsmFile, HsmFileError};
use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_core::file::Hsm;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HS_RELEASED;
use serde_json::json;

use super::job::Report;
use super::list::NamedPath;
use super::progress::Amount;
use super::select::outermost;
use crate::options::common::LocalDaemon;
use crate::options::files::{FileSelection, ListOptions};
use crate::outcome::{CommandResult, Outcome};

/// The number of files that are queried in parallel before their lines are printed.
const BATCH_FILES: usize = 1024;

/// The exit code is 1 if the state of a file is unknown.
pub(super) fn run(options: &ListOptions, local_daemon: &LocalDaemon) -> CommandResult {
    let mut selection = options.selection.clone();
    if selection.files.is_empty() && selection.from_file.is_empty() {
        selection = FileSelection { files: vec![".".into()], ..selection };
    }

    let mut listing =
        Listing { options, report: Report::default(), seen: HashSet::new(), totals: Totals::default() };
    let named = selection.paths(local_daemon.fs.as_deref(), &mut listing.report)?;
    let mut directories = listing.add(&named);

    // `find` prints each directory and also its files, so without `--recursive`, a directory from a list is
    // not read.
    let mut unread: Vec<PathBuf> = if selection.recursive {
        outermost(directories)
    } else {
        directories.retain(|directory| !directory.listed);
        directories.into_iter().map(|directory| directory.path).collect()
    };
    unread.reverse();
    while let Some(directory) = unread.pop() {
        let subdirectories = listing.add_directory(&directory);
        if selection.recursive {
            unread.extend(subdirectories.into_iter().rev());
        } else {
            listing.totals.skipped_directories += subdirectories.len() as u64;
        }
    }

    listing.print_summary();
    Ok(if listing.report.failures.is_empty() { Outcome::Done } else { Outcome::Failed })
}

#[derive(Default)]
struct Totals {
    all: Amount,
    /// The files whose data is not in Lustre. A lost file can be offline or not.
    offline: Amount,
    by_state: BTreeMap<HsmState, Amount>,
    skipped_directories: u64,
}

struct Listing<'a> {
    options: &'a ListOptions,
    report: Report,
    /// The device and FID of each file so far. A file with several names is listed once.
    seen: HashSet<(u64, Fid)>,
    totals: Totals,
}

impl Listing<'_> {
    /// Lists the regular files of a directory by name, and returns its subdirectories. Links are skipped.
    fn add_directory(&mut self, directory: &Path) -> Vec<PathBuf> {
        let mut files = Vec::new();
        let mut subdirectories = Vec::new();
        let mut read = || -> std::io::Result<()> {
            for entry in directory.read_dir()? {
                let entry = entry?;
                let file_type = entry.file_type()?;
                if file_type.is_file() {
                    files.push(NamedPath { path: entry.path(), listed: true });
                } else if file_type.is_dir() && !is_internal(entry.file_name().as_bytes()) {
                    subdirectories.push(entry.path());
                }
            }
            Ok(())
        };
        if let Err(error) = read() {
            self.report.fail(directory, file::text(&error));
        }

        files.sort_by(|one, other| one.path.cmp(&other.path));
        self.add(&files);
        subdirectories.sort();
        subdirectories
    }

    /// Lists the regular files among `named`, and returns the directories.
    fn add(&mut self, named: &[NamedPath]) -> Vec<NamedPath> {
        let mut directories = Vec::new();
        for batch in named.chunks(BATCH_FILES) {
            let mut lines = String::new();
            for (named, state) in
                batch.iter().zip(parallel_map(batch, |named| file::read_hsm_file(&named.path)))
            {
                match state {
                    Ok(file) => lines.extend(self.add_file(&named.path, &file)),
                    Err(HsmFileError::Directory) => directories.push(named.clone()),
                    Err(HsmFileError::Special) if named.listed => {}
                    Err(error) => self.report.fail(&named.path, error.to_string()),
                }
            }
            print(&lines);
        }
        directories
    }

    /// Counts a file, and returns its line unless the options hide it.
    fn add_file(&mut self, path: &Path, file: &HsmFile) -> Option<String> {
        if !self.seen.insert((file.device, file.fid)) {
            return None;
        }
        let state = Hsm { flags: file.flags, ..Hsm::default() }.state();
        let is_offline = file.flags & HS_RELEASED != 0;
        self.totals.all.add(file.size);
        self.totals.by_state.entry(state).or_default().add(file.size);
        if is_offline {
            self.totals.offline.add(file.size);
        }

        if self.options.summary || (self.options.offline && !is_offline) {
            return None;
        }
        if !self.options.json {
            return Some(format!("{:<8} {:>10} {}\n", state.name(), size(file.size), shown(path)));
        }
        let mut line = json!({
            "path": path.to_string_lossy(),
            "state": state,
            "offline": is_offline,
            "size": file.size,
            "archive_id": file.archive_id,
        });
        if path.to_str().is_none() {
            line["path_bytes"] = json!(path.as_os_str().as_bytes());
        }
        Some(text::json(&line) + "\n")
    }

    fn print_summary(&self) {
        let Totals { all, offline, by_state, skipped_directories } = &self.totals;
        let failures = &self.report.failures;
        if self.options.json {
            let summary = json!({ "total": all, "offline": offline, "states": by_state, "failed": failures });
            return say(&text::json(&json!({ "summary": summary })));
        }

        let mut line = format!("{offline} offline, of {all}");
        if !failures.is_empty() {
            line += &format!("; {} failed", failures.len());
        }
        if *skipped_directories > 0 {
            line += "; pass -r to include subdirectories";
        }
        say(&line);
        for (state, amount) in by_state {
            say(&format!("  {:<8} {amount}", state.name()));
        }
    }
}

/// Returns whether a directory belongs to Lustre or coordinatool.
fn is_internal(name: &[u8]) -> bool {
    name == b".lustre" || name.starts_with(GUARD_DIRECTORY.as_bytes())
}
