//! Decides who learns of a failed request, and with which errno. Pure: no I/O.

use coordinatool_archive::{ColdCopy, Error};
use coordinatool_hsm_protocol::action::Action;
use libc::{
    EALREADY, EBADMSG, EBUSY, ECANCELED, EDQUOT, EIO, ENODEV, ENOENT, ENOMEDIUM, ENOSPC, ENOSYS, EROFS,
};

use crate::attempt::StopReason;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FailureContext {
    pub stop: Option<StopReason>,
    pub lease_expired: bool,
    /// The errno of an empty progress report: 0 if the request is active, ECANCELED after a user's cancel.
    pub mdt_reply: i32,
    /// The file is archived and not dirty.
    pub has_current_copy: bool,
    /// If the mover reports a failure only to the coordinator, the coordinator completes the request on the
    /// MDT. The C coordinatool does not.
    pub coordinator_completes: bool,
    /// The coordinator takes back restores whose copy is cold. Older daemons do not.
    pub can_defer: bool,
}

/// To whom a failure is reported. In each variant, `status` is the errno for the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureReport<'a> {
    /// Report nothing to the MDT, because that would abort the attempt of the next mover.
    Return,
    /// Report only to the coordinator. It tries other movers, and then raises the lost-data alert.
    Withhold { status: i32 },
    /// Give the restore back to the coordinator, which keeps it until this copy has been recalled.
    Defer(&'a ColdCopy),
    /// Give the restore back to the coordinator, which tries it again from time to time.
    AwaitOldDestination,
    /// Tell only the coordinator that the MDT has forgotten a restore. A restarted MDT can send the restore
    /// again with the same cookie at any moment. A failure report to the MDT would then end that new request.
    Forgotten,
    /// Report the failure to the MDT, and then to the coordinator.
    ToMdt { mdt_errno: i32, status: i32 },
}

pub(super) fn decide(action: Action, error: &Error, context: FailureContext) -> FailureReport<'_> {
    let FailureContext { stop, lease_expired, mdt_reply, coordinator_completes, .. } = context;

    // Another mover may have the request by now.
    if lease_expired || stop >= Some(StopReason::Returned) {
        return FailureReport::Return;
    }

    // If the MDT learns that a restore has failed, the user's read fails. So report the failure only to the
    // coordinator, if the coordinator supports that.
    let status = coordinator_status(action, error, context);
    if action == Action::Restore && coordinator_completes {
        let is_forgotten =
            status != ECANCELED && (stop == Some(StopReason::Forgotten) || mdt_reply == ENOENT);
        if is_forgotten {
            return FailureReport::Forgotten;
        }
        if error.is_missing_or_damaged() && mdt_reply == 0 {
            return FailureReport::Withhold { status };
        }
        if let Error::Cold(copy) = error
            && context.can_defer
            && status != ECANCELED
        {
            return FailureReport::Defer(copy);
        }
    }

    // The coordinator may no longer accept deferred restores. The protocol's state machine then returns the
    // request to the coordinator in the ordinary way.
    if matches!(error, Error::OldDestinationUnavailable(_)) && status != ECANCELED {
        return FailureReport::AwaitOldDestination;
    }

    FailureReport::ToMdt { mdt_errno: mdt_errno(action, status, context), status }
}

/// Returns the errno from which the coordinator decides what follows the failure.
fn coordinator_status(action: Action, error: &Error, context: FailureContext) -> i32 {
    if context.mdt_reply == ECANCELED {
        return ECANCELED;
    }

    match *error {
        Error::Cancelled if context.stop == Some(StopReason::Forgotten) => ENOENT,
        Error::Cancelled => ECANCELED,
        Error::Missing(_) => ENOENT,
        Error::Damaged(_) => EBADMSG,
        Error::Cold(_) => ENOMEDIUM,
        // The coordinator pauses an archive after ENODEV and ENOSPC.
        Error::Unavailable(_) | Error::OldDestinationUnavailable(_) => ENODEV,
        Error::Full(_) => ENOSPC,
        Error::Changed => EBUSY,
        // Lustre is full or read-only, and not the archive. The request of another file may well succeed.
        Error::Lustre { errno: ENOSPC | EDQUOT | EROFS | ENODEV, .. } if action == Action::Archive => EIO,
        Error::Lustre { errno, .. } | Error::Other { errno, .. } => errno,
    }
}

