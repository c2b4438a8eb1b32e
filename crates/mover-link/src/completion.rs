//! Rules for completing a request that apply to every kind of mover.

use std::ffi::c_int;
use std::time::Duration;

use lustreapi_sys::abi;

/// How long begin and progress wait for an expired lease to be renewed before they abandon the action.
pub const LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long the end of a successful action waits for an expired lease to be renewed. It is longer because
/// finished work is at stake.
pub const SUCCESS_LEASE_WAIT_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the status to report to the daemon: the copytool's error if there is one, otherwise the MDT's.
/// `rc` is the result of the report to the MDT: 0 or a negative errno.
///
/// If the MDT also rejected the copytool's error for an archive or remove, the status is ENOENT. The MDT has
/// then lost the request, and its restart may have caused the error. Restores need no such rule, because the
/// daemon checks them with the MDT anyway.
pub fn status_of(action: u32, errval: c_int, rc: c_int) -> c_int {
    let refused = rc != 0 && [abi::HSMA_ARCHIVE, abi::HSMA_REMOVE].contains(&action);
    match errval.saturating_abs() {
        0 => rc.saturating_neg(),
        error if refused && error != libc::ECANCELED => libc::ENOENT,
        error => error,
    }
}
