//! Registers a copytool and receives its action lists.

use std::ffi::{CStr, c_char, c_int};
use std::ptr;

use lustreapi_sys::abi::{
    CT_PRIV_MAGIC, HAL_MAXSIZE, HMT_ACTION_LIST, KUC_GRP_HSM, KUC_MAGIC, KUC_MSG_SHUTDOWN,
    KUC_TRANSPORT_GENERIC, KUC_TRANSPORT_HSM, LK_FLG_DATANR, LK_FLG_STOP, LK_NOFD,
    LL_HSM_MAX_ARCHIVES_PER_AGENT, hsm_action_list, hsm_copytool_private, kuc_hdr, lustre_kernelcomm,
};
use lustreapi_sys::ioctl::HSM_CT_START;

use crate::bridge::{errno, lustre_ioctl};
use crate::{events, messages};

const HEADER_BYTES: usize = size_of::<kuc_hdr>();

/// Returns a pointer to the archive ids, which follow the `lustre_kernelcomm` structure in memory.
unsafe fn ids(kuc: *mut lustre_kernelcomm) -> *mut u32 {
    // SAFETY: the allocation has space for the ids after the structure.
    unsafe { kuc.add(1).cast::<u32>() }
}

/// Returns whether `ct` is a handle created by [`llapi_hsm_copytool_register`].
unsafe fn is_registered(ct: *const hsm_copytool_private) -> bool {
    // SAFETY: the caller passes NULL or a handle, and every handle starts with its magic number.
    !ct.is_null() && unsafe { (*ct).magic } as u32 == CT_PRIV_MAGIC
}

unsafe fn close(fd: c_int) {
    if fd >= 0 {
        // SAFETY: the handle owns the descriptor.
        unsafe { libc::close(fd) };
    }
}

/// Byte offsets within the memory mapping that holds a handle, its archive ids, the mount point's path and
/// the message buffer. A mapping is used so that a signal handler can release the handle; calling `free`
/// there is not allowed.
struct HandleLayout {
    ids: usize,
    mnt: usize,
    buffer: usize,
    len: usize,
}

impl HandleLayout {
    fn of(ids: usize, mnt: &CStr) -> Self {
        let kuc = size_of::<hsm_copytool_private>();
        let name = kuc + size_of::<lustre_kernelcomm>() + 4 * ids;
        let buffer = (name + mnt.to_bytes_with_nul().len()).next_multiple_of(align_of::<kuc_hdr>());
        Self { ids: kuc, mnt: name, buffer, len: buffer + HAL_MAXSIZE + HEADER_BYTES }
    }

    /// Maps a zeroed handle and initializes its pointers. Returns NULL if `mmap` fails.
    unsafe fn map(&self, mnt: &CStr) -> *mut hsm_copytool_private {
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the mapping is new, and all offsets lie within it.
        unsafe {
            let base = libc::mmap(ptr::null_mut(), self.len, protection, flags, -1, 0);
            if base == libc::MAP_FAILED {
                return ptr::null_mut();
            }
            let base = base.cast::<u8>();
            let name = base.add(self.mnt).cast::<c_char>();
            ptr::copy_nonoverlapping(mnt.as_ptr(), name, mnt.to_bytes_with_nul().len());
            let ct = base.cast::<hsm_copytool_private>();
            ct.write(hsm_copytool_private {
                magic: CT_PRIV_MAGIC as c_int,
                mnt: name,
                kuch: base.add(self.buffer).cast(),
                mnt_fd: -1,
                open_by_fid_fd: -1,
                kuc: base.add(self.ids).cast(),
            });
            ct
        }
    }
}

/// Closes a handle's descriptors and unmaps it.
unsafe fn dispose(ct: *mut hsm_copytool_private) {
    // SAFETY: `HandleLayout::map` created the mapping, and the buffer is its last part.
    unsafe {
        close((*ct).open_by_fid_fd);
        close((*ct).mnt_fd);
        let end = (*ct).kuch.cast::<u8>().add(HAL_MAXSIZE + HEADER_BYTES);
        let len = usize::try_from(end.offset_from(ct.cast::<u8>())).unwrap_or(0);
        (*ct).magic = 0;
        libc::munmap(ct.cast(), len);
    }
}

/// Closes both ends of the pipe.
unsafe fn close_pipe(kuc: *mut lustre_kernelcomm) {
    // SAFETY: `kuc` points into the handle's mapping.
    unsafe {
        for end in [ptr::addr_of_mut!((*kuc).lk_wfd), ptr::addr_of_mut!((*kuc).lk_rfd)] {
            let fd = end.read_unaligned();
            if fd != LK_NOFD {
                libc::close(fd as c_int);
            }
            end.write_unaligned(LK_NOFD);
        }
    }
}

