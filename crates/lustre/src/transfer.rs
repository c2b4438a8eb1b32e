//! The calls with which a mover runs a request. They replace `llapi_hsm_action_*` of liblustreapi_hsm.c.

use std::ffi::CString;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::path::Path;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HP_FLAG_COMPLETED, LUSTRE_VOLATILE_HDR, hsm_copy, hsm_extent, hsm_progress};
use lustreapi_sys::xattr::{default_plain_layout, is_released_layout, layout_for_new_file};
use rustix::fs::{AtFlags, Mode, OFlags, Statx, openat};
use rustix::io::Errno;

pub use super::call::errno_of;
use super::call::{end_of, keepalive_of};
use super::mount::{Mount, by_fid};
use super::restore_layout::bytes_on_mdt;
use super::{attributes, entry, handle, released_layout, sys};

/// `O_LOV_DELAY_CREATE` (lustre_user.h): the new file gets no layout.
pub const DELAY_LAYOUT: OFlags = OFlags::NOCTTY.union(OFlags::ASYNC);

/// Opens the file of a request. Since Lustre 2.15, it can still be released while it is open (LU-13668).
pub fn open(mount: &Mount, fid: Fid) -> io::Result<File> {
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    if let Some(file) = handle::open_on_other_mdt(mount, fid, flags | OFlags::NOATIME) {
        return Ok(file.into());
    }

    let open = |flags| openat(mount.root(), by_fid(fid), flags, Mode::empty());
    let file = match open(flags | OFlags::NOATIME) {
        // NOATIME requires ownership or CAP_FOWNER.
        Err(Errno::PERM) => open(flags),
        result => result,
    };
    Ok(file?.into())
}

/// Reports copied bytes to the MDT. Fails with ECANCELED if a user has cancelled the request, and with ENOENT
/// if the MDT does not have the request. A report does not bind a restore to this mover, so another mover can
/// still take the restore over.
pub fn progress(mount: &Mount, key: RequestKey, bytes: Range<u64>) -> io::Result<()> {
    let hp_extent = hsm_extent { offset: bytes.start, length: bytes.end.saturating_sub(bytes.start) };
    sys::progress(mount.root(), &mut hsm_progress { hp_extent, ..keepalive_of(key) })
}

/// Begins an archive, and returns the file's data version.
pub fn start_archive(mount: &Mount, item: &ActionItem) -> io::Result<u64> {
    let mut copy = hsm_copy { hc_flags: 0, ..end_of(item, 0) };
    sys::copy_start(mount.root(), &mut copy)?;
    Ok(copy.hc_data_version)
}

/// Reports a successful archive. Fails with EBUSY if the file has changed since [`start_archive`].
pub fn end_archive(mount: &Mount, item: &ActionItem, data_version: u64) -> io::Result<()> {
    sys::copy_end(mount.root(), &mut hsm_copy { hc_data_version: data_version, ..end_of(item, 0) })
}

/// Reports a successful restore, upon which the MDT moves the data of `volatile` to the released file.
pub fn end_restore(mount: &Mount, item: &ActionItem, volatile: &Volatile) -> io::Result<()> {
    let mut copy = end_of(item, 0);
    copy.hc_hai.hai_fid = volatile.fid.into();
    copy.hc_hai.hai_dfid = volatile.fid.into();
    sys::copy_end(mount.root(), &mut copy)
}

/// Like [`end_restore`], but the MDT stores 0 as the archived data version, so the file cannot be released before its next
/// archive request.
pub fn end_restore_without_version(mount: &Mount, key: RequestKey, volatile: &Volatile) -> io::Result<()> {
    let mut progress =
        hsm_progress { hp_fid: volatile.fid.into(), hp_flags: HP_FLAG_COMPLETED, ..keepalive_of(key) };
    sys::progress(mount.root(), &mut progress)
}

/// Reports a failure with a positive errno, or a successful remove with 0.
pub fn end(mount: &Mount, item: &ActionItem, errno: i32) -> io::Result<()> {
    sys::copy_end(mount.root(), &mut end_of(item, errno))
}

/// The nameless file that receives the data of a restore. Lustre deletes it when it is closed.
#[derive(Debug)]
pub struct Volatile {
    file: File,
    fid: Fid,
    /// The attributes of the released file.
    original: Statx,
}

impl Volatile {
    /// Creates the file with a layout from [`attributes::layout`], or with the default one.
    ///
    /// The MDT rejects restored data with a Data-on-MDT component, unless the released file has the same one
    /// (`mdd_swap_layouts`). After a migration or an undelete, the components may differ, and the new file
    /// then gets a plain layout. The file also gets a plain layout in a directory that `ctool recover` is
    /// filling, because the default layout of such a directory cannot hold data.
    pub fn create(
        mount: &Mount,
        released_fid: Fid,
        released: &File,
        released_path: Option<&Path>,
        layout: Option<&[u8]>,
    ) -> io::Result<Self> {
        let volatile = Self::with_layout(mount, released_fid, released, released_path, layout)?;
        let actual = attributes::layout(&volatile.file)?.unwrap_or_default();
        let is_usable = match bytes_on_mdt(&actual) {
            Some(bytes) => attributes::layout(released)?.as_deref().and_then(bytes_on_mdt) == Some(bytes),
            None => layout.is_some() || !released_layout::is_released(&actual),
        };
        if is_usable {
            return Ok(volatile);
        }
        Self::with_layout(mount, released_fid, released, released_path, Some(&default_plain_layout()))
    }

