//! Ends an attempt, and decides which result the MDT and the daemon get.

use std::ffi::c_int;
use std::fs::File;
use std::os::fd::FromRawFd;

use coordinatool_hsm_protocol::shim::Level;
use coordinatool_mover_link::completion::{
    LEASE_WAIT_TIMEOUT, SUCCESS_LEASE_WAIT_TIMEOUT, is_eviction, is_unheard, status_of,
};
use coordinatool_mover_link::guards::{LastWrite, MIN_COOKIE_REUSE_TIME};
use coordinatool_mover_link::{mirrors, mtime};
use lustreapi_sys::abi::{self, hsm_extent};

use crate::attempts::{self, Attempt};
use crate::engine::NameLookup;
use crate::real::Hcp;
use crate::record::{Kind, Record};
use crate::restore_commit::FinishedRestore;
use crate::restore_size::{self, Mismatch};
use crate::{
    archive_error, archive_size, clock, guards, log, probe, real, record, restore_commit, restore_outage,
    restore_progress,
};

/// A cookie that matches no request. MDTs count cookies up from the current Unix time in seconds.
const NO_COOKIE: u64 = u64::MAX;

/// Completes an attempt that its copytool has ended with `hp_flags` and `errval`. Returns the result for the copytool.
///
/// # Safety
///
/// `*phcp` must be the live action handle of `attempt`. `call_real` must call the real `llapi_hsm_action_end` with
/// `phcp`, and with the flags and the error that it gets.
pub(crate) unsafe fn end(
    attempt: &Attempt,
    phcp: *mut *mut Hcp,
    hp_flags: c_int,
    errval: c_int,
    call_real: impl Fn(c_int, c_int) -> c_int,
) -> c_int {
    let Attempt { key, handle, .. } = *attempt;
    // SAFETY: the caller passes a pointer to an action handle.
    let hcp = unsafe { *phcp };
    let _call = handle.enter();

    let is_restored = errval == 0 && !handle.is_unregistered() && attempt.action == abi::HSMA_RESTORE;
    // SAFETY: `hcp` comes from the real begin and has not been freed.
    let volatile = if is_restored { unsafe { data_file(hcp) } } else { None };
    let released = if is_restored { guards::open(attempt) } else { Ok(None) };
    let has_wrong_size = match (&released, &volatile) {
        (Ok(Some(released)), Some(volatile)) => restored_wrong_size(attempt, released, volatile),
        _ => false,
    };

    let is_archive = attempt.action == abi::HSMA_ARCHIVE;
    let errval = if has_wrong_size { libc::EBADMSG } else { errval };
    // SAFETY: `hcp` comes from the real begin and has not been freed.
    let CheckedResult { mut errval, has_new_copy } = unsafe { check_result(attempt, hcp, errval) };

    // The real end sets the times only after its sync, so a power cut would leave the time of the restore on the OSTs.
    if let (Ok(Some(released)), Some(volatile), 0) = (&released, &volatile, errval)
        && let Err(error) = mtime::copy(released, volatile)
    {
        log::line(Level::Debug, &format!("cannot set the mtime of {} before its sync: {error}", key.fid));
    }
    let sync_result = if errval == 0 { volatile.as_ref().map(sync_restored_data) } else { None };
    errval = sync_result.unwrap_or(errval);
    if let (Some(volatile), 0) = (&volatile, errval)
        && guards::is_replayed(attempt, volatile)
    {
        give_back(attempt, TemporaryFault::VolatileFileReplayed);
        errval = libc::ESTALE;
    }
    if let (Some(volatile), 0) = (&volatile, errval)
        && let Err(error) = mirrors::keep_writable(volatile)
    {
        log::line(Level::Warn, &format!("{}: {error}", key.fid));
    }

    // SAFETY: `hcp` comes from the real begin and has not been freed.
    if let Some(cause) = unsafe { temporary_fault(attempt, hcp, errval, sync_result) } {
        give_back(attempt, cause);
        // If the restore fails after all, its error must not be taken for a missing copy.
        if cause == TemporaryFault::VolatileFileLost {
            errval = libc::ESTALE;
        }
    }

    // The file is checked last, or once more, because the lease may have been awaited for long.
    let checked = clock::now();
    let mut withholding = decide_withholding(attempt, errval);
    if is_archive && errval == 0 && clock::now().since(checked) >= MIN_COOKIE_REUSE_TIME {
        // SAFETY: `hcp` comes from the real begin and has not been freed.
        errval = unsafe { guards::protect_archived_file(attempt, hcp, errval, LastWrite::Unknown) };
    }
    if withholding.is_none() && errval == 0 {
        errval = guards::end_restore(attempt, released);
        if is_eviction(errval) && give_back(attempt, TemporaryFault::Evicted) {
            withholding = Some(Withhold::Stopped);
        }
    }

    let rc = if let Some(reason) = withholding {
        if errval == 0 || (has_new_copy && attempt.is_stopped()) {
            // SAFETY: `hcp` comes from the real begin and has not been freed.
            unsafe { guards::after_unreported_success(attempt, hcp) };
        }
        // SAFETY: `hcp` comes from the real begin, and no other thread uses it during end.
        unsafe { withhold(hcp) };
        let rc = call_real(0, if errval == 0 { libc::ESTALE } else { errval });
        report_withheld(attempt, reason, errval, rc)
    } else {
        let reported_at = clock::now();
        let mut rc = call_real(hp_flags, archive_error::for_mdt(attempt, errval));
        // SAFETY: `phcp` is valid, as above. The real end sets it to null when it frees the handle.
        if rc == -libc::EINVAL && unsafe { *phcp } == hcp && !hcp.is_null() {
            // The handle is still alive, so the copytool can call end again.
            attempts::insert(hcp as usize, attempt);
            return rc;
        }

        if is_restored && errval == 0 {
            FinishedRestore { errval, rc } =
                restore_commit::finish(attempt, volatile.as_ref(), reported_at, rc);
        }
        report_ended(attempt, errval, rc);
        rc
    };

    if attempt.action == abi::HSMA_REMOVE {
        end_remove(attempt, errval);
    }
    handle.drive_connection(NameLookup::Deferred);
    if has_wrong_size { -libc::EBADMSG } else { rc }
}