/// Returns the errno for the MDT. See `hsm_cdt_request_completed` in mdt_coordinator.c.
fn mdt_errno(action: Action, status: i32, context: FailureContext) -> i32 {
    if action == Action::Archive && context.has_current_copy {
        // With any errno other than EALREADY, the MDT marks the file dirty, although its copy is intact. A
        // released file could then not be restored.
        EALREADY
    } else if status == ECANCELED && context.mdt_reply != ECANCELED {
        // The MDT does not know that the request was cancelled, because an operator cancelled it in the HSM
        // daemon. With ECANCELED, the MDT would show the request as succeeded.
        ENOSYS
    } else {
        status
    }
}

#[cfg(test)]
mod tests {
    use Action::{Archive, Remove, Restore};

    use super::*;

    #[test]
    fn each_failure_reaches_the_right_party() {
        let normal = FailureContext { coordinator_completes: true, ..FailureContext::default() };
        let stopped = |stop| FailureContext { stop: Some(stop), ..normal };
        let report = |mdt_errno, status| FailureReport::ToMdt { mdt_errno, status };
        let damaged = &Error::Damaged(String::new());
        let full = &Error::Full(String::new());
        let old_is_away = &Error::OldDestinationUnavailable(String::new());
        let cancelled = &Error::Cancelled;
        let not_found = &Error::Other { errno: ENOENT, message: String::new() };
        for (action, error, context, verdict) in [
            (Restore, damaged, normal, FailureReport::Withhold { status: EBADMSG }),
            (Restore, damaged, FailureContext::default(), report(EBADMSG, EBADMSG)),
            (Restore, damaged, FailureContext { mdt_reply: ENOENT, ..normal }, FailureReport::Forgotten),
            (Restore, damaged, FailureContext { lease_expired: true, ..normal }, FailureReport::Return),
            (Restore, &Error::Unavailable(String::new()), normal, report(ENODEV, ENODEV)),
            (Restore, old_is_away, normal, FailureReport::AwaitOldDestination),
            (
                Restore,
                old_is_away,
                FailureContext { mdt_reply: ECANCELED, ..normal },
                report(ECANCELED, ECANCELED),
            ),
            (Remove, &Error::Missing(String::new()), normal, report(ENOENT, ENOENT)),
            (Archive, full, normal, report(ENOSPC, ENOSPC)),
            (Archive, &Error::Lustre { errno: ENOSPC, message: String::new() }, normal, report(EIO, EIO)),
            (Archive, full, FailureContext { has_current_copy: true, ..normal }, report(EALREADY, ENOSPC)),
            (Archive, full, stopped(StopReason::Revoked), FailureReport::Return),
            (Archive, cancelled, stopped(StopReason::Returned), FailureReport::Return),
            (Archive, cancelled, stopped(StopReason::Forgotten), report(ENOENT, ENOENT)),
            (Restore, cancelled, stopped(StopReason::Forgotten), FailureReport::Forgotten),
            // The MDT has delivered the restore again since it denied knowing it.
            (Restore, not_found, stopped(StopReason::Forgotten), FailureReport::Forgotten),
            (Restore, not_found, FailureContext { mdt_reply: ENOENT, ..normal }, FailureReport::Forgotten),
            // The file was deleted, and the MDT is waiting for the completion.
            (Restore, not_found, normal, report(ENOENT, ENOENT)),
            (Restore, cancelled, stopped(StopReason::Cancelled), report(ENOSYS, ECANCELED)),
            (
                Restore,
                cancelled,
                FailureContext { mdt_reply: ECANCELED, ..normal },
                report(ECANCELED, ECANCELED),
            ),
        ] {
            assert_eq!(decide(action, error, context), verdict, "{action} {error:?} {context:?}");
        }
    }
}
