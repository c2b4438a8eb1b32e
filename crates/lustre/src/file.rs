//! Queries the HSM state of files and submits HSM requests for them. This works for a file's owner on any
//! Lustre client, without the daemon or privileges.

use std::collections::HashMap;
use std::ffi::CString;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED, HUA_NONE, hsm_user_item};
use lustreapi_sys::request::{MAX_LEN, UserRequest};
use lustreapi_sys::{Fid, xattr};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, SeekFrom, StatxFlags, fstat, seek, statx};
use rustix::io::Errno;

use super::release_guard::ReleaseGuard;
use super::{entry, sys};

/// The HSM state of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HsmFile {
    pub fid: Fid,
    /// `HS_*` flags.
    pub flags: u32,
    /// Id of the archive that holds the file's copy; 0 if there is none.
    pub archive_id: u32,
    /// File size in bytes.
    pub size: u64,
    /// Device number (`st_dev`).
    pub device: u64,
}

/// The reason why a file's HSM state cannot be read. The messages are meant to follow the file's path.
#[derive(Debug, thiserror::Error)]
pub enum HsmFileError {
    #[error("{}", text(.0))]
    Open(io::Error),
    #[error("is a directory")]
    Directory,
    /// The path is a device, a FIFO or a socket.
    #[error("is not a regular file")]
    Special,
    #[error("is not in a Lustre file system")]
    NotLustre,
    /// An ioctl or `stat` call failed.
    #[error("cannot read its HSM state: {}", text(.0))]
    Ask(io::Error),
}

impl HsmFileError {
    /// Returns the underlying errno, if any.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Open(error) | Self::Ask(error) => error.raw_os_error(),
            _ => None,
        }
    }
}

/// Formats an I/O error without the `(os error N)` suffix.
pub fn text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((words, _)) => words.to_owned(),
        None => text,
    }
}

/// Opens a file or directory for ioctls, as `lfs hsm_state` does. This does not restore a released file.
///
/// A regular file that may be written but not read is opened for writing, as `lfs hsm_set` does. That leaves
/// its data, times and HSM state unchanged.
pub(super) fn open_for_ioctl(path: &Path, more_flags: OFlags) -> Result<OwnedFd, Errno> {
    let flags = OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY | more_flags;
    match rustix::fs::open(path, flags | OFlags::RDONLY, Mode::empty()) {
        // The file is not readable, so try to open it for writing. NOCTTY together with ASYNC is
        // `O_LOV_DELAY_CREATE` (lustre_user.h), which prevents the open from allocating OST objects.
        Err(Errno::ACCESS) if path.is_file() => {
            rustix::fs::open(path, flags | OFlags::WRONLY | OFlags::ASYNC, Mode::empty())
                .map_err(|_| Errno::ACCESS)
        }
        opened => opened,
    }
}

/// Opens a regular file for ioctls; symbolic links are followed.
fn open(path: &Path) -> Result<OwnedFd, HsmFileError> {
    let file = open_for_ioctl(path, OFlags::empty()).map_err(|errno| match path.metadata() {
        Ok(metadata) if metadata.is_dir() => HsmFileError::Directory,
        // Sockets, for example, cannot be opened.
        Ok(metadata) if !metadata.is_file() => HsmFileError::Special,
        _ => HsmFileError::Open(errno.into()),
    })?;
    // Request only the file type, because the size would require a query to the OSTs.
    let attributes =
        statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::TYPE).map(|attributes| attributes.stx_mode.into());
    // Fall back to `fstat` on kernels before 4.11, which lack statx(2).
    let mode = attributes.or_else(|_| fstat(&file).map(|stat| stat.st_mode));
    match FileType::from_raw_mode(mode.map_err(|errno| HsmFileError::Ask(errno.into()))?) {
        FileType::RegularFile => Ok(file),
        FileType::Directory => Err(HsmFileError::Directory),
        _ => Err(HsmFileError::Special),
    }
}

fn classify_ioctl_error(error: io::Error) -> HsmFileError {
    match error.raw_os_error() {
        Some(libc::ENOTTY | libc::ENOSYS | libc::EOPNOTSUPP) => HsmFileError::NotLustre,
        _ => HsmFileError::Ask(error),
    }
}

