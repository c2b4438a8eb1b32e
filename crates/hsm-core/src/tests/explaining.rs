//! Explanations of why requests wait.

use super::*;
use crate::views::RequestState;
use crate::views::reason::Reason;

/// Asserts that `want` is the only reason why the request for file 1 waits, and that it is dispatched to
/// connection 1 after `remove` has removed that obstacle.
#[track_caller]
fn assert_blocked_only_by(mut s: Session, want: &str, remove: impl FnOnce(&mut Session) -> Vec<Effect>) {
    assert_eq!(s.why(1), [want]);
    let explanation = &s.core.explain(&Find::Request(key(1)))[0];
    let text = explanation.reasons[0].text(s.now.wall);
    assert!(text.len() > 10 && !text.contains("{"), "{text}");
    assert_eq!(cookies(&remove(&mut s), 1), [1], "{want}");
    assert_eq!(s.why(1), ["running"]);
}

/// Each obstacle is reported, and removing the reported obstacle lets the request run.
#[test]
fn removing_the_reported_obstacle_lets_the_request_run() {
    let mapped = |hosts| Session::new(HsmConfig { host_mappings: vec![any("tag=a", hosts)], ..config() });
    let comes = |s: &mut Session, id| {
        s.mover(1, id);
        s.recv(1, ANY)
    };

    let mut s = Session::new(config());
    s.mover_for(9, "other", &[2]);
    s.recv(9, ANY);
    s.lustre(vec![archive(1, "")]);
    assert_blocked_only_by(s, "no_mover", |s| comes(s, "m0"));

    let mut s = Session::with_mover(config());
    s.recv(1, ANY);
    s.lock(1, Lock::Locked);
    s.lustre(vec![archive(1, "")]);
    assert_blocked_only_by(s, "locked", |s| s.lock(1, Lock::Unlocked));

    for (want, hosts, host) in [("host_absent", &["m0"][..], "m0"), ("hosts_absent", &["m0", "m1"], "m1")] {
        let mut s = mapped(hosts);
        s.mover(9, "other");
        s.recv(9, ANY);
        s.lustre(vec![archive(1, "tag=a")]);
        assert_blocked_only_by(s, want, |s| comes(s, host));
    }

    let mut s = mapped(&["m0"]);
    s.mover_for(1, "m0", &[2]);
    s.recv(1, ANY);
    s.lustre(vec![archive(1, "tag=a")]);
    assert_blocked_only_by(s, "not_served", |s| {
        s.disconnect(1);
        s.mover_for(1, "m0", &[1, 2]);
        s.recv(1, ANY)
    });

    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, "")]);
    assert_blocked_only_by(s, "mover_not_asking", |s| s.recv(1, ANY));

    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(8, ""), archive(1, "")]);
    assert_eq!(s.work(1, limits(1, 9, 9)), [8]);
    s.recv(1, limits(1, 9, 9));
    assert_blocked_only_by(s, "mover_full", |s| s.done(1, 8, 8, 0));

    let mut s = Session::with_mover(config());
    s.runs(item(Action::Archive, 1, 8, ""));
    s.recv(1, ANY);
    s.lustre(vec![archive(1, "")]);
    assert_blocked_only_by(s, "file_busy", |s| s.done(1, 8, 1, 0));

    let mut s = Session::new(config());
    s.mover(9, "small");
    s.recv(9, ONE);
    s.lustre(vec![archive(1, &"x".repeat(100))]);
    assert_blocked_only_by(s, "too_large", |s| comes(s, "m0"));

    let mut s = Session::new(HsmConfig { settle: Duration::from_secs(30), ..config() });
    s.recover(vec![(ActionItem { timestamp: 5, ..archive(1, "") }, None)], true);
    comes(&mut s, "m0");
    assert_blocked_only_by(s, "settling", |s| s.pass(30));

    let mut s = Session::with_mover(config());
    s.recv(1, ANY);
    s.order(OperatorCommand::Drain { mover: "m0".into(), on: true });
    s.lustre(vec![archive(1, "")]);
    assert_blocked_only_by(s, "draining", |s| {
        s.order(OperatorCommand::Drain { mover: "m0".into(), on: false }).1
    });

    let mut s = Session::with_mover(HsmConfig { batch: batch(10, Some(20), 1), ..config() });
    s.runs(archive(8, "tag=a"));
    s.recv(1, ANY);
    s.lustre(vec![archive(1, "tag=b")]);
    assert_blocked_only_by(s, "slot_held", |s| {
        s.done(1, 8, 8, 0);
        s.pass(10)
    });

    let mut s = Session::with_mover(HsmConfig { batch: batch(10, None, 2), ..config() });
    s.lustre(vec![archive(8, "tag=a"), archive(1, "tag=a")]);
    assert_eq!(s.work(1, limits(2, 0, 0)), [8]);
    s.recv(1, limits(2, 0, 0));
    assert_blocked_only_by(s, "batch_full", |s| s.done(1, 8, 8, 0));
}

