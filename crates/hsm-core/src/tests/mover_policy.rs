//! Movers that are drained, in quarantine, or limited.

use super::*;
use crate::config::{Limit, Limits, QuarantineConfig, Rate};

fn drain(s: &mut Session, mover: &str, on: bool) -> Vec<Effect> {
    s.run_order(OperatorCommand::Drain { mover: mover.into(), on })
}

fn view(s: &Session, id: &str) -> crate::views::mover_views::MoverView {
    s.walk(0).0.movers.into_iter().find(|view| view.id == id).unwrap()
}

/// A lock that was set for archive maintenance must survive an upgrade of the daemon.
#[test]
fn a_lock_survives_a_restart() {
    for (locks, locked) in [
        (&[Lock::Locked][..], true),
        (&[Lock::Locked, Lock::Unlocked], false),
        (&[Lock::Locked, Lock::LockedQuit], false),
        (&[Lock::LockedQuit], false),
    ] {
        let mut s = Session::new(config());
        s.connect(1);
        locks.iter().for_each(|lock| drop(s.lock(1, *lock)));
        let notes = records(&s);
        let mut s = Session::with_records(config(), notes);
        s.mover(1, "m0");
        s.lustre(vec![archive(1, "")]);
        assert_eq!(s.work(1, ANY).is_empty(), locked, "{locks:?}");
    }
}

#[test]
fn a_drained_mover_finishes_and_gets_nothing_new() {
    let mut s = Session::with_mover(config());
    s.runs(archive(1, ""));
    drain(&mut s, "m0", true);
    assert_eq!(notes(&s).keys().collect::<Vec<_>>(), ["drain/m0"]);
    s.lustre(vec![archive(2, ""), cancel(1)]);
    assert_eq!(s.work(1, ANY), [1], "a drained mover must still receive cancels");
    s.done(1, 1, 1, 0);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(2), ["draining"]);
    assert!(view(&s, "m0").drained);
    // Another mover takes the request. The drained mover gets work again once it is undrained.
    s.mover(2, "m1");
    assert_eq!(s.work(2, limits(1, 0, 0)), [2]);
    s.lustre(vec![archive(3, "")]);
    assert_eq!(cookies(&drain(&mut s, "m0", false), 1), [3]);
    assert!(notes(&s).is_empty());
    assert!(!view(&s, "m0").drained);
}

#[test]
fn draining_survives_restarts_and_reconnects() {
    let mut s = Session::new(config());
    drain(&mut s, "m0", true);
    assert_eq!(s.core.drained(), ["m0"], "an unknown mover can be drained");
    let stored = records(&s);
    let mut s = Session::with_records(config(), stored);
    s.lustre(vec![archive(1, "")]);
    for conn in 1..4 {
        s.mover(conn, "m0");
        assert_eq!(s.work(conn, ANY), [0; 0]);
        s.disconnect(conn);
        s.pass(700);
    }
    assert_eq!(s.core.drained(), ["m0"]);
    s.mover(9, "m0");
    s.recv(9, ANY);
    assert_eq!(cookies(&drain(&mut s, "m0", false), 9), [1]);
}

/// Requests that only the drained mover may take wait for it. All others go to other movers.
#[test]
fn host_mappings_and_batches_of_a_drained_mover() {
    let mappings = vec![any("tag=n0", &["m0"]), any("tag=n1", &["m0", "m1"])];
    let mut s = Session::with_two_movers(HsmConfig { host_mappings: mappings, ..config() });
    drain(&mut s, "m0", true);
    s.lustre(vec![archive(1, "tag=n0"), archive(2, "tag=n1")]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.work(2, ANY), [2]);
    assert_eq!(s.why(1), ["draining"]);
    assert_eq!(cookies(&drain(&mut s, "m0", false), 1), [1]);

    let mut s = Session::with_mover(HsmConfig { batch: batch(10, None, 1), ..config() });
    s.lustre((1..=4).map(|oid| archive(oid, "tag=a")).collect());
    assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
    s.mover(2, "m1");
    drain(&mut s, "m0", true);
    assert_eq!(s.work(2, limits(9, 0, 0)), [2, 3, 4], "the drained mover's batch must move to another mover");
    s.lustre(vec![archive(5, "tag=b")]);
    assert_eq!(s.why(5), ["draining", "slot_held"]);
    drain(&mut s, "m0", false);
    assert_eq!(s.why(5), ["mover_full"], "the tag must now hold a slot");
}

