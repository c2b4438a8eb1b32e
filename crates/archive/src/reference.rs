//! The *reference* is an xattr of a Lustre file. It identifies the version of the file that the archive must
//! hold.
//!
//! A mover can freeze at any point, and write its reference long after other movers have written theirs.
//! References are therefore never overwritten. Each has its own extended attribute with a number, and the
//! highest number is current. A mover reads the numbers, checks that the file has not changed, and then
//! creates the next number. If that attribute exists, the mover starts again. So a higher number always
//! describes a later state of the file.
//!
//! The previous reference is emptied, and removed only with the next change. `rsync -X` reads each value of more than 32
//! bytes twice, possibly hours apart, and fails if it has vanished (`send_xattr_request` in rsync's `xattrs.c`).

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Once;

use rustix::fs::XattrFlags;
use rustix::io::Errno;

use crate::posix::record::{Record, RecordError};
use crate::{Error, Fid, Result, Version};

/// The start of the names of all attributes that describe a file's copies. They are not stored with a copy.
pub const XATTR_NAMESPACE: &str = "trusted.coordinatool.";
/// The start of the name of a reference's xattr. The number of the reference follows it.
const XATTR_PREFIX: &str = "trusted.coordinatool.copy.";
/// `XATTR_LIST_MAX` of Linux.
const MAX_LIST_BYTES: usize = 64 << 10;
const MAX_VALUE_BYTES: usize = 1024;
/// The number of attempts to store a reference. An attempt fails only if another mover resumes an old request
/// for the same file at that moment, so a few are enough.
const MAX_ATTEMPTS: usize = 3;

/// The extended attributes of one file.
pub trait Xattrs {
    fn names(&self) -> io::Result<Vec<OsString>>;

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>>;

    /// Fails with `EEXIST` if the file already has the attribute.
    fn create(&self, name: &str, value: &[u8]) -> io::Result<()>;

    /// Succeeds if the file does not have the attribute.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Discards the value, and keeps the name if possible. Does nothing if the file does not have the attribute.
    fn clear(&self, name: &str) -> io::Result<()> {
        self.remove(name)
    }
}

/// The references that a file had at one moment.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// The numbers of the file's reference xattrs, in ascending order.
    numbers: Vec<u64>,
    current: Option<Version>,
}

/// The result of [`References::replace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[must_use]
pub enum Replacement {
    Done,
    /// Another mover has written a reference since `References::read` was called.
    Overtaken,
    /// The file is immutable or append-only, or the caller is not root.
    NotPermitted,
    /// The file has too many other xattrs. It has no reference now.
    NoRoom,
}

/// ldiskfs keeps the small xattrs of a file in its inode and one block, and reports ENOSPC beyond that.
fn lacks_room(error: &io::Error) -> bool {
    matches!(Errno::from_io_error(error), Some(Errno::NOSPC | Errno::TOOBIG))
}

