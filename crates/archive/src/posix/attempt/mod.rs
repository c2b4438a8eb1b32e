//! One attempt to store a copy: write it in a staging directory, save the earlier copy, and publish the new
//! one.
//!
//! An attempt changes the visible copy only by moving its own staged files, and it starts by deleting those
//! of other attempts for the same FID. A mover that was presumed dead therefore cannot overwrite its
//! successor's copy, and no lock is needed.
//!
//! A copy has up to three *parts*, each a file: the data, the Lustre layout, and the *record*, which holds
//! the checksum and the version. A copy is *published* by moving its parts to their final paths.

mod continuation;

use std::io;
use std::path::{Path, PathBuf};

use rustix::io::Errno;

pub(super) use self::continuation::delete_interrupted;
use super::checkpoint::Checkpoint;
use super::inspect::DamagedRecord;
use super::record::{self, Identity, Record};
use super::trash::Bin;
use super::tree::{self, DATA, LAYOUT, OWNER_READ, RECORD, if_exists, with_suffix};
use super::{NewFile, Posix, Volume};
use crate::reference::XATTR_NAMESPACE;
use crate::transfer::ErrorMapper;
use crate::{Adopt, Control, Destination, Error, Fid, Metadata, NewCopy, Result, Version};

const NEW: &str = ".new";
const CHECKPOINT: &str = ".checkpoint";
/// Older movers have no trash, and keep the earlier copy in the staging directory under this suffix. As long
/// as that staged file exists, such a mover may move it back to roll back its attempt.
const PREVIOUS: &str = ".old";

pub(super) struct Attempt<'a, V: Volume> {
    posix: &'a Posix<V>,
    fid: Fid,
    /// `STAGING/FID_RANDOM`, the start of the names of all staged files.
    name_prefix: PathBuf,
    /// The staged parts that are not published yet.
    staged_parts: Vec<&'static str>,
    /// The latest checkpoint of the staged data.
    checkpoint: Option<Checkpoint>,
}

/// What happens to the path of a copy that is set aside.
#[derive(Clone, Copy)]
enum OldName {
    /// The copy stays at its path until the new copy replaces it, so restores still find it. This needs hard
    /// links.
    KeepUntilReplaced,
    Remove,
}

impl<'a, V: Volume> Attempt<'a, V> {
    /// Stores a durable copy, and aborts all other attempts for the same FID. The copy becomes visible only
    /// after `new.approve` has accepted its checksum.
    pub(super) fn run(posix: &'a Posix<V>, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        let fid = new.fid;
        let failed = |error| Error::destination(format_args!("write {}", posix.path(fid).display()), error);
        let mut attempt = Self::new(posix, fid).map_err(failed)?;

        let data = match attempt.take_over_partial_copy(new.metadata).map_err(failed)? {
            Some(data) => data,
            None => attempt.create_data(&failed)?,
        };

        // A mover that was presumed dead must not publish its copy over this one, so delete its staged files.
        abort_attempts(posix, fid, Some(&attempt.name_prefix)).map_err(failed)?;

        // Nothing is visible until the copy is complete and approved.
        let size = new.metadata.attributes.size;
        let (data, checksum) = attempt.fill(data, new, &failed, control)?;
        let version =
            Version { generation: new.generation, size, checksum, mtime: new.metadata.attributes.mtime };
        attempt.add_metadata_and_sync(data, version, new.metadata).map_err(failed)?;
        (new.approve)(checksum)?;

        attempt.make_current(version, new.metadata).map_err(failed)
    }

    fn create_data(&mut self, failed: ErrorMapper<'_>) -> Result<V::File> {
        if let Some(data) = if_exists(self.create(DATA)).map_err(failed)? {
            return Ok(data);
        }

        // The staging directory is missing. Probe that the archive is mounted before creating it. If the archive
        // has copies but no `.coordinatool`, the probe creates that too.
        self.posix.probe(Adopt::IfItHoldsCopies)?;
        tree::create_directory(&self.posix.volume, &self.posix.staging(self.fid)).map_err(failed)?;
        self.create(DATA).map_err(failed)
    }

    /// Makes the staged copy the file's current copy, durably. An earlier copy is set aside, in whichever of
    /// the two directory formats it is stored.
    fn make_current(&mut self, version: Version, metadata: &Metadata) -> io::Result<()> {
        let Self { posix, fid, .. } = *self;

        // Read the format only once, because a probe can change it at any time. After a change, the new copy
        // would be mistaken for an obsolete copy in the other format.
        let format = posix.format();
        let [path, other_format] = [format, format.other()].map(|format| posix.root.join(format.path(fid)));
        self.publish(&path, version, metadata)?;

        // Create a symbolic link to the copy, as `lhsmtool_posix` does. The link is at the file's Lustre path
        // below the directory `shadow`.
        if posix.options.shadow
            && let Some(lustre_path) = &metadata.path
        {
            let linked = tree::link_shadow(&posix.volume, &posix.root, lustre_path, &format.path(fid));
            posix.warn_on_error("create the shadow link", fid, linked);
        }
        posix.sync_parents(&path)?;

        // An earlier copy in the other directory format is obsolete, now that the new one is durable.
        self.set_aside(&other_format, version, metadata, OldName::Remove).map(drop)
    }

