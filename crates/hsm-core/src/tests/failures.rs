//! Failed requests: their attempts, their retries, and the list that keeps them.

use super::super::Attributes;
use super::mdt::asking;
use super::*;

fn retrying(limit: u32) -> HsmConfig {
    HsmConfig { retry_limit: limit, retry_backoff: Duration::from_secs(60), ..config() }
}

/// Replies to the latest resubmission of a request.
fn answer(s: &mut Session, key: RequestKey, errno: i32) -> Vec<Effect> {
    let asked = calls(&s.visible).rev().find_map(|call| match call {
        LustreCall::Request { item, number } if item.key() == key => Some(*number),
        _ => None,
    });
    s.mdt_reply(LustreAnswer::Requested { key, number: asked.unwrap_or(0), errno })
}

/// Dispatches a request and fails it with `errno`.
fn fail(s: &mut Session, request: ActionItem, errno: i32) -> Vec<Effect> {
    s.runs(request.clone());
    s.message(1, Message::Done(Done { cookie: request.cookie, dfid: request.fid, status: errno }))
}

#[test]
fn the_errno_decides_whether_a_failure_is_kept() {
    // Columns: the errno, and whether the failure is kept and can be retried.
    let cases = [(EIO, true), (121, true), (38, true), (16, true), (2, false), (125, false)];
    for (errno, kept) in cases {
        for limit in [0, 1] {
            let mut s = Session::with_mover(retrying(limit));
            fail(&mut s, archive(1, "tag=a"), errno);
            assert_eq!(s.core.dead_letters().len(), usize::from(kept), "{errno}");
            assert_eq!(notes(&s).len(), usize::from(kept), "{errno}");
            let tried = limit > 0 && kept;
            assert_eq!(
                resubmitted_cookies(&s.pass(61)),
                if tried { vec![1] } else { vec![] },
                "{errno} {limit}"
            );
        }
    }
}

#[test]
fn a_reply_to_another_resubmission_is_ignored() {
    let mut s = Session::with_mover(retrying(1));
    fail(&mut s, archive(1, ""), EIO);
    s.pass(60);
    // This reply belongs to a different, later resubmission of the same request.
    s.answer_request(1, 0);
    assert!(s.core.dead_letters()[0].asking);
    answer(&mut s, key(1), 0);
    assert!(s.core.dead_letters().is_empty());
}

#[test]
fn retries_back_off_and_stop_at_the_limit() {
    let mut s = Session::with_mover(retrying(3));
    fail(&mut s, archive(1, "tag=a"), EIO);
    for (attempt, seconds) in [(1u64, 60), (2, 120), (3, 240)] {
        assert_eq!(resubmitted_cookies(&s.pass(seconds - 1)), [0; 0], "{attempt}");
        let letters = s.core.dead_letters();
        assert_eq!(letters[0].failures, attempt as u32);
        assert!(letters[0].retry.is_some());
        let effects = s.pass(1);
        assert_eq!(resubmitted_cookies(&effects), [if attempt == 1 { 1 } else { 98 + attempt }], "{attempt}");
        let Some(LustreCall::Request { item, .. }) = calls(&effects).next() else { panic!("asked") };
        assert_eq!((&*item.data, item.action, item.archive_id), (&b"tag=a"[..], Action::Archive, 1));
        let key = item.key();
        assert!(s.core.dead_letters()[0].asking);
        answer(&mut s, key, 0);
        assert!(s.core.dead_letters().is_empty(), "a request that is being retried must not be listed");
        // The MDT assigns a new cookie.
        let again = ActionItem { cookie: 99 + attempt, ..archive(1, "tag=a") };
        s.lustre(vec![again]);
        let why = s.core.explain(&Find::File(fid(1)));
        assert_eq!(why[0].attempts.len(), attempt as usize);
        assert_eq!((why[0].attempts[0].errno, &*why[0].attempts[0].mover), (EIO, "m0"));
        assert_eq!(s.work(1, ANY), [99 + attempt]);
        s.done(1, 99 + attempt, 1, EIO);
    }
    assert_eq!(resubmitted_cookies(&s.pass(100_000)), [0; 0]);
    let letters = s.core.dead_letters();
    assert_eq!((letters.len(), letters[0].failures, letters[0].retry), (1, 4, None));
    assert_eq!(letters[0].attempts.len(), 4);
    assert_eq!(s.core.counters().retried, 3);
}