impl References {
    /// Reads the file's references. Each is a numbered extended attribute that identifies an archived
    /// version. Of the references that contain `fid`, the one with the highest number is current.
    ///
    /// Starts again if another mover replaces a reference meanwhile. Fails if a value cannot be parsed before
    /// the current reference is found.
    pub fn read(file: &(impl Xattrs + ?Sized), fid: Fid) -> Result<Self> {
        let failed = |error| Error::lustre("read the file's reference", error);
        let mut previous_numbers = None;
        'list: loop {
            let numbers = numbers_in(&file.names().map_err(failed)?);

            for number in numbers.iter().rev() {
                let value = file.get(&xattr_name(*number)).map_err(failed)?;

                // Another mover may just have replaced this reference, so list the references again.
                if value.as_ref().is_none_or(Vec::is_empty) && previous_numbers.as_ref() != Some(&numbers) {
                    previous_numbers = Some(numbers);
                    continue 'list;
                }

                // The list has not changed. So a missing value is unreadable, and an empty one came from a backup or
                // from another file.
                let value = value.ok_or_else(|| failed(Errno::NODATA.into()))?;
                if value.is_empty() {
                    continue;
                }

                // Skip references that contain another FID. `cp -a` copies them from the source file, with
                // all other xattrs.
                let (described_fid, version) = decode(&value).map_err(|_| unparsable(fid, *number))?;
                if described_fid == fid {
                    return Ok(Self { numbers, current: Some(version) });
                }
            }
            return Ok(Self { numbers, current: None });
        }
    }

    pub fn current(&self) -> Option<Version> {
        self.current
    }

    /// Makes `version` the current reference. The caller must first read `self`, and then check that the file
    /// holds this version.
    pub fn replace(&self, file: &(impl Xattrs + ?Sized), fid: Fid, version: Version) -> Result<Replacement> {
        let number = self.numbers.last().map_or(1, |last| last.saturating_add(1));
        let create = || file.create(&xattr_name(number), encode(fid, version).as_bytes());

        // The old references may leave no room for the new one. No reference is better than a wrong one.
        let mut created = create();
        if created.as_ref().is_err_and(lacks_room) && !self.numbers.is_empty() {
            self.remove(file)?;
            created = create();
        }
        match created {
            Ok(()) => {}
            Err(error) if lacks_room(&error) => {
                tracing::warn!("{fid} has no room for its reference xattr: {error}");
                return Ok(Replacement::NoRoom);
            }
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(Replacement::Overtaken),
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                return Ok(Replacement::NotPermitted);
            }
            Err(error) => return Err(Error::lustre("store the file's reference", error)),
        }

        if let Err(error) = self.discard_obsolete(file) {
            tracing::warn!("{fid} keeps an obsolete reference: {error}");
        }
        Ok(Replacement::Done)
    }

    fn discard_obsolete(&self, file: &(impl Xattrs + ?Sized)) -> io::Result<()> {
        let Some((previous, older)) = self.numbers.split_last() else { return Ok(()) };
        for number in older {
            file.remove(&xattr_name(*number))?;
        }
        file.clear(&xattr_name(*previous))
    }

    /// Like `replace`, but handles `NotPermitted`. In that case, this fails if the file's current reference
    /// has another checksum than `version`. Otherwise it returns `NotPermitted`, and logs a warning once per
    /// process.
    pub fn replace_or_fail_if_conflicting(
        &self,
        file: &(impl Xattrs + ?Sized),
        fid: Fid,
        version: Version,
    ) -> Result<Replacement> {
        let replacement = self.replace(file, fid, version)?;
        if replacement != Replacement::NotPermitted {
            return Ok(replacement);
        }

        // A restore would reject the new copy, because the old reference names other content.
        if self.current.is_some_and(|current| current.checksum != version.checksum) {
            let message = "cannot update the file's reference xattr; clear the file's flags `immutable` and \
                 `append-only` with chattr";
            return Err(Error::Lustre { errno: libc::EPERM, message: message.to_owned() });
        }

        // The file has no reference that conflicts with the new copy, so restores still work. Warn only once,
        // because a mover that does not run as root gets here for every file.
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            tracing::warn!(
                "not permitted to store a reference xattr on {fid}; without this xattr, a restore cannot \
                 detect an outdated copy"
            );
        });
        Ok(replacement)
    }

    /// Removes the references, the current one last.
    pub fn remove(&self, file: &(impl Xattrs + ?Sized)) -> Result<()> {
        for number in &self.numbers {
            file.remove(&xattr_name(*number))
                .map_err(|error| Error::lustre("remove the file's reference", error))?;
        }
        Ok(())
    }
}

/// Archives a file by calling `store`, saves the resulting version as the file's reference, and returns that
/// version. `store` gets the current reference. Before `store` returns a version, it must check that the file
/// still holds that version.
pub fn store_and_refer(
    file: &(impl Xattrs + ?Sized),
    fid: Fid,
    mut store: impl FnMut(Option<Version>) -> Result<Version>,
) -> Result<Version> {
    for _ in 0..MAX_ATTEMPTS {
        let references = References::read(file, fid)?;
        let version = store(references.current())?;
        if references.replace_or_fail_if_conflicting(file, fid, version)? != Replacement::Overtaken {
            return Ok(version);
        }
    }
    Err(Error::Changed)
}

/// Returns the current reference among attributes that have already been read. Ignores the ones that it
/// cannot parse.
pub fn current_among(xattrs: &[(&str, Vec<u8>)], fid: Fid) -> Option<Version> {
    let references = xattrs.iter().filter_map(|(name, value)| Some((number_of(name)?, decode(value).ok()?)));
    let (_, (_, version)) =
        references.filter(|(_, (owner, _))| *owner == fid).max_by_key(|(number, _)| *number)?;
    Some(version)
}

