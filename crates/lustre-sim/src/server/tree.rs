//! The directory tree that backs the embedded Lustre. It maps inodes to FIDs and applies releases and
//! restores to file data.

use std::collections::BTreeMap;
use std::ffi::CStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use lustreapi_sys::Fid;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, SeekFrom, StatxFlags, Timespec, Timestamps, seek};

use crate::mdt::{ROOT_FID, directory_sequence};
use crate::protocol;

/// The byte whose lock stands for a Lustre lease.
const LEASE_MARK: u32 = u32::MAX;
/// The maximum directory depth searched for the path of a FID.
const MAX_DEPTH: usize = 64;
/// The xattr that holds the default layout of a backing directory. Only a released layout is stored there.
const RELEASED_DEFAULT: &str = "trusted.lov";

/// The size and modification time of a file, which are compared to detect writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    size: u64,
    mtime: (i64, i64),
}

impl Sample {
    fn of(metadata: &fs::Metadata) -> Self {
        Self { size: metadata.size(), mtime: (metadata.mtime(), metadata.mtime_nsec()) }
    }
}

/// A file with a FID.
#[derive(Debug)]
pub struct TrackedFile {
    inode: (u64, u64),
    /// Whether the file was created without a name.
    pub volatile: bool,
    /// The size and modification time at the last check.
    pub sample: Sample,
    /// The file's last known path, relative to the root.
    path: PathBuf,
    /// The layout that a client has set, if any.
    pub layout: Option<Vec<u8>>,
    /// The names of the extended attributes that the file had at the last check.
    xattr_names: Vec<u8>,
    /// The file's size at its release, kept until it is restored. `None` for an imported file.
    size_at_release: Option<u64>,
    /// See [`crate::control::Command::KeepStrictSizes`].
    kept_strict_size: Option<u64>,
}

/// The result of comparing a file with its last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileChange {
    /// The file is unchanged.
    Same,
    /// The file's data was modified.
    Changed,
    /// The file's last name was removed.
    Unlinked,
}

/// The backing directory tree and its FID mappings.
pub struct Tree {
    root: PathBuf,
    /// The file system's mount points, starting with the root.
    mounts: Vec<PathBuf>,
    files: BTreeMap<Fid, TrackedFile>,
    by_inode: BTreeMap<(u64, u64), Fid>,
    directories: BTreeMap<(u64, u64), Fid>,
    directory_mdts: BTreeMap<(u64, u64), u32>,
    last_directory_oid: u32,
    /// The MDT that got the last directory in the round-robin placement.
    last_spread_mdt: u32,
}