#[test]
fn success_cancel_and_file_deletion_clear_a_failure() {
    for how in ["success", "cancel while queued", "cancel", "operator", "file gone", "forgotten"] {
        let mut s = Session::with_mover(retrying(1));
        fail(&mut s, archive(1, ""), EIO);
        s.pass(60);
        let again = item(Action::Archive, 1, 7, "");
        match how {
            "file gone" => drop(answer(&mut s, key(1), 2)),
            "forgotten" => {
                answer(&mut s, key(1), 22);
                assert_eq!(s.core.dead_letters()[0].refused, Some(22));
                let select = Select { fids: vec![fid(1)], ..Select::default() };
                assert_eq!(s.order(OperatorCommand::Forget { select }).0, OperatorReply::Letters(1));
            }
            _ => {
                answer(&mut s, key(1), 0);
                s.lustre(vec![again]);
                match how {
                    "success" => {
                        assert_eq!(s.work(1, ANY), [7]);
                        s.done(1, 7, 1, 0);
                    }
                    "cancel" => {
                        assert_eq!(s.work(1, ANY), [7]);
                        s.lustre(vec![item(Action::Cancel, 1, 7, "")]);
                        assert_eq!(s.work(1, ANY), [7]);
                        s.done(1, 7, 1, 125);
                    }
                    "operator" => drop(s.cancel(Select::default(), false)),
                    _ => drop(s.lustre(vec![item(Action::Cancel, 1, 7, "")])),
                }
            }
        }
        // Ignore the records of pending completions.
        let left: Vec<_> = notes(&s).into_keys().filter(|name| !name.starts_with("owed/")).collect();
        assert_eq!(left, [""; 0], "{how}");
        assert!(s.core.dead_letters().is_empty(), "{how}");
        assert_eq!(resubmitted_cookies(&s.pass(10_000)), [0; 0], "{how}");
    }
}

/// Failures are tracked separately for each action and archive id.
/// Lets one round of checks pass, answers each query with `errno`, and returns the number of queries.
pub(super) fn answer_deletion_checks(s: &mut Session, errno: i32) -> usize {
    let queries: Vec<_> =
        calls(&s.pass(120)).filter(|call| matches!(call, LustreCall::State { .. })).cloned().collect();
    for query in &queries {
        s.mdt_reply(query.answer(errno));
    }
    queries.len()
}

#[test]
fn a_failure_is_forgotten_when_its_file_is_deleted() {
    const ENOENT: i32 = 2;
    const ESTALE: i32 = 116;
    // Columns: the mover's errno, the errno of the query for the file, and the failures that remain.
    for (failed_with, queried, kept) in [(EIO, ENOENT, 0), (EIO, EIO, 1), (ESTALE, ENOENT, 0)] {
        let mut s = Session::with_mover(asking());
        fail(&mut s, archive(1, ""), failed_with);
        let mut restarted = Session::with_records(asking(), records(&s));

        for session in [&mut s, &mut restarted] {
            answer_deletion_checks(session, queried);
            assert_eq!(session.core.dead_letters().len(), kept, "{failed_with} {queried}");
        }
        assert_eq!(notes(&s).len(), kept);
    }
}

#[test]
fn the_files_of_many_failures_are_checked_in_turn() {
    let mut s = Session::with_mover(asking());
    for cookie in 1..=300 {
        fail(&mut s, archive(cookie, ""), 16);
    }
    assert_eq!([EIO, 2, 2, 2].map(|errno| answer_deletion_checks(&mut s, errno)), [256, 44, 256, 0]);
    assert!(s.core.dead_letters().is_empty());
}

#[test]
fn each_action_has_attempts_of_its_own() {
    let mut s = Session::with_mover(retrying(0));
    fail(&mut s, item(Action::Archive, 1, 1, ""), EIO);
    fail(&mut s, item(Action::Restore, 1, 2, ""), EIO);
    fail(&mut s, ActionItem { archive_id: 2, ..item(Action::Archive, 1, 3, "") }, EIO);
    fail(&mut s, item(Action::Archive, 1, 4, ""), EIO);
    let failures: Vec<_> =
        s.core.dead_letters().iter().map(|letter| (letter.key.cookie, letter.failures)).collect();
    assert_eq!(failures, [(4, 2), (2, 1), (3, 1)]);
    let ended = s.core.history(&HistoryQuery { failed: true, most: 1, ..HistoryQuery::default() });
    assert_eq!((ended[0].key.cookie, ended[0].status, ended[0].failed_before), (4, EIO, 2));
}

