//! Wrappers for Lustre's ioctls and for byte-range locks. This is the only module of the crate with unsafe
//! code.
//!
//! The wrappers deliberately call libc's `ioctl` and attribute functions, because the embedded Lustre
//! interposes them.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use lustreapi_sys::abi::{
    self, LOV_MAGIC_V1, hsm_copy, hsm_current_action, hsm_progress, hsm_state_set, hsm_user_import,
    hsm_user_state, lu_fid,
};
use lustreapi_sys::{Fid, ioctl};
use rustix::fs::OFlags;
use rustix::process::{Signal, getpid, getppid, set_parent_process_death_signal};

/// The largest extended attribute, and therefore the largest layout.
const XATTR_SIZE_MAX: usize = 64 << 10;
/// Maximum length of a device name, including its NUL.
const MAX_OBD_NAME: usize = 128;
/// Reads the name of the metadata device: `_IOR('f', 131, char[128])`.
const OBD_IOC_GETMDNAME: u64 = 0x8080_6683;
/// `UUID_MAX`: the length of a UUID, including its NUL.
const UUID_MAX: usize = 40;
/// Reads the UUID of the client mount: `_IOR('f', 127, char[UUID_MAX])`. Lustre 2.15 and earlier do not have
/// it.
const OBD_IOC_GETUUID: u64 = 0x8028_667f;