/// Reads the HSM state of a file. Symbolic links are followed.
///
/// # Errors
/// See [`HsmFileError`].
pub fn read_hsm_file(path: &Path) -> Result<HsmFile, HsmFileError> {
    let file = open(path)?;
    let state = sys::state_get(file.as_fd()).map_err(classify_ioctl_error)?;
    let fid = sys::fid_of(file.as_fd()).map_err(classify_ioctl_error)?;
    let stat = fstat(&file).map_err(|errno| HsmFileError::Ask(errno.into()))?;
    // After a restore, `stat` may go on returning the size that the client cached while the file was released
    // (seen on 2.17.57). A seek to the end always queries the OSTs (`ll_file_seek`, llite/file.c), but would
    // block during a restore.
    let size = if state.hus_states & HS_RELEASED == 0 {
        seek(&file, SeekFrom::End(0)).map_err(|errno| HsmFileError::Ask(errno.into()))?
    } else {
        u64::try_from(stat.st_size).unwrap_or(0)
    };
    Ok(HsmFile { fid, flags: state.hus_states, archive_id: state.hus_archive_id, size, device: stat.st_dev })
}

/// Returns how many bytes the file's current request has copied, or `None` if its MDT has no request for it.
/// This makes the MDT scan all its requests (`mdt_hsm_get_action`, mdt/mdt_hsm_cdt_client.c).
///
/// # Errors
/// See [`HsmFileError`].
pub fn request_progress(path: &Path) -> Result<Option<u64>, HsmFileError> {
    let action = sys::current_action(open(path)?.as_fd()).map_err(classify_ioctl_error)?;
    let moved = match { action.hca_location }.length {
        // Until the request runs, `length` is the requested length (the whole file), not the progress.
        u64::MAX => 0,
        length => length,
    };
    // `hca_state` is HPS_WAITING even if there is no request.
    Ok(if action.hca_action != HUA_NONE { Some(moved) } else { None })
}

/// Marks the archive copy of a file as outdated, as `lfs hsm_set --dirty` does. The file's owner and root may
/// do this.
pub fn mark_dirty(path: &Path) -> io::Result<()> {
    let file = open_for_ioctl(path, OFlags::empty())?;
    sys::set_flags(file.as_fd(), HS_DIRTY)
}

/// Returns whether a release would make the file unusable on the clients that have cached it. See
/// [`entry::layout_generation_would_wrap`]. Symbolic links are followed.
pub fn layout_generation_would_wrap(path: &Path) -> io::Result<bool> {
    let path = if path.is_symlink() { path.canonicalize()? } else { std::path::absolute(path)? };
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(Errno::ISDIR.into());
    };

    match open_for_ioctl(parent, OFlags::DIRECTORY) {
        // Only the file's own directory can query the MDT, and a user may release a file in one that is not readable.
        Err(Errno::ACCESS) => cached_generation_would_wrap(&path),
        directory => entry::layout_generation_would_wrap(directory?.as_fd(), &CString::new(name.as_bytes())?),
    }
}

fn cached_generation_would_wrap(path: &Path) -> io::Result<bool> {
    match sys::cached_layout(open_for_ioctl(path, OFlags::empty())?.as_fd()) {
        // The file has no layout.
        Err(error) if error.raw_os_error() == Some(libc::ENODATA) => Ok(false),
        layout => Ok(xattr::layout_generation_would_wrap(&layout?)),
    }
}

/// Returns how many files fit in one request with `data` bytes of user data, given the limit [`MAX_LEN`].
/// Returns `None` if not even one fits.
pub fn max_files_per_request(data: usize) -> Option<usize> {
    let available_bytes = (MAX_LEN - 1).checked_sub(size_of::<lustreapi_sys::abi::hsm_request>() + data)?;
    Some(available_bytes / size_of::<hsm_user_item>()).filter(|max_files| *max_files > 0)
}

/// Groups files by Lustre mount, and keeps an open directory per mount for submitting requests.
#[derive(Debug, Default)]
pub struct Mounts {
    by_directory: HashMap<PathBuf, usize>,
    mounts: Vec<Mount>,
}

#[derive(Debug)]
struct Mount {
    /// Name of the mount's metadata device, which is unique to each mount.
    name: String,
    device: u64,
    directory: OwnedFd,
}

