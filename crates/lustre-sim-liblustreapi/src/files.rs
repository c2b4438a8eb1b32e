//! File functions: conversions between paths, descriptors and FIDs, volatile files, and data versions.

use std::ffi::{CStr, CString, OsStr, c_char, c_int, c_uint, c_ulong};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering};

use lustre_sim::protocol;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::lu_fid;
use lustreapi_sys::ioctl::{FID2MDTIDX, FID2PATH};

use crate::action::fid_bytes;
use crate::bridge::{Root, errno, lustre_ioctl};
use crate::{messages, mounts};

/// The prefix of a volatile file's name.
pub const VOLATILE: &str = lustreapi_sys::abi::LUSTRE_VOLATILE_HDR;
const MAX_PATH_BYTES: usize = libc::PATH_MAX as usize;

/// Converts a C string to a `Path`.
///
/// # Safety
/// `path` must be a C string.
pub unsafe fn path<'a>(path: *const c_char) -> &'a Path {
    // SAFETY: the caller guarantees that the argument is a valid C string.
    Path::new(OsStr::from_bytes(unsafe { CStr::from_ptr(path) }.to_bytes()))
}

/// Opens `path` and returns the descriptor or a negative errno.
pub fn open(path: &Path, flags: c_int, mode: c_uint) -> c_int {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else { return -libc::EINVAL };
    // SAFETY: `path` is a C string.
    let fd = unsafe { libc::open(path.as_ptr(), flags, mode) };
    if fd < 0 { -errno() } else { fd }
}

/// Opens `path`, calls `f` with the descriptor and closes it again.
pub fn with_open(path: &Path, flags: c_int, f: impl FnOnce(c_int) -> c_int) -> c_int {
    let fd = open(path, flags, 0);
    if fd < 0 {
        return fd;
    }
    let rc = f(fd);
    // SAFETY: this function opened `fd`.
    unsafe { libc::close(fd) };
    rc
}

/// Calls the `FID2PATH` ioctl, whose argument is a 32-byte header followed by the path buffer. Returns the
/// record number, the link number and the path.
fn fid2path_ioctl(
    fd: c_int,
    fid: lu_fid,
    recno: i64,
    linkno: u32,
    capacity: usize,
) -> Result<(i64, u32, Vec<u8>), c_int> {
    let mut argument = vec![0u8; 32 + capacity];
    argument[..16].copy_from_slice(&fid_bytes(fid));
    argument[16..24].copy_from_slice(&recno.to_ne_bytes());
    argument[24..28].copy_from_slice(&linkno.to_ne_bytes());
    argument[28..32].copy_from_slice(&(capacity as u32).to_ne_bytes());
    // SAFETY: the path buffer has the size given in the header.
    let rc = unsafe { lustre_ioctl(fd, FID2PATH, argument.as_mut_ptr()) };
    if rc < 0 {
        return Err(rc);
    }
    let mut word = [0; 8];
    word.copy_from_slice(&argument[16..24]);
    let linkno = u32::from_ne_bytes([argument[24], argument[25], argument[26], argument[27]]);
    let path = &argument[32..];
    let end = path.iter().position(|b| *b == 0).unwrap_or(path.len());
    Ok((i64::from_ne_bytes(word), linkno, path[..end].to_vec()))
}

/// Returns the first path of a file, relative to the file system's root.
pub fn fid_to_path(fd: c_int, fid: lu_fid) -> Result<Vec<u8>, c_int> {
    fid2path_ioctl(fd, fid, -1, 0, MAX_PATH_BYTES).map(|(_, _, path)| path)
}

/// Writes a path of `fid`, relative to the file system's root, into `buffer`.
///
/// # Safety
/// `buffer` must hold `size` bytes, and the other pointers must be NULL or valid.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_fid2path_at(
    mnt_fd: c_int,
    fid: *const lu_fid,
    buffer: *mut c_char,
    size: c_int,
    recno: *mut i64,
    linkno: *mut c_int,
) -> c_int {
    let Ok(capacity) = usize::try_from(size) else { return -libc::EINVAL };
    if fid.is_null() || buffer.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        let first = if recno.is_null() { -1 } else { recno.read() };
        let link = if linkno.is_null() { 0 } else { linkno.read() as u32 };
        match fid2path_ioctl(mnt_fd, fid.read_unaligned(), first, link, capacity.min(MAX_PATH_BYTES)) {
            Err(rc) => rc,
            Ok((first, link, path)) => {
                let path = if path.is_empty() { &b"/"[..] } else { &path };
                if path.len() + 1 > capacity {
                    return -libc::EOVERFLOW;
                }
                std::ptr::copy_nonoverlapping(path.as_ptr().cast(), buffer, path.len());
                *buffer.add(path.len()) = 0;
                if !recno.is_null() {
                    recno.write(first);
                }
                if !linkno.is_null() {
                    linkno.write(link as c_int);
                }
                0
            }
        }
    }
}

