//! One attempt to store a copy: write it in a staging directory, publish it, then confirm or roll back.
//!
//! An attempt changes the visible copy only by moving its own staged files, and it starts by deleting those
//! of other attempts for the same FID. A mover that was presumed dead therefore cannot overwrite its
//! successor's copy, and no lock is needed.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use rustix::fs::{Timespec, Timestamps, XattrFlags, fsetxattr, futimens};
use rustix::rand::{GetRandomFlags, getrandom};

use super::record::{self, Identity, Record};
use super::tree::{self, DATA, LAYOUT, PARTS, RECORD, if_exists, with_suffix};
use super::{Posix, inspect};
use crate::transfer::lustre_read_error;
use crate::{
    Adopt, Control, CopyInfo, Destination, Error, Fid, Generation, Metadata, NewCopy, Result, Stamp, Stored,
    Version, sys,
};

const NEW: &str = ".new";
const PREVIOUS: &str = ".old";

pub struct Attempt {
    posix: Posix,
    fid: Fid,
    /// `STAGING/FID_RANDOM`, the start of the names of all staged files.
    stem: PathBuf,
    /// The staged parts that are not published yet.
    new_parts: Vec<&'static str>,
    previous_parts: Vec<&'static str>,
    previous: Option<CopyInfo>,
    generation: Generation,
}

impl Attempt {
    pub fn run(posix: &Posix, new: &NewCopy<'_>, control: &Control) -> Result<Self> {
        let fid = new.fid;
        let failed = |error| Error::destination(format_args!("write {}", posix.path(fid).display()), error);
        let mut attempt = Self::new(posix, new).map_err(failed)?;
        let data = match if_exists(attempt.create(DATA)).map_err(failed)? {
            Some(data) => data,
            None => {
                posix.probe(Adopt::IfItHoldsCopies)?;
                tree::create_directory(&posix.staging(fid))
                    .and_then(|()| attempt.create(DATA))
                    .map_err(failed)?
            }
        };
        abort_attempts(posix, fid, Some(&attempt.stem)).map_err(failed)?;

        let size = new.metadata.attributes.size;
        let checksum = posix.source(new.file, size, &lustre_read_error).copy_to(&data, &failed, control)?;
        let version =
            Version { generation: new.generation, size, checksum, mtime: new.metadata.attributes.mtime };
        let is_local = sys::is_on_local_disk(&data);
        attempt.finish(data, version, new.metadata).map_err(failed)?;
        (new.approve)(checksum)?;
        attempt.publish(is_local).map_err(failed)?;
        if let Some(path) = new.metadata.path.as_ref().filter(|_| posix.options.shadow) {
            let linked = tree::link_shadow(&posix.root, path, &posix.options.format.path(fid));
            posix.warn_on_error("create the shadow link", fid, linked);
        }
        posix.sync_parents(&posix.path(fid)).map_err(failed)?;
        Ok(attempt)
    }

    fn new(posix: &Posix, new: &NewCopy<'_>) -> io::Result<Self> {
        let mut random = [0; 8];
        getrandom(&mut random, GetRandomFlags::empty())?;
        let name = format!("{}_{:016x}", new.fid.file_name(), u64::from_ne_bytes(random));
        Ok(Self {
            posix: posix.clone(),
            fid: new.fid,
            stem: posix.staging(new.fid).join(name),
            new_parts: Vec::new(),
            previous_parts: Vec::new(),
            previous: new.previous.cloned(),
            generation: new.generation,
        })
    }

    fn staged(&self, role: &str, part: &str) -> PathBuf {
        with_suffix(&with_suffix(&self.stem, role), part)
    }

    fn create(&mut self, part: &'static str) -> io::Result<File> {
        let file = File::options().write(true).create_new(true).mode(0o600).open(self.staged(NEW, part))?;
        self.new_parts.push(part);
        Ok(file)
    }

