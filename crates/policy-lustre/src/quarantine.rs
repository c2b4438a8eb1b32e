//! Implements the port [`Quarantine`] in `.coordinatool-policy/quarantine`.
//!
//! A batch's record is split into the targets of the symbolic links `record.0`, `record.1` and so on. They
//! need no OST, so a purge works when the OSTs are full.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, OwnedFd};

use coordinatool_lustre::removal::{self, set_append_only};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::documents::MdtIndex;
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::ports::{Linking, Place, Quarantine, Result};
use coordinatool_policy_core::purge::batch::{self, QuarantineBatch};
use coordinatool_system::parallel;
use rustix::fs::{
    AtFlags, Dir, Mode, Uid, fchmod, fchown, fsync, linkat, mkdirat, renameat, symlinkat, unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::claim::STATE_DIRECTORY;
use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, unknown_format};
use crate::names::is_internal;
use crate::purge::names_in;

const QUARANTINE: &str = "quarantine";
/// The sticky bit does not restrict the owner of a directory (`mdd_is_sticky`), so a batch belongs to
/// `nobody`, who cannot enter the directories above it.
const BATCH_OWNER: u32 = 65534;
const RECORD_PREFIX: &str = "record.";
/// The target of a symbolic link must fit in one block of ldiskfs.
const RECORD_PART_BYTES: usize = 4000;

/// `path` is relative to the root.
pub(crate) fn place_of(path: Vec<u8>) -> Place {
    if !is_internal(&path) {
        return Place::Visible(path);
    }
    let path = String::from_utf8_lossy(&path);
    match path.split('/').collect::<Vec<_>>()[..] {
        [STATE_DIRECTORY, QUARANTINE, batch, _file] => {
            QuarantineBatch::parse(batch).map_or(Place::Internal, Place::InQuarantine)
        }
        _ => Place::Internal,
    }
}

impl Quarantine for Lustre {
    fn batches(&self) -> Result<Vec<QuarantineBatch>> {
        self.in_state_directory("list the quarantine", |state| {
            let Some(quarantine) = open_below(state, QUARANTINE).none_on_errno(Errno::NOENT)? else {
                return Ok(Vec::new());
            };
            let names = list(&quarantine)?;
            Ok(names.iter().filter_map(|name| QuarantineBatch::parse(name.to_str().ok()?)).collect())
        })
    }

    fn create_protected(&self, batch: &QuarantineBatch, mdt: MdtIndex, record: &str) -> Result<()> {
        let directory = self.in_state_directory("create a batch of the quarantine", |state| {
            mkdirat(state, QUARANTINE, Mode::RWXU).none_on_errno(Errno::EXIST)?;
            self.create_on(mdt, &open_below(state, QUARANTINE)?, &batch.to_string())
        })?;

        let result =
            self.protect_and_fill(&directory, record).or_cannot(|| format!("prepare the batch {batch}"));
        // A sweep removes the batch if this fails too.
        if result.is_err()
            && let Err(error) = self.unprotect(batch).and_then(|()| self.remove_if_empty(batch))
        {
            tracing::debug!("{error}");
        }
        result
    }

    fn unprotect(&self, batch: &QuarantineBatch) -> Result<()> {
        self.in_batch(batch, "clear the flags of", |directory| {
            set_append_only(directory, false)?;
            // The directory has just changed, so this commits everything that the MDT has done before.
            Ok(fsync(directory)?)
        })
    }

    fn rename(&self, batch: &QuarantineBatch, renamed: &QuarantineBatch) -> Result<()> {
        self.in_state_directory(&format!("rename the batch {batch}"), |state| {
            let quarantine = open_below(state, QUARANTINE)?;
            Ok(renameat(&quarantine, batch.to_string(), &quarantine, renamed.to_string())?)
        })
    }

