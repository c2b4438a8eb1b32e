//! Requests of which the MDT may know nothing: what is done about each, and when.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::questions::Questions;
use crate::collections::{Deadlines, Recent, Window};
use crate::ids::Handle;

/// Requests that may be lost at a time; more of them stay where they are until the next keepalive.
const MOST: usize = 16_384;
/// How long the MDT may take to take a request again.
const GIVE_UP_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// What is done about a request that may be lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The MDT did not know it: is there anything left to do for the file?
    First,
    /// It came from a list, and the MDT did not know it: is it at least in the MDT's log?
    Logged,
    /// It is asked again before anything is done.
    Confirm,
    /// It did not know it again: is there still anything left to do?
    Wanted,
    /// A restore: the MDT will send it again, or has given it up.
    Redelivery,
    /// Its mover ended it with ENOENT, which may be the MDT's answer: is there anything left to do for the file?
    Look,
    /// A restore that a mover ended with an error: has the MDT heard that, or did it send the restore again?
    Acknowledged,
    /// The MDT is to take it again.
    Request,
    /// A REMOVE whose copy is gone: the MDT is told that it succeeded.
    End,
}

/// Those in which the MDT is asked whether it knows the request.
pub(super) const ASKED_ALIVE: [Stage; 3] = [Stage::Confirm, Stage::Redelivery, Stage::Acknowledged];

/// What is being found out about a request.
#[derive(Debug)]
pub struct LostRequest {
    pub(super) stage: Stage,
    pub(super) since: Mono,
    pub(super) tries: u32,
    /// It came again while the MDT was asked to take it again, or its file was looked at; or the MDT has said once that it heard
    /// of its end.
    pub(super) back: bool,
    /// With what error its mover ended it.
    pub(super) status: i32,
    /// The mover that reported that error.
    pub(super) mover: String,
    /// Its end was refused before: when the MDT still has it, it is ended there.
    pub(super) last: bool,
}

impl LostRequest {
    pub(super) fn new(stage: Stage) -> Self {
        Self { stage, since: Mono(0), tries: 0, back: false, status: 0, mover: String::new(), last: false }
    }
}

/// Requests that may be lost.
#[derive(Debug, Default)]
pub struct LostRequests {
    pub(super) of: BTreeMap<Handle, LostRequest>,
    pub(super) due: Deadlines<Handle>,
    pub(super) asked: Questions<Handle>,
    pub(super) looked_into: LookedInto,
    pub(super) elsewhere: Elsewhere,
}

/// Requests that movers ended with an error of an MDT: of which file and kind, and whether it was cut off (else: unknown there).
type Looked = (Fid, Kind, bool);

/// What was looked into lately: the next such end is final, or a copytool that always says so would be asked for ever.
#[derive(Debug, Default)]
pub struct LookedInto(Recent<Looked, Mono>);

impl LookedInto {
    /// Whether this was looked into not long ago. If not, it is now.
    pub(super) fn again(&mut self, what: Looked, now: Mono) -> bool {
        const LONG_AGO: Duration = Duration::from_secs(86_400);
        let again = self.0.get(&what).is_some_and(|at| now.since(at) < LONG_AGO);
        if !again {
            self.0.add(what, now);
        }
        again
    }
}

/// Requests that were done when a mover of ours came to begin or end them. Lustre gives all copytools of a mount all requests,
/// and tells nobody of the others (obdclass/kernelcomm.c `libcfs_kkuc_group_put`).
#[derive(Debug, Default)]
pub struct Elsewhere {
    lately: Window,
    told: Option<Mono>,
}

impl Elsewhere {
    /// One more. Returns whether that is to be told: a restart of an MDT makes a few of them as well.
    pub(super) fn is_suspicious(&mut self, now: Mono) -> bool {
        const LATELY: Duration = Duration::from_secs(600);
        const MANY: u32 = 10;
        const TELL_EVERY: Duration = Duration::from_secs(3600);
        self.lately.add(LATELY, now, true);
        let told = self.told.is_some_and(|at| now.since(at) < TELL_EVERY);
        let tell = !told && self.lately.counts(LATELY, now).1 >= MANY;
        if tell {
            self.told = Some(now);
        }
        tell
    }
}

impl LostRequests {
    pub(super) fn is_full(&self) -> bool {
        self.of.len() >= MOST
    }

    /// Whether the MDT may still take its time over this one.
    pub(super) fn is_young(&self, handle: Handle, now: Mono) -> bool {
        self.of.get(&handle).is_some_and(|lost| now.since(lost.since) < GIVE_UP_AFTER)
    }

    pub(super) fn remove(&mut self, handle: Handle) {
        self.of.remove(&handle);
        self.due.clear(&handle);
        self.asked.withdraw(&handle);
    }

    /// Takes the answer to a question asked in one of these stages. Returns the stage; `None` when somebody else asked, or it
    /// is older than the question.
    pub(super) fn answered(&mut self, handle: Handle, number: u64, stages: &[Stage]) -> Option<Stage> {
        let stage = self.of.get(&handle).map(|lost| lost.stage).filter(|stage| stages.contains(stage))?;
        self.asked.take(&handle, number).map(|()| stage)
    }

    pub(super) fn check(&self) {
        let is_followed = |handle| self.due.is_set(handle) != self.asked.get(handle).is_some();
        assert!(self.of.keys().all(is_followed), "what is not asked about has its time");
        assert_eq!(self.of.len(), self.due.len() + self.asked.len(), "questions under way");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_copytool_shows_by_what_it_does_and_is_told_of_once() {
        let mut elsewhere = Elsewhere::default();
        let mut at = |second: u64| elsewhere.is_suspicious(Mono(second * 1_000_000_000));
        assert!((0..9).all(|second| !at(second)));
        assert!(!at(700), "those are long ago");
        let told: Vec<u64> = (701..720).filter(|second| at(*second)).collect();
        assert_eq!(told, [709]);
        assert_eq!((4400..4420).filter(|second| at(*second)).count(), 1);
    }
}
