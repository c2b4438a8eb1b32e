//! Looking until files are as they should be.
//!
//! The state of a file is cheap to ask for; whether its MDT still has a request costs the MDT a look through all that it has. So
//! the first is asked for all files in each round, the second only for as many as the time for it lasts.

use std::time::{Duration, Instant};

use super::options::Patience;
use super::progress::{Amount, Progress};
use super::{Job, Pending, Report, at_once, daemon};
use crate::lustre::file::{self, LookError, Mounts};

/// The shortest pause between two rounds.
const SHORTEST: Duration = Duration::from_millis(250);
/// The longest.
const LONGEST: Duration = Duration::from_secs(60);
/// A pause is so many times as long as the round before: the servers have other things to do.
const REST: u32 = 10;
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
            std::thread::sleep((round.elapsed() * REST).clamp(SHORTEST, LONGEST).min(left));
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
        pending.retain(|file| match looks.next() {
            Some(Some(Ok(found))) if self.aim.is_reached(found.flags) => {
                report.done.add(file.size);
                false
            }
            Some(Some(Err(error))) if is_gone(&error) => {
                report.fail(&file.path, "was deleted while its request was under way");
                false
            }
            // Whatever else is wrong may pass.
            _ => true,
        });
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

fn is_gone(error: &LookError) -> bool {
    matches!(error, LookError::Open(_)) && matches!(error.errno(), Some(libc::ENOENT | libc::ESTALE))
}
