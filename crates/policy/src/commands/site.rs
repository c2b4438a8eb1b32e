//! The policy file, the file system and the index, as a command opens them.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};

use coordinatool_cli_common::text::shown;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::{Config, DEFAULT_PATH, PATH_ENV};
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents::{self, Controls, IndexerState, Mode, RuleState};
use coordinatool_policy_core::file::{Details, Row};
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{self, FileSystem, Index, Lookup, Position};
use coordinatool_policy_core::time::Timestamp;
use coordinatool_policy_index::Database;
use coordinatool_policy_lustre::Lustre;
use coordinatool_system::clock::Clock;

use super::output::FilePath;
use super::{Exit, Result};
use crate::setup;

pub(super) struct Site {
    pub config: Config,
    pub lustre: Lustre,
    pub index: Database,
    /// The start of the command.
    pub now: Timestamp,
}

pub(super) fn policy_path(given: Option<&Path>) -> PathBuf {
    given
        .map_or_else(|| std::env::var_os(PATH_ENV).map_or(DEFAULT_PATH.into(), PathBuf::from), Path::to_owned)
}

pub(super) fn load_policy(given: Option<&Path>) -> Result<Config> {
    setup::load(&policy_path(given)).map_err(|error| Exit::InvalidPolicy.because(error))
}

pub(super) fn load_settings(given: Option<&Path>) -> Result<Config> {
    setup::load_without_rules(&policy_path(given)).map_err(|error| Exit::InvalidPolicy.because(error))
}

impl Site {
    /// Fails if the index belongs to another file system.
    pub(super) fn open(policy: Option<&Path>) -> Result<Self> {
        Self::with_config(load_policy(policy)?)
    }

    /// For the commands that do not use the rules, and must work whatever is wrong with them.
    pub(super) fn open_ignoring_rules(policy: Option<&Path>) -> Result<Self> {
        Self::with_config(load_settings(policy)?)
    }

    pub(super) fn with_config(config: Config) -> Result<Self> {
        let lustre = setup::open_lustre(&config)?;
        let index = setup::open_index(&config, &lustre)?;
        Ok(Self { config, lustre, index, now: Clock::new().now().into() })
    }

    /// Converts an argument, which need not exist, to a path relative to the root of the file system.
    pub(super) fn relative(&self, path: &Path) -> Result<Vec<u8>> {
        relative_to(&self.config.mount, path)
            .map_err(|cause| Exit::Usage.because(format!("cannot use {}: {cause}", shown(path))))
    }

    pub(super) fn absolute(&self, path: &[u8]) -> FilePath {
        let mount = &self.config.mount;
        FilePath(if path.is_empty() { mount.clone() } else { mount.join(OsStr::from_bytes(path)) })
    }

    /// Names a file whose path is unknown by its FID.
    pub(super) fn path_or_fid(&self, path: Option<&[u8]>, fid: Fid) -> FilePath {
        path.map_or_else(|| FilePath(fid.to_string().into()), |path| self.absolute(path))
    }

    pub(super) fn indexer(&self) -> ports::Result<IndexerState> {
        documents::load(&self.index, IndexerState::KEY)
    }

    /// Returns `None` if the engine has not loaded this definition of the rule.
    pub(super) fn rule_state(&self, rule: &Rule) -> ports::Result<Option<RuleState>> {
        let state: RuleState = documents::load(&self.index, &RuleState::key(&rule.name))?;
        Ok(if state.definition == self.config.policy.definition(rule) { Some(state) } else { None })
    }

    pub(super) fn mode(&self, rule: &Rule) -> ports::Result<Mode> {
        Ok(documents::load::<Controls>(&self.index, Controls::KEY)?.mode(&self.config.policy, rule))
    }

    pub(super) fn inspect(&self, fid: Fid, xattrs: &[String]) -> ports::Result<Lookup<Details>> {
        let result = self.lustre.inspect(&[fid], xattrs).pop();
        result.unwrap_or_else(|| Err(ports::Error::Lustre(format!("cannot inspect {fid}"))))
    }

    /// Passes all rows to `each`, in pages.
    pub(super) fn each_page(&self, mut each: impl FnMut(&[Row]) -> Result<()>) -> Result<()> {
        let mut page = Vec::new();
        self.index.rows_after(Fid::default(), &mut page)?;
        while let Some(last) = page.last().map(|row| row.entry.fid) {
            each(&page)?;
            self.index.rows_after(last, &mut page)?;
        }
        Ok(())
    }

    /// Returns the deleted files at or below `path`, ordered by path.
    pub(super) fn deleted_below(&self, path: &[u8]) -> impl Iterator<Item = ports::Result<Deleted>> {
        deleted_files(move |last| self.index.deleted_below(path, last))
    }