fn with_quarantine(errors: u32) -> HsmConfig {
    let quarantine =
        QuarantineConfig { errors, window: Duration::from_secs(600), time: Duration::from_secs(900) };
    HsmConfig { quarantine, ..config() }
}

/// Runs one request on connection `conn` for each errno, and completes it with that errno.
fn complete_with(s: &mut Session, conn: u64, first: u32, errnos: &[i32]) {
    for (at, &errno) in errnos.iter().enumerate() {
        let oid = first + at as u32;
        s.lustre(vec![archive(oid, "")]);
        assert_eq!(s.work(conn, ANY), [u64::from(oid)], "{at}");
        s.done(conn, oid.into(), oid, errno);
    }
}

/// Returns a session with two movers, of which m0 has just been quarantined.
fn quarantined() -> Session {
    let mut s = Session::with_two_movers(with_quarantine(1));
    complete_with(&mut s, 1, 1, &[EIO]);
    s
}

#[test]
fn errors_that_lead_to_quarantine() {
    // Columns: the results on m0, the archive ids of a second mover if there is one, and whether m0 is
    // quarantined.
    type Case<'a> = (&'a [i32], Option<&'a [u32]>, bool);
    let cases: &[Case<'_>] = &[
        (&[EIO, EIO], Some(&[]), false),
        (&[EIO, EIO, EIO], Some(&[]), true),
        (&[EIO, 0, EIO, 121], Some(&[]), true),
        (&[0, 0, 0, 0, EIO, EIO, EIO, 0], Some(&[]), false),
        (&[2, 2, 2, 125, 16, 38], Some(&[]), false),
        (&[EIO, EIO, EIO], None, false),
        (&[EIO, EIO, EIO], Some(&[1]), false),
    ];
    for (errnos, other, want) in cases {
        let mut s = Session::with_mover(with_quarantine(3));
        if let Some(ids) = other {
            s.mover_for(2, "m1", ids);
        }
        complete_with(&mut s, 1, 1, errnos);
        assert_eq!(view(&s, "m0").quarantined.is_some(), *want, "{errnos:?} {other:?}");
        let mut off = Session::with_two_movers(with_quarantine(0));
        complete_with(&mut off, 1, 1, errnos);
        assert_eq!(view(&off, "m0").quarantined, None);
    }
}

/// A mover whose archive is not mounted fails with ENOENT, but so does a request for a deleted file. The
/// error is therefore counted as a failure without causing a quarantine.
#[test]
fn file_errors_count_as_failures_without_a_quarantine() {
    let mut s = Session::with_two_movers(with_quarantine(3));
    complete_with(&mut s, 1, 1, &[2, 2, 2, 125, 0]);
    let seen = view(&s, "m0");
    assert_eq!((seen.failed, seen.quarantined, seen.recent.0), (3, None, 0));
    assert!(seen.errors.contains(&(2, 3)), "{:?}", seen.errors);
}

#[test]
fn errors_outside_the_window_do_not_count() {
    let mut s = Session::with_two_movers(with_quarantine(3));
    complete_with(&mut s, 1, 1, &[EIO, EIO]);
    s.pass(601);
    complete_with(&mut s, 1, 3, &[EIO, EIO]);
    assert_eq!(view(&s, "m0").recent, (2, 0));
    complete_with(&mut s, 1, 5, &[EIO]);
    assert!(view(&s, "m0").quarantined.is_some());
}

