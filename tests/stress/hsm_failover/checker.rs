//! Checks the MDTs' final ledger and the movers' journal.

use std::collections::{BTreeMap, BTreeSet};

use harness::Step;
use harness::ledger::{Entry, Status};

/// Returns the violated rules. `killed` has the process ids of the killed movers.
///
/// The users request one remove per file, so two removes of a file are the same remove, even if the daemon has
/// resubmitted it with another cookie.
pub fn violations(ledger: &[Entry], journal: &[Step], killed: &BTreeSet<u32>) -> Vec<String> {
    // The attempts that each process has begun and not ended.
    let mut open = BTreeSet::new();
    let mut removes: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for step in journal {
        let attempt = (step.fid.as_str(), step.action.as_str(), step.pid);
        if step.step == "ended" {
            open.remove(&attempt);
        } else if step.step == "begun" {
            open.insert(attempt);
            if step.action == "REMOVE" {
                removes.entry(&step.fid).or_default().push(step.pid);
            }
        }
    }
    open.retain(|(.., pid)| killed.contains(pid));
    let interrupted = open;

    let mut violations = Vec::new();
    for (fid, pids) in removes {
        let earlier = &pids[..pids.len() - 1];
        if earlier.iter().any(|pid| !interrupted.contains(&(fid, "REMOVE", *pid))) {
            violations
                .push(format!("the REMOVE of {fid} ran {} times, in the processes {pids:?}", pids.len()));
        }
    }
    for entry in ledger {
        // A request may fail if its mover was killed: the mover may have deleted the copy already, and the
        // volatile file of a restore disappears with its process.
        let may_fail = entry.action != "ARCHIVE"
            && killed
                .iter()
                .any(|pid| interrupted.contains(&(entry.fid.as_str(), entry.action.as_str(), *pid)));
        if !entry.has_ended() || entry.accepted_ends != 1 {
            violations.push(format!("a request completed {} times: {entry:?}", entry.accepted_ends));
        } else if entry.status != Status::Succeeded && !may_fail {
            violations.push(format!("a request failed: {entry:?}"));
        }
    }
    violations
}

/// Returns the number of requests that were begun more than once, for each action.
pub fn repeated(journal: &[Step]) -> BTreeMap<&str, usize> {
    let mut times: BTreeMap<(&str, &str, u64), usize> = BTreeMap::new();
    for step in journal.iter().filter(|step| step.step == "begun") {
        *times.entry((&step.action, &step.fid, step.cookie)).or_default() += 1;
    }
    let mut repeated = BTreeMap::new();
    for ((action, ..), _) in times.into_iter().filter(|(_, times)| *times > 1) {
        *repeated.entry(action).or_default() += 1;
    }
    repeated
}

#[test]
fn only_a_killed_mover_excuses_a_second_remove_or_a_failure() {
    use harness::json;

    const KILLED: u32 = 9;
    type Steps = &'static [(&'static str, u32)];
    let cases: [(Steps, &str, u32, usize); 7] = [
        (&[("begun", 1), ("ended", 1)], "SUCCEED", 1, 0),
        (&[("begun", KILLED), ("begun", 1), ("ended", 1)], "FAILED", 1, 0),
        (&[("begun", 1), ("begun", 2), ("ended", 1), ("ended", 2)], "SUCCEED", 1, 1),
        (&[("begun", 1), ("begun", KILLED), ("ended", 1)], "SUCCEED", 1, 1),
        (&[("begun", KILLED), ("ended", KILLED), ("begun", 1)], "SUCCEED", 1, 1),
        (&[("begun", 1), ("ended", 1)], "FAILED", 1, 1),
        (&[], "STARTED", 0, 1),
    ];
    for (steps, status, accepted_ends, expected) in cases {
        let step = |(step, pid): &(&str, u32)| json!({"step": step, "action": "REMOVE", "fid": "f", "cookie": 1, "pid": pid});
        let journal: Vec<Step> = serde_json::from_value(steps.iter().map(step).collect()).unwrap();
        let entry = json!({
            "mdt": 0, "cookie": 1, "fid": "f", "action": "REMOVE", "archive_id": 1, "flags": 0, "data": [],
            "progress": 0, "accepted_ends": accepted_ends, "status": status, "end": null, "sent": [0],
        });
        let found =
            violations(&[serde_json::from_value(entry).unwrap()], &journal, &BTreeSet::from([KILLED]));
        assert_eq!(found.len(), expected, "{steps:?} {status}: {found:?}");
    }
}