#[test]
fn a_resubmission_is_repeated_while_the_mdt_is_unavailable() {
    let mut s = Session::with_mover(retrying(1));
    fail(&mut s, restore(1, ""), EIO);
    assert_eq!(resubmitted_cookies(&s.pass(60)), [1]);
    for errno in [11, 107, 110] {
        answer(&mut s, key(1), errno);
        assert_eq!(resubmitted_cookies(&s.pass(59)), [0; 0], "{errno}");
        assert_eq!(resubmitted_cookies(&s.pass(1)), [1], "{errno}");
    }
    answer(&mut s, key(1), 0);
    assert_eq!(s.core.counters().retried, 1);
}

#[test]
fn an_operator_can_retry_and_forget_failed_requests() {
    let mut s = Session::with_mover(retrying(0));
    for oid in 1..=100 {
        fail(&mut s, archive(oid, if oid <= 90 { "tag=a" } else { "tag=b" }), EIO);
    }
    let select = Select { hint: Some("tag=a".into()), ..Select::default() };
    let (reply, effects) = s.order(OperatorCommand::Retry { select });
    assert_eq!(reply, OperatorReply::Letters(90));
    let first = resubmitted_cookies(&effects);
    assert_eq!(first, (1..=64).collect::<Vec<_>>(), "at most 64 resubmissions may be in progress");
    let mut next = Vec::new();
    for oid in 1..=64 {
        answer(&mut s, key(oid), 0);
        next.extend(resubmitted_cookies(&s.pass_ms(1)));
    }
    assert_eq!(next, (65..=90).collect::<Vec<_>>());
    for oid in 65..=90 {
        answer(&mut s, key(oid), 0);
    }
    assert_eq!(s.core.dead_letters().len(), 10);
    let select = Select { mover: Some("m0".into()), ..Select::default() };
    assert_eq!(s.order(OperatorCommand::Forget { select }).0, OperatorReply::Letters(10));
    assert_eq!(s.core.dead_letters().len(), 0);
}

/// A user has already repeated the request, so no resubmission is needed.
#[test]
fn a_request_that_a_user_repeated_is_not_resubmitted() {
    let mut s = Session::with_mover(retrying(1));
    fail(&mut s, archive(1, ""), EIO);
    s.lustre(vec![item(Action::Archive, 1, 9, "")]);
    assert_eq!(resubmitted_cookies(&s.pass(1000)), [0; 0]);
    assert!(s.core.dead_letters().is_empty());
}

#[test]
fn failed_requests_survive_a_restart() {
    let mut s = Session::with_mover(retrying(2));
    fail(&mut s, archive(1, "tag=a"), EIO);
    s.pass(30);
    let odd = ActionItem {
        dfid: fid(20),
        extent_offset: 5,
        extent_length: 10,
        gid: 7,
        data: (*b"\xff\0").into(),
        extra: "\"hai_x\":1".into(),
        ..archive(2, "")
    };
    s.runs(odd.clone());
    s.done(1, 2, 20, EIO);
    let before = s.core.dead_letters();
    let stored = records(&s);
    let mut next = Session::new(retrying(2));
    next.now = s.now;
    next.event(Event::RecoveredNotes(stored.clone()));
    let after = next.core.dead_letters();
    assert_eq!(after.len(), 2);
    for letter in &before {
        let same = after.iter().find(|other| other.key == letter.key).unwrap();
        assert_eq!((same.failures, same.retry, &same.attempts), (1, letter.retry, &letter.attempts));
    }
    assert_eq!(resubmitted_cookies(&next.pass(30)), [1]);
    let item = requested(&next.pass(30)).remove(0);
    assert_eq!(
        item,
        ActionItem { timestamp: item.timestamp, ..odd },
        "the resubmission must keep all fields of the request"
    );
    // An unreadable record is ignored and stays in the store.
    for value in ["", "{}", "rubbish", "{\"version\":2}"] {
        let odd = Session::with_records(retrying(2), vec![(stored[0].0.clone(), value.into())]);
        assert!(odd.core.dead_letters().is_empty() && odd.store.is_empty());
    }
    let other = Session::with_records(retrying(2), vec![("letter/other".into(), stored[0].1.clone())]);
    assert!(other.core.dead_letters().is_empty());
}

