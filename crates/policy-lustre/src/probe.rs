//! Tests the changelog of an MDT. A client can read neither the changelog's users nor its mask, so the probe
//! changes some files on that MDT, and looks for their records.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::time::{Duration, Instant};

use coordinatool_lustre::attributes;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::probe::{ChangelogFault, MissingRecords};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::ports::{Changelog, Error, Result};
use rustix::fs::{AtFlags, Mode, fchmod, linkat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;

use crate::claim::STATE_DIRECTORY;
use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::IoResultExt;
use crate::formats::changelog::{PROBED_TYPES, split_header};
use crate::rebuild::create_file;

/// The engine can clear the records before the probe has read them, so a type is missing only if no attempt
/// finds it.
const ATTEMPTS: usize = 3;
/// The probe gives up on a changelog with more unread records than it can read in this time.
const MAX_READ_TIME: Duration = Duration::from_secs(20);

const FILE: &str = "file";
const HARD_LINK: &str = "link";
const RENAMED_LINK: &str = "renamed";
const SYMBOLIC_LINK: &str = "symlink";
const SUBDIRECTORY: &str = "directory";

/// Who runs a probe. Each prober has its own directory, so that their probes can overlap.
#[derive(Debug, Clone, Copy)]
pub enum Prober {
    Engine,
    FirstRead,
    Command,
}

impl Prober {
    fn directory_name(self, mdt: MdtIndex) -> String {
        let owner = match self {
            Self::Engine => "engine",
            Self::FirstRead => "first-read",
            Self::Command => "command",
        };
        format!("probe-MDT{:04x}-{owner}", mdt.0)
    }
}

impl Lustre {
    /// Returns `None` if the changelog has all records of the probe. The search for them starts at the index
    /// `from`.
    pub fn probe_changelog(
        &self,
        mdt: MdtIndex,
        mut from: u64,
        prober: Prober,
    ) -> Result<Option<ChangelogFault>> {
        let mut found_types = BTreeSet::new();
        for _ in 0..ATTEMPTS {
            let files = self.cause_records(mdt, prober)?;
            // An MDT that has lost records reuses their indexes, so an empty result restarts the search at
            // zero.
            from = self.find_records(mdt, from, &files, &mut found_types)?.unwrap_or(0);
            if missing_types(&found_types).is_empty() {
                return Ok(None);
            }
        }

        let missing = if found_types.is_empty() {
            MissingRecords::All
        } else {
            MissingRecords::Types(missing_types(&found_types))
        };
        Ok(Some(ChangelogFault { mdt: self.mdt_name(mdt), missing }))
    }

    /// Causes a record of each of the `PROBED_TYPES`, and returns the files that they name.
    pub fn cause_records(&self, mdt: MdtIndex, prober: Prober) -> Result<Vec<Fid>> {
        let name = prober.directory_name(mdt);
        self.in_state_directory(&format!("test the changelog of {}", self.mdt_name(mdt)), |parent| {
            // An interrupted probe leaves its files behind.
            remove_files(parent, &name)?;
            let files = self.create_test_files(mdt, parent, &name);
            let removal = remove_files(parent, &name);
            files.and_then(|files| removal.map(|()| files))
        })
    }

    /// Creates the directory `name` on `mdt`, and creates, changes, links and renames files in it. Returns
    /// the FIDs whose records the probe must look for. `parent` is the engine's state directory. The caller
    /// deletes the files, which causes the remaining types of records.
    fn create_test_files(&self, mdt: MdtIndex, parent: &OwnedFd, name: &str) -> io::Result<Vec<Fid>> {
        // An MDT logs the changes of its own directories. The subdirectory has the same MDT as its parent, so
        // it is certain that this MDT logs its creation and its removal.
        // `-i` chooses the MDT, and `-c 1` prevents striping.
        let mkdir = ["mkdir", "-i", &mdt.0.to_string(), "-c", "1"].map(str::to_owned);
        self.run_lfs_at(&mkdir, &format!("{STATE_DIRECTORY}/{name}"))?;
        self.run_lfs_at(&mkdir, &format!("{STATE_DIRECTORY}/{name}/{SUBDIRECTORY}"))?;
        let directory = DirectoryEntry::new(parent.as_fd(), name)?.open(DIRECTORY_FLAGS)?;

        // The file gets no layout, so it needs no OST. These calls cause the records CREAT, SATTR, HSM and
        // CLOSE.
        let file = create_file(&DirectoryEntry::new(directory.as_fd(), FILE)?)?;
        let fid = fid_at(&directory, FILE)?;
        fchmod(&file, Mode::RUSR)?;
        attributes::mark_no_archive(&file)?;
        drop(file);

        // These cause HLINK, RENME and SLINK. Looking each new name up makes the MDT confirm it.
        linkat(&directory, FILE, &directory, HARD_LINK, AtFlags::empty())?;
        fid_at(&directory, HARD_LINK)?;
        renameat(&directory, HARD_LINK, &directory, RENAMED_LINK)?;
        fid_at(&directory, RENAMED_LINK)?;
        symlinkat(FILE, &directory, SYMBOLIC_LINK)?;

        let files = vec![fid, fid_at(&directory, SYMBOLIC_LINK)?, fid_at(&directory, SUBDIRECTORY)?];
        // The files must be on this MDT. Otherwise their records would be in another changelog, and this
        // changelog would seem to lack them.
        for fid in &files {
            if self.mount.mdt_of(*fid)? != mdt.0 {
                return Err(io::Error::other("Lustre has placed the test files on another MDT"));
            }
        }
        Ok(files)
    }

    /// Reads the changelog from the index `from`, and adds the types of the records of `test_files` to
    /// `found_types`. Stops at the end of the log, or as soon as `found_types` has all probed types. Returns
    /// the index of the last record read, or `None` if there was none. Fails after `MAX_READ_TIME`.
    fn find_records(
        &self,
        mdt: MdtIndex,
        from: u64,
        test_files: &[Fid],
        found_types: &mut BTreeSet<u32>,
    ) -> Result<Option<u64>> {
        let started = Instant::now();
        let mut changelog = self.changelog(mdt);
        changelog.open(from)?;

        let mut last_index = None;
        while started.elapsed() < MAX_READ_TIME {
            let records = changelog.read_with(split_header)?;
            // An empty read is the end of the log.
            let Some(last) = records.last() else { return Ok(last_index) };
            last_index = Some(last.index);
            found_types.extend(
                records.iter().filter(|record| test_files.contains(&record.file)).map(|record| record.kind),
            );

            // Stop early, because the log of a busy MDT has no end.
            if missing_types(found_types).is_empty() {
                return Ok(last_index);
            }
        }
        let mdt = self.mdt_name(mdt);
        Err(Error::Lustre(format!("cannot test the changelog of {mdt}: it has too many unread records")))
    }
}

fn missing_types(found_types: &BTreeSet<u32>) -> Vec<String> {
    let missing = PROBED_TYPES.iter().filter(|(kind, _)| !found_types.contains(kind));
    missing.map(|(_, name)| (*name).to_owned()).collect()
}

fn fid_at(directory: &OwnedFd, name: &str) -> io::Result<Fid> {
    Ok(DirectoryEntry::new(directory.as_fd(), name)?.info()?.fid)
}

fn remove_files(parent: &OwnedFd, name: &str) -> io::Result<()> {
    let Some(directory) =
        DirectoryEntry::new(parent.as_fd(), name)?.open(DIRECTORY_FLAGS).none_on_errno(Errno::NOENT)?
    else {
        return Ok(());
    };
    for file in [HARD_LINK, RENAMED_LINK, FILE, SYMBOLIC_LINK] {
        unlinkat(&directory, file, AtFlags::empty()).none_on_errno(Errno::NOENT)?;
    }
    unlinkat(&directory, SUBDIRECTORY, AtFlags::REMOVEDIR).none_on_errno(Errno::NOENT)?;
    Ok(unlinkat(parent, name, AtFlags::REMOVEDIR)?)
}