struct CheckedResult {
    /// 0, or the errno to report.
    errval: c_int,
    /// The copytool has stored a complete copy, even if that must not be reported.
    has_new_copy: bool,
}

/// Checks the result that a copytool has reported, and protects the file of an archive that was overtaken.
///
/// # Safety
///
/// `hcp` must be the live action handle of `attempt`.
unsafe fn check_result(attempt: &Attempt, hcp: *const Hcp, reported: c_int) -> CheckedResult {
    // SAFETY: the caller passes a live action.
    let errval = if reported == 0 { unsafe { check_success(attempt, hcp) } } else { reported };
    if attempt.action != abi::HSMA_ARCHIVE {
        return CheckedResult { errval, has_new_copy: false };
    }

    let last_write = if reported == 0 { LastWrite::Now } else { LastWrite::Unknown };
    CheckedResult {
        // SAFETY: as above.
        errval: unsafe { guards::protect_archived_file(attempt, hcp, errval, last_write) },
        has_new_copy: errval == 0,
    }
}

/// Returns 0 if the success that a copytool has reported is valid, or else the errno to report in its place.
///
/// # Safety
///
/// `hcp` must be the live action handle of `attempt`.
unsafe fn check_success(attempt: &Attempt, hcp: *const Hcp) -> c_int {
    let Attempt { key, handle, action, .. } = *attempt;
    match action {
        // A cancel shares its cookie with the cancelled request, so the MDT would treat a successful
        // cancel as that request's success. It would then mark a file as archived that has no copy.
        abi::HSMA_CANCEL => libc::ECANCELED,
        abi::HSMA_ARCHIVE if attempt.archive_id_errno != 0 => attempt.archive_id_errno,
        abi::HSMA_ARCHIVE if handle.has_lost_archive() => libc::ENODEV,
        abi::HSMA_ARCHIVE => match handle.sync_copy(key.fid) {
            Err(errno) => errno,
            // SAFETY: the caller passes a live action.
            Ok(()) => unsafe { data_file(hcp) }.map_or(0, |file| check_archived_size(attempt, &file)),
        },
        abi::HSMA_RESTORE if handle.has_lost_archive() => libc::ENOENT,
        _ => 0,
    }
}

