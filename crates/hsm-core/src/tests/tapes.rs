//! Tape scheduling, verified by the requests that each mover receives and their order.

use super::*;
use crate::config::{HostRule, Locating, ShareBy, TapeRules};
use crate::{LocateRequest, Located, Location};

/// Returns rules with no collecting time and one tape per mover.
fn rules() -> TapeRules {
    TapeRules { wait: Duration::ZERO, wait_most: 1000, max: Duration::from_secs(100), per_mover: 1 }
}

fn locating(locating: Locating) -> HsmConfig {
    HsmConfig { locating: Some(locating), ..config() }
}

fn with_rules(tapes: TapeRules) -> HsmConfig {
    locating(Locating { tapes, ..Locating::default() })
}

fn sought(effects: &[Effect]) -> Vec<LocateRequest> {
    let sought = |effect: &Effect| match effect {
        Effect::Locate(sought) => Some(sought.clone()),
        _ => None,
    };
    effects.iter().filter_map(sought).flatten().collect()
}

fn on(tape: &str, position: u64) -> Located {
    Located::At(Location { tape: Some(tape.into()), host: None, position: Some(position) })
}

fn at_host(host: &str) -> Located {
    Located::At(Location { host: Some(host.into()), ..Location::default() })
}

/// Delivers restores of these files in this order, and locates them on `tape` with each object id as the
/// position.
fn restores(s: &mut Session, tape: &str, oids: &[u32]) -> Vec<Effect> {
    let effects = s.lustre(oids.iter().map(|&oid| restore(oid, "")).collect());
    assert_eq!(sought(&effects).len(), oids.len());
    s.event(Event::Located(oids.iter().map(|&oid| (key(oid), on(tape, oid.into()))).collect()))
}

fn finish(s: &mut Session, conn: u64, cookies: &[u64]) {
    for &cookie in cookies {
        s.done(conn, cookie, cookie as u32, 0);
    }
}

/// Lets the first mover request work `times` times and complete everything that it receives.
fn one_by_one(s: &mut Session, times: usize, recv: Recv) -> Vec<u64> {
    let mut given = Vec::new();
    for _ in 0..times {
        let next = s.work(1, recv);
        finish(s, 1, &next);
        given.extend(next);
    }
    given
}

