//! Keeps a file system from using the destination of another one.
//!
//! The *owner* of a destination is the file system whose id is stored in it.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::hand_over::handed_over;
use crate::{
    Adopt, CopyInfo, CopyState, Destination, Error, Expected, Fid, FileSystem, FileSystemId, LivingFile,
    Result, StoredId,
};

/// How many copies one search compares with their files.
const MAX_SAMPLED_COPIES: usize = 10_000;
const SAMPLE_PAGE_SIZE: usize = 100;

/// Whether to record this file system as the owner of a destination that has no owner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordOwner {
    /// Record no owner. The caller only reads, and reading needs no owner.
    Never,
    IfCopiesMatch,
    /// Record the owner without checking the copies in the destination, because an administrator has
    /// requested it.
    Always,
}

/// Remembers that a destination belongs to the file system.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    is_verified: AtomicBool,
    /// Whether the last verification found the mark of a hand-over. A mover repeats the verification with
    /// each probe.
    is_handed_over: AtomicBool,
    /// Where the last search for a copy of an existing file has stopped.
    last_searched: Mutex<Option<Fid>>,
}

impl Ownership {
    pub(crate) fn verified() -> Self {
        Self { is_verified: AtomicBool::new(true), ..Self::default() }
    }

    pub(crate) fn is_handed_over(&self) -> bool {
        self.is_handed_over.load(Ordering::Relaxed)
    }

    /// Like [`Self::verify`], but skips the verification if the last one succeeded. Unless `when` is `Never`,
    /// this also fails if the destination is known to be handed over.
    pub(crate) fn require(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        when: RecordOwner,
    ) -> Result<()> {
        let only_reads = when == RecordOwner::Never;
        if !self.is_verified.load(Ordering::Relaxed) {
            destination.probe(if only_reads { Adopt::Never } else { Adopt::IfItHoldsCopies })?;
            self.verify(destination, files, when)?;
        }

        if !only_reads && self.is_handed_over.load(Ordering::Relaxed) {
            return Err(handed_over(destination));
        }
        Ok(())
    }

    /// Fails if an available destination belongs to another file system.
    pub(crate) fn verify(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        when: RecordOwner,
    ) -> Result<()> {
        let owner = destination.owner()?;
        let is_handed_over = destination.is_handed_over()?;
        self.is_handed_over.store(is_handed_over, Ordering::Relaxed);
        if is_handed_over && when == RecordOwner::Always {
            return Err(handed_over(destination));
        }

        let result = match (owner, files.id()?) {
            (Some(owner), StoredId::Known(id)) => check_same_owner(destination, owner, id),
            (Some(owner), StoredId::Missing | StoredId::Copied) => {
                self.take_id_from(destination, files, owner)
            }
            (None, _) | (_, StoredId::Hidden) if when == RecordOwner::Never => return Ok(()),
            (Some(_), StoredId::Hidden) => Err(Error::Unavailable(format!(
                "cannot check that the archive {} belongs to this file system, because this user may not \
                 read the file system's id; run as root",
                destination.name()
            ))),
            // The caller has no permission to read the file system's id. So the caller is not root, and
            // cannot record an owner.
            (None, StoredId::Hidden) => Ok(()),
            (None, _) => self.record_owner(destination, files, when),
        };

        self.is_verified.store(result.is_ok(), Ordering::Relaxed);
        result
    }

    /// Gives a file system without an id that of the destination, if a copy proves that the file system has had
    /// this id. A copy of the tree in another file system has no such proof, because no tool can copy the flag
    /// `archived`.
    fn take_id_from(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        owner: FileSystemId,
    ) -> Result<()> {
        if self.search_copies(destination, files, Match::Reference)? != Sample::HasMatch {
            return Err(Error::Unavailable(format!(
                "the archive {} belongs to another file system (id {owner}), and FIDs would collide; use \
                 another archive. {}. If this file system wrote the copies and a tool has deleted its id, \
                 see \"One archive serves one file system\" in docs/hsm/mover.md",
                destination.name(),
                advice_for_foreign_archive(destination)
            )));
        }

        tracing::warn!(
            "the file system had lost its id; restoring it from the archive {}",
            destination.name()
        );
        match files.store_id(Some(owner))? {
            StoredId::Known(id) => check_same_owner(destination, owner, id),
            // Lustre is mounted read-only. The proof holds even so.
            StoredId::Missing | StoredId::Copied | StoredId::Hidden => Ok(()),
        }
    }