#[test]
fn a_quarantine_ends_with_a_trial() {
    let mut s = Session::with_two_movers(with_quarantine(2));
    complete_with(&mut s, 1, 1, &[EIO, EIO]);
    s.lustre((10..=12).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(10), ["quarantined", "mover_not_asking"]);
    // The trial fails, which doubles the quarantine.
    assert_eq!(cookies(&s.pass(899), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(1), 1), [10], "the trial is a single request");
    assert!(view(&s, "m0").on_probation);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(11), ["on_trial", "mover_not_asking"]);
    s.done(1, 10, 10, EIO);
    assert_eq!(cookies(&s.pass(1799), 1), [0; 0]);
    // The next trial request is cancelled, which gives no verdict. The one after it succeeds.
    assert_eq!(cookies(&s.pass(1), 1), [11]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.lustre(vec![cancel(11)]), 1), [11]);
    s.done(1, 11, 11, 125);
    assert_eq!(s.work(1, ANY), [12]);
    s.done(1, 12, 12, 0);
    let seen = view(&s, "m0");
    assert_eq!((seen.quarantined, seen.on_probation, seen.recent), (None, false, (0, 0)));
    s.lustre((13..=15).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [13, 14], "the mover must get its normal share again");
    assert_eq!(s.core.counters().quarantines, 2);
}

#[test]
fn a_quarantine_ends_when_the_mover_is_needed_or_on_command() {
    for how in ["disconnect", "drain", "release"] {
        let mut s = quarantined();
        s.lustre(vec![archive(9, "")]);
        assert_eq!(s.work(1, ANY), [0; 0], "{how}");
        let effects = match how {
            "disconnect" => s.disconnect(2),
            "drain" => drain(&mut s, "m1", true),
            _ => s.order(OperatorCommand::Release { mover: "m0".into() }).1,
        };
        assert_eq!(cookies(&effects, 1), [9], "{how}");
    }
}

#[test]
fn a_quarantine_survives_a_restart() {
    let s = quarantined();
    let stored = records(&s);
    let began = s.now;
    // The daemon restarts halfway through the quarantine.
    let mut s = Session::new(with_quarantine(1));
    s.now = Now { mono: Mono(7 * SECOND), wall: began.wall_at(began.mono + Duration::from_secs(450)) };
    s.event(Event::RecoveredNotes(stored));
    s.lustre(vec![archive(9, "")]);
    s.mover(1, "m0");
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(9), ["quarantined"]);
    s.mover(2, "m1");
    assert_eq!(cookies(&s.pass(449), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(1), 1), [9], "the mover must get a trial request");
    assert!(records(&s).iter().any(|(name, value)| name == "quarantine/m0" && value.starts_with("trial")));
    // The trial fails. The quarantine doubles, because the one before the restart counts.
    s.done(1, 9, 9, EIO);
    s.lustre(vec![archive(10, "")]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.pass(1799), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(1), 1), [10]);
    s.done(1, 10, 10, 0);
    assert!(!records(&s).iter().any(|(name, _)| name.starts_with("quarantine/")), "{:?}", records(&s));
}

/// A recovered quarantine ends if no other mover has connected after the reconnection period.
#[test]
fn a_recovered_quarantine_ends_if_no_other_mover_connects() {
    let s = quarantined();
    let stored = records(&s);
    let mut s = Session::with_records(with_quarantine(1), stored.clone());
    s.lustre(vec![archive(9, "")]);
    s.mover(1, "m0");
    s.recv(1, ANY);
    assert_eq!(cookies(&s.pass(59), 1), [0; 0]);
    assert_eq!(cookies(&s.pass(1), 1), [9]);
    // If quarantines have been disabled, a recovered quarantine ends immediately.
    let s = Session::with_records(config(), stored);
    assert!(s.walk(0).0.movers.is_empty());
}