#[test]
fn a_running_request_is_explained_with_its_mover() {
    let mut s = Session::with_mover(config());
    s.lustre(vec![archive(1, "tag=a")]);
    s.pass(7);
    s.work(1, ANY);
    let started = s.now.wall;
    s.pass(5);
    let running = |s: &Session| s.core.explain(&Find::File(fid(1))).remove(0);
    assert_eq!(running(&s).reasons, [Reason::Running { mover: "m0".into(), since: started }]);
    assert_eq!(running(&s).request.state, RequestState::Running);
    s.disconnect(1);
    let until = s.now.wall_at(s.now.mono + Duration::from_secs(600));
    let away = Reason::MoverAway { mover: "m0".into(), since: s.now.wall, until };
    assert_eq!(running(&s).reasons, std::slice::from_ref(&away));
    s.mover_with(2, "m0", vec![archive(1, "tag=a")]);
    s.lustre(vec![cancel(1)]);
    assert_eq!(running(&s).cancel, Some(false));
    s.recv(2, ANY);
    assert_eq!(running(&s).cancel, Some(true));
}

#[test]
fn all_requests_of_a_file_are_explained() {
    let mut s = Session::with_mover(config());
    s.lustre((1..=3).map(|cookie| item(Action::Archive, 1, cookie, "")).collect());
    assert_eq!(s.work(1, ANY), [1]);
    let all = s.core.explain(&Find::File(fid(1)));
    let names: Vec<_> = all.iter().map(|one| (one.request.key.cookie, one.reasons[0].name())).collect();
    assert_eq!(names, [(1, "running"), (2, "file_busy"), (3, "file_busy")]);
    s.done(1, 1, 1, 0);
    // Request 2 is requeued, and request 3 must wait for it.
    let all = s.core.explain(&Find::File(fid(1)));
    let names: Vec<_> = all.iter().map(|one| (one.request.key.cookie, one.reasons[0].name())).collect();
    assert_eq!(names, [(2, "mover_not_asking"), (3, "file_turn")]);
    assert!(s.core.explain(&Find::File(fid(2))).is_empty());
    assert!(s.core.explain(&Find::Request(key(9))).is_empty());
}

#[test]
fn queue_positions_are_exact_near_the_ends_and_estimated_between() {
    let mut s = Session::new(config());
    let many = 20_000u32;
    s.event_unchecked(Event::Lustre { items: (1..=many).map(|oid| archive(oid, "")).collect() });
    for oid in [1, 2, 4097, 4098, 10_000, 15_000, many - 4097, many - 4096, many] {
        let position = s.core.explain(&Find::Request(key(oid)))[0].position.unwrap();
        let ahead = u64::from(oid - 1);
        let of = u64::from(many);
        let near = ahead <= 4096 || of - ahead - 1 <= 4096;
        assert_eq!((position.of, position.exact), (of, near), "{oid}");
        if near {
            assert_eq!(position.ahead, ahead, "{oid}");
        } else {
            assert!(position.ahead.abs_diff(ahead) <= of / 10, "{oid}: {}", position.ahead);
        }
    }
    let behind = s.core.explain(&Find::Request(key(3)));
    assert_eq!(behind[0].reasons, [Reason::NoMover { archive_id: 1 }, Reason::Behind { ahead: 2 }]);
}

#[test]
fn durations_are_formatted_in_one_unit() {
    let now = Wall(1_795_217_000_000_000_000);
    let later = |seconds: i64| Wall(now.0 + seconds * SECOND as i64);
    let quarantined = |until| Reason::Quarantined { mover: "m0".into(), until };
    for (seconds, want) in [
        (0, "0 s"),
        (119, "119 s"),
        (120, "2 min"),
        (7199, "119 min"),
        (7200, "2 h"),
        (200_000, "2 d"),
        (-5, "0 s"),
    ] {
        let text = quarantined(later(seconds)).text(now);
        assert_eq!(text, format!("mover m0 failed too often and is in quarantine for another {want}"));
    }
}

#[test]
fn the_text_of_a_reason_has_times_relative_to_now() {
    use coordinatool_base::time::Wall;

    let away = Reason::MoverAway { mover: "m0".into(), since: Wall(0), until: Wall(600_000_000_000) };
    assert!(away.text(Wall(0)).contains("keeps its requests for another 10 min"));
}
