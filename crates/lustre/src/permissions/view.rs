//! Resolves paths with the permissions of a user.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd};

use rustix::fs::{AtFlags, FileType, Mode, OFlags, StatxFlags, getxattr, openat, statx};
use rustix::io::Errno;

use super::acl::Acl;
use super::user::{Access, FilePermissions, User};

const ACCESS_ACL: &str = "system.posix_acl_access";
/// `XATTR_SIZE_MAX` of Linux.
const MAX_ACL_BYTES: usize = 1 << 16;
const DIRECTORY_FLAGS: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A file and its permissions. They are read through the descriptor, so a rename cannot pair the descriptor
/// with the permissions of another file.
#[derive(Debug)]
pub struct OpenFile {
    pub descriptor: OwnedFd,
    pub permissions: FilePermissions,
    file_type: FileType,
}

impl OpenFile {
    fn new(descriptor: OwnedFd) -> io::Result<Self> {
        // The size is not requested. It needs the OSTs, and can wait for a restore.
        let fields = StatxFlags::TYPE | StatxFlags::MODE | StatxFlags::UID | StatxFlags::GID;
        let stat = statx(&descriptor, "", AtFlags::EMPTY_PATH, fields)?;
        let file_type = FileType::from_raw_mode(stat.stx_mode.into());

        let acl = if file_type == FileType::Symlink { None } else { read_acl(&descriptor)? };
        let permissions = FilePermissions { uid: stat.stx_uid, gid: stat.stx_gid, mode: stat.stx_mode, acl };
        Ok(Self { descriptor, permissions, file_type })
    }
}

/// Returns a path that leads to the open file. Most calls reject a descriptor with `O_PATH`.
fn path_of(descriptor: &OwnedFd) -> String {
    format!("/proc/self/fd/{}", descriptor.as_raw_fd())
}

fn read_acl(descriptor: &OwnedFd) -> io::Result<Option<Acl>> {
    let mut value = vec![0; MAX_ACL_BYTES];
    match getxattr(path_of(descriptor), ACCESS_ACL, &mut value[..]) {
        Ok(length) => {
            value.truncate(length);
            Acl::parse(&value).map(Some).ok_or_else(|| io::Error::other("an ACL has an unknown format"))
        }
        Err(Errno::NODATA | Errno::OPNOTSUPP) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

/// A directory tree as one user sees it now. Paths are relative to its root, and no symbolic link is
/// followed.
///
/// The directories of the last path stay open, so paths that are sorted by directory are resolved quickly.
/// Their permissions are not read again, so use a view for one pass only.
#[derive(Debug)]
pub struct UserView {
    user: User,
    root: OpenFile,
    /// The open directories on the path that was resolved last, each with its name. The topmost directory
    /// comes first.
    last_path: Vec<(Vec<u8>, OpenFile)>,
}

impl UserView {
    pub fn new(user: User, root: BorrowedFd<'_>) -> io::Result<Self> {
        let root = OpenFile::new(openat(root, ".", DIRECTORY_FLAGS, Mode::empty())?)?;
        Ok(Self { user, root, last_path: Vec::new() })
    }

    pub fn user(&self) -> &User {
        &self.user
    }

    /// Opens a directory. The user needs no access to the directory itself.
    ///
    /// Fails with EACCES if the user may not search a directory on the way, whether or not `path` exists.
    pub fn directory(&mut self, path: &[u8]) -> io::Result<&OpenFile> {
        let mut depth = 0;
        for name in names(path) {
            if self.last_path.get(depth).is_none_or(|(open_name, _)| open_name != name) {
                self.last_path.truncate(depth);
                let directory = self.open_entry(depth, name, DIRECTORY_FLAGS)?;
                self.last_path.push((name.to_vec(), directory));
            }
            depth += 1;
        }
        Ok(self.at_depth(depth))
    }

    /// Like [`Self::directory`], and also fails with EACCES if the user lacks `access` to the directory.
    /// The owner of a read-only directory counts as able to create files, because the owner can change its
    /// mode.
    pub fn directory_for(&mut self, access: Access, path: &[u8]) -> io::Result<&OpenFile> {
        self.directory(path)?;
        let directory = self.at_depth(names(path).count());
        let is_owner = directory.permissions.uid == self.user.uid;
        let needed = if access == Access::CREATE && is_owner { Access::SEARCH } else { access };
        if self.user.may(needed, &directory.permissions) { Ok(directory) } else { Err(Errno::ACCESS.into()) }
    }

    /// Opens a regular file for ioctls, if the user may read or write it. Other types of files fail with
    /// EINVAL. They are not opened, because opening a device has side effects.
    pub fn regular_file(&mut self, path: &[u8]) -> io::Result<OpenFile> {
        let (directory, name) = split(path);
        self.directory(directory)?;
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let file = self.open_entry(names(directory).count(), name, flags)?;

        if file.file_type != FileType::RegularFile {
            return Err(Errno::INVAL.into());
        }
        if ![Access::READ, Access::WRITE].iter().any(|access| self.user.may(*access, &file.permissions)) {
            return Err(Errno::ACCESS.into());
        }

        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let descriptor = rustix::fs::open(path_of(&file.descriptor), flags, Mode::empty())?;
        Ok(OpenFile { descriptor, ..file })
    }

    /// Returns whether the user could find `path` by listing directories from the root. The directories above
    /// `path` must exist, but `path` itself need not.
    pub fn may_learn(&mut self, path: &[u8]) -> io::Result<bool> {
        self.may_learn_below(&[], path)
    }

    /// Like [`Self::may_learn`], for a user who has supplied the path `start`. The user already knows the
    /// leading names that `path` shares with `start`. To find these names, the user needs only the permission
    /// to search their directories, and not the permission to list them.
    pub fn may_learn_below(&mut self, start: &[u8], path: &[u8]) -> io::Result<bool> {
        if let Err(error) = self.directory_for(Access::SEARCH, split(path).0) {
            return match Errno::from_io_error(&error) {
                Some(Errno::ACCESS | Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(false),
                _ => Err(error),
            };
        }

        let supplied = names(start).zip(names(path)).take_while(|(given, name)| given == name).count();
        let mut other_names = names(path).enumerate().skip(supplied);
        Ok(other_names.all(|(depth, name)| self.user.may_find(name, &self.at_depth(depth).permissions)))
    }

    /// Returns the directory to which the first `depth` names of the last path lead.
    fn at_depth(&self, depth: usize) -> &OpenFile {
        depth.checked_sub(1).map_or(&self.root, |index| &self.last_path[index].1)
    }

    fn open_entry(&self, depth: usize, name: &[u8], flags: OFlags) -> io::Result<OpenFile> {
        let parent = self.at_depth(depth);
        if !self.user.may(Access::SEARCH, &parent.permissions) {
            return Err(Errno::ACCESS.into());
        }

        // `..` could leave the tree. `.lustre/fid` leads to any file, and bypasses the permissions of the
        // directories above that file.
        if name == b".." || name == b"." || (depth == 0 && name == b".lustre") {
            return Err(Errno::ACCESS.into());
        }
        OpenFile::new(openat(&parent.descriptor, name, flags, Mode::empty())?)
    }
}

fn names(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    path.split(|byte| *byte == b'/').filter(|name| !name.is_empty())
}

fn split(path: &[u8]) -> (&[u8], &[u8]) {
    match path.iter().rposition(|byte| *byte == b'/') {
        Some(slash) => (&path[..slash], &path[slash + 1..]),
        None => (&[], path),
    }
}
