//! One attempt to store a copy: write it in a staging directory, save the earlier copy, and publish the new
//! one.
//!
//! An attempt changes the visible copy only by moving its own staged files, and it starts by deleting those
//! of other attempts for the same FID. A mover that was presumed dead therefore cannot overwrite its
//! successor's copy, and no lock is needed.
//!
//! A copy has up to three *parts*, each a file: the data, the Lustre layout, and the *record*, which holds
//! the checksum and the version. A copy is *published* by moving its parts to their final paths.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Timespec, Timestamps, XattrFlags, fsetxattr, futimens};

use super::Posix;
use super::inspect::{DamagedRecord, inspect};
use super::record::{self, Identity, Record};
use super::trash::Bin;
use super::tree::{self, DATA, LAYOUT, OWNER_READ, RECORD, if_exists, with_suffix};
use crate::reference::XATTR_NAMESPACE;
use crate::sys::FileSystemKind;
use crate::transfer::lustre_read_error;
use crate::{Adopt, Control, Destination, Error, Fid, Metadata, NewCopy, Result, Version};

const NEW: &str = ".new";
/// Older movers have no trash, and keep the earlier copy in the staging directory under this suffix. As long
/// as that staged file exists, such a mover may move it back to roll back its attempt.
const PREVIOUS: &str = ".old";

pub(super) struct Attempt<'a> {
    posix: &'a Posix,
    fid: Fid,
    /// `STAGING/FID_RANDOM`, the start of the names of all staged files.
    name_prefix: PathBuf,
    /// The staged parts that are not published yet.
    staged_parts: Vec<&'static str>,
}

/// What happens to the path of a copy that is set aside.
#[derive(Clone, Copy)]
enum OldName {
    /// The copy stays at its path until the new copy replaces it, so restores still find it. This needs hard
    /// links.
    KeepUntilReplaced,
    Remove,
}

impl<'a> Attempt<'a> {
    /// Stores a durable copy, and aborts all other attempts for the same FID. The copy becomes visible only
    /// after `new.approve` has accepted its checksum.
    pub(super) fn run(posix: &'a Posix, new: &NewCopy<'_>, control: &Control) -> Result<()> {
        let fid = new.fid;
        let failed = |error| Error::destination(format_args!("write {}", posix.path(fid).display()), error);
        let mut attempt = Self::new(posix, fid).map_err(failed)?;

        // The copy is written in a staging directory. If that directory is missing, probe that the archive is
        // mounted, and then create the directory. If the archive has copies but no `.coordinatool`, the probe
        // creates `.coordinatool`.
        let data = match if_exists(attempt.create(DATA)).map_err(failed)? {
            Some(data) => data,
            None => {
                posix.probe(Adopt::IfItHoldsCopies)?;
                tree::create_directory(&posix.staging(fid))
                    .and_then(|()| attempt.create(DATA))
                    .map_err(failed)?
            }
        };

        // A mover that was presumed dead must not publish its copy over this one, so delete its staged files.
        abort_attempts(posix, fid, Some(&attempt.name_prefix)).map_err(failed)?;

        // Nothing is visible until the copy is complete and approved.
        let size = new.metadata.attributes.size;
        let checksum = posix.source(new.file, size, &lustre_read_error).copy_to(&data, &failed, control)?;
        let version =
            Version { generation: new.generation, size, checksum, mtime: new.metadata.attributes.mtime };
        attempt.add_metadata_and_sync(data, version, new.metadata).map_err(failed)?;
        (new.approve)(checksum)?;

        attempt.make_current(version, new.metadata).map_err(failed)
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
            let linked = tree::link_shadow(&posix.root, lustre_path, &format.path(fid));
            posix.warn_on_error("create the shadow link", fid, linked);
        }
        posix.sync_parents(&path)?;

