//! Keeps movers from archiving while they see different directories or buckets under one destination.
//!
//! The owner of a destination cannot show that: a mover that finds an empty mount point gives it the same owner as
//! the real archive has. So a mover also stores a random [`DirectoryId`] in what it sees, and then records that id
//! in an xattr of Lustre's root, which all movers share. Such a record is a *sighting*. A destination is *split* if
//! the directory that a mover sees lacks the id of a sighting.
//!
//! A directory can have several ids. Movers that start together therefore need no lock, and an administrator who
//! copies one directory into the other ends the split.

use std::fmt;
use std::io;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::reference::Xattrs;
use crate::{Checksum, Destination, Error, FileSystem, Result, StoredId};

const XATTR_PREFIX: &str = "trusted.coordinatool.destination";
const FORMAT: &str = "1";
const ALL_ARCHIVE_IDS: &str = "all";
const UNKNOWN_MOVER: &str = "(unknown)";
const USED_SUFFIX: &str = ".used";

/// A random number that is stored in a directory or bucket, and that every copy of the directory has too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryId(pub u64);

impl fmt::Display for DirectoryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The record that a mover has seen a directory under a destination.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sighting {
    id: DirectoryId,
    /// Empty for all archive ids.
    archive_ids: Vec<u32>,
    pub mover: String,
    /// The directory holds copies, or a mover has begun to write one.
    pub is_used: bool,
}

impl Sighting {
    fn xattr_name(&self, prefix: &str) -> String {
        format!("{prefix}{}{}", self.id, if self.is_used { USED_SUFFIX } else { "" })
    }

    fn xattr_value(&self) -> String {
        let ids: Vec<_> = self.archive_ids.iter().map(u32::to_string).collect();
        let ids = if ids.is_empty() { ALL_ARCHIVE_IDS.to_owned() } else { ids.join(",") };
        format!("{FORMAT} {ids} {}", self.mover)
    }

    /// `name` is the part of the xattr's name that follows the prefix. Returns `None` if it has no id.
    fn parse(name: &str, value: &[u8]) -> Option<Self> {
        let id = DirectoryId(u64::from_str_radix(name.strip_suffix(USED_SUFFIX).unwrap_or(name), 16).ok()?);

        // A value that is damaged or of a later format must not hide a split, so it counts for all archive ids.
        let (archive_ids, mover) = Self::parse_value(value).unwrap_or((Vec::new(), UNKNOWN_MOVER));
        Some(Self { id, archive_ids, mover: mover.to_owned(), is_used: name.ends_with(USED_SUFFIX) })
    }

    fn parse_value(value: &[u8]) -> Option<(Vec<u32>, &str)> {
        let (ids, mover) =
            str::from_utf8(value).ok()?.strip_prefix(FORMAT)?.strip_prefix(' ')?.split_once(' ')?;
        let archive_ids = match ids {
            ALL_ARCHIVE_IDS => Vec::new(),
            ids => ids.split(',').map(|id| id.parse().ok()).collect::<Option<_>>()?,
        };
        Some((archive_ids, mover))
    }

    fn covers(&self, archive_id: u32) -> bool {
        self.archive_ids.is_empty() || self.archive_ids.contains(&archive_id)
    }

    fn covers_any(&self, archive_ids: &[u32]) -> bool {
        archive_ids.is_empty() || archive_ids.iter().any(|id| self.covers(*id))
    }

    fn covers_all(&self, archive_ids: &[u32]) -> bool {
        match archive_ids {
            [] => self.archive_ids.is_empty(),
            ids => ids.iter().all(|id| self.covers(*id)),
        }
    }
}

/// Why a mover compares its directory with the sightings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Occasion {
    Probe,
    NewCopy,
}

/// One mover's view of one destination.
#[derive(Debug)]
pub struct DestinationView {
    mover: String,
    /// Empty for all archive ids.
    archive_ids: Vec<u32>,
    location: String,
    /// The start of the names of this destination's xattrs.
    prefix: OnceLock<String>,
    /// The id that this mover has stored last. It is reused if Lustre has refused its sighting.
    latest_id: Mutex<Option<DirectoryId>>,
    has_warned: AtomicBool,
    /// The result of the latest comparison.
    split: Mutex<Option<Error>>,
    /// The id of this mover's directory, if the latest comparison was for a new copy and has permitted it.
    confirmed_id: Mutex<Option<DirectoryId>>,
}

/// The sightings of a destination, divided by whether a mover's directory has their id.
#[derive(Default)]
struct Sightings {
    here: Vec<Sighting>,
    elsewhere: Vec<Sighting>,
}

