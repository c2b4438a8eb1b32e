//! The requests that a coordinator holds after a failover takeover.

use coordinatool_hsm_protocol::failover::{Epoch, Leadership};
use lustreapi_sys::abi::HS_ARCHIVED;

use super::*;

const LEADERSHIP: Leadership = Leadership { epoch: Epoch(7), timeout: Duration::from_secs(3) };

/// Returns a term that has recovered `requests` without assignments, and a store that lists `movers`.
fn take_over(intact: bool, requests: Vec<ActionItem>, movers: &[&str]) -> Session {
    let mut s = Session::new(HsmConfig { settle: Duration::from_secs(12), ..config() });
    s.core.read_store_first();
    s.core.lead(LEADERSHIP, intact);
    s.recover(requests.into_iter().map(|item| (item, None)).collect(), !intact);
    let record = |mover: &&str| (format!("mover/{mover}"), "1".to_owned());
    s.event(Event::RecoveredNotes(movers.iter().map(record).collect()));
    s.event(Event::RecoveryEnded);
    s
}

fn mover_records(s: &Session) -> Vec<(&str, bool)> {
    let notes = s.store.iter().filter_map(|op| match op {
        StoreOp::Note { name, value } => Some((name.strip_prefix("mover/")?, value.is_some())),
        _ => None,
    });
    notes.collect()
}

#[test]
fn an_intact_store_holds_no_restore_or_archive() {
    let mut s = take_over(true, vec![archive(1, ""), restore(2, "")], &["m0", "m1"]);
    let reply = s.join(1, ours("m0", None));
    assert_eq!(ehlo_reply(&reply, 1).unwrap().leadership, Some(LEADERSHIP));
    assert_eq!(s.work(1, ANY).len(), 2);
    let reply = s.mover(2, "m1");
    assert_eq!(ehlo_reply(&reply, 2).unwrap().leadership, None, "a C mover must get the C version's reply");
}

#[test]
fn a_suspect_store_holds_its_requests_until_the_last_listed_mover_has_claimed() {
    let mut s = take_over(false, vec![archive(1, ""), archive(2, "")], &["m0", "m1"]);
    s.join(1, ours("m0", None));
    s.lustre(vec![archive(3, "")]);
    assert_eq!(s.work(1, ANY), [3], "no mover can have a new request");
    assert_eq!(s.work(1, ANY), [0; 0]);
    let effects = s.join(2, ours("m1", Some(vec![archive(1, "")])));
    assert_eq!(cookies(&effects, 1), [2]);
}

#[test]
fn a_listed_mover_that_stays_away_is_waited_for_once() {
    for listed in [&["m0", "gone"][..], &[]] {
        let mut s = take_over(false, vec![archive(1, "")], listed);
        s.join(1, ours("m0", None));
        assert_eq!(s.work(1, ANY), [0; 0]);
        assert_eq!(cookies(&s.pass(11), 1), [0; 0]);
        assert_eq!(cookies(&s.pass(1), 1), [1]);
        assert_eq!(mover_records(&s), [if listed.is_empty() { ("m0", true) } else { ("gone", false) }]);
    }
}

#[test]
fn removes_are_dispatched_only_while_the_election_allows_them() {
    let mut s = take_over(true, vec![remove(1, ""), archive(2, "")], &[]);
    s.join(1, ours("m0", None));
    assert_eq!(s.work(1, ANY), [2]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(1), ["removes_held"]);
    assert_eq!(cookies(&s.event(Event::AllowRemoves(true)), 1), [1]);
    s.event(Event::AllowRemoves(false));
    s.lustre(vec![remove(3, "")]);
    assert_eq!(s.work(1, ANY), [0; 0]);
}

/// Returns a term that queries the MDTs, and whose store has no requests and these records.
fn take_over_empty(config: HsmConfig, intact: bool, records: Vec<(String, String)>) -> Session {
    let mut s = Session::new(HsmConfig { settle: Duration::from_secs(12), ..config });
    s.core.read_store_first();
    s.core.lead(LEADERSHIP, intact);
    s.event(Event::RecoveredNotes(records));
    s.event(Event::RecoveryEnded);
    s
}

#[test]
fn a_remove_is_checked_again_after_its_hold() {
    let mut s = take_over_empty(asking(), true, Vec::new());
    s.join(1, ours("m0", None));
    s.lustre(vec![remove(1, ""), archive(2, "")]);
    assert_eq!(questions(&s.recv(1, ANY)), [("alive", 1), ("state", 1)], "the remove is checked in advance");
    s.alive(1, 0);
    s.state(1, HS_ARCHIVED);
    s.recv(1, ANY);
    s.pass(1);
    let effects = s.event(Event::AllowRemoves(true));
    assert_eq!((cookies(&effects, 1), questions(&effects)), (vec![], vec![("alive", 1), ("state", 1)]));
    s.alive(1, 0);
    assert_eq!(cookies(&s.state(1, HS_ARCHIVED), 1), [1]);
}

#[test]
fn an_unknown_remove_is_resubmitted_only_if_the_mdt_still_logs_it() {
    // Columns: the file's action in the MDT's log, whether the remove is resubmitted, and whether it is kept.
    for (logged, is_resubmitted, is_kept) in [
        (Ok(Some(Action::Remove)), true, true),
        (Err(ENOENT), true, true),
        (Ok(None), false, false),
        (Ok(Some(Action::Archive)), false, false),
        (Err(EAGAIN), false, true),
    ] {
        let mut s = take_over_empty(with_keepalives(), true, Vec::new());
        s.lustre(vec![remove(1, "")]);
        assert_eq!(requested(&s.forget_with(1, Ok(HS_ARCHIVED))), []);
        s.mdt_reply(LustreAnswer::Logged { key: key(1), number: u64::MAX, logged });
        let resubmitted = requested(&s.pass_ms(1));
        assert_eq!((resubmitted.len() == 1, s.waiting() == 1), (is_resubmitted, is_kept), "{logged:?}");
    }
}

#[test]
fn an_empty_store_holds_adopted_requests_after_lost_writes() {
    // The first term after redis lost data was either this term or its predecessor.
    for (intact, records) in [(false, vec![]), (true, vec![("settling".to_owned(), "1".to_owned())])] {
        let mut s = take_over_empty(asking(), intact, records);
        s.join(1, ours("m0", None));
        s.connect(2);
        s.queue(2, vec![restore(1, "")]);
        assert_eq!(questions(&s.recv(1, ANY)), [], "a held request is not checked for dispatch");
        assert_eq!(questions(&s.pass(12)), [("alive", 1)]);
    }
}
