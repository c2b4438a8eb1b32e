//! The leader's side of the election. It stores the engine's records in transactions that succeed only while
//! it still leads. It also delays heartbeat acknowledgements until etcd confirms the leadership, because a
//! successor relies on their timing.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::{LinkId, ManagerRun};
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_ha_model::state::{Position, Record, State, log};
use coordinatool_ha_model::status::ManagerStatus;

use super::Output;
use super::etcd::{Answer, Change, Condition, Error, Request, Transaction};
use super::keys::{BASE, Base, HEAD, Head, LOG, MANAGERS, Member, REIGN};
use super::lease::Lease;
use crate::election::keys;
use crate::engine::{Effect, Released};

/// The maximum size of a batch or a snapshot part. etcd accepts requests of up to 1.5 MiB
/// (`--max-request-bytes`).
const MAX_VALUE_BYTES: usize = 512 << 10;
/// Space reserved for the line that terminates a batch.
const BATCH_TRAILER_BYTES: usize = 256;
/// When the log would exceed this size, a snapshot replaces it.
const MAX_LOG_BYTES: usize = 1 << 20;
/// The minimum time between two leadership confirmations, however many heartbeats are waiting. Also the delay
/// after a failed write.
const MIN_REQUEST_INTERVAL: Duration = Duration::from_millis(50);

/// A batch or snapshot that is being written. Its content stays the same across retries.
#[derive(Debug)]
struct Write {
    /// The last commit that the write contains.
    commit: u64,
    head: Head,
    lines: Vec<u8>,
    /// For a snapshot: its description, and the number of parts stored so far.
    snapshot: Option<(Base, usize)>,
}

/// The etcd request that is in flight.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingRequest {
    Lease,
    Write,
    /// A check that this manager still leads, sent after the commit with this number.
    Confirmation(u64),
}

/// The election state of the leading manager.
#[derive(Debug)]
pub struct Leader {
    lease: Lease,
    /// The expected values of the etcd keys `reign` and `head`. Any other value means that the leadership is
    /// lost.
    reign: Vec<u8>,
    head: Option<Vec<u8>>,
    last: Position,
    /// The lines for the next batch, or `None` if the next write must be a snapshot.
    unwritten: Option<Vec<u8>>,
    log_length: usize,
    write: Option<Write>,
    /// The last commit passed to [`Self::append`]. `stored` is the last commit reported as stored.
    commit: u64,
    stored: u64,
    /// Connections on which a heartbeat acknowledgement feeds the host's watchdog.
    self_protected: BTreeSet<LinkId>,
    /// The latest heartbeat of each connection that arrived after the current request was sent. `confirming`
    /// holds those that arrived before it.
    unconfirmed: BTreeMap<LinkId, u64>,
    confirming: BTreeMap<LinkId, u64>,
    pending: Option<PendingRequest>,
    renewed_last: bool,
    /// When the last transaction completed. `write_due` is the earliest time to retry a write.
    answered: Mono,
    write_due: Mono,
    /// An agent was registered with a batch that this manager does not have, so another manager may be
    /// leading.
    overtaken: bool,
    members: Vec<Member>,
}

impl Leader {
    pub(super) fn new(lease: Lease, reign: Vec<u8>, head: Option<Vec<u8>>, last: Position) -> Self {
        Self {
            lease,
            reign,
            head,
            last,
            unwritten: None,
            log_length: 0,
            write: None,
            commit: 0,
            stored: 0,
            self_protected: BTreeSet::new(),
            unconfirmed: BTreeMap::new(),
            confirming: BTreeMap::new(),
            pending: None,
            renewed_last: false,
            answered: Mono(0),
            write_due: Mono(0),
            overtaken: false,
            members: Vec::new(),
        }
    }

    /// Queues a commit. A commit without records counts as stored once etcd confirms the leadership.
    pub fn append(&mut self, commit: u64, records: &[Record]) {
        self.commit = commit;
        self.overtaken |= records.iter().any(|record| matches!(record, Record::WentBack { .. }));
        self.unwritten = self.unwritten.take().and_then(|mut lines| {
            lines.extend(log::lines(records).ok()?);
            (lines.len() + BATCH_TRAILER_BYTES <= MAX_VALUE_BYTES
                && self.log_length + lines.len() <= MAX_LOG_BYTES)
                .then_some(lines)
        });
    }