/// The xattrs of one destination.
struct Records<'a> {
    root: Box<dyn Xattrs + 'a>,
    prefix: &'a str,
}

impl Records<'_> {
    fn read(&self) -> Result<Vec<Sighting>> {
        let failed = lustre_error("read");
        let mut sightings = Vec::new();
        for name in self.root.names().map_err(&failed)? {
            let Some(name) = name.to_str() else { continue };
            let Some(rest) = name.strip_prefix(self.prefix) else { continue };
            let value = self.root.get(name).map_err(&failed)?;
            sightings.extend(value.and_then(|value| Sighting::parse(rest, &value)));
        }
        Ok(sightings)
    }

    fn add(&self, sighting: &Sighting) -> Result<()> {
        match self.root.create(&sighting.xattr_name(self.prefix), sighting.xattr_value().as_bytes()) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
            result => result.map_err(lustre_error("write")),
        }
    }

    fn remove(&self, sighting: &Sighting) -> Result<()> {
        self.root.remove(&sighting.xattr_name(self.prefix)).map_err(lustre_error("remove"))
    }
}

fn lustre_error(operation: &str) -> impl Fn(io::Error) -> Error {
    move |error| Error::Lustre {
        errno: error.raw_os_error().unwrap_or(libc::EIO),
        message: format!("cannot {operation} the xattrs {XATTR_PREFIX}.* of Lustre's root: {error}"),
    }
}

impl DestinationView {
    /// `location` is the path or URL as it is configured. Movers with other locations are not compared, because a
    /// site may give each mover its own archive.
    pub fn new(mover: &str, archive_ids: &[u32], location: &str) -> Self {
        Self {
            mover: mover.to_owned(),
            archive_ids: archive_ids.to_vec(),
            location: location.trim_end_matches('/').to_owned(),
            prefix: OnceLock::new(),
            latest_id: Mutex::default(),
            has_warned: AtomicBool::new(false),
            split: Mutex::default(),
            confirmed_id: Mutex::default(),
        }
    }

    /// Returns the error for archive requests, if the latest comparison has found the destination split.
    pub(crate) fn split(&self) -> Option<Error> {
        self.split.lock().clone()
    }

    /// Fails if the destination is split. Only the first call after a probe reads the sightings.
    ///
    /// That is enough, because this directory then has a sighting, which stops every mover that sees another one.
    /// Later calls only check that the directory is still mounted, for which the kernel or the bucket has a cache.
    pub(crate) fn permit_new_copy(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
    ) -> Result<()> {
        let confirmed_id = *self.confirmed_id.lock();
        if !confirmed_id.map_or(Ok(false), |id| destination.has_directory_id(id))? {
            self.compare(destination, files, Occasion::NewCopy)?;
        }
        self.split().map_or(Ok(()), Err)
    }

    /// Records which directory this mover sees, and compares it with those that movers have seen.
    pub(crate) fn compare(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
        occasion: Occasion,
    ) -> Result<()> {
        let Some(records) = self.records(files)? else { return Ok(()) };
        let mut sightings = self.read(&records, destination)?;

        // Record first, and read afterwards. Of two movers that start together, at least one then finds the other.
        if self.used_id(&sightings.here).is_none() {
            // While the destination is split, the new copy will not be written.
            let will_write = occasion == Occasion::NewCopy
                && !sightings.elsewhere.iter().any(|other| self.is_split_by(other));

            // An archive that is full or read-only must still serve restores, and empty its trash.
            if let Err(error) = self.record(&records, destination, &sightings.here, will_write)
                && !self.has_warned.swap(true, Ordering::Relaxed)
            {
                tracing::warn!(
                    "other movers cannot check that they see the same {}: {error}",
                    destination.name()
                );
            }
            sightings = self.read(&records, destination)?;
        }

        // Delete the sightings that do not matter any more. A mover that still sees such a directory records it again.
        let (others, outdated): (Vec<_>, Vec<_>) =
            sightings.elsewhere.into_iter().partition(|other| self.is_split_by(other));
        // Keep them until the new directory has its sighting. Otherwise the other movers would find no split meanwhile.
        if !sightings.here.is_empty() {
            outdated.iter().try_for_each(|sighting| records.remove(sighting))?;
        }

        // A call that has raced with an unmount has found no id at all, which shows no split.
        if !others.is_empty() {
            destination.probe(crate::Adopt::Never)?;
        }
        let worst = others.iter().max_by_key(|sighting| sighting.is_used);
        *self.split.lock() = worst.map(|other| self.split_error(destination, other));

        let permits_copy = occasion == Occasion::NewCopy && worst.is_none();
        *self.confirmed_id.lock() = if permits_copy { self.used_id(&sightings.here) } else { None };
        Ok(())
    }

