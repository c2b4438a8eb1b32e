//! A mock MDT: helpers that extract the coordinator's queries and send replies.

use lustreapi_sys::abi::HS_EXISTS;

use super::*;

/// Returns a configuration with pre-dispatch checks.
pub(super) fn asking() -> HsmConfig {
    HsmConfig { ask_lustre: true, ..config() }
}

/// Returns a configuration with a timeout of 400 s, so that each request gets a keepalive every 100 s.
pub(super) fn with_keepalives() -> HsmConfig {
    HsmConfig { request_timeout: Duration::from_secs(400), ..config() }
}

/// Returns a configuration with both pre-dispatch checks and keepalives.
pub(super) fn with_lustre() -> HsmConfig {
    HsmConfig { ask_lustre: true, ..with_keepalives() }
}

pub(super) fn calls(effects: &[Effect]) -> impl DoubleEndedIterator<Item = &LustreCall> {
    effects.iter().filter_map(|effect| if let Effect::AskLustre(call) = effect { Some(call) } else { None })
}

/// Returns the keepalives (`alive`) and file state queries (`state`), each with its cookie.
pub(super) fn questions(effects: &[Effect]) -> Vec<(&'static str, u64)> {
    let question = |call: &LustreCall| match call {
        LustreCall::KeepAlive { key, .. } => Some(("alive", key.cookie)),
        LustreCall::State { key, .. } => Some(("state", key.cookie)),
        _ => None,
    };
    calls(effects).filter_map(question).collect()
}

/// Returns the cookies of the keepalives in these effects.
pub(super) fn keepalives(effects: &[Effect]) -> Vec<u64> {
    questions(effects).into_iter().filter_map(|(what, cookie)| (what == "alive").then_some(cookie)).collect()
}

/// Returns the cookies of the file state queries in these effects.
pub(super) fn state_queries(effects: &[Effect]) -> Vec<u64> {
    questions(effects).into_iter().filter_map(|(what, cookie)| (what == "state").then_some(cookie)).collect()
}

/// Returns the requests that these effects resubmit.
pub(super) fn requested(effects: &[Effect]) -> Vec<ActionItem> {
    let item = |call: &LustreCall| match call {
        LustreCall::Request { item, .. } => Some((**item).clone()),
        _ => None,
    };
    calls(effects).filter_map(item).collect()
}

/// Returns the cookies of the requests that these effects resubmit.
pub(super) fn resubmitted_cookies(effects: &[Effect]) -> Vec<u64> {
    requested(effects).iter().map(|item| item.cookie).collect()
}

/// Returns the query number of the first keepalive.
pub(super) fn first_number(effects: &[Effect]) -> Option<u64> {
    calls(effects).find_map(|call| match call {
        LustreCall::KeepAlive { number, .. } => Some(*number),
        _ => None,
    })
}

/// Returns the key of a request whose cookie differs from its file's object id.
pub(super) fn of_file(oid: u32, cookie: u64) -> RequestKey {
    RequestKey { cookie, fid: fid(oid) }
}

/// Identifies a request by its key, or by a number that is both its file's object id and its cookie.
pub(super) trait IntoKey {
    fn into_key(self) -> RequestKey;
}

impl IntoKey for u32 {
    fn into_key(self) -> RequestKey {
        key(self)
    }
}

impl IntoKey for RequestKey {
    fn into_key(self) -> RequestKey {
        self
    }
}

/// A reply number that satisfies every open query.
const LATEST: u64 = u64::MAX;

impl Session {
    pub(super) fn mdt_reply(&mut self, answer: LustreAnswer) -> Vec<Effect> {
        self.event(Event::LustreAnswered(answer))
    }

    pub(super) fn alive(&mut self, which: impl IntoKey, errno: i32) -> Vec<Effect> {
        self.mdt_reply(LustreAnswer::KeptAlive { key: which.into_key(), number: LATEST, errno })
    }

    pub(super) fn file_state(&mut self, which: impl IntoKey, state: Result<FileState, i32>) -> Vec<Effect> {
        self.mdt_reply(LustreAnswer::State { key: which.into_key(), number: LATEST, state })
    }

    /// Replies to a state query for a file in archive 1.
    pub(super) fn answer_state(&mut self, which: impl IntoKey, state: Result<u32, i32>) -> Vec<Effect> {
        self.file_state(which, state.map(|states| FileState { states, archive_id: 1 }))
    }

    /// Replies to a state query with these flags and `HS_EXISTS`.
    pub(super) fn state(&mut self, which: impl IntoKey, states: u32) -> Vec<Effect> {
        self.answer_state(which, Ok(states | HS_EXISTS))
    }

    pub(super) fn answer_request(&mut self, which: impl IntoKey, errno: i32) -> Vec<Effect> {
        self.mdt_reply(LustreAnswer::Requested { key: which.into_key(), number: LATEST, errno })
    }

    /// Replies to a completion.
    pub(super) fn ended(&mut self, which: impl IntoKey, errno: i32) -> Vec<Effect> {
        self.event(Event::LustreEnded { key: which.into_key(), errno })
    }

    /// Replies that the MDT knows a recovered request and has it in its log.
    pub(super) fn confirm_recovered(&mut self, oid: u32) -> Vec<Effect> {
        let logged =
            LustreAnswer::Logged { key: key(oid), number: LATEST, logged: Ok(Some(Action::Archive)) };
        [self.alive(oid, 0), self.mdt_reply(logged)].concat()
    }
}