/// Like [`llapi_fid2path_at`], but takes the mount as a path (or file system name) and the FID as text.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_fid2path(
    device: *const c_char,
    fidstr: *const c_char,
    buffer: *mut c_char,
    size: c_int,
    recno: *mut i64,
    linkno: *mut c_int,
) -> c_int {
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        if device.is_null() || *device == 0 {
            return -libc::EINVAL;
        }
        let mut fid = lu_fid::default();
        let rc = llapi_fid_parse(fidstr, &mut fid, std::ptr::null_mut());
        if rc < 0 {
            messages::error_text("bad FID, should be [seq:oid:ver]");
            return rc;
        }
        let mut fd = -1;
        let rc = mounts::llapi_root_path_open(device, &mut fd);
        if rc < 0 {
            return rc;
        }
        let rc = llapi_fid2path_at(fd, &fid, buffer, size, recno, linkno);
        libc::close(fd);
        rc
    }
}

/// Stores the FID of an open file in `*fid`.
///
/// # Safety
/// `fid` must be writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_fd2fid(fd: c_int, fid: *mut lu_fid) -> c_int {
    if fid.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: `fid` has the 16 bytes that the ioctl writes.
    unsafe {
        fid.write_unaligned(lu_fid::default());
        lustre_ioctl(fd, protocol::ioctl::PATH2FID, fid)
    }
}

/// Stores the FID of a path in `*fid`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_path2fid(name: *const c_char, fid: *mut lu_fid) -> c_int {
    // SAFETY: the caller guarantees that both pointers are valid.
    unsafe {
        with_open(path(name), libc::O_RDONLY | libc::O_NONBLOCK | libc::O_NOFOLLOW, |fd| {
            llapi_fd2fid(fd, fid)
        })
    }
}

/// Opens a file by its FID. `lustre_fd` is a descriptor of any file or directory in the file system.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_open_by_fid_at(lustre_fd: c_int, fid: *const lu_fid, flags: c_int) -> c_int {
    if fid.is_null() {
        set_errno_on_failure(-libc::EINVAL)
    } else if let Some(root) = Root::of_fd(lustre_fd) {
        // SAFETY: the caller guarantees that the FID is valid.
        let name = Fid::from(unsafe { fid.read_unaligned() }).file_name();
        let path = Path::new(OsStr::from_bytes(root.path())).join(".lustre/fid").join(name);
        set_errno_on_failure(open(&path, flags, 0))
    } else {
        set_errno_on_failure(-libc::ENOTTY)
    }
}

/// Like [`llapi_open_by_fid_at`], but identifies the file system by a path.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_open_by_fid(dir: *const c_char, fid: *const lu_fid, flags: c_int) -> c_int {
    // SAFETY: the caller guarantees that both pointers are valid.
    unsafe { with_open(path(dir), libc::O_RDONLY, |fd| llapi_open_by_fid_at(fd, fid, flags)) }
}

fn set_errno_on_failure(rc: c_int) -> c_int {
    if rc < 0 {
        crate::bridge::set_errno(-rc);
    }
    rc
}

/// Returns the index of the MDT that holds `fid`, and also stores it in `*mdt_index`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_get_mdt_index_by_fid(
    fd: c_int,
    fid: *const lu_fid,
    mdt_index: *mut c_int,
) -> c_int {
    if fid.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: the caller guarantees that the pointers are valid.
    unsafe {
        let mut copy = fid.read_unaligned();
        let rc = lustre_ioctl(fd, FID2MDTIDX, &mut copy);
        if rc >= 0 && !mdt_index.is_null() {
            mdt_index.write(rc);
        }
        rc
    }
}

