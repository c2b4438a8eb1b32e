//! Completions that still have to be reported to the MDTs.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_RELEASED};

use super::*;

fn short_timeout() -> HsmConfig {
    HsmConfig { stranded_timeout: Duration::from_secs(60), ..with_lustre() }
}

/// Returns the names of the store records for pending completions.
fn pending_records(s: &Session) -> Vec<String> {
    notes(s).into_keys().filter(|name| name.starts_with("owed/")).collect()
}

/// Returns a new session that has recovered `requests` and the store records of `s`.
fn restarted(s: &Session, requests: Vec<ActionItem>) -> Session {
    let mut next = Session::new(with_lustre());
    let requests = requests.into_iter().map(|item| (item, None)).collect();
    next.recover(requests, false);
    next.event(Event::RecoveredNotes(records(s)));
    // Both sessions share one store.
    next.store = s.store.clone();
    next
}

/// Completes the request for file 1 without a mover in the way that `how` names. Returns the action and the
/// errno that the MDT must receive.
fn ended(how: &str) -> (Session, Action, i32) {
    let mut s = Session::new(with_lustre());
    let (action, errno) = match how {
        "cancel of a queued request" => {
            s.lustre(vec![archive(1, ""), cancel(1)]);
            (Action::Cancel, 125)
        }
        "cancel of an unknown request" => {
            s.lustre(vec![cancel(1)]);
            // The unknown request may be an ARCHIVE that has succeeded.
            (Action::Cancel, 114)
        }
        "an operator's cancel" => {
            s.lustre(vec![restore(1, "")]);
            s.cancel(Select::default(), false);
            (Action::Restore, 38)
        }
        "refused" => {
            s.mover(1, "m0");
            s.lustre(vec![remove(1, "")]);
            s.work(1, ANY);
            s.alive(1, 0);
            s.state(1, HS_ARCHIVED | HS_RELEASED);
            (Action::Remove, EBUSY)
        }
        _ => {
            s.reconfigure(short_timeout());
            s.lustre(vec![restore(1, "")]);
            s.pass(120);
            (Action::Restore, 110)
        }
    };
    (s, action, errno)
}

const WAYS: [&str; 5] = [
    "cancel of a queued request",
    "cancel of an unknown request",
    "an operator's cancel",
    "refused",
    "stranded",
];

#[test]
fn a_pending_completion_survives_restarts_until_the_mdt_accepts_it() {
    for how in WAYS {
        let (mut s, action, errno) = ended(how);
        assert_eq!(completions(&s.visible), [(1, errno)], "{how}");
        assert_eq!(pending_records(&s), ["owed/[0x200000401:0x1:0x0]/0x1"], "{how}");
        // The record must be written before the request is removed, so that a crash cannot lose both.
        let note = s
            .store
            .iter()
            .position(|op| matches!(op, StoreOp::Note { name, .. } if name.starts_with("owed")));
        let gone = s.store.iter().position(|op| *op == StoreOp::Remove { key: key(1) });
        assert!(gone.is_none_or(|gone| note.unwrap() < gone), "{how}");
        s.ended(1, EAGAIN);
        assert_eq!(pending_records(&s).len(), 1, "{how}");

        // After a restart, the action of the cancelled request is unknown, so EALREADY is used.
        let errno = if action == Action::Cancel { 114 } else { errno };
        let mut next = restarted(&s, Vec::new());
        let given = next.event(Event::Tick);
        let told: Vec<_> = given
            .iter()
            .filter_map(|effect| match effect {
                Effect::EndAtLustre { item, errno } => Some((item.key(), item.action, *errno)),
                _ => None,
            })
            .collect();
        assert_eq!(told, [(key(1), action, errno)], "{how}");
        next.ended(1, EAGAIN);
        assert_eq!(completions(&next.pass(5)), [(1, errno)], "{how}");
        assert_eq!(pending_records(&next).len(), 1, "{how}");
        next.ended(1, 0);
        assert_eq!(pending_records(&next), [""; 0], "{how}");
        assert_eq!((next.core.counters().ending, completions(&next.pass(20))), (0, vec![]), "{how}");
    }
}

#[test]
fn no_record_is_written_to_a_full_store() {
    let mut s = Session::new(with_lustre());
    s.lustre(vec![archive(1, "")]);
    s.event(Event::StoreFull(true));
    let before = s.store.len();
    assert_eq!(completions(&s.lustre(vec![cancel(1)])), [(1, 125)]);
    s.ended(1, 0);
    assert_eq!(s.store[before..], [StoreOp::Remove { key: key(1) }]);
}

#[test]
fn a_rejected_completion_is_no_longer_pending() {
    for errno in [2, 22] {
        let (mut s, ..) = ended(WAYS[0]);
        s.ended(1, errno);
        assert_eq!(pending_records(&s), [""; 0], "{errno}");
    }
}

