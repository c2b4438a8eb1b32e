//! `errno` values that mean something here, as Linux numbers them.

/// No such file.
pub const ENOENT: i32 = 2;
/// The resource is busy.
pub const EBUSY: i32 = 16;
/// The function is not implemented.
pub const ENOSYS: i32 = 38;
/// The mover library ends a restore with this error if the copy is shorter than the released file. ext4 and XFS return it for a
/// failed checksum, which also means that the copy is damaged.
pub(super) const EBADMSG: i32 = 74;
/// Errors of a restore or a remove which mean that the mover found no usable copy.
pub const NO_COPY: [i32; 2] = [ENOENT, EBADMSG];
/// The operation was cancelled.
pub const ECANCELED: i32 = 125;
/// Those with which the MDT may take the same end later: EINTR, EIO, EAGAIN, EBUSY, ENODEV, ENOTCONN, ESHUTDOWN,
/// ETIMEDOUT, EHOSTUNREACH, EINPROGRESS.
pub const LATER: [i32; 10] = [4, 5, 11, 16, 19, 107, 108, 110, 113, 115];
/// With this a second ARCHIVE is ended: the only error of an ARCHIVE that does not mark an archived file dirty (Lustre
/// `hsm_cdt_request_completed`, since LU-19829; before that none does).
pub const EALREADY: i32 = 114;