        // An earlier copy in the other directory format is obsolete, now that the new one is durable.
        self.set_aside(&other_format, version, metadata, OldName::Remove).map(drop)
    }

    fn new(posix: &'a Posix, fid: Fid) -> io::Result<Self> {
        let name = format!("{}_{:016x}", fid.file_name(), tree::random()?);
        Ok(Self { posix, fid, name_prefix: posix.staging(fid).join(name), staged_parts: Vec::new() })
    }

    fn staged(&self, role: &str, part: &str) -> PathBuf {
        with_suffix(&with_suffix(&self.name_prefix, role), part)
    }

    fn create(&mut self, part: &'static str) -> io::Result<File> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(self.staged(NEW, part))?;
        self.staged_parts.push(part);
        Ok(file)
    }

    /// Adds the record, the attributes and the layout to the data, and makes all of them durable.
    fn add_metadata_and_sync(&mut self, data: File, version: Version, metadata: &Metadata) -> io::Result<()> {
        let record = Record { version, identity: None }.to_string();
        let has_xattr = self.posix.record_in_xattr
            && fsetxattr(&data, record::XATTR, record.as_bytes(), XattrFlags::empty()).is_ok();
        if has_xattr && let Some(data_version) = metadata.data_version_for(version.checksum) {
            let value = data_version.encode(self.fid);
            let stored = fsetxattr(&data, record::DATA_VERSION_XATTR, value.as_bytes(), XattrFlags::empty());
            self.warn_on_error("store the data version", stored.map_err(io::Error::from));
        }
        self.copy_attributes(&data, metadata, record::marked_fraction(version.generation));

        let record_file = if has_xattr {
            None
        } else {
            Some(Record { version, identity: Some(Identity::of(&data.metadata()?)) }.to_string().into_bytes())
        };
        let mut files = vec![data];
        for (part, content) in [(RECORD, &record_file), (LAYOUT, &metadata.layout)] {
            if let Some(content) = content {
                let mut file = self.create(part)?;
                file.write_all(content)?;
                files.push(file);
            }
        }
        self.posix.shared.syncer.sync_files(&files)
    }

    /// Gives the copy the attributes of its file, as far as the options request that. A restore does not need
    /// these attributes, so an error here does not fail the archive request.
    fn copy_attributes(&self, data: &File, metadata: &Metadata, mtime_nanos: i64) {
        if self.posix.options.xattrs {
            self.copy_xattrs(data, metadata);
        }
        if !self.posix.options.attributes {
            return;
        }

        let attributes = metadata.attributes;
        let times = Timestamps {
            last_access: Timespec { tv_sec: attributes.atime, tv_nsec: 0 },
            last_modification: Timespec { tv_sec: attributes.mtime, tv_nsec: mtime_nanos },
        };
        self.warn_on_error("copy the times", futimens(data, &times).map_err(io::Error::from));

        // Drop setuid and setgid, because the copy belongs to root until `fchown` succeeds. Add read
        // permission for the owner, because `fchown` can fail, for example with root squash. The mover then
        // stays the owner, and must be able to read the copy.
        let mode = (attributes.mode & 0o1777) | OWNER_READ;
        self.warn_on_error("copy the mode", data.set_permissions(PermissionsExt::from_mode(mode)));
        self.warn_on_error("copy the owner", fchown(data, Some(attributes.uid), Some(attributes.gid)));
    }

    fn copy_xattrs(&self, data: &File, metadata: &Metadata) {
        for (name, value) in &metadata.xattrs {
            let is_ours = record::is_xattr_of_archive(name)
                || name.as_encoded_bytes().starts_with(XATTR_NAMESPACE.as_bytes());
            if is_ours {
                continue;
            }
            match fsetxattr(data, name, value, XattrFlags::empty()) {
                Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
                Err(errno) => self.warn_on_error("copy an extended attribute", Err(errno.into())),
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
        if if_exists(fs::metadata(self.staged(NEW, DATA)))?.is_none() {
            let message =
                "the staged copy has vanished: another mover took over, or the archive was unmounted";
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }

        self.posix.create_parents(path)?;
        let is_replacement = self.set_aside(path, version, metadata, OldName::KeepUntilReplaced)?;
        let is_local = *self.posix.shared.syncer.kind.lock() == FileSystemKind::LocalDisk;

        // Move the data first, and then the checksum record. In the opposite order, a crash during a repair
        // could leave the old, damaged data without its own record. A restore would treat that data as
        // another tool's copy, and would not verify it.
        for part in [LAYOUT, DATA, RECORD].into_iter().filter(|part| self.staged_parts.contains(part)) {
            let staged = self.staged(NEW, part);
            let visible = with_suffix(path, part);
            // Linux runs one rename between directories at a time, which is slow over a network. A link is
            // faster there, but cannot replace a file.
            if !is_local && !is_replacement && fs::hard_link(&staged, &visible).is_ok() {
                if_exists(fs::remove_file(staged))?;
            } else {
                fs::rename(staged, visible)?;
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
        let earlier_version = match inspect(self.fid, path, DamagedRecord::Ignore) {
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

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        if !self.staged_parts.is_empty() {
            self.posix.warn_on_error("delete the staged copy", self.fid, delete_staged(&self.name_prefix));
        }
    }
}

/// Deletes the staged files of all attempts for `fid`, except the attempt whose `name_prefix` is `keep`.
pub(super) fn abort_attempts(posix: &Posix, fid: Fid, keep: Option<&Path>) -> io::Result<()> {
    let staging = posix.staging(fid);
    let prefix = fid.file_name() + "_";
    for name in tree::names(&staging)?.iter().filter(|name| name.starts_with(&prefix)) {
        let name_prefix = staging.join(name.split('.').next().unwrap_or(name));
        if keep != Some(&name_prefix) {
            delete_staged(&name_prefix)?;
        }
    }
    Ok(())
}

/// Deletes the staged files of one attempt: first the new copy, and then the earlier copy that an older mover
/// keeps for a rollback. Without its new copy, the attempt cannot publish anything, and so never needs a
/// rollback.
fn delete_staged(name_prefix: &Path) -> io::Result<()> {
    [NEW, PREVIOUS].iter().try_for_each(|role| tree::remove_copy(&with_suffix(name_prefix, role)))
}
