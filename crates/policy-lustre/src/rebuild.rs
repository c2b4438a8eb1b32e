//! Implements the port [`Rebuilder`].
//!
//! This code runs as root in directories whose owners can replace any name at any time. It therefore changes
//! attributes only through descriptors, after checking that they refer to an object that it has created.

use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};

use coordinatool_lustre::attributes;
use coordinatool_lustre::import::{UNFINISHED, UNFINISHED_FILE_MODE, import_into};
use coordinatool_lustre::transfer::DELAY_LAYOUT;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, FileType, ORIGIN};
use coordinatool_policy_core::ports::{Creation, Rebuilder, Result};
use lustreapi_sys::abi::hsm_user_import;
use rustix::fs::{self, AtFlags, Gid, Mode, OFlags, Uid};
use rustix::io::Errno;
use rustix::process::geteuid;

use crate::attributes::timestamps;
use crate::client::{DIRECTORY_FLAGS, DirectoryEntry, Lustre};
use crate::errors::{IoResultExt, quoted};
use crate::saved_xattrs::{self, InheritedAcls};
use crate::{project_links, reference};

pub(crate) const UNFINISHED_DIRECTORY_MODE: Mode = UNFINISHED.union(Mode::RWXU);
const NEW_FILE_FLAGS: OFlags =
    OFlags::WRONLY.union(OFlags::CREATE).union(OFlags::EXCL).union(OFlags::CLOEXEC);

impl Rebuilder for Lustre {
    fn create(&self, path: &[u8], attributes: &Attributes) -> Result<Creation> {
        let created = self.at_path(path, |dir_entry| create(dir_entry, attributes));
        let created = created.none_on_errno(Errno::EXIST).or_cannot(|| format!("create {}", quoted(path)))?;
        Ok(created.map_or(Creation::NameInUse, |()| Creation::Created))
    }

    fn create_placeholder(&self, path: &[u8]) -> Result<Fid> {
        let placeholder = self.at_path(path, |dir_entry| {
            if let Some(file) = create_file(dir_entry).none_on_errno(Errno::EXIST)? {
                return attributes::fid(file);
            }
            // The name exists. Do not reuse the file in an ordinary user's undelete: the user could have
            // renamed the placeholder of another user's file to this name.
            let existing = dir_entry.info()?;
            if self.user.is_none() && is_placeholder(&existing.attributes) && !existing.has_hsm_state {
                Ok(existing.fid)
            } else {
                Err(Errno::EXIST.into())
            }
        });
        placeholder.or_cannot(|| format!("create {}", quoted(path)))
    }

    fn discard_placeholder(&self, placeholder: Fid, path: &[u8]) -> Result<()> {
        let discarded = self.at_path(path, |dir_entry| {
            let file = dir_entry.info()?;
            if file.fid == placeholder && is_placeholder(&file.attributes) && !file.has_hsm_state {
                fs::unlinkat(dir_entry.directory, &dir_entry.name, AtFlags::empty())?;
            }
            Ok(())
        });
        discarded.or_cannot(|| format!("remove the temporary file {}", quoted(path)))
    }

    fn import(&self, placeholder: Fid, attributes: &Attributes) -> Result<()> {
        self.entry_by_fid(placeholder)
            .and_then(|dir_entry| import(&dir_entry, attributes))
            .or_cannot(|| format!("turn {placeholder} into a released file"))
    }

    fn link(&self, fid: Fid, path: &[u8]) -> Result<Creation> {
        self.at_path(path, |dir_entry| self.link_at(fid, dir_entry))
            .or_cannot(|| format!("create {}", quoted(path)))
    }

    /// Renames the file with `link` and `unlink`, because Lustre rejects `RENAME_NOREPLACE` (`ll_rename`).
    fn publish(&self, fid: Fid, hidden: &[u8], path: &[u8]) -> Result<Creation> {
        if self.link(fid, path)? == Creation::NameInUse {
            return Ok(Creation::NameInUse);
        }
        let published = self.at_path(hidden, |dir_entry| {
            if hidden != path && dir_entry.is_name_of(fid)? {
                fs::unlinkat(dir_entry.directory, &dir_entry.name, AtFlags::empty())?;
            }
            Ok(Creation::Created)
        });
        published.or_cannot(|| format!("remove the temporary name {}", quoted(hidden)))
    }
}

impl Lustre {
    /// Returns whether a file or directory looks as [`Rebuilder::create`] leaves it if it is interrupted.
    pub fn is_unfinished(file: &Attributes) -> bool {
        is_unfinished(file.uid, file.permissions.into())
    }

