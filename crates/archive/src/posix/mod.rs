//! A destination in a directory, in the formats of `lhsmtool_posix`.
//!
//! The *marker* is the directory `.coordinatool` in the root, which shows that the archive is mounted. To
//! *adopt* a root is to create its marker.

mod attempt;
mod catalog_files;
mod checkpoint;
mod disk;
mod inspect;
mod marker;
pub mod record;
mod shadow;
mod stray_records;
mod sync;
mod trash;
mod tree;
mod upgrade;
mod volume;

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;

use self::attempt::{Attempt, abort_attempts, delete_interrupted};
pub use self::checkpoint::Checkpoint;
pub use self::disk::Disk;
use self::inspect::{DamagedRecord, inspect, read_part};
use self::trash::Bin;
pub use self::tree::{Format, InvalidFormat};
use self::tree::{LAYOUT, NewParents, RECORD, if_exists, with_suffix};
pub use self::volume::{NewFile, Stat, Volume};
use crate::transfer::{DEFAULT_CHUNK_BYTES, DEFAULT_STREAMS};
use crate::{
    Adopt, Attributes, Checksum, Control, CopyInfo, Destination, DirectoryId, Error, Fid, FileSystemId,
    Generation, Metadata, NewCopy, Purpose, RecallNeed, Result, Space, Trashed, Version,
};

/// The directory that marks a mounted archive. It holds the staging directories, so that no copy can be
/// written without it.
pub const MARKER: &str = ".coordinatool";
/// The file in [`MARKER`] that is used to test writes. The content of the file is irrelevant.
const WRITE_TEST_FILE: &str = "write-test";
/// The file in the marker that holds the id of the Lustre file system.
const OWNER_FILE: &str = "file-system-id";
/// The start of the name of an empty file in [`MARKER`], which ends with a [`DirectoryId`].
const DIRECTORY_ID_PREFIX: &str = "id-";
/// An empty file in [`MARKER`]. See [`Destination::is_handed_over`].
const HANDED_OVER_FILE: &str = "handed-over";
/// The number of staging directories. It is part of the format, because all movers must stage a FID in the
/// same directory.
const STAGING_DIRECTORIES: u32 = 16;
/// The space of a file without any data on disk. Lustre reports one block for a released file.
const EMPTY_STUB_BYTES: u64 = 512;
/// A copy that takes this much space is no stub. The limit bounds the work to tell a stub from a compressed copy.
const STUB_LIMIT_BYTES: u64 = 8 << 20;
/// `XATTR_SIZE_MAX` of Linux.
const MAX_LAYOUT_BYTES: usize = 65_536;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Options {
    /// The format of new copies, if not the one that the marker records. Existing copies are found in either
    /// format.
    pub format: Option<Format>,
    /// Give copies the mode, owner and times of their files.
    pub attributes: bool,
    pub xattrs: bool,
    pub shadow: bool,
    pub chunk_bytes: usize,
    /// The maximum number of threads that copy one file.
    pub streams: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            format: None,
            attributes: true,
            xattrs: true,
            shadow: true,
            chunk_bytes: DEFAULT_CHUNK_BYTES,
            streams: DEFAULT_STREAMS,
        }
    }
}

/// A destination in a directory. It keeps no file descriptor open, so the archive can be unmounted and
/// mounted while the mover runs.
#[derive(Debug, Clone)]
pub struct Posix<V = Disk> {
    volume: V,
    root: PathBuf,
    name: String,
    fsname: Option<String>,
    options: Options,
    /// Tests clear this to simulate a file system without xattrs.
    pub(crate) record_in_xattr: bool,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    /// `None` until a probe has found the marker.
    recorded_format: Mutex<Option<Format>>,
    name_is_verified: AtomicBool,
    failures_by_operation: Mutex<HashMap<&'static str, u64>>,
}

impl Posix {
    pub fn new(root: &Path, options: Options) -> Self {
        Self::on_volume(Disk::new(options), root, options)
    }

    #[cfg(test)]
    pub(crate) fn assume_kind(&self, kind: crate::sys::FileSystemKind) {
        *self.volume.syncer.kind.lock() = kind;
    }
}