    /// Creates the volatile file: the nameless file into which a restore writes the data. It is on the MDT of
    /// the released file, and has its owner and group. Unlike `create`, this does not check that the MDT will
    /// accept `layout` at the end of the restore.
    fn with_layout(
        mount: &Mount,
        released_fid: Fid,
        released: &File,
        released_path: Option<&Path>,
        layout: Option<&[u8]>,
    ) -> io::Result<Self> {
        let original = attributes::cached_stat(released)?;

        // The file inherits its project id and default layout from the directory. A deleted file has no
        // directory.
        let directory = open_parent(mount, released_path).or_else(|_| mount.clone_root())?;

        // The layout swap requires both files on the same MDT. `fd` passes on the encryption context
        // (`volatile_ref_file`).
        let name = format!("{}:fd={:02}", volatile_name(mount, released_fid)?, released.as_raw_fd());
        let flags = if layout.is_some() { DELAY_LAYOUT } else { OFlags::empty() };
        let file = create_new(&directory, Path::new(&name), flags, Mode::RUSR | Mode::WUSR)?;

        // Remove the file's name even if the FID cannot be read, as liblustreapi does. Real Lustre gives a
        // volatile file no name, but the embedded Lustre of the tests does.
        let fid = sys::fid_of(file.as_fd());
        let _ = rustix::fs::unlinkat(&directory, &name, AtFlags::empty());
        let fid = fid?;

        // A layout swap requires equal owners (`mdd_layout_swap_allowed`).
        std::os::unix::fs::fchown(&file, Some(original.stx_uid), Some(original.stx_gid))?;
        if let Some(layout) = layout {
            let layout = layout_for_new_file(layout).ok_or(Errno::INVAL)?;
            sys::create_attribute(file.as_fd(), attributes::LAYOUT, &layout)?;
        }
        Ok(Self { file, fid, original })
    }

    pub fn file(&self) -> &File {
        &self.file
    }

    /// Makes the data durable, and applies the times of the released file.
    pub fn finish(&self) -> io::Result<()> {
        // The sync must include the times. Otherwise, a power cut would leave the time of the restore on the OSTs.
        self.apply_times()?;
        self.file.sync_all()?;

        // A write that was under way can have changed them again.
        self.apply_times()
    }

    fn apply_times(&self) -> io::Result<()> {
        let times = [self.original.stx_atime, self.original.stx_mtime, self.original.stx_ctime];
        sys::set_times(self.file.as_fd(), times.map(|time| [time.tv_sec, time.tv_nsec.into()]))
    }
}

/// Returns whether the success of a restore would make its file unusable on the clients that have cached it. See
/// [`entry::layout_generation_would_wrap`].
pub fn layout_generation_would_wrap(mount: &Mount, volatile: &Volatile) -> io::Result<bool> {
    entry::layout_generation_would_wrap(
        open_fid_directory(mount)?.as_fd(),
        &CString::new(volatile.fid.file_name())?,
    )
}

/// Returns whether a file has a released layout on its MDT. This does not wait for a restore.
pub fn has_released_layout(mount: &Mount, fid: Fid) -> io::Result<bool> {
    entry::info(open_fid_directory(mount)?.as_fd(), &CString::new(fid.file_name())?, |reply| {
        is_released_layout(&reply[sys::FILE_INFO_LAYOUT..])
    })
}

fn open_fid_directory(mount: &Mount) -> io::Result<OwnedFd> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    Ok(openat(mount.root(), ".lustre/fid", flags, Mode::empty())?)
}

/// Returns a special name, for which Lustre creates a volatile file on the same MDT as the file `neighbor`.
pub(crate) fn volatile_name(mount: &Mount, neighbor: Fid) -> io::Result<String> {
    let mdt = mount.mdt_of(neighbor)?;
    Ok(format!("{LUSTRE_VOLATILE_HDR}:{mdt:04X}:{:04X}", coordinatool_system::random()? as u32))
}

/// Opens a directory that contains the file. Symbolic links are not followed, because a user could replace a
/// directory with one and make the mover create a file elsewhere.
fn open_parent(mount: &Mount, path: Option<&Path>) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let mut directory = mount.clone_root()?;
    for name in path.and_then(Path::parent).into_iter().flatten() {
        directory = openat(&directory, name, flags, Mode::empty())?;
    }
    Ok(directory)
}

/// Creates and opens a file. Fails if the name exists, even as a symbolic link.
pub(crate) fn create_new(directory: impl AsFd, path: &Path, flags: OFlags, mode: Mode) -> io::Result<File> {
    let flags = flags | OFlags::RDWR | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(directory, path, flags, mode)?.into())
}
