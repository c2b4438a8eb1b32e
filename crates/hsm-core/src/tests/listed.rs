//! Requests of lists that somebody saved, handed in with `queue`.

use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS, HS_RELEASED};

use super::*;

fn session() -> Session {
    let mut s = Session::new(with_lustre());
    s.connect(9);
    s.mover(1, "m0");
    s
}

/// One of each kind.
fn all() -> Vec<ActionItem> {
    vec![archive(1, "tag=a"), remove(2, ""), restore(3, "")]
}

impl Session {
    /// Answers these questions and all that come for so long: what the MDT knows, and in what state its files are. Returns what
    /// else happened.
    fn answer(&mut self, effects: Vec<Effect>, seconds: u64, knows: impl Fn(u64) -> bool) -> Vec<Effect> {
        self.answer_with(effects, seconds, &[], knows)
    }

    /// The same for an MDT that has restarted: it has forgotten these and has their records.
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
                effects.extend(self.hear(answer));
            }
        }
        others
    }
}

/// A list can only bring back what its MDT still has: an old one, or another file system's, would remove copies.
#[test]
fn what_only_a_list_knows_is_neither_done_nor_asked_for() {
    for waits in [true, false] {
        let mut s = session();
        if waits {
            s.recv(1, ANY);
        }
        let effects = s.queue(9, all());
        assert_eq!(*replies(&effects, 9)[0], Reply::Queue { enqueued: 3, skipped: 0, status: 0, error: "" });
        // A mover looks for work, or nobody does until the next round of keepalives.
        let effects = s.answer(effects, 1000, |_| false);
        assert_eq!(cookies(&effects, 1), [0; 0], "{waits}");
        assert_eq!(calls(&effects).count(), 0, "{waits}: {effects:?}");
        assert_eq!(s.core.counters().pending, [0; 3], "{waits}");
    }
}

/// The next daemon knows from the store that it must ask.
#[test]
fn a_restart_does_not_make_a_request_of_it() {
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
    assert_eq!((work.items.len(), &*work.items[0].extra), (1, "\"x\":1"), "movers see none of that");
}

/// Found by the simulator: the daemon and the MDT have restarted since it was handed in. It is as wanted as any other.
#[test]
fn what_is_in_the_log_is_asked_for_again() {
    let mut s = session();
    let item = ActionItem { extra: "\"hai_from_list\":true".into(), ..remove(2, "") };
    s.recover(vec![(item, None)], false);
    let effects = s.answer_with(Vec::new(), 1000, &[2], |_| false);
    assert_eq!(asked(&effects).len(), 1, "{effects:?}");
}

#[test]
fn what_the_mdt_has_is_done_and_is_then_as_good_as_any() {
    let mut s = session();
    s.queue(9, all());
    s.answer(Vec::new(), 200, |_| true);
    // It restarts: archives and removes are asked for again, as if they had come through the pipe.
    let effects = s.answer(Vec::new(), 1000, |_| false);
    assert_eq!(asked(&effects), [2], "the archive is done already, a restore comes by itself");
}

/// A list says nothing of what is here: it is older.
#[test]
fn what_is_here_stays_as_it_is() {
    let mut s = session();
    s.runs(restore(1, ""));
    assert_eq!(
        *replies(&s.queue(9, vec![restore(1, "")]), 9)[0],
        Reply::Queue { enqueued: 0, skipped: 1, status: 0, error: "" }
    );
    assert_eq!((s.core.counters().duplicates, s.core.counters().redeliveries), (1, 0));
}
