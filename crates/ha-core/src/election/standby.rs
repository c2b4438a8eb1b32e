//! The standby's side of the election. It keeps its local copy of the state up to date without parsing it,
//! and claims the leadership when there is no leader. If its copy has records that etcd has lost, it claims
//! the leadership even from a current leader.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::Epoch;
use coordinatool_ha_model::state::{Lineage, Position, State};

use super::etcd::{Answer, Change, Error, Request, Transaction};
use super::keys::{BASE, Base, HEAD, Head, Member, REIGN, Reign};
use super::lease::Lease;
use super::{Leader, Output};
use crate::election::keys;

/// The content of a manager's local state file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum LocalCopy {
    /// The file holds no state.
    Empty,
    /// The state of a manager that has never used etcd.
    Unshared,
    /// All records up to this batch.
    At(Position),
}

impl LocalCopy {
    /// Classifies the state that was loaded from the local file.
    pub fn of(state: &State) -> Self {
        match state.lineage.last() {
            Some(position) => Self::At(position),
            None if state.manager.is_some() => Self::Unshared,
            None => Self::Empty,
        }
    }

    /// Returns true if the copy has records that a state with this lineage lacks.
    pub(super) fn is_ahead_of(self, lineage: &Lineage) -> bool {
        match self {
            Self::Empty => false,
            Self::Unshared => true,
            Self::At(position) => !lineage.contains(position),
        }
    }
}

/// The next etcd transaction of a standby.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Poll,
    Register,
    Claim,
    /// Fetch this part of the snapshot.
    Part(usize),
    /// Fetch the batches after the snapshot if `whole` is set, otherwise those after the local copy.
    Log {
        whole: bool,
    },
}

/// The result of the latest poll of etcd.
#[derive(Debug, Default)]
struct View {
    read: Answer,
    reign: Option<Reign>,
    head: Head,
    base: Base,
}

/// The election state of a manager that is not the leader.
#[derive(Debug)]
pub struct Standby {
    me: Member,
    lease: Lease,
    copy: LocalCopy,
    /// This process wrote the local copy, so the copy cannot end in a partial batch.
    copied: bool,
    view: View,
    /// When the current leader, or the absence of one, was first seen.
    led_since: Mono,
    is_outranked: bool,
    step: Step,
    due: Mono,
    /// The latest request was a lease grant or renewal.
    renews: bool,
    fetched: Vec<u8>,
    trouble: Option<String>,
}

impl Standby {
    /// Creates the state of a newly started manager process.
    pub fn new(me: Member, lease: Duration, copy: LocalCopy) -> Self {
        Self {
            lease: Lease::new(me.run, lease),
            me,
            copy,
            copied: false,
            view: View::default(),
            led_since: Mono(0),
            is_outranked: false,
            step: Step::Poll,
            due: Mono(0),
            renews: false,
            fetched: Vec::new(),
            trouble: None,
        }
    }

    /// Returns the leader as of the latest poll, unless it is this manager.
    pub fn leader(&self) -> Option<&Member> {
        self.view.reign.as_ref().map(|reign| &reign.leader).filter(|leader| leader.run != self.me.run)
    }

    /// Returns the problem that currently prevents this standby from taking over, if any.
    pub fn trouble(&self) -> Option<&str> {
        self.trouble.as_deref()
    }

    /// Sets whether another standby would be a better leader. If so, this one claims a vacant leadership only
    /// after half a lease.
    pub fn set_outranked(&mut self, is_outranked: bool) {
        self.is_outranked = is_outranked;
    }

    /// Returns the time by which [`Self::request`] must be called again.
    pub fn next_deadline(&self) -> Mono {
        self.due.min(self.lease.due())
    }

    /// Returns the next etcd request, if one is due. Call [`Self::answered`] before calling this again.
    pub fn request(&mut self, now: Mono) -> Option<Request> {
        // Alternate between lease renewals and transactions, so that a slow etcd starves neither.
        self.renews = now >= self.lease.due() && !(self.renews && now >= self.due);
        if self.renews {
            return Some(self.lease.renew(now));
        }
        (now >= self.due).then(|| Request::Transaction(self.transaction()))
    }

    fn transaction(&self) -> Transaction {
        let View { read, head, base, .. } = &self.view;
        let unchanged = |key| vec![keys::unchanged(key, read.values.get(key))];
        let leased = |key: &str, value| Change::Put(key.to_owned(), value, Some(self.lease.id()));
        let own = keys::manager(self.me.run);
        let register = || leased(&own, keys::encode(&self.me));
        let poll_keys = || [REIGN, HEAD, BASE, &own].map(keys::only).into();
        let (conditions, changes, reads) = match self.step {
            Step::Poll => (vec![], vec![], poll_keys()),
            Step::Register => (vec![], vec![register()], poll_keys()),
            Step::Claim => {
                let epoch = Epoch(head.epoch.0.saturating_add(1));
                let reign = Reign { leader: self.me.clone(), epoch, restores: self.is_ahead() };
                (unchanged(REIGN), vec![leased(REIGN, keys::encode(&reign)), register()], poll_keys())
            }
            Step::Part(part) => (unchanged(BASE), vec![], vec![keys::only(&keys::part(base.position, part))]),
            Step::Log { whole } => {
                let batches = self.batches(whole);
                (unchanged(BASE), vec![], vec![keys::log(batches.start)..keys::log(batches.end)])
            }
        };
        Transaction { conditions, changes, reads }
    }