impl Tree {
    /// Prepares `root`, which must exist. Creates `.lustre` and removes the FID links and pools of an
    /// earlier server.
    pub fn new(root: &Path, fsname: &str) -> io::Result<Self> {
        let root = root.canonicalize()?;
        let fid_dir = root.join(".lustre/fid");
        for dir in [&fid_dir, &root.join(protocol::POOL_DIR)] {
            if dir.exists() {
                fs::remove_dir_all(dir)?;
            }
            fs::create_dir_all(dir)?;
        }
        // On Lustre, only root may enter `.lustre/fid` (`mdd_obf_setup`, mdd/mdd_device.c).
        fs::set_permissions(&fid_dir, fs::Permissions::from_mode(0o700))?;
        fs::write(root.join(protocol::FSNAME_FILE), format!("{fsname}\n"))?;
        Ok(Self {
            mounts: vec![root.clone()],
            root,
            files: BTreeMap::new(),
            by_inode: BTreeMap::new(),
            directories: BTreeMap::new(),
            directory_mdts: BTreeMap::new(),
            last_directory_oid: 0,
            last_spread_mdt: 0,
        })
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Adds a mount point of the file system.
    pub fn add_mount(&mut self, dir: PathBuf) {
        self.mounts.push(dir);
    }

    /// Returns the FID of every file, and whether the file is volatile.
    pub fn fids(&self) -> Vec<(Fid, bool)> {
        self.files.iter().map(|(fid, known)| (*fid, known.volatile)).collect()
    }

    pub fn len(&self) -> usize {
        self.files.len()
    }

    pub fn known(&self, fid: Fid) -> Option<&TrackedFile> {
        self.files.get(&fid)
    }

    pub fn known_mut(&mut self, fid: Fid) -> Option<&mut TrackedFile> {
        self.files.get_mut(&fid)
    }

    /// Returns the FID of the inode in `metadata`, if it has one.
    pub fn assigned_fid(&self, metadata: &fs::Metadata) -> Option<Fid> {
        let fids = if metadata.is_dir() { &self.directories } else { &self.by_inode };
        fids.get(&(metadata.dev(), metadata.ino())).copied()
    }

    /// Returns the FID of a directory, assigning one on first use.
    pub fn directory_fid(&mut self, metadata: &fs::Metadata, mdt: u32) -> Fid {
        let key = (metadata.dev(), metadata.ino());
        if fs::metadata(&self.root).is_ok_and(|root| (root.dev(), root.ino()) == key) {
            return ROOT_FID;
        }
        *self.directories.entry(key).or_insert_with(|| {
            self.last_directory_oid += 1;
            Fid::new(directory_sequence(mdt), self.last_directory_oid, 0)
        })
    }

    /// Removes a directory's FID, so that a new directory with the same inode number gets another one.
    pub fn remove_directory(&mut self, fid: Fid) {
        if let Ok(metadata) = fs::metadata(self.by_fid(fid)) {
            self.directories.remove(&(metadata.dev(), metadata.ino()));
            self.directory_mdts.remove(&(metadata.dev(), metadata.ino()));
        }
        self.remove(fid);
    }

    /// Returns the path of an open file, relative to the root.
    pub fn relative_path(&self, fd: BorrowedFd<'_>) -> Option<PathBuf> {
        let mut name = [0; 32];
        let len = protocol::proc_fd(fd, &mut name);
        let link = fs::read_link(Path::new(std::ffi::OsStr::from_bytes(&name[..len]))).ok()?;
        self.mounts.iter().rev().find_map(|mount| link.strip_prefix(mount).ok().map(Path::to_path_buf))
    }

    /// Returns the index of the MDT on which a new file at `path` is placed.
    pub fn mdt_of_path(&self, path: &Path) -> u32 {
        let mut dir = path.parent();
        while let Some(at) = dir {
            if let Ok(m) = fs::metadata(self.root.join(at))
                && let Some(mdt) = self.directory_mdts.get(&(m.dev(), m.ino()))
            {
                return *mdt;
            }
            dir = at.parent();
        }
        0
    }

    /// Places new files below this directory on MDT `mdt`.
    pub fn set_directory_mdt(&mut self, metadata: &fs::Metadata, mdt: u32) {
        self.directory_mdts.insert((metadata.dev(), metadata.ino()), mdt);
    }

    pub fn create_directory(
        &mut self,
        parent: BorrowedFd<'_>,
        name: &CStr,
        mode: u32,
        mdt: u32,
    ) -> io::Result<()> {
        rustix::fs::mkdirat(parent, name, Mode::from_raw_mode(mode))?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let directory = rustix::fs::openat(parent, name, flags, Mode::empty())?;
        self.set_directory_mdt(&metadata_of(directory.as_fd())?, mdt);
        Ok(())
    }

    /// Assigns MDTs round-robin to the ancestor directories of `path` that have no MDT yet. The root's
    /// default striping specifies for how many directory levels this is done.
    ///
    /// A new file system of Lustre 2.15 has such a default for three levels (`mdd_prepare`,
    /// mdd/mdd_device.c). In the embedded Lustre, the root has a default striping only if a client has set
    /// `trusted.dmv`.
    pub fn spread_new_directories(&mut self, path: &Path, mdt_count: u32) {
        /// The offset of `lum_max_inherit_rr` in `struct lmv_user_md`.
        const SPREAD_LEVELS: usize = 21;

        let mut striping = [0; 48];
        if rustix::fs::getxattr(&self.root, "trusted.dmv", &mut striping).is_err() {
            return;
        }

        let mut directory = self.root.clone();
        for name in path.parent().into_iter().flatten().take(striping[SPREAD_LEVELS].into()) {
            directory.push(name);
            let Ok(metadata) = fs::metadata(&directory) else { return };
            let key = (metadata.dev(), metadata.ino());
            if !self.directories.contains_key(&key) && !self.directory_mdts.contains_key(&key) {
                self.last_spread_mdt = (self.last_spread_mdt + 1) % mdt_count;
                self.directory_mdts.insert(key, self.last_spread_mdt);
            }
        }
    }

    /// Returns whether an empty file is in a directory whose default layout is a released one.
    pub fn inherits_released_layout(&self, fd: BorrowedFd<'_>) -> bool {
        let Some(path) = self.relative_path(fd) else { return false };
        let directory = self.root.join(path.parent().unwrap_or(&path));
        metadata_of(fd).is_ok_and(|metadata| metadata.is_file() && metadata.len() == 0)
            && rustix::fs::getxattr(directory, RELEASED_DEFAULT, &mut [0; 0]).is_ok()
    }

    /// Returns the path of a file in `.lustre/fid`.
    pub fn by_fid(&self, fid: Fid) -> PathBuf {
        self.root.join(".lustre/fid").join(fid.file_name())
    }

    /// Records a file under a FID and links it into `.lustre/fid`.
    pub fn insert(&mut self, fid: Fid, path: PathBuf, fd: BorrowedFd<'_>, volatile: bool) -> io::Result<()> {
        let metadata = metadata_of(fd)?;
        // Link the descriptor, because the path may refer to another file by now.
        let link = |fd: BorrowedFd<'_>| {
            let mut name = [0; 32];
            let len = protocol::proc_fd(fd, &mut name);
            rustix::fs::linkat(CWD, &name[..len], CWD, self.by_fid(fid), AtFlags::SYMLINK_FOLLOW)
        };
        match link(fd) {
            // The file was opened through a bind mount.
            Err(rustix::io::Errno::XDEV) => {
                let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
                let reopened = File::from(rustix::fs::open(self.root.join(&path), flags, Mode::empty())?);
                if reopened.metadata()?.ino() != metadata.ino() {
                    return Err(rustix::io::Errno::XDEV.into());
                }
                link(reopened.as_fd())?;
            }
            result => result?,
        }
        let inode = (metadata.dev(), metadata.ino());
        self.by_inode.insert(inode, fid);
        self.files.insert(
            fid,
            TrackedFile {
                inode,
                volatile,
                sample: Sample::of(&metadata),
                path,
                layout: None,
                xattr_names: Vec::new(),
                size_at_release: None,
                kept_strict_size: None,
            },
        );
        Ok(())
    }

