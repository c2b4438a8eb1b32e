//! Expands the arguments and lists to the files that need a request.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_cli_common::text::shown;
use coordinatool_lustre::file;
use coordinatool_lustre::file::{HsmFile, HsmFileError, Mounts};
use coordinatool_lustre::path::by_fid_directory;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use super::job::{FileJob, PendingFile, Report};
use super::list::{self, Entry, NamedPath};
use crate::options::files::{FileAction, FileSelection};
use crate::outcome::CommandError;

/// Sorts files into three kinds: needs a request, already done, and failed.
struct Selection<'a> {
    job: &'a FileJob<'a>,
    mounts: &'a mut Mounts,
    report: &'a mut Report,
    /// The mount and FID of each file so far. Lists can repeat names, and a file can have several hard links.
    seen: HashSet<(usize, Fid)>,
    pending: Vec<PendingFile>,
}

impl FileJob<'_> {
    /// Returns the files that need a request, and records all others in `report`.
    pub(super) fn select(
        &self,
        which: &FileSelection,
        mounts: &mut Mounts,
        report: &mut Report,
    ) -> Result<Vec<PendingFile>, CommandError> {
        let named = which.paths(self.local_daemon.fs.as_deref(), report)?;
        let mut selection =
            Selection { job: self, mounts, report, seen: HashSet::new(), pending: Vec::new() };

        let mut directories = selection.add(named);
        if which.recursive {
            let mut failed = |path: PathBuf, error| selection.report.fail(&path, file::text(&error));
            let below = outermost(directories).iter().flat_map(|top| list::below(top, &mut failed)).collect();
            directories = selection.add(below);
        }
        selection.skip_directories(&directories);
        Ok(selection.pending)
    }
}

impl FileSelection {
    /// Returns the paths from the arguments and all lists. FIDs refer to the file system `fsname`, or to the
    /// only mounted one.
    pub(super) fn paths(
        &self,
        fsname: Option<&str>,
        report: &mut Report,
    ) -> Result<Vec<NamedPath>, CommandError> {
        // Look for the mount only when a FID needs it. A command that has only paths must work without that
        // mount.
        let fid_directory = LazyCell::new(|| by_fid_directory(fsname));
        let mut paths = Vec::new();
        self.for_each_entry(|entry, list| match entry {
            Entry::Path(path) => paths.push(NamedPath { path, listed: list.is_some() }),
            Entry::Fid(fid) => match &*fid_directory {
                Ok(directory) => {
                    paths.push(NamedPath { path: directory.join(fid.file_name()), listed: list.is_some() })
                }
                Err(error) => {
                    report.fail(Path::new(&fid.to_string()), format!("cannot look up this FID: {error}"))
                }
            },
            Entry::Comment => report.skipped += 1,
            Entry::Refused { line, text, cause } => {
                let list = list.filter(|list| !is_stdin(list)).map_or("standard input".to_owned(), shown);
                report.fail(&text, format!("{cause} (line {line} of {list})"));
            }
        })?;
        Ok(paths)
    }

    /// Calls `each` with every entry and the list that contains it, and then with every argument and `None`.
    fn for_each_entry(&self, mut each: impl FnMut(Entry, Option<&Path>)) -> Result<(), CommandError> {
        // The argument `-` stands for a list on standard input.
        let (stdin_arguments, names): (Vec<&PathBuf>, Vec<&PathBuf>) =
            self.files.iter().partition(|name| is_stdin(name));
        let lists: Vec<&PathBuf> = self.from_file.iter().chain(stdin_arguments).collect();
        if lists.iter().filter(|list| is_stdin(list)).count() > 1 {
            return Err(CommandError::Usage("standard input (`-`) can be given only once".to_owned()));
        }
        if names.is_empty() && lists.is_empty() {
            let text = "no files given; pass paths or FIDs, or a list with --from-file";
            return Err(CommandError::Usage(text.to_owned()));
        }

        // With `-0`, NULs separate the names in a list.
        let is_nul_separated = self.null;
        for list in lists {
            let entries = list::entries(list, is_nul_separated)
                .map_err(|error| CommandError::Failed(error.to_string()))?;
            for entry in entries {
                each(entry, Some(list));
            }
        }

        // A word that looks like a FID is a path if a file has that name.
        for name in names {
            match name.to_str().and_then(|name| name.parse().ok()) {
                Some(fid) if !list::may_exist(name) => each(Entry::Fid(fid), None),
                _ => each(Entry::Path(name.clone()), None),
            }
        }
        Ok(())
    }
}

fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

