//! Applies the checks of [`coordinatool_mover_link::guards`] to the attempts of a copytool.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::IntoRawFd;

use coordinatool_hsm_protocol::shim::Level;
use coordinatool_mover_link::completion::is_eviction;
use coordinatool_mover_link::guards::{
    self, ArchiveSource, GuardError, HsmFile, LastWrite, MIN_COOKIE_REUSE_TIME, Protection, Release,
};
use coordinatool_mover_link::hsm_file::{LeaseRequest, layout_generation_would_wrap, set_lease};
use coordinatool_mover_link::mtime;
use lustreapi_sys::abi;

use crate::archive_source::Source;
use crate::attempts::Attempt;
use crate::completion::data_file;
use crate::real::Hcp;
use crate::{clock, log};

const MAX_EVICTION_RETRIES: usize = 3;

/// Calls `begin`, unless the file is released. The file cannot be released afterwards. Returns 0 or a negative
/// errno.
///
/// The daemon has checked the file before the dispatch, but the request may have waited in the copytool since.
///
/// # Safety
///
/// If `begin` returns 0, it must have stored an action handle of the real library in `*phcp`.
pub(crate) unsafe fn begin_remove(
    attempt: &Attempt,
    phcp: *mut *mut Hcp,
    begin: impl FnOnce() -> c_int,
) -> c_int {
    let file = match open_and_prevent_release(attempt) {
        Ok(file) => file,
        Err(error) => {
            log::line(Level::Error, &format!("not removing the copy of {}: {error}", attempt.key.fid));
            return -error.errno();
        }
    };

    let rc = begin();
    if rc == 0
        && let Some(file) = file
    {
        // SAFETY: `begin` has succeeded, and no other thread knows the new handle yet.
        unsafe { keep_open_until_end(*phcp, file) };
    }
    rc
}

/// Returns `None` if the file is deleted, as it is for most remove requests.
fn open_and_prevent_release(attempt: &Attempt) -> Result<Option<File>, GuardError> {
    let Some(file) =
        open(attempt).map_err(|source| GuardError::Lustre { operation: "open the file", source })?
    else {
        return Ok(None);
    };
    match guards::prevent_release(&file) {
        Err(error) if error.errno() == libc::ENOENT => return Ok(None),
        result => result?,
    }

    // Another mover can archive the file again and so clear the flag `lost`, and a frozen copytool could still remove
    // that new copy. Since Lustre 2.15, an open file can be released (LU-13668). But a release needs a lease, and the
    // MDT grants no second one until the first is closed, even if it is broken (`mdt_object_open_lock`).
    //
    // This fails with EBUSY if an earlier attempt still has the lease. The flag `lost` protects this attempt.
    if let Err(error) = set_lease(&file, LeaseRequest::Read) {
        log::line(Level::Debug, &format!("no lease on {} during its remove: {error}", attempt.key.fid));
    }
    Ok(Some(file))
}