    /// Completes the file that an interrupted [`Rebuilder::create`] has left at `path`. Returns whether there
    /// was one.
    pub fn resume_interrupted_creation(&self, path: &[u8], attributes: &Attributes) -> Result<bool> {
        // An unfinished file does not show for which user it was created, so an ordinary user's undelete must
        // not take it over.
        if self.user.is_some() {
            return Ok(false);
        }
        self.at_path(path, |dir_entry| resume_creation(dir_entry, attributes))
            .or_cannot(|| format!("complete {}", quoted(path)))
    }

    pub(crate) fn link_at(&self, fid: Fid, dir_entry: &DirectoryEntry<'_>) -> io::Result<Creation> {
        let is_linked =
            project_links::link(&self.entry_by_fid(fid)?, dir_entry).none_on_errno(Errno::EXIST)?.is_some()
                || dir_entry.is_name_of(fid)?;
        if !is_linked {
            return Ok(Creation::NameInUse);
        }

        // The name exists, whatever this client shows.
        if let Err(error) = show_on_this_client(dir_entry) {
            tracing::warn!("this client may not show the new name of {fid}: {error}");
        }
        Ok(Creation::Created)
    }

    /// Sets the atime and mtime of a directory, which change while its entries are recreated.
    pub fn set_times(&self, path: &[u8], attributes: &Attributes) -> Result<()> {
        let set = || -> io::Result<()> {
            let directory = self.directory_at(path)?;
            if let Some(user) = &self.user
                && fs::fstat(&directory)?.st_uid != user.uid
            {
                return Err(Errno::PERM.into());
            }
            Ok(fs::futimens(directory, &timestamps(attributes))?)
        };
        set().or_cannot(|| format!("set the times of {}", quoted(path)))
    }
}

/// Makes the client forget that a name was missing before a link.
///
/// `ll_link` leaves that to the cancellation of the directory's lock (`ll_lock_cancel_bits`). In a striped
/// directory, that is the lock of a stripe, and it has no effect if any program on this client has looked the
/// stripe up by its FID. The lock of the directory itself has no such fault.
fn show_on_this_client(dir_entry: &DirectoryEntry<'_>) -> io::Result<()> {
    if dir_entry.open(OFlags::PATH).none_on_errno(Errno::NOENT)?.is_some() {
        return Ok(());
    }

    // The first call takes the lock, and the second one makes the MDT cancel it. It sets only the ctime.
    fs::fstat(dir_entry.directory)?;
    Ok(fs::fchown(dir_entry.directory, None, None)?)
}

fn is_unfinished(uid: u32, mode: u32) -> bool {
    uid == geteuid().as_raw() && has_unfinished_mode(mode)
}

pub(crate) fn has_unfinished_mode(mode: u32) -> bool {
    Mode::from_raw_mode(mode) & (UNFINISHED | Mode::RWXG | Mode::RWXO) == UNFINISHED
}

pub(crate) fn is_placeholder(file: &Attributes) -> bool {
    file.file_type == FileType::File && file.size == 0 && is_unfinished(file.uid, file.permissions.into())
}

fn placeholder_was_replaced() -> io::Error {
    io::Error::other("another process has replaced or changed it")
}

pub(crate) fn create_file(dir_entry: &DirectoryEntry<'_>) -> io::Result<OwnedFd> {
    Ok(fs::openat(dir_entry.directory, &dir_entry.name, NEW_FILE_FLAGS | DELAY_LAYOUT, UNFINISHED_FILE_MODE)?)
}

pub(crate) fn create_file_with_default_layout(dir_entry: &DirectoryEntry<'_>) -> io::Result<OwnedFd> {
    Ok(fs::openat(dir_entry.directory, &dir_entry.name, NEW_FILE_FLAGS, UNFINISHED_FILE_MODE)?)
}

pub(crate) fn create_directory(dir_entry: &DirectoryEntry<'_>) -> io::Result<OwnedFd> {
    fs::mkdirat(dir_entry.directory, &dir_entry.name, UNFINISHED_DIRECTORY_MODE)?;
    open_new_directory(dir_entry)
}

pub(crate) fn open_new_directory(dir_entry: &DirectoryEntry<'_>) -> io::Result<OwnedFd> {
    let directory = dir_entry.open(DIRECTORY_FLAGS)?;
    let stat = fs::fstat(&directory)?;
    if is_unfinished(stat.st_uid, stat.st_mode) { Ok(directory) } else { Err(placeholder_was_replaced()) }
}