/// Returns 0 if this ARCHIVE may succeed, or else the errno to report. `file` is the one that it has read.
fn check_archived_size(attempt: &Attempt, file: &File) -> c_int {
    let Err(error) = archive_size::confirm(file) else { return 0 };
    log::line(Level::Error, &format!("archive of {} failed: {error}", attempt.key.fid));
    error.errno()
}

/// Tells the daemon about a completion that was reported to the MDT. `rc` is the result of the real
/// `llapi_hsm_action_end`.
fn report_ended(attempt: &Attempt, errval: c_int, rc: c_int) {
    let status = status_of(attempt.action, errval, rc);
    let unheard = is_unheard(attempt.action, errval, rc) && attempt.action != abi::HSMA_CANCEL;
    attempt.handle.send_record(&Record { unheard, ..record(attempt, Kind::Ended, status) });
}

fn end_remove(attempt: &Attempt, errval: c_int) {
    let Attempt { key, handle, .. } = attempt;
    if errval != 0 {
        let fid = key.fid;
        let text =
            format!("the remove of {fid} has failed; the file needs `ctool file archive` before a release");
        log::line(Level::Normal, &text);
    }
    handle.shared.end_remove(key);
}

/// Returns the file that an archive has read, or the volatile file that a restore has written.
///
/// # Safety
///
/// `hcp` must be a live action from the real begin.
pub(crate) unsafe fn data_file(hcp: *const Hcp) -> Option<File> {
    // SAFETY: the caller passes a live action.
    let fd = unsafe { real::action_fd()?(hcp) };
    // SAFETY: liblustreapi returns a duplicate, which its caller has to close.
    if fd < 0 { None } else { Some(unsafe { File::from_raw_fd(fd) }) }
}

/// Syncs the data of a restore, and returns 0 or an errno. The real end would do that after [`guards::end_restore`],
/// and a slow OST would leave the time for another restore and a user's write.
fn sync_restored_data(volatile: &File) -> c_int {
    volatile.sync_all().map_or_else(|error| error.raw_os_error().unwrap_or(libc::EIO), |()| 0)
}

/// Returns whether a restore did not write the file's size at release, and logs the sizes if so.
fn restored_wrong_size(attempt: &Attempt, released: &File, volatile: &File) -> bool {
    let fid = attempt.key.fid;
    let mismatch = restore_size::mismatch(released, volatile);
    let Some(Mismatch { released_bytes, restored_bytes }) = mismatch else { return false };
    let text = format!(
        "restore of {fid} failed: the copy has {restored_bytes} bytes, but the file had {released_bytes} \
         bytes at its release. The file stays released. To accept this copy, run `truncate -s \
         {restored_bytes}` on the file"
    );
    log::line(Level::Error, &text);
    true
}

/// A fault of Lustre that has failed a restore, and that the next attempt need not have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum TemporaryFault {
    #[error("the MDT has no OST for a new file")]
    NoOst,
    #[error(
        "Lustre has lost the restore's temporary file, probably because a server has evicted this client"
    )]
    VolatileFileLost,
    #[error("a crash of the MDT has exhausted the layout generation of the restore's temporary file")]
    VolatileFileReplayed,
    #[error("a call to Lustre has failed, probably because a server has evicted this client")]
    Evicted,
}

/// Returns whether a call on a volatile file fails with this errno after an eviction. An MDT deletes the nameless files
/// of a client that it evicts (`mdt_export_cleanup`), and an eviction at an OST discards the data that is not written yet.
fn is_lost_file(errno: c_int) -> bool {
    errno == libc::ENOENT || is_eviction(errno)
}

/// Handles a restore whose begin has failed in Lustre with `errno`. Returns the result for the copytool.
pub(crate) fn fail_begin_of_restore(attempt: &Attempt, errno: c_int) -> c_int {
    if is_eviction(errno) && give_back(attempt, TemporaryFault::Evicted) {
        report_withheld(attempt, Withhold::Stopped, errno, -libc::ECANCELED)
    } else {
        -errno
    }
}

