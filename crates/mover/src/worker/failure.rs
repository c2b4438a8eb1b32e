//! Decides who learns of a failed request, and with which errno. Pure: no I/O.

use coordinatool_archive::Error;
use coordinatool_hsm_protocol::action::Action;
use libc::{EALREADY, EBADMSG, EBUSY, ECANCELED, ENODEV, ENOENT, ENOSPC, ENOSYS};

use crate::attempt::Stop;

#[derive(Debug, Clone, Copy, Default)]
pub struct Circumstances {
    pub stop: Option<Stop>,
    pub lease_expired: bool,
    /// The errno of an empty progress report: 0 if the request is active, ECANCELED after a user's cancel.
    pub mdt_reply: i32,
    /// The file is archived and not dirty.
    pub has_current_copy: bool,
    /// The coordinator completes withheld requests on the MDT. The C coordinatool does not.
    pub coordinator_completes: bool,
}

/// `status` is the errno for the coordinator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Report nothing to the MDT, because that would abort the attempt of the next mover.
    Return,
    /// Report only to the coordinator. It tries other movers, and then raises the lost-data alert.
    Withhold {
        status: i32,
    },
    /// Tell only the coordinator that the MDT has forgotten a restore. A restarted MDT delivers it again with the
    /// same cookie at any moment, and a completion would then fail that delivery.
    Forgotten,
    Report {
        mdt_errno: i32,
        status: i32,
    },
}

pub fn judge(action: Action, error: &Error, circumstances: Circumstances) -> Verdict {
    let Circumstances { stop, lease_expired, mdt_reply, has_current_copy, coordinator_completes } =
        circumstances;
    if lease_expired || stop >= Some(Stop::Returned) {
        return Verdict::Return;
    }
    let status = match *error {
        _ if mdt_reply == ECANCELED => ECANCELED,
        Error::Cancelled if stop == Some(Stop::Forgotten) => ENOENT,
        Error::Cancelled => ECANCELED,
        Error::Missing(_) => ENOENT,
        Error::Damaged(_) => EBADMSG,
        // The coordinator pauses an archive after these two errors.
        Error::Unavailable(_) => ENODEV,
        Error::Full(_) => ENOSPC,
        Error::Changed => EBUSY,
        Error::Lustre { errno, .. } | Error::Other { errno, .. } => errno,
    };
    let is_forgotten = status != ECANCELED && (stop == Some(Stop::Forgotten) || mdt_reply == ENOENT);
    if action == Action::Restore && is_forgotten && coordinator_completes {
        return Verdict::Forgotten;
    }
    if action == Action::Restore && error.is_loss() && mdt_reply == 0 && coordinator_completes {
        return Verdict::Withhold { status };
    }
    // See `hsm_cdt_request_completed` in mdt_coordinator.c.
    let mdt_errno = if action == Action::Archive && has_current_copy {
        // Any other error marks the file dirty, although its copy is intact. A released file could then not be
        // restored.
        EALREADY
    } else if status == ECANCELED && mdt_reply != ECANCELED {
        // An operator's cancel has no record on the MDT, so ECANCELED would show the request as succeeded.
        ENOSYS
    } else {
        status
    };
    Verdict::Report { mdt_errno, status }
}

#[cfg(test)]
mod tests {
    use Action::{Archive, Remove, Restore};

    use super::*;

    #[test]
    fn each_failure_reaches_the_right_party() {
        let normal = Circumstances { coordinator_completes: true, ..Circumstances::default() };
        let stopped = |stop| Circumstances { stop: Some(stop), ..normal };
        let report = |mdt_errno, status| Verdict::Report { mdt_errno, status };
        let damaged = &Error::Damaged(String::new());
        let full = &Error::Full(String::new());
        let cancelled = &Error::Cancelled;
        let not_found = &Error::Other { errno: ENOENT, message: String::new() };
        for (action, error, circumstances, verdict) in [
            (Restore, damaged, normal, Verdict::Withhold { status: EBADMSG }),
            (Restore, damaged, Circumstances::default(), report(EBADMSG, EBADMSG)),
            (Restore, damaged, Circumstances { mdt_reply: ENOENT, ..normal }, Verdict::Forgotten),
            (Restore, damaged, Circumstances { lease_expired: true, ..normal }, Verdict::Return),
            (Restore, &Error::Unavailable(String::new()), normal, report(ENODEV, ENODEV)),
            (Remove, &Error::Missing(String::new()), normal, report(ENOENT, ENOENT)),
            (Archive, full, normal, report(ENOSPC, ENOSPC)),
            (Archive, full, Circumstances { has_current_copy: true, ..normal }, report(EALREADY, ENOSPC)),
            (Archive, full, stopped(Stop::Revoked), Verdict::Return),
            (Archive, cancelled, stopped(Stop::Returned), Verdict::Return),
            (Archive, cancelled, stopped(Stop::Forgotten), report(ENOENT, ENOENT)),
            (Restore, cancelled, stopped(Stop::Forgotten), Verdict::Forgotten),
            // The MDT has delivered the restore again since it denied knowing it.
            (Restore, not_found, stopped(Stop::Forgotten), Verdict::Forgotten),
            (Restore, not_found, Circumstances { mdt_reply: ENOENT, ..normal }, Verdict::Forgotten),
            // The file was deleted, and the MDT is waiting for the completion.
            (Restore, not_found, normal, report(ENOENT, ENOENT)),
            (Restore, cancelled, stopped(Stop::Cancelled), report(ENOSYS, ECANCELED)),
            (
                Restore,
                cancelled,
                Circumstances { mdt_reply: ECANCELED, ..normal },
                report(ECANCELED, ECANCELED),
            ),
        ] {
            assert_eq!(judge(action, error, circumstances), verdict, "{action} {error:?} {circumstances:?}");
        }
    }
}
