//! Creates and reads the marker directory, with the format of new copies and the name of the file system.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use super::tree::{self, Format, if_exists};
use super::{MARKER, NewFile, Posix, Volume};
use crate::{Adopt, Destination, Error, Result};

/// The file in [`MARKER`] that holds the name of the Lustre file system.
const NAME_FILE: &str = "file-system";
/// An empty directory in the marker. If it exists, movers without a configured format write v2, and otherwise
/// v1.
const V2_FLAG: &str = "format-v2";
/// Only the first line of the files with the name and the id counts.
const MAX_OWNER_BYTES: usize = 1024;

/// Whether the directory `.coordinatool` of an archive records the name of our file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecordedName {
    Ours,
    Missing,
}

impl<V: Volume> Posix<V> {
    pub(super) fn record_format(&self, format: Format) -> io::Result<()> {
        let flag = self.root.join(MARKER).join(V2_FLAG);
        match format {
            Format::V1 => self.volume.rmdir(&flag)?,
            Format::V2 => tree::create_directory(&self.volume, &flag)?,
        }
        self.sync_parents(&flag)
    }

    /// Reads what every later call needs to know about a root with a marker.
    pub(super) fn load_properties(&self) -> io::Result<()> {
        self.volume.examine(&self.root)?;

        let is_v2 = if_exists(self.volume.stat(&self.root.join(MARKER).join(V2_FLAG)))?.is_some();
        *self.shared.recorded_format.lock() = Some(if is_v2 { Format::V2 } else { Format::V1 });
        Ok(())
    }

    /// An empty root looks like the mount point of an archive that is not mounted. A root without the marker
    /// therefore counts as available only if it has copies, or with `Adopt::EvenIfEmpty`.
    ///
    /// Unless `adopt` is `Never`, this then creates the marker and records the file system's name in it.
    pub(super) fn probe_without_marker(&self, adopt: Adopt) -> Result<()> {
        // The listing treats a missing root as empty, so check the root first.
        self.volume.open_directory(&self.root).map_err(|cause| self.unavailable(cause))?;
        let first_copy =
            tree::list(&self.volume, &self.root, None, 1).map_err(|cause| self.unavailable(cause))?;
        let is_empty = first_copy.is_empty();
        if is_empty && adopt != Adopt::EvenIfEmpty {
            let cause = format!(
                "it has neither copies nor the marker {MARKER}; mount the archive. If the archive is new, \
                 run `coordinatool-mover --adopt` with the mover's usual options"
            );
            return Err(self.unavailable(cause));
        }
        if adopt == Adopt::Never {
            return Ok(());
        }

        let Err(error) = self.create_marker(is_empty) else { return self.check_or_record_name() };

        // The marker could not be created. Only warn if the archive is available without it, because a full
        // or read-only archive can still serve restores.
        if self.probe(Adopt::Never).is_ok() {
            self.warn_on_error("create the marker", "the archive", Err(error));
            return Ok(());
        }
        Err(Error::destination(format_args!("create {}", self.root.join(MARKER).display()), error))
    }

    pub(super) fn unavailable(&self, cause: impl std::fmt::Display) -> Error {
        Error::Unavailable(format!("the archive {} is unavailable: {cause}", self.name))
    }

    fn create_marker(&self, is_empty: bool) -> io::Result<()> {
        let marker = self.root.join(MARKER);
        tree::create_directory(&self.volume, &marker)?;
        self.sync_parents(&marker)?;

        // Prefer the format v2 for an empty archive. v1 needs six new directories for each copy, and v2 needs
        // at most one.
        if is_empty && self.options.format != Some(Format::V1) {
            self.record_format(Format::V2)?;
        }
        self.load_properties()
    }

    /// Fails if the archive records the name of another Lustre file system.
    pub(super) fn check_name(&self) -> Result<()> {
        let Some(fsname) = &self.fsname else { return Ok(()) };
        if self.shared.name_is_verified.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.verify_name(fsname).map(drop)
    }

    /// Like [`Self::check_name`], but reads the name again, and records ours if the root has none.
    pub(super) fn check_or_record_name(&self) -> Result<()> {
        let Some(fsname) = &self.fsname else { return Ok(()) };
        if self.verify_name(fsname)? == RecordedName::Ours {
            return Ok(());
        }

        let file = self.volume.append(&self.name_path());
        let written = file.and_then(|mut file| file.write(format!("{fsname}\n").as_bytes()));
        // Only warn if the write fails, because a full or read-only archive can still serve restores.
        self.warn_on_error("record the name", fsname, written);

        // Check again, because another mover may have appended another name at the same time. Only the first
        // line of the file counts.
        self.check_name()
    }

    fn verify_name(&self, fsname: &str) -> Result<RecordedName> {
        let path = self.name_path();
        let owner = self.first_word_in(&path)?;
        let owner = owner.as_deref();
        self.shared.name_is_verified.store(owner == Some(fsname), Ordering::Relaxed);

        match owner {
            None => Ok(RecordedName::Missing),
            Some(owner) if owner == fsname => Ok(RecordedName::Ours),
            Some(owner) => Err(Error::Unavailable(format!(
                "the archive {} belongs to the file system {owner}; give {fsname} its own directory, or \
                 delete {} if {fsname} replaces {owner}",
                self.name,
                path.display()
            ))),
        }
    }

    /// Returns `None` if the file is missing or empty.
    pub(super) fn first_word_in(&self, path: &Path) -> Result<Option<String>> {
        let bytes = if_exists(self.volume.read(path, MAX_OWNER_BYTES))
            .map_err(|error| Error::destination(format_args!("read {}", path.display()), error))?
            .unwrap_or_default();
        Ok(String::from_utf8_lossy(&bytes).split_whitespace().next().map(str::to_owned))
    }

    fn name_path(&self) -> PathBuf {
        self.root.join(MARKER).join(NAME_FILE)
    }
}
