//! Tests of completions, abandoned requests and requests that the copytool never began.

use libc::{EALREADY, ECANCELED, EINVAL, EIO, ENOENT, ENOSYS};

use super::*;

/// The C library 0.4 loses a `done` if the socket fails before it is sent. It has already deleted the item,
/// so the server runs the request again.
#[test]
fn completions_are_claimed_and_resent_until_acknowledged() {
    let mut fixture = Fixture::running(&[1, 2, 3, 4]);
    for n in 1..4 {
        fixture.feed(Event::Ended(end(n, n as i32)));
    }
    assert_eq!(fixture.dones(), [(1, 1), (2, 2), (3, 3)]);
    fixture.reply(&Reply::Done);
    assert_eq!(fixture.shim.unacknowledged(), 2);
    assert_eq!(fixture.reconnect(Duration::ZERO, Vec::new()), [4, 2, 3]);
    assert_eq!(fixture.dones(), [(2, 2), (3, 3)]);
    // This request completes while the mover is disconnected.
    let conn = fixture.conn();
    fixture.feed(Event::Disconnected { conn, reason: "test" });
    fixture.feed(Event::Ended(end(4, 0)));
    fixture.wait(Duration::from_secs(6));
    fixture.connect();
    assert_eq!(fixture.accept_handshake(Duration::ZERO, Vec::new()).hai_list.unwrap().len(), 3);
    assert_eq!(fixture.dones(), [(2, 2), (3, 3), (4, 0)]);
    for left in [2, 1, 0] {
        fixture.reply(&Reply::Done);
        assert_eq!(fixture.shim.unacknowledged(), left);
    }
    assert_eq!(fixture.shim.in_flight(), 0);
}

#[test]
fn a_rejected_completion_is_not_resent() {
    let mut fixture = Fixture::running(&[1]);
    fixture.feed(Event::Ended(end(1, 0)));
    assert_eq!(fixture.dones(), [(1, 0)]);
    fixture.reply(&Reply::Error {
        command: "done",
        status: EINVAL,
        error: "cookie or fid not set -- old client?",
    });
    assert_eq!((fixture.shim.unacknowledged(), fixture.shim.is_ready()), (0, true));
}

#[test]
fn a_success_that_did_not_reach_the_mdt_is_flagged() {
    let mut fixture = Fixture::running(&[1]);
    fixture.feed(Event::Ended(MoverCompletion { unheard: true, ..end(1, ENOENT) }));
    let is_report =
        |message: &&Message| matches!(message, Message::Unheard(Done { cookie: 1, status: ENOENT, .. }));
    assert_eq!(fixture.sent().iter().filter(is_report).count(), 1);
    // The completion is resent until the daemon acknowledges it.
    assert_eq!(fixture.reconnect(Duration::ZERO, Vec::new()), [1]);
    assert_eq!(fixture.sent().iter().filter(is_report).count(), 1);
    fixture.reply(&Reply::Done);
    assert_eq!(fixture.shim.unacknowledged(), 0);
}

#[test]
fn a_cancel_and_its_target_are_both_reported() {
    let mut fixture = Fixture::running(&[1]);
    fixture.dispatch(vec![item(Action::Cancel, 1)]);
    assert_eq!(fixture.take(), [1]);
    fixture.feed(Event::Ended(MoverCompletion { cancel: true, ..end(1, ENOSYS) }));
    // A plain `done` would be mistaken for the completion by a server that has restarted in the meantime.
    let sent = fixture.sent();
    assert!(sent.contains(&Message::GoesOn), "{sent:?}");
    // The copytool cannot cancel and continues, so the mover still claims the request after a reconnect.
    assert_eq!(fixture.reconnect(Duration::ZERO, Vec::new()), [1]);
    fixture.reply(&Reply::Done);
    fixture.feed(Event::Ended(end(1, 0)));
    let sent = fixture.sent();
    assert_eq!(sent.iter().filter(|message| **message == Message::GoesOn).count(), 1, "{sent:?}");
    assert!(
        sent.iter().any(|message| matches!(message, Message::Done(Done { cookie: 1, status: 0, .. }))),
        "{sent:?}"
    );
    assert_eq!(fixture.shim.in_flight(), 0);
}

#[test]
fn abandoned_requests_are_given_back() {
    let mut fixture = Fixture::ready(ShimConfig::default(), Duration::from_secs(60));
    fixture.run(&[1, 2, 3]);
    fixture.feed(Event::Abandoned { key: key(1) });
    fixture.feed(Event::Abandoned { key: key(2) });
    fixture.take_effects();
    let conn = fixture.conn();
    fixture.wait(Duration::from_millis(500));
    assert!(fixture.take_effects().contains(&Effect::Close { conn }));
    fixture.wait(Duration::from_secs(6));
    fixture.connect();
    let ehlo = fixture.accept_handshake(Duration::from_secs(60), Vec::new());
    assert_eq!(ehlo.hai_list.unwrap_or_default(), [item(Action::Archive, 3)]);
}