/// Issues an ioctl. The caller must ensure that `argument` is as large as the kernel expects for `request`.
fn call<T>(fd: BorrowedFd<'_>, request: u64, argument: *mut T) -> io::Result<i32> {
    // SAFETY: `fd` stays open during the call. Every caller in this module passes a pointer to memory that it
    // owns, with the size and layout that the kernel reads and writes for this request (asserted in
    // `lustreapi_sys::abi`).
    let result = unsafe { libc::ioctl(fd.as_raw_fd(), request as libc::Ioctl, argument) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

/// Returns the name of a mount's metadata device, such as `testfs0-clilmv-ffff8800deadbeef`.
pub(super) fn metadata_device(root: BorrowedFd<'_>) -> io::Result<String> {
    let mut name = [0u8; MAX_OBD_NAME];
    call(root, OBD_IOC_GETMDNAME, name.as_mut_ptr())?;
    let len = name.iter().position(|byte| *byte == 0).unwrap_or(name.len());
    Ok(String::from_utf8_lossy(&name[..len]).into_owned())
}

/// Returns the UUID of a client mount (Lustre llite_lib.c `ll_get_sb_uuid`).
pub(super) fn client_uuid(root: BorrowedFd<'_>) -> io::Result<String> {
    let mut uuid = [0u8; UUID_MAX];
    call(root, OBD_IOC_GETUUID, uuid.as_mut_ptr())?;
    let len = uuid.iter().position(|byte| *byte == 0).unwrap_or(uuid.len());
    Ok(String::from_utf8_lossy(&uuid[..len]).into_owned())
}

/// The id under which the kernel stores the daemon's pipe (`lk_uid`). Other copytools use their process id.
/// A fixed id, above all process ids, lets a daemon remove the pipe of an earlier daemon too. If that old
/// pipe remained, the kernel would use it to register the mount again after each MDT restart (mdc_request.c
/// `mdc_kuc_reregister`).
const DAEMON_PIPE_ID: u32 = 0x636f_6f72;
/// An id that no pipe has.
const UNUSED_PIPE_ID: u32 = DAEMON_PIPE_ID + 1;

/// Registers a copytool whose action lists the kernel writes to `write_end`. An empty `archive_ids` means all
/// archives.
pub(super) fn register(
    root: BorrowedFd<'_>,
    write_end: BorrowedFd<'_>,
    archive_ids: &[u32],
) -> io::Result<()> {
    let mut words =
        kernelcomm(write_end.as_raw_fd() as u32, DAEMON_PIPE_ID, abi::LK_FLG_DATANR, archive_ids)?;
    call(root, ioctl::HSM_CT_START, words.as_mut_ptr()).map(|_| ())
}

/// Removes this mount's registration, even if another process made it. The kernel closes the pipes of this
/// daemon and of earlier ones, but not those of other copytools.
pub(super) fn unregister(root: BorrowedFd<'_>) -> io::Result<()> {
    let mut words = kernelcomm(abi::LK_NOFD, DAEMON_PIPE_ID, abi::LK_FLG_STOP, &[])?;
    call(root, ioctl::HSM_CT_START, words.as_mut_ptr()).map(|_| ())
}

/// Removes this mount's registration from the MDTs, but closes no pipe (lmv_obd.c `lmv_hsm_ct_unregister`).
pub(super) fn unregister_from_mdts(root: BorrowedFd<'_>) -> io::Result<()> {
    let mut words = kernelcomm(abi::LK_NOFD, UNUSED_PIPE_ID, abi::LK_FLG_STOP, &[])?;
    call(root, ioctl::HSM_CT_START, words.as_mut_ptr()).map(|_| ())
}

/// Encodes `struct lustre_kernelcomm` and its archive ids, which are all 32-bit words. The kernel ignores the
/// read descriptor.
fn kernelcomm(write_end: u32, pipe_id: u32, flags: u32, archive_ids: &[u32]) -> io::Result<Vec<u32>> {
    let count = u32::try_from(archive_ids.len()).map_err(|_| io::Error::from_raw_os_error(libc::E2BIG))?;
    let mut words = vec![write_end, abi::LK_NOFD, pipe_id, abi::KUC_GRP_HSM, count, flags];
    words.extend_from_slice(archive_ids);
    Ok(words)
}

/// Places a shared lock on one byte. The lock belongs to the open file, not to the process.
pub(super) fn lock_byte(file: BorrowedFd<'_>, offset: u64) -> io::Result<()> {
    range_lock(file, libc::F_OFD_SETLK, libc::F_RDLCK, offset, 1).map(|_| ())
}

pub(super) fn unlock_byte(file: BorrowedFd<'_>, offset: u64) -> io::Result<()> {
    range_lock(file, libc::F_OFD_SETLK, libc::F_UNLCK, offset, 1).map(|_| ())
}

/// Looks for a lock that belongs to another owner and covers any byte at or after `offset`. Returns the start
/// of that lock. If several locks match, the choice is arbitrary.
pub(super) fn find_lock_from(file: BorrowedFd<'_>, offset: u64) -> io::Result<Option<u64>> {
    // A length of 0 extends the range to the highest offset.
    let found = range_lock(file, libc::F_OFD_GETLK, libc::F_WRLCK, offset, 0)?;
    if i32::from(found.l_type) == libc::F_UNLCK {
        return Ok(None);
    }
    Ok(u64::try_from(found.l_start).ok())
}

fn range_lock(
    file: BorrowedFd<'_>,
    command: i32,
    kind: i32,
    offset: u64,
    length: i64,
) -> io::Result<libc::flock> {
    let mut lock = libc::flock {
        l_type: kind as i16,
        l_whence: libc::SEEK_SET as i16,
        l_start: i64::try_from(offset).map_err(|_| io::Error::from_raw_os_error(libc::EOVERFLOW))?,
        l_len: length,
        l_pid: 0,
    };
    // SAFETY: `file` stays open during the call, and the lock commands read and write one `struct flock`.
    let result = unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut lock) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(lock) }
}

/// Reads an extended attribute. Returns `None` if the file does not have it.
pub(super) fn get_attribute(file: BorrowedFd<'_>, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    // SAFETY: the name is NUL-terminated, and the pointer and length are those of `value`.
    read_attribute(&mut [0; XATTR_SIZE_MAX], |value| unsafe {
        libc::fgetxattr(file.as_raw_fd(), name.as_ptr(), value.as_mut_ptr().cast(), value.len())
    })
}

/// Like [`get_attribute`], without opening the file or following a symbolic link.
pub(super) fn get_attribute_by_path(path: &CStr, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    // SAFETY: both strings are NUL-terminated, and the pointer and length are those of `value`.
    read_growing(|value| unsafe {
        libc::lgetxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len())
    })
}

