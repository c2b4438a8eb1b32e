//! Priorities and fair share: the order of dispatch, and the absence of starvation.

use std::collections::BTreeMap;

use super::*;
use crate::config::{Priorities, ShareBy};
use crate::{Attributes, WantedAttributes};

fn by_hint(weights: &[(&str, u32)]) -> HsmConfig {
    let share_weights = weights.iter().map(|&(name, weight)| (name.to_owned(), weight)).collect();
    HsmConfig { fair_share: Some(ShareBy::Hint("u=".into())), share_weights, ..config() }
}

fn by_user() -> HsmConfig {
    HsmConfig { fair_share: Some(ShareBy::User), ..config() }
}

fn with_priorities(priorities: Priorities) -> HsmConfig {
    HsmConfig { priorities: Some(priorities), ..config() }
}

fn blocked(item: ActionItem) -> ActionItem {
    ActionItem { flags: lustreapi_sys::abi::HSM_REQ_BLOCKING, ..item }
}

/// Receives `count` requests, one at a time.
fn take(s: &mut Session, count: usize) -> Vec<u64> {
    (0..count).flat_map(|_| s.work(1, ONE)).collect()
}

fn owned(uid: u32) -> Option<Attributes> {
    Some(Attributes { uid, gid: uid + 100, ..Attributes::default() })
}

#[test]
fn a_new_share_waits_one_turn_regardless_of_the_backlog() {
    let mut s = Session::with_mover(by_hint(&[]));
    s.lustre((1..=500).map(|oid| restore(oid, "u=a")).collect());
    assert_eq!(take(&mut s, 3), [1, 2, 3]);
    s.pass(60);
    s.lustre(vec![restore(2000, "u=b")]);
    let given = take(&mut s, 3);
    assert!(given[..2].contains(&2000), "{given:?}");
    // Shares also take turns within one work list.
    s.lustre(vec![restore(2001, "u=b"), restore(2002, "u=b")]);
    let given = s.work(1, Recv { max_restore: Some(10 + 6), ..ANY });
    let second = given.iter().position(|&cookie| cookie == 2002).unwrap();
    assert!(given.contains(&2001) && second < 5, "{given:?}");
}

#[test]
fn shares_take_turns_by_weight() {
    let mut s = Session::with_mover(by_hint(&[("b", 3)]));
    s.lustre((1..=400).map(|oid| restore(oid, if oid % 2 == 0 { "u=a" } else { "u=b" })).collect());
    let given = take(&mut s, 200);
    let of_b = given.iter().filter(|&cookie| cookie % 2 == 1).count();
    assert!((148..=152).contains(&of_b), "share b must get about 150 of 200 requests, but got {of_b}");
    // The ratio also holds over short intervals.
    for part in given.chunks(8) {
        let of_b = part.iter().filter(|&cookie| cookie % 2 == 1).count();
        assert!((5..=7).contains(&of_b), "{part:?}");
    }
    // Each share's own requests stay in order.
    for rest in [0, 1] {
        let own: Vec<u64> = given.iter().copied().filter(|cookie| cookie % 2 == rest).collect();
        assert!(own.is_sorted(), "{own:?}");
    }
}

/// A share gains nothing by queuing one request at a time, or by staying idle for a while.
#[test]
fn trickling_or_idling_gains_no_extra_turns() {
    let mut s = Session::with_mover(by_hint(&[]));
    s.lustre((1..=500).map(|oid| restore(oid, "u=a")).collect());
    let mut next = 1000;
    let mut of_b = 0;
    s.lustre(vec![restore(next, "u=b")]);
    for _ in 0..100 {
        if take(&mut s, 1)[0] >= 1000 {
            of_b += 1;
            next += 1;
            s.lustre(vec![restore(next, "u=b")]);
        }
    }
    assert!((49..=51).contains(&of_b), "{of_b} of 100");
    // Share b was idle while share a was served, and still gets only every second turn afterwards.
    let mut s = Session::with_mover(by_hint(&[]));
    s.lustre((1..=300).map(|oid| restore(oid, "u=a")).collect());
    take(&mut s, 100);
    s.lustre((1000..1100).map(|oid| restore(oid, "u=b")).collect());
    let given = take(&mut s, 20);
    let of_b = given.iter().filter(|&&cookie| cookie >= 1000).count();
    assert!((10..=11).contains(&of_b), "{given:?}");
}