#[test]
fn the_list_is_bounded() {
    let mut s = Session::with_mover(HsmConfig { dead_letters: 3, ..config() });
    for oid in 1..=5 {
        fail(&mut s, archive(oid, ""), EIO);
    }
    let kept: Vec<_> = s.core.dead_letters().iter().map(|letter| letter.key.cookie).collect();
    assert_eq!((kept, notes(&s).len()), (vec![3, 4, 5], 3));
    assert_eq!(s.core.counters().letters_dropped, 2);
    let mut none = Session::with_mover(HsmConfig { dead_letters: 0, ..config() });
    fail(&mut none, archive(1, ""), EIO);
    assert!(none.core.dead_letters().is_empty() && notes(&none).is_empty());
}

/// Resubmitting a request with truncated data would create a different request.
#[test]
fn a_request_with_truncated_data_is_not_retried() {
    let mut s = Session::with_mover(retrying(3));
    fail(&mut s, truncated(archive(1, "tag=a")), EIO);
    assert_eq!(resubmitted_cookies(&s.pass(100_000)), [0; 0]);
    assert_eq!(s.core.dead_letters().len(), 1);
}

#[test]
fn the_history_records_completed_requests() {
    let mut s = Session::with_mover(HsmConfig { history_size: 4, ..config() });
    s.lustre(vec![archive(1, "tag=a"), restore(2, ""), archive(3, ""), archive(4, ""), archive(5, "")]);
    s.pass(10);
    assert_eq!(s.work(1, ANY), [2, 1, 3, 4, 5]);
    s.pass(5);
    s.done(1, 2, 2, 0);
    s.done(1, 1, 1, EIO);
    s.done(1, 3, 3, 0);
    s.done(1, 4, 4, 2);
    s.lustre(vec![archive(6, ""), cancel(6)]);
    let find = |query: HistoryQuery| -> Vec<_> {
        s.core.history(&query).iter().map(|ended| (ended.key.cookie, ended.outcome, ended.status)).collect()
    };
    let query = HistoryQuery::default;
    assert_eq!(
        find(query()),
        [(6, Outcome::Cancelled, 125), (4, Outcome::Done, 2), (3, Outcome::Done, 0), (1, Outcome::Done, EIO)],
        "request 2 must have been evicted"
    );
    assert_eq!(find(HistoryQuery { fid: Some(fid(3)), ..query() }), [(3, Outcome::Done, 0)]);
    assert_eq!(find(HistoryQuery { status: Some(EIO), ..query() }), [(1, Outcome::Done, EIO)]);
    assert_eq!(find(HistoryQuery { mover: Some("m0".into()), failed: true, ..query() }).len(), 2);
    assert_eq!(find(HistoryQuery { most: 2, ..query() }).len(), 2);
    let ended = &s.core.history(&HistoryQuery { fid: Some(fid(1)), ..query() })[0];
    let seconds = |from: Wall, to: Wall| (to.0 - from.0) / SECOND as i64;
    assert_eq!(seconds(ended.queued, ended.sent.unwrap()), 10);
    assert_eq!(seconds(ended.sent.unwrap(), ended.ended), 5);
    assert_eq!((&*ended.data, ended.mover.as_deref()), (&b"tag=a"[..], Some("m0")));
    let flows = s.core.flows();
    let archives = &flows.iter().find(|(action, _, _)| *action == Action::Archive).unwrap().2;
    assert_eq!((archives.done, archives.failed, archives.cancelled), (1, 2, 1));
    assert_eq!((archives.waiting, archives.running), (0, 1));
    assert_eq!(
        (archives.waited.total(), archives.waited.counts[4]),
        (3, 3),
        "all waiting times must be in the 15 s bucket"
    );
    assert_eq!(s.core.errors(), [(2, 1), (EIO, 1)]);
    let top = s.walk(10).0.top;
    assert_eq!(top.movers.len(), 1);
    assert_eq!((top.movers[0].1.running, top.movers[0].1.done, top.movers[0].1.failed), (1, 2, 2));
    assert!((top.classes[0].2.rate - 1.0 / 60.0).abs() < 1e-9);
}