/// Creates a directory, a symbolic link or an empty file, with all its attributes.
pub(crate) fn create(dir_entry: &DirectoryEntry<'_>, attributes: &Attributes) -> io::Result<()> {
    match attributes.file_type {
        FileType::File => finish(&create_file(dir_entry)?, attributes),
        FileType::Directory => finish(&create_directory(dir_entry)?, attributes),
        FileType::Symlink => {
            fs::symlinkat(attributes.link_target.as_slice(), dir_entry.directory, &dir_entry.name)?;
            finish_symlink(dir_entry, attributes)
        }
        FileType::Special => Err(Errno::OPNOTSUPP.into()),
    }
}

/// Creates a FIFO or a socket.
pub(crate) fn create_node(
    dir_entry: &DirectoryEntry<'_>,
    kind: fs::FileType,
    attributes: &Attributes,
) -> io::Result<()> {
    fs::mknodat(dir_entry.directory, &dir_entry.name, kind, UNFINISHED_FILE_MODE, 0)?;
    finish_node(dir_entry, attributes)
}

/// Completes the file that an interrupted `create` or `create_node` has left. Returns whether there was one.
pub(crate) fn resume_creation(dir_entry: &DirectoryEntry<'_>, attributes: &Attributes) -> io::Result<bool> {
    let Some(info) = dir_entry.info().none_on_errno(Errno::NOENT)? else { return Ok(false) };
    let found = &info.attributes;
    if found.file_type != attributes.file_type {
        return Ok(false);
    }

    let is_ours = has_unfinished_mode(found.permissions.into()) && may_own_unfinished(found.uid, attributes);
    let flags = match found.file_type {
        FileType::Directory if is_ours => DIRECTORY_FLAGS,
        FileType::File if is_ours && found.size == 0 && attributes.size == 0 => OFlags::NONBLOCK,
        FileType::Special if is_ours => return finish_node(dir_entry, attributes).map(|()| true),
        // A symbolic link has no mode that could mark it as unfinished. It gets its owner last, so the owner
        // marks it instead.
        FileType::Symlink
            if found.uid == geteuid().as_raw()
                && (found.uid, found.gid, found.mtime)
                    != (attributes.uid, attributes.gid, attributes.mtime)
                && dir_entry.link_target()? == attributes.link_target =>
        {
            return finish_symlink(dir_entry, attributes).map(|()| true);
        }
        _ => return Ok(false),
    };

    let file = dir_entry.open(flags)?;
    if attributes::fid(&file)? != info.fid {
        return Err(placeholder_was_replaced());
    }
    finish(&file, attributes).map(|()| true)
}

/// Returns whether an unfinished file can belong to `uid`. A file gets its final owner before its mode, so it
/// can have that owner while it is unfinished.
fn may_own_unfinished(uid: u32, wanted: &Attributes) -> bool {
    [geteuid().as_raw(), wanted.uid].contains(&uid)
}

fn finish_symlink(dir_entry: &DirectoryEntry<'_>, attributes: &Attributes) -> io::Result<()> {
    let link = dir_entry.open(OFlags::PATH)?;
    // `readlinkat` fails for any other type of file.
    if fs::fstat(&link)?.st_uid != geteuid().as_raw()
        || fs::readlinkat(&link, "", Vec::new())?.as_bytes() != attributes.link_target
    {
        return Err(placeholder_was_replaced());
    }
    fs::utimensat(fs::CWD, path_of(&link), &timestamps(attributes), AtFlags::empty())?;
    set_owner(&link, attributes)
}

/// Of its xattrs, a FIFO or socket gets only the ACL.
fn finish_node(dir_entry: &DirectoryEntry<'_>, attributes: &Attributes) -> io::Result<()> {
    let node = dir_entry.open(OFlags::PATH)?;
    let stat = fs::fstat(&node)?;
    let is_node =
        matches!(fs::FileType::from_raw_mode(stat.st_mode), fs::FileType::Fifo | fs::FileType::Socket);
    if !is_node || !has_unfinished_mode(stat.st_mode) || !may_own_unfinished(stat.st_uid, attributes) {
        return Err(placeholder_was_replaced());
    }

    saved_xattrs::restore_acl_at(&path_of(&node), attributes)?;
    set_owner(&node, attributes)?;
    fs::utimensat(fs::CWD, path_of(&node), &timestamps(attributes), AtFlags::empty())?;
    Ok(fs::chmod(path_of(&node), restored_mode(attributes)?)?)
}