    /// Removes a file's FID mapping and its link in `.lustre/fid`.
    pub fn remove(&mut self, fid: Fid) {
        if let Some(known) = self.files.remove(&fid) {
            self.by_inode.remove(&known.inode);
        }
        if let Err(error) = fs::remove_file(self.by_fid(fid))
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%fid, %error, "cannot remove the link in .lustre/fid");
        }
    }

    /// Compares a file with its state at the last check.
    pub fn check_for_change(&mut self, fid: Fid) -> FileChange {
        let path = self.by_fid(fid);
        let Some(known) = self.files.get_mut(&fid) else { return FileChange::Unlinked };
        let Ok(metadata) = fs::symlink_metadata(path) else { return FileChange::Unlinked };
        if metadata.nlink() <= 1 && !known.volatile {
            return FileChange::Unlinked;
        }
        let sample = Sample::of(&metadata);
        if sample == known.sample {
            return FileChange::Same;
        }
        known.sample = sample;
        FileChange::Changed
    }

    /// Returns whether a file has gained or lost an extended attribute since the last call.
    pub fn check_for_other_xattrs(&mut self, fid: Fid) -> bool {
        /// `XATTR_LIST_MAX` of Linux.
        const MAX_LIST_BYTES: usize = 64 << 10;

        let mut names = vec![0; MAX_LIST_BYTES];
        let Ok(length) = rustix::fs::listxattr(self.by_fid(fid), &mut names[..]) else { return false };
        names.truncate(length);

        let Some(known) = self.files.get_mut(&fid) else { return false };
        let has_changed = known.xattr_names != names;
        known.xattr_names = names;
        has_changed
    }

    /// Returns whether another process has the file open.
    pub fn is_open(&self, fid: Fid) -> bool {
        // A write lease is granted only to the sole opener.
        let path = self.by_fid(fid);
        let Ok(file) = File::options().read(true).write(true).open(&path) else {
            // A directory never counts as open: the MDT rejects its release without checking who has it
            // open.
            return !path.is_dir() && File::open(&path).is_ok();
        };
        !super::lease::is_sole_opener(file.as_fd())
    }

    /// Sets a file's ctime to the present, and changes nothing else.
    pub fn touch_ctime(&self, fid: Fid) -> io::Result<()> {
        let path = self.by_fid(fid);
        fs::set_permissions(&path, path.metadata()?.permissions())
    }

    /// Gives the open file `fd` a Lustre lease. Fails with EBUSY if the file has one.
    pub fn grant_lease(&self, fid: Fid, fd: BorrowedFd<'_>) -> io::Result<()> {
        if self.has_lease(fid) {
            return Err(io::Error::from_raw_os_error(libc::EBUSY));
        }
        super::lease::mark(fd, LEASE_MARK)
    }

    pub fn has_lease(&self, fid: Fid) -> bool {
        File::open(self.by_fid(fid)).is_ok_and(|file| super::lease::is_marked(file.as_fd(), LEASE_MARK))
    }

    pub fn has_writer(&self, fid: Fid) -> bool {
        File::open(self.by_fid(fid)).is_ok_and(|file| super::lease::has_writer(file.as_fd()))
    }

    fn open_rw(&self, fid: Fid) -> io::Result<(File, fs::Metadata)> {
        let file = File::options().read(true).write(true).open(self.by_fid(fid))?;
        let metadata = file.metadata()?;
        Ok((file, metadata))
    }

    /// Restores a file's timestamps and takes a new sample, so that the server's own change is not detected
    /// as a write.
    fn restore_times(&mut self, fid: Fid, file: &File, times: &fs::Metadata) -> io::Result<()> {
        set_times(file.as_fd(), (times.atime(), times.atime_nsec()), (times.mtime(), times.mtime_nsec()))?;
        self.resample(fid, &file.metadata()?);
        Ok(())
    }

    fn resample(&mut self, fid: Fid, metadata: &fs::Metadata) {
        if let Some(known) = self.files.get_mut(&fid) {
            known.sample = Sample::of(metadata);
        }
    }

    /// Frees the blocks of a released file, keeping its size and timestamps.
    pub fn drop_data(&mut self, fid: Fid) -> io::Result<()> {
        let (file, metadata) = self.open_rw(fid)?;
        file.set_len(0)?;
        file.set_len(metadata.len())?;
        if let Some(known) = self.files.get_mut(&fid) {
            known.size_at_release = Some(metadata.len());
            known.kept_strict_size = None;
        }
        self.restore_times(fid, &file, &metadata)
    }

    /// Returns the value of `trusted.som` (`struct lustre_som_attrs`). The size is STRICT from a release
    /// until a restore or a truncate (Lustre `mdt_hsm_release`, `mdt_lsom_update`). After a restore, a real
    /// Lustre reports STALE, but the embedded Lustre reports LAZY.
    pub(super) fn size_on_mdt(&mut self, fid: Fid) -> io::Result<Vec<u8>> {
        const SOM_FL_STRICT: u64 = 1;
        const SOM_FL_LAZY: u64 = 4;
        let (_, metadata) = self.open_rw(fid)?;
        let known = self.files.get(&fid);
        if let Some(size) = known.and_then(|known| known.kept_strict_size) {
            return Ok([SOM_FL_STRICT, size, metadata.blocks()].map(u64::to_le_bytes).concat());
        }

        let is_strict = known.is_some_and(|known| known.size_at_release == Some(metadata.len()));
        let flags = if is_strict { SOM_FL_STRICT } else { SOM_FL_LAZY };
        Ok([flags, metadata.len(), metadata.blocks()].map(u64::to_le_bytes).concat())
    }

    pub(super) fn keep_strict_sizes(&mut self) {
        for file in self.files.values_mut() {
            file.kept_strict_size = file.size_at_release;
        }
    }

    /// Moves the data of a volatile file to the file `fid`, which keeps its timestamps.
    pub fn swap(&mut self, fid: Fid, volatile: Fid) -> io::Result<()> {
        let (mut to, metadata) = self.open_rw(fid)?;
        let (mut from, _) = self.open_rw(volatile)?;
        to.set_len(0)?;
        copy_with_holes(&mut from, &mut to)?;
        from.set_len(0)?;
        if let Some(known) = self.files.get_mut(&fid) {
            known.size_at_release = None;
        }
        self.restore_times(fid, &to, &metadata)?;
        self.resample(volatile, &from.metadata()?);
        let layout = self.files.get_mut(&volatile).and_then(|known| known.layout.take());
        if let (Some(layout), Some(known)) = (layout, self.files.get_mut(&fid)) {
            known.layout = Some(layout);
        }
        Ok(())
    }

    /// Copies the data of a file into an empty one.
    pub(super) fn copy_data(&mut self, from: Fid, to: Fid) -> io::Result<()> {
        let (mut source, _) = self.open_rw(from)?;
        let (mut target, _) = self.open_rw(to)?;
        copy_with_holes(&mut source, &mut target)?;
        self.resample(to, &target.metadata()?);
        Ok(())
    }

    /// Gives an imported file its size, owner, mode and times.
    pub fn import(&mut self, fid: Fid, import: &lustreapi_sys::abi::hsm_user_import) -> io::Result<()> {
        let (file, _) = self.open_rw(fid)?;
        file.set_len(import.hui_size)?;
        // `ll_hsm_import` ignores the file type and the special bits.
        rustix::fs::fchmod(&file, Mode::from_raw_mode(import.hui_mode & 0o777))?;
        std::os::unix::fs::fchown(&file, Some(import.hui_uid), Some(import.hui_gid))?;
        let atime = (import.hui_atime as i64, i64::from(import.hui_atime_ns));
        let mtime = (import.hui_mtime as i64, i64::from(import.hui_mtime_ns));
        set_times(file.as_fd(), atime, mtime)?;
        self.resample(fid, &file.metadata()?);
        Ok(())
    }

    /// Returns the path of a file's hard link number `link`, relative to the root, and whether more links
    /// follow.
    pub fn path_of(&mut self, fid: Fid, link: usize) -> Option<(PathBuf, bool)> {
        if fid == ROOT_FID {
            return Some((PathBuf::new(), false));
        }
        let inode = match self.files.get(&fid) {
            Some(known) => {
                let here = fs::symlink_metadata(self.root.join(&known.path));
                let still = here.is_ok_and(|m| (m.dev(), m.ino()) == known.inode && m.nlink() == 2);
                if link == 0 && still {
                    return Some((known.path.clone(), false));
                }
                known.inode
            }
            None => *self.directories.iter().find(|(_, known)| **known == fid)?.0,
        };
        let mut found = Vec::new();
        find_inode(&self.root, Path::new(""), inode, MAX_DEPTH, &mut found);
        found.sort();
        let path = found.get(link)?.clone();
        if link == 0
            && let Some(known) = self.files.get_mut(&fid)
        {
            known.path.clone_from(&path);
        }
        Some((path, link + 1 < found.len()))
    }

    /// Returns the `struct statx` of a file, for `llapi_hsm_action_begin`.
    pub fn statx(&self, fid: Fid) -> io::Result<rustix::fs::Statx> {
        let flags = StatxFlags::BASIC_STATS | StatxFlags::BTIME;
        Ok(rustix::fs::statx(CWD, self.by_fid(fid), AtFlags::SYMLINK_NOFOLLOW, flags)?)
    }
}