/// Registers a copytool on the mount point `mnt` for `archive_count` archive ids. A count of 0 or an id of 0
/// means all archives.
///
/// Returns 0 on success, even if the mount already has a copytool. Returns `-EINVAL` for a NULL list or a
/// negative id, and otherwise the error from opening the mount or from the MDTs' coordinators.
///
/// # Safety
/// `archives` must have `archive_count` entries, `mnt` must be a C string, and `handle` must be writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_register(
    handle: *mut *mut hsm_copytool_private,
    mnt: *const c_char,
    archive_count: c_int,
    archives: *const c_int,
    rfd_flags: c_int,
) -> c_int {
    if archive_count > 0 && archives.is_null() {
        messages::error_text("NULL archive numbers");
        return -libc::EINVAL;
    }
    let wanted = match usize::try_from(archive_count) {
        Ok(0) | Err(_) => &[][..],
        // SAFETY: the caller guarantees that `archives` has `n` entries.
        Ok(n) => unsafe { std::slice::from_raw_parts(archives, n) },
    };
    let wanted = if wanted.contains(&0) { &[][..] } else { wanted };
    if handle.is_null() || mnt.is_null() || wanted.len() > LL_HSM_MAX_ARCHIVES_PER_AGENT {
        return -libc::EINVAL;
    }
    // SAFETY: the caller guarantees that `mnt` is a C string. Every error path disposes of the handle.
    unsafe {
        let mnt = CStr::from_ptr(mnt);
        let ct = HandleLayout::of(wanted.len(), mnt).map(mnt);
        if ct.is_null() {
            return -libc::ENOMEM;
        }
        let rc = register(&mut *ct, wanted, rfd_flags);
        if rc < 0 {
            dispose(ct);
            return rc;
        }
        *handle = ct;
    }
    0
}

unsafe fn register(ct: &mut hsm_copytool_private, wanted: &[c_int], rfd_flags: c_int) -> c_int {
    // SAFETY: the strings are NUL-terminated, and there is space for the ids after `kuc`.
    unsafe {
        ct.mnt_fd = libc::open(ct.mnt, libc::O_RDONLY);
        if ct.mnt_fd < 0 {
            return -errno();
        }
        ct.open_by_fid_fd = libc::openat(ct.mnt_fd, c".lustre/fid".as_ptr(), libc::O_RDONLY);
        if ct.open_by_fid_fd < 0 {
            return -errno();
        }
        let mut ends = [0 as c_int; 2];
        if libc::pipe(ends.as_mut_ptr()) < 0 {
            return -errno();
        }
        ct.kuc.write_unaligned(lustre_kernelcomm {
            lk_wfd: ends[1] as u32,
            lk_rfd: ends[0] as u32,
            lk_uid: libc::getpid() as u32,
            lk_group: KUC_GRP_HSM,
            lk_data_count: wanted.len() as u32,
            lk_flags: LK_FLG_DATANR,
        });
        if libc::fcntl(ends[0], libc::F_SETFL, rfd_flags) < 0 {
            let rc = -errno();
            close_pipe(ct.kuc);
            return rc;
        }
        for (i, id) in wanted.iter().enumerate() {
            let Ok(id) = u32::try_from(*id) else {
                messages::error_text(&format!("{id} requested when archive id >= 0 is supported"));
                close_pipe(ct.kuc);
                return -libc::EINVAL;
            };
            ids(ct.kuc).add(i).write_unaligned(id);
        }
        let rc = lustre_ioctl(ct.mnt_fd, HSM_CT_START, ct.kuc);
        if rc < 0 {
            let mnt = CStr::from_ptr(ct.mnt).to_string_lossy();
            messages::error(rc, &format!("cannot start copytool on '{mnt}'"));
            close_pipe(ct.kuc);
            return rc;
        }
        events::registration(ct, true);
        // From here on, only the server's copy of the descriptor keeps the write end open.
        libc::close(ends[1]);
        (*ct.kuc).lk_wfd = LK_NOFD;
    }
    0
}

/// Unregisters a copytool. Closes the pipe first, to unblock a server that is writing to a full pipe.
///
/// # Safety
/// `handle` must be NULL, or point to NULL or to a copytool handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_unregister(handle: *mut *mut hsm_copytool_private) -> c_int {
    // SAFETY: the caller guarantees that the handle is valid.
    unsafe {
        if handle.is_null() || !is_registered(*handle) {
            return -libc::EINVAL;
        }
        let ct = *handle;
        close_pipe((*ct).kuc);
        (*(*ct).kuc).lk_flags = LK_FLG_STOP;
        lustre_ioctl((*ct).mnt_fd, HSM_CT_START, (*ct).kuc);
        events::registration(&*ct, false);
        dispose(ct);
        *handle = ptr::null_mut();
    }
    0
}