/// A request without an eligible mover is failed at the MDT, but an operator can retry it.
#[test]
fn a_request_without_an_eligible_mover_can_be_retried() {
    let timeout = Duration::from_secs(3600);
    let request_timeout = Duration::from_secs(100_000);
    let of = HsmConfig { stranded_timeout: timeout, request_timeout, retry_limit: 5, ..config() };
    let mut s = Session::new(of);
    s.mover_for(1, "m0", &[2]);
    s.lustre(vec![archive(1, "tag=a")]);
    let ends = completions(&s.pass(3 * 3600));
    assert_eq!(ends.len(), 1);
    let letters = s.core.dead_letters();
    assert_eq!((letters.len(), &*letters[0].mover, letters[0].retry), (1, "", None));
    let ended = s.core.history(&HistoryQuery::default());
    assert_eq!((ended[0].outcome, ended[0].status), (Outcome::Dropped, 110));
    let (reply, effects) = s.order(OperatorCommand::Retry { select: Select::default() });
    assert_eq!((reply, resubmitted_cookies(&effects)), (OperatorReply::Letters(1), vec![1]));
}

/// The list is read in parts, and its counts need no scan.
#[test]
fn failed_requests_are_listed_in_parts_and_counted() {
    let mut s = Session::with_mover(retrying(0));
    let count = 600;
    s.event_unchecked(Event::Lustre { items: (1..=count).map(|oid| archive(oid, "")).collect() });
    let mut failed = 0;
    while failed < count {
        let work = s.event_unchecked(Event::Message { conn: ConnId(1), message: Message::Recv(ANY) });
        for cookie in cookies(&work, 1) {
            failed += 1;
            let done = Done { cookie, dfid: fid(cookie as u32), status: EIO };
            s.event_unchecked(Event::Message { conn: ConnId(1), message: Message::Done(done) });
        }
    }
    let (part, next) = s.core.letters_part(0, &Select::default(), false);
    assert!(part.len() < count as usize && next.is_some(), "{}", part.len());
    assert_eq!((s.core.dead_letters().len(), s.core.letter_counts()), (600, (600, 600)));
    let errors = &s.walk(0).0.movers[0].errors;
    assert_eq!(*errors, [(EIO, 600)]);
    // Retry one request, and let the MDT accept the resubmission.
    let select = Select { fids: vec![fid(7)], ..Select::default() };
    s.order(OperatorCommand::Retry { select: select.clone() });
    assert_eq!(s.core.letter_counts(), (599, 600));
    answer(&mut s, key(7), 0);
    assert_eq!(s.core.letter_counts(), (599, 599));
    assert!(s.core.letters_part(0, &select, false).0.is_empty());
    let (tried, _) = s.core.letters_part(0, &select, true);
    assert!(tried.len() == 1 && tried[0].trying, "{tried:?}");
    s.order(OperatorCommand::Forget { select: Select::default() });
    assert_eq!(s.core.letter_counts(), (0, 0));
}

/// A mover's bytes are counted for requests with a known size. `count_bytes` makes the coordinator look up
/// the sizes.
#[test]
fn bytes_are_counted_where_they_are_known() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![ActionItem { extent_length: 1000, ..archive(1, "") }, archive(2, "")]);
    s.work(1, ANY);
    s.done(1, 1, 1, 0);
    s.done(1, 2, 2, 0);
    assert_eq!(s.walk(0).0.movers[0].bytes, [(Action::Archive, 1, 1000)]);
    let mut s = Session::with_mover(HsmConfig { count_bytes: true, ..config() });
    let effects = s.lustre(vec![restore(1, ""), restore(2, ""), remove(3, "")]);
    let file = Attributes { size: 7, ..Attributes::default() };
    s.event(Event::LookedUp(looked_up(&effects).into_iter().map(|key| (key, Some(file.clone()))).collect()));
    s.work(1, ANY);
    s.done(1, 1, 1, 0);
    s.done(1, 2, 2, EIO);
    s.done(1, 3, 3, 0);
    let seen = s.walk(0).0.movers.remove(0);
    assert_eq!((seen.bytes, seen.errors), (vec![(Action::Restore, 1, 7)], vec![(EIO, 1)]));
}
