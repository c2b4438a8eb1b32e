//! Polls files until they reach the target state.
//!
//! Querying a file's HSM state is cheap, so every round does it for all files. Querying whether the MDT still
//! has a request makes the MDT scan all its requests, so each round does that only for as many files as a
//! time budget allows.
//!
//! The *target state* is the one that the action leads to, such as archived or online.

use std::time::{Duration, Instant};

use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_lustre::file;
use coordinatool_lustre::file::{HsmFile, HsmFileError, Mounts};
use lustreapi_sys::abi::HS_DIRTY;

use super::daemon;
use super::job::{FileJob, PendingFile, Report};
use super::progress::{Amount, Progress};
use crate::options::files::{FileAction, WaitTimes};

const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// A pause lasts up to this many times as long as the previous round, to limit the load on the servers.
const PAUSE_PER_ROUND: u32 = 10;
/// A pause lasts at most `waited / WAITED_PER_PAUSE`, where `waited` is the time waited so far. A short wait
/// thus notices completion soon.
const WAITED_PER_PAUSE: u32 = 10;
/// The time that each round may spend on querying the MDT for requests.
const REQUEST_QUERY_BUDGET: Duration = Duration::from_millis(200);

/// The reason why a file will not reach the target state.
#[derive(Debug, thiserror::Error)]
enum WaitError {
    #[error("was replaced by another file while its request was in progress")]
    Replaced,
    #[error("was deleted or renamed while its request was in progress")]
    Deleted,
    #[error("cannot be checked any more: {0}")]
    Inaccessible(HsmFileError),
    #[error(
        "was restored with {restored} bytes, but its size before the restore was {released} bytes: either \
         its copy in the archive is damaged, or a program is writing to the file"
    )]
    SizeChanged { restored: u64, released: u64 },
}

impl FileJob<'_> {
    /// Waits until `pending` is empty or the timeout, which counts from `started`, expires. Files that
    /// complete or fail move to `report`. Also prints the progress, and retries the requests that were
    /// rejected because the coordinator of their MDT was stopped.
    pub(super) fn wait_for_files(
        &self,
        times: &WaitTimes,
        started: Instant,
        mounts: &Mounts,
        batch_size: usize,
        pending: &mut Vec<PendingFile>,
        report: &mut Report,
    ) {
        let deadline = times.timeout.and_then(|timeout| started.checked_add(timeout));

        // The progress covers only the files that are pending now.
        let mut total = Amount::default();
        pending.iter().for_each(|file| total.add(file.size));
        let earlier_failures = report.failures.len();
        let mut progress = Progress::new(self.action, total, times.interval);

        while !pending.is_empty() {
            let round_started = Instant::now();
            self.collect_finished_files(deadline, pending, report);
            self.fail_files_without_request(pending, report);
            // A file has no request yet if the coordinator of its MDT was stopped.
            if self.submits_requests && pending.iter().any(|file| !file.submitted) {
                self.submit_requests(mounts, batch_size, pending, report);
            }
            if pending.is_empty() {
                break;
            }

            if progress.is_due() {
                let reason = self.why_pending(pending);
                let copied_bytes = pending.iter().map(|file| file.copied_bytes).sum();
                let failures = report.failures.len() - earlier_failures;
                progress.report(report.done, copied_bytes, failures, reason.as_deref());
            }

            // The pause grows with the cost of a round, to limit the load on the servers.
            let time_left =
                deadline.map_or(MAX_PAUSE, |deadline| deadline.saturating_duration_since(Instant::now()));
            if time_left.is_zero() {
                break;
            }
            std::thread::sleep(pause(round_started.elapsed(), started.elapsed()).min(time_left));
        }
    }

    /// Returns why the first pending file has not completed.
    fn why_pending(&self, pending: &[PendingFile]) -> Option<String> {
        let first = pending.first()?;
        if !first.submitted {
            return Some(self.action.refusal(libc::EAGAIN));
        }
        daemon::why_waits(self.local_daemon, &first.path, first.fid)
    }

    /// Queries the state of the pending files, and moves those that completed or failed to `report`. Skips
    /// the remaining queries after the deadline.
    fn collect_finished_files(
        &self,
        deadline: Option<Instant>,
        pending: &mut Vec<PendingFile>,
        report: &mut Report,
    ) {
        let states = parallel_map(pending, |file| {
            let is_late = deadline.is_some_and(|deadline| Instant::now() >= deadline);
            if is_late { None } else { Some(file::read_hsm_file(&file.path)) }
        });

        let mut states = states.into_iter();
        pending.retain(|file| {
            match states.next().flatten().and_then(|state| self.outcome(file, state)) {
                None => return true,
                Some(Ok(())) => report.done.add(file.size),
                Some(Err(error)) => report.fail(&file.path, error.to_string()),
            }
            false
        });
    }

    /// Returns the result for a file in its current state, or `None` if it is still pending.
    fn outcome(
        &self,
        file: &PendingFile,
        state: Result<HsmFile, HsmFileError>,
    ) -> Option<Result<(), WaitError>> {
        let found = match state {
            Ok(found) => found,
            Err(error) => return permanent_error(error).map(Err),
        };
        if found.fid != file.fid {
            return Some(Err(WaitError::Replaced));
        }

        // Until the file is marked dirty, its flags describe the copy that is to be replaced.
        let shows_old_copy = file.needs_dirty_flag && !file.submitted;
        if shows_old_copy || !self.action.is_reached(found.flags) {
            return None;
        }

        // Lustre accepts a restored copy of any length. The size of a dirty file is not compared, because a
        // program has written to it since the restore.
        if self.action == FileAction::Restore && found.size != file.size && found.flags & HS_DIRTY == 0 {
            return Some(Err(WaitError::SizeChanged { restored: found.size, released: file.size }));
        }
        Some(Ok(()))
    }

    /// Checks that the MDT still has a request for each file, starting with the least recently checked. Stops
    /// after `REQUEST_QUERY_BUDGET`, so one call may check only some files. Failed files move from `pending`
    /// to `report`, with the cause if a local HSM daemon has it. The others get their `copied_bytes` updated.
    ///
    /// A file that has no request and is not in the target state has failed, because the MDT updates the
    /// state before it drops the request.
    fn fail_files_without_request(&self, pending: &mut Vec<PendingFile>, report: &mut Report) {
        let started = Instant::now();
        let mut order: Vec<usize> = (0..pending.len()).filter(|index| pending[*index].submitted).collect();
        order.sort_by_key(|index| pending[*index].last_checked);

        let mut has_failed = vec![false; pending.len()];
        for index in order {
            let file = &mut pending[index];
            file.last_checked = Some(Instant::now());
            // This asks the MDT for the file's request, and returns its progress if there is one.
            match file::request_progress(&file.path) {
                Ok(Some(copied_bytes)) => file.copied_bytes = copied_bytes.min(file.size),
                // Read the state again, because the request may have succeeded since
                // `collect_finished_files`.
                Ok(None) => {
                    let state = file::read_hsm_file(&file.path);
                    has_failed[index] = state.is_ok_and(|found| !self.action.is_reached(found.flags));
                }
                // If the error persists, `collect_finished_files` reports it.
                Err(_) => {}
            }
            if started.elapsed() > REQUEST_QUERY_BUDGET {
                break;
            }
        }

        // `retain` visits the files in order, so each file gets its own element of `has_failed`.
        let mut has_failed = has_failed.into_iter();
        pending.retain(|file| {
            if has_failed.next() != Some(true) {
                return true;
            }
            report.fail(&file.path, self.explain_missing_request(file));
            false
        });
    }

    fn explain_missing_request(&self, file: &PendingFile) -> String {
        let cause = daemon::why_failed(self.local_daemon, &file.path, file.fid);
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        let verb = self.action.verb();
        if self.submits_requests {
            format!("the {verb} failed or was cancelled{cause}")
        } else {
            format!(
                "the MDT has no {verb} request for this file: either no request was submitted, or the \
                 request failed{cause}"
            )
        }
    }
}

