//! Holds on dispatch.

use super::*;

fn hold(s: &mut Session, name: &str, seconds: Option<u64>) -> Vec<Effect> {
    let duration = seconds.map(Duration::from_secs);
    s.run_order(OperatorCommand::Hold { name: name.into(), reason: "test".into(), duration })
}

fn end(s: &mut Session, name: &str) -> Vec<Effect> {
    s.run_order(OperatorCommand::EndHold { name: name.into() })
}

/// Starts a coordinator with these store records, a waiting mover and one request.
fn restarted(records: Vec<(String, String)>) -> Session {
    let mut s = Session::with_records(config(), records);
    s.mover(1, "m0");
    s.lustre(vec![archive(1, "")]);
    s
}

#[test]
fn dispatch_resumes_when_the_last_hold_ends() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    hold(&mut s, "a", None);
    hold(&mut s, "b", Some(30));
    s.lustre(vec![archive(2, "")]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!((s.why(2), s.core.drain().running), (vec!["locked"], 1));
    s.done(1, 1, 1, 0);
    assert_eq!(s.core.drain().running, 0);
    assert_eq!(cookies(&end(&mut s, "b"), 1), [0; 0]);
    assert_eq!(cookies(&end(&mut s, "a"), 1), [2]);
    assert!(notes(&s).is_empty());
}

#[test]
fn a_hold_expires_unless_it_is_renewed() {
    let mut s = Session::with_mover(config());
    hold(&mut s, "a", Some(30));
    s.lustre(vec![archive(1, "")]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    s.pass(20);
    hold(&mut s, "a", Some(30));
    assert_eq!(cookies(&s.pass(29), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(2), 1), [1]);
    assert!(notes(&s).is_empty());
}

#[test]
fn the_end_of_a_hold_keeps_the_operators_lock_but_unlocking_ends_all_holds() {
    let mut s = Session::with_mover(config());
    hold(&mut s, "a", None);
    hold(&mut s, "b", Some(1));
    s.lock(1, Lock::Locked);
    s.lustre(vec![archive(1, "")]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(cookies(&[end(&mut s, "a"), s.pass(2)].concat(), 1), [0; 0]);
    assert_eq!(notes(&s).keys().collect::<Vec<_>>(), ["locked"]);
    hold(&mut s, "a", None);
    assert_eq!(cookies(&s.lock(1, Lock::Unlocked), 1), [1]);
    assert!(notes(&s).is_empty());
}

#[test]
fn a_hold_survives_a_restart() {
    let mut s = Session::new(config());
    hold(&mut s, "a", Some(30));
    let mut s = restarted(records(&s));
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(cookies(&s.pass(29), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(2), 1), [1]);
}

#[test]
fn a_drain_counts_recovered_requests_that_a_mover_may_be_running() {
    let mut s = Session::new(HsmConfig { settle: Duration::from_secs(12), ..config() });
    s.recover(vec![(archive(1, ""), None)], true);
    hold(&mut s, "a", None);
    assert_eq!(s.core.drain().running, 1);
    s.pass(60);
    assert_eq!(s.core.drain().running, 0);
}

/// The sample has the columns name, value, and the seconds for which the hold lasts after the restart.
#[test]
fn stored_holds_last_no_longer_than_requested() {
    for line in include_str!("../../../../tests/data/formats/hsm-holds-1.txt").lines() {
        let [name, value, seconds] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let mut s = restarted(vec![(name.into(), value.into())]);
        let mut dispatched = !s.work(1, ANY).is_empty();
        let lasted = (0..100).find(|_| {
            let is_over = dispatched;
            dispatched = !cookies(&s.pass(1), 1).is_empty();
            is_over
        });
        assert_eq!(lasted, seconds.parse().ok(), "{line}");
    }
}

#[test]
fn the_number_of_holds_is_limited() {
    let mut s = Session::new(config());
    (0..64).for_each(|number| drop(hold(&mut s, &number.to_string(), None)));
    let another = OperatorCommand::Hold { name: "x".into(), reason: String::new(), duration: None };
    assert!(matches!(s.order(another).0, OperatorReply::Refused(_)));
    hold(&mut s, "0", Some(1));
}