impl<V: Volume> Posix<V> {
    pub fn on_volume(volume: V, root: &Path, options: Options) -> Self {
        let name = root.display().to_string();
        Self {
            volume,
            root: root.to_owned(),
            name,
            fsname: None,
            options,
            record_in_xattr: true,
            shared: Arc::default(),
        }
    }

    /// Makes the destination reject a root that belongs to another file system than `fsname`. Two file
    /// systems cannot share a root, because they use the same FIDs for different files.
    #[must_use]
    pub fn for_file_system(self, fsname: &str) -> Self {
        Self { fsname: Some(fsname.to_owned()), shared: Arc::default(), ..self }
    }

    /// Returns the path of a new copy.
    pub fn path(&self, fid: Fid) -> PathBuf {
        self.root.join(self.format().path(fid))
    }

    /// Returns the format of new copies. A probe can change it at any time.
    fn format(&self) -> Format {
        self.options.format.or(*self.shared.recorded_format.lock()).unwrap_or_default()
    }

    /// Makes `source`, a file on the archive's file system, the copy of `fid` through a hard link.
    pub fn import(&self, source: &Path, fid: Fid) -> Result<()> {
        // Reject a copy whose length differs from its checksum record. The imported file gets the length of
        // the copy, so the damage could not be detected later.
        if let Some(CopyInfo { version: Some(version), mtime_was_reset: false, attributes, location, .. }) =
            inspect(&self.volume, fid, source, DamagedRecord::Ignore)?
            && version.size != attributes.size
        {
            return Err(Error::Damaged(format!(
                "the copy {location} is damaged: its length is {} bytes, expected {}",
                attributes.size, version.size
            )));
        }

        self.link_durably(source, &self.path(fid))
            .map_err(self.failure(&format!("import {} as", source.display()), fid))
    }

    fn link_durably(&self, source: &Path, path: &Path) -> io::Result<()> {
        self.volume.sync_path(source)?;
        self.create_parents(path)?;
        self.volume.link(&source.canonicalize()?, path)?;

        // A source that is named by a FID is the copy of a deleted file. Link its layout and checksum record
        // too.
        if source.file_name().is_some_and(|name| name.to_string_lossy().parse::<Fid>().is_ok()) {
            for part in [LAYOUT, RECORD] {
                if_exists(self.volume.link(&with_suffix(source, part), &with_suffix(path, part)))?;
            }
        }
        self.sync_parents(path)
    }

    /// Returns the copy's path in each of the two formats. The path in the format of new copies comes first.
    fn paths(&self, fid: Fid) -> [PathBuf; 2] {
        let format = self.format();
        [format, format.other()].map(|format| self.root.join(format.path(fid)))
    }

    fn current_copy(&self, fid: Fid, damaged_record: DamagedRecord) -> Result<Option<CopyInfo>> {
        self.check_name()?;
        self.forget_replaced_copy(fid);
        let inspect_both = || self.paths(fid).map(|path| self.inspect_copy(fid, &path, damaged_record));
        let mut found = inspect_both();
        if matches!(found, [Ok(None), Ok(None)]) && self.forget_missing_names(fid) {
            found = inspect_both();
        }

        let [configured, other] = found;
        match (configured?, other?) {
            (None, None) => self.probe(Adopt::Never).map(|()| None),
            (Some(configured), Some(other)) if self.is_newer(&other, &configured) => Ok(Some(other)),
            (configured, other) => Ok(configured.or(other)),
        }
    }

    /// An NFS client can show the former copy for a minute after another mover has replaced it, because that file
    /// still exists in the trash. Nothing in a lookup reveals this, so each lookup needs the help.
    fn forget_replaced_copy(&self, fid: Fid) {
        if !self.volume.is_local()
            && let Some(directory) = self.path(fid).parent()
        {
            // The lookup that follows meets the same error.
            let _ = self.volume.open_directory(directory);
        }
    }