impl Selection<'_> {
    /// Queries the HSM state of each path in `named`. Returns the paths that are directories.
    fn add(&mut self, named: Vec<NamedPath>) -> Vec<NamedPath> {
        let states = parallel_map(&named, |named| file::read_hsm_file(&named.path));
        let mut directories = Vec::new();
        for (named, state) in named.into_iter().zip(states) {
            match state {
                Ok(state) => self.add_file(named.path, &state),
                Err(HsmFileError::Directory) => directories.push(named),
                Err(HsmFileError::Special) if named.listed => self.report.skipped += 1,
                Err(error) => self.add_unusable(&named, &error),
            }
        }
        directories
    }

    /// Adds a file to `pending` if it needs the action. Otherwise counts it in the report as already done or
    /// as failed. A file that was added before, even under another path, is ignored.
    fn add_file(&mut self, path: PathBuf, state: &HsmFile) {
        let FileJob { action, archive_id, force, submits_requests, .. } = *self.job;

        // A FID is unique only within its mount. An unknown mount matters only if the file needs a request.
        let mount = self.mounts.of(&path, state);
        if let Ok(mount) = mount {
            let is_new = self.seen.insert((mount, state.fid));
            if !is_new {
                return;
            }
        }

        // If the copy is in another archive than `--archive` names, the file does not count as done.
        // `obstacle` below then reports the conflict.
        let wants_other_archive = archive_id != 0 && archive_id != state.archive_id;
        let is_in_target_state = action.is_reached(state.flags);
        if is_in_target_state && !force && !wants_other_archive {
            self.report.already_done += 1;
            return;
        }
        if let Some(obstacle) = action.obstacle(state, archive_id) {
            return self.report.fail(&path, obstacle);
        }

        // Lustre ignores an archive request for a file that seems up to date, until the file is marked dirty.
        // That includes a lost copy: `hsm_action_is_needed` (mdt/mdt_hsm_cdt_client.c, 2.15.8) does not test
        // HS_LOST.
        let seems_up_to_date = state.flags & (HS_ARCHIVED | HS_DIRTY) == HS_ARCHIVED;
        match mount {
            Ok(mount) => self.pending.push(PendingFile {
                path,
                fid: state.fid,
                size: state.size,
                archive_id: state.archive_id,
                mount,
                needs_dirty_flag: action == FileAction::Archive && seems_up_to_date,
                // `ctool file wait` submits nothing, and assumes that someone else has.
                submitted: !submits_requests,
                copied_bytes: 0,
                last_checked: None,
            }),
            Err(error) => self.report.fail(&path, file::text(&error)),
        }
    }

    /// Reports a name whose state cannot be queried. A dangling link in a list is no failure, because `find`
    /// prints those too.
    fn add_unusable(&mut self, NamedPath { path, listed }: &NamedPath, error: &HsmFileError) {
        let is_missing = matches!(error.errno(), Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP));
        let target = if is_missing { path.read_link().ok() } else { None };
        let Some(target) = target else { return self.report.fail(path, error.to_string()) };
        let dangling = format!("is a dangling symbolic link to {}", shown(&target));
        if *listed {
            print_error(&format!("{}: skipped: {dangling}", shown(path)));
            self.report.skipped += 1;
        } else {
            self.report.fail(path, dangling);
        }
    }

    /// Reports directories that are not searched. In a list they are no failure, because `find` prints them
    /// too.
    fn skip_directories(&mut self, directories: &[NamedPath]) {
        const HINT: &str = "pass -r to include the files below it";
        let (listed, typed): (Vec<&NamedPath>, Vec<&NamedPath>) =
            directories.iter().partition(|named| named.listed);
        for directory in typed {
            self.report.fail(&directory.path, format!("is a directory: {HINT}"));
        }
        self.report.skipped += listed.len() as u64;
        match listed[..] {
            [] => {}
            [only] => print_error(&format!("{}: skipped: is a directory; {HINT}", shown(&only.path))),
            [first, ..] => print_error(&format!(
                "skipped {} directories, such as {}; pass -r to include the files below them",
                listed.len(),
                shown(&first.path)
            )),
        }
    }
}

/// Drops the directories that are inside another one in the list. The output of `find` names every level of a
/// tree.
pub(super) fn outermost(directories: Vec<NamedPath>) -> Vec<PathBuf> {
    let mut by_real_path = BTreeMap::new();
    let mut tops = Vec::new();
    for NamedPath { path, .. } in directories {
        match path.canonicalize() {
            Ok(real) => {
                by_real_path.entry(real).or_insert(path);
            }
            // Keep this directory in the list. The error is reported later, when the directory is read.
            Err(_) => tops.push(path),
        }
    }
    let is_nested = |real: &Path| real.ancestors().skip(1).any(|above| by_real_path.contains_key(above));
    tops.extend(by_real_path.iter().filter(|(real, _)| !is_nested(real)).map(|(_, path)| path.clone()));
    tops
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_directories_are_searched_once() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["a/b", "ab", "c"] {
            std::fs::create_dir_all(dir.path().join(name)).unwrap();
        }
        let named = ["a/b", "a", "ab", "a/../c", "a/."]
            .map(|name| NamedPath { path: dir.path().join(name), listed: true });
        assert_eq!(outermost(named.into()), ["a", "ab", "a/../c"].map(|name| dir.path().join(name)));
    }
}
