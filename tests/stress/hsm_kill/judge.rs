//! The checker: verifies the MDTs' final ledger against the movers' journal.

use std::collections::{BTreeMap, BTreeSet};

use harness::ledger::{Entry, Status};

use super::marks::{Key, Marks};
use super::tally::Tally;

pub const ENOENT: u16 = libc::ENOENT as u16;

/// Returns the key of a ledger entry's request.
pub fn key(entry: &Entry) -> Key {
    (entry.cookie, entry.fid.clone(), entry.action.clone())
}

/// Checks each request and each file, and returns the violations. `entries` must be in order of creation.
pub fn judge(entries: &[Entry], marks: &Marks, tally: &mut Tally) -> Vec<String> {
    let mut violations: Vec<String> = marks.violations().to_vec();
    violations.extend(marks.running().map(|(mover, key)| format!("{mover} is still running {key:?}")));
    // Files whose copy may have been deleted by a mover that was killed before it could report the
    // completion.
    let interrupted = |entry: &&Entry| entry.action == "REMOVE" && marks.was_interrupted(&key(entry));
    let without_copy: BTreeSet<&str> =
        entries.iter().filter(interrupted).map(|entry| entry.fid.as_str()).collect();
    // The number of requests and of successful requests, per file and action.
    let mut files: BTreeMap<(&str, &str), (usize, usize)> = BTreeMap::new();
    for entry in entries {
        let key = key(entry);
        let times = marks.times_begun(&key);
        tally.begun_again += usize::from(times > 1);
        let (requests, done) = files.entry((&entry.fid, &entry.action)).or_default();
        *requests += 1;
        if !entry.has_ended() || entry.accepted_ends != 1 {
            violations.push(format!("completed {} times: {entry:?}", entry.accepted_ends));
        } else if entry.status == Status::Succeeded {
            *done += 1;
        } else {
            tally.failed_by_kill += 1;
            let excused = match entry.action.as_str() {
                // The daemon may resubmit such a REMOVE, because ENOENT can also mean that the MDT had
                // forgotten the request.
                "REMOVE" => entry.errno() == ENOENT && without_copy.contains(entry.fid.as_str()),
                // The killed mover had bound the restore to its volatile file.
                "RESTORE" => marks.was_interrupted(&key),
                _ => false,
            };
            if !excused {
                violations.push(format!("failed, begun {times} times: {entry:?}"));
            }
        }
    }
    for ((fid, action), (requests, done)) in files {
        let is_expected = match action {
            // Failed restores are resubmitted, so only the number of successes is fixed.
            "RESTORE" => done == 1,
            "REMOVE" if without_copy.contains(fid) => done <= 1,
            _ => requests == 1,
        };
        if !is_expected {
            violations.push(format!("{action} of {fid}: {requests} requests, {done} done"));
        }
    }
    tally.requests += entries.len();
    tally.max_concurrent = tally.max_concurrent.max(marks.max_concurrent());
    violations
}