fn find_inode(root: &Path, dir: &Path, inode: (u64, u64), depth: usize, found: &mut Vec<PathBuf>) {
    let Ok(entries) = fs::read_dir(root.join(dir)) else { return };
    for entry in entries.flatten() {
        let path = dir.join(entry.file_name());
        if path == Path::new(".lustre") {
            continue;
        }
        let Ok(metadata) = fs::symlink_metadata(root.join(&path)) else { continue };
        if (metadata.dev(), metadata.ino()) == inode {
            found.push(path.clone());
        }
        if metadata.is_dir() && depth > 0 {
            find_inode(root, &path, inode, depth - 1, found);
        }
    }
}

/// Stores `layout` as the directory's default if it is a released layout. For any other layout, only removes
/// the stored default.
pub fn keep_default_if_released(directory: BorrowedFd<'_>, layout: &[u8], pattern: u32) -> io::Result<()> {
    const LOV_PATTERN_F_RELEASED: u32 = 0x8000_0000;
    if pattern & LOV_PATTERN_F_RELEASED != 0 {
        return Ok(rustix::fs::fsetxattr(
            directory,
            RELEASED_DEFAULT,
            layout,
            rustix::fs::XattrFlags::empty(),
        )?);
    }

    // Ignore the error, because the directory usually has no such xattr.
    let _ = rustix::fs::fremovexattr(directory, RELEASED_DEFAULT);
    Ok(())
}

