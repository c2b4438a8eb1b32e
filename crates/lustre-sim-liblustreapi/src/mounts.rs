//! Mount points and file system names.

use std::ffi::{OsStr, c_char, c_int, c_void};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use lustre_sim::protocol;

use crate::bridge::Root;
use crate::files::{self, path};
use crate::messages;

/// Copies `bytes` and a terminating NUL to `out`, which holds `capacity` bytes.
unsafe fn copy_c_string(out: *mut c_char, capacity: usize, bytes: &[u8]) -> c_int {
    if bytes.len() + 1 > capacity {
        return -libc::EOVERFLOW;
    }
    // SAFETY: the caller guarantees that `out` holds `capacity` bytes.
    unsafe {
        std::ptr::copy_nonoverlapping(bytes.as_ptr().cast(), out, bytes.len());
        *out.add(bytes.len()) = 0;
    }
    0
}

fn root_dir(root: &Root) -> &Path {
    Path::new(OsStr::from_bytes(root.path()))
}

fn fsname(root: &Root) -> Result<Vec<u8>, c_int> {
    let name = std::fs::read(root_dir(root).join(protocol::FSNAME_FILE))
        .map_err(|e| -e.raw_os_error().unwrap_or(libc::EIO))?;
    Ok(name.trim_ascii().to_vec())
}

/// Copies the name of the file system that contains a path to `name`, which must hold 9 bytes.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_search_fsname(pathname: *const c_char, name: *mut c_char) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe { search_fsname(path(pathname), name, lustreapi_sys::abi::LUSTRE_MAXFSNAME + 1) }
}

unsafe fn search_fsname(pathname: &Path, name: *mut c_char, capacity: usize) -> c_int {
    let found = Root::of_path(pathname).ok_or(-libc::ENODEV).and_then(|root| fsname(&root));
    match found {
        // SAFETY: the caller guarantees that `name` holds `capacity` bytes.
        Ok(found) => unsafe { copy_c_string(name, capacity, &found) },
        Err(rc) => {
            messages::error(rc, &format!("'{}' is not on a Lustre filesystem", pathname.display()));
            rc
        }
    }
}

/// Like [`llapi_search_fsname`], but takes the size of the buffer.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_get_fsname(
    pathname: *const c_char,
    name: *mut c_char,
    capacity: usize,
) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe { search_fsname(path(pathname), name, capacity) }
}

/// Finds the mount point and file system name for a path. An `index` of 0 or more selects the mount with that
/// number; only mount 0 is supported.
///
/// # Safety
/// `mntdir` must be NULL or hold `PATH_MAX` bytes, `name` must be NULL or hold 9 bytes, and `pathname` must
/// be NULL or a C string.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_search_mounts(
    pathname: *const c_char,
    index: c_int,
    mntdir: *mut c_char,
    name: *mut c_char,
) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        if pathname.is_null() || *pathname == 0 || index > 0 {
            return -libc::ENOENT;
        }
        let Some(root) = Root::of_path(path(pathname)) else { return -libc::ENODEV };
        if !mntdir.is_null() {
            let rc = copy_c_string(mntdir, libc::PATH_MAX as usize, root.path());
            if rc < 0 {
                return rc;
            }
        }
        match fsname(&root) {
            Ok(found) if !name.is_null() => {
                copy_c_string(name, lustreapi_sys::abi::LUSTRE_MAXFSNAME + 1, &found)
            }
            Ok(_) => 0,
            Err(rc) => rc,
        }
    }
}

/// Opens the root of the file system that contains a path, and stores the descriptor in `*out`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_root_path_open(device: *const c_char, out: *mut c_int) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        let Some(root) = Root::of_path(path(device)) else { return -libc::ENODEV };
        let fd = files::open(root_dir(&root), libc::O_RDONLY | libc::O_DIRECTORY | libc::O_CLOEXEC, 0);
        if fd < 0 {
            return fd;
        }
        out.write(fd);
        0
    }
}

/// Returns whether a file system type from the mount table is a Lustre type.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_is_lustre_mnttype(kind: *const c_char) -> c_int {
    // SAFETY: the caller guarantees that the argument is a valid C string.
    let kind = unsafe { std::ffi::CStr::from_ptr(kind) };
    c_int::from(kind == c"lustre" || kind == c"lustre_tgt")
}

/// Returns whether a mount table entry (`struct mntent`) is a Lustre client mount or the root of an embedded
/// Lustre.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_is_lustre_mnt(entry: *const c_void) -> c_int {
    // SAFETY: the caller passes a `struct mntent`, which starts with the strings `mnt_fsname`, `mnt_dir` and
    // `mnt_type`.
    unsafe {
        let [source, dir, kind] = entry.cast::<[*const c_char; 3]>().read();
        let real = llapi_is_lustre_mnttype(kind) != 0
            && std::ffi::CStr::from_ptr(source).to_bytes().windows(2).any(|w| w == b":/");
        c_int::from(real || path(dir).join(protocol::SOCKET).exists())
    }
}

/// Copies to `buffer` the UUID under which a mount point's copytool appears in `hsm.agents`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_get_agent_uuid(
    name: *const c_char,
    buffer: *mut c_char,
    capacity: usize,
) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        match agent_uuid(path(name)) {
            Ok(uuid) => copy_c_string(buffer, capacity, uuid.as_bytes()),
            Err(rc) => rc,
        }
    }
}

/// Returns the UUID under which a mount point's copytool appears in `hsm.agents`.
pub fn agent_uuid(name: &Path) -> Result<String, c_int> {
    let root = Root::of_path(name).ok_or(-libc::ENODEV)?;
    let mut out = [0u8; 64];
    let mut len = 0;
    let rc = files::with_open(name, libc::O_RDONLY, |fd| {
        let (rc, n) = root.call(protocol::OP_CLIENT_UUID, &[], &[fd], &mut out);
        len = n;
        rc
    });
    if rc < 0 { Err(rc) } else { Ok(String::from_utf8_lossy(&out[..len]).into_owned()) }
}
