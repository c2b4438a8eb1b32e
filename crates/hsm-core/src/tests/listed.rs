//! Requests from saved lists that a client submits with `queue`.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::*;

fn session() -> Session {
    let mut s = Session::new(with_lustre());
    s.connect(9);
    s.mover(1, "m0");
    s
}

/// Returns one request of each kind.
fn all() -> Vec<ActionItem> {
    vec![archive(1, "tag=a"), remove(2, ""), restore(3, "")]
}

impl Session {
    /// Answers the queries in `effects` and all that follow within `seconds`. `knows` decides by cookie
    /// whether the MDT knows a request. Returns the other effects.
    fn answer(&mut self, effects: Vec<Effect>, seconds: u64, knows: impl Fn(u64) -> bool) -> Vec<Effect> {
        self.answer_with(effects, seconds, &[], knows)
    }

    /// Like `answer`, for a restarted MDT that has forgotten the requests in `logged` but still has them in
    /// its log.
    fn answer_with(
        &mut self,
        mut effects: Vec<Effect>,
        seconds: u64,
        logged: &[u64],
        knows: impl Fn(u64) -> bool,
    ) -> Vec<Effect> {
        let mut others = Vec::new();
        for _ in 0..seconds {
            effects.extend(self.pass(1));
            while let Some(effect) = effects.pop() {
                let Effect::AskLustre(call) = effect else {
                    others.push(effect);
                    continue;
                };
                let answer = match call {
                    LustreCall::State { key, number } => {
                        let released = if key.cookie == 3 { HS_RELEASED } else { 0 };
                        let state =
                            Ok(FileState { states: HS_EXISTS | HS_ARCHIVED | released, archive_id: 1 });
                        LustreAnswer::State { key, number, state }
                    }
                    LustreCall::Released { .. } => call.answer(0),
                    LustreCall::Logged { key, number } => {
                        let action = match key.cookie {
                            1 => Action::Archive,
                            3 => Action::Restore,
                            _ => Action::Remove,
                        };
                        let is_logged = knows(key.cookie) || logged.contains(&key.cookie);
                        LustreAnswer::Logged { key, number, logged: Ok(is_logged.then_some(action)) }
                    }
                    LustreCall::KeepAlive { key, .. } => {
                        call.answer(if knows(key.cookie) { 0 } else { ENOENT })
                    }
                    LustreCall::Request { .. } => {
                        others.push(Effect::AskLustre(call.clone()));
                        call.answer(0)
                    }
                };
                effects.extend(self.mdt_reply(answer));
            }
        }
        others
    }
}

/// A saved list may bring back only requests that the MDT still has. Otherwise an outdated list, or one from
/// another file system, could remove copies.
#[test]
fn listed_requests_unknown_to_the_mdt_are_dropped() {
    for waits in [true, false] {
        let mut s = session();
        if waits {
            s.recv(1, ANY);
        }
        let effects = s.queue(9, all());
        assert_eq!(*replies(&effects, 9)[0], Reply::Queue { enqueued: 3, skipped: 0, status: 0, error: "" });
        // The requests are checked either when a mover waits for work, or by the next round of keepalives.
        let effects = s.answer(effects, 1000, |_| false);
        assert_eq!(cookies(&effects, 1), [0; 0], "{waits}");
        assert_eq!(calls(&effects).count(), 0, "{waits}: {effects:?}");
        assert_eq!(s.core.counters().pending, [0; 3], "{waits}");
    }
}

/// The store records that a request came from a list, so a restarted daemon still verifies it.
#[test]
fn listed_requests_are_still_verified_after_a_restart() {
    let mut s = session();
    s.queue(9, vec![ActionItem { extra: "\"x\":1".into(), ..remove(2, "") }, remove(4, "")]);
    let requests: Vec<_> = puts(&s).map(|item| (item.clone(), None)).collect();
    assert_eq!(requests.len(), 2);
    let mut s = session();
    s.recover(requests, false);
    let effects = s.answer(Vec::new(), 1000, |cookie| cookie == 2);
    assert_eq!(calls(&effects).count(), 0, "{effects:?}");
    let effects = s.recv(1, ANY);
    let effects = s.answer(effects, 1, |_| true);
    let work = list(&effects, 1).unwrap();
    assert_eq!(
        (work.items.len(), &*work.items[0].extra),
        (1, "\"x\":1"),
        "movers must not receive the list marker"
    );
}

/// Regression test from the simulator: the daemon and the MDT both restarted after the request was queued. It
/// is in the MDT's log, so it must be resubmitted.
#[test]
fn a_listed_request_in_the_mdt_log_is_resubmitted() {
    let mut s = session();
    let item = ActionItem { extra: "\"hai_from_list\":true".into(), ..remove(2, "") };
    s.recover(vec![(item, None)], false);
    let effects = s.answer_with(Vec::new(), 1000, &[2], |_| false);
    assert_eq!(resubmitted_cookies(&effects).len(), 1, "{effects:?}");
}

#[test]
fn confirmed_listed_requests_are_treated_like_any_other() {
    let mut s = session();
    s.queue(9, all());
    s.answer(Vec::new(), 200, |_| true);
    // The MDT restarts. Archives and removes are resubmitted like those that came through the kernel pipe.
    let effects = s.answer(Vec::new(), 1000, |_| false);
    assert_eq!(
        resubmitted_cookies(&effects),
        [2],
        "only the remove is resubmitted: the archive is done, and the MDT redelivers restores"
    );
}

/// A list is older than the coordinator's state, so it does not count as a new delivery of a known request.
#[test]
fn a_list_does_not_affect_known_requests() {
    let mut s = session();
    s.runs(restore(1, ""));
    assert_eq!(
        *replies(&s.queue(9, vec![restore(1, "")]), 9)[0],
        Reply::Queue { enqueued: 0, skipped: 1, status: 0, error: "" }
    );
    assert_eq!((s.core.counters().duplicates, s.core.counters().redeliveries), (1, 0));
}
