//! The standby's side of the election. It keeps its local copy of the state up to date without parsing it,
//! and claims the leadership when there is no leader. If its copy has records that etcd has lost, it claims
//! the leadership even from a current leader.
//!
//! To *claim* the leadership is to write this manager into the key that names the leader. A standby is
//! *outranked* if another one would be a better leader.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::Epoch;
use coordinatool_ha_model::state::{Lineage, Position, State};

use super::etcd::{Change, Condition, Error, Request, Response, Transaction};
use super::keys::{BASE, Base, HEAD, Head, InvalidValue, LEADERSHIP, Leadership, Member};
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
    FetchSnapshotPart(usize),
    /// Fetch batches.
    FetchBatches(LogStart),
}

/// Where a fetch of batches starts: after the snapshot, or after the end of the local copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LogStart {
    Snapshot,
    LocalCopy,
}

/// The reason why a transaction of a standby has failed.
#[derive(Debug, thiserror::Error)]
enum StandbyError {
    #[error(transparent)]
    Etcd(#[from] Error),
    #[error(transparent)]
    InvalidValue(#[from] InvalidValue),
    #[error("some keys of the stored state are missing in etcd")]
    MissingKeys,
}

/// The result of the latest poll of etcd.
#[derive(Debug, Default)]
struct Polled {
    read: Response,
    leadership: Option<Leadership>,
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
    has_written_copy: bool,
    polled: Polled,
    /// When the current leader, or the absence of one, was first seen.
    leadership_unchanged_since: Mono,
    is_outranked: bool,
    step: Step,
    due: Mono,
    /// The latest request was a lease grant or renewal.
    is_renewing: bool,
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
            has_written_copy: false,
            polled: Polled::default(),
            leadership_unchanged_since: Mono(0),
            is_outranked: false,
            step: Step::Poll,
            due: Mono(0),
            is_renewing: false,
            fetched: Vec::new(),
            trouble: None,
        }
    }

    /// Returns the leader as of the latest poll, unless it is this manager.
    pub fn leader(&self) -> Option<&Member> {
        self.polled
            .leadership
            .as_ref()
            .map(|leadership| &leadership.leader)
            .filter(|leader| leader.run != self.me.run)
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
        self.is_renewing = now >= self.lease.due() && !(self.is_renewing && now >= self.due);
        if self.is_renewing {
            return Some(self.lease.renew(now));
        }

        if now < self.due {
            return None;
        }
        Some(Request::Transaction(self.transaction()))
    }

    fn transaction(&self) -> Transaction {
        match self.step {
            Step::Poll => self.poll(Vec::new()),
            Step::Register => self.poll(vec![self.register()]),
            Step::Claim => self.claim(),
            Step::FetchSnapshotPart(part) => {
                self.fetch(keys::single(&keys::part(self.polled.base.position, part)))
            }
            Step::FetchBatches(start) => {
                let batches = self.batches(start);
                self.fetch(keys::log(batches.start)..keys::log(batches.end))
            }
        }
    }

    /// Returns a transaction that applies `changes`, and reads the keys for [`Self::handle_poll`].
    fn poll(&self, changes: Vec<Change>) -> Transaction {
        let reads = [LEADERSHIP, HEAD, BASE, &keys::manager(self.me.run)].map(keys::single).into();
        Transaction { conditions: Vec::new(), changes, reads }
    }

    fn register(&self) -> Change {
        Change::Put(keys::manager(self.me.run), keys::encode(&self.me), Some(self.lease.id()))
    }

    /// Claims the leadership. The condition makes all but one of several concurrent claims fail.
    fn claim(&self) -> Transaction {
        let epoch = Epoch(self.polled.head.epoch.0.saturating_add(1));
        let leadership =
            Leadership { leader: self.me.clone(), epoch, restores: self.has_records_that_etcd_lacks() };
        let put = Change::Put(LEADERSHIP.to_owned(), keys::encode(&leadership), Some(self.lease.id()));
        Transaction { conditions: vec![self.unchanged(LEADERSHIP)], ..self.poll(vec![put, self.register()]) }
    }

    /// Returns a transaction that reads a part of the stored state. The condition of the transaction fails if
    /// a new snapshot has replaced the snapshot that is being read.
    fn fetch(&self, keys: std::ops::Range<String>) -> Transaction {
        Transaction { conditions: vec![self.unchanged(BASE)], changes: Vec::new(), reads: vec![keys] }
    }

    fn unchanged(&self, key: &str) -> Condition {
        keys::unchanged(key, self.polled.read.values.get(key))
    }

    fn batches(&self, start: LogStart) -> std::ops::Range<u64> {
        let after = match self.copy {
            LocalCopy::At(position) if start == LogStart::LocalCopy => position,
            _ => self.polled.base.position,
        };
        after.batch.saturating_add(1)..self.polled.head.position.batch.saturating_add(1)
    }

    /// Processes the result of the request in flight.
    pub fn answered(&mut self, now: Mono, answer: Result<Response, Error>) -> Option<Output> {
        if self.is_renewing {
            match answer {
                Ok(answer) => self.lease.answered(answer.succeeded),
                Err(error) => self.trouble = Some(error.to_string()),
            }
            return None;
        }

        match self.handle_transaction(now, answer) {
            Ok(output) => output,
            Err(error) => {
                self.trouble = Some(error.to_string());
                self.due = now + self.lease.interval() / 2;
                None
            }
        }
    }