/// A stream of new users with one request each does not starve an existing user.
#[test]
fn new_shares_do_not_starve_an_existing_one() {
    let mut s = Session::with_mover(by_hint(&[]));
    s.lustre((1..=50).map(|oid| restore(oid, "u=a")).collect());
    let mut served = 0;
    for round in 0..100 {
        for new in 0..2 {
            let oid = 1000 + round * 2 + new;
            s.lustre(vec![restore(oid, &format!("u=n{oid}"))]);
        }
        served += take(&mut s, 1).iter().filter(|&&cookie| cookie < 1000).count();
    }
    assert!(served >= 3, "{served}");
}

/// Requests with other flags or archive ids are charged to the same share.
#[test]
fn a_share_has_one_turn_for_all_its_queues() {
    let mut s = Session::with_mover(by_hint(&[]));
    let other = |item: ActionItem| ActionItem { archive_id: 2, flags: 1, ..item };
    s.lustre((1..=20).map(|oid| restore(oid, "u=a")).collect());
    s.lustre((21..=40).map(|oid| other(restore(oid, "u=a"))).collect());
    s.lustre((101..=120).map(|oid| restore(oid, "u=b")).collect());
    let given = take(&mut s, 20);
    let of_b = given.iter().filter(|&&cookie| cookie > 100).count();
    assert!((9..=11).contains(&of_b), "{given:?}");
}

#[test]
fn users_are_looked_up_and_never_waited_for() {
    let mut s = Session::with_mover(by_user());
    let effects = s.lustre(vec![restore(1, ""), restore(2, ""), restore(3, "")]);
    assert_eq!(looked_up(&effects), [key(1), key(2), key(3)]);
    let wanted = effects.iter().find_map(|effect| match effect {
        Effect::LookUp { wanted, .. } => Some(*wanted),
        _ => None,
    });
    assert_eq!(wanted, Some(WantedAttributes::default()), "sharing by user needs no optional attributes");
    // Dispatch does not wait for the lookups.
    assert_eq!(take(&mut s, 1), [1]);
    let found = vec![(key(1), owned(7)), (key(2), owned(7)), (key(3), owned(8))];
    s.event(Event::LookedUp(found));
    let select = Select { fids: vec![key(2).fid], user: Some(7), ..Select::default() };
    assert_eq!(s.core.list_requests(Default::default(), &select, 9).requests.len(), 1);
    // User 7 is charged for the request that was dispatched before its lookup.
    assert_eq!(take(&mut s, 2), [3, 2]);
}

#[test]
fn unknown_owners_are_one_share() {
    let mut s = Session::with_mover(by_user());
    s.lustre((1..=10).map(|oid| restore(oid, "")).collect());
    let mut found: Vec<_> = (1..=5).map(|oid| (key(oid), None)).collect();
    found.extend((6..=10).map(|oid| (key(oid), owned(1))));
    s.event(Event::LookedUp(found));
    let given = take(&mut s, 10);
    let first: Vec<bool> = given.iter().take(6).map(|&cookie| cookie <= 5).collect();
    assert_eq!(first.iter().filter(|&&unknown| unknown).count(), 3, "{given:?}");
    assert_eq!(s.core.counters().shares, 2, "one share for unknown owners and one for the user");
}