impl Mounts {
    /// Returns the index of the mount that contains a file, for use with [`Self::request`].
    ///
    /// # Errors
    /// Fails if none of the file's parent directories is readable.
    pub fn of(&mut self, path: &Path, file: &HsmFile) -> io::Result<usize> {
        let parent = path.parent().unwrap_or(path);
        if let Some(&index) = self.by_directory.get(parent)
            && self.mounts[index].device == file.device
        {
            return Ok(index);
        }

        let directory = open_nearest_directory(path)?;
        let name = sys::metadata_device(directory.as_fd())?;
        let index = match self.mounts.iter().position(|mount| mount.name == name) {
            Some(index) => index,
            None => {
                self.mounts.push(Mount { name, device: file.device, directory });
                self.mounts.len() - 1
            }
        };

        // Do not cache the result for a symbolic link, which may point to another file system.
        if !path.is_symlink() {
            self.by_directory.insert(parent.to_owned(), index);
        }
        Ok(index)
    }

    /// Submits a request for files of one mount. The MDT stops at the first file that it rejects: earlier
    /// files are submitted and later ones are not (`mdt_hsm_register_hal`, mdt/mdt_hsm_cdt_client.c).
    ///
    /// # Errors
    /// Returns the MDT's error.
    pub fn request(&self, mount: usize, request: &UserRequest<'_>) -> io::Result<()> {
        let directory = &self.mounts.get(mount).ok_or(io::ErrorKind::NotFound)?.directory;
        submit(directory.as_fd(), request)
    }

    /// Returns the guard for the release of a file of one mount.
    ///
    /// # Errors
    /// Fails like [`ReleaseGuard::by_fid`], and with ESTALE if `path` no longer names `fid`.
    #[doc(hidden)]
    pub fn guard_release(&self, mount: usize, path: &Path, fid: Fid) -> io::Result<ReleaseGuard> {
        let mount = self.mounts.get(mount).ok_or(io::ErrorKind::NotFound)?;
        let fsname = super::mount::name_of_device(&mount.name).ok_or(io::ErrorKind::InvalidData)?;
        ReleaseGuard::by_path(mount.directory.as_fd(), &fsname, path, fid)
    }
}

/// Opens the nearest readable directory above a file. Any directory of the file system accepts requests
/// (`ll_dir_ioctl`, llite/dir.c).
fn open_nearest_directory(path: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    for ancestor in path.canonicalize()?.ancestors().skip(1) {
        match rustix::fs::open(ancestor, flags, Mode::empty()) {
            Err(Errno::ACCESS) => {}
            result => return Ok(result?),
        }
    }
    Err(Errno::ACCESS.into())
}

/// Submits a request through any directory of the file system.
pub fn submit(directory: BorrowedFd<'_>, request: &UserRequest<'_>) -> io::Result<()> {
    let mut bytes = request.bytes().ok_or_else(|| io::Error::from_raw_os_error(libc::E2BIG))?;
    match sys::request(directory, &mut bytes) {
        // With the MDT policy NonBlockingRestore, ENODATA means that the restore was submitted.
        Err(error) if error.raw_os_error() == Some(libc::ENODATA) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_that_are_not_lustre_files_give_specific_errors() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let text = |path: &Path| read_hsm_file(path).unwrap_err().to_string();
        assert_eq!(text(&file), "is not in a Lustre file system");
        assert_eq!(text(dir.path()), "is a directory");
        assert_eq!(text(&dir.path().join("none")), "No such file or directory");
        assert_eq!(text(Path::new("/dev/null")), "is not a regular file");
    }

    #[test]
    fn marking_a_file_dirty_returns_the_error_of_the_open_or_the_ioctl() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let errno = || mark_dirty(&file).unwrap_err().raw_os_error();
        assert_eq!(errno(), Some(libc::ENOENT));
        std::fs::write(&file, "").unwrap();
        assert!(matches!(errno(), Some(libc::ENOTTY | libc::EINVAL | libc::ENOSYS | libc::EOPNOTSUPP)));
    }

    #[test]
    fn the_file_count_matches_the_request_size_limit() {
        let files = [(Fid::new(0x400, 1, 0), 0, u64::MAX); 64];
        for data in [0, 5, 1000, 1649] {
            let max_files = max_files_per_request(data).unwrap();
            let fits = |count: usize| {
                let data = vec![0; data];
                let request =
                    UserRequest { action: 11, archive_id: 0, flags: 0, files: &files[..count], data: &data };
                request.bytes().is_some()
            };
            assert!(fits(max_files) && !fits(max_files + 1), "{data}");
        }
        assert_eq!(
            (max_files_per_request(0), max_files_per_request(1650), max_files_per_request(9999)),
            (Some(52), None, None)
        );
    }
}
