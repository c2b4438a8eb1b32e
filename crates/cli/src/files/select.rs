//! Expands the arguments and lists to the files that need a request.

use std::cell::LazyCell;
use std::collections::{BTreeMap, HashSet};
use std::path::{Path, PathBuf};

use coordinatool_cli_common::console::print_error;
use coordinatool_lustre::file;
use coordinatool_lustre::file::{HsmFile, LookError, Mounts};
use coordinatool_lustre::path::by_fid_directory;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use super::list::{Entry, Named};
use super::operation::Aim;
use super::options::Files;
use super::{Job, Pending, Report, parallel_map, shown};
use crate::files::list;
use crate::hsm::Stop;

/// Sorts files into three kinds: needs a request, already done, and failed.
struct Selection<'a> {
    job: &'a Job<'a>,
    mounts: &'a mut Mounts,
    report: &'a mut Report,
    /// The mount and FID of each file so far. Lists can repeat names, and a file can have several hard links.
    seen: HashSet<(usize, Fid)>,
    pending: Vec<Pending>,
}

impl Job<'_> {
    /// Returns the files that need a request, and records all others in `report`.
    pub(super) fn select(
        &self,
        which: &Files,
        mounts: &mut Mounts,
        report: &mut Report,
    ) -> Result<Vec<Pending>, Stop> {
        let named = which.named(self.place.fs.as_deref(), report)?;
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

impl Files {
    /// Returns the paths from the arguments and all lists. FIDs refer to the file system `fsname`, or to the
    /// only mounted one.
    fn named(&self, fsname: Option<&str>, report: &mut Report) -> Result<Vec<Named>, Stop> {
        let is_stdin = |path: &&PathBuf| path.as_os_str() == "-";
        let lists = self.from_file.iter().chain(self.files.iter().filter(is_stdin));
        if lists.clone().filter(is_stdin).count() > 1 {
            return Err(Stop::Usage("standard input (`-`) can be given only once".to_owned()));
        }
        if self.files.is_empty() && self.from_file.is_empty() {
            return Err(Stop::Usage(
                "no files given; pass paths or FIDs, or a list with --from-file".to_owned(),
            ));
        }
        let by_fid = LazyCell::new(|| by_fid_directory(fsname));
        let mut found = Vec::new();
        let mut add = |entry, list: Option<&Path>| match entry {
            Entry::Path(path) => found.push(Named { path, listed: list.is_some() }),
            Entry::Fid(fid) => match &*by_fid {
                Ok(directory) => {
                    found.push(Named { path: directory.join(fid.file_name()), listed: list.is_some() })
                }
                Err(error) => {
                    report.fail(Path::new(&fid.to_string()), format!("cannot look up this FID: {error}"))
                }
            },
            Entry::Comment => report.left_out += 1,
            Entry::Refused { line, text, cause } => {
                let list =
                    list.filter(|list| list.as_os_str() != "-").map_or("standard input".to_owned(), shown);
                report.fail(&text, format!("{cause} (line {line} of {list})"));
            }
        };
        for list in lists {
            for entry in list::entries(list, self.null).map_err(Stop::Failed)? {
                add(entry, Some(list));
            }
        }
        for word in self.files.iter().filter(|word| !is_stdin(word)) {
            let fid = word.to_str().and_then(|word| word.parse().ok()).filter(|_| !list::may_exist(word));
            add(fid.map_or_else(|| Entry::Path(word.clone()), Entry::Fid), None);
        }
        Ok(found)
    }
}

impl Selection<'_> {
    /// Queries the state of each file. Returns the directories among them.
    fn add(&mut self, named: Vec<Named>) -> Vec<Named> {
        let looks = parallel_map(&named, |named| file::look(&named.path));
        let mut directories = Vec::new();
        for (named, look) in named.into_iter().zip(looks) {
            match look {
                Ok(found) => self.add_file(named.path, &found),
                Err(LookError::Directory) => directories.push(named),
                Err(LookError::Special) if named.listed => self.report.left_out += 1,
                Err(error) => self.add_unusable(&named, &error),
            }
        }
        directories
    }

    fn add_file(&mut self, path: PathBuf, found: &HsmFile) {
        let Job { aim, archive_id, force, submits, .. } = *self.job;
        let mount = self.mounts.of(&path, found);
        if mount.as_ref().is_ok_and(|mount| !self.seen.insert((*mount, found.fid))) {
            return;
        }
        let wants_other_archive = archive_id != 0 && archive_id != found.archive_id;
        if aim.is_reached(found.flags) && !force && !wants_other_archive {
            self.report.already += 1;
            return;
        }
        if let Some(obstacle) = aim.obstacle(found, archive_id) {
            return self.report.fail(&path, obstacle);
        }
        // Also true of a lost copy: `hsm_action_is_needed` (mdt/mdt_hsm_cdt_client.c, 2.15.8) does not test HS_LOST.
        let seems_up_to_date = found.flags & (HS_ARCHIVED | HS_DIRTY) == HS_ARCHIVED;
        match mount {
            Ok(mount) => self.pending.push(Pending {
                path,
                fid: found.fid,
                size: found.size,
                mount,
                needs_dirty_flag: aim == Aim::Archive && seems_up_to_date,
                submitted: !submits,
                copied_bytes: 0,
                last_checked: None,
            }),
            Err(error) => self.report.fail(&path, file::text(&error)),
        }
    }

    /// Reports a name whose state cannot be queried. A dangling link in a list is no failure, because `find` prints those too.
    fn add_unusable(&mut self, Named { path, listed }: &Named, error: &LookError) {
        let is_missing = matches!(error.errno(), Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP));
        let target = if is_missing { path.read_link().ok() } else { None };
        let Some(target) = target else { return self.report.fail(path, error.to_string()) };
        let dangling = format!("is a dangling symbolic link to {}", shown(&target));
        if *listed {
            print_error(&format!("{}: skipped: {dangling}", shown(path)));
            self.report.left_out += 1;
        } else {
            self.report.fail(path, dangling);
        }
    }

    /// Reports directories that are not searched. In a list they are no failure, because `find` prints them too.
    fn skip_directories(&mut self, directories: &[Named]) {
        const HINT: &str = "pass -r to include the files below it";
        let (listed, typed): (Vec<&Named>, Vec<&Named>) = directories.iter().partition(|named| named.listed);
        for directory in typed {
            self.report.fail(&directory.path, format!("is a directory: {HINT}"));
        }
        self.report.left_out += listed.len() as u64;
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
fn outermost(directories: Vec<Named>) -> Vec<PathBuf> {
    let mut by_real_path = BTreeMap::new();
    let mut tops = Vec::new();
    for Named { path, .. } in directories {
        match path.canonicalize() {
            Ok(real) => {
                by_real_path.entry(real).or_insert(path);
            }
            // Keep it: reading the directory will report the error.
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
            .map(|name| Named { path: dir.path().join(name), listed: true });
        assert_eq!(outermost(named.into()), ["a", "ab", "a/../c"].map(|name| dir.path().join(name)));
    }
}