/// A mover that ran the cancelled request reconnects and claims it.
#[test]
fn a_request_with_a_pending_completion_cannot_be_claimed() {
    let (s, ..) = ended(WAYS[0]);
    let mut next = restarted(&s, Vec::new());
    let effects = next.join(1, ours("m0", Some(vec![archive(1, "")])));
    assert_eq!(ehlo_reply(&effects, 1).unwrap().refused, [key(1)], "{effects:?}");
}

/// Any error but EALREADY would make the file unreadable if it has since been archived and released.
#[test]
fn a_recovered_archive_completion_uses_ealready() {
    let mut s = Session::new(short_timeout());
    s.lustre(vec![archive(1, "")]);
    s.pass(120);
    assert_eq!(completions(&s.visible), [(1, 110)]);
    assert_eq!(completions(&restarted(&s, Vec::new()).event(Event::Tick)), [(1, 114)]);
}

/// Regression test from the simulator: an MDT was slow to accept the error of a cancelled ARCHIVE. The file
/// was archived and released in the meantime, and the error then marked it dirty.
#[test]
fn an_archive_waits_for_the_pending_completion_of_another() {
    for (next, waits) in [(Action::Archive, true), (Action::Restore, false)] {
        let mut s = Session::with_mover(with_lustre());
        s.lustre(vec![archive(1, ""), cancel(1)]);
        assert_eq!(completions(&s.visible), [(1, 125)]);
        s.lustre(vec![item(next, 1, 2, "")]);
        assert_eq!(s.work(1, ANY), if waits { vec![] } else { vec![2] });
        assert_eq!(cookies(&s.state(of_file(1, 2), 0), 1), [0; 0]);
        s.ended(1, EAGAIN);
        s.pass(40);
        assert_eq!(cookies(&s.state(of_file(1, 2), 0), 1), [0; 0], "the completion is still pending");
        s.ended(1, 0);
        s.pass(5);
        assert_eq!(cookies(&s.alive(of_file(1, 2), 0), 1), if waits { vec![2] } else { vec![] });
    }
}

/// Regression test from the simulator: an operator cancelled a restore whose copytool was reporting to the
/// wrong MDT.
#[test]
fn the_coordinator_repeats_the_rejected_completion_of_a_cancelled_request() {
    // The C version's library reports the MDT's ENOENT as the copytool's own error.
    for (unheard, status, told) in [(true, 2, vec![(1, 38)]), (false, 2, vec![(1, 38)]), (false, 5, vec![])] {
        let mut s = Session::with_mover(with_lustre());
        s.runs(restore(1, ""));
        s.cancel(Select::default(), false);
        let done = Done { cookie: 1, dfid: fid(1), status };
        s.message(1, if unheard { Message::Unheard(done) } else { Message::Done(done) });
        assert_eq!(completions(&s.visible), told);
        assert_eq!(pending_records(&s).len(), told.len());
    }
}

/// A store that lost its latest changes may contain both the request and the record of its completion.
#[test]
fn a_record_is_discarded_if_its_request_is_still_stored() {
    let (s, ..) = ended(WAYS[2]);
    let mut next = restarted(&s, vec![ActionItem { timestamp: 1, ..restore(1, "") }]);
    assert_eq!(completions(&next.event(Event::Tick)), []);
    assert_eq!(pending_records(&next), [""; 0]);
    assert_eq!(next.core.counters().pending[0], 1);
}

#[test]
fn unreadable_records_are_ignored() {
    let mut s = Session::new(with_lustre());
    let good = "1 23 125 0 1";
    for (name, value) in [
        ("owed/[0x200000401:0x1:0x0]/0x1", "2 23 125 0 1"),
        ("owed/[0x200000401:0x1:0x0]/0x1", "1 23 0 0 1"),
        ("owed/[0x200000401:0x1:0x0]/0x1", "1 23 -5 0 1"),
        ("owed/[0x200000401:0x1:0x0]/0x1", "1 10 125 0 1"),
        ("owed/[0x200000401:0x1:0x0]/0x1", "1 23 125 0"),
        ("owed/[0x200000401:0x1:0x0]/0x1", "1 23 125 0 1 2"),
        ("owed/[0x200000401:0x1:0x0]/0x1", ""),
        ("owed/[0x200000401:0x1:0x0]/1", good),
        ("owed/0x1", good),
        ("owed/", good),
    ] {
        s.event(Event::RecoveredNotes(vec![(name.into(), value.into())]));
    }
    assert_eq!(completions(&s.event(Event::Tick)), []);
    assert_eq!(s.core.counters().ending, 0);
}