    /// Checks an effect just before it is executed. Returns `None` if the effect is held; it is then returned
    /// later as [`Output::Confirmed`].
    pub fn admit(&mut self, now: Mono, effect: Effect) -> Option<Released> {
        match &effect {
            Effect::Send { link, message: ToAgent::Hello(hello) } if hello.lease_ms.is_some() => {
                self.self_protected.insert(*link);
            }
            Effect::Send { link, message: ToAgent::Seal(seal) } => {
                let message = ToAgent::SealWithBatch { seal: seal.clone(), batch: Some(self.last.batch) };
                return Some(Released::InTime(Effect::Send { link: *link, message }));
            }
            // A successor counts the watchdog time from its own start. So acknowledge a heartbeat only after
            // etcd confirms that there is no successor yet.
            Effect::Send { link, message: ToAgent::Acknowledge { number } }
                if self.self_protected.contains(link) =>
            {
                self.unconfirmed.insert(*link, *number);
                return None;
            }
            Effect::Close { link } => self.disconnected(*link),
            _ => {}
        }
        let lapsed = effect.changes_a_host() && !self.lease.holds(now);
        Some(match effect.too_late(Duration::MAX).filter(|_| lapsed) {
            Some(instead) => Released::TooLate(effect, instead),
            None => Released::InTime(effect),
        })
    }

    /// Returns when the lease expires unless it is renewed.
    pub fn leads_until(&self) -> Mono {
        self.lease.until()
    }

    /// Drops the state of a closed agent connection.
    pub fn disconnected(&mut self, link: LinkId) {
        self.self_protected.remove(&link);
        self.unconfirmed.remove(&link);
    }

    /// Returns true if another manager is registered and could take over.
    pub fn has_standby(&self) -> bool {
        self.standbys().next().is_some()
    }