/// Stores the index of the MDT that holds an open file in `*mdt_index`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_file_fget_mdtidx(fd: c_int, mdt_index: *mut c_int) -> c_int {
    if mdt_index.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: the caller guarantees that the pointer is valid.
    unsafe { lustre_ioctl(fd, protocol::ioctl::GET_MDTIDX, mdt_index) }
}

/// Parses `[seq:oid:ver]`, with or without brackets, reading the numbers with `strtoull`. Sets `*end` to the
/// first unparsed character.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_fid_parse(
    text: *const c_char,
    fid: *mut lu_fid,
    end: *mut *mut c_char,
) -> c_int {
    if text.is_null() || fid.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: every read stops at the string's NUL.
    unsafe {
        let mut at = text;
        while (*at as u8).is_ascii_whitespace() {
            at = at.add(1);
        }
        let bracket = *at as u8 == b'[';
        while *at as u8 == b'[' {
            at = at.add(1);
        }
        let mut rc = 0;
        let mut parts = [0u64; 3];
        for (i, part) in parts.iter_mut().enumerate() {
            let mut next: *mut c_char = std::ptr::null_mut();
            crate::bridge::set_errno(0);
            *part = libc::strtoull(at, &mut next, 0);
            let last = i == 2;
            if std::ptr::eq(next, at) || (!last && *next as u8 != b':') {
                return -libc::EINVAL;
            }
            if errno() == libc::ERANGE || *part > [u64::MAX - 1, u64::from(u32::MAX), u64::from(u32::MAX)][i]
            {
                rc = -libc::ERANGE;
            }
            at = if last { next } else { next.add(1) };
        }
        if bracket {
            while *at as u8 == b']' {
                at = at.add(1);
            }
        }
        if !end.is_null() {
            *end = at.cast_mut();
        }
        if rc == 0 {
            fid.write_unaligned(lu_fid { f_seq: parts[0], f_oid: parts[1] as u32, f_ver: parts[2] as u32 });
        }
        rc
    }
}

/// Hashes a FID to `shift` bits. Callers only use the hash to choose a bucket, so it need not match Lustre's.
///
/// # Safety
/// `fid` must be readable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_fid_hash(fid: *const lu_fid, shift: c_uint) -> c_ulong {
    // SAFETY: the caller guarantees that the FID is valid.
    let fid = Fid::from(unsafe { fid.read_unaligned() });
    let mixed =
        (fid.seq ^ (u64::from(fid.oid) << 7) ^ u64::from(fid.ver)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    if shift == 0 || shift >= 64 { mixed } else { mixed >> (64 - shift) }
}

/// Creates an unnamed file on MDT `mdt` (-1 for the parent directory's MDT) and returns its descriptor and
/// FID.
///
/// `source` becomes part of the temporary name, as in a restore on Lustre 2.16 and later.
pub fn create_volatile(
    dir: &Path,
    mdt: c_int,
    flags: c_int,
    mode: c_uint,
    source: Option<c_int>,
) -> Result<(c_int, lu_fid), c_int> {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let access =
        if flags & libc::O_ACCMODE == libc::O_RDONLY { libc::O_RDWR } else { flags & libc::O_ACCMODE };
    let flags = (flags & !libc::O_ACCMODE) | access | libc::O_CREAT | libc::O_EXCL | libc::O_NOFOLLOW;
    loop {
        // If another process picks the same number, the open fails with EEXIST and the loop tries the next
        // number.
        let number = NEXT.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9) ^ std::process::id();
        let index = if mdt < 0 { String::new() } else { format!("{mdt:04X}") };
        let source = source.map(|fd| format!(":fd={fd:02}")).unwrap_or_default();
        let path = dir.join(format!("{VOLATILE}:{index}:{number:04X}{source}"));
        let fd = open(&path, flags, mode);
        if fd == -libc::EEXIST {
            continue;
        }
        if fd < 0 {
            return Err(fd);
        }
        // The server must assign the FID before the file is unlinked.
        let mut out = [0; 16];
        let (rc, _) = match Root::of_fd(fd) {
            Some(root) => root.call(protocol::OP_VOLATILE, &mdt.to_ne_bytes(), &[fd], &mut out),
            None => (-libc::ENOTTY, 0),
        };
        if let Ok(path) = CString::new(path.as_os_str().as_bytes()) {
            // SAFETY: `path` is a C string.
            unsafe { libc::unlink(path.as_ptr()) };
        }
        if rc < 0 {
            // SAFETY: this function opened `fd`.
            unsafe { libc::close(fd) };
            return Err(rc);
        }
        let word = |at: usize| u32::from_ne_bytes([out[at], out[at + 1], out[at + 2], out[at + 3]]);
        let f_seq = u64::from(word(0)) | (u64::from(word(4)) << 32);
        return Ok((fd, lu_fid { f_seq, f_oid: word(8), f_ver: word(12) }));
    }
}

