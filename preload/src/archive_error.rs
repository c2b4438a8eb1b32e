//! Protects a file that is already archived when another ARCHIVE of it fails.
//!
//! This can happen if another request has archived the file in the meantime. Since LU-19829, the MDT marks an
//! archived file dirty when an ARCHIVE of it fails, unless the error is EALREADY
//! (`hsm_cdt_request_completed`). If the dirty file is also released, Lustre refuses to restore it.

use std::ffi::c_int;

use coordinatool_mover_link::guards::{FileHsmState, HsmFile};
use lustreapi_sys::abi;

use crate::attempts::{self, Attempt};

/// Returns the error to report to the MDT for an attempt that its copytool has ended with `errval`.
pub(crate) fn for_mdt(attempt: &Attempt, errval: c_int) -> c_int {
    if errval != 0 && may_end_archive(attempt) && has_current_copy(attempt) { libc::EALREADY } else { errval }
}

/// Returns whether the MDT could apply this attempt's completion to an ARCHIVE request. The MDT applies the
/// completion of a cancel to the cancelled request. The action of that request is known only if the request
/// has begun. Otherwise it could be an ARCHIVE.
fn may_end_archive(attempt: &Attempt) -> bool {
    if attempt.action != abi::HSMA_CANCEL {
        return attempt.action == abi::HSMA_ARCHIVE;
    }
    attempts::find_running(attempt.handle, &attempt.key)
        .is_none_or(|cancelled| cancelled.action == abi::HSMA_ARCHIVE)
}

fn has_current_copy(attempt: &Attempt) -> bool {
    let state = attempt.handle.open_file(attempt.key.fid).and_then(|file| file.state());
    state.is_ok_and(FileHsmState::counts_as_archived)
}
