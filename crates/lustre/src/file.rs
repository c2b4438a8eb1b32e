//! Files as their owner has them on any client node: what HSM knows of them, and requests about them. No daemon is needed and
//! no privilege.

use std::collections::HashMap;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED, HUA_NONE, hsm_user_item};
use lustreapi_sys::request::{MAX_LEN, UserRequest};
use rustix::fs::{AtFlags, FileType, Mode, OFlags, SeekFrom, StatxFlags, fstat, seek, statx};
use rustix::io::Errno;

use super::sys;

/// What HSM knows of a file.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HsmFile {
    /// Which one.
    pub fid: Fid,
    /// `HS_*`.
    pub flags: u32,
    /// The archive that has its copy; 0 for none.
    pub archive_id: u32,
    /// Its length in bytes.
    pub size: u64,
    /// The device that it is on, as `stat` has it.
    pub device: u64,
}

/// Why nothing is known of a file.
#[derive(Debug, thiserror::Error)]
pub enum LookError {
    /// It cannot be opened.
    #[error("{}", text(.0))]
    Open(io::Error),
    /// It is a directory.
    #[error("is a directory")]
    Directory,
    /// It is a device, a pipe or a socket.
    #[error("is not a regular file")]
    Special,
    /// It is on something else.
    #[error("is not in a Lustre file system")]
    NotLustre,
    /// Lustre refuses to say.
    #[error("Lustre does not say its state: {}", text(.0))]
    Ask(io::Error),
}

impl LookError {
    /// The system's error, where there is one.
    pub fn errno(&self) -> Option<i32> {
        match self {
            Self::Open(error) | Self::Ask(error) => error.raw_os_error(),
            _ => None,
        }
    }
}

/// An error without its number.
pub fn text(error: &io::Error) -> String {
    let text = error.to_string();
    match text.split_once(" (os error") {
        Some((words, _)) => words.to_owned(),
        None => text,
    }
}

/// Opens a file or directory for ioctls, as `lfs hsm_state` does. This does not restore a released file.
///
/// A regular file that may be written but not read is opened for writing, as `lfs hsm_set` does. That leaves its data, times
/// and HSM state unchanged.
pub(super) fn open_for_ioctl(path: &Path, more_flags: OFlags) -> Result<OwnedFd, Errno> {
    let flags = OFlags::NONBLOCK | OFlags::CLOEXEC | OFlags::NOCTTY | more_flags;
    match rustix::fs::open(path, flags | OFlags::RDONLY, Mode::empty()) {
        // NOCTTY with ASYNC is `O_LOV_DELAY_CREATE` (lustre_user.h): a file without OST objects does not get any.
        Err(Errno::ACCESS) if path.is_file() => {
            rustix::fs::open(path, flags | OFlags::WRONLY | OFlags::ASYNC, Mode::empty())
                .map_err(|_| Errno::ACCESS)
        }
        opened => opened,
    }
}

/// Opens a regular file for ioctls; symbolic links are followed.
fn open(path: &Path) -> Result<OwnedFd, LookError> {
    let file = open_for_ioctl(path, OFlags::empty()).map_err(|errno| match path.metadata() {
        Ok(metadata) if metadata.is_dir() => LookError::Directory,
        // Sockets, for example, cannot be opened.
        Ok(metadata) if !metadata.is_file() => LookError::Special,
        _ => LookError::Open(errno.into()),
    })?;
    // Only the type: the size would cost a query to the OSTs.
    let about = statx(&file, "", AtFlags::EMPTY_PATH, StatxFlags::TYPE).map(|about| about.stx_mode.into());
    // Linux has statx(2) from 4.11.
    let mode = about.or_else(|_| fstat(&file).map(|stat| stat.st_mode));
    match FileType::from_raw_mode(mode.map_err(|errno| LookError::Ask(errno.into()))?) {
        FileType::RegularFile => Ok(file),
        FileType::Directory => Err(LookError::Directory),
        _ => Err(LookError::Special),
    }
}

fn refused(error: io::Error) -> LookError {
    match error.raw_os_error() {
        Some(libc::ENOTTY | libc::ENOSYS | libc::EOPNOTSUPP) => LookError::NotLustre,
        _ => LookError::Ask(error),
    }
}

/// Looks at a file; symbolic links are followed.
///
/// # Errors
/// See [`LookError`].
pub fn look(path: &Path) -> Result<HsmFile, LookError> {
    let file = open(path)?;
    let state = sys::state_get(file.as_fd()).map_err(refused)?;
    let fid = sys::fid_of(file.as_fd()).map_err(refused)?;
    let stat = fstat(&file).map_err(|errno| LookError::Ask(errno.into()))?;
    // After a restore, `stat` may go on returning the size that the client cached while the file was released (seen on
    // 2.17.57). A seek to the end always queries the OSTs (`ll_file_seek`, llite/file.c), but would block during a restore.
    let size = if state.hus_states & HS_RELEASED == 0 {
        seek(&file, SeekFrom::End(0)).map_err(|errno| LookError::Ask(errno.into()))?
    } else {
        u64::try_from(stat.st_size).unwrap_or(0)
    };
    Ok(HsmFile { fid, flags: state.hus_states, archive_id: state.hus_archive_id, size, device: stat.st_dev })
}

