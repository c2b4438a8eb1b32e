//! Applies [`coordinatool_mover_link::restore_commit`] to the restore of a copytool.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::shim::Level;
use coordinatool_mover_link::guards::{HsmFile, MIN_COOKIE_REUSE_TIME, Release};
use coordinatool_mover_link::hsm_file::{fid_of, layout_on_mdt};
use coordinatool_mover_link::restore_commit::{self, CommitWarning, ReportedRestore, make_durable};
use lustreapi_sys::abi::{HP_FLAG_COMPLETED, hsm_extent};
use lustreapi_sys::xattr::is_released_layout;

use crate::attempts::Attempt;
use crate::completion::stop_if_not_assigned;
use crate::{clock, guards, log, report_progress_of, restore_progress};

pub(crate) struct FinishedRestore {
    /// 0, or the errno of the restore itself.
    pub(crate) errval: c_int,
    /// This replaces the result of the real `llapi_hsm_action_end`.
    pub(crate) rc: c_int,
}

/// Waits until the MDT has committed a successful restore. `rc` is the result of the real `llapi_hsm_action_end`, which
/// was called at `reported_at`.
pub(crate) fn finish(
    attempt: &Attempt,
    volatile: Option<&File>,
    reported_at: Mono,
    rc: c_int,
) -> FinishedRestore {
    // If the real end cannot sync a restore or set its times, it reports that failure to the MDT, but returns 0. After a
    // slow call, a crash of the MDT can be the cause instead, and the restore must then be completed again.
    let has_no_effect = rc == 0 && !guards::is_restored(attempt, volatile);
    let is_slow = clock::now().since(reported_at) >= MIN_COOKIE_REUSE_TIME;
    let as_reported = FinishedRestore { errval: if has_no_effect { libc::EIO } else { 0 }, rc };
    let Some(volatile) = volatile else { return as_reported };
    if has_no_effect && !is_slow {
        return as_reported;
    }

    // This may read the volatile file's flags a second time, because the MDT can also crash during the commit.
    match make_durable(&CopytoolRestore { attempt, volatile }, reported_at, result_of(rc)) {
        Ok(()) => FinishedRestore { errval: 0, rc: 0 },
        Err(_) if has_no_effect => as_reported,
        Err(error) => FinishedRestore { errval: 0, rc: -error.raw_os_error().unwrap_or(libc::EIO) },
    }
}

fn result_of(rc: c_int) -> io::Result<()> {
    if rc == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(rc.saturating_abs())) }
}

struct CopytoolRestore<'a> {
    attempt: &'a Attempt,
    volatile: &'a File,
}

impl ReportedRestore for CopytoolRestore<'_> {
    type File = File;

    fn release(&self) -> Release {
        self.attempt.release
    }

    fn open(&self) -> io::Result<File> {
        self.attempt.handle.open_file(self.attempt.key.fid)
    }

    fn has_released_layout(&self) -> io::Result<bool> {
        Ok(is_released_layout(&layout_on_mdt(self.attempt.handle.by_fid_fd(), self.attempt.key.fid)?))
    }

    fn volatile_flags(&self) -> io::Result<u32> {
        self.volatile.flags()
    }

    fn commit(&self) -> io::Result<()> {
        restore_commit::commit(self.volatile)
    }

    fn query_mdt(&self) -> io::Result<()> {
        result_of(restore_progress(self.attempt, hsm_extent::default(), 0))
    }

    fn complete_again(&self) -> io::Result<()> {
        let volatile = fid_of(self.volatile)?;
        result_of(report_progress_of(volatile, self.attempt, hsm_extent::default(), HP_FLAG_COMPLETED))
    }

    fn is_assigned(&self) -> bool {
        !stop_if_not_assigned(self.attempt, 0)
    }

    fn now(&self) -> Mono {
        clock::now()
    }

    fn sleep(&self, duration: Duration) -> bool {
        std::thread::sleep(duration);
        !self.attempt.handle.is_unregistered()
    }

    fn warn(&self, warning: &CommitWarning) {
        log::line(Level::Warn, &format!("{}: {warning}", self.attempt.key.fid));
    }
}