#[test]
fn a_request_that_was_never_begun_is_probed() {
    let config = ShimConfig { begin_timeout: Duration::from_secs(60), ..ShimConfig::default() };
    let mut fixture = Fixture::ready(config, Duration::ZERO);
    fixture.dispatch(vec![item(Action::Restore, 1), item(Action::Remove, 2), item(Action::Archive, 3)]);
    fixture.take();
    fixture.feed(Event::Begun { key: key(3) });
    fixture.take_effects();
    fixture.wait(Duration::from_secs(59));
    assert_eq!(fixture.take_effects(), []);
    for _ in 0..2 {
        fixture.wait(Duration::from_secs(60));
        assert_eq!(fixture.take_effects(), [Effect::Probe { key: key(1) }, Effect::Probe { key: key(2) }]);
        fixture.feed(Event::Probed { key: key(1), gone: false });
        assert_eq!(fixture.take_effects(), []);
    }
    // A missing file is normal for a remove, and the request may still be in the copytool's internal queue.
    fixture.feed(Event::Probed { key: key(2), gone: true });
    assert_eq!(fixture.take_effects(), []);
    fixture.feed(Event::Probed { key: key(1), gone: true });
    let effects = fixture.take_effects();
    assert_eq!(
        effects[..2],
        [
            Effect::Refused { key: key(1) },
            Effect::EndAtLustre { item: Box::new(item(Action::Restore, 1)), errno: ENOENT }
        ]
    );
    fixture.effects = effects;
    assert_eq!(fixture.dones(), [(1, ENOENT)]);
}

/// A copytool that stays idle for ten begin timeouts has dropped the requests that it read, for every kind of
/// action.
#[test]
fn requests_dropped_by_an_idle_copytool_fail() {
    for (action, errno) in [(Action::Remove, EIO), (Action::Restore, EIO), (Action::Archive, EALREADY)] {
        let config = ShimConfig { begin_timeout: Duration::from_secs(60), ..ShimConfig::default() };
        let mut fixture = Fixture::ready(config, Duration::ZERO);
        fixture.dispatch(vec![item(action, 1), item(Action::Archive, 2)]);
        fixture.take();
        // While one request is running, the other can wait in the copytool's queue for hours.
        fixture.feed(Event::Begun { key: key(2) });
        let probed = |fixture: &mut Fixture| {
            fixture.take_effects();
            fixture.wait(Duration::from_secs(60));
            assert!(fixture.take_effects().contains(&Effect::Probe { key: key(1) }));
            fixture.feed(Event::Probed { key: key(1), gone: action == Action::Remove });
            fixture.take_effects()
        };
        for _ in 0..120 {
            assert_eq!(probed(&mut fixture), [], "{action}");
        }
        fixture.feed(Event::Ended(end(2, 0)));
        // Simulate the process being suspended for a day.
        fixture.wait(Duration::from_secs(86_400));
        for _ in 0..8 {
            assert_eq!(probed(&mut fixture), [], "{action}");
        }
        let effects = probed(&mut fixture);
        let report = Effect::EndAtLustre { item: Box::new(item(action, 1)), errno };
        assert_eq!(effects[..2], [Effect::Refused { key: key(1) }, report], "{action}");
        fixture.effects = effects;
        assert_eq!(fixture.dones(), [(1, EIO)], "{action}");
        assert_eq!(fixture.shim.in_flight(), 0);
    }
}

#[test]
fn an_acknowledged_cancel_keeps_its_request_from_beginning() {
    let mut fixture = Fixture::ready(ShimConfig::default(), Duration::ZERO);
    fixture.dispatch(vec![item(Action::Remove, 1)]);
    fixture.take();
    fixture.feed(Event::Ended(MoverCompletion { cancel: true, ..end(1, ECANCELED) }));
    assert!(fixture.effects.contains(&Effect::Refused { key: key(1) }));
    assert_eq!((fixture.dones(), fixture.shim.holds(&key(1))), (vec![(1, ECANCELED)], false));
}

#[test]
fn a_withheld_error_is_marked_for_the_daemon() {
    let mut fixture = Fixture::running(&[1]);
    fixture.feed(Event::Withheld(end(1, ENOENT)));
    assert!(fixture.sent().contains(&Message::Withheld(Done {
        cookie: 1,
        dfid: key(1).fid,
        status: ENOENT
    })));
}

#[test]
fn the_daemon_learns_of_a_cancelled_archive_only_when_its_copy_has_stopped() {
    let mut fixture = Fixture::ready(ShimConfig::default(), Duration::from_secs(60));
    fixture.run(&[1]);
    fixture.feed(Event::Ended(MoverCompletion { cancel: true, ..end(1, ECANCELED) }));
    assert_eq!(fixture.dones(), []);
    assert_eq!(fixture.reconnect(Duration::from_secs(60), Vec::new()), [1]);

    fixture.feed(Event::Ended(end(1, ENOENT)));
    assert_eq!(fixture.dones(), [(1, ECANCELED), (1, ENOENT)]);
}