/// Creates a volatile file in `directory`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_create_volatile_idx(
    directory: *const c_char,
    mdt: c_int,
    flags: c_int,
) -> c_int {
    // SAFETY: the caller guarantees that the argument is a valid C string.
    create_volatile(unsafe { path(directory) }, mdt, flags, 0o600, None).map_or_else(|rc| rc, |(fd, _)| fd)
}

/// Creates a volatile file with the given mode. The stripe parameters are ignored.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_create_volatile_param(
    directory: *const c_char,
    mdt: c_int,
    flags: c_int,
    mode: c_uint,
    _stripe: *const std::ffi::c_void,
) -> c_int {
    // SAFETY: the caller guarantees that the argument is a valid C string.
    create_volatile(unsafe { path(directory) }, mdt, flags, mode, None).map_or_else(|rc| rc, |(fd, _)| fd)
}

/// Stores a file's data version, which changes whenever its content changes, in `*version`.
///
/// # Safety
/// The arguments must meet the requirements of the same function in the real liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_get_data_version(fd: c_int, version: *mut u64, flags: u64) -> c_int {
    if version.is_null() {
        return -libc::EINVAL;
    }
    // The fields are `idv_version`, `idv_layout_version` and `idv_flags`.
    let mut argument = [0u64, flags << 32];
    // SAFETY: `argument` has the 16 bytes that the ioctl takes, and the caller guarantees that `version` is
    // writable.
    unsafe {
        let rc = lustre_ioctl(fd, protocol::ioctl::DATA_VERSION, &mut argument);
        if rc == 0 {
            version.write(argument[0]);
        }
        rc
    }
}

/// Flushes a file.
#[unsafe(no_mangle)]
pub extern "C" fn llapi_fsync(fd: c_int) -> c_int {
    // SAFETY: `fsync` takes no pointers.
    if unsafe { libc::fsync(fd) } < 0 { -errno() } else { 0 }
}

/// Flushes a file's pages on all clients. The embedded Lustre has one page cache, so `fsync` is enough.
#[unsafe(no_mangle)]
pub extern "C" fn llapi_file_flush(fd: c_int) -> c_int {
    llapi_fsync(fd)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fid_parse_returns_the_fid_and_the_remaining_text() {
        let cases = [
            ("[0x200000402:0x1:0x0]", 0, Some((0x2_0000_0402, 1, 0)), ""),
            ("  0x200000402:0x80000001:0x0 rest", 0, Some((0x2_0000_0402, 0x8000_0001, 0)), " rest"),
            ("[0x200000402:0x1:0x0] [0x1:0x2:0x3]", 0, Some((0x2_0000_0402, 1, 0)), " [0x1:0x2:0x3]"),
            ("1:2:3", 0, Some((1, 2, 3)), ""),
            ("[0x1:0x100000000:0x0]", -libc::ERANGE, None, ""),
            ("[0x1:0x2]", -libc::EINVAL, None, ""),
            ("nothing", -libc::EINVAL, None, ""),
            ("", -libc::EINVAL, None, ""),
        ];
        for (text, want_rc, want, rest) in cases {
            let c = CString::new(text).unwrap();
            let mut fid = lu_fid::default();
            let mut end = std::ptr::null_mut();
            // SAFETY: the arguments are a C string and pointers to two local variables.
            let rc = unsafe { llapi_fid_parse(c.as_ptr(), &mut fid, &mut end) };
            assert_eq!(rc, want_rc, "{text}");
            if let Some((seq, oid, ver)) = want {
                assert_eq!(Fid::from(fid), Fid::new(seq, oid, ver), "{text}");
                // SAFETY: `end` points into `c`.
                assert_eq!(unsafe { CStr::from_ptr(end) }.to_str().unwrap(), rest, "{text}");
            }
        }
    }
}