    /// Returns the other managers that hold a lease.
    pub fn standbys(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.run != self.last.run)
    }

    pub fn lease_length(&self) -> Duration {
        self.lease.length()
    }

    pub(super) fn run(&self) -> ManagerRun {
        self.last.run
    }

    pub(super) fn reign(&self) -> &[u8] {
        &self.reign
    }

    /// Lists all managers that hold a lease, with this one first.
    pub fn managers(&self) -> Vec<ManagerStatus> {
        let shown =
            |Member { run, host, address }| ManagerStatus { host, address, leads: run == self.last.run };
        let mut all: Vec<_> = self.members.iter().cloned().map(shown).collect();
        all.sort_by_key(|manager| (!manager.leads, manager.host.clone()));
        all
    }

    /// Returns the time by which [`Self::request`] must be called again.
    pub fn next_deadline(&self) -> Mono {
        if self.pending.is_some() { Mono::MAX } else { self.lease.due().min(self.transaction_due()) }
    }

    fn has_records(&self) -> bool {
        self.write.is_some() || self.unwritten.as_ref().is_none_or(|lines| !lines.is_empty())
    }

    fn transaction_due(&self) -> Mono {
        let is_awaited = !self.unconfirmed.is_empty() || (self.commit > self.stored && !self.has_records());
        let confirmation =
            self.answered + if is_awaited { MIN_REQUEST_INTERVAL } else { self.lease.interval() };
        if self.has_records() { confirmation.min(self.write_due) } else { confirmation }
    }

    /// Returns the next etcd request, if one is due. `state` must include all appended records.
    pub fn request(&mut self, now: Mono, state: &State) -> Option<Request> {
        if now < self.next_deadline() {
            return None;
        }
        // Alternate between lease renewals and transactions, so that a slow etcd starves neither.
        self.renewed_last = now >= self.lease.due() && !(self.renewed_last && now >= self.transaction_due());
        if self.renewed_last {
            self.pending = Some(PendingRequest::Lease);
            return Some(self.lease.renew(now));
        }
        if self.write.is_none() && self.has_records() {
            self.write = self.begin_write(state);
        }
        let reads = vec![keys::only(REIGN), keys::only(HEAD), keys::below(MANAGERS)];
        let mut transaction = Transaction { reads, ..Transaction::default() };
        self.pending = Some(PendingRequest::Confirmation(self.commit));
        if let Some(write) = self.write.as_ref().filter(|_| now >= self.write_due) {
            transaction.conditions =
                vec![keys::unchanged(REIGN, Some(&self.reign)), keys::unchanged(HEAD, self.head.as_ref())];
            write.add_to(&mut transaction);
            self.pending = Some(PendingRequest::Write);
        }
        self.confirming.append(&mut self.unconfirmed);
        Some(Request::Transaction(transaction))
    }

    fn begin_write(&mut self, state: &State) -> Option<Write> {
        let position = Position { batch: self.last.batch.saturating_add(1), ..self.last };
        let last_line = log::lines(&[Record::Batch { position, detached: false }]).ok()?;
        let is_snapshot = self.unwritten.is_none();
        let mut lines = self.unwritten.take().or_else(|| log::file(state).ok())?;
        lines.extend(last_line);
        self.unwritten = Some(Vec::new());
        self.log_length = if is_snapshot { 0 } else { (self.log_length + lines.len()).min(MAX_LOG_BYTES) };
        let base = || Base {
            position,
            parts: lines.len().div_ceil(MAX_VALUE_BYTES),
            lineage: state.lineage.clone(),
        };
        let snapshot = is_snapshot.then(|| (base(), 0));
        Some(Write { commit: self.commit, head: Head { position, epoch: state.epoch }, lines, snapshot })
    }

    /// Processes the result of the request in flight.
    pub fn answered(&mut self, now: Mono, answer: Result<Answer, Error>) -> Vec<Output> {
        let Some(pending) = self.pending.take() else { return Vec::new() };
        if pending != PendingRequest::Lease {
            self.answered = now;
        }
        match (pending, answer) {
            (_, Err(error)) => self.failed(now, &error).into_iter().collect(),
            (PendingRequest::Lease, Ok(Answer { succeeded: false, .. })) => {
                vec![Output::Deposed("the leader's etcd lease has expired")]
            }
            (PendingRequest::Lease, Ok(_)) => {
                self.lease.answered(true);
                Vec::new()
            }
            (_, Ok(answer)) => self.read(pending, &answer).unwrap_or_else(|why| vec![Output::Deposed(why)]),
        }
    }

    fn failed(&mut self, now: Mono, error: &Error) -> Option<Output> {
        self.confirming.append(&mut self.unconfirmed);
        self.unconfirmed = std::mem::take(&mut self.confirming);
        let is_full = *error == Error::Full;
        let lapsed = !self.lease.holds(now);
        self.write_due = now + if is_full { self.lease.interval() } else { MIN_REQUEST_INTERVAL };
        if lapsed && self.overtaken {
            return Some(Output::Deposed(
                "etcd is unreachable, and another manager has registered with the agents",
            ));
        }
        (is_full || lapsed).then(|| Output::Failing(error.to_string()))
    }

    /// Evaluates a transaction response. It relies on the values read, not on whether the conditions held,
    /// because an earlier attempt may have been stored although its response was lost.
    fn read(&mut self, pending: PendingRequest, answer: &Answer) -> Result<Vec<Output>, &'static str> {
        if answer.values.get(REIGN) != Some(&self.reign) {
            return Err("etcd no longer lists this manager as the leader");
        }
        let head = answer.values.get(HEAD);
        let written = self.write.take_if(|write| head == Some(&keys::encode(&write.head)));
        if written.is_none() && head != self.head.as_ref() {
            return Err("etcd has lost records that it had stored");
        }
        self.overtaken = false;
        let members = answer.values.range(keys::below(MANAGERS));
        self.members = members.filter_map(|(_, value)| serde_json::from_slice(value).ok()).collect();

        // Send acknowledgements before any operation, because the first one arms the watchdog.
        let acknowledge = |(link, number)| {
            Output::Confirmed(Effect::Send { link, message: ToAgent::Acknowledge { number } })
        };
        let mut outputs: Vec<_> = std::mem::take(&mut self.confirming).into_iter().map(acknowledge).collect();
        if let Some(write) = written {
            (self.head, self.last, self.stored) = (head.cloned(), write.head.position, write.commit);
            let copy = if write.snapshot.is_some() { Output::ReplaceCopy } else { Output::ExtendCopy };
            outputs.extend([copy(write.lines), Output::Stored(write.commit)]);
        } else if let (PendingRequest::Confirmation(commit), false) = (pending, self.has_records()) {
            self.stored = commit;
            outputs.push(Output::Stored(commit));
        } else if pending == PendingRequest::Write {
            let snapshot = self.write.as_mut().and_then(|write| write.snapshot.as_mut());
            let (_, parts) = snapshot
                .filter(|_| answer.succeeded)
                .ok_or("another client has modified this cluster's keys in etcd")?;
            *parts += 1;
        }
        Ok(outputs)
    }
}

impl Write {
    /// Adds the next step of this write to a transaction: the batch, or one part of the snapshot. The last
    /// part also deletes all older snapshots and the log.
    fn add_to(&self, Transaction { conditions, changes, .. }: &mut Transaction) {
        let position = self.head.position;
        let put = |key: &str, value| Change::Put(key.to_owned(), value, None);
        if let Some((base, part)) = &self.snapshot {
            conditions
                .extend(part.checked_sub(1).map(|before| Condition::Present(keys::part(position, before))));
            changes.extend(
                self.lines
                    .chunks(MAX_VALUE_BYTES)
                    .nth(*part)
                    .map(|bytes| put(&keys::part(position, *part), bytes.to_vec())),
            );
            if part + 1 < base.parts {
                return;
            }
            let all = keys::below(BASE);
            let own = keys::below(&keys::snapshot(position));
            changes.extend([keys::below(LOG), all.start..own.start, own.end..all.end].map(Change::Delete));
            changes.push(put(BASE, keys::encode(base)));
        } else {
            conditions.push(Condition::Absent(keys::log(position.batch)));
            changes.push(put(&keys::log(position.batch), self.lines.clone()));
        }
        changes.push(put(HEAD, keys::encode(&self.head)));
    }
}