    fn record(&self, batch: &QuarantineBatch) -> Result<Option<String>> {
        self.in_batch(batch, "read the record of", |directory| {
            let names = list(directory)?;
            if names.iter().all(is_part_of_record) {
                return Ok(None);
            }

            let mut record = Vec::new();
            for number in 0..names.iter().filter(|name| is_part_of_record(name)).count() {
                record.extend(DirectoryEntry::new(directory.as_fd(), record_part(number))?.link_target()?);
            }
            String::from_utf8(record).map(Some).map_err(|_| unknown_format("the record"))
        })
    }

    fn remove_if_empty(&self, batch: &QuarantineBatch) -> Result<()> {
        self.in_state_directory(&format!("remove the batch {batch}"), |state| {
            let quarantine = open_below(state, QUARANTINE)?;
            let directory = open_below(&quarantine, &batch.to_string())?;
            let names = list(&directory)?;
            if !names.iter().all(is_part_of_record) {
                return Ok(());
            }

            for name in names {
                unlinkat(&directory, name, AtFlags::empty())?;
            }
            Ok(unlinkat(&quarantine, batch.to_string(), AtFlags::REMOVEDIR)?)
        })
    }

    fn link(&self, batch: &QuarantineBatch, fids: &[Fid]) -> Vec<Result<Linking>> {
        let results = self.for_each_in_batch(batch, fids, "link", |fid, name| {
            let file = self.entry_by_fid(fid)?;
            match linkat(file.directory, &file.name, name.directory, &name.name, AtFlags::empty()) {
                Ok(()) => Ok(Linking::Linked),
                Err(Errno::NOENT | Errno::STALE) => Ok(Linking::Gone),
                Err(Errno::PERM) => Ok(Linking::Protected),
                Err(errno) => Err(errno.into()),
            }
        });
        match self.in_batch(batch, "sync", |directory| Ok(fsync(directory)?)) {
            Ok(()) => results,
            Err(error) => vec![Err(error); fids.len()],
        }
    }

    fn attributes(&self, batch: &QuarantineBatch, fids: &[Fid]) -> Vec<Result<Option<Attributes>>> {
        self.for_each_in_batch(batch, fids, "check", |fid, name| {
            match name.info().none_on_errno(Errno::NOENT)? {
                Some(info) if info.fid != fid => Err(io::Error::other("its name leads to another file")),
                info => Ok(info.map(|info| info.attributes)),
            }
        })
    }

    fn unlink(&self, batch: &QuarantineBatch, fid: Fid) -> Result<()> {
        self.in_batch(batch, &format!("take {fid} out of"), |directory| {
            unlinkat(directory, batch::file_name(fid), AtFlags::empty()).none_on_errno(Errno::NOENT).map(drop)
        })
    }

    fn batches_of(&self, fid: Fid) -> Result<Vec<QuarantineBatch>> {
        self.find_batches_of(fid).or_cannot(|| format!("look for {fid} in the quarantine"))
    }
}

impl Lustre {
    /// Creates a directory that is on `mdt` and has no stripes. The MDT of a file would not reliably see the
    /// flag of any other directory.
    fn create_on(&self, mdt: MdtIndex, quarantine: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
        let dir_entry = DirectoryEntry::new(quarantine.as_fd(), name)?;
        mkdirat(quarantine, name, Mode::RWXU)?;

        // The default layout of directories has decided, and is usually right. Running `lfs` takes longer.
        if !self.is_plain_directory_on(mdt, &dir_entry)? {
            unlinkat(quarantine, name, AtFlags::REMOVEDIR)?;
            let mkdir = ["mkdir", "-i", &mdt.0.to_string(), "-c", "1"].map(str::to_owned);
            self.run_lfs_at(&mkdir, &format!("{STATE_DIRECTORY}/{QUARANTINE}/{name}"))?;
            if !self.is_plain_directory_on(mdt, &dir_entry)? {
                unlinkat(quarantine, name, AtFlags::REMOVEDIR)?;
                return Err(io::Error::other(format!("Lustre has not placed it on {}", self.mdt_name(mdt))));
            }
        }
        dir_entry.open(DIRECTORY_FLAGS)
    }