    fn batches(&self, whole: bool) -> std::ops::Range<u64> {
        let after = match self.copy {
            LocalCopy::At(position) if !whole => position,
            _ => self.view.base.position,
        };
        after.batch.saturating_add(1)..self.view.head.position.batch.saturating_add(1)
    }

    /// Processes the result of the request in flight.
    pub fn answered(&mut self, now: Mono, answer: Result<Answer, Error>) -> Option<Output> {
        let answer = answer.map_err(|error| error.to_string());
        if self.renews {
            match answer {
                Ok(answer) => self.lease.answered(answer.succeeded),
                Err(why) => self.trouble = Some(why),
            }
            return None;
        }
        let step = std::mem::replace(&mut self.step, Step::Poll);
        let output = answer.and_then(|answer| match step {
            Step::Poll | Step::Register | Step::Claim => self.handle_poll(now, answer).map(|()| None),
            // The snapshot was replaced during the fetch, so poll again.
            _ if !answer.succeeded => Ok(None),
            Step::Part(part) => self.keep(answer, 1).map(|()| {
                self.step = self.fetch_from(part + 1);
                None
            }),
            Step::Log { whole } => {
                self.keep(answer, self.batches(whole).count()).map(|()| Some(self.complete(whole)))
            }
        });
        output.unwrap_or_else(|why| {
            (self.trouble, self.due) = (Some(why), now + self.lease.interval() / 2);
            None
        })
    }

    fn handle_poll(&mut self, now: Mono, read: Answer) -> Result<(), String> {
        let reign = keys::decode(&read, REIGN)?;
        let head: Head = keys::decode(&read, HEAD)?.unwrap_or_default();
        let mut base: Base = keys::decode(&read, BASE)?.unwrap_or_default();
        base.lineage.add(head.position);
        if reign != self.view.reign {
            self.led_since = now;
        }
        self.view = View { read, reign, head, base };
        self.fetched = Vec::new();
        self.step = self.next_step(now);
        if self.step == Step::Poll {
            self.due = now + self.lease.interval() / 2;
            self.trouble.take_if(|_| self.lease.holds(now));
        }
        Ok(())
    }

    fn next_step(&self, now: Mono) -> Step {
        let View { read, reign, head, base } = &self.view;
        if self.is_elected() {
            return self.fetch_from(0);
        }
        let is_ahead = self.is_ahead();
        match self.copy {
            _ if is_ahead || head.position == Position::default() => {}
            LocalCopy::At(at) if self.copied && at == head.position => {}
            LocalCopy::At(at)
                if self.copied && at.run == base.position.run && at.batch >= base.position.batch =>
            {
                return Step::Log { whole: false };
            }
            _ => return self.fetch_from(0),
        }
        // A leader that is also restoring its own copy gets one lease duration to store it.
        let yields = |reign: &Reign| !reign.restores || now.since(self.led_since) > self.lease.length();
        let defers =
            reign.is_none() && self.is_outranked && now.since(self.led_since) < self.lease.length() / 2;
        if !self.lease.holds(now) || defers {
            Step::Poll
        } else if reign.as_ref().is_none_or(|reign| is_ahead && yields(reign)) {
            Step::Claim
        } else if read.values.contains_key(&keys::manager(self.me.run)) {
            Step::Poll
        } else {
            Step::Register
        }
    }

    fn is_elected(&self) -> bool {
        self.view.reign.as_ref().is_some_and(|reign| reign.leader.run == self.me.run)
    }

    fn is_ahead(&self) -> bool {
        self.copy.is_ahead_of(&self.view.base.lineage)
    }

    fn fetch_from(&self, part: usize) -> Step {
        if part < self.view.base.parts { Step::Part(part) } else { Step::Log { whole: true } }
    }

    fn keep(&mut self, answer: Answer, expected: usize) -> Result<(), String> {
        if answer.values.len() != expected {
            return Err("some keys of the stored state are missing in etcd".to_owned());
        }
        answer.values.values().for_each(|lines| self.fetched.extend_from_slice(lines));
        Ok(())
    }

    fn complete(&mut self, whole: bool) -> Output {
        let lines = std::mem::take(&mut self.fetched);
        if self.is_elected() {
            return Output::Elected(lines);
        }
        (self.copy, self.copied) = (LocalCopy::At(self.view.head.position), true);
        if whole { Output::ReplaceCopy(lines) } else { Output::ExtendCopy(lines) }
    }

    /// Converts this standby into the leader after [`Output::Elected`]. `state` is the result of
    /// [`super::restore()`].
    pub fn into_leader(mut self, state: &State) -> Leader {
        let values = &mut self.view.read.values;
        let last = Position { batch: state.lineage.highest(), run: self.me.run };
        Leader::new(self.lease, values.remove(REIGN).unwrap_or_default(), values.remove(HEAD), last)
    }
}
