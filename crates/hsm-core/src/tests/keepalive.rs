//! Keepalives and the handling of their replies.

use super::*;

impl Session {
    /// Advances the clock in one-second steps and answers each keepalive with success. Returns the keepalive
    /// times by cookie.
    pub(super) fn live(&mut self, seconds: u64) -> std::collections::BTreeMap<u64, Vec<u64>> {
        let mut times = std::collections::BTreeMap::<u64, Vec<u64>>::new();
        for _ in 0..seconds {
            for call in calls(&self.pass(1)) {
                let LustreCall::KeepAlive { key, .. } = *call else { continue };
                times.entry(key.cookie).or_default().push(self.now.mono.0 / SECOND);
                self.alive(key, 0);
            }
        }
        times
    }
}

/// Returns the longest interval between keepalives, including the one from `from` to the first.
fn longest_gap(from: u64, times: &[u64]) -> u64 {
    let mut before = from;
    times.iter().map(|&at| at - std::mem::replace(&mut before, at)).max().unwrap_or(u64::MAX)
}

#[test]
fn waiting_requests_get_a_keepalive_every_quarter_of_the_timeout() {
    let mut s = Session::new(HsmConfig { host_mappings: vec![any("tag=n0", &["m0"])], ..with_keepalives() });
    let from = s.now.mono.0 / SECOND;
    // Cover a queued request, one for an absent host, and one that waits for its file.
    s.mover(1, "m1");
    s.lustre(vec![archive(1, ""), archive(2, "tag=n0"), restore(3, "")]);
    assert_eq!(s.work(1, limits(1, 0, 0)), [1]);
    s.lustre(vec![item(Action::Archive, 1, 4, "")]);
    assert_eq!(s.core.counters().waiting_for_file, 1);
    let times = s.live(1000);
    assert_eq!(times.keys().copied().collect::<Vec<_>>(), [1, 2, 3, 4]);
    for (cookie, times) in &times {
        assert!((9..=12).contains(&times.len()), "{cookie}: {times:?}");
        assert!(longest_gap(from, times) <= 105, "{cookie}: {times:?}");
    }
    assert_eq!(s.waiting(), 3, "the requests must outlive the timeout");
}

#[test]
fn keepalives_are_spread_evenly_while_the_table_grows() {
    let mut s = Session::new(with_keepalives());
    let from = s.now.mono.0 / SECOND;
    let mut times = std::collections::BTreeMap::<u64, Vec<u64>>::new();
    let mut max_per_second = 0;
    for second in 0..350u64 {
        // Grow the table in the middle of rounds.
        if second < 200 && second % 20 == 0 {
            let first = second as u32 * 50 + 1;
            s.event_unchecked(Event::Lustre {
                items: (first..first + 1000).map(|oid| archive(oid, "")).collect(),
            });
        }
        s.now.mono += Duration::from_secs(1);
        let mut in_second = 0;
        while s.core.next_deadline().is_some_and(|at| at <= s.now.mono) {
            let effects = s.event_unchecked(Event::Tick);
            s.now.mono.0 += 1000;
            for cookie in keepalives(&effects) {
                in_second += 1;
                times.entry(cookie).or_default().push(s.now.mono.0 / SECOND - from);
                let answer = LustreAnswer::KeptAlive { key: key(cookie as u32), number: u64::MAX, errno: 0 };
                s.event_unchecked(Event::LustreAnswered(answer));
            }
        }
        max_per_second = max_per_second.max(in_second);
    }
    assert_eq!(times.len(), 10_000);
    for (cookie, times) in &times {
        let admitted = (cookie - 1) / 1000 * 20;
        assert!(longest_gap(admitted, times) <= 110, "request {cookie}, admitted at {admitted} s: {times:?}");
    }
    // An even pace is 10,000 keepalives in 100 s.
    assert!(max_per_second < 400, "{max_per_second} keepalives in one second");
}

#[test]
fn the_rate_and_the_unanswered_keepalives_per_mdt_are_limited() {
    let mut s = Session::new(HsmConfig { keepalive_rate: 50, ..with_keepalives() });
    s.lustre((1..=3000).map(|oid| archive(oid, "")).collect());
    // After a start, the daemon sends keepalives as fast as the rate limit allows.
    s.recover(Vec::new(), false);
    let mut sent = 0;
    for _ in 0..10 {
        let cookies = keepalives(&s.pass(1));
        assert!(cookies.len() <= 60, "{}", cookies.len());
        sent += cookies.len();
        for cookie in cookies {
            s.alive(cookie as u32, 0);
        }
    }
    assert!((400..600).contains(&sent), "{sent}");
    // The MDT of this FID sequence does not reply.
    let mut silent = Session::new(with_keepalives());
    silent.lustre((1..=3000).map(|oid| archive(oid, "")).collect());
    assert_eq!(keepalives(&silent.pass(300)).len(), 1024);
    // Keepalives for another sequence are still sent.
    let other = ActionItem { fid: Fid::new(0x2_4000_0401, 1, 0), ..archive(9999, "") };
    silent.lustre(vec![other]);
    assert_eq!(keepalives(&silent.pass(101)), [9999]);
    // One reply from the first MDT allows one more keepalive.
    silent.alive(1, 0);
    assert_eq!(keepalives(&silent.pass(101)).len(), 1);
}

#[test]
fn a_low_rate_is_reached_but_not_exceeded() {
    for rate in [1, 5, 20, 45] {
        let mut s = Session::new(HsmConfig { keepalive_rate: rate, ..with_keepalives() });
        s.lustre((1..=600).map(|oid| archive(oid, "")).collect());
        s.recover(Vec::new(), false);

        let sent = keepalives(&s.pass(10)).len() as u32;
        assert!((9 * rate..=10 * rate + 1).contains(&sent), "{sent} keepalives in 10 s at rate {rate}");
    }
}