    /// Returns all deleted files, including those whose path is unknown.
    pub(super) fn all_deleted(&self) -> impl Iterator<Item = ports::Result<Deleted>> {
        deleted_files(|last| self.index.deleted_after(last.map(|file| file.fid).unwrap_or_default()))
    }

    /// Returns the file that was deleted last at exactly this path.
    pub(super) fn deleted_at(&self, path: &[u8]) -> ports::Result<Option<Deleted>> {
        let mut newest: Option<Deleted> = None;
        for file in self.deleted_below(path) {
            let file = file?;
            if file.path.as_deref() != Some(path) {
                break;
            }
            newest = newest.into_iter().chain([file]).max_by_key(recency);
        }
        Ok(newest)
    }
}

/// Orders the deleted versions of a path. One whose undelete was interrupted comes last, so that it is
/// completed.
pub(super) fn recency(file: &Deleted) -> impl Ord + use<> {
    let is_interrupted = matches!(file.copy, CopyState::Undeleting(_));
    (
        is_interrupted,
        file.time,
        file.logged.map(Position::order),
        file.attributes.ctime,
        Reverse(file.fid.ver),
        file.fid,
    )
}

/// Joins the pages of a listing, without the files that exist under another FID.
fn deleted_files(
    page_after: impl Fn(Option<&Deleted>) -> ports::Result<Vec<Deleted>>,
) -> impl Iterator<Item = ports::Result<Deleted>> {
    let first = page_after(None);
    std::iter::successors(Some(first), move |page| Some(page_after(Some(page.as_ref().ok()?.last()?))))
        .flat_map(|page| match page {
            Ok(files) => files.into_iter().map(Ok).collect(),
            Err(error) => vec![Err(error)],
        })
        .filter(|file| {
            !matches!(file, Ok(Deleted { copy: CopyState::Migrated(_) | CopyState::Undeleted(_), .. }))
        })
}

pub(super) fn is_at_or_below(path: &[u8], directory: &[u8]) -> bool {
    directory.is_empty() || matches!(path.strip_prefix(directory), Some([] | [b'/', ..]))
}

/// Returns the part of `path` below `directory`, which must contain it.
pub(super) fn below<'a>(path: &'a [u8], directory: &[u8]) -> &'a [u8] {
    let rest = path.strip_prefix(directory).unwrap_or(path);
    rest.strip_prefix(b"/").unwrap_or(rest)
}

/// Like `find`, this follows a symbolic link in the file system only if a slash comes after its name.
fn relative_to(mount: &Path, path: &Path) -> coordinatool_base::error::Result<Vec<u8>> {
    let root = mount.canonicalize()?;
    let absolute = std::path::absolute(path).map_err(|error| format!("{error}; give an absolute path"))?;

    // A link outside the file system is followed in any case, because it can lead into the file system.
    let kept_names = if path.as_os_str().as_bytes().ends_with(b"/") { 0 } else { 1 };
    resolve_below(&root, &absolute, kept_names)
        .or_else(|| resolve_below(&root, &absolute, 0))
        .ok_or_else(|| format!("it is not below {}, the `mount` of the policy file", shown(mount)).into())
}

/// Follows the links in the part of `absolute` that exists, except in its last `kept_names` names. Returns
/// `None` if the result is not below `root`.
fn resolve_below(root: &Path, absolute: &Path, kept_names: usize) -> Option<Vec<u8>> {
    let mut ancestors = absolute.ancestors().skip(kept_names);
    let (existing, mut resolved) =
        ancestors.find_map(|ancestor| Some((ancestor, ancestor.canonicalize().ok()?)))?;

    for component in absolute.strip_prefix(existing).ok()?.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
        }
    }
    Some(resolved.strip_prefix(root).ok()?.as_os_str().as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn arguments_become_paths_in_the_file_system() {
        let temporary = tempfile::tempdir().unwrap();
        let top = temporary.path();
        std::fs::create_dir_all(top.join("mnt/dir")).unwrap();
        symlink("mnt", top.join("alias")).unwrap();
        symlink("dir", top.join("mnt/link")).unwrap();
        for (argument, expected) in [
            ("mnt", Some("")),
            ("alias", Some("")),
            ("alias/dir/..", Some("")),
            ("mnt/link", Some("link")),
            ("mnt/link/", Some("dir")),
            ("mnt/link//gone/./a/../b/", Some("dir/gone/b")),
            ("mnt/gone/../..", None),
            ("mnt2", None),
        ] {
            let relative = relative_to(&top.join("mnt"), &top.join(argument)).ok();
            assert_eq!(relative.as_deref(), expected.map(str::as_bytes), "{argument}");
        }
    }
}
