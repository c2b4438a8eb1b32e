//! Interposes the libc functions through which a program reaches the files of Lustre's kernel modules:
//! `/dev/changelog-*` and `/proc/fs/lustre/lov/*/pools`. Both are redirected into `.lustre`.
//!
//! For all other files, these functions neither allocate nor lock, so they stay safe in a signal handler.

use std::ffi::{CStr, CString, OsStr, c_char, c_int, c_void};
use std::os::fd::BorrowedFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use lustre_sim::protocol;

use crate::bridge::{Root, size_or_errno};

/// The root of the first file system whose name the program has queried. The paths that this module redirects
/// do not identify a file system, so the module assumes that they refer to this root.
static QUERIED_ROOT: OnceLock<PathBuf> = OnceLock::new();
/// Whether the program has opened a changelog device. Until it has, `read` and `write` skip the check for
/// such a device.
static HAS_OPENED_DEVICE: AtomicBool = AtomicBool::new(false);

// glibc also exports its own `open64`, `read` and `write` under these names. Unlike plain system calls,
// glibc's functions are thread cancellation points.
unsafe extern "C" {
    fn __open64(path: *const c_char, flags: c_int, ...) -> c_int;
    fn __read(fd: c_int, buffer: *mut c_void, size: usize) -> isize;
    fn __write(fd: c_int, buffer: *const c_void, size: usize) -> isize;
}

pub(crate) fn remember_root(root: &Root) {
    QUERIED_ROOT.get_or_init(|| OsStr::from_bytes(root.path()).into());
}

fn redirect(path: &CStr) -> Option<CString> {
    let path = path.to_str().ok()?;
    let (device_name, replacement) = if let Some(mdt) = path.strip_prefix("/dev/changelog-") {
        HAS_OPENED_DEVICE.store(true, Ordering::Relaxed);
        (mdt, protocol::changelog_device(mdt))
    } else {
        let (lov, pool) = path.strip_prefix("/proc/fs/lustre/lov/")?.split_once("/pools")?;
        (lov, Path::new(protocol::POOL_DIR).join(pool.trim_start_matches('/')))
    };
    let root = QUERIED_ROOT.get().cloned().or_else(|| lustre_sim::tools::root_here(OsStr::new("")))?;
    let fsname = std::fs::read_to_string(root.join(protocol::FSNAME_FILE)).ok()?;
    if !device_name.strip_prefix(fsname.trim_end())?.starts_with('-') {
        return None;
    }
    CString::new(root.join(replacement).into_os_string().into_vec()).ok()
}

/// Returns the file system of `fd` if that is an open changelog device.
fn root_of_device(fd: c_int) -> Option<Root> {
    let mut link = [0u8; 32];
    // SAFETY: the number is not -1, and the borrow is only used to format it.
    protocol::proc_fd((fd >= 0).then(|| unsafe { BorrowedFd::borrow_raw(fd) })?, &mut link);
    let mut path = [0u8; libc::PATH_MAX as usize];
    // SAFETY: `link` is NUL-terminated, and `path` has the given size.
    let len = unsafe { libc::readlink(link.as_ptr().cast(), path.as_mut_ptr().cast(), path.len()) };
    let path = Path::new(OsStr::from_bytes(path.get(..usize::try_from(len).ok()?)?));
    if path.parent()?.ends_with(protocol::DEVICE_DIR) { Root::of_fd(fd) } else { None }
}

/// Replaces libc's `open64`, which Rust's standard library calls.
///
/// # Safety
/// The requirements of open(2) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn open64(path: *const c_char, flags: c_int, mode: libc::mode_t) -> c_int {
    // SAFETY: the caller guarantees that `path` is a valid C string.
    unsafe {
        let redirected = redirect(CStr::from_ptr(path));
        __open64(redirected.as_deref().map_or(path, CStr::as_ptr), flags, mode)
    }
}

/// Replaces libc's `opendir`.
///
/// # Safety
/// The requirements of opendir(3) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn opendir(path: *const c_char) -> *mut libc::DIR {
    // SAFETY: the caller guarantees that `path` is a valid C string. The stream takes over the descriptor.
    unsafe {
        let fd = open64(path, libc::O_RDONLY | libc::O_DIRECTORY | libc::O_CLOEXEC, 0);
        if fd < 0 { std::ptr::null_mut() } else { libc::fdopendir(fd) }
    }
}

/// Replaces libc's `read`.
///
/// # Safety
/// The requirements of read(2) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn read(fd: c_int, buffer: *mut c_void, size: usize) -> isize {
    if HAS_OPENED_DEVICE.load(Ordering::Relaxed)
        && size > 0
        && let Some(root) = root_of_device(fd)
    {
        // SAFETY: `buffer` has `size` bytes, and they are initialized before the slice is created.
        let out = unsafe {
            buffer.cast::<u8>().write_bytes(0, size);
            std::slice::from_raw_parts_mut(buffer.cast(), size)
        };
        let (rc, len) = root.call(protocol::OP_READ_CHANGELOG, &(size as u64).to_ne_bytes(), &[fd], out);
        return size_or_errno(rc, len);
    }
    // SAFETY: the caller's arguments are forwarded unchanged.
    unsafe { __read(fd, buffer, size) }
}

/// Replaces libc's `write`.
///
/// # Safety
/// The requirements of write(2) apply.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn write(fd: c_int, buffer: *const c_void, size: usize) -> isize {
    if HAS_OPENED_DEVICE.load(Ordering::Relaxed)
        && size > 0
        && let Some(root) = root_of_device(fd)
    {
        // SAFETY: `buffer` has `size` bytes.
        let command = unsafe { std::slice::from_raw_parts(buffer.cast(), size) };
        let (rc, _) = root.call(protocol::OP_WRITE_CHANGELOG, command, &[fd], &mut []);
        return size_or_errno(rc, size);
    }
    // SAFETY: the caller's arguments are forwarded unchanged.
    unsafe { __write(fd, buffer, size) }
}