fn unparsable(fid: Fid, number: u64) -> Error {
    let message = format!(
        "the xattr {} of {fid} is damaged, or needs a newer coordinatool; if all movers are up to date, remove it \
             with `setfattr -x`",
        xattr_name(number)
    );
    Error::Lustre { errno: libc::EPROTO, message }
}

fn xattr_name(number: u64) -> String {
    format!("{XATTR_PREFIX}{number}")
}

fn numbers_in(names: &[OsString]) -> Vec<u64> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| number_of(name.to_str()?)).collect();
    numbers.sort_unstable();
    numbers
}

fn number_of(name: &str) -> Option<u64> {
    let number = name.strip_prefix(XATTR_PREFIX)?.parse().ok()?;
    if xattr_name(number) == name { Some(number) } else { None }
}

/// Returns the value of a reference xattr: the file's FID, followed by the checksum record of its copy.
pub fn encode(fid: Fid, version: Version) -> String {
    format!("{fid} {}", Record { version, identity: None })
}

pub fn decode(value: &[u8]) -> std::result::Result<(Fid, Version), RecordError> {
    let text = String::from_utf8_lossy(value);
    let (fid, record) = text.split_once(' ').ok_or(RecordError::Malformed)?;
    let fid = fid.parse().map_err(|_| RecordError::Malformed)?;
    Ok((fid, Record::parse(record.as_bytes())?.version))
}

impl<T: Xattrs + ?Sized> Xattrs for &T {
    fn names(&self) -> io::Result<Vec<OsString>> {
        T::names(self)
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        T::get(self, name)
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        T::create(self, name, value)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        T::remove(self, name)
    }

    fn clear(&self, name: &str) -> io::Result<()> {
        T::clear(self, name)
    }
}

impl Xattrs for File {
    fn names(&self) -> io::Result<Vec<OsString>> {
        list_with(|buffer| rustix::fs::flistxattr(self, buffer))
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        get_with(|buffer| rustix::fs::fgetxattr(self, name, buffer))
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::fsetxattr(self, name, value, XattrFlags::CREATE)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        unless_missing(rustix::fs::fremovexattr(self, name))
    }

    fn clear(&self, name: &str) -> io::Result<()> {
        unless_missing(rustix::fs::fsetxattr(self, name, b"", XattrFlags::REPLACE))
    }
}

/// Accesses xattrs by path. This is used for copies, which must not be opened just to inspect them. Symbolic
/// links are not followed.
impl Xattrs for Path {
    fn names(&self) -> io::Result<Vec<OsString>> {
        list_with(|buffer| rustix::fs::llistxattr(self, buffer))
    }

    fn get(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        get_with(|buffer| rustix::fs::lgetxattr(self, name, buffer))
    }

    fn create(&self, name: &str, value: &[u8]) -> io::Result<()> {
        Ok(rustix::fs::lsetxattr(self, name, value, XattrFlags::CREATE)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        unless_missing(rustix::fs::lremovexattr(self, name))
    }

    fn clear(&self, name: &str) -> io::Result<()> {
        unless_missing(rustix::fs::lsetxattr(self, name, b"", XattrFlags::REPLACE))
    }
}

fn list_with(list: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> io::Result<Vec<OsString>> {
    let mut buffer = vec![0; MAX_LIST_BYTES];
    let length = match list(&mut buffer) {
        Err(Errno::OPNOTSUPP) => 0,
        result => result?,
    };

    let names = buffer[..length].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    Ok(names.map(|name| OsStr::from_bytes(name).to_owned()).collect())
}

fn get_with(get: impl FnOnce(&mut [u8]) -> rustix::io::Result<usize>) -> io::Result<Option<Vec<u8>>> {
    let mut buffer = [0; MAX_VALUE_BYTES];
    match get(&mut buffer) {
        Ok(length) => Ok(Some(buffer[..length].to_vec())),
        Err(Errno::NODATA) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

fn unless_missing(result: rustix::io::Result<()>) -> io::Result<()> {
    match result {
        Err(Errno::NODATA) => Ok(()),
        result => Ok(result?),
    }
}
