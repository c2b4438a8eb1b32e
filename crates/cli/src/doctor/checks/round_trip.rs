//! Judges the outcome of a round trip and of its cleanup.
//!
//! The *round trip* of `ctool doctor --round-trip` archives, releases, restores, compares and removes a
//! scratch file.

use std::io;

use coordinatool_base::duration::span;

use crate::doctor::messages::{Leftover, Step, StepError};
use crate::doctor::report::{Check, Finding};
use crate::doctor::round_trip::Outcome;

const FIND_ERROR: &str = "find the mover's error with `ctool request history`, then read that mover's log";

pub(in crate::doctor) fn findings(outcome: &Outcome) -> Vec<Finding> {
    let mut findings = vec![finding_of_steps(outcome)];
    let path = outcome.path.display();
    match &outcome.leftovers {
        Some(leftovers) => {
            findings.extend(leftovers.iter().map(|leftover| finding_of_leftover(leftover, outcome)))
        }
        None => findings.push(Check::Cleanup.warning(
            "the cleanup has not finished; it may be waiting for Lustre, and then continues in the \
             background",
            format!("if {path} still exists later, run `lfs hsm_remove` on it and delete it"),
        )),
    }
    findings
}

/// Returns the finding about the steps of a round trip, without its cleanup. An error belongs to
/// `outcome.last_step`, the last step that was started.
fn finding_of_steps(outcome: &Outcome) -> Finding {
    let check = Check::RoundTrip;
    let operation = outcome.last_step.operation();
    match &outcome.result {
        Ok(archive_id) => check.ok(format!(
            "archived, released, restored, compared and removed a scratch file in {} (archive id \
             {archive_id})",
            span(outcome.elapsed)
        )),

        // The next two errors say nothing about the health of the site, so the result is "not checked".
        Err(StepError::Stopped) if outcome.interrupted => {
            check.not_checked(format!("interrupted while trying to {operation}"), "run the round trip again")
        }
        // `hsm_action_permission` (mdt/mdt_hsm_cdt_client.c): by default, users may only request restores.
        Err(StepError::Rejected(libc::EPERM)) if outcome.last_step == Step::Archive => check.not_checked(
            "the MDT does not allow this user to archive files",
            "run the round trip as root, or add ARCHIVE and REMOVE to mdt.*.hsm.user_request_mask",
        ),

        Err(error) => {
            let (cause, fix) = cause_and_fix(error, outcome);
            check.failed(format!("cannot {operation}: {cause}"), fix)
        }
    }
}

/// Returns the cause and the fix for a failed step.
fn cause_and_fix(error: &StepError, outcome: &Outcome) -> (String, &'static str) {
    match error {
        // The MDT returns this error from `mdt_hsm_add_actions` (mdt/mdt_hsm_cdt_client.c).
        StepError::Rejected(libc::EAGAIN) => (
            "the MDT's HSM coordinator is stopped or still starting".to_owned(),
            "run `lctl set_param -P mdt.*.hsm_control=enabled` on the MGS",
        ),
        StepError::Rejected(errno) => (
            format!("Lustre rejected the request: {}", io::Error::from_raw_os_error(*errno)),
            "read the kernel log on this host and on the MDS",
        ),

        // A signal or the timeout can stop a round trip. The caller handles signals, so the cause here is the
        // timeout.
        StepError::Stopped => (
            format!("the round trip timed out after {}", span(outcome.elapsed)),
            "fix the other findings first; if the archive is slow or busy, raise --timeout",
        ),
        StepError::RequestFailed => ("the request failed or was cancelled".to_owned(), FIND_ERROR),
        StepError::DataDiffers => (
            "the restored data differs from the data that was archived".to_owned(),
            "release no more files until you have checked the copytool and the archive's storage",
        ),
        StepError::Other(error) => {
            (error.clone(), "give --round-trip a directory in a working Lustre mount that you may write to")
        }
    }
}