/// The number of lookups in progress is bounded, and the newest requests are looked up without waiting for
/// the whole backlog.
#[test]
fn lookups_are_bounded_and_the_newest_are_among_them() {
    let mut s = Session::new(by_user());
    let mut keys = looked_up(&s.lustre((1..=1500).map(|oid| restore(oid, "")).collect()));
    assert_eq!(keys.len(), 512);
    assert!(
        keys.iter().filter(|key| key.cookie > 1400).count() >= 50,
        "the first lookups must include some of the newest requests"
    );
    let mut seen = 0;
    while !keys.is_empty() {
        seen += keys.len();
        keys = looked_up(&s.event(Event::LookedUp(keys.iter().map(|&key| (key, owned(1))).collect())));
        assert!(keys.len() <= 512);
    }
    assert_eq!(seen, 1500, "each request must be looked up once");
}

/// Lookups for recovered requests are postponed until the shell carries them out.
#[test]
fn recovered_requests_are_looked_up_later() {
    let mut s = Session::new(by_user());
    let effects = s.recover(vec![(restore(1, ""), None)], false);
    assert_eq!(looked_up(&effects), []);
    assert_eq!(looked_up(&s.pass(1)), [key(1)]);
}

#[test]
fn a_new_fair_share_rule_applies_to_queued_requests() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=100).map(|oid| restore(oid, "u=a")).collect());
    s.lustre(vec![restore(200, "u=b")]);
    s.reconfigure(by_hint(&[]));
    s.pass(1);
    let given = take(&mut s, 2);
    assert!(given.contains(&200), "{given:?}");
    for cookie in given {
        s.done(1, cookie, cookie as u32, 0);
    }
    s.reconfigure(config());
    s.pass(1);
    assert_eq!(s.core.counters().classes, 1);
    assert_eq!(take(&mut s, 3).len(), 3);
}

#[test]
fn idle_shares_are_removed() {
    let mut s = Session::with_mover(by_hint(&[]));
    for oid in 1..=200 {
        s.lustre(vec![restore(oid, &format!("u=x{oid}"))]);
        assert_eq!(take(&mut s, 1), [u64::from(oid)]);
        s.done(1, oid.into(), oid, 0);
    }
    assert!(s.core.counters().shares < 20, "{}", s.core.counters().shares);
}

#[test]
fn blocked_readers_go_first_and_bulk_restores_last() {
    let mut s = Session::with_mover(with_priorities(Priorities {
        bulk_hint: Some("class=bulk".into()),
        ..Priorities::default()
    }));
    s.lustre(vec![
        archive(1, ""),
        remove(2, ""),
        restore(3, "class=bulk"),
        restore(4, ""),
        blocked(restore(5, "")),
    ]);
    assert_eq!(take(&mut s, 5), [5, 4, 3, 2, 1]);
}

/// A request overtakes more urgent ones once it has waited longer than the delay of its priority class.
#[test]
fn old_requests_overtake_more_urgent_ones() {
    let cases: [(ActionItem, u64); 4] =
        [(restore(1, ""), 60), (restore(1, "class=bulk"), 300), (remove(1, ""), 600), (archive(1, ""), 3600)];
    for (item, seconds) in cases {
        for (wait, first) in [(seconds - 1, 2), (seconds + 1, 1)] {
            let priorities = Priorities { bulk_hint: Some("class=bulk".into()), ..Priorities::default() };
            let mut s = Session::with_mover(with_priorities(priorities));
            s.lustre(vec![item.clone()]);
            s.pass(wait);
            s.lustre(vec![blocked(restore(2, ""))]);
            assert_eq!(take(&mut s, 1), [first], "{} after {wait} s", item.action);
        }
    }
}

/// Without `priorities on`, the blocking flag has no effect.
#[test]
fn by_default_all_restores_are_alike() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![restore(1, "")]);
    s.pass(1);
    s.lustre(vec![blocked(restore(2, ""))]);
    assert_eq!(take(&mut s, 2), [1, 2]);
}

#[test]
fn before_the_flag_existed_a_restore_without_data_may_count_as_blocked() {
    for (blocked_without_data, first) in [(false, 1), (true, 2)] {
        let mut s = Session::with_mover(with_priorities(Priorities {
            blocked_without_data,
            ..Priorities::default()
        }));
        s.lustre(vec![restore(1, "x")]);
        s.pass(1);
        s.lustre(vec![restore(2, "")]);
        assert_eq!(take(&mut s, 1), [first]);
    }
}