/// Returns the fault of Lustre that has failed a restore with `errval`, if any. `sync_result` is `None` if the restored
/// data has not been synced. This can block on Lustre.
///
/// # Safety
///
/// `hcp` must be the live action handle of `attempt`.
unsafe fn temporary_fault(
    attempt: &Attempt,
    hcp: *const Hcp,
    errval: c_int,
    sync_result: Option<c_int>,
) -> Option<TemporaryFault> {
    let errno = errval.saturating_abs();
    if attempt.action != abi::HSMA_RESTORE || attempt.handle.is_unregistered() {
        return None;
    }
    if errno == libc::ERANGE {
        return Some(TemporaryFault::NoOst);
    }
    // Lost writes can also make the restored file too short.
    if !is_lost_file(errno) && errno != libc::EBADMSG {
        return None;
    }

    // The copytool's error can also come from the archive, but that of a sync cannot. Only the first sync after an
    // eviction reports the lost data.
    let sync_result = match sync_result {
        Some(result) => result,
        // SAFETY: the caller passes a live action.
        None => sync_restored_data(&unsafe { data_file(hcp) }?),
    };
    if is_lost_file(sync_result) { Some(TemporaryFault::VolatileFileLost) } else { None }
}

/// Stops a restore, so that the daemon dispatches it again while its readers keep waiting. Does nothing, and returns
/// false, if such faults have lasted too long.
fn give_back(attempt: &Attempt, cause: TemporaryFault) -> bool {
    let Attempt { key, handle, generation, .. } = *attempt;
    if !handle.shared.restore_outage.record_fault(clock::now()) {
        return false;
    }

    log::line(Level::Warn, &format!("giving {key} back to the coordinator: {cause}"));
    std::thread::sleep(restore_outage::RETRY_DELAY);
    if !handle.shared.is_stopped(&key, generation) {
        handle.shared.refuse(&key);
    }
    true
}

/// The reason why a completion is not reported to the MDT.
#[derive(Debug, Clone, Copy)]
enum Withhold {
    /// The attempt was stopped, and another mover may now be running the request.
    Stopped,
    /// A cancel was acknowledged while its REMOVE is running. The MDT would keep the file marked as archived
    /// although its copy is being deleted, so only the REMOVE's own result may be reported.
    RemoveIsRunning,
    /// A restore found no usable copy. Reporting the error would fail the reads that wait for the restore,
    /// although another mover may find the copy.
    NoCopy,
    /// The MDT no longer has the request, or cannot be asked. It may have given the cookie to the restore of
    /// another file. The value is the errno for the daemon.
    Unconfirmed(c_int),
}

/// Decides whether to withhold a completion from the MDT. This function also blocks a cancelled request from
/// beginning, and can wait for the lease.
///
/// `None` means that the completion is reported to the MDT as usual. `errval` is the action's result: 0 or an
/// errno of either sign.
fn decide_withholding(attempt: &Attempt, errval: c_int) -> Option<Withhold> {
    let Attempt { key, handle, action, .. } = *attempt;
    let errno = errval.saturating_abs();

    if action == abi::HSMA_CANCEL {
        // ENOSYS means that the copytool declines the cancel, and the request keeps running.
        if errno == libc::ENOSYS {
            return None;
        }
        // This blocks the request from beginning. It fails only for a REMOVE that has already begun.
        let is_cancelled = handle.shared.try_cancel(&key);
        return if is_cancelled { None } else { Some(Withhold::RemoveIsRunning) };
    }

    // Another mover may have the request by now, and reporting this result to the MDT could end that mover's
    // attempt.
    if stop_if_not_assigned(attempt, errval) {
        return Some(Withhold::Stopped);
    }

    // Reporting the error would fail the reads that wait for this restore, although another mover may find
    // the copy.
    if action == abi::HSMA_RESTORE && is_missing_copy(attempt, errno) {
        return Some(Withhold::NoCopy);
    }

    if errval == 0 && guards::may_have_lost_cookie(attempt) {
        if action == abi::HSMA_RESTORE {
            // If the cookie now belongs to another restore, this report binds that restore to our file. The MDT
            // then rejects our volatile file (`mdt_hsm_update_request_state`), so the result does not matter.
            restore_progress(attempt, hsm_extent::default(), 0);
        } else if let Err(error) = guards::confirm_request(attempt) {
            return Some(Withhold::Unconfirmed(error.raw_os_error().unwrap_or(libc::EIO)));
        }
    }
    None
}