    fn new(posix: &'a Posix<V>, fid: Fid) -> io::Result<Self> {
        let name = format!("{}_{:016x}", fid.file_name(), posix.volume.random()?);
        Ok(Self {
            posix,
            fid,
            name_prefix: posix.staging(fid).join(name),
            staged_parts: Vec::new(),
            checkpoint: None,
        })
    }

    fn staged(&self, role: &str, part: &str) -> PathBuf {
        with_suffix(&with_suffix(&self.name_prefix, role), part)
    }

    fn create(&mut self, part: &'static str) -> io::Result<V::File> {
        let file = self.posix.volume.create(&self.staged(NEW, part))?;
        self.staged_parts.push(part);
        Ok(file)
    }

    /// Adds the record, the attributes and the layout to the data, and makes all of them durable.
    fn add_metadata_and_sync(
        &mut self,
        mut data: V::File,
        version: Version,
        metadata: &Metadata,
    ) -> io::Result<()> {
        let record = Record { version, identity: None }.to_string();
        let has_xattr =
            self.posix.record_in_xattr && data.set_xattr(record::XATTR.as_ref(), record.as_bytes()).is_ok();
        if has_xattr && let Some(data_version) = metadata.data_version_for(version.checksum) {
            let value = data_version.encode(self.fid);
            let stored = data.set_xattr(record::DATA_VERSION_XATTR.as_ref(), value.as_bytes());
            self.warn_on_error("store the data version", stored);
        }
        self.copy_attributes(&mut data, metadata, record::marked_fraction(version.generation));

        let record_file = if has_xattr {
            None
        } else {
            Some(Record { version, identity: Some(Identity::of(&data.stat()?)) }.to_string().into_bytes())
        };
        let mut files = vec![data];
        for (part, content) in [(RECORD, &record_file), (LAYOUT, &metadata.layout)] {
            if let Some(content) = content {
                let mut file = self.create(part)?;
                file.write(content)?;
                files.push(file);
            }
        }
        self.posix.volume.sync_files(&files)
    }

    /// Gives the copy the attributes of its file, as far as the options request that. A restore does not need
    /// these attributes, so an error here does not fail the archive request.
    fn copy_attributes(&self, data: &mut V::File, metadata: &Metadata, mtime_nanos: i64) {
        if self.posix.options.xattrs {
            self.copy_xattrs(data, metadata);
        }
        if !self.posix.options.attributes {
            return;
        }

        let attributes = metadata.attributes;
        self.warn_on_error("copy the times", data.set_times(attributes.atime, attributes.mtime, mtime_nanos));

        // Drop setuid and setgid, because the copy belongs to root until `fchown` succeeds. Add read
        // permission for the owner, because `fchown` can fail, for example with root squash. The mover then
        // stays the owner, and must be able to read the copy.
        let mode = (attributes.mode & 0o1777) | OWNER_READ;
        self.warn_on_error("copy the mode", data.set_mode(mode));
        self.warn_on_error("copy the owner", data.set_owner(attributes.uid, attributes.gid));
    }

    fn copy_xattrs(&self, data: &mut V::File, metadata: &Metadata) {
        for (name, value) in &metadata.xattrs {
            let is_ours = record::is_xattr_of_archive(name)
                || name.as_encoded_bytes().starts_with(XATTR_NAMESPACE.as_bytes());
            if is_ours {
                continue;
            }
            match data.set_xattr(name, value) {
                Err(error) if Errno::from_io_error(&error) == Some(Errno::OPNOTSUPP) => {}
                result => self.warn_on_error("copy an extended attribute", result),
            }
        }
    }

    fn warn_on_error(&self, operation: &'static str, result: io::Result<()>) {
        self.posix.warn_on_error(operation, self.fid, result);
    }