/// Returns the names of the attributes, each with a final NUL. Does not follow a symbolic link.
pub(super) fn list_attributes_by_path(path: &CStr) -> io::Result<Vec<u8>> {
    // SAFETY: `path` is NUL-terminated, and the pointer and length are those of `names`.
    let names = read_growing(|names| unsafe {
        libc::llistxattr(path.as_ptr(), names.as_mut_ptr().cast(), names.len())
    })?;
    Ok(names.unwrap_or_default())
}

/// Like [`get_attribute_by_path`], but follows a link, such as one in `/proc/self/fd`.
pub(super) fn get_attribute_of_target(path: &CStr, name: &CStr) -> io::Result<Option<Vec<u8>>> {
    // SAFETY: both strings are NUL-terminated, and the pointer and length are those of `value`.
    read_growing(|value| unsafe {
        libc::getxattr(path.as_ptr(), name.as_ptr(), value.as_mut_ptr().cast(), value.len())
    })
}

/// Like [`list_attributes_by_path`], but follows a link.
pub(super) fn list_attributes_of_target(path: &CStr) -> io::Result<Vec<u8>> {
    // SAFETY: `path` is NUL-terminated, and the pointer and length are those of `names`.
    let names = read_growing(|names| unsafe {
        libc::listxattr(path.as_ptr(), names.as_mut_ptr().cast(), names.len())
    })?;
    Ok(names.unwrap_or_default())
}

/// `struct file_handle` with a `struct lustre_file_handle` (llite_nfs.c).
#[repr(C)]
struct FileHandle {
    bytes: u32,
    handle_type: i32,
    child: lu_fid,
    parent: lu_fid,
}

unsafe extern "C" {
    fn open_by_handle_at(mount: libc::c_int, handle: *mut FileHandle, flags: libc::c_int) -> libc::c_int;
}

