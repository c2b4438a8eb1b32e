//! `errno` values that mean something here, as Linux numbers them.

pub(super) const ENOENT: i32 = 2;
pub(super) const EBUSY: i32 = 16;
pub(super) const ENOSYS: i32 = 38;
pub(super) const ECANCELED: i32 = 125;
/// Those with which the MDT may take the same end later: EINTR, EIO, EAGAIN, EBUSY, ENODEV, ENOTCONN, ESHUTDOWN,
/// ETIMEDOUT, EHOSTUNREACH, EINPROGRESS.
pub(super) const LATER: [i32; 10] = [4, 5, 11, 16, 19, 107, 108, 110, 113, 115];
/// With this a second ARCHIVE is ended: the only error of an ARCHIVE that does not mark an archived file dirty (Lustre
/// `hsm_cdt_request_completed`, since LU-19829; before that none does).
pub(super) const EALREADY: i32 = 114;
