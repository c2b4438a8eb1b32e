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

/// Returns whether a file's two ARCHIVE requests are explained by a known limit of the daemon.
///
/// A mover is killed after the MDT accepted the first ARCHIVE's completion, but before the daemon learned
/// of it. The user then removes the copy. The daemon later finds the request unknown to the MDT and the file
/// not archived, so it resubmits the request.
fn was_resubmitted_after_remove(entries: &[Entry], marks: &Marks, fid: &str) -> bool {
    let history: Vec<&Entry> = entries.iter().filter(|entry| entry.fid == fid).collect();
    let archives: Vec<usize> = (0..history.len()).filter(|&at| history[at].action == "ARCHIVE").collect();
    let [first, second] = archives[..] else { return false };
    // An MDT ignores an ARCHIVE of an archived file, so a REMOVE that was created between the two had also
    // completed before the second was created.
    let was_removed = history[first..second]
        .iter()
        .any(|entry| entry.action == "REMOVE" && entry.status == Status::Succeeded);
    was_removed && marks.was_held_at_a_kill(&key(history[first]))
}

/// Checks each request and each file, and returns the violations. Each file's entries must be in order of
/// creation, as they are in the ledger.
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
            "ARCHIVE" => requests == 1 || was_resubmitted_after_remove(entries, marks, fid),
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

#[cfg(test)]
mod tests {
    use harness::json;
    use harness::ledger::{Entry, Status};

    use super::{Marks, Tally, judge};

    const FID: &str = "0x200000402:0x1:0x0";
    const KILLED_WHILE_COMPLETING: &[&str] = &["received", "begun", "ending", "killed"];
    const ARCHIVED_TWICE: &[&str] = &["ARCHIVE", "REMOVE", "ARCHIVE"];

    /// Returns one successful request per action, with cookies from 1.
    fn ledger(actions: &[&str]) -> Vec<Entry> {
        let entry = |(cookie, action): (u64, &&str)| {
            json!({
                "mdt": 0, "cookie": cookie, "fid": FID, "action": action, "archive_id": 1, "flags": 0,
                "data": [], "progress": 0, "accepted_ends": 1, "status": "SUCCEED", "end": null, "sent": [0],
            })
        };
        (1..).zip(actions).map(entry).map(|entry| serde_json::from_value(entry).unwrap()).collect()
    }

    /// Returns the journal of a mover's `steps` on an ARCHIVE. A `pid` of `None` means the mock C mover.
    fn journal(cookie: u64, pid: Option<u32>, steps: &[&str]) -> Marks {
        let line = |step: &&str| {
            let mark = json!({
                "step": step, "mover": "m0", "pid": pid, "action": "ARCHIVE", "fid": FID, "cookie": cookie,
            });
            format!("{mark}\n")
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), steps.iter().map(line).collect::<String>()).unwrap();
        let mut marks = Marks::new(file.path(), &[]);
        marks.read();
        marks
    }

    #[track_caller]
    fn assert_duplicate_is_reported(entries: &[Entry], marks: &Marks, action: &str) {
        let violations = judge(entries, marks, &mut Tally::default());
        let prefix = format!("{action} of {FID}: ");
        assert!(violations.iter().any(|text| text.starts_with(&prefix)), "{violations:?}");
    }

    #[test]
    fn archive_resubmitted_after_a_kill_and_a_remove_is_excused() {
        for (pid, steps) in [
            (Some(1), KILLED_WHILE_COMPLETING),
            (None, KILLED_WHILE_COMPLETING),
            (Some(1), &["received", "begun", "killed"]),
        ] {
            let violations = judge(&ledger(ARCHIVED_TWICE), &journal(1, pid, steps), &mut Tally::default());
            assert!(violations.is_empty(), "{pid:?} {steps:?}: {violations:?}");
        }
    }

    #[test]
    fn second_archive_is_reported_unless_a_killed_mover_held_the_first() {
        for marks in [
            journal(1, Some(1), &["received", "begun", "ending", "ended"]),
            journal(1, Some(1), &["received", "begun", "ending", "ended", "killed"]),
            journal(1, None, &["received", "begun", "ending", "acknowledged", "killed"]),
            journal(3, Some(1), KILLED_WHILE_COMPLETING),
        ] {
            assert_duplicate_is_reported(&ledger(ARCHIVED_TWICE), &marks, "ARCHIVE");
        }
    }

    #[test]
    fn second_archive_is_reported_unless_it_follows_a_successful_remove() {
        let mut failed_remove = ledger(ARCHIVED_TWICE);
        failed_remove[1].status = Status::Failed;
        let mut other_file_removed = ledger(ARCHIVED_TWICE);
        other_file_removed[1].fid = "0x200000402:0x2:0x0".to_owned();
        for entries in [
            ledger(&["ARCHIVE", "ARCHIVE"]),
            ledger(&["ARCHIVE", "ARCHIVE", "REMOVE"]),
            failed_remove,
            other_file_removed,
        ] {
            assert_duplicate_is_reported(&entries, &journal(1, Some(1), KILLED_WHILE_COMPLETING), "ARCHIVE");
        }
    }

    #[test]
    fn other_duplicates_are_reported_after_a_kill() {
        let marks = journal(1, Some(1), KILLED_WHILE_COMPLETING);
        for action in ["ARCHIVE", "REMOVE"] {
            assert_duplicate_is_reported(&ledger(&["ARCHIVE", "REMOVE", "ARCHIVE", action]), &marks, action);
        }
        let restored_twice = ledger(&["ARCHIVE", "RESTORE", "REMOVE", "RESTORE"]);
        assert_duplicate_is_reported(&restored_twice, &marks, "RESTORE");
    }
}