#[test]
fn a_mover_limit_set_by_an_operator_survives_a_restart() {
    let limit = |s: &mut Session, most| s.run_order(OperatorCommand::Limit { mover: "m0".into(), most });
    let mut s = Session::new(config());
    limit(&mut s, Some(2));
    let stored = records(&s);
    assert_eq!(stored, [("limit/m0".to_owned(), "max=2".to_owned())]);
    let mut s = Session::with_records(config(), stored);
    assert_eq!(view(&s, "m0").limit, Some(2), "a limited mover must be shown before it connects");
    s.mover(1, "m0");
    s.lustre((1..=5).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [1, 2]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    assert_eq!(s.why(3), ["mover_limit"]);
    assert!(view(&s, "m0").limited);
    assert_eq!(cookies(&limit(&mut s, None), 1), [3, 4, 5]);
    assert!(records(&s).is_empty());
    let (reply, _) = s.order(OperatorCommand::Limit { mover: String::new(), most: Some(1) });
    assert!(matches!(reply, OperatorReply::Refused(_)));
}

/// The last mover that can do the work is never quarantined.
#[test]
fn the_last_healthy_mover_is_never_quarantined() {
    let mut s = Session::with_numbered_movers(with_quarantine(1), 3);
    for conn in 1..=3 {
        complete_with(&mut s, conn, conn as u32, &[EIO]);
    }
    let held: Vec<_> =
        s.walk(0).0.movers.iter().filter(|view| view.quarantined.is_some()).map(|v| v.id.clone()).collect();
    assert_eq!(held.len(), 2, "{held:?}");
}

fn limited(id: &str, limit: Limit) -> HsmConfig {
    HsmConfig { limits: Limits { movers: vec![(id.into(), limit)], ..Limits::default() }, ..config() }
}

#[test]
fn limits_of_movers() {
    let max = |max| Limit { max: Some(max), ..Limit::default() };
    for (id, limit, want) in
        [("m0", max(2), 2), ("*", max(3), 3), ("m1", max(1), 5), ("m0", max(0), 0), ("m0", max(9), 5)]
    {
        let mut s = Session::with_mover(limited(id, limit));
        s.lustre((1..=5).map(|oid| if oid % 2 == 0 { restore(oid, "") } else { archive(oid, "") }).collect());
        assert_eq!(s.work(1, ANY).len(), want, "{id}");
        assert_eq!(view(&s, "m0").limited, want < 5, "{id}");
        if (1..5).contains(&want) {
            assert_eq!(s.work(1, ANY), [0; 0]);
            let waiting = s.core.explain(&Find::File(fid(5)));
            assert_eq!(waiting[0].reasons[0].name(), "mover_limit");
            assert_eq!(cookies(&s.done(1, 2, 2, 0), 1).len(), 1, "each completion must admit one request");
        }
    }
}

#[test]
fn rates_and_bytes_of_movers() {
    let rate = Rate { count: 2, per: Duration::from_secs(1) };
    let mut s = Session::with_mover(limited("m0", Limit { rate: Some(rate), ..Limit::default() }));
    s.lustre((1..=5).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [1, 2]);
    assert_eq!(s.work(1, ANY), [0; 0]);
    let why = &s.core.explain(&Find::File(fid(3)))[0].reasons[0];
    assert_eq!((why.name(), why.until().is_some()), ("mover_limit", true));
    assert_eq!(cookies(&s.pass_ms(499), 1), [0; 0]);
    assert_eq!(cookies(&s.pass_ms(1), 1), [3]);
    s.pass(10);
    assert_eq!(s.work(1, ANY), [4, 5]);

    let part = |oid, bytes| ActionItem { extent_length: bytes, ..archive(oid, "") };
    let mut s = Session::with_mover(limited("m0", Limit { bytes: Some(100), ..Limit::default() }));
    s.lustre(vec![part(1, 60), part(2, 60), part(3, 500), part(4, 1)]);
    assert_eq!(s.work(1, ANY), [1, 2], "the second request takes the mover over its byte limit");
    s.recv(1, ANY);
    assert_eq!(cookies(&s.done(1, 1, 1, 0), 1), [3]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.done(1, 2, 2, 0), 1), [0; 0]);
    assert_eq!(cookies(&s.done(1, 3, 3, 0), 1), [4]);
}

#[test]
fn a_new_configuration_applies_immediately() {
    let mut s = Session::with_mover(limited("m0", Limit { max: Some(1), ..Limit::default() }));
    s.lustre((1..=3).map(|oid| archive(oid, "")).collect());
    assert_eq!(s.work(1, ANY), [1]);
    s.recv(1, ANY);
    assert_eq!(cookies(&s.reconfigure(config()), 1), [2, 3]);
}