    /// Adds the record, the attributes and the layout to the data, and makes all of them durable.
    fn finish(&mut self, data: File, version: Version, metadata: &Metadata) -> io::Result<()> {
        if data.metadata()?.len() != version.size {
            data.set_len(version.size)?;
        }
        let record = Record { version, identity: None }.to_string();
        let record_file = if self.posix.record_in_xattr
            && fsetxattr(&data, record::XATTR, record.as_bytes(), XattrFlags::empty()).is_ok()
        {
            self.copy_attributes(&data, metadata, 0);
            None
        } else {
            // See `Identity::describes`. Whole microseconds survive more protocols than nanoseconds.
            self.copy_attributes(&data, metadata, (version.generation.0 % 999_999 + 1) as i64 * 1000);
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
        self.posix.shared.syncer.sync(&files, &[])
    }

    /// A restore does not need these attributes, so a failure does not fail the archive.
    fn copy_attributes(&self, data: &File, metadata: &Metadata, mtime_nanos: i64) {
        let report = |operation, result| self.posix.warn_on_error(operation, self.fid, result);
        for (name, value) in &metadata.xattrs {
            if self.posix.options.xattrs && name != record::XATTR && name != Stamp::XATTR {
                match fsetxattr(data, name, value, XattrFlags::empty()) {
                    Ok(()) | Err(rustix::io::Errno::OPNOTSUPP) => {}
                    Err(errno) => report("copy an extended attribute", Err(errno.into())),
                }
            }
        }
        if self.posix.options.attributes {
            let attributes = metadata.attributes;
            let times = Timestamps {
                last_access: Timespec { tv_sec: attributes.atime, tv_nsec: 0 },
                last_modification: Timespec { tv_sec: attributes.mtime, tv_nsec: mtime_nanos },
            };
            report("copy the times", futimens(data, &times).map_err(io::Error::from));
            // Without setuid and setgid: the copy belongs to root until the next call, which can fail.
            report(
                "copy the mode",
                data.set_permissions(PermissionsExt::from_mode(attributes.mode & 0o1777)),
            );
            report("copy the owner", fchown(data, Some(attributes.uid), Some(attributes.gid)));
        }
    }

    fn publish(&mut self, is_local: bool) -> io::Result<()> {
        // An aborted attempt must not publish the parts that it created after the abort either.
        if if_exists(fs::metadata(self.staged(NEW, DATA)))?.is_none() {
            let message =
                "the staged copy has vanished: another mover took over, or the archive was unmounted";
            return Err(io::Error::new(io::ErrorKind::NotFound, message));
        }
        let path = self.posix.path(self.fid);
        tree::create_parents(&self.posix.root, &path)?;
        if self.previous.is_some() {
            self.keep_previous(&path)?;
        }
        // The record follows the data. Otherwise a crash during a repair could strip the damaged copy of its
        // record, and it would pass for another tool's copy.
        for part in [LAYOUT, DATA, RECORD].into_iter().filter(|part| self.new_parts.contains(part)) {
            let staged = self.staged(NEW, part);
            let visible = with_suffix(&path, part);
            // Linux runs one rename between directories at a time, which is slow over a network.
            if !is_local && self.previous.is_none() && fs::hard_link(&staged, &visible).is_ok() {
                if_exists(fs::remove_file(staged))?;
            } else {
                fs::rename(staged, visible)?;
            }
        }
        self.new_parts.clear();
        Ok(())
    }

    fn keep_previous(&mut self, path: &Path) -> io::Result<()> {
        for part in PARTS {
            match if_exists(fs::hard_link(with_suffix(path, part), self.staged(PREVIOUS, part))) {
                Ok(Some(())) => self.previous_parts.push(part),
                Ok(None) => {}
                // The file system has no hard links.
                Err(error)
                    if matches!(
                        error.kind(),
                        io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported
                    ) =>
                {
                    self.posix.warn_on_error("keep the previous copy", self.fid, Err(error));
                }
                Err(error) => return Err(error),
            }
        }
        self.posix.sync_parents(&self.stem)
    }

    fn delete_previous(&self) -> io::Result<()> {
        for part in &self.previous_parts {
            if_exists(fs::remove_file(self.staged(PREVIOUS, part)))?;
        }
        Ok(())
    }

    /// A first copy stays: deleting it could race with another mover, and it is harmless.
    fn reinstate_previous(&self) -> io::Result<()> {
        let path = self.posix.path(self.fid);
        // Other copytools replace the copy without aborting this attempt.
        let current = inspect(self.fid, &path).map_err(io::Error::other)?.and_then(|copy| copy.version);
        let is_ours = current.is_some_and(|version| version.generation == self.generation);
        if !is_ours || !self.previous_parts.contains(&DATA) {
            return self.delete_previous();
        }
        for part in &self.previous_parts {
            if_exists(fs::rename(self.staged(PREVIOUS, part), with_suffix(&path, part)))?;
        }
        self.posix.sync_parents(&path)
    }
}

impl Stored for Attempt {
    fn confirm(self: Box<Self>) -> Result<()> {
        let failed = self.posix.failure("delete the previous copy of", self.fid);
        let [_, other_format] = self.posix.paths(self.fid);
        if self.previous.is_some() && inspect(self.fid, &other_format)? == self.previous {
            tree::remove_copy(&other_format).map_err(&failed)?;
        }
        self.delete_previous().map_err(failed)
    }

    fn roll_back(self: Box<Self>) -> Result<()> {
        self.reinstate_previous().map_err(self.posix.failure("return to the previous copy of", self.fid))
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        if !self.new_parts.is_empty() {
            self.posix.warn_on_error("delete the staged copy", self.fid, delete_staged(&self.stem));
        }
    }
}

/// Deletes the staged files of all attempts for `fid`, except the attempt whose stem is `keep`.
pub fn abort_attempts(posix: &Posix, fid: Fid, keep: Option<&Path>) -> io::Result<()> {
    let staging = posix.staging(fid);
    let prefix = fid.file_name() + "_";
    for name in tree::names(&staging)?.iter().filter(|name| name.starts_with(&prefix)) {
        let stem = staging.join(name.split('.').next().unwrap_or(name));
        if keep != Some(&stem) {
            delete_staged(&stem)?;
        }
    }
    Ok(())
}

/// The order matters: an attempt that has lost its new copy can no longer publish, and so not roll back.
fn delete_staged(stem: &Path) -> io::Result<()> {
    [NEW, PREVIOUS].iter().try_for_each(|role| tree::remove_copy(&with_suffix(stem, role)).map(drop))
}