/// Returns the descriptor to poll for action lists, or `-EINVAL`.
///
/// # Safety
/// `ct` must be NULL or a copytool handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_get_fd(ct: *const hsm_copytool_private) -> c_int {
    // SAFETY: the caller guarantees that the handle is valid.
    unsafe { if is_registered(ct) { (*(*ct).kuc).lk_rfd as c_int } else { -libc::EINVAL } }
}

/// Reads exactly `len` bytes. Returns `-EAGAIN` only if no part of the message has been read, and `-EPIPE` if
/// the writer closed the pipe.
unsafe fn read_full(fd: c_int, buffer: *mut u8, len: usize, started: bool) -> c_int {
    let mut have = 0;
    while have < len {
        // SAFETY: the buffer has `len` bytes.
        let n = unsafe { libc::read(fd, buffer.add(have).cast(), len - have) };
        if n > 0 {
            have += n as usize;
        } else if n == 0 {
            return -libc::EPIPE;
        } else {
            match errno() {
                libc::EINTR => {}
                libc::EAGAIN if have > 0 || started => {
                    let mut poll = libc::pollfd { fd, events: libc::POLLIN, revents: 0 };
                    // SAFETY: the pointer refers to one `pollfd`, and the count is 1.
                    if unsafe { libc::poll(&mut poll, 1, -1) } < 0 && errno() != libc::EINTR {
                        return -errno();
                    }
                }
                error => return -error,
            }
        }
    }
    0
}

/// Waits for the next action list. The list's buffer is valid until the next call.
///
/// Skips lists for archive ids that the copytool did not register. Returns 0, `-ESHUTDOWN` (the client is
/// being unmounted), `-EAGAIN` (non-blocking mode and no list is available), `-EPROTO`, `-EMSGSIZE` or
/// `-EPIPE`.
///
/// # Safety
/// `ct` must be NULL or a copytool handle, and no other thread may receive on it.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_recv(
    ct: *mut hsm_copytool_private,
    hal: *mut *mut hsm_action_list,
    msgsize: *mut c_int,
) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        if !is_registered(ct) || hal.is_null() || msgsize.is_null() {
            return -libc::EINVAL;
        }
        match receive(&*ct) {
            Ok(len) => {
                *hal = (*ct).kuch.add(1).cast();
                *msgsize = len as c_int;
                0
            }
            Err(rc) => {
                *hal = ptr::null_mut();
                *msgsize = 0;
                rc
            }
        }
    }
}

unsafe fn receive(ct: &hsm_copytool_private) -> Result<usize, c_int> {
    // SAFETY: HAL_MAXSIZE bytes follow the header at `kuch`, and the archive ids follow the structure at
    // `kuc`.
    unsafe {
        let fd = (*ct.kuc).lk_rfd as c_int;
        let buffer = ct.kuch.cast::<u8>();
        loop {
            ptr::write_bytes(buffer, 0, HAL_MAXSIZE + HEADER_BYTES);
            let rc = read_full(fd, buffer, HEADER_BYTES, false);
            if rc < 0 {
                return Err(rc);
            }
            let head = ct.kuch.read();
            let len = usize::from(head.kuc_msglen);
            if head.kuc_magic != KUC_MAGIC {
                messages::error_text(&format!("bad message magic {:#x}, not {KUC_MAGIC:#x}", head.kuc_magic));
                return Err(-libc::EPROTO);
            }
            if len < HEADER_BYTES {
                return Err(-libc::EPROTO);
            }
            let rc = read_full(fd, buffer.add(HEADER_BYTES), len - HEADER_BYTES, true);
            if rc < 0 {
                return Err(rc);
            }
            match (head.kuc_transport, head.kuc_msgtype) {
                (KUC_TRANSPORT_GENERIC, KUC_MSG_SHUTDOWN) => return Err(-libc::ESHUTDOWN),
                (KUC_TRANSPORT_HSM, HMT_ACTION_LIST) => {}
                (KUC_TRANSPORT_HSM | KUC_TRANSPORT_GENERIC, other) => {
                    messages::error_text(&format!("unknown HSM message type {}:{other}", head.kuc_transport));
                    return Err(-libc::EPROTO);
                }
                _ => continue,
            }
            if len < HEADER_BYTES + size_of::<hsm_action_list>() {
                messages::error_text(&format!("short HSM message of {len} bytes"));
                return Err(-libc::EPROTO);
            }
            let archive = buffer.add(HEADER_BYTES).cast::<hsm_action_list>().read_unaligned().hal_archive_id;
            let count = (*ct.kuc).lk_data_count as usize;
            if count == 0 || (0..count).any(|i| ids(ct.kuc).add(i).read_unaligned() == archive) {
                return Ok(len - HEADER_BYTES);
            }
        }
    }
}