    /// Sets aside the earlier copy at `path`, and then moves the staged files to `path`. Fails if another
    /// attempt has aborted this attempt. The caller syncs the parent directories of `path` afterwards.
    fn publish(&mut self, path: &Path, version: Version, metadata: &Metadata) -> io::Result<()> {
        // Another attempt aborts this attempt by deleting its staged files. This attempt may have staged the
        // layout or the checksum record after that deletion. They must not be published without the data.
        let volume = &self.posix.volume;
        if if_exists(volume.stat(&self.staged(NEW, DATA)))?.is_none() {
            let message =
                "the staged copy has vanished: another mover took over, or the archive was unmounted";
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }

        self.posix.create_parents(path)?;
        let is_replacement = self.set_aside(path, version, metadata, OldName::KeepUntilReplaced)?;

        // The data moves last, because the next attempt would delete a record that is still staged. Until then, the
        // earlier copy's record is in the trash.
        for part in [LAYOUT, RECORD, DATA].into_iter().filter(|part| self.staged_parts.contains(part)) {
            let staged = self.staged(NEW, part);
            let visible = with_suffix(path, part);
            // Linux runs one rename between directories at a time, which is slow over a network. A link is
            // faster there, but cannot replace a file.
            if !volume.is_local() && !is_replacement && volume.link(&staged, &visible).is_ok() {
                if_exists(volume.unlink(&staged))?;
            } else {
                volume.rename(&staged, &visible)?;
            }
        }
        self.staged_parts.clear();
        Ok(())
    }

    /// Puts the earlier copy at `path` into the trash, and returns whether there was one.
    ///
    /// If the file was never archived and that copy does not have the checksum of `new`, the copy belongs to
    /// an earlier file with the same FID. It then goes to `Bin::Displaced` instead, which is never emptied
    /// automatically.
    fn set_aside(
        &self,
        path: &Path,
        new: Version,
        metadata: &Metadata,
        old_name: OldName,
    ) -> io::Result<bool> {
        let earlier_version = match self.posix.inspect_copy(self.fid, path, DamagedRecord::Ignore) {
            Ok(None) => return Ok(false),
            Ok(Some(copy)) => copy.version,
            // An unreadable copy is set aside too. If the whole archive has a fault, moving the copy fails
            // below.
            Err(_) => None,
        };

        // If the earlier copy has the same content as the new copy, an interrupted attempt wrote it for this
        // file. So do not treat it as the copy of an earlier file with this FID.
        let has_same_content = earlier_version.is_some_and(|earlier| earlier.checksum == new.checksum);
        let bin = if metadata.is_first_archive() && !has_same_content { Bin::Displaced } else { Bin::Trash };

        let entry = match old_name {
            OldName::KeepUntilReplaced => self.posix.save_in(bin, self.fid, path)?,
            OldName::Remove => self.posix.move_to(bin, self.fid, path)?,
        };
        if let (Bin::Displaced, Some(entry)) = (bin, &entry) {
            tracing::warn!(
                "{} was never archived, but the archive had a copy under its FID. That copy may belong to a \
                 file that was lost with an MDT, so it is kept as {} until you delete it",
                self.fid,
                entry.display()
            );
        }
        Ok(entry.is_some())
    }
}

impl<V: Volume> Drop for Attempt<'_, V> {
    fn drop(&mut self) {
        if !self.staged_parts.is_empty() {
            self.warn_on_error(
                "delete the staged copy",
                delete_staged(&self.posix.volume, &self.name_prefix),
            );
        }
    }
}

/// Deletes the staged files of all attempts for `fid`, except the attempt whose `name_prefix` is `keep`.
pub(super) fn abort_attempts(posix: &Posix<impl Volume>, fid: Fid, keep: Option<&Path>) -> io::Result<()> {
    let attempts = attempts_for(posix, fid)?;
    let mut others = attempts.iter().filter(|name_prefix| keep != Some(name_prefix.as_path()));
    others.try_for_each(|name_prefix| delete_staged(&posix.volume, name_prefix))
}

/// Returns the `name_prefix` of each attempt that has staged files for `fid`.
fn attempts_for(posix: &Posix<impl Volume>, fid: Fid) -> io::Result<Vec<PathBuf>> {
    let staging = posix.staging(fid);
    let prefix = fid.file_name() + "_";
    let names = tree::names(&posix.volume, &staging)?;
    let own_names = names.iter().filter(|name| name.starts_with(&prefix));
    let mut attempts: Vec<_> =
        own_names.map(|name| staging.join(name.split('.').next().unwrap_or(name))).collect();
    attempts.dedup();
    Ok(attempts)
}

/// Deletes the staged files of one attempt: first the new copy, and then the earlier copy that an older mover
/// keeps for a rollback. Without its new copy, the attempt cannot publish anything, and so never needs a
/// rollback.
fn delete_staged(volume: &impl Volume, name_prefix: &Path) -> io::Result<()> {
    [NEW, PREVIOUS].iter().try_for_each(|role| tree::remove_copy(volume, &with_suffix(name_prefix, role)))?;
    if_exists(volume.unlink(&with_suffix(name_prefix, CHECKPOINT))).map(drop)
}