    /// An NFS client can remember that a copy was missing, although another mover has written it since. Returns
    /// `false` if the file system needs no such help.
    fn forget_missing_names(&self, fid: Fid) -> bool {
        if self.volume.is_local() {
            return false;
        }

        // The missing name can be that of any directory on the way to the copy.
        for path in self.paths(fid) {
            for directory in tree::parents(&self.root, &path).into_iter().rev() {
                if self.volume.open_directory(directory).is_err() {
                    break;
                }
            }
        }
        true
    }

    fn is_newer(&self, copy: &CopyInfo, other: &CopyInfo) -> bool {
        if let Some((own, theirs)) = copy.version.zip(other.version) {
            return own.generation > theirs.generation;
        }

        let [own, theirs] = [copy, other].map(|copy| self.volume.stat(&self.path_of(copy)).ok());
        own.map(|stat| stat.ctime) > theirs.map(|stat| stat.ctime)
    }

    fn path_of(&self, copy: &CopyInfo) -> PathBuf {
        // `location` is text for messages, in which the root's bytes that are not UTF-8 were replaced. So
        // take only the part below the root from it.
        let below_root = copy.location.strip_prefix(&self.name).unwrap_or(&copy.location);
        self.root.join(below_root.trim_start_matches('/'))
    }

    fn owner_path(&self) -> PathBuf {
        self.root.join(MARKER).join(OWNER_FILE)
    }

    fn directory_id_path(&self, id: DirectoryId) -> PathBuf {
        self.root.join(MARKER).join(format!("{DIRECTORY_ID_PREFIX}{id}"))
    }

    /// Writes a copy again under another FID, for a file system without hard links.
    ///
    /// The new copy keeps the generation and the layout, but not the file's extended attributes. Fails if the
    /// data does not have the recorded checksum.
    fn copy_data_to_other_fid(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()> {
        let file = File::open(self.path_of(copy)).map_err(self.failure("read the copy of", copy.fid))?;
        let mtime = copy.version.map_or(copy.attributes.mtime, |version| version.mtime);
        let metadata = Metadata {
            attributes: Attributes { mtime, ..copy.attributes },
            layout: self.layout(copy)?,
            // As in any rebind, an earlier copy of the new FID goes to the trash, and is not kept as
            // displaced.
            was_archived: true,
            ..Metadata::default()
        };

        // A damaged copy must not get a new record that matches its damaged data.
        let approve = |checksum| match copy.version {
            Some(version) if version.checksum != checksum => {
                Err(Error::Damaged(format!("the copy {} is damaged: its checksum is wrong", copy.location)))
            }
            _ => Ok(()),
        };

        // Another tool's copy has no generation, and gets a new one.
        let generation = copy.version.map_or_else(Generation::now, |version| version.generation);
        let new = NewCopy {
            fid: new,
            file: &file,
            metadata: &metadata,
            generation,
            checksum: None,
            approve: &approve,
        };
        self.store(&new, control)
    }

    fn staging(&self, fid: Fid) -> PathBuf {
        self.staging_directory(fid.oid % STAGING_DIRECTORIES)
    }

    fn staging_directory(&self, index: u32) -> PathBuf {
        self.root.join(format!("{MARKER}/{index:x}"))
    }

    fn create_parents(&self, path: &Path) -> io::Result<()> {
        if tree::create_parents(&self.volume, &self.root, path)? != NewParents::None {
            self.volume.note_new_parents(&self.root, path);
        }
        Ok(())
    }

    fn sync_parents(&self, path: &Path) -> io::Result<()> {
        self.volume.sync_parents(&self.root, path)
    }

    fn failure(&self, operation: &str, fid: Fid) -> impl Fn(io::Error) -> Error {
        move |error| Error::destination(format_args!("{operation} {fid} in {}", self.name), error)
    }

    /// Such errors tend to affect every file, so only the 1st, 2nd, 4th, 8th ... of each kind is logged.
    fn warn_on_error(
        &self,
        operation: &'static str,
        subject: impl std::fmt::Display,
        result: io::Result<()>,
    ) {
        let Err(error) = result else { return };
        let mut failures = self.shared.failures_by_operation.lock();
        let count = failures.entry(operation).or_default();
        *count += 1;
        if count.is_power_of_two() {
            tracing::warn!("cannot {operation} of {subject} in {}: {error} (occurrence {count})", self.name);
        }
    }
}

impl<V: Volume> Destination for Posix<V> {
    fn name(&self) -> &str {
        &self.name
    }