/// How many bytes the request of a file has moved, or `None` if its MDT has no request for it. Costs the MDT a look through all
/// its requests (`mdt_hsm_get_action`, mdt/mdt_hsm_cdt_client.c).
///
/// # Errors
/// See [`LookError`].
pub fn under_way(path: &Path) -> Result<Option<u64>, LookError> {
    let action = sys::current_action(open(path)?.as_fd()).map_err(refused)?;
    let moved = match { action.hca_location }.length {
        // Until it runs, that is what is to be moved.
        u64::MAX => 0,
        length => length,
    };
    // `hca_state` is HPS_WAITING even if there is no request.
    Ok((action.hca_action != HUA_NONE).then_some(moved))
}

/// Marks the archive copy of a file as outdated, as `lfs hsm_set --dirty` does. The file's owner and root may do this.
pub fn mark_dirty(path: &Path) -> io::Result<()> {
    let file = open_for_ioctl(path, OFlags::empty())?;
    sys::set_flags(file.as_fd(), HS_DIRTY)
}

/// How many files one request may have with so many bytes of data: [`MAX_LEN`]. `None` if the data alone is too long.
pub fn most_files(data: usize) -> Option<usize> {
    let room = (MAX_LEN - 1).checked_sub(size_of::<lustreapi_sys::abi::hsm_request>() + data)?;
    Some(room / size_of::<hsm_user_item>()).filter(|most| *most > 0)
}

/// The mounted file systems of some files, and where to hand in requests for them.
#[derive(Debug, Default)]
pub struct Mounts {
    by_directory: HashMap<PathBuf, usize>,
    mounts: Vec<Mount>,
}

#[derive(Debug)]
struct Mount {
    /// Of its metadata device, which each mount has of its own.
    name: String,
    device: u64,
    directory: OwnedFd,
}

impl Mounts {
    /// The mount that a file is in: a number for [`Self::request`].
    ///
    /// # Errors
    /// When no directory above the file may be read.
    pub fn of(&mut self, path: &Path, file: &HsmFile) -> io::Result<usize> {
        let directory = path.parent().unwrap_or(path);
        if let Some(at) = self.by_directory.get(directory)
            && self.mounts[*at].device == file.device
        {
            return Ok(*at);
        }
        let real = path.canonicalize()?;
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
        // Any directory of the file system takes requests (`ll_dir_ioctl`, llite/dir.c): the nearest that may be read.
        let opened = real.ancestors().skip(1).map(|above| rustix::fs::open(above, flags, Mode::empty()));
        let opened = opened.into_iter().find(|opened| !matches!(opened, Err(Errno::ACCESS)));
        let opened = opened.unwrap_or(Err(Errno::ACCESS))?;
        let name = sys::metadata_device(opened.as_fd())?;
        let at = self.mounts.iter().position(|mount| mount.name == name).unwrap_or(self.mounts.len());
        if at == self.mounts.len() {
            self.mounts.push(Mount { name, device: file.device, directory: opened });
        }
        // A link may lead anywhere.
        if !path.is_symlink() {
            self.by_directory.insert(directory.to_owned(), at);
        }
        Ok(at)
    }

    /// Hands in a request for files of one mount. An MDT stops at the first file that it refuses; those before it are requested
    /// then, those behind it are not (`mdt_hsm_register_hal`, mdt/mdt_hsm_cdt_client.c).
    ///
    /// # Errors
    /// The MDT's answer.
    pub fn request(&self, mount: usize, request: &UserRequest<'_>) -> io::Result<()> {
        let directory = &self.mounts.get(mount).ok_or(io::ErrorKind::NotFound)?.directory;
        hand_in(directory.as_fd(), request)
    }
}

/// Hands in a request at any directory of a file system.
pub(super) fn hand_in(directory: BorrowedFd<'_>, request: &UserRequest<'_>) -> io::Result<()> {
    let mut bytes = request.bytes().ok_or_else(|| io::Error::from_raw_os_error(libc::E2BIG))?;
    match sys::request(directory, &mut bytes) {
        // The MDT's policy is NonBlockingRestore: it is requested.
        Err(error) if error.raw_os_error() == Some(libc::ENODATA) => Ok(()),
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_file_of_a_lustre_is_told() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        std::fs::write(&file, "").unwrap();
        let text = |path: &Path| look(path).unwrap_err().to_string();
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
    fn a_request_is_as_long_as_lustre_takes_and_no_longer() {
        let files = [(Fid::new(0x400, 1, 0), 0, u64::MAX); 64];
        for data in [0, 5, 1000, 1649] {
            let most = most_files(data).unwrap();
            let fits = |count: usize| {
                let data = vec![0; data];
                let request =
                    UserRequest { action: 11, archive_id: 0, flags: 0, files: &files[..count], data: &data };
                request.bytes().is_some()
            };
            assert!(fits(most) && !fits(most + 1), "{data}");
        }
        assert_eq!((most_files(0), most_files(1650), most_files(9999)), (Some(52), None, None));
    }
}