/// Returns a path that resolves to the file itself, even to a symbolic link. `futimens` and `fchmod` reject
/// an `O_PATH` descriptor.
fn path_of(file: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", file.as_raw_fd())
}

/// The mode comes last, because it shows that the file is finished.
pub(crate) fn finish(file: &OwnedFd, attributes: &Attributes) -> io::Result<()> {
    set_project(file, attributes)?;
    saved_xattrs::restore(file, attributes, InheritedAcls::Possible)?;
    set_owner(file, attributes)?;
    fs::futimens(file, &timestamps(attributes))?;
    Ok(fs::fchmod(file, restored_mode(attributes)?)?)
}

/// A file loses its setuid and setgid bits, because its content may not be the version on which they were
/// set.
pub(crate) fn restored_mode(attributes: &Attributes) -> io::Result<Mode> {
    let permissions = match saved_xattrs::access_acl(attributes)? {
        Some(acl) => attributes.permissions & 0o7000 | acl.mode(),
        None => attributes.permissions,
    };

    let mode = Mode::from_raw_mode(permissions.into());
    if attributes.file_type == FileType::Directory {
        Ok(mode)
    } else {
        Ok(mode - (Mode::SUID | Mode::SGID | UNFINISHED))
    }
}

fn set_owner(file: &OwnedFd, attributes: &Attributes) -> io::Result<()> {
    let uid = Uid::from_raw_unchecked(attributes.uid);
    let gid = Gid::from_raw_unchecked(attributes.gid);
    Ok(fs::chownat(file, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?)
}

/// Sets the project, and for a directory also the flag that makes new entries inherit it. The index does not
/// store that flag, but project directories normally have it.
pub(crate) fn set_project(file: impl AsFd, wanted: &Attributes) -> io::Result<()> {
    match wanted.project {
        Some(project) if project != attributes::project(&file).unwrap_or_default() => {
            attributes::set_project(file, project, wanted.file_type == FileType::Directory && project != 0)
        }
        _ => Ok(()),
    }
}

/// Turns the placeholder at `dir_entry` into a released file with `attributes`. The placeholder is the empty,
/// private file that `create_placeholder` has made. No data is copied, and the archive is not touched.
///
/// The call can be repeated. A file that is no placeholder but has an HSM state counts as already imported,
/// and stays unchanged. Any other file is an error.
fn import(dir_entry: &DirectoryEntry<'_>, attributes: &Attributes) -> io::Result<()> {
    let current = dir_entry.info()?;
    if !is_placeholder(&current.attributes) {
        // After a complete import, the owner may have written to the file. A second import would discard that
        // data.
        return if current.has_hsm_state { Ok(()) } else { Err(placeholder_was_replaced()) };
    }

    // The open must not create a layout, because the import gives the file a released one.
    let file = File::from(dir_entry.open(OFlags::WRONLY | DELAY_LAYOUT)?);
    let import = prepare_import(&file, current.fid, attributes, InheritedAcls::Possible)?;

    // An import resets the data version. If the file then lost its reference, nothing would show that it was
    // archived again after its recovery. So it must not keep an origin that is outdated.
    if let Some(origin) = attributes.origin()
        && reference::supersedes(&file, current.fid, origin)?
    {
        saved_xattrs::remove_if_present(&file, ORIGIN)?;
    }
    import_into(&file, import)
}

/// Gives the open placeholder `file` the attributes that an import does not set. Returns the remaining
/// attributes, as the argument for the import.
pub(crate) fn prepare_import(
    file: &File,
    fid: Fid,
    attributes: &Attributes,
    inherited: InheritedAcls,
) -> io::Result<hsm_user_import> {
    set_project(file, attributes)?;
    saved_xattrs::restore(file, attributes, inherited)?;
    // The reference names the length and checksum of the archived version, so that a restore can reject a
    // wrong copy.
    if let Some(reference) = attributes.reference {
        reference::restore(file, fid, reference)?;
    }
    if let Some(origin) = attributes.origin() {
        saved_xattrs::claim_origin(file, fid, origin)?;
    }

    // The import comes last. It sets the size, owner and mode together, after which the file is no
    // placeholder any more.
    Ok(hsm_user_import {
        hui_size: attributes.size,
        hui_atime: attributes.atime.0.cast_unsigned(),
        hui_mtime: attributes.mtime.0.cast_unsigned(),
        hui_atime_ns: 0,
        hui_mtime_ns: 0,
        hui_uid: attributes.uid,
        hui_gid: attributes.gid,
        hui_mode: restored_mode(attributes)?.bits(),
        hui_archive_id: attributes.hsm.archive.0,
    })
}
