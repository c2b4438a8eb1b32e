//! The files of the published purge lists: `.coordinatool-purge/RULE/UID` in the root of the file system.
//!
//! Only root can change these directories, so no user can replace a list or put a link in its place. A list
//! belongs to its owner, and nobody else can read it.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

use coordinatool_lustre::guard::open_trusted_directory;
use coordinatool_policy_core::ports::{Draft, PublishedLists, Result};
use coordinatool_system::random;
use rustix::fs::{
    AtFlags, Mode, OFlags, Uid, fchmod, fchown, fsync, linkat, mkdirat, openat, renameat, statat, symlinkat,
    unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::client::Lustre;
use crate::errors::IoResultExt;
use crate::quarantine::{list, open_below};

pub(crate) const LIST_DIRECTORY: &str = ".coordinatool-purge";
const DRAFT_PREFIX: &str = ".draft-";
const MARKER_PREFIX: &str = ".marker-";
const TOP_MODE: Mode = Mode::from_bits_retain(0o755);
/// The mode of a rule's directory. Users cannot list it, so they cannot see who else has a list.
const RULE_MODE: Mode = Mode::from_bits_retain(0o711);

#[derive(Debug, Clone, Copy)]
pub struct ListFiles<'a>(pub &'a Lustre);

impl ListFiles<'_> {
    pub fn path(&self, rule: &str, owner: u32) -> PathBuf {
        Self::path_below(self.0.mount_point(), rule, owner)
    }

    /// Returns the path of a list on a client that has the file system at `mount_point`.
    pub fn path_below(mount_point: &Path, rule: &str, owner: u32) -> PathBuf {
        mount_point.join(LIST_DIRECTORY).join(rule).join(owner.to_string())
    }

    pub fn rules(&self) -> Result<Vec<String>> {
        let names = self.open_top().and_then(|top| top.map_or(Ok(Vec::new()), |top| list(&top)));
        let names =
            names.or_cannot(|| format!("list {}", self.0.mount_point().join(LIST_DIRECTORY).display()))?;
        Ok(names.into_iter().filter_map(|name| name.into_string().ok()).collect())
    }

    pub fn withdraw(&self, rule: &str) -> Result<()> {
        let result = self.open_top().and_then(|top| {
            let Some(top) = top else { return Ok(()) };
            let directory = open_below(&top, rule)?;
            for name in list(&directory)? {
                unlinkat(&directory, name, AtFlags::empty())?;
            }
            Ok(unlinkat(&top, rule, AtFlags::REMOVEDIR)?)
        });
        result.or_cannot(|| format!("delete {}", self.describe(rule)))
    }

    pub fn discard_drafts(&self, rule: &str) -> Result<PublishedLists> {
        let mut lists = PublishedLists::default();
        let result = self.open_top().and_then(|top| {
            let Some(top) = top else { return Ok(()) };
            let Some(directory) = open_below(&top, rule).none_on_errno(Errno::NOENT)? else { return Ok(()) };
            for name in list(&directory)? {
                let Ok(name) = name.to_str() else { continue };
                if name.starts_with(DRAFT_PREFIX) {
                    unlinkat(&directory, name, AtFlags::empty()).none_on_errno(Errno::NOENT)?;
                }
                lists.owners.extend(name.parse::<u32>().ok());
                lists
                    .markers
                    .extend(name.strip_prefix(MARKER_PREFIX).and_then(|text| text.parse::<u64>().ok()));
            }
            Ok(())
        });
        result.or_cannot(|| format!("read {}", self.describe(rule)))?;
        Ok(lists)
    }

    pub fn add_marker(&self, rule: &str, marker: u64) -> Result<()> {
        let result = self.open_for_writing(rule).and_then(|directory| {
            // A marker is only a name, without content. It is a symbolic link, which needs no OST. Further
            // markers are hard links to an earlier one, and so need no inode.
            let names = list(&directory)?;
            let name = marker_name(marker);
            let earlier = names.iter().find(|name| name.as_bytes().starts_with(MARKER_PREFIX.as_bytes()));
            let added = self.0.with_reserve(|| match earlier {
                Some(earlier) => linkat(&directory, earlier, &directory, &name, AtFlags::empty()),
                None => symlinkat(".", &directory, &name),
            });
            added.none_on_errno(Errno::EXIST)?;
            Ok(fsync(directory)?)
        });
        result.or_cannot(|| format!("update {}", self.describe(rule)))
    }

    pub fn remove_marker(&self, rule: &str, marker: u64) -> Result<()> {
        let result = self.open_for_writing(rule).and_then(|directory| {
            unlinkat(directory, marker_name(marker), AtFlags::empty()).none_on_errno(Errno::NOENT).map(drop)
        });
        result.or_cannot(|| format!("update {}", self.describe(rule)))
    }

    pub fn create_draft(&self, draft: &Draft, text: &str) -> Result<()> {
        self.write_list(draft, |directory| {
            let mut file = self.0.with_reserve(|| {
                // An attempt that has failed for lack of space can have left an empty file.
                unlinkat(directory, draft_name(draft), AtFlags::empty()).none_on_errno(Errno::NOENT)?;
                open_draft(directory, draft, OFlags::CREATE | OFlags::EXCL)
            })?;
            file.write_all(text.as_bytes())
        })
    }

    pub fn append(&self, draft: &Draft, text: &str) -> Result<()> {
        self.write_list(draft, |directory| {
            open_draft(directory, draft, OFlags::APPEND)?.write_all(text.as_bytes())
        })
    }

    pub fn publish(&self, draft: &Draft) -> Result<()> {
        self.write_list(draft, |directory| {
            // Set the owner last, because the owner's quota may be used up.
            let file = open_draft(directory, draft, OFlags::APPEND)?;
            file.sync_all()?;
            self.0.with_reserve(|| fchmod(&file, Mode::RUSR))?;
            self.0.with_reserve(|| fchown(&file, Some(Uid::from_raw_unchecked(draft.owner)), None))?;

            self.0.with_reserve(|| {
                renameat(directory, draft_name(draft), directory, draft.owner.to_string())
            })?;
            Ok(fsync(directory)?)
        })
    }

    /// Returns `None` before the first list.
    fn open_top(&self) -> io::Result<Option<OwnedFd>> {
        if !self.owner_of_top()?.is_some_and(is_trusted) {
            return Ok(None);
        }
        open_trusted_directory(&self.0.mount, LIST_DIRECTORY, TOP_MODE).map(Some)
    }

    fn owner_of_top(&self) -> io::Result<Option<u32>> {
        let stat = statat(self.0.mount.root(), LIST_DIRECTORY, AtFlags::SYMLINK_NOFOLLOW);
        Ok(stat.none_on_errno(Errno::NOENT)?.map(|stat| stat.st_uid))
    }

    /// Opens the rule's directory, and creates it if necessary.
    fn open_for_writing(&self, rule: &str) -> io::Result<OwnedFd> {
        // If users can write to the root of the file system, a user may already have created
        // `LIST_DIRECTORY`.
        let mount = &self.0.mount;
        if let Some(owner) = self.owner_of_top()?.filter(|owner| !is_trusted(*owner)) {
            let new_name = format!("{LIST_DIRECTORY}.{:016x}", random()?);
            renameat(mount.root(), LIST_DIRECTORY, mount.root(), &new_name)?;
            tracing::warn!("renamed {LIST_DIRECTORY} to {new_name}, because it belongs to the user {owner}");
        }

        let top = self.0.with_reserve(|| open_trusted_directory(mount, LIST_DIRECTORY, TOP_MODE))?;
        if statat(&top, rule, AtFlags::SYMLINK_NOFOLLOW).none_on_errno(Errno::NOENT)?.is_none() {
            self.0.with_reserve(|| mkdirat(&top, rule, RULE_MODE))?;
        }

        // The umask, or an administrator, may have set modes that keep users from reaching their lists.
        let directory = open_below(&top, rule)?;
        ensure_mode(&top, TOP_MODE)?;
        ensure_mode(&directory, RULE_MODE)?;
        Ok(directory)
    }

    /// Calls `work` with the rule's directory.
    fn write_list(&self, draft: &Draft, work: impl FnOnce(&OwnedFd) -> io::Result<()>) -> Result<()> {
        let result = self.open_for_writing(&draft.rule).and_then(|directory| work(&directory));
        result.or_cannot(|| format!("write {}", self.path(&draft.rule, draft.owner).display()))
    }

    fn describe(&self, rule: &str) -> String {
        self.0.mount_point().join(LIST_DIRECTORY).join(rule).display().to_string()
    }
}

fn ensure_mode(directory: &OwnedFd, mode: Mode) -> io::Result<()> {
    if Mode::from_raw_mode(rustix::fs::fstat(directory)?.st_mode) != mode {
        fchmod(directory, mode)?;
    }
    Ok(())
}

fn is_trusted(owner: u32) -> bool {
    owner == 0 || owner == geteuid().as_raw()
}

fn marker_name(marker: u64) -> String {
    format!("{MARKER_PREFIX}{marker}")
}

fn draft_name(draft: &Draft) -> String {
    format!("{DRAFT_PREFIX}{:016x}", draft.id)
}

fn open_draft(directory: &OwnedFd, draft: &Draft, flags: OFlags) -> io::Result<File> {
    let flags = flags | OFlags::WRONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    Ok(openat(directory, draft_name(draft), flags, Mode::RUSR | Mode::WUSR)?.into())
}