    fn handle_transaction(
        &mut self,
        now: Mono,
        answer: Result<Response, Error>,
    ) -> Result<Option<Output>, StandbyError> {
        // Start again with a poll, unless the response leads to another step.
        let step = std::mem::replace(&mut self.step, Step::Poll);
        let answer = answer?;

        match step {
            Step::Poll | Step::Register | Step::Claim => self.handle_poll(now, answer)?,
            // The snapshot was replaced during the fetch.
            Step::FetchSnapshotPart(_) | Step::FetchBatches(_) if !answer.succeeded => {}
            Step::FetchSnapshotPart(part) => {
                self.append_fetched(answer, 1)?;
                self.step = self.fetch_from(part + 1);
            }
            Step::FetchBatches(start) => {
                self.append_fetched(answer, self.batches(start).count())?;
                return Ok(Some(self.complete_fetch(start)));
            }
        }
        Ok(None)
    }

    fn handle_poll(&mut self, now: Mono, read: Response) -> Result<(), InvalidValue> {
        let leadership = keys::decode(&read, LEADERSHIP)?;
        let head: Head = keys::decode(&read, HEAD)?.unwrap_or_default();
        let mut base: Base = keys::decode(&read, BASE)?.unwrap_or_default();
        base.lineage.add(head.position);

        if leadership != self.polled.leadership {
            self.leadership_unchanged_since = now;
        }
        self.polled = Polled { read, leadership, head, base };
        self.fetched = Vec::new();

        self.step = self.next_step(now);
        if self.step == Step::Poll {
            self.due = now + self.lease.interval() / 2;
            if self.lease.is_valid(now) {
                self.trouble = None;
            }
        }
        Ok(())
    }

    /// Decides what to do after a poll.
    fn next_step(&self, now: Mono) -> Step {
        // A new leader starts from the whole state in etcd.
        if self.is_elected() {
            return self.fetch_whole_state();
        }
        if let Some(fetch) = self.step_to_update_copy() {
            return fetch;
        }

        // A claim or a registration needs a valid lease, because the keys that it writes are attached to the
        // lease.
        if !self.lease.is_valid(now) {
            return Step::Poll;
        }

        let unchanged_for = now.since(self.leadership_unchanged_since);
        match &self.polled.leadership {
            // Give the better standby time to claim first.
            None if self.is_outranked && unchanged_for < self.lease.length() / 2 => Step::Poll,
            None => Step::Claim,
            // The local copy has records that etcd has lost, so replace the leader. If the leader is already
            // restoring lost records from its own copy, give it one lease duration to store them.
            Some(Leadership { restores: is_restoring, .. })
                if self.has_records_that_etcd_lacks()
                    && (!is_restoring || unchanged_for > self.lease.length()) =>
            {
                Step::Claim
            }
            // Remain a standby, and add this manager to the list of managers in etcd if it is missing.
            Some(_) if self.polled.read.values.contains_key(&keys::manager(self.me.run)) => Step::Poll,
            Some(_) => Step::Register,
        }
    }

    /// Returns the fetch that brings the local copy up to date, if one is needed.
    fn step_to_update_copy(&self) -> Option<Step> {
        // If the local copy has records that etcd lacks, do not overwrite the copy. It may be the only copy
        // with those records.
        let Polled { head, base, .. } = &self.polled;
        if self.has_records_that_etcd_lacks() || head.position == Position::default() {
            return None;
        }

        if let LocalCopy::At(at) = self.copy
            && self.has_written_copy
        {
            if at == head.position {
                return None;
            }
            if at.run == base.position.run && at.batch >= base.position.batch {
                return Some(Step::FetchBatches(LogStart::LocalCopy));
            }
        }
        Some(self.fetch_whole_state())
    }

    fn is_elected(&self) -> bool {
        self.polled.leadership.as_ref().is_some_and(|leadership| leadership.leader.run == self.me.run)
    }

    fn has_records_that_etcd_lacks(&self) -> bool {
        self.copy.is_ahead_of(&self.polled.base.lineage)
    }

    fn fetch_whole_state(&self) -> Step {
        self.fetch_from(0)
    }

    /// Returns the step that fetches part number `part` of the snapshot. If the snapshot has no such part,
    /// returns the step that fetches the batches after the snapshot.
    fn fetch_from(&self, part: usize) -> Step {
        if part < self.polled.base.parts {
            Step::FetchSnapshotPart(part)
        } else {
            Step::FetchBatches(LogStart::Snapshot)
        }
    }

    fn append_fetched(&mut self, answer: Response, expected: usize) -> Result<(), StandbyError> {
        if answer.values.len() != expected {
            return Err(StandbyError::MissingKeys);
        }
        answer.values.values().for_each(|lines| self.fetched.extend_from_slice(lines));
        Ok(())
    }

    fn complete_fetch(&mut self, start: LogStart) -> Output {
        let lines = std::mem::take(&mut self.fetched);
        if self.is_elected() {
            return Output::Elected(lines);
        }

        self.copy = LocalCopy::At(self.polled.head.position);
        self.has_written_copy = true;
        match start {
            LogStart::Snapshot => Output::ReplaceCopy(lines),
            LogStart::LocalCopy => Output::ExtendCopy(lines),
        }
    }

    /// Converts this standby into the leader after [`Output::Elected`]. `state` is the result of
    /// [`super::restore()`].
    pub fn into_leader(mut self, state: &State) -> Leader {
        let values = &mut self.polled.read.values;
        let last = Position { batch: state.lineage.highest(), run: self.me.run };
        Leader::new(self.lease, values.remove(LEADERSHIP).unwrap_or_default(), values.remove(HEAD), last)
    }
}
