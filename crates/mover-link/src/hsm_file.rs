//! The ioctls and xattrs of a Lustre file that movers use. The preload library cannot use the crate
//! `coordinatool-lustre`, which would bring threads and a logger into the copytool.

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};

use lustreapi_sys::abi::{self, hsm_current_action, hsm_state_set, hsm_user_state};
use lustreapi_sys::{Fid, ioctl, xattr};

use crate::guards::{FileHsmState, HsmFile, LoggedRequest};

const IOC_MDC_GETFILEINFO_V2: libc::Ioctl = 0xc140_6916;
/// The offset of the layout in `struct lov_user_mds_data_v2`.
const FILE_INFO_LAYOUT: usize = 288;
const MAX_LAYOUT_BYTES: usize = 64 << 10;

const LL_LEASE_RDLCK: u32 = 1;
const LL_LEASE_WRLCK: u32 = 2;
const LL_LEASE_UNLCK: u32 = 4;
const LL_LEASE_RESYNC: u32 = 1;
const LL_LEASE_RESYNC_DONE: u32 = 2;

#[derive(Debug, Clone, Copy)]
pub enum LeaseRequest {
    /// Takes a read lease, which lasts until the file is closed.
    Read,
    BeginResync,
    /// Ends a resync of no component.
    EndResync,
}

impl HsmFile for File {
    fn state(&self) -> io::Result<FileHsmState> {
        let mut state = hsm_user_state::default();
        // SAFETY: the argument of this request is a struct hsm_user_state.
        check(unsafe { libc::ioctl(self.as_raw_fd(), ioctl::HSM_STATE_GET, &mut state) })?;
        Ok(FileHsmState { flags: state.hus_states, archive_id: state.hus_archive_id })
    }

    fn set_flags(&self, flags: u32) -> io::Result<()> {
        change_flags(self, abi::HSS_SETMASK, flags, 0)
    }

    fn clear_flags(&self, flags: u32) -> io::Result<()> {
        change_flags(self, abi::HSS_CLEARMASK, 0, flags)
    }

    fn archived_version(&self) -> io::Result<u64> {
        let mut value = [0u8; xattr::HSM_BYTES];
        let archived = read_xattr(self, c"trusted.hsm", &mut value)?.and_then(xattr::archived_version);
        Ok(archived.map_or(0, |archived| archived.version))
    }

    fn first_request(&self) -> io::Result<LoggedRequest> {
        let mut action = hsm_current_action::default();
        // SAFETY: the argument of this request is a struct hsm_current_action.
        check(unsafe { libc::ioctl(self.as_raw_fd(), ioctl::HSM_ACTION, &mut action) })?;

        Ok(match action.hca_action {
            abi::HUA_ARCHIVE => LoggedRequest::Archive,
            abi::HUA_RESTORE if action.hca_state == abi::HPS_RUNNING => LoggedRequest::RunningRestore,
            abi::HUA_RESTORE | abi::HUA_REMOVE => LoggedRequest::Other,
            _ => LoggedRequest::None,
        })
    }
}

/// Returns `None` if the file has no such xattr.
pub fn read_xattr<'a>(file: &File, name: &CStr, buffer: &'a mut [u8]) -> io::Result<Option<&'a [u8]>> {
    // SAFETY: the name is NUL-terminated, and the buffer has the given length.
    let length =
        unsafe { libc::fgetxattr(file.as_raw_fd(), name.as_ptr(), buffer.as_mut_ptr().cast(), buffer.len()) };
    if let Ok(length) = usize::try_from(length) {
        return Ok(buffer.get(..length));
    }

    let error = io::Error::last_os_error();
    match error.raw_os_error() {
        Some(libc::ENODATA | libc::EOPNOTSUPP) => Ok(None),
        _ => Err(error),
    }
}

pub fn fid_of(file: &File) -> io::Result<Fid> {
    let mut fid = abi::lu_fid::default();
    // SAFETY: the argument of this request is a struct lu_fid.
    check(unsafe { libc::ioctl(file.as_raw_fd(), ioctl::PATH2FID, &mut fid) })?;
    Ok(fid.into())
}

/// See [`xattr::layout_generation_would_wrap`]. This queries the MDT, because the client may have cached the layout from
/// before a replay. `fid_directory` is `.lustre/fid`.
pub fn layout_generation_would_wrap(fid_directory: RawFd, file: &File) -> io::Result<bool> {
    Ok(xattr::layout_generation_would_wrap(&layout_on_mdt(fid_directory, fid_of(file)?)?))
}

/// Returns a file's layout, followed by zeros. Unlike the xattr, this bypasses the client's cache, and unlike a read, it
/// does not wait for a restore.
pub fn layout_on_mdt(fid_directory: RawFd, fid: Fid) -> io::Result<Vec<u8>> {
    let mut info = fid.file_name().into_bytes();
    info.resize(FILE_INFO_LAYOUT + MAX_LAYOUT_BYTES, 0);
    // SAFETY: the buffer starts with a NUL-terminated name, and has room for the largest reply.
    check(unsafe { libc::ioctl(fid_directory, IOC_MDC_GETFILEINFO_V2, info.as_mut_ptr()) })?;
    Ok(info.split_off(FILE_INFO_LAYOUT))
}

pub fn set_lease(file: &File, request: LeaseRequest) -> io::Result<()> {
    let (mode, flags) = match request {
        LeaseRequest::Read => (LL_LEASE_RDLCK, 0),
        LeaseRequest::BeginResync => (LL_LEASE_WRLCK, LL_LEASE_RESYNC),
        LeaseRequest::EndResync => (LL_LEASE_UNLCK, LL_LEASE_RESYNC_DONE),
    };

    let mut lease = [mode, flags, 0, 0, 0, 0];
    // SAFETY: the argument of this request is at most a struct ll_ioc_lease_id, which has 24 bytes: the mode, the flags,
    // a count of ids, a mirror id and padding.
    check(unsafe { libc::ioctl(file.as_raw_fd(), ioctl::SET_LEASE, &mut lease) })
}

fn change_flags(file: &File, hss_valid: u32, set: u32, clear: u32) -> io::Result<()> {
    let mut change =
        hsm_state_set { hss_valid, hss_archive_id: 0, hss_setmask: set.into(), hss_clearmask: clear.into() };
    // SAFETY: the argument of this request is a struct hsm_state_set.
    check(unsafe { libc::ioctl(file.as_raw_fd(), ioctl::HSM_STATE_SET, &mut change) })
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