pub(super) fn open_by_handle(root: BorrowedFd<'_>, fid: Fid, flags: OFlags) -> io::Result<OwnedFd> {
    const FILEID_LUSTRE: i32 = 0x97;
    let mut handle = FileHandle {
        bytes: 2 * size_of::<lu_fid>() as u32,
        handle_type: FILEID_LUSTRE,
        child: fid.into(),
        parent: Fid::default().into(),
    };

    // SAFETY: `root` stays open during the call, and `handle` has the size that its header declares.
    let fd = unsafe { open_by_handle_at(root.as_raw_fd(), &raw mut handle, flags.bits().cast_signed()) };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the call has returned a new descriptor, which nothing else owns.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

fn read_growing(read: impl Fn(&mut [u8]) -> isize + Copy) -> io::Result<Option<Vec<u8>>> {
    const USUAL_BYTES: usize = 512;
    // Try a small buffer first, because for each call the kernel allocates and clears a buffer of the same
    // size.
    match read_attribute(&mut [0; USUAL_BYTES], read) {
        Err(error) if error.raw_os_error() == Some(libc::ERANGE) => {
            read_attribute(&mut vec![0; XATTR_SIZE_MAX], read)
        }
        result => result,
    }
}

fn read_attribute(value: &mut [u8], read: impl Fn(&mut [u8]) -> isize) -> io::Result<Option<Vec<u8>>> {
    match usize::try_from(read(value)).map_err(|_| io::Error::last_os_error()) {
        Ok(length) => Ok(Some(value[..length].to_vec())),
        Err(error) if error.raw_os_error() == Some(libc::ENODATA) => Ok(None),
        Err(error) => Err(error),
    }
}

/// The offset of the layout in `struct lov_user_mds_data_v2`.
pub(super) const FILE_INFO_LAYOUT: usize = 288;
/// The size of that structure with the largest layout.
pub(super) const FILE_INFO_BYTES: usize = FILE_INFO_LAYOUT + XATTR_SIZE_MAX;

/// Fills `reply` with the `struct lov_user_mds_data_v2` of a directory entry.
pub(super) fn file_info(
    directory: BorrowedFd<'_>,
    name: &CStr,
    reply: &mut [u8; FILE_INFO_BYTES],
) -> io::Result<()> {
    const IOC_MDC_GETFILEINFO_V2: u64 = 0xc140_6916;
    let name = name.to_bytes_with_nul();
    reply.get_mut(..name.len()).ok_or(rustix::io::Errno::NAMETOOLONG)?.copy_from_slice(name);
    call(directory, IOC_MDC_GETFILEINFO_V2, reply.as_mut_ptr()).map(|_| ())
}

/// Returns the layout that this client has cached, followed by zeros. Unlike `lustre.lov`, it includes the generation.
pub(super) fn cached_layout(file: BorrowedFd<'_>) -> io::Result<Vec<u8>> {
    const LL_IOC_LOV_GETSTRIPE: u64 = 0x4008_669b;
    // Without a magic number in the buffer, the client copies the whole layout (`lov_getstripe`).
    let mut layout = vec![0; XATTR_SIZE_MAX];
    call(file, LL_IOC_LOV_GETSTRIPE, layout.as_mut_ptr())?;
    Ok(layout)
}

/// Makes the kernel kill the child process when its parent thread ends. The parent thread is the thread that
/// spawns `command`.
pub(super) fn kill_with_parent(command: &mut Command) {
    let parent = getpid();
    let arm = move || {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        // The parent may have died before the call above, and the kernel then sends no signal.
        if getppid() == Some(parent) { Ok(()) } else { Err(io::Error::from_raw_os_error(libc::ESRCH)) }
    };
    // SAFETY: the closure only makes system calls. It neither allocates nor locks.
    unsafe { command.pre_exec(arm) };
}

pub(super) fn create_attribute(file: BorrowedFd<'_>, name: &CStr, value: &[u8]) -> io::Result<()> {
    // SAFETY: the name is NUL-terminated, and the pointer and length are those of `value`.
    let result = unsafe {
        libc::fsetxattr(
            file.as_raw_fd(),
            name.as_ptr(),
            value.as_ptr().cast(),
            value.len(),
            libc::XATTR_CREATE,
        )
    };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Sets atime, mtime and ctime, each as seconds and nanoseconds (`struct ll_futimes_3`).
pub(super) fn set_times(file: BorrowedFd<'_>, mut times: [[i64; 2]; 3]) -> io::Result<()> {
    call(file, ioctl::FUTIMES_3, times.as_mut_ptr()).map(|_| ())
}

/// The values are those of `enum ll_lease_mode`.
#[derive(Debug, Clone, Copy)]
pub(super) enum LeaseMode {
    Write = 2,
    Unlock = 4,
}

/// Takes or ends a Lustre lease. An unlock returns the mode of the lease, or 0 if it was broken.
pub(super) fn set_lease(file: BorrowedFd<'_>, mode: LeaseMode) -> io::Result<i32> {
    // `struct ll_ioc_lease` has the mode, the flags and a count of ids.
    let mut lease = [mode as u32, 0, 0];
    call(file, ioctl::SET_LEASE, lease.as_mut_ptr())
}

/// `struct lov_user_md_v1` without objects.
#[repr(C)]
#[derive(Default)]
struct PlainLayout {
    magic: u32,
    pattern: u32,
    object_id: [u64; 2],
    stripe_size: u32,
    stripe_count: u16,
    stripe_offset: i16,
}

const _: () = assert!(size_of::<PlainLayout>() == 32);

/// The argument of `LL_IOC_LOV_SETEA`, which always has room for one `struct lov_user_ost_data_v1`.
#[repr(C)]
struct LayoutWithObject {
    layout: PlainLayout,
    object: [u64; 3],
}

/// Turns a new file without a layout into a released one (`llapi_hsm_import`, liblustreapi_hsm.c).
pub(super) fn import(file: BorrowedFd<'_>, attributes: &mut hsm_user_import) -> io::Result<()> {
    // An interrupted import may have set the layout already.
    if let Err(error) = set_released_layout(file)
        && error.kind() != io::ErrorKind::AlreadyExists
    {
        return Err(error);
    }
    import_with_layout(file, attributes)
}

/// Like [`import`], for a file that has a released layout already.
pub(super) fn import_with_layout(file: BorrowedFd<'_>, attributes: &mut hsm_user_import) -> io::Result<()> {
    call(file, ioctl::HSM_IMPORT, std::ptr::from_mut(attributes)).map(|_| ())
}

pub(super) fn set_plain_default_layout(
    directory: BorrowedFd<'_>,
    pattern: u32,
    stripe_count: u16,
) -> io::Result<()> {
    let mut layout = PlainLayout {
        magic: LOV_MAGIC_V1,
        pattern,
        stripe_count,
        stripe_offset: -1,
        ..PlainLayout::default()
    };
    call(directory, ioctl::LOV_SETSTRIPE, &raw mut layout).map(|_| ())
}

fn set_released_layout(file: BorrowedFd<'_>) -> io::Result<()> {
    /// `_IOW('f', 156, long)`.
    const LL_IOC_LOV_SETEA: u64 = 0x4008_669c;
    const RAID0_RELEASED: u32 = 0x8000_0001;
    let layout = PlainLayout {
        magic: LOV_MAGIC_V1,
        pattern: RAID0_RELEASED,
        stripe_offset: -1,
        ..PlainLayout::default()
    };
    let mut request = LayoutWithObject { layout, object: [0; 3] };

    // Try `LL_IOC_LOV_SETEA` first, which only root may use. `LOV_SETSTRIPE` needs one more request to the
    // MDT, because it reads the new layout back (`ll_lov_setstripe`, llite/file.c).
    call(file, LL_IOC_LOV_SETEA, &raw mut request)
        .or_else(|_| call(file, ioctl::LOV_SETSTRIPE, &raw mut request.layout))
        .map(|_| ())
}

/// Returns the data version, after all clients have written their dirty pages.
pub(super) fn data_version(file: BorrowedFd<'_>) -> io::Result<u64> {
    /// `_IOR('f', 218, struct ioc_data_version)`.
    const LL_IOC_DATA_VERSION: u64 = 0x8010_66da;
    const LL_DV_RD_FLUSH: u32 = 1;
    #[repr(C)]
    struct DataVersion {
        version: u64,
        layout_version: u32,
        flags: u32,
    }
    let mut argument = DataVersion { version: 0, layout_version: 0, flags: LL_DV_RD_FLUSH };
    call(file, LL_IOC_DATA_VERSION, &raw mut argument)?;
    Ok(argument.version)
}

/// Begins a request. For an archive, this stores the file's data version in `copy`.
pub(super) fn copy_start(root: BorrowedFd<'_>, copy: &mut hsm_copy) -> io::Result<()> {
    call(root, ioctl::HSM_COPY_START, std::ptr::from_mut(copy)).map(|_| ())
}

/// Reports the completion of a request.
pub(super) fn copy_end(root: BorrowedFd<'_>, copy: &mut hsm_copy) -> io::Result<()> {
    call(root, ioctl::HSM_COPY_END, std::ptr::from_mut(copy)).map(|_| ())
}

pub(super) fn progress(root: BorrowedFd<'_>, progress: &mut hsm_progress) -> io::Result<()> {
    call(root, ioctl::HSM_PROGRESS, std::ptr::from_mut(progress)).map(|_| ())
}

/// Returns the HSM state of an open file.
pub(super) fn state_get(file: BorrowedFd<'_>) -> io::Result<hsm_user_state> {
    let mut state = hsm_user_state::default();
    call(file, ioctl::HSM_STATE_GET, std::ptr::from_mut(&mut state))?;
    Ok(state)
}

/// Sets HSM flags (`HS_*`) of an open file.
pub(super) fn set_flags(file: BorrowedFd<'_>, flags: u32) -> io::Result<()> {
    let mut change = hsm_state_set {
        hss_valid: abi::HSS_SETMASK,
        hss_archive_id: 0,
        hss_setmask: flags.into(),
        hss_clearmask: 0,
    };
    call(file, ioctl::HSM_STATE_SET, std::ptr::from_mut(&mut change)).map(|_| ())
}

/// Returns the pending action for an open file from the MDT's action log.
pub(super) fn current_action(file: BorrowedFd<'_>) -> io::Result<hsm_current_action> {
    let mut action = hsm_current_action::default();
    call(file, ioctl::HSM_ACTION, std::ptr::from_mut(&mut action))?;
    Ok(action)
}

/// Returns one path of a file, relative to the root of its file system.
pub(super) fn path_of(root: BorrowedFd<'_>, fid: Fid) -> io::Result<PathBuf> {
    path_of_link(root, fid, 0)
}

/// Like [`path_of`], for the hard link with this number.
pub(super) fn path_of_link(root: BorrowedFd<'_>, fid: Fid, link: u32) -> io::Result<PathBuf> {
    // The header of `struct getinfo_fid2path`: FID, record number (none), link number and size of the path
    // buffer.
    const HEADER_BYTES: usize = 32;
    let mut body = vec![0; HEADER_BYTES + libc::PATH_MAX as usize];
    body[..8].copy_from_slice(&fid.seq.to_ne_bytes());
    for (at, word) in
        (8..).step_by(4).zip([fid.oid, fid.ver, u32::MAX, u32::MAX, link, libc::PATH_MAX as u32])
    {
        body[at..at + 4].copy_from_slice(&word.to_ne_bytes());
    }
    call(root, ioctl::FID2PATH, body.as_mut_ptr())?;
    let path = body[HEADER_BYTES..].split(|byte| *byte == 0).next().unwrap_or_default();
    Ok(OsStr::from_bytes(path).into())
}

/// Submits a `struct hsm_user_request` with its items and data. Fails with EINVAL if the buffer's length
/// differs from the length in its header, which is the amount that the kernel reads.
pub(super) fn request(root: BorrowedFd<'_>, request: &mut [u8]) -> io::Result<()> {
    if lustreapi_sys::request::len_by_head(request) != Some(request.len()) {
        return Err(io::Error::from_raw_os_error(libc::EINVAL));
    }
    call(root, ioctl::HSM_REQUEST, request.as_mut_ptr()).map(|_| ())
}

/// Sends a `struct fid_array` to the MDTs for removal, and returns the array of the reply.
pub(super) fn remove_fids(root: BorrowedFd<'_>, fids: &[Fid]) -> io::Result<Vec<Fid>> {
    /// `_IOR('f', 242, struct fid_array)`.
    const LL_IOC_RMFID: u64 = 0x8010_66f2;
    let count = u32::try_from(fids.len()).map_err(|_| io::Error::from_raw_os_error(libc::E2BIG))?;

    // The header has the size of a FID, and starts with the count.
    let [a, b, c, d] = count.to_ne_bytes();
    let header = Fid::new(u64::from_ne_bytes([a, b, c, d, 0, 0, 0, 0]), 0, 0);
    let mut array: Vec<_> = [header].iter().chain(fids).copied().map(lu_fid::from).collect();
    call(root, LL_IOC_RMFID, array.as_mut_ptr())?;
    Ok(array.into_iter().skip(1).map(Fid::from).collect())
}

/// Replaces the flags that `chattr` changes.
pub(super) fn set_inode_flags(file: BorrowedFd<'_>, mut flags: u32) -> io::Result<()> {
    /// `_IOW('f', 2, long)`. The kernel reads only 32 bits of the argument.
    const FS_IOC_SETFLAGS: u64 = 0x4008_6602;
    call(file, FS_IOC_SETFLAGS, &raw mut flags).map(|_| ())
}

/// Returns the index of the MDT that holds a file.
pub(super) fn mdt_index(root: BorrowedFd<'_>, fid: Fid) -> io::Result<u32> {
    let mut fid = lu_fid::from(fid);
    call(root, ioctl::FID2MDTIDX, std::ptr::from_mut(&mut fid)).map(|index| index as u32)
}

/// `LL_IOC_GETOBDCOUNT`: `_IOR('f', 168, long)`. The kernel uses only 32 bits of the argument.
const GETOBDCOUNT: u64 = 0x8008_66a8;

/// Returns the size of the client's MDT table. This is an upper bound for MDT indexes and not the number of
/// MDTs: Lustre 2.15 and later return 64 for two MDTs (lmv_obd.c `lmv_get_info`, `KEY_TGT_COUNT`).
pub(super) fn mdt_table_size(root: BorrowedFd<'_>) -> io::Result<u32> {
    // The input value 1 selects MDTs; 0 would select OSTs.
    let mut count = [1u32, 0];
    call(root, GETOBDCOUNT, count.as_mut_ptr())?;
    Ok(count[0])
}

/// `IOC_OBD_STATFS`: `_IOWR('f', 164, struct obd_statfs *)`.
const OBD_STATFS: u64 = 0xc008_66a4;

const OBD_IOCTL_VERSION: u32 = 0x0001_0004;

/// One length and pointer pair of `struct obd_ioctl_data`.
#[repr(C)]
#[derive(Clone, Copy, Default)]
struct Buffer {
    length: u32,
    address: u64,
}

/// `struct obd_ioctl_data` (lustre_ioctl.h, the same from 2.12 to 2.17) with the two inline buffers of
/// `IOC_OBD_STATFS`.
#[repr(C)]
struct StatfsRequest {
    length: u32,
    version: u32,
    unused: [u64; 59],
    /// The caller's `struct obd_statfs` and `struct obd_uuid`.
    output: [Buffer; 2],
    inline: [Buffer; 4],
    /// This field and `index` are the two inline buffers. Each holds one `u32` and is padded to 8 bytes.
    target_type: [u32; 2],
    index: [u32; 2],
}

const _: () = assert!(std::mem::offset_of!(StatfsRequest, target_type) == 576);

/// Returns whether an active MDT has this index, using the same method as `lfs df`. Blocks while that MDT is
/// down.
pub(super) fn has_mdt(root: BorrowedFd<'_>, index: u32) -> io::Result<bool> {
    const LL_STATFS_LMV: u32 = 1;
    match target_statfs(root, LL_STATFS_LMV, index) {
        Ok(_) => Ok(true),
        // ENODEV means that the index is beyond the MDT table, EAGAIN that the index is unused, and ENODATA
        // that the MDT is deactivated (lmv_obd.c `lmv_iocontrol`).
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENODEV | libc::EAGAIN | libc::ENODATA)) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}

/// The size of `struct obd_statfs`.
pub(super) const STATFS_BYTES: usize = 144;

/// Returns the `struct obd_statfs` of a target. `flags` are Lustre's `LL_STATFS_*`.
pub(super) fn target_statfs(root: BorrowedFd<'_>, flags: u32, index: u32) -> io::Result<[u8; STATFS_BYTES]> {
    let mut statfs = [0u8; STATFS_BYTES];
    let mut uuid = [0u8; 40];
    let output = |bytes: &mut [u8]| Buffer {
        length: bytes.len() as u32,
        address: bytes.as_mut_ptr().expose_provenance() as u64,
    };
    let word = Buffer { length: 4, address: 0 };
    let mut request = StatfsRequest {
        length: size_of::<StatfsRequest>() as u32,
        version: OBD_IOCTL_VERSION,
        unused: [0; 59],
        output: [output(&mut statfs), output(&mut uuid)],
        inline: [word, word, Buffer::default(), Buffer::default()],
        target_type: [flags, 0],
        index: [index, 0],
    };
    call(root, OBD_STATFS, std::ptr::from_mut(&mut request))?;
    Ok(statfs)
}

/// `struct obd_ioctl_data` with the two inline buffers of `LL_IOC_LMV_SETSTRIPE`.
#[repr(C)]
struct MkdirRequest {
    length: u32,
    version: u32,
    unused: [u32; 117],
    /// `ioc_type`.
    mode: u32,
    output: [Buffer; 2],
    inline: [Buffer; 4],
    /// Padded with NULs.
    name: [u8; 256],
    /// `struct lmv_user_md_v1`, which starts with its magic, the stripe count and the first MDT.
    striping: [u32; 12],
}

const _: () = assert!(std::mem::offset_of!(MkdirRequest, name) == 576);

/// Creates a directory on the MDT `mdt` (`ll_dir_setdirstripe`, llite/dir.c).
pub(super) fn create_directory(
    parent: BorrowedFd<'_>,
    name: &CStr,
    mode: u32,
    mdt: u32,
    stripe_count: u32,
) -> io::Result<()> {
    /// `_IOWR('f', 240, struct lmv_user_md)`.
    const LL_IOC_LMV_SETSTRIPE: u64 = 0xc030_66f0;
    const LMV_USER_MAGIC: u32 = 0x0cd3_0cd0;
    let inline = |length: usize| Buffer { length: length as u32, address: 0 };
    let mut request = MkdirRequest {
        length: size_of::<MkdirRequest>() as u32,
        version: OBD_IOCTL_VERSION,
        unused: [0; 117],
        mode,
        output: Default::default(),
        inline: Default::default(),
        name: [0; 256],
        striping: [0; 12],
    };

    let name = name.to_bytes_with_nul();
    request.name.get_mut(..name.len()).ok_or(rustix::io::Errno::NAMETOOLONG)?.copy_from_slice(name);
    request.striping[..3].copy_from_slice(&[LMV_USER_MAGIC, stripe_count, mdt]);
    request.inline[0] = inline(size_of_val(&request.name));
    request.inline[1] = inline(size_of_val(&request.striping));
    call(parent, LL_IOC_LMV_SETSTRIPE, &raw mut request).map(|_| ())
}

/// Returns the FID of an open file.
pub(super) fn fid_of(file: BorrowedFd<'_>) -> io::Result<Fid> {
    let mut fid = lu_fid::default();
    call(file, ioctl::PATH2FID, std::ptr::from_mut(&mut fid))?;
    Ok(Fid::from(fid))
}

/// `struct fsxattr` of the kernel.
#[repr(C)]
#[derive(Default)]
struct Fsxattr {
    xflags: u32,
    extsize: u32,
    nextents: u32,
    project: u32,
    cowextsize: u32,
    padding: [u8; 8],
}

const _: () = assert!(size_of::<Fsxattr>() == 28);

/// `FS_IOC_FSGETXATTR`: `_IOR('X', 31, struct fsxattr)`.
const FSGETXATTR: u64 = 0x801c_581f;
const FS_XFLAG_PROJINHERIT: u32 = 0x200;

/// Returns the project id of an open file.
pub(super) fn project_of(file: BorrowedFd<'_>) -> io::Result<u32> {
    let mut attributes = Fsxattr::default();
    call(file, FSGETXATTR, std::ptr::from_mut(&mut attributes))?;
    Ok(attributes.project)
}

pub(super) fn passes_on_project(directory: BorrowedFd<'_>) -> io::Result<bool> {
    let mut attributes = Fsxattr::default();
    call(directory, FSGETXATTR, &raw mut attributes)?;
    Ok(attributes.xflags & FS_XFLAG_PROJINHERIT != 0)
}

/// Sets the project id, and whether new entries of a directory inherit it.
pub(super) fn set_project(file: BorrowedFd<'_>, project: u32, inherit: bool) -> io::Result<()> {
    const FS_IOC_FSSETXATTR: u64 = 0x401c_5820;
    let mut attributes = Fsxattr::default();
    call(file, FSGETXATTR, &raw mut attributes)?;
    attributes.project = project;
    attributes.xflags &= !FS_XFLAG_PROJINHERIT;
    if inherit {
        attributes.xflags |= FS_XFLAG_PROJINHERIT;
    }
    call(file, FS_IOC_FSSETXATTR, &raw mut attributes).map(|_| ())
}