pub fn metadata_of(fd: BorrowedFd<'_>) -> io::Result<fs::Metadata> {
    let copy: OwnedFd = fd.try_clone_to_owned()?;
    File::from(copy).metadata()
}

/// Sets access and modification time, each in seconds and nanoseconds.
pub fn set_times(fd: BorrowedFd<'_>, atime: (i64, i64), mtime: (i64, i64)) -> io::Result<()> {
    let stamp = |t: (i64, i64)| Timespec { tv_sec: t.0, tv_nsec: t.1 };
    let times = Timestamps { last_access: stamp(atime), last_modification: stamp(mtime) };
    Ok(rustix::fs::futimens(fd, &times)?)
}

pub fn open_dir(path: &Path) -> io::Result<OwnedFd> {
    Ok(rustix::fs::open(path, OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?)
}

/// Returns the MDT index that is encoded in the name of a volatile file, or `None` for any other name.
pub fn mdt_in_volatile_name(path: &Path) -> Option<u32> {
    let fields = path.file_name()?.to_str()?.strip_prefix(lustreapi_sys::abi::LUSTRE_VOLATILE_HDR)?;
    u32::from_str_radix(fields.split(':').nth(1)?, 16).ok()
}

/// Copies a file into an empty one. Holes are kept, as in a layout swap.
fn copy_with_holes(from: &mut File, to: &mut File) -> io::Result<()> {
    let mut end = 0;
    loop {
        let start = match seek(&*from, SeekFrom::Data(end)) {
            Err(rustix::io::Errno::NXIO) => return to.set_len(from.metadata()?.len()),
            start => start?,
        };
        end = seek(&*from, SeekFrom::Hole(start))?;
        seek(&*from, SeekFrom::Start(start))?;
        seek(&*to, SeekFrom::Start(start))?;
        io::copy(&mut from.take(end - start), to)?;
    }
}
