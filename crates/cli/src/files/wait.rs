//! Looking until files are as they should be.
//!
//! The state of a file is cheap to ask for; whether its MDT still has a request costs the MDT a look through all that it has. So
//! the first is asked for all files in each round, the second only for as many as the time for it lasts.

use std::time::{Duration, Instant};

use coordinatool_lustre::file;
use coordinatool_lustre::file::{HsmFile, LookError, Mounts};
use lustreapi_sys::abi::HS_DIRTY;

use super::operation::Aim;
use super::options::Patience;
use super::progress::{Amount, Progress};
use super::{Job, Pending, Report, at_once};
use crate::files::daemon;

/// The shortest pause between two rounds.
const SHORTEST: Duration = Duration::from_millis(250);
/// The longest.
const LONGEST: Duration = Duration::from_secs(60);
/// A pause lasts up to this many times as long as the previous round, to limit the load on the servers.
const PAUSE_PER_ROUND: u32 = 10;
/// A pause lasts at most the time waited so far divided by this, so that completion is noticed soon.
const WAITED_PER_PAUSE: u32 = 10;
/// How long a round may ask for requests.
const FOR_REQUESTS: Duration = Duration::from_millis(200);

impl Job<'_> {
    /// Waits until nothing is left in `pending`, or the time is over that began at `begun`.
    pub(super) fn wait(
        &self,
        patience: &Patience,
        begun: Instant,
        mounts: &Mounts,
        most: usize,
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
            self.look(end, pending, report);
            self.look_for_requests(pending, report);
            if self.asks && pending.iter().any(|file| !file.asked) {
                self.request(mounts, most, pending, report);
            }
            if pending.is_empty() {
                break;
            }
            if progress.is_due() {
                let reason = self.reason(pending);
                let moved = pending.iter().map(|file| file.moved).sum();
                progress.say(report.done, moved, report.failures.len() - failed, reason.as_deref());
            }
            let now = Instant::now();
            let left = end.map_or(LONGEST, |end| end.saturating_duration_since(now));
            if left.is_zero() {
                break;
            }
            std::thread::sleep(pause(round.elapsed(), begun.elapsed()).min(left));
        }
        progress.end();
    }

    /// Why the first of them waits.
    fn reason(&self, pending: &[Pending]) -> Option<String> {
        let first = pending.first()?;
        if !first.asked {
            return Some(self.aim.refusal(libc::EAGAIN));
        }
        daemon::why_waits(self.place, &first.path, first.fid)
    }

    /// Takes out what is done, and what is not there any more. Looks at no file after `end`.
    fn look(&self, end: Option<Instant>, pending: &mut Vec<Pending>, report: &mut Report) {
        let in_time = || end.is_none_or(|end| Instant::now() < end);
        let looks = at_once(pending, |file| in_time().then(|| file::look(&file.path)));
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

    /// The result for a file, given its current state; `None` while it is open.
    fn outcome(&self, file: &Pending, look: Result<HsmFile, LookError>) -> Option<Result<(), String>> {
        let found = match look {
            Ok(found) => found,
            Err(error) => return permanent_error(&error).map(Err),
        };
        if found.fid != file.fid {
            return Some(Err("was replaced by another file while its request was under way".to_owned()));
        }
        let shows_old_copy = file.needs_dirty_flag && !file.asked;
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

    /// Looks for the requests of some files, those first that were not looked at for longest. Without one, and still not as it
    /// should be, a file has failed: an MDT sets the state before it ends the request.
    fn look_for_requests(&self, pending: &mut Vec<Pending>, report: &mut Report) {
        let begun = Instant::now();
        let mut order: Vec<usize> = (0..pending.len()).filter(|at| pending[*at].asked).collect();
        order.sort_by_key(|at| pending[*at].looked);
        let mut over = vec![false; pending.len()];
        for at in order {
            let file = &mut pending[at];
            file.looked = Some(Instant::now());
            match file::under_way(&file.path) {
                Ok(Some(moved)) => file.moved = moved.min(file.size),
                Ok(None) => {
                    let look = file::look(&file.path);
                    over[at] = look.is_ok_and(|found| !self.aim.is_reached(found.flags));
                }
                Err(_) => {}
            }
            if begun.elapsed() > FOR_REQUESTS {
                break;
            }
        }
        let mut over = over.into_iter();
        pending.retain(|file| {
            if over.next() != Some(true) {
                return true;
            }
            let why = daemon::why_failed(self.place, &file.path, file.fid);
            let why = why.map_or_else(String::new, |why| format!(": {why}"));
            let (verb, _) = self.aim.words();
            let text = match self.asks {
                true => format!("the {verb} failed or was cancelled{why}"),
                false => format!("its MDT has no {verb} for it: none was asked for, or it failed{why}"),
            };
            report.fail(&file.path, text);
            false
        });
    }
}

/// The message for an error that ends the wait for a file. `None` for one that may pass, as during the recovery of a server.
fn permanent_error(error: &LookError) -> Option<String> {
    match (error, error.errno()) {
        (LookError::Open(_), Some(libc::ENOENT | libc::ESTALE | libc::ENOTDIR)) => {
            Some("was deleted or renamed while its request was under way".to_owned())
        }
        (LookError::Open(_) | LookError::Ask(_), Some(libc::EACCES | libc::EPERM | libc::ELOOP))
        | (LookError::Directory | LookError::Special | LookError::NotLustre, _) => {
            Some(format!("cannot be checked any more: {error}"))
        }
        (LookError::Open(_) | LookError::Ask(_), _) => None,
    }
}

/// How long to sleep after a round of queries that took `round`, when the command has run for `waited`.
fn pause(round: Duration, waited: Duration) -> Duration {
    (round * PAUSE_PER_ROUND).min(waited / WAITED_PER_PAUSE).clamp(SHORTEST, LONGEST)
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
    fn only_errors_that_may_pass_are_waited_out() {
        let ends =
            |errno| permanent_error(&LookError::Open(std::io::Error::from_raw_os_error(errno))).is_some();
        assert!(ends(libc::ENOENT) && ends(libc::EACCES));
        assert!(!ends(libc::EIO) && !ends(libc::ESHUTDOWN));
        assert!(permanent_error(&LookError::NotLustre).is_some());
    }
}