    /// Records the file system as the owner of a destination that has none.
    ///
    /// `RecordOwner::Always` is an administrator's command: any copies are accepted, and a failure to write the
    /// owner is an error. Otherwise this fails if the copies seem to come from another file system, and ignores
    /// a failure to write. A destination that is handed over stays without an owner.
    fn record_owner(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        when: RecordOwner,
    ) -> Result<()> {
        // The copies of deleted files look the same as those of another file system.
        if when != RecordOwner::Always
            && self.search_copies(destination, files, Match::Plausible)? == Sample::NoMatch
        {
            return Err(Error::Unavailable(format!(
                "the copies in the archive {} belong to no file of this file system. If this file system wrote \
                 them, repeat the mover's command line with `--adopt`. If a lost file system wrote them, \
                 configure the archive as an `old_destination`; see `ctool recover --help`. Otherwise, use \
                 another archive",
                destination.name()
            )));
        }

        // Do not give an owner to a destination that was handed over without one. The recovered files of the
        // successor have origin xattrs that name a destination without an owner.
        if destination.is_handed_over()? {
            return Ok(());
        }

        // Another destination may yet prove that an id which seems copied is the right one. So only an
        // administrator replaces such an id.
        if when != RecordOwner::Always && files.id()? == StoredId::Copied {
            return Ok(());
        }

        let StoredId::Known(id) = files.store_id(None)? else { return Ok(()) };
        match destination.set_owner(id) {
            // Another file system can have recorded its id at the same time, and the first one wins.
            Ok(()) => match destination.owner()? {
                Some(recorded_owner) => check_same_owner(destination, recorded_owner, id),
                None => Ok(()),
            },
            Err(error) if when == RecordOwner::Always => Err(error),
            // Ignore the failure, because a full or read-only archive can still serve restores.
            Err(error) => {
                tracing::debug!("{error}");
                Ok(())
            }
        }
    }

    /// Looks for a copy that belongs to a file of this file system, among up to `MAX_SAMPLED_COPIES`.
    ///
    /// Most copies of an old archive can belong to deleted files. Each search therefore continues where the last
    /// one has stopped, and a mover searches with each probe. Among so many copies one may be plausible by
    /// chance, so only the first search accepts that.
    fn search_copies(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        least: Match,
    ) -> Result<Sample> {
        let mut last_listed = *self.last_searched.lock();
        let needed = if last_listed.is_none() { least } else { least.max(Match::SizeAndTime) };

        for _ in 0..MAX_SAMPLED_COPIES / SAMPLE_PAGE_SIZE {
            let fids = destination.list(last_listed, SAMPLE_PAGE_SIZE)?;
            let Some(last) = fids.last() else {
                *self.last_searched.lock() = None;
                return Ok(if last_listed.is_some() { Sample::NoMatch } else { Sample::Empty });
            };
            last_listed = Some(*last);

            for fid in fids {
                // Skip the copies of deleted files, and damaged copies. They cannot show who owns the
                // destination.
                let Some(file) = files.inspect(fid)? else { continue };
                let copy = match destination.stat(fid) {
                    Ok(Some(copy)) => copy,
                    Ok(None) | Err(Error::Damaged(_)) => continue,
                    Err(error) => return Err(error),
                };

                if compare(&copy, &file) >= Some(needed) {
                    return Ok(Sample::HasMatch);
                }
            }
        }

        *self.last_searched.lock() = last_listed;
        Ok(Sample::NoMatch)
    }
}

/// How well a copy matches the file with its FID.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Match {
    Plausible,
    /// The copy has the file's size, and is not older than the file.
    SizeAndTime,
    /// The file's reference names this very copy.
    Reference,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sample {
    Empty,
    HasMatch,
    NoMatch,
}

fn check_same_owner(destination: &dyn Destination, owner: FileSystemId, id: FileSystemId) -> Result<()> {
    if owner == id {
        return Ok(());
    }
    Err(Error::Unavailable(format!(
        "the archive {} belongs to another file system (id {owner}, not {id}), and FIDs would collide; use \
         another archive. {}",
        destination.name(),
        advice_for_foreign_archive(destination)
    )))
}

fn advice_for_foreign_archive(destination: &dyn Destination) -> String {
    format!(
        "To get that file system's files back, see `ctool recover --help`. To abandon those files and reuse the \
         archive, delete {} and run `coordinatool-mover --adopt`",
        destination.owner_location()
    )
}

fn compare(copy: &CopyInfo, file: &LivingFile) -> Option<Match> {
    let Expected { reference, mtime, .. } = file.expected;
    if !belongs_to(copy, file) {
        None
    } else if reference.is_some() && reference == copy.version {
        Some(Match::Reference)
    } else if file.copy_state == CopyState::Current
        && mtime.is_some_and(|mtime| mtime <= copy.attributes.mtime)
    {
        Some(Match::SizeAndTime)
    } else {
        Some(Match::Plausible)
    }
}

/// Returns whether `copy` is from `file`, and not from a file of another file system with the same FID.
fn belongs_to(copy: &CopyInfo, file: &LivingFile) -> bool {
    // A recovered file would match a copy in the old file system's archive, because it has the same content
    // and can even have its former FID. That match does not show that this file system wrote the copy.
    if file.expected.origin.is_some() {
        return false;
    }

    match (file.copy_state, file.expected.reference, copy.version) {
        (CopyState::None, ..) => false,
        (_, Some(reference), Some(version)) => reference.checksum == version.checksum,
        // A changed file's size need not match its copy.
        (CopyState::Outdated, None, _) => true,
        _ => copy.attributes.size == file.expected.size.unwrap_or(0),
    }
}