/// Returns `None` if the file is deleted.
pub(crate) fn open(attempt: &Attempt) -> io::Result<Option<File>> {
    match attempt.handle.open_file(attempt.key.fid) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Leaves it to the real `llapi_hsm_action_end` to close `file`, as the action's `source_fd`. The liblustreapi of
/// Lustre 2.15 has opened one for a REMOVE, and that of 2.12 has not.
///
/// # Safety
///
/// `hcp` must come from the real begin, and no other thread may be using it.
unsafe fn keep_open_until_end(hcp: *mut Hcp, file: File) {
    // SAFETY: every action handle starts with its magic number, and this one implies liblustreapi's layout. The
    // action owns `source_fd`, which a REMOVE never hands to the copytool.
    unsafe {
        if (*hcp).magic != abi::CP_PRIV_MAGIC {
            return;
        }
        let replaced = std::mem::replace(&mut (*hcp).source_fd, file.into_raw_fd());
        if replaced >= 0 {
            libc::close(replaced);
        }
    }
}

/// Returns whether the MDT could have given the attempt's cookie to another request without this mover being
/// stopped. The daemon stops it, but the request may have waited in the copytool while the daemon was silent.
pub(crate) fn may_have_lost_cookie(attempt: &Attempt) -> bool {
    let since = attempt.began_at.min(attempt.handle.shared.daemon_heard_at());
    clock::now().since(since) >= MIN_COOKIE_REUSE_TIME
}

/// Fails if the success of this ARCHIVE or REMOVE could end the restore of another file.
pub(crate) fn confirm_request(attempt: &Attempt) -> io::Result<()> {
    // The MDT's log does not show a cancelled request, although the MDT waits for its result.
    if attempt.handle.shared.has_received_cancel(attempt.key.cookie) {
        return Ok(());
    }
    match open(attempt)? {
        Some(file) => guards::confirm_request(&file, attempt.handle.shared.search_budget(), clock::now),
        None => Ok(()),
    }
}

/// Like a request without an archive id, one whose id is unknown has 0.
fn requested_archive_id(attempt: &Attempt) -> u32 {
    attempt.handle.shared.archive_id(attempt.key.cookie).unwrap_or(0)
}

/// Returns 0 if this ARCHIVE may succeed later, or else the errno to report. `file` is the one that it will read.
pub(crate) fn check_archive_id(attempt: &Attempt, file: &File) -> c_int {
    guards::confirm_archive_id(file, requested_archive_id(attempt))
        .map_or_else(|error| refuse_archive(attempt, &error), |()| 0)
}

/// Protects the file of an ARCHIVE that may have overwritten a newer copy. Returns the errno to report instead of `errval`.
///
/// # Safety
///
/// `hcp` must be the live action handle of `attempt`.
pub(crate) unsafe fn protect_archived_file(
    attempt: &Attempt,
    hcp: *const Hcp,
    errval: c_int,
    last_write: LastWrite,
) -> c_int {
    // An action that was begun only to report a failure has written nothing. A quick request skips the check, which saves
    // an RPC. No other request overtakes it, and a change of the archive id during it is the same as one just after its end.
    if attempt.only_reports_failure || !may_have_lost_cookie(attempt) {
        return errval;
    }

    // SAFETY: the caller passes a live action.
    let Some(file) = (unsafe { data_file(hcp) }) else { return errval };
    // SAFETY: as above.
    let Some(source) = (unsafe { Source::of(attempt, hcp, &file) }) else { return errval };

    // A host that has hung may have been evicted by the MDT and by the OSTs. Each eviction fails one call.
    let protect = || guards::protect_replaced_copy(&file, requested_archive_id(attempt), &source, last_write);
    let mut result = protect();
    for _ in 0..MAX_EVICTION_RETRIES {
        if !result.as_ref().is_err_and(|error| is_eviction(error.errno())) {
            break;
        }
        result = protect();
    }
    let Err(error) = result else { return errval };

    let errno = refuse_archive(attempt, &error);
    if errval == 0 { errno } else { errval }
}

/// Logs why an archive must not succeed, and returns its errno.
fn refuse_archive(attempt: &Attempt, error: &GuardError) -> c_int {
    let level = if matches!(error, GuardError::AlreadyArchived) { Level::Normal } else { Level::Error };
    log::line(level, &format!("archive of {} failed: {error}", attempt.key.fid));
    error.errno()
}

/// Returns the release that a restore is about to end, or the errno with which the restore must fail.
pub(crate) fn begin_restore(attempt: &Attempt) -> Result<Release, c_int> {
    let release = match open(attempt) {
        Ok(Some(file)) => {
            if let Err(error) = mtime::refresh(&file) {
                log::line(Level::Debug, &format!("cannot read the mtime of {}: {error}", attempt.key.fid));
            }
            guards::current_release(&file, requested_archive_id(attempt))
        }
        Ok(None) => Ok(Release::default()),
        Err(source) => Err(GuardError::Lustre { operation: "open the file", source }),
    };
    release.map_err(|error| refuse_restore(attempt, &error))
}

/// Returns 0 if this restore may succeed, or else the errno to report. `file` is from [`open`].
///
/// This closes the file, because Lustre before 2.15 cannot release an open file.
pub(crate) fn end_restore(attempt: &Attempt, file: io::Result<Option<File>>) -> c_int {
    let result = match file {
        Ok(Some(file)) => guards::confirm_trusted_release(&file, attempt.release),
        Ok(None) => Ok(()),
        Err(source) => Err(GuardError::Lustre { operation: "open the file", source }),
    };
    result.map_or_else(|error| refuse_restore(attempt, &error), |()| 0)
}

/// Returns whether the creation of a restore's volatile file was replayed after a crash of the MDT. The readers would not
/// see the restored data. Call this after the file's sync, which makes a later replay impossible.
pub(crate) fn is_replayed(attempt: &Attempt, volatile: &File) -> bool {
    // A failed query must not prevent a restore.
    may_have_lost_cookie(attempt)
        && layout_generation_would_wrap(attempt.handle.by_fid_fd(), volatile).unwrap_or(false)
}

/// Returns whether the file has certainly been restored since this restore began, or has been deleted.
pub(crate) fn is_restored(attempt: &Attempt, volatile: Option<&File>) -> bool {
    // The MDT swaps the HSM flags of the two files together with their layouts (`hsm_swap_layouts`). This saves an
    // open, which before Lustre 2.15 would fail a user's next release.
    if volatile.is_some_and(|volatile| volatile.flags().is_ok_and(|flags| flags & abi::HS_RELEASED != 0)) {
        return true;
    }

    match open(attempt) {
        Ok(Some(file)) => {
            matches!(guards::confirm_release(&file, attempt.release), Err(GuardError::AlreadyRestored))
        }
        Ok(None) => true,
        Err(_) => false,
    }
}

/// Logs why a restore must not go on, and returns its errno.
fn refuse_restore(attempt: &Attempt, error: &GuardError) -> c_int {
    log::line(Level::Warn, &format!("not restoring {}: {error}", attempt.key.fid));
    error.errno()
}

/// Protects the file of an attempt whose success the MDT does not learn. Another mover may have archived the file
/// meanwhile, and the copytool may have removed or overwritten that copy.
///
/// # Safety
///
/// `hcp` must be the live action handle of `attempt`.
pub(crate) unsafe fn after_unreported_success(attempt: &Attempt, hcp: *const Hcp) {
    if !attempt.writes_to_archive() {
        return;
    }
    let result = match open(attempt) {
        Ok(None) => return,
        Ok(Some(file))
            // SAFETY: the caller passes a live action.
            if attempt.action == abi::HSMA_ARCHIVE && unsafe { is_unchanged(attempt, hcp, &file) } =>
        {
            return;
        }
        Ok(Some(file)) => guards::distrust_copy(&file),
        Err(source) => Err(GuardError::Lustre { operation: "open the file", source }),
    };

    let cause =
        format!("the copytool has finished {} too late, and may have destroyed a newer copy", attempt.key);
    let (level, consequence) = match result {
        Ok(Protection::UntilNextArchive) => (
            Level::Warn,
            "the file cannot be released until `ctool file archive` has archived it again".to_owned(),
        ),
        Ok(Protection::UntilCleared) => (
            Level::Error,
            "the file has got the flag `norelease`. Run `ctool file archive --force` on it, and then \
             `lfs hsm_clear --norelease`"
                .to_owned(),
        ),
        Err(error) => (Level::Error, format!("{error}. Check that the archive has a current copy")),
    };
    log::line(level, &format!("{cause}; {consequence}"));
}

/// Returns whether the file has the data that it had when its ARCHIVE began. A late copy of that data is harmless.
///
/// # Safety
///
/// `hcp` must be a live archive action from the real begin.
unsafe fn is_unchanged(attempt: &Attempt, hcp: *const Hcp, file: &File) -> bool {
    // SAFETY: the caller passes a live action.
    let Some(source) = (unsafe { Source::of(attempt, hcp, file) }) else { return false };

    // The query of a released file's data version would wait for its restore, which may need this very thread.
    if file.flags().is_ok_and(|flags| flags & abi::HS_RELEASED != 0) {
        file.archived_version().is_ok_and(|version| version == source.data_version())
    } else {
        source.has_same_data_version()
    }
}