#[test]
fn no_keepalives_are_sent_when_idle_or_disabled() {
    let mut s = Session::new(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    assert!(s.core.next_deadline().is_some());
    s.lustre(vec![cancel(1)]);
    assert_eq!(s.core.next_deadline(), None, "an idle coordinator must have no timer");
    let mut off = Session::new(config());
    off.lustre(vec![archive(1, "")]);
    assert_eq!(keepalives(&off.pass(100_000)), [0; 0]);
}

/// The value from Lustre overrides the configured one, unless keepalives are off.
#[test]
fn the_timeout_from_lustre_overrides_the_configuration() {
    for (configured, want) in [(400, 10), (0, 0)] {
        let timeout = Duration::from_secs(configured);
        let mut s = Session::new(HsmConfig { request_timeout: timeout, ..config() });
        s.event(Event::RequestTimeout(Duration::from_secs(40)));
        s.lustre(vec![archive(1, "")]);
        let times = s.live(100).remove(&1).unwrap_or_default();
        assert!(times.len().abs_diff(want) <= 1, "{times:?}");
    }
}

#[test]
fn running_requests_get_keepalives_while_their_mover_is_alive() {
    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Fate {
        Stays,
        /// The mover stays connected, but its lease expires.
        Hangs,
        Away,
    }
    use Fate::*;
    // Columns: the mover supports leases, its fate, the observed seconds, and the expected number of
    // keepalives.
    let cases =
        [(false, Stays, 1000, 10), (true, Stays, 1000, 10), (true, Hangs, 1000, 0), (false, Away, 500, 5)];
    for (lease, fate, seconds, want) in cases {
        let mut s = Session::new(with_keepalives());
        s.join(1, Ehlo { features: Features { lease, ..Features::default() }, ..ours("m0", None) });
        s.runs(archive(1, ""));
        if fate == Away {
            s.disconnect(1);
        }
        if fate == Hangs {
            s.pass(61);
        }
        let mut times = Vec::new();
        for second in 0..seconds {
            if lease && fate == Stays && second % 30 == 0 {
                s.message(1, Message::Lease { serial: second });
            }
            times.extend(s.live(1).remove(&1).unwrap_or_default());
        }
        assert!(times.len().abs_diff(want) <= 1, "{lease} {fate:?}: {times:?}");
    }
}

#[test]
fn keepalives_stop_after_the_maximum_running_time() {
    let mut s = Session::with_mover(HsmConfig {
        keepalive_running_max: Duration::from_secs(1000),
        ..with_keepalives()
    });
    s.runs(archive(1, ""));
    assert!(s.live(900).remove(&1).unwrap_or_default().len() >= 8);
    s.live(300);
    assert_eq!(s.live(1000).remove(&1), None);
    // The limit no longer applies once the request is requeued.
    s.disconnect(1);
    s.live(700);
    assert!(s.live(300).remove(&1).unwrap_or_default().len() >= 2);
}

/// A keepalive reveals a user's cancel that is stuck at the MDT behind `max_requests`.
#[test]
fn a_keepalive_reveals_a_cancel() {
    for running in [false, true] {
        let mut s = Session::with_mover(with_keepalives());
        s.lustre(vec![archive(1, "tag=a")]);
        if running {
            assert_eq!(s.work(1, ANY), [1]);
            assert_eq!(s.work(1, ANY), [0; 0]);
        }
        let effects = s.alive(1, ECANCELED);
        if running {
            let work = list(&effects, 1).unwrap();
            assert_eq!((work.items[0].action, work.items[0].cookie), (Action::Cancel, 1));
            // The mover gets one cancel, however often the MDT reports it.
            assert_eq!(s.work(1, ANY), [0; 0]);
            assert_eq!(cookies(&s.alive(1, ECANCELED), 1), [0; 0]);
            s.done(1, 1, 1, 125);
        } else {
            assert_eq!(completions(&effects), [(1, 125)]);
        }
        let counters = s.core.counters();
        assert_eq!((counters.pending[2], counters.running[2], counters.found_cancelled), (0, 0, 1));
        // The real cancel finally arrives.
        s.lustre(vec![cancel(1)]);
        s.ended(1, ENOENT);
        assert_eq!(s.core.counters().ending, 0);
    }
}

#[test]
fn an_inconclusive_reply_has_no_effect() {
    for errno in [EAGAIN, 4, 5, 38, 107, 110, 1] {
        let mut s = Session::with_mover(with_keepalives());
        s.lustre(vec![archive(1, "")]);
        assert_eq!(keepalives(&s.pass(101)), [1]);
        s.alive(1, errno);
        assert_eq!(s.core.counters().unanswered, 1);
        assert_eq!(keepalives(&s.pass(101)), [1], "the next round must send another keepalive");
        assert_eq!(s.work(1, ANY), [1]);
    }
}

/// Replies about a completed request, and unsolicited replies, have no effect.
#[test]
fn late_answers_are_harmless() {
    let mut s = Session::with_mover(with_keepalives());
    s.lustre(vec![archive(1, "")]);
    assert_eq!(keepalives(&s.pass(101)), [1]);
    assert_eq!(s.work(1, ANY), [1]);
    s.done(1, 1, 1, 0);
    for errno in [0, ENOENT, ECANCELED, EAGAIN] {
        assert_eq!(s.alive(1, errno), []);
    }
    assert_eq!(s.core.counters().ended, 1);
}
