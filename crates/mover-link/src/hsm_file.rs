//! The ioctls behind [`HsmFile`]. The preload library cannot use the crate `coordinatool-lustre`, which would
//! bring threads and a logger into the copytool.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use lustreapi_sys::abi::{self, hsm_current_action, hsm_state_set, hsm_user_state};
use lustreapi_sys::{ioctl, xattr};

use crate::guards::{HsmFile, LoggedRequest};

impl HsmFile for File {
    fn flags(&self) -> io::Result<u32> {
        let mut state = hsm_user_state::default();
        // SAFETY: the argument of this request is a struct hsm_user_state.
        check(unsafe { libc::ioctl(self.as_raw_fd(), ioctl::HSM_STATE_GET, &mut state) })?;
        Ok(state.hus_states)
    }

    fn set_flags(&self, flags: u32) -> io::Result<()> {
        change_flags(self, abi::HSS_SETMASK, flags, 0)
    }

    fn clear_flags(&self, flags: u32) -> io::Result<()> {
        change_flags(self, abi::HSS_CLEARMASK, 0, flags)
    }

    fn archived_version(&self) -> io::Result<u64> {
        let mut value = [0u8; xattr::HSM_BYTES];
        // SAFETY: the name is NUL-terminated, and the buffer has the given length.
        let length = unsafe {
            libc::fgetxattr(self.as_raw_fd(), c"trusted.hsm".as_ptr(), value.as_mut_ptr().cast(), value.len())
        };
        if let Ok(length) = usize::try_from(length) {
            let archived = value.get(..length).and_then(xattr::archived_version);
            return Ok(archived.map_or(0, |archived| archived.version));
        }

        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::ENODATA | libc::EOPNOTSUPP) => Ok(0),
            _ => Err(error),
        }
    }

    fn first_request(&self) -> io::Result<LoggedRequest> {
        let mut action = hsm_current_action::default();
        // SAFETY: the argument of this request is a struct hsm_current_action.
        check(unsafe { libc::ioctl(self.as_raw_fd(), ioctl::HSM_ACTION, &mut action) })?;

        Ok(match action.hca_action {
            abi::HUA_ARCHIVE => LoggedRequest::Archive,
            abi::HUA_RESTORE | abi::HUA_REMOVE => LoggedRequest::Other,
            _ => LoggedRequest::None,
        })
    }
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