/// Returns a warning about a scratch file or an archive copy that the cleanup may have left behind.
fn finding_of_leftover(leftover: &Leftover, outcome: &Outcome) -> Finding {
    let check = Check::Cleanup;
    match leftover {
        Leftover::File(cause) => check.warning(
            format!("cannot delete {}: {cause}", outcome.path.display()),
            "check that it is the scratch file, then delete it",
        ),

        // A leftover copy has no file any more, so the fix names it by its FID.
        Leftover::PossibleCopy { fid, archive_id } => check.warning(
            format!(
                "archive {archive_id} may keep a copy of the scratch file {fid}, if a mover started to write \
                 one"
            ),
            format!("if the archive has the copy, {}", remove_command(outcome, fid, *archive_id)),
        ),
        Leftover::RemovalPending { fid, archive_id } => check.warning(
            format!(
                "requested the removal of the scratch file {fid} from archive {archive_id}, but did not \
                 see it complete"
            ),
            format!(
                "if `ctool request history '{fid}'` shows no successful removal later, {}",
                remove_command(outcome, fid, *archive_id)
            ),
        ),
    }
}

fn remove_command(outcome: &Outcome, fid: &str, archive_id: u32) -> String {
    let directory = outcome.path.parent().unwrap_or(&outcome.path).display();
    format!("run `lfs hsm_remove --archive {archive_id} --mntpath {directory} '{fid}'` as root")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::tests::assert_findings;
    use super::*;
    use crate::doctor::report::Status::{self, Failed, NotChecked, Warning};

    fn outcome(step: Step, result: Result<u32, StepError>) -> Outcome {
        let elapsed = Duration::from_secs(5);
        Outcome {
            path: "/mnt/d/f".into(),
            last_step: step,
            result,
            elapsed,
            interrupted: false,
            leftovers: Some(Vec::new()),
        }
    }

    #[test]
    fn a_failure_names_its_step_and_cause() {
        let failed = |step, error| outcome(step, Err(error));
        for (outcome, expected) in [
            (outcome(Step::Remove, Ok(2)), (Status::Ok, "in 5 s (archive id 2)")),
            (failed(Step::Archive, StepError::Rejected(libc::EPERM)), (NotChecked, "as root")),
            (failed(Step::Release, StepError::Rejected(libc::EPERM)), (Failed, "cannot release")),
            (failed(Step::Archive, StepError::Rejected(libc::EAGAIN)), (Failed, "hsm_control=enabled")),
            (failed(Step::Restore, StepError::RequestFailed), (Failed, "cannot restore")),
            (failed(Step::Compare, StepError::DataDiffers), (Failed, "differs")),
            (failed(Step::Restore, StepError::Stopped), (Failed, "timed out after 5 s")),
            (
                Outcome { interrupted: true, ..failed(Step::Restore, StepError::Stopped) },
                (NotChecked, "interrupted"),
            ),
        ] {
            let findings = findings(&outcome);
            assert_findings(&findings, Check::RoundTrip, &[expected]);
            assert_findings(&findings, Check::Cleanup, &[]);
        }
    }

    #[test]
    fn anything_that_may_be_left_behind_is_named() {
        let copy = Leftover::PossibleCopy { fid: "[0x1:0x2:0x0]".into(), archive_id: 3 };
        for (leftovers, text) in [
            (None, "if /mnt/d/f still exists"),
            (Some(vec![Leftover::File("read-only".into())]), "cannot delete /mnt/d/f: read-only"),
            (Some(vec![copy]), "lfs hsm_remove --archive 3 --mntpath /mnt/d '[0x1:0x2:0x0]'"),
        ] {
            let outcome = Outcome { leftovers, ..outcome(Step::Archive, Err(StepError::Stopped)) };
            assert_findings(&findings(&outcome), Check::Cleanup, &[(Warning, text)]);
        }
    }
}
