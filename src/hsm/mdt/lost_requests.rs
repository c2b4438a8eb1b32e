//! Requests of which the MDT may know nothing: what is done about each, and when.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lustreapi_sys::Fid;
use rustc_hash::FxHashMap;

use crate::hsm::movers::error_window::Window;
use crate::hsm::table::requests::{Handle, Kind};
use crate::hsm::time::Mono;

/// Requests in doubt at a time; more of them stay where they are until the next keepalive.
const MOST: usize = 16_384;
/// How long the MDT may take to take a request again.
const GIVE_UP_AFTER: Duration = Duration::from_secs(7 * 86_400);
/// Requests remembered that movers ended with ENOENT and that were looked into.
const MOST_LOOKED_INTO: usize = 65_536;

/// What is done about a request in doubt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::hsm) enum Stage {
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
    Heard,
    /// The MDT is to take it again.
    Request,
    /// A REMOVE whose copy is gone: the MDT is told that it succeeded.
    End,
}

/// Those in which the MDT is asked whether it knows the request.
pub(super) const ASKED_ALIVE: [Stage; 3] = [Stage::Confirm, Stage::Redelivery, Stage::Heard];

#[derive(Debug)]
pub(in crate::hsm) struct Doubt {
    pub(in crate::hsm) stage: Stage,
    pub(in crate::hsm) since: Mono,
    pub(in crate::hsm) due: Mono,
    pub(in crate::hsm) tries: u32,
    /// Asked and not answered: the number of the question.
    pub(in crate::hsm) asked: Option<u64>,
    /// It came again while the MDT was asked to take it again, or its file was looked at; or the MDT has said once that it heard
    /// of its end.
    pub(in crate::hsm) back: bool,
    /// With what error its mover ended it.
    pub(in crate::hsm) status: i32,
    /// Its end was refused before: when the MDT still has it, it is ended there.
    pub(in crate::hsm) last: bool,
}

/// Requests in doubt.
#[derive(Debug, Default)]
pub(in crate::hsm) struct Doubts {
    pub(in crate::hsm) of: BTreeMap<Handle, Doubt>,
    pub(in crate::hsm) due: BTreeSet<(Mono, Handle)>,
    pub(in crate::hsm) asked: u32,
    pub(super) looked_into: LookedInto,
    pub(in crate::hsm) elsewhere: Elsewhere,
}

/// Requests that movers ended with an error of an MDT: of which file and kind, and whether it was cut off (else: unknown there).
type Looked = (Fid, Kind, bool);

/// What was looked into lately: the next such end is final, or a copytool that always says so would be asked for ever.
#[derive(Debug, Default)]
pub(in crate::hsm) struct LookedInto {
    ring: VecDeque<(Looked, Mono)>,
    last: FxHashMap<Looked, Mono>,
}

impl LookedInto {
    /// Whether this was looked into not long ago. If not, it is now.
    pub(in crate::hsm) fn again(&mut self, what: Looked, now: Mono) -> bool {
        const LONG_AGO: Duration = Duration::from_secs(86_400);
        if self.last.get(&what).is_some_and(|&at| now.since(at) < LONG_AGO) {
            return true;
        }
        self.last.insert(what, now);
        self.ring.push_back((what, now));
        if self.ring.len() > MOST_LOOKED_INTO
            && let Some((what, at)) = self.ring.pop_front()
            && self.last.get(&what) == Some(&at)
        {
            self.last.remove(&what);
        }
        false
    }
}

/// Requests that were done when a mover of ours came to begin or end them. Lustre gives all copytools of a mount all requests,
/// and tells nobody of the others (obdclass/kernelcomm.c `libcfs_kkuc_group_put`).
#[derive(Debug, Default)]
pub(in crate::hsm) struct Elsewhere {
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

impl Doubts {
    pub(in crate::hsm) fn len(&self) -> usize {
        self.of.len()
    }

    pub(in crate::hsm) fn is_full(&self) -> bool {
        self.of.len() >= MOST
    }

    /// Whether the MDT may still take its time over this one.
    pub(super) fn is_young(&self, handle: Handle, now: Mono) -> bool {
        self.of.get(&handle).is_some_and(|doubt| now.since(doubt.since) < GIVE_UP_AFTER)
    }

    pub(in crate::hsm) fn contains(&self, handle: Handle) -> bool {
        self.of.contains_key(&handle)
    }

    pub(in crate::hsm) fn plan(&mut self, handle: Handle, at: Mono) {
        if let Some(doubt) = self.of.get_mut(&handle) {
            self.due.remove(&(doubt.due, handle));
            doubt.due = at;
            self.due.insert((at, handle));
        }
    }

    pub(in crate::hsm) fn remove(&mut self, handle: Handle) {
        if let Some(doubt) = self.of.remove(&handle) {
            self.due.remove(&(doubt.due, handle));
            self.asked -= u32::from(doubt.asked.is_some());
        }
    }

    /// Notes the answer to a question asked in one of these stages. Returns the stage; `None` when somebody else asked, or it
    /// is older than the question.
    pub(in crate::hsm) fn answered(
        &mut self,
        handle: Handle,
        number: u64,
        stages: &[Stage],
    ) -> Option<Stage> {
        let is_asked = |doubt: &&mut Doubt| doubt.asked.is_some_and(|asked| number >= asked);
        let doubt =
            self.of.get_mut(&handle).filter(|doubt| stages.contains(&doubt.stage)).filter(is_asked)?;
        self.asked -= 1;
        doubt.asked = None;
        Some(doubt.stage)
    }

    /// Invariants, for tests and simulations.
    pub(in crate::hsm) fn check(&self) {
        let due: BTreeSet<_> =
            self.of.iter().filter(|(_, d)| d.asked.is_none()).map(|(&h, d)| (d.due, h)).collect();
        assert_eq!(due, self.due, "what is in doubt and not asked about has its time");
        let asked = self.of.values().filter(|doubt| doubt.asked.is_some()).count();
        assert_eq!(asked as u32, self.asked, "questions under way");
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