    /// Checks that the archive is mounted, and is not recorded under the name of another file system.
    ///
    /// Unless `adopt` is `Never`, this also creates the marker directory and records the file system's name,
    /// if they are missing. With a marker, it updates the cached format of new copies.
    fn probe(&self, adopt: Adopt) -> Result<()> {
        let marker =
            if_exists(self.volume.stat(&self.root.join(MARKER))).map_err(|cause| self.unavailable(cause))?;
        if marker.is_none() {
            return self.probe_without_marker(adopt);
        }

        // Requests call this with `Adopt::Never`, so that case must be cheap.
        if adopt != Adopt::Never || self.shared.recorded_format.lock().is_none() {
            self.load_properties().map_err(|cause| self.unavailable(cause))?;
        }
        if adopt == Adopt::Never { self.check_name() } else { self.check_or_record_name() }
    }

    fn test_write(&self) -> Result<()> {
        let path = self.root.join(MARKER).join(WRITE_TEST_FILE);
        let write = || {
            let mut file = File::create(&path)?;
            io::Write::write_all(&mut file, b"\n")?;
            file.sync_all()
        };
        write().map_err(|error| Error::destination(format_args!("write {}", path.display()), error))
    }

    fn space(&self) -> Result<Option<Space>> {
        self.volume.space(&self.root).map_err(|cause| self.unavailable(cause))
    }

    /// A mover runs as root, so only root squash gives the marker another owner.
    fn squashed_uid(&self) -> Result<Option<u32>> {
        let marker =
            if_exists(self.volume.stat(&self.root.join(MARKER))).map_err(|cause| self.unavailable(cause))?;
        Ok(marker.map(|marker| marker.attributes.uid).filter(|uid| *uid != 0))
    }

    fn owner(&self) -> Result<Option<FileSystemId>> {
        let path = self.owner_path();
        let Some(first_line) = self.first_word_in(&path)? else { return Ok(None) };
        match first_line.parse() {
            Ok(owner) => Ok(Some(owner)),
            Err(error) => Err(Error::Unavailable(format!("{} is damaged: {error}", path.display()))),
        }
    }

    fn set_owner(&self, owner: FileSystemId) -> Result<()> {
        let path = self.owner_path();
        let write = || {
            // Two movers can append an owner at the same time. Only the first line of the file counts.
            let mut file = self.volume.append(&path)?;
            file.write(format!("{owner}\n").as_bytes())?;
            self.volume.sync_files(&[file])?;
            self.sync_parents(&path)
        };
        write().map_err(|error| Error::destination(format_args!("write {}", path.display()), error))
    }

    fn owner_location(&self) -> String {
        self.owner_path().display().to_string()
    }

    fn has_directory_id(&self, id: DirectoryId) -> Result<bool> {
        let path = self.directory_id_path(id);

        // An NFS client can remember that the name was missing, until it opens the directory.
        let found = self.volume.stat(&path).or_else(|_| {
            self.volume.open_directory(&self.root.join(MARKER))?;
            self.volume.stat(&path)
        });
        Ok(if_exists(found).map_err(|cause| self.unavailable(cause))?.is_some())
    }

    fn add_directory_id(&self) -> Result<DirectoryId> {
        let write = || {
            let id = DirectoryId(self.volume.random()?);
            let path = self.directory_id_path(id);
            self.volume.sync_files(&[self.volume.append(&path)?])?;
            self.sync_parents(&path).map(|()| id)
        };
        write().map_err(|error| Error::destination(format_args!("store an id in {}", self.name), error))
    }

    fn is_handed_over(&self) -> Result<bool> {
        let path = self.root.join(MARKER).join(HANDED_OVER_FILE);

        let read =
            || self.volume.open_directory(&self.root.join(MARKER)).and_then(|()| self.volume.stat(&path));
        match if_exists(read()) {
            Ok(mark) => Ok(mark.is_some()),
            Err(error) => Err(Error::destination(format_args!("read {}", path.display()), error)),
        }
    }

