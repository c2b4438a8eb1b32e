//! Tests of a mover whose servers are failover peers.

use super::*;
use crate::errno::EREMOTE;
use crate::failover::{Epoch, Leadership};

const TIMEOUT: Duration = Duration::from_secs(3);
const REDIRECT: Reply = Reply::Error { command: "ehlo", status: EREMOTE, error: "it is a standby" };

impl Fixture {
    /// Answers the pending handshake and returns the mover's `ehlo`.
    fn answer(&mut self, reply: &Reply) -> Ehlo {
        let Some(Message::Ehlo(ehlo)) = self.sent().into_iter().next() else { panic!("no ehlo was sent") };
        self.reply(reply);
        ehlo
    }

    /// Advances the time to the next connection attempt. Returns how long that took.
    fn until_next_attempt(&mut self) -> Duration {
        let start = self.now;
        while !self.effects.iter().any(|effect| matches!(effect, Effect::Connect { .. })) {
            self.now = self.shim.next_deadline().unwrap().max(self.now);
            self.feed(Event::Tick);
        }
        self.now.since(start)
    }
}

fn active(epoch: u64) -> Reply {
    let leadership = Some(Leadership { epoch: Epoch(epoch), timeout: TIMEOUT });
    Reply::Ehlo(EhloReply { lease_ms: 60_000, refused: Vec::new(), leadership })
}

/// Returns a mover that runs request 1 for the first of two servers.
fn served_by(epoch: u64) -> Fixture {
    let mut fixture = Fixture::new(ShimConfig::default());
    fixture.feed(Event::Resolved { servers: 2 });
    fixture.connect();
    fixture.answer(&active(epoch));
    fixture.run(&[1]);
    fixture.sent();
    fixture
}

#[test]
fn a_silent_daemon_is_left_within_its_timeout_and_the_work_is_claimed_at_the_next_one() {
    let mut fixture = served_by(7);
    assert_eq!(fixture.until_next_attempt(), TIMEOUT);
    assert_eq!(fixture.connect().1, 1);
    let ehlo = fixture.answer(&active(8));
    assert_eq!(ehlo.features.highest_epoch, Some(Epoch(7)));
    assert_eq!(ehlo.hai_list.unwrap().len(), 1);
    assert!(fixture.shim.is_ready() && fixture.shim.holds(&key(1)));
}

#[test]
fn a_reply_that_the_copytool_has_not_read_yet_does_not_count_as_silence() {
    let mut fixture = served_by(7);
    fixture.wait(TIMEOUT / 3);
    assert_eq!(fixture.sent(), [Message::Lease { serial: 1 }]);
    fixture.now += TIMEOUT * 2;
    fixture.feed(Event::Ended(end(1, 0)));
    fixture.reply(&Reply::Lease { serial: 1, lease_ms: 60_000 });
    fixture.feed(Event::Tick);
    assert!(fixture.shim.is_ready());
}

#[test]
fn a_remove_that_has_not_begun_is_claimed_only_within_the_lease() {
    for (absence_s, claimed) in [(0, &[1, 2, 3, 4][..]), (60, &[1, 3, 4])] {
        let mut fixture = served_by(7);
        fixture.dispatch(vec![item(Action::Remove, 2), item(Action::Remove, 3), item(Action::Restore, 4)]);
        fixture.take();
        fixture.feed(Event::Begun { key: key(3) });
        fixture.until_next_attempt();
        fixture.now += Duration::from_secs(absence_s);
        fixture.connect();
        let claims = fixture.answer(&active(8)).hai_list.unwrap();
        assert_eq!(claims.iter().map(|item| item.cookie).collect::<Vec<_>>(), claimed);
    }
}

#[test]
fn only_a_lower_epoch_is_rejected() {
    let single = Reply::Ehlo(EhloReply { lease_ms: 60_000, ..EhloReply::default() });
    for (reply, accepted) in
        [(active(6), false), (active(0), false), (active(7), true), (active(8), true), (single, true)]
    {
        let mut fixture = served_by(7);
        fixture.until_next_attempt();
        let lease = fixture.shim.lease_until();
        fixture.connect();
        fixture.answer(&reply);
        assert_eq!(fixture.shim.is_ready(), accepted, "{reply:?}");
        assert_eq!(fixture.shim.lease_until() > lease, accepted, "{reply:?}");
    }
}

#[test]
fn a_mover_that_is_always_redirected_lets_a_standby_forward_it() {
    let mut fixture = served_by(7);
    let mut redirects = 0;
    loop {
        fixture.until_next_attempt();
        fixture.connect();
        if !fixture.answer(&REDIRECT).features.other_hosts {
            break;
        }
        redirects += 1;
        assert!(redirects < 100);
    }
    assert_eq!(redirects, 8);
}
