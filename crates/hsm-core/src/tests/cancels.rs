//! Cancels from the MDT.

use super::*;

/// In the C coordinatool, cancelling a queued request does not decrease the counters `pending_*`, and the
/// counters `pending_cancel` and `done_cancel` never change.
#[test]
fn a_queued_request_is_cancelled_immediately() {
    let mut s = Session::new(config());
    s.connect(1);
    s.lustre(vec![archive(1, ""), archive(2, ""), archive(3, "")]);
    assert_eq!(completions(&s.lustre(vec![cancel(2)])), [(2, 125)]);
    assert_eq!(s.store.last(), Some(&StoreOp::Remove { key: key(2) }));
    let counters = s.core.counters();
    assert_eq!(
        (counters.pending[2], counters.pending_cancel, counters.done_cancel, counters.ending),
        (2, 0, 0, 1)
    );
    s.ended(2, 0);
    let counters = s.core.counters();
    assert_eq!((counters.done_cancel, counters.ending, counters.done[2]), (1, 0, 0));
}

#[test]
fn a_completion_is_retried_while_the_mdt_is_unavailable() {
    for (errno, again, counted) in
        [(0, false, 1), (2, false, 0), (22, false, 0), (11, true, 0), (107, true, 0)]
    {
        let mut s = Session::new(config());
        // The cancelled request is unknown, but the MDT's cancel record must still be completed.
        assert_eq!(completions(&s.lustre(vec![cancel(9)])), [(9, 125)]);
        s.ended(9, errno);
        assert_eq!(!completions(&s.pass(5)).is_empty(), again, "{errno}");
        assert_eq!(s.core.counters().done_cancel, counted, "{errno}");
        assert_eq!(s.core.counters().ending, u64::from(again), "{errno}");
    }
}

#[test]
fn a_running_request_is_cancelled_by_its_mover() {
    // Columns: the mover's status, completed cancels, completed archives, and running archives.
    let cases = [(125, 1, 0, 0), (5, 1, 0, 0), (0, 0, 1, 0), (38, 0, 0, 1)];
    for (status, cancels, archives, running) in cases {
        let mut s = Session::with_mover(config());
        s.lustre(vec![archive(1, ""), archive(2, "")]);
        assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
        assert_eq!(completions(&s.lustre(vec![cancel(1), cancel(1)])), []);
        assert_eq!(s.core.counters().pending_cancel, 1);
        // The cancel precedes other work, even when the mover is at its limit and dispatch is locked.
        s.lock(1, Lock::Locked);
        let effects = s.recv(1, limits(1, 0, 0));
        let work = &list(&effects, 1).unwrap().items;
        assert_eq!((work.len(), work[0].action, work[0].cookie), (1, Action::Cancel, 1));
        assert_eq!(s.core.counters().pending_cancel, 0);
        s.done(1, 1, 1, status);
        let counters = s.core.counters();
        let got = (counters.done_cancel, counters.done[2], counters.running[2]);
        assert_eq!(got, (cancels, archives, running), "{status}");
        if running == 1 {
            // The mover could not cancel, and finishes the request.
            s.done(1, 1, 1, 0);
            assert_eq!(s.core.counters().done[2], 1);
        } else {
            // The C library aborts on a second acknowledgement. Here it is harmless.
            s.done(1, 1, 1, 125);
            assert_eq!(s.core.counters().foreign_dones, 1);
        }
    }
}

#[test]
fn a_waiting_mover_gets_the_cancel_immediately() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(cookies(&s.lustre(vec![cancel(1)]), 1), [1]);
}

/// The C version aborts with SIGABRT when a mover reconnects while a cancel is pending.
#[test]
fn a_cancel_waits_for_its_mover() {
    // The mover reconnects and claims the request, reconnects without claiming it, or does not reconnect.
    for (back, claims) in [(true, true), (true, false), (false, false)] {
        for sent in [true, false] {
            let mut s = Session::with_mover(config());
            s.runs(archive(1, ""));
            s.lustre(vec![cancel(1)]);
            if sent {
                assert_eq!(s.work(1, ANY), [1]);
            }
            s.disconnect(1);
            if back {
                let items = if claims { vec![archive(1, "")] } else { Vec::new() };
                s.mover_with(2, "m0", items);
                if claims {
                    assert_eq!(s.work(2, ANY), [1], "the cancel must be sent to the reconnected mover");
                    s.done(2, 1, 1, 125);
                    assert_eq!(s.core.counters().done_cancel, 1);
                }
            } else {
                s.pass(601);
            }
            let counters = s.core.counters();
            assert_eq!((counters.running[2], counters.pending[2], counters.pending_cancel), (0, 0, 0));
            // A cancelled request is never given to another mover.
            assert_eq!(
                completions(&s.visible),
                if claims { vec![] } else { vec![(1, 125)] },
                "{back} {claims} {sent}"
            );
        }
    }
}

#[test]
fn a_redelivered_and_cancelled_request_is_not_run_again() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    s.lustre(vec![archive(1, ""), cancel(1)]);
    s.done(1, 1, 1, 5);
    let counters = s.core.counters();
    assert_eq!((counters.pending[2], counters.running[2], counters.pending_cancel), (0, 0, 0));
}

#[test]
fn cancelling_the_next_request_for_a_file_unblocks_its_successor() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, ""), item(Action::Archive, 1, 2, ""), item(Action::Archive, 1, 3, "")]);
    assert_eq!(s.work(1, ANY), [1]);
    s.done(1, 1, 1, 0);
    // Request 2 is now requeued, and is cancelled before a mover takes it.
    s.lustre(vec![item(Action::Cancel, 1, 2, "")]);
    assert_eq!(s.work(1, ANY), [3]);
}

/// The C version never sends a cancel whose flags differ from the others. Here each pair of archive id and
/// flags gets its own list.
#[test]
fn cancels_of_several_archives_are_sent_one_after_the_other() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=3).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [1, 2, 3]);
    s.lustre(vec![cancel(1), ActionItem { flags: 1, ..cancel(2) }, cancel(3)]);
    assert_eq!(s.work(1, ANY), [1, 3]);
    assert_eq!(s.work(1, ANY), [2]);
    let long = "x".repeat(100);
    s.runs(archive(4, ""));
    s.lustre(vec![ActionItem { data: long.as_bytes().into(), ..cancel(4) }]);
    assert_eq!(
        s.work(1, Recv { max_bytes: 172, ..ANY }),
        [4],
        "a cancel that is too large must be sent without its data"
    );
}
