//! The policy file, the file system and the index, as a command opens them.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use coordinatool_cli_common::search_arguments::relative_to;
use coordinatool_cli_common::text::shown;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::rule::{Mode, RuleState};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::config::{Config, DEFAULT_PATH, PATH_ENV};
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::documents;
use coordinatool_policy_core::documents::{Controls, IndexerState};
use coordinatool_policy_core::file::{Details, Row};
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{
    self, Changelog, ChangelogPositions, FileSystem, Index, Lookup, Position,
};
use coordinatool_policy_index::Database;
use coordinatool_policy_lustre::Lustre;
use coordinatool_system::clock::Clock;

use super::output::FilePath;
use super::user::Requester;
use super::{Exit, Result};
use crate::setup;

pub(super) struct Site {
    pub config: Config,
    pub lustre: Lustre,
    pub index: Database,
    /// The start of the command.
    pub now: Timestamp,
    /// The ordinary user for whom the command runs. `None` for an administrator.
    pub requester: Option<Requester>,
}

impl ChangelogPositions for Site {
    fn mdts(&self) -> ports::Result<Vec<MdtIndex>> {
        crate::setup::mdts_with_changelogs(&self.config, &self.lustre)
    }

    fn first_position(&self, mdt: MdtIndex, from: u64) -> ports::Result<Option<Position>> {
        let mut changelog = self.lustre.changelog(mdt);
        changelog.open(from)?;
        Ok(changelog.read()?.first().map(|record| record.position))
    }
}

pub(super) fn policy_path(given: Option<&Path>) -> PathBuf {
    given
        .map_or_else(|| std::env::var_os(PATH_ENV).map_or(DEFAULT_PATH.into(), PathBuf::from), Path::to_owned)
}

pub(super) fn load_policy(given: Option<&Path>) -> Result<Config> {
    load_with(given, setup::load)
}

pub(super) fn load_settings(given: Option<&Path>) -> Result<Config> {
    load_with(given, setup::load_without_rules)
}

fn load_with(
    given: Option<&Path>,
    load: fn(&Path) -> coordinatool_base::error::Result<Config>,
) -> Result<Config> {
    let path = policy_path(given);
    load(&path).map_err(|error| {
        // A management node has this program only to control the engine on another host.
        if given.is_none() && path.try_exists().is_ok_and(|exists| !exists) {
            return Exit::InvalidPolicy
                .because(format!("{error}; run this command on the policy engine's host"));
        }
        Exit::InvalidPolicy.because(error)
    })
}

impl Site {
    /// Fails if the index belongs to another file system.
    pub(super) fn open(policy: Option<&Path>) -> Result<Self> {
        Self::with_config(load_policy(policy)?)
    }

    /// Opens the site without reading the rules, for commands that must work even if the rules are invalid.
    pub(super) fn open_ignoring_rules(policy: Option<&Path>) -> Result<Self> {
        Self::with_config(load_settings(policy)?)
    }

    pub(super) fn with_config(config: Config) -> Result<Self> {
        let lustre = setup::open_lustre(&config)?;
        let index = setup::open_index(&config, &lustre)?;
        Ok(Self { config, lustre, index, now: Clock::new().now().into(), requester: None })
    }

    /// Converts an argument, which need not exist, to a path relative to the root of the file system.
    pub(super) fn relative(&self, path: &Path) -> Result<Vec<u8>> {
        if let Some(requester) = &self.requester {
            return requester.relative(path);
        }

        let mount = &self.config.mount;
        let cause = match relative_to(mount, path) {
            Ok(Some(relative)) => return Ok(relative),
            Ok(None) => format!("it is not below {}, the `mount` of the policy file", shown(mount)),
            Err(error) => error.to_string(),
        };
        Err(Exit::Usage.because(format!("cannot use {}: {cause}", shown(path))))
    }

    /// Returns the mount point on the host on which the command was typed.
    pub(super) fn shown_mount(&self) -> &Path {
        self.requester.as_ref().map_or(&self.config.mount, |requester| &requester.mount)
    }

    pub(super) fn absolute(&self, path: &[u8]) -> FilePath {
        let mount = self.shown_mount();
        FilePath(if path.is_empty() { mount.to_owned() } else { mount.join(OsStr::from_bytes(path)) })
    }

    /// Returns the absolute path of a file, or its FID if the path is unknown.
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

/// Returns the key that orders the deleted versions of a path, oldest first. A version whose undelete was
/// interrupted sorts as the newest, so that the next undelete completes it.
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
        .filter(|file| !file.as_ref().is_ok_and(exists_under_another_fid))
}

pub(super) fn exists_under_another_fid(file: &Deleted) -> bool {
    matches!(file.copy, CopyState::Migrated(_) | CopyState::Undeleted(_))
}

/// Returns the part of `path` below `directory`, which must contain it.
pub(super) fn below<'a>(path: &'a [u8], directory: &[u8]) -> &'a [u8] {
    let rest = path.strip_prefix(directory).unwrap_or(path);
    rest.strip_prefix(b"/").unwrap_or(rest)
}
