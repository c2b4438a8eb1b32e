//! Recovery of requests from the store.

use super::*;

fn stored(oid: u32, data: &str, second: i64) -> ActionItem {
    ActionItem { timestamp: 1_795_217_000_000_000_000 + second * 1_000_000_000, ..archive(oid, data) }
}

/// In the C coordinatool, SIGTERM loses the assignments, so running requests go to another mover before their
/// own has reconnected.
#[test]
fn movers_have_their_grace_to_come_back() {
    let mut s = Session::new(HsmConfig { client_grace: Duration::from_secs(10), ..config() });
    s.recover(
        vec![(stored(1, "", 1), Some("m0")), (stored(2, "", 2), None), (stored(3, "", 3), Some("m1"))],
        true,
    );
    assert_eq!(s.store, [], "recovery must not write to the store");
    s.mover(5, "other");
    assert_eq!(s.work(5, ANY), [2]);
    assert_eq!(s.work(5, ANY), [0; 0]);
    s.pass(9);
    s.mover_with(6, "m0", vec![archive(1, "")]);
    assert_eq!(cookies(&s.pass(1), 5), [3]);
    s.done(6, 1, 1, 0);
    assert_eq!(s.core.counters().done[2], 1);
    let ops = [StoreOp::Unassign { key: key(3) }, StoreOp::Remove { key: key(1) }];
    assert!(ops.iter().all(|op| s.store.contains(op)));
}

/// In the C coordinatool, the order of requests is lost in a restart.
#[test]
fn order_survives() {
    let mut s = Session::new(config());
    s.recover(vec![(stored(3, "", 1), None), (stored(1, "", 2), None)], false);
    s.recover(vec![(stored(2, "", 3), None)], false);
    s.lustre(vec![archive(4, "")]);
    s.mover(1, "m0");
    let effects = s.recv(1, ANY);
    let items = &list(&effects, 1).unwrap().items;
    assert_eq!(cookies(&effects, 1), [3, 1, 2, 4]);
    assert!(items.windows(2).all(|pair| pair[0].timestamp < pair[1].timestamp));
}

#[test]
fn suspect_requests_wait_for_claims() {
    let mut s = Session::new(HsmConfig { settle: Duration::from_secs(12), ..config() });
    s.recover((1..=3).map(|oid| (stored(oid, "", oid.into()), None)).collect(), true);
    s.mover(5, "other");
    s.lustre(vec![archive(4, ""), archive(5, "")]);
    assert_eq!(s.work(5, limits(1, 0, 0)), [4]);
    for oid in 1..=3 {
        assert!(s.status(5, 6).contains(&format!("\"hai_cookie\": {oid}, ")));
    }
    s.mover_with(6, "m0", vec![archive(2, "")]);
    assert_eq!(s.work(5, limits(2, 0, 0)), [5]);
    assert_eq!(s.work(5, ANY), [0; 0]);
    s.lock(5, Lock::Locked);
    s.lustre(vec![archive(6, "")]);
    s.pass(12);
    // The recovered requests go before those that arrived later.
    assert_eq!(cookies(&s.lock(5, Lock::Unlocked), 5).first(), Some(&1));
    s.pass(700);
    assert_eq!(s.core.counters().running[2] + s.core.counters().pending[2], 6);
}

/// Regression test from the simulator: a daemon that was stopped right after its start left a store that was
/// no longer marked as suspect.
#[test]
fn a_store_is_suspect_until_movers_could_claim() {
    for (settle, suspect, noted) in [(12, true, true), (12, false, false), (0, true, false)] {
        let mut s = Session::new(HsmConfig { settle: Duration::from_secs(settle), ..config() });
        s.recover(vec![(stored(1, "", 1), Some("m0")), (stored(2, "", 1), None)], suspect);
        assert_eq!(notes(&s).contains_key(coordinatool_hsm_protocol::store_op::SETTLING), noted);
        s.pass(11);
        assert_eq!(notes(&s).contains_key(coordinatool_hsm_protocol::store_op::SETTLING), noted);
        s.pass(2);
        assert_eq!(notes(&s).len(), 0);
    }
    Session::with_records(config(), vec![(coordinatool_hsm_protocol::store_op::SETTLING.into(), "1".into())]);
}

/// A store that lost its latest changes may name a previous mover of a request. If that mover reconnects
/// without the request, the real mover can still claim it.
#[test]
fn the_real_mover_can_claim_a_request_that_a_suspect_store_misassigns() {
    for (suspect, claimed) in [(true, true), (true, false), (false, false)] {
        let mut s = Session::new(HsmConfig { settle: Duration::from_secs(12), ..config() });
        s.recover(vec![(stored(1, "", 1), Some("m0"))], suspect);
        s.mover(1, "m0");
        assert_eq!(
            s.work(1, ANY).is_empty(),
            suspect,
            "the request must be held back only if the store is suspect"
        );
        if claimed {
            s.mover_with(2, "m1", vec![archive(1, "")]);
            s.pass(20);
            assert_eq!(s.core.counters().running[2], 1);
            assert_eq!(error(&s.done(2, 1, 1, 0), 2), None);
            assert_eq!(s.core.counters().done[2], 1);
        } else if suspect {
            assert_eq!(cookies(&s.pass(12), 1), [1]);
        }
    }
}