    fn mark_handed_over(&self) -> Result<()> {
        let path = self.root.join(MARKER).join(HANDED_OVER_FILE);
        let write = || {
            self.volume.sync_files(&[self.volume.append(&path)?])?;
            self.sync_parents(&path)
        };
        write().map_err(|error| Error::destination(format_args!("write {}", path.display()), error))
    }

    fn catalog_files(&self) -> Option<&dyn crate::CatalogFiles> {
        Some(self)
    }

    fn store(&self, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        Attempt::run(self, new, control)
    }

    fn delete_partial_copies(&self) -> Result<bool> {
        delete_interrupted(self).map_err(|error| {
            Error::destination(format_args!("delete the partial copies in {}", self.name), error)
        })
    }

    fn stat(&self, fid: Fid) -> Result<Option<CopyInfo>> {
        self.current_copy(fid, DamagedRecord::Fail)
    }

    fn find(&self, fid: Fid, reference: Option<Version>, _purpose: Purpose) -> Result<Option<CopyInfo>> {
        let Some(reference) = reference else { return self.stat(fid) };
        let current = self.current_copy(fid, DamagedRecord::Ignore)?;

        // The copy that the reference names may have been *displaced*: set aside as the copy of an earlier
        // file with this FID. That happens if a mover freezes during the file's first archive request, and
        // resumes after a later request has written a copy. The resumed mover then displaces the later copy
        // by mistake.
        let is_other_version = |copy: &CopyInfo| {
            let own = copy.version.filter(|own| own.generation.is_from_mover_with_references());
            own.is_some_and(|own| own.checksum != reference.checksum)
        };
        if current.as_ref().is_none_or(is_other_version) {
            return Ok(self.displaced_copy(fid, reference)?.or(current));
        }
        Ok(current)
    }

    /// No tool can set the ctime back.
    fn revision(&self, copy: &CopyInfo) -> Result<Option<String>> {
        let stat = if_exists(self.volume.lstat(&self.path_of(copy)));
        let stat = stat.map_err(self.failure("inspect the copy of", copy.fid))?;
        Ok(stat.map(|Stat { ctime: (seconds, nanos), inode, .. }| format!("{inode}:{seconds}.{nanos:09}")))
    }

    /// A file system that has moved a file to tape keeps its length, and at most a stub with its first blocks.
    fn recall_need(&self, copy: &CopyInfo) -> Result<RecallNeed> {
        // On a local disk, missing blocks are holes, or damage that a read must find.
        if self.volume.is_local() {
            return Ok(RecallNeed::No);
        }

        let stat =
            self.volume.lstat(&self.path_of(copy)).map_err(self.failure("inspect the copy of", copy.fid))?;
        let allocated = stat.allocated_bytes;
        Ok(if allocated >= stat.attributes.size.div_ceil(2) || allocated >= STUB_LIMIT_BYTES {
            RecallNeed::No
        } else if allocated <= EMPTY_STUB_BYTES {
            RecallNeed::Yes
        } else {
            // The archive may compress better than our estimate.
            RecallNeed::UnlessDataFitsIn(2 * allocated)
        })
    }

    fn other_copies(&self, fid: Fid) -> Result<Vec<CopyInfo>> {
        Ok(self.entries(Bin::Displaced, fid)?.into_iter().map(|entry| entry.copy).collect())
    }

    fn layout(&self, copy: &CopyInfo) -> Result<Option<Vec<u8>>> {
        read_part(&self.volume, &self.path_of(copy), LAYOUT, MAX_LAYOUT_BYTES)
            // `lhsmtool_posix` does not sync this file, so a crash can leave it empty.
            .map(|layout| layout.filter(|layout| !layout.is_empty()))
            .map_err(self.failure("read the layout of", copy.fid))
    }

    fn xattrs(&self, copy: &CopyInfo) -> Result<Vec<(OsString, Vec<u8>)>> {
        shadow::xattrs(&self.path_of(copy)).map_err(self.failure("read the xattrs of", copy.fid))
    }

