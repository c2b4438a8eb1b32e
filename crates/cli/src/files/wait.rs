//! Polls files until they reach the target state.
//!
//! Querying a file's HSM state is cheap, so every round does it for all files. Querying whether the MDT still
//! has a request makes the MDT scan all its requests, so each round does that only for as many files as a
//! time budget allows.

use std::time::{Duration, Instant};

use coordinatool_lustre::file;
use coordinatool_lustre::file::{HsmFile, LookError, Mounts};
use lustreapi_sys::abi::HS_DIRTY;

use super::operation::Aim;
use super::options::Patience;
use super::progress::{Amount, Progress};
use super::{Job, Pending, Report, parallel_map};
use crate::files::daemon;

const MIN_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(60);
/// A pause lasts up to this many times as long as the previous round, to limit the load on the servers.
const PAUSE_PER_ROUND: u32 = 10;
/// A pause lasts at most the time waited so far divided by this, so that completion is noticed soon.
const WAITED_PER_PAUSE: u32 = 10;
/// The time that each round may spend on querying the MDT for requests.
const REQUEST_QUERY_BUDGET: Duration = Duration::from_millis(200);

impl Job<'_> {
    /// Waits until `pending` is empty or the timeout, which counts from `begun`, expires.
    pub(super) fn wait(
        &self,
        patience: &Patience,
        begun: Instant,
        mounts: &Mounts,
        batch_size: usize,
        pending: &mut Vec<Pending>,
        report: &mut Report,
    ) {
        let end = patience.timeout.and_then(|timeout| begun.checked_add(timeout));
        let mut all = Amount::default();
        pending.iter().for_each(|file| all.add(file.size));
        let failed = report.failures.len();
        let mut progress = Progress::new(self.aim, all, patience.interval);
        while !pending.is_empty() {
            let round = Instant::now();
            self.check_states(end, pending, report);
            self.check_requests(pending, report);
            if self.submits && pending.iter().any(|file| !file.submitted) {
                self.request(mounts, batch_size, pending, report);
            }
            if pending.is_empty() {
                break;
            }
            if progress.is_due() {
                let reason = self.reason(pending);
                let copied_bytes = pending.iter().map(|file| file.copied_bytes).sum();
                progress.report(report.done, copied_bytes, report.failures.len() - failed, reason.as_deref());
            }
            let now = Instant::now();
            let left = end.map_or(MAX_PAUSE, |end| end.saturating_duration_since(now));
            if left.is_zero() {
                break;
            }
            std::thread::sleep(pause(round.elapsed(), begun.elapsed()).min(left));
        }
    }

    /// Returns why the first pending file has not completed.
    fn reason(&self, pending: &[Pending]) -> Option<String> {
        let first = pending.first()?;
        if !first.submitted {
            return Some(self.aim.refusal(libc::EAGAIN));
        }
        daemon::why_waits(self.place, &first.path, first.fid)
    }

    /// Queries the state of the pending files, and moves those that completed or failed to `report`. Skips
    /// the remaining queries after the deadline `end`.
    fn check_states(&self, end: Option<Instant>, pending: &mut Vec<Pending>, report: &mut Report) {
        let in_time = || end.is_none_or(|end| Instant::now() < end);
        let looks = parallel_map(pending, |file| in_time().then(|| file::look(&file.path)));
        let mut looks = looks.into_iter();
        pending.retain(|file| {
            match looks.next().flatten().and_then(|look| self.outcome(file, look)) {
                None => return true,
                Some(Ok(())) => report.done.add(file.size),
                Some(Err(why)) => report.fail(&file.path, why),
            }
            false
        });
    }

    /// Returns the result for a file in its current state, or `None` if it is still pending.
    fn outcome(&self, file: &Pending, look: Result<HsmFile, LookError>) -> Option<Result<(), String>> {
        let found = match look {
            Ok(found) => found,
            Err(error) => return permanent_error(&error).map(Err),
        };
        if found.fid != file.fid {
            return Some(Err("was replaced by another file while its request was in progress".to_owned()));
        }
        let shows_old_copy = file.needs_dirty_flag && !file.submitted;
        if shows_old_copy || !self.aim.is_reached(found.flags) {
            return None;
        }
        // Lustre accepts a restored copy of any length. A dirty file has been written to since.
        if self.aim == Aim::Restore && found.size != file.size && found.flags & HS_DIRTY == 0 {
            return Some(Err(format!(
                "was restored with {} bytes, but had {} bytes while released: its copy in the archive is damaged, \
                 unless a program is writing to the file",
                found.size, file.size
            )));
        }
        Some(Ok(()))
    }

    /// Checks that the MDT still has a request for each file, starting with the least recently checked.
    ///
    /// A file that has no request and is not in the target state has failed, because the MDT updates the
    /// state before it drops the request.
    fn check_requests(&self, pending: &mut Vec<Pending>, report: &mut Report) {
        let begun = Instant::now();
        let mut order: Vec<usize> = (0..pending.len()).filter(|at| pending[*at].submitted).collect();
        order.sort_by_key(|at| pending[*at].last_checked);
        let mut has_failed = vec![false; pending.len()];
        for at in order {
            let file = &mut pending[at];
            file.last_checked = Some(Instant::now());
            match file::under_way(&file.path) {
                Ok(Some(copied_bytes)) => file.copied_bytes = copied_bytes.min(file.size),
                Ok(None) => {
                    let look = file::look(&file.path);
                    has_failed[at] = look.is_ok_and(|found| !self.aim.is_reached(found.flags));
                }
                Err(_) => {}
            }
            if begun.elapsed() > REQUEST_QUERY_BUDGET {
                break;
            }
        }
        let mut has_failed = has_failed.into_iter();
        pending.retain(|file| {
            if has_failed.next() != Some(true) {
                return true;
            }
            let why = daemon::why_failed(self.place, &file.path, file.fid);
            let why = why.map_or_else(String::new, |why| format!(": {why}"));
            let (verb, _) = self.aim.words();
            let text = match self.submits {
                true => format!("the {verb} failed or was cancelled{why}"),
                false => format!(
                    "the MDT has no {verb} request for this file: none was submitted, or it failed{why}"
                ),
            };
            report.fail(&file.path, text);
            false
        });
    }
}

/// Returns the message for an error that ends the wait for a file, or `None` for a transient error, such as
/// during a server's recovery.
fn permanent_error(error: &LookError) -> Option<String> {
    match (error, error.errno()) {
        (LookError::Open(_), Some(libc::ENOENT | libc::ESTALE | libc::ENOTDIR)) => {
            Some("was deleted or renamed while its request was in progress".to_owned())
        }
        (LookError::Open(_) | LookError::Ask(_), Some(libc::EACCES | libc::EPERM | libc::ELOOP))
        | (LookError::Directory | LookError::Special | LookError::NotLustre, _) => {
            Some(format!("cannot be checked any more: {error}"))
        }
        (LookError::Open(_) | LookError::Ask(_), _) => None,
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
            |errno| permanent_error(&LookError::Open(std::io::Error::from_raw_os_error(errno))).is_some();
        assert!(ends(libc::ENOENT) && ends(libc::EACCES));
        assert!(!ends(libc::EIO) && !ends(libc::ESHUTDOWN));
        assert!(permanent_error(&LookError::NotLustre).is_some());
    }
}
