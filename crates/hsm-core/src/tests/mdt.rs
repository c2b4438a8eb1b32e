//! The MDT as the tests play it: what it is asked, and what it answers.

use lustreapi_sys::abi::HS_EXISTS;

use super::*;

/// There is an MDT to ask before requests are sent.
pub(super) fn asking() -> HsmConfig {
    HsmConfig { ask_lustre: true, ..config() }
}

/// A timeout of 400 s: every request is kept alive each 100 s.
pub(super) fn watched() -> HsmConfig {
    HsmConfig { request_timeout: Duration::from_secs(400), ..config() }
}

/// Both.
pub(super) fn with_lustre() -> HsmConfig {
    HsmConfig { ask_lustre: true, ..watched() }
}

pub(super) fn calls(effects: &[Effect]) -> impl DoubleEndedIterator<Item = &LustreCall> {
    effects.iter().filter_map(|effect| if let Effect::AskLustre(call) = effect { Some(call) } else { None })
}

/// What is asked: `alive` and `state` with the cookie.
pub(super) fn questions(effects: &[Effect]) -> Vec<(&'static str, u64)> {
    let question = |call: &LustreCall| match call {
        LustreCall::KeepAlive { key, .. } => Some(("alive", key.cookie)),
        LustreCall::State { key, .. } => Some(("state", key.cookie)),
        _ => None,
    };
    calls(effects).filter_map(question).collect()
}

/// Cookies kept alive by these effects.
pub(super) fn kept(effects: &[Effect]) -> Vec<u64> {
    questions(effects).into_iter().filter_map(|(what, cookie)| (what == "alive").then_some(cookie)).collect()
}

/// Those of which the file's state is asked for.
pub(super) fn looked(effects: &[Effect]) -> Vec<u64> {
    questions(effects).into_iter().filter_map(|(what, cookie)| (what == "state").then_some(cookie)).collect()
}

/// Requests for which the MDT is asked anew.
pub(super) fn requested(effects: &[Effect]) -> Vec<ActionItem> {
    let item = |call: &LustreCall| match call {
        LustreCall::Request { item, .. } => Some((**item).clone()),
        _ => None,
    };
    calls(effects).filter_map(item).collect()
}

/// Their cookies.
pub(super) fn asked(effects: &[Effect]) -> Vec<u64> {
    requested(effects).iter().map(|item| item.cookie).collect()
}

/// The number of the first keepalive.
pub(super) fn first_number(effects: &[Effect]) -> Option<u64> {
    calls(effects).find_map(|call| match call {
        LustreCall::KeepAlive { number, .. } => Some(*number),
        _ => None,
    })
}

/// A request whose cookie is not the number of its file.
pub(super) fn of_file(oid: u32, cookie: u64) -> RequestKey {
    RequestKey { cookie, fid: fid(oid) }
}

/// What names a request: its key, or the number that is both its file and its cookie.
pub(super) trait Which {
    fn into_key(self) -> RequestKey;
}

impl Which for u32 {
    fn into_key(self) -> RequestKey {
        key(self)
    }
}

impl Which for RequestKey {
    fn into_key(self) -> RequestKey {
        self
    }
}

/// The number of an answer that is younger than every question.
const LATEST: u64 = u64::MAX;

impl Session {
    pub(super) fn hear(&mut self, answer: LustreAnswer) -> Vec<Effect> {
        self.event(Event::LustreAnswered(answer))
    }

    pub(super) fn alive(&mut self, which: impl Which, errno: i32) -> Vec<Effect> {
        self.hear(LustreAnswer::KeptAlive { key: which.into_key(), number: LATEST, errno })
    }

    pub(super) fn file_state(&mut self, which: impl Which, state: Result<FileState, i32>) -> Vec<Effect> {
        self.hear(LustreAnswer::State { key: which.into_key(), number: LATEST, state })
    }

    /// Of a file of archive 1.
    pub(super) fn answer_state(&mut self, which: impl Which, state: Result<u32, i32>) -> Vec<Effect> {
        self.file_state(which, state.map(|states| FileState { states, archive_id: 1 }))
    }

    /// Of one that HSM knows.
    pub(super) fn state(&mut self, which: impl Which, states: u32) -> Vec<Effect> {
        self.answer_state(which, Ok(states | HS_EXISTS))
    }

    pub(super) fn answer_request(&mut self, which: impl Which, errno: i32) -> Vec<Effect> {
        self.hear(LustreAnswer::Requested { key: which.into_key(), number: LATEST, errno })
    }

    /// Its answer to an end.
    pub(super) fn ended(&mut self, which: impl Which, errno: i32) -> Vec<Effect> {
        self.event(Event::LustreEnded { key: which.into_key(), errno })
    }

    /// The MDT has a request of before the start, and its log as well.
    pub(super) fn still_there(&mut self, oid: u32) -> Vec<Effect> {
        let logged =
            LustreAnswer::Logged { key: key(oid), number: LATEST, logged: Ok(Some(Action::Archive)) };
        [self.alive(oid, 0), self.hear(logged)].concat()
    }
}