/// A request that the MDT forgets and then delivers again can still be claimed during the settling time.
#[test]
fn an_investigation_does_not_shorten_the_settling_time() {
    let mut s = Session::with_mover(HsmConfig { settle: Duration::from_secs(12), ..with_lustre() });
    s.recover(vec![(stored(1, "", 1), None)], true);
    s.work(1, ANY);
    s.alive(1, ENOENT);
    assert_eq!(s.core.counters().doubtful, 1);
    // The MDT delivers the request again.
    assert_eq!(cookies(&s.lustre(vec![archive(1, "")]), 1), [0; 0]);
    assert_eq!(s.core.counters().doubtful, 0);
    s.mover_with(2, "m1", vec![archive(1, "")]);
    assert_eq!(cookies(&s.pass(20), 1), [0; 0]);
    assert_eq!(s.core.counters().running[2], 1);
}

#[test]
fn invalid_stored_requests_are_tolerated() {
    let mut s = Session::new(config());
    let cancel = item(Action::Cancel, 9, 9, "");
    s.recover(vec![(stored(1, "", 1), None), (stored(1, "", 1), Some("m0")), (cancel, None)], false);
    let anywhere = ActionItem { archive_id: 0, action: Action::Remove, ..stored(2, "", 2) };
    s.recover(
        vec![(anywhere, Some("")), (ActionItem { timestamp: i64::MAX, ..stored(3, "", 0) }, None)],
        false,
    );
    assert_eq!(s.store, [StoreOp::Remove { key: key(9) }]);
    assert_eq!(s.core.counters().pending, [0, 1, 2]);
    s.lustre(vec![archive(4, ""), archive(5, "")]);
    let times: Vec<i64> = puts(&s).map(|item| item.timestamp).collect();
    assert!(times[0] < times[1] && times[1] < i64::MAX);
}

/// A store that is rebuilt from snapshot slices, interleaved with new operations, equals a store that
/// received all operations.
#[test]
fn a_sliced_snapshot_is_consistent_under_concurrent_changes() {
    use std::collections::BTreeMap;

    type Held = BTreeMap<RequestKey, (ActionItem, Option<String>)>;
    fn apply(held: &mut Held, ops: &[StoreOp]) {
        for op in ops {
            match op {
                StoreOp::Put(item) => drop(held.insert(item.key(), (item.clone(), None))),
                StoreOp::Assign { key, mover } => {
                    if let Some(entry) = held.get_mut(key) {
                        entry.1 = Some(mover.clone());
                    }
                }
                StoreOp::Unassign { key } => {
                    if let Some(entry) = held.get_mut(key) {
                        entry.1 = None;
                    }
                }
                StoreOp::Remove { key } => drop(held.remove(key)),
                StoreOp::Note { .. } => {}
            }
        }
    }

    let mut s = Session::new(config());
    s.lustre((1..=6000).map(|oid| archive(oid, if oid % 7 == 0 { "tag=a" } else { "" })).collect());
    s.mover(1, "m0");
    s.mover(2, "m1");
    assert_eq!(s.work(1, limits(10, 0, 0)).len(), 10);
    let mut truth = Held::new();
    apply(&mut truth, &s.store);
    assert_eq!(truth.len(), 6000);

    let mut lost = Held::new();
    let mut seen = s.store.len();
    let mut from = Some(0);
    let mut parts = 0;
    let mut next = 1_u32;
    while let Some(at) = from {
        let mut part = Vec::new();
        from = s.core.stored_slice(at, 100, &mut part);
        for (item, mover) in part {
            lost.insert(item.key(), (item, mover));
        }
        // Complete, dispatch and queue requests both before and after the snapshot's cursor.
        s.done(1, next.into(), next, 0);
        s.done(1, u64::from(next) + 1, next + 1, 0);
        next += 2;
        if next <= 10 {
            s.lustre(vec![archive(7000 + parts, "")]);
        }
        s.recv(2, limits(parts + 1, 0, 0));
        parts += 1;
        apply(&mut truth, &s.store[seen..]);
        apply(&mut lost, &s.store[seen..]);
        seen = s.store.len();
    }
    assert!(parts > 50, "{parts}");
    assert!(truth.values().filter(|(_, mover)| mover.is_some()).count() > 10);
    assert_eq!(lost, truth);
}