#[test]
fn a_restore_is_not_dispatched_before_it_is_located() {
    let mut s = Session::with_mover(with_rules(rules()));
    let asked = sought(&s.lustre(vec![restore(1, "x"), archive(2, "")]));
    let want = LocateRequest {
        key: key(1),
        action: Action::Restore,
        archive_id: 1,
        focus: Some("m0".into()),
        data: (*b"x").into(),
    };
    assert_eq!(asked, [want], "archives are not located");
    assert_eq!(s.work(1, ANY), [2]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    let effects = s.event(Event::Located(vec![(key(1), on("A", 1))]));
    assert_eq!(cookies(&effects, 1), [1], "the waiting mover must get the located request");
}

#[test]
fn a_locator_that_fails_or_is_silent_costs_a_bounded_time() {
    for (answer, seconds) in
        [(Some(Located::Failed), 0), (Some(Located::At(Location::default())), 0), (None, 60)]
    {
        let mut s = Session::with_mover(with_rules(rules()));
        s.lustre(vec![restore(1, "")]);
        assert_eq!(s.work(1, ANY), [0; 0]);
        let mut effects = Vec::new();
        if let Some(answer) = answer {
            effects.extend(s.event(Event::Located(vec![(key(1), answer)])));
        } else {
            effects.extend(s.pass(seconds - 1));
            assert_eq!(cookies(&effects, 1), [0; 0]);
            effects.extend(s.pass(2));
        }
        assert_eq!(cookies(&effects, 1), [1]);
        // A late result has no effect.
        s.event(Event::Located(vec![(key(1), on("A", 1))]));
    }
}

/// Like the C coordinatool 0.4 with phobos: the locator is queried again after the grace period, and the
/// request is not dispatched in the meantime.
#[test]
fn with_retry_a_failed_locator_query_is_repeated() {
    let rule = Locating { retry: true, tapes: rules(), ..Locating::default() };
    let mut s = Session::with_mover(HsmConfig { client_grace: Duration::from_secs(30), ..locating(rule) });
    s.lustre(vec![restore(1, "")]);
    s.event(Event::Located(vec![(key(1), Located::Failed)]));
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(sought(&s.pass(29)), []);
    assert_eq!(sought(&s.pass(2)).len(), 1);
    s.pass(3600);
    let effects = s.event(Event::Located(vec![(key(1), Located::At(Location::default()))]));
    assert_eq!(cookies(&effects, 1), [1]);
}

#[test]
fn one_tape_is_with_one_mover_and_read_in_order() {
    let mut s = Session::with_two_movers(with_rules(rules()));
    restores(&mut s, "A", &[5, 3, 9, 1]);
    assert_eq!(s.work(1, limits(0, 2, 0)), [1, 3], "requests must be dispatched in tape order");
    assert_eq!(s.work(2, ANY), [0; 0], "the first mover holds the tape");
    finish(&mut s, 1, &[1]);
    assert_eq!(s.work(1, limits(0, 2, 0)), [5]);
    // A request before the current position is read in the next pass.
    restores(&mut s, "A", &[2, 7]);
    finish(&mut s, 1, &[3, 5]);
    assert_eq!(one_by_one(&mut s, 3, limits(0, 1, 0)), [7, 9, 2]);
    // The tape has no requests left, so the other mover may take it next.
    let effects = restores(&mut s, "A", &[11]);
    assert_eq!(cookies(&effects, 2), [11]);
}

#[test]
fn different_tapes_go_to_different_movers() {
    let mut s = Session::with_two_movers(with_rules(rules()));
    s.lustre((1..=9).map(|oid| restore(oid, "")).collect());
    let tape = |oid: u32| ["A", "B", "C"][oid as usize % 3];
    s.event(Event::Located((1..=9).map(|oid| (key(oid), on(tape(oid), oid.into()))).collect()));
    let first = s.work(1, ANY);
    let second = s.work(2, ANY);
    for given in [&first, &second] {
        assert_eq!(given.len(), 3, "a mover must get all requests of one tape: {given:?}");
        assert!(given.iter().all(|cookie| cookie % 3 == given[0] % 3), "{given:?}");
    }
    assert_ne!(first[0] % 3, second[0] % 3);
    assert_eq!(s.work(1, ANY), [0; 0], "a mover may hold only one tape");
    // The third tape goes to the first mover that finishes its own.
    finish(&mut s, 2, &second);
    let effects = s.recv(2, ANY);
    assert_eq!(cookies(&effects, 2).len(), 3);
}

#[test]
fn a_tape_gathers_requests_before_it_is_mounted() {
    let gather = TapeRules { wait: Duration::from_secs(20), wait_most: 4, ..rules() };
    let mut s = Session::with_mover(with_rules(gather));
    s.work(1, ANY);
    restores(&mut s, "A", &[8]);
    s.pass(10);
    assert_eq!(cookies(&restores(&mut s, "A", &[4]), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(9), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(2), 1), [4, 8]);
    // An idle tape stays mounted for `tape_wait_ms`, so that further requests need no new mount. Afterwards
    // any mover may take it.
    finish(&mut s, 1, &[4, 8]);
    s.mover(2, "m1");
    s.work(2, ANY);
    s.work(1, ANY);
    s.pass(10);
    assert_eq!(cookies(&restores(&mut s, "A", &[20]), 1), [20]);
    finish(&mut s, 1, &[20]);
    s.pass(30);
    // A tape with enough requests is mounted immediately.
    let effects = restores(&mut s, "B", &[31, 32, 33, 34]);
    assert_eq!(cookies(&effects, 2), [31, 32, 33, 34]);
}

/// A busy tape does not keep another tape waiting for longer than `tape_max_ms`.
#[test]
fn no_tape_starves_others() {
    let mut s = Session::with_mover(with_rules(rules()));
    restores(&mut s, "A", &(1..=200).collect::<Vec<_>>());
    restores(&mut s, "B", &[1001, 1002]);
    let mut given = Vec::new();
    for _ in 0..60 {
        let next = s.work(1, limits(0, 1, 0));
        s.pass(3);
        finish(&mut s, 1, &next);
        given.extend(next);
    }
    let first = given.iter().position(|&cookie| cookie > 1000).expect("tape B must be read");
    assert!(
        (30..=36).contains(&first),
        "tape B must start after 100 s, but started after {first} requests of 3 s each"
    );
    assert_eq!(&given[first..first + 2], [1001, 1002]);
    assert!(
        given[first + 2..].is_sorted() && given[first + 2] < 1000,
        "tape A must then continue at its previous position"
    );
}

/// A tape is not unmounted after its maximum time if no other tape is waiting.
#[test]
fn a_tape_stays_while_no_other_waits() {
    let mut s = Session::with_two_movers(with_rules(rules()));
    s.work(2, ANY);
    restores(&mut s, "A", &(1..=100).collect::<Vec<_>>());
    let mut of = [0, 0];
    finish(&mut s, 2, &[]);
    for _ in 0..20 {
        for conn in [1, 2] {
            let next = s.work(conn, limits(0, 1, 0));
            of[conn as usize - 1] += next.len();
            s.pass(30);
            finish(&mut s, conn, &next);
        }
    }
    assert!(of.contains(&0), "one mover must get all requests: {of:?}");
}

#[test]
fn a_mover_may_have_several_tapes() {
    let mut s = Session::with_mover(with_rules(TapeRules { per_mover: 2, ..rules() }));
    for (tape, oid) in [("A", 1), ("B", 2), ("C", 3)] {
        restores(&mut s, tape, &[oid]);
    }
    assert_eq!(s.work(1, ANY), [1, 2], "the mover must get two of the three tapes");
}

/// The tape and the running requests of a lost mover go to another mover.
#[test]
fn a_tape_of_a_mover_that_is_gone_goes_to_another() {
    let mut s =
        Session::with_mover(HsmConfig { client_grace: Duration::from_secs(30), ..with_rules(rules()) });
    restores(&mut s, "A", &[1, 2, 3]);
    assert_eq!(s.work(1, limits(0, 1, 0)), [1]);
    s.mover(2, "m1");
    assert_eq!(s.work(2, ANY), [0; 0]);
    s.disconnect(1);
    assert_eq!(cookies(&s.pass(29), 2), [0; 0], "the tape stays assigned during the grace period");
    let effects = s.pass(2);
    assert_eq!(cookies(&effects, 2), [2, 3]);
    // The request that the lost mover was running is located again.
    assert_eq!(sought(&effects).len(), 1);
    s.event(Event::Located(vec![(key(1), on("A", 1))]));
    assert_eq!(s.work(2, ANY), [1]);
}

#[test]
fn hosts_are_ignored_preferred_or_strict() {
    for (host, rule, want) in [
        ("m0", HostRule::Ignore, [vec![], vec![1]]),
        ("m0", HostRule::Soft, [vec![1], vec![]]),
        ("m9", HostRule::Soft, [vec![], vec![1]]),
        ("m0", HostRule::Strict, [vec![1], vec![]]),
        ("m9", HostRule::Strict, [vec![], vec![]]),
    ] {
        let mut s = Session::with_two_movers(locating(Locating {
            host: rule,
            tapes: rules(),
            ..Locating::default()
        }));
        s.lustre(vec![restore(1, "")]);
        s.event(Event::Located(vec![(key(1), at_host(host))]));
        let second = s.work(2, ANY);
        assert_eq!([s.work(1, ANY), second], want, "{host} {rule:?}");
    }
}

/// Like the C coordinatool 0.4 with phobos: a request waits for its absent host, and is located again after
/// the grace period.
#[test]
fn a_request_for_an_absent_strict_host_is_located_again() {
    let rule = Locating { host: HostRule::Strict, tapes: rules(), ..Locating::default() };
    let mut s = Session::with_mover(HsmConfig { client_grace: Duration::from_secs(30), ..locating(rule) });
    s.lustre(vec![restore(1, "")]);
    s.event(Event::Located(vec![(key(1), at_host("m9"))]));
    assert_eq!(s.work(1, ANY), [0; 0]);
    let clients = s.clients(1);
    assert!(clients.iter().any(|client| client["client_id"] == "m9" && client["status"] == "disconnected"));
    let again = sought(&s.pass(31));
    assert_eq!(again.len(), 1);
    let effects = s.event(Event::Located(vec![(key(1), at_host("m0"))]));
    assert_eq!(cookies(&effects, 1), [1]);
}

#[test]
fn removes_are_located_where_configured() {
    for removes in [false, true] {
        let mut s = Session::new(locating(Locating { removes, tapes: rules(), ..Locating::default() }));
        let effects = s.lustre(vec![remove(1, "")]);
        assert_eq!(sought(&effects).len(), usize::from(removes));
    }
}

/// Fair share does not interrupt a mounted tape, which is read to its end.
#[test]
fn a_mounted_tape_serves_all_shares() {
    let mut s = Session::with_mover(HsmConfig {
        fair_share: Some(ShareBy::Hint("u=".into())),
        ..with_rules(rules())
    });
    s.lustre((1..=20).map(|oid| restore(oid, if oid % 2 == 0 { "u=a" } else { "u=b" })).collect());
    let tape = |oid: u32| if oid <= 10 { "A" } else { "B" };
    s.event(Event::Located((1..=20).map(|oid| (key(oid), on(tape(oid), oid.into()))).collect()));
    let given = one_by_one(&mut s, 20, ONE);
    assert_eq!(
        given,
        (1..=20).collect::<Vec<u64>>(),
        "the tapes must be read one after the other, each in order"
    );
}

#[test]
fn tapes_are_removed_after_their_requests_complete_or_are_cancelled() {
    let mut s = Session::with_mover(with_rules(TapeRules { wait: Duration::from_secs(5), ..rules() }));
    restores(&mut s, "A", &[1, 2]);
    s.lustre(vec![restore(3, "")]);
    for oid in 1..=3 {
        s.lustre(vec![item(Action::Cancel, oid, oid.into(), "")]);
    }
    assert_eq!(s.core.counters().pending, [0; 3]);
    assert_eq!(s.core.counters().tapes, 0);
    for oid in 10..20 {
        restores(&mut s, &format!("T{oid}"), &[oid]);
        s.pass(6);
        let given = s.work(1, ANY);
        finish(&mut s, 1, &given);
        s.pass(6);
    }
    assert_eq!(s.core.counters().tapes, 0);
}

/// A request that is too large for the mover of its tape goes to another mover.
#[test]
fn an_oversized_request_leaves_its_tape() {
    let mut s = Session::with_two_movers(with_rules(rules()));
    let long = "x".repeat(100);
    s.lustre(vec![restore(1, ""), restore(2, &long), restore(3, "")]);
    s.event(Event::Located((1..=3).map(|oid| (key(oid), on("A", oid.into()))).collect()));
    assert_eq!(one_by_one(&mut s, 2, ONE), [1, 3]);
    assert_eq!(s.work(2, ANY), [2]);
}

/// `explain` reports each reason why a tape can delay a request.
#[test]
fn tape_delays_are_explained() {
    let wait = Duration::from_secs(10);
    let mut s = Session::with_two_movers(with_rules(TapeRules { wait, ..rules() }));
    assert_eq!(s.work(1, ONE), [0; 0]);
    assert_eq!(s.work(2, ONE), [0; 0]);
    s.lustre(vec![restore(1, "")]);
    assert_eq!(s.why(1), ["locating"]);
    s.event(Event::Located(vec![(key(1), on("A", 1))]));
    assert_eq!(s.why(1), ["tape_gathers"]);
    restores(&mut s, "A", &[2, 3]);
    let first = s.pass(10);
    let (conn, other) = if cookies(&first, 1).is_empty() { (2, 1) } else { (1, 2) };
    assert_eq!(cookies(&first, conn), [1], "one mover must get the tape");
    assert_eq!(cookies(&first, other), [0; 0]);
    assert_eq!(s.why(2)[..2], ["tape_mounted", "mover_not_asking"]);
    // Once the tape's mover is drained and idle, the other mover may take the tape.
    finish(&mut s, conn, &[1]);
    let drained = if conn == 1 { "m0" } else { "m1" };
    let (_, effects) = s.order(OperatorCommand::Drain { mover: drained.into(), on: true });
    assert_eq!(cookies(&effects, other), [2]);
}

/// Regression test from the simulator: a mover was removed while a request located on it was waiting for its
/// file, and so was in no queue.
#[test]
fn the_host_of_a_held_request_is_not_forgotten() {
    let mut s = Session::with_two_movers(locating(Locating {
        host: HostRule::Strict,
        removes: true,
        ..Locating::default()
    }));
    s.runs(archive(1, ""));
    s.lustre(vec![item(Action::Remove, 1, 9, "")]);
    let second = item(Action::Remove, 1, 9, "").key();
    s.event(Event::Located(vec![(second, at_host("m1"))]));
    s.disconnect(2);
    s.pass(601);
    // This mover would reuse the host id of m1 if that had been freed.
    s.mover(3, "m2");
    s.done(1, 1, 1, 0);
    s.pass(601);
    s.mover(4, "m1");
    let asked = sought(&s.visible);
    assert!(asked.iter().any(|sought| sought.key == second));
    s.event(Event::Located(vec![(second, at_host("m1"))]));
    assert_eq!(s.work(4, ANY), [9]);
}