    /// Returns the id of a sighting which says that this mover's directory is used for all its archive ids.
    fn used_id(&self, here: &[Sighting]) -> Option<DirectoryId> {
        let used = here.iter().find(|sighting| sighting.is_used && sighting.covers_all(&self.archive_ids));
        used.map(|sighting| sighting.id)
    }

    /// `other` is the sighting of another directory. It does not matter if this mover has seen that directory earlier
    /// and no copy was written there, as in a mount point whose mount has appeared since.
    fn is_split_by(&self, other: &Sighting) -> bool {
        other.is_used || other.mover != self.mover
    }

    /// Returns whether any directory under this destination has got copies.
    pub(crate) fn was_used(&self, files: &dyn FileSystem) -> Result<bool> {
        let Some(records) = self.records(files)? else { return Ok(false) };
        Ok(records.read()?.iter().any(|sighting| sighting.is_used && sighting.covers_any(&self.archive_ids)))
    }

    /// Deletes and returns the sightings of all other directories. Only an administrator's command may call this.
    pub(crate) fn forget_others(
        &self,
        destination: &dyn Destination,
        files: &dyn FileSystem,
    ) -> Result<Vec<Sighting>> {
        let Some(records) = self.records(files)? else { return Ok(Vec::new()) };
        let others = self.read(&records, destination)?.elsewhere;
        others.iter().try_for_each(|sighting| records.remove(sighting))?;
        Ok(others)
    }

    /// Returns `None` if the file system has no id, or if this user may not read it.
    fn records<'a>(&'a self, files: &'a dyn FileSystem) -> Result<Option<Records<'a>>> {
        // The names depend on the file system's id, because `rsync -X` copies the xattrs to other file systems.
        if self.prefix.get().is_none()
            && let StoredId::Known(id) = files.id()?
        {
            let hash = Checksum::of(format!("{id} {}", self.location).as_bytes()).0;
            self.prefix.get_or_init(|| format!("{XATTR_PREFIX}.{hash:016x}."));
        }

        let Some(prefix) = self.prefix.get() else { return Ok(None) };
        Ok(files.root_xattrs()?.map(|root| Records { root, prefix }))
    }

    fn read(&self, records: &Records<'_>, destination: &dyn Destination) -> Result<Sightings> {
        let mut sightings = Sightings::default();
        for sighting in records.read()? {
            if !sighting.covers_any(&self.archive_ids) {
                continue;
            }
            if destination.has_directory_id(sighting.id)? {
                sightings.here.push(sighting);
            } else {
                sightings.elsewhere.push(sighting);
            }
        }
        Ok(sightings)
    }

    /// Makes sure that this mover's directory has a sighting, which says whether the directory is used.
    fn record(
        &self,
        records: &Records<'_>,
        destination: &dyn Destination,
        here: &[Sighting],
        will_write: bool,
    ) -> Result<()> {
        let is_used = will_write || !destination.list(None, 1)?.is_empty();
        match here.iter().find(|sighting| sighting.covers_all(&self.archive_ids)) {
            Some(unused) if is_used => {
                records.add(&Sighting { is_used, ..unused.clone() })?;
                records.remove(unused)
            }
            Some(_) => Ok(()),
            None => {
                let id = self.new_id(destination, here)?;
                records.add(&Sighting {
                    id,
                    archive_ids: self.archive_ids.clone(),
                    mover: self.mover.clone(),
                    is_used,
                })
            }
        }
    }

    /// Returns an id of the directory that has no sighting.
    fn new_id(&self, destination: &dyn Destination, here: &[Sighting]) -> Result<DirectoryId> {
        let latest = *self.latest_id.lock();
        if let Some(id) = latest
            && here.iter().all(|sighting| sighting.id != id)
            && destination.has_directory_id(id)?
        {
            return Ok(id);
        }

        let id = destination.add_directory_id()?;
        *self.latest_id.lock() = Some(id);
        Ok(id)
    }

    fn split_error(&self, destination: &dyn Destination, other: &Sighting) -> Error {
        let (name, mover) = (destination.name(), &other.mover);
        let finding = if *mover == self.mover {
            format!("{name} is not the directory or bucket that this mover has used before")
        } else {
            format!(
                "{name} on this mover is not the directory or bucket that the mover {mover} has seen there"
            )
        };
        let copies = if other.is_used { " The other one can hold the only copies of files." } else { "" };
        Error::Unavailable(format!(
            "archiving has stopped, because {finding}.{copies} Mount the same archive on all movers, and see \
             \"All movers must see the same archive\" in docs/hsm/mover.md"
        ))
    }
}