    fn is_plain_directory_on(&self, mdt: MdtIndex, directory: &DirectoryEntry<'_>) -> io::Result<bool> {
        let stripes = directory.xattr(c"trusted.lmv").none_on_errno(Errno::OPNOTSUPP)?.flatten();
        Ok(stripes.is_none() && self.mount.mdt_of(directory.info()?.fid)? == mdt.0)
    }

    fn protect_and_fill(&self, directory: &OwnedFd, record: &str) -> io::Result<()> {
        fchmod(directory, Mode::RWXU | Mode::SVTX)?;
        if geteuid().is_root() {
            fchown(directory, Some(Uid::from_raw_unchecked(BATCH_OWNER)), None)?;
        }
        set_append_only(directory, true)?;
        for (number, part) in record.as_bytes().chunks(RECORD_PART_BYTES).enumerate() {
            symlinkat(part, directory, record_part(number))?;
        }

        // Users' files would be deleted at once if the MDT ignored the flag, so test it on the record.
        let first_part = DirectoryEntry::new(directory.as_fd(), record_part(0))?.info()?.fid;
        match removal::remove(&self.mount, &[first_part])?.pop() {
            Some(Err(Errno::PERM)) => Ok(()),
            Some(Err(errno)) => Err(errno.into()),
            _ => Err(io::Error::other("the MDT removes names from an append-only directory")),
        }
    }

    fn find_batches_of(&self, fid: Fid) -> io::Result<Vec<QuarantineBatch>> {
        let mut batches = Vec::new();
        for link in 0..self.info(fid)?.map_or(0, |info| info.attributes.links) {
            let path = self.path(fid, link).none_on_errno(Errno::NOENT)?.flatten();
            if let Some(Place::InQuarantine(batch)) = path.map(place_of) {
                batches.push(batch);
            }
        }
        Ok(batches)
    }

    fn in_batch<T>(
        &self,
        batch: &QuarantineBatch,
        verb: &str,
        work: impl FnOnce(&OwnedFd) -> io::Result<T>,
    ) -> Result<T> {
        self.in_state_directory(&format!("{verb} the batch {batch}"), |state| {
            work(&open_below(&open_below(state, QUARANTINE)?, &batch.to_string())?)
        })
    }

    /// Calls `work` in parallel with each file and its name in the batch.
    fn for_each_in_batch<T: Send + Clone>(
        &self,
        batch: &QuarantineBatch,
        fids: &[Fid],
        verb: &str,
        work: impl Fn(Fid, &DirectoryEntry<'_>) -> io::Result<T> + Sync,
    ) -> Vec<Result<T>> {
        let results = self.in_batch(batch, "open", |directory| {
            Ok(parallel::map(self.threads, fids, |&fid| {
                DirectoryEntry::new(directory.as_fd(), batch::file_name(fid))
                    .and_then(|name| work(fid, &name))
                    .or_cannot(|| format!("{verb} {fid} in the batch {batch}"))
            }))
        });
        results.unwrap_or_else(|error| vec![Err(error); fids.len()])
    }
}

pub(crate) fn open_below(directory: &OwnedFd, name: &str) -> io::Result<OwnedFd> {
    DirectoryEntry::new(directory.as_fd(), name)?.open(DIRECTORY_FLAGS)
}

pub(crate) fn list(directory: &OwnedFd) -> io::Result<Vec<CString>> {
    names_in(Dir::read_from(directory)?).collect()
}

fn record_part(number: usize) -> String {
    format!("{RECORD_PREFIX}{number}")
}

fn is_part_of_record(name: &CString) -> bool {
    name.as_bytes().starts_with(RECORD_PREFIX.as_bytes())
}