    fn archived_paths(&self) -> Result<BTreeMap<Fid, PathBuf>> {
        shadow::paths(&self.root)
            .map_err(|error| Error::destination(format_args!("read the shadow tree of {}", self.name), error))
    }

    /// Reads the whole copy, and writes it to `target` if there is one. Returns the checksum of the bytes
    /// read, which the caller must compare. A copy that is shorter than `copy` states is `Error::Damaged`.
    fn read(&self, copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum> {
        let location = &copy.location;
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => {
                Error::Damaged(format!("the copy {location} is damaged: it ends early"))
            }
            _ => Error::destination(format_args!("read {location}"), error),
        };
        let recorded = copy.version.map(|version| version.checksum);
        self.volume.read_copy(&self.path_of(copy), copy.attributes.size, recorded, target, &failed, control)
    }

    fn remove(&self, fid: Fid) -> Result<bool> {
        // The trash is inside the directory `.coordinatool`, which this probe creates if it is missing.
        self.probe(Adopt::IfItHoldsCopies)?;

        let failed = self.failure("remove the copy of", fid);
        abort_attempts(self, fid, None).map_err(&failed)?;
        let mut existed = false;
        for path in self.paths(fid).iter().rev() {
            existed |= self.move_to(Bin::Trash, fid, path).map_err(&failed)?.is_some();
        }
        Ok(existed)
    }

    fn list(&self, after: Option<Fid>, limit: usize) -> Result<Vec<Fid>> {
        let fids = tree::list(&self.volume, &self.root, after, limit);
        self.probe(Adopt::Never)?;
        fids.map_err(|error| Error::destination(format_args!("list {}", self.name), error))
    }

    fn duplicate(&self, copy: &CopyInfo, new: Fid, control: &Control) -> Result<()> {
        self.remove(new)?;

        let failed = self.failure("rebind the copy of", copy.fid);
        let is_linked = self.link_copy(copy, &self.path(new)).map_err(failed)?;
        if is_linked { Ok(()) } else { self.copy_data_to_other_fid(copy, new, control) }
    }

    fn visit_trash(
        &self,
        _until: Option<SystemTime>,
        visit: &mut dyn FnMut(Fid) -> Result<()>,
    ) -> Result<()> {
        self.visit_trashed_files(visit)
    }

    fn trashed(&self, fid: Fid) -> Result<Vec<Trashed>> {
        self.entries(Bin::Trash, fid)
    }

    fn confirms_age(&self, Trashed { copy, .. }: &Trashed, period: Duration) -> Result<bool> {
        self.is_entry_older(copy, period)
            .map_err(self.failure("find the age of the removed copy of", copy.fid))
    }

    fn reinstate(&self, Trashed { copy, .. }: &Trashed) -> Result<()> {
        self.reinstate_entry(copy).map_err(self.failure("reinstate the copy of", copy.fid))
    }

    fn delete(&self, Trashed { copy, .. }: &Trashed) -> Result<()> {
        self.delete_entry(copy).map_err(self.failure("delete the copy of", copy.fid))
    }

    fn clean(&self, min_age: Duration) -> Result<u64> {
        self.probe(Adopt::Never)?;
        let failed = |error| Error::destination(format_args!("delete leftovers in {}", self.name), error);
        let now = self.volume.now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let cutoff = now.saturating_sub(min_age).as_secs();
        let mut deleted = 0;
        for directory in (0..STAGING_DIRECTORIES).map(|index| self.staging_directory(index)) {
            for name in tree::names(&self.volume, &directory).map_err(failed)? {
                let path = directory.join(name);
                // Use the ctime as the age of the file, because every write and link updates it. The mtime is
                // useless here, because it is copied from the Lustre file.
                let stat = if_exists(self.volume.lstat(&path)).map_err(failed)?;
                if stat.is_some_and(|stat| stat.is_file() && stat.ctime.0 <= cutoff as i64) {
                    deleted += u64::from(if_exists(self.volume.unlink(&path)).map_err(failed)?.is_some());
                }
            }
        }
        Ok(deleted)
    }
}