#[test]
fn restores_beyond_the_threshold_of_a_share_are_bulk() {
    let priorities = Priorities { bulk_restores: 3, ..Priorities::default() };
    let mut s = Session::with_mover(HsmConfig { priorities: Some(priorities), ..by_hint(&[]) });
    s.lustre((1..=10).map(|oid| restore(oid, "u=a")).collect());
    s.lustre((11..=13).map(|oid| restore(oid, "u=b")).collect());
    let given = take(&mut s, 13);
    let (user, bulk) = given.split_at(6);
    assert!(user.iter().all(|cookie| [1, 2, 3, 11, 12, 13].contains(cookie)), "{given:?}");
    assert_eq!(bulk, [4, 5, 6, 7, 8, 9, 10]);
}

#[test]
fn a_weighted_priority_class_gets_its_minimum_percentage() {
    let mut weights = [0; 5];
    weights[4] = 20;
    let priorities = Priorities { weights, ..Priorities::default() };
    let mut s = Session::with_mover(with_priorities(priorities));
    s.lustre((1..=200).map(|oid| restore(oid, "")).collect());
    s.lustre((1001..=1200).map(|oid| archive(oid, "")).collect());
    let given = take(&mut s, 100);
    let archives = given.iter().filter(|&&cookie| cookie > 1000).count();
    assert!((18..=22).contains(&archives), "{archives} of 100");
    // The weight is only a minimum: once the restores are gone, all archives are dispatched.
    let rest = take(&mut s, 300);
    assert_eq!(rest.len(), 300);
}

#[test]
fn archives_go_first_while_the_file_system_is_nearly_full() {
    let mut s = Session::with_mover(HsmConfig { archives_first_when_full: Some(90), ..config() });
    s.lustre((1..=10).map(|oid| restore(oid, "")).collect());
    s.lustre((11..=20).map(|oid| archive(oid, "")).collect());
    let mut first = |percent: u8| {
        s.event(Event::SpaceUsed(percent));
        take(&mut s, 1)[0]
    };
    let firsts = [89, 90, 89, 88, 95].map(|percent| first(percent) > 10);
    assert_eq!(firsts, [false, true, true, false, true], "archives must go first with hysteresis");
    // A restore that has waited long enough goes before a new archive.
    s.pass(3601);
    s.lustre(vec![archive(30, "")]);
    let given = take(&mut s, 17);
    assert_eq!(given.last(), Some(&30), "{given:?}");
}

/// With many weighted shares, every request is served, and no share waits for more turns than the sum of the
/// weights.
#[test]
fn every_request_is_served_within_a_bound_of_turns() {
    let shares = 40u32;
    let mut s = Session::with_mover(by_hint(&[("s0", 10)]));
    let mut owners = BTreeMap::new();
    let mut oid = 0u32;
    for share in 0..shares {
        // The first share has the most requests, and each further share has fewer.
        for _ in 0..(120 / (share + 1)) {
            oid += 1;
            owners.insert(u64::from(oid), share);
        }
    }
    s.lustre(owners.iter().map(|(&oid, share)| restore(oid as u32, &format!("u=s{share}"))).collect());
    let given = take(&mut s, oid as usize);
    assert_eq!(given.len(), oid as usize, "all requests must be dispatched");
    let mut last = vec![0; shares as usize];
    let mut left: Vec<usize> =
        (0..shares).map(|share| owners.values().filter(|&&of| of == share).count()).collect();
    for (turn, cookie) in given.iter().enumerate() {
        let share = owners[cookie] as usize;
        // The weights add up to 49. Allow a few more turns for rounding.
        assert!(turn - last[share] <= 52, "share {share} waited for {} turns", turn - last[share]);
        last[share] = turn;
        left[share] -= 1;
    }
    assert!(left.iter().all(|&left| left == 0));
}