/// Returns `None` for a transient error, such as during a server's recovery. Any other error ends the wait
/// for the file.
fn permanent_error(error: HsmFileError) -> Option<WaitError> {
    match (&error, error.errno()) {
        (HsmFileError::Open(_), Some(libc::ENOENT | libc::ESTALE | libc::ENOTDIR)) => {
            Some(WaitError::Deleted)
        }
        (HsmFileError::Open(_) | HsmFileError::Ask(_), Some(libc::EACCES | libc::EPERM | libc::ELOOP))
        | (HsmFileError::Directory | HsmFileError::Special | HsmFileError::NotLustre, _) => {
            Some(WaitError::Inaccessible(error))
        }
        (HsmFileError::Open(_) | HsmFileError::Ask(_), _) => None,
    }
}

/// Returns how long to sleep after a round of queries that took `round`, when the command has run for
/// `waited`.
fn pause(round: Duration, waited: Duration) -> Duration {
    (round * PAUSE_PER_ROUND).min(waited / WAITED_PER_PAUSE).clamp(MIN_PAUSE, MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_adds_at_most_a_tenth_to_the_wait() {
        let pause_ms =
            |round, waited| pause(Duration::from_millis(round), Duration::from_millis(waited)).as_millis();
        assert_eq!(pause_ms(2000, 5000), 500, "a slow round early in the wait");
        assert_eq!(pause_ms(2000, 3_600_000), 20_000, "a long wait spares the servers");
        assert_eq!(pause_ms(1, 3_600_000), 250);
        assert_eq!(pause_ms(100_000, 3_600_000), 60_000);
    }

    #[test]
    fn only_transient_errors_are_retried() {
        let ends =
            |errno| permanent_error(HsmFileError::Open(std::io::Error::from_raw_os_error(errno))).is_some();
        assert!(ends(libc::ENOENT) && ends(libc::EACCES));
        assert!(!ends(libc::EIO) && !ends(libc::ESHUTDOWN));
        assert!(permanent_error(HsmFileError::NotLustre).is_some());
    }
}