/// Returns whether a restore has failed for lack of a usable copy, and the daemon can try another mover. This
/// can block on the MDT.
fn is_missing_copy(attempt: &Attempt, errno: c_int) -> bool {
    let Attempt { key, handle, .. } = *attempt;
    [libc::ENOENT, libc::EBADMSG].contains(&errno)
        // The C daemon would never complete the request at the MDT, so do not withhold the error if the
        // daemon is the C daemon. A daemon that grants no leases is taken to be the C daemon.
        && handle.shared.has_lease()
        // ENOENT also occurs if the file was deleted, or if a restarted MDT has forgotten the request.
        && !probe::is_gone(handle.by_fid_fd(), key.fid)
        // An empty progress report succeeds only if the MDT still has the request.
        && restore_progress(attempt, hsm_extent::default(), 0) == 0
}

/// Tells the daemon about a completion that was not reported to the MDT. `rc` is the result of the real
/// `llapi_hsm_action_end`. Returns the result for the copytool.
fn report_withheld(attempt: &Attempt, reason: Withhold, errval: c_int, rc: c_int) -> c_int {
    let Attempt { key, handle, .. } = attempt;
    match reason {
        Withhold::Stopped => {
            // The parent of a child that has unregistered is still connected, and has the request.
            let has_left_parent = handle.is_unregistered() && !handle.shared.is_closed();
            if has_left_parent || !handle.shared.may_begin(key) {
                handle.send_record(&record(attempt, Kind::Abandoned, 0));
            }
            return rc;
        }
        Withhold::RemoveIsRunning => {
            log::line(Level::Warn, &format!("cancel of {key} ignored: its REMOVE has already begun"));
            handle.send_record(&record(attempt, Kind::Ended, libc::ENOSYS));
        }
        Withhold::Unconfirmed(errno) => {
            log::line(
                Level::Warn,
                &format!("not completing {key}: the MDT does not confirm that it has the request"),
            );
            handle.send_record(&Record { unheard: true, ..record(attempt, Kind::Ended, errno) });
            return -errno;
        }
        Withhold::NoCopy => handle.send_record(&record(attempt, Kind::NoCopy, errval.saturating_abs())),
    }
    0
}

/// Waits for the lease, and returns whether the attempt is stopped, so that its completion must not reach the
/// MDT.
///
/// If the lease cannot be renewed in time, a success is still reported, because the work is done and the MDT
/// accepts only one completion. A failure is withheld, because it would abort the attempt of the mover that
/// now has the request.
pub(crate) fn stop_if_not_assigned(attempt: &Attempt, errval: c_int) -> bool {
    let Attempt { key, handle, .. } = *attempt;
    handle.drive_connection(NameLookup::Deferred);
    if attempt.is_stopped() {
        return true;
    }

    let timeout = if errval == 0 { SUCCESS_LEASE_WAIT_TIMEOUT } else { LEASE_WAIT_TIMEOUT };
    let lease_expired = !handle.await_lease(timeout);
    if attempt.is_stopped() {
        return true;
    }

    if lease_expired && errval != 0 {
        handle.shared.refuse(&key);
        return true;
    }
    false
}

/// Overwrites the action's cookie, so that the following real end matches no request on the MDT.
///
/// # Safety
///
/// `hcp` must come from the real begin, and no other thread may be using it.
unsafe fn withhold(hcp: *mut Hcp) {
    // SAFETY: every action handle starts with its magic number.
    let magic = unsafe { (*hcp).magic };
    if magic != abi::CP_PRIV_MAGIC {
        return;
    }
    // SAFETY: this magic number implies liblustreapi's layout, whose first fields are unchanged since Lustre
    // 2.10.
    unsafe { (*hcp).copy.hc_hai.hai_cookie = NO_COOKIE };
}
