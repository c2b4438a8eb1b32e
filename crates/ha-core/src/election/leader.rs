//! The leader's side of the election. The leader stores the engine's records in transactions that succeed
//! only while it still leads. It also delays heartbeat acknowledgements until etcd confirms the leadership,
//! because the next leader assumes that no heartbeat was acknowledged after its own start.
//!
//! A *commit* is the records of one step of the engine. A *batch* is one numbered write of commits to the log
//! in etcd, and a *snapshot* of the whole state replaces that log. The key `head` names the last write.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{LinkId, ManagerRun};
use coordinatool_ha_api::status::ManagerStatus;
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_ha_model::state::{EventDetails, Position, Record, State, log};

use super::Output;
use super::etcd::{Change, Condition, Error, Request, Response, Transaction};
use super::keys::{BASE, Base, HEAD, Head, LEADERSHIP, LOG, MANAGERS, Member};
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
    /// `None` for a batch.
    snapshot: Option<SnapshotProgress>,
}

#[derive(Debug)]
struct SnapshotProgress {
    base: Base,
    stored_parts: usize,
}

/// The reason why this manager no longer leads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeadershipLoss {
    LeaseExpired,
    Replaced,
    ReplacedWhileCutOff,
    RecordsLost,
    KeysModified,
}

impl From<LeadershipLoss> for Output {
    fn from(loss: LeadershipLoss) -> Self {
        Self::Deposed(match loss {
            LeadershipLoss::LeaseExpired => "the leader's etcd lease has expired",
            LeadershipLoss::Replaced => "etcd no longer lists this manager as the leader",
            LeadershipLoss::ReplacedWhileCutOff => {
                "etcd is unreachable, and another manager has registered with the agents"
            }
            LeadershipLoss::RecordsLost => "etcd has lost records that it had stored",
            LeadershipLoss::KeysModified => "another etcd client has modified this cluster's keys in etcd",
        })
    }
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
    /// The expected value of the key [`LEADERSHIP`]. Any other value means that the leadership is lost.
    leadership: Vec<u8>,
    /// The expected value of the key [`HEAD`], which names the last stored batch of records.
    head: Option<Vec<u8>>,
    /// The last batch that etcd has stored.
    last_batch: Position,
    /// The lines for the next batch, or `None` if the next write must be a snapshot.
    next_batch: Option<Vec<u8>>,
    log_length: usize,
    current_write: Option<Write>,
    /// The last commit passed to [`Self::append`].
    last_appended_commit: u64,
    /// The last commit reported as stored.
    last_stored_commit: u64,
    /// Connections on which a heartbeat acknowledgement feeds the host's watchdog.
    watchdog_links: BTreeSet<LinkId>,
    /// The heartbeats that arrived after the current etcd request was sent. Only the latest heartbeat of each
    /// connection is kept.
    heartbeats_after_request: BTreeMap<LinkId, u64>,
    /// The heartbeats that arrived before the current request. They may be acknowledged once etcd has
    /// responded to that request.
    heartbeats_before_request: BTreeMap<LinkId, u64>,
    pending: Option<PendingRequest>,
    was_last_request_renewal: bool,
    /// When the last transaction completed.
    last_response: Mono,
    /// The earliest time to retry a write.
    write_retry_at: Mono,
    /// An agent has reported a batch of records that this manager does not have. Another manager may
    /// therefore be the leader now.
    may_be_replaced: bool,
    members: Vec<Member>,
}

impl Leader {
    pub(super) fn new(lease: Lease, leadership: Vec<u8>, head: Option<Vec<u8>>, last: Position) -> Self {
        Self {
            lease,
            leadership,
            head,
            last_batch: last,
            next_batch: None,
            log_length: 0,
            current_write: None,
            last_appended_commit: 0,
            last_stored_commit: 0,
            watchdog_links: BTreeSet::new(),
            heartbeats_after_request: BTreeMap::new(),
            heartbeats_before_request: BTreeMap::new(),
            pending: None,
            was_last_request_renewal: false,
            last_response: Mono(0),
            write_retry_at: Mono(0),
            may_be_replaced: false,
            members: Vec::new(),
        }
    }

    /// Like [`Self::append_with_details`], for events without details.
    pub fn append(&mut self, commit: u64, records: &[Record]) {
        self.append_with_details(commit, records, &EventDetails::default());
    }

    /// Queues a commit. A commit without records counts as stored once etcd confirms the leadership.
    pub fn append_with_details(&mut self, commit: u64, records: &[Record], details: &EventDetails) {
        self.last_appended_commit = commit;
        self.may_be_replaced |= records.iter().any(|record| matches!(record, Record::WentBack { .. }));

        // Leaving `next_batch` as `None` makes the next write a snapshot, which includes these records.
        let Some(mut lines) = self.next_batch.take() else { return };
        let Ok(new_lines) = log::lines_with_details(records, details) else { return };
        lines.extend(new_lines);

        let fits_in_batch = lines.len() + BATCH_TRAILER_BYTES <= MAX_VALUE_BYTES;
        let fits_in_log = self.log_length + lines.len() <= MAX_LOG_BYTES;
        if fits_in_batch && fits_in_log {
            self.next_batch = Some(lines);
        }
    }

    /// Checks an effect just before it is executed. Returns `None` for a heartbeat acknowledgement that must
    /// wait until etcd confirms the leadership; it is then returned later as [`Output::Confirmed`]. Once the
    /// etcd lease has expired, an effect that changes a host is returned as `Released::TooLate`, and must not
    /// be executed.
    pub fn admit(&mut self, now: Mono, effect: Effect) -> Option<Released> {
        match &effect {
            // With a watchdog lease, the host resets itself unless its heartbeats are acknowledged.
            Effect::Send { link, message: ToAgent::Hello(hello) } if hello.lease_ms.is_some() => {
                self.watchdog_links.insert(*link);
            }
            // Add the last batch number to the registration of the epoch. The agent stores it, so that a
            // later leader can detect that etcd has lost records.
            Effect::Send { link, message: ToAgent::Seal(seal) } => {
                let message =
                    ToAgent::SealWithBatch { seal: seal.clone(), batch: Some(self.last_batch.batch) };
                return Some(Released::InTime(Effect::Send { link: *link, message }));
            }
            // The next leader assumes that no heartbeat was acknowledged after its own start, and counts the
            // watchdog time from then. So acknowledge a heartbeat only after etcd confirms that this manager
            // still leads.
            Effect::Send { link, message: ToAgent::Acknowledge { number } }
                if self.watchdog_links.contains(link) =>
            {
                self.heartbeats_after_request.insert(*link, *number);
                return None;
            }
            Effect::Close { link } => self.disconnected(*link),
            _ => {}
        }

        // This process may have stalled since etcd last confirmed its leadership. If the lease has expired in
        // the meantime, a new leader may already be acting.
        let is_too_late = effect.changes_a_host() && !self.lease.is_valid(now);
        if is_too_late && let Some(instead) = effect.event_if_dropped() {
            return Some(Released::TooLate(effect, instead));
        }
        Some(Released::InTime(effect))
    }

    /// Returns when the lease expires unless it is renewed.
    pub fn leads_until(&self) -> Mono {
        self.lease.until()
    }

    /// Drops the state of a closed agent connection.
    pub fn disconnected(&mut self, link: LinkId) {
        self.watchdog_links.remove(&link);
        self.heartbeats_after_request.remove(&link);
    }

    /// Returns true if another manager is registered and could take over.
    pub fn has_standby(&self) -> bool {
        self.standbys().next().is_some()
    }

    /// Returns the other managers that hold a lease.
    pub fn standbys(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.run != self.last_batch.run)
    }

    pub fn lease_length(&self) -> Duration {
        self.lease.length()
    }

    pub(super) fn run(&self) -> ManagerRun {
        self.last_batch.run
    }

    pub(super) fn leadership(&self) -> &[u8] {
        &self.leadership
    }

    /// Lists all managers that hold a lease, with this one first.
    pub fn managers(&self) -> Vec<ManagerStatus> {
        let mut managers = Vec::new();
        for Member { run, host, address } in self.members.iter().cloned() {
            managers.push(ManagerStatus { host, address, leads: run == self.last_batch.run });
        }
        managers.sort_by_key(|manager| (!manager.leads, manager.host.clone()));
        managers
    }

    /// Returns the time by which [`Self::request`] must be called again.
    pub fn next_deadline(&self) -> Mono {
        if self.pending.is_some() { Mono::MAX } else { self.lease.due().min(self.transaction_due()) }
    }

    fn has_unstored_records(&self) -> bool {
        self.current_write.is_some() || self.next_batch.as_ref().is_none_or(|lines| !lines.is_empty())
    }

    fn transaction_due(&self) -> Mono {
        // Two things wait until etcd confirms the leadership: heartbeats, and commits that have no records.
        let is_awaited = !self.heartbeats_after_request.is_empty()
            || (self.last_appended_commit > self.last_stored_commit && !self.has_unstored_records());
        let interval = if is_awaited { MIN_REQUEST_INTERVAL } else { self.lease.interval() };

        let confirmation_due = self.last_response + interval;
        if self.has_unstored_records() { confirmation_due.min(self.write_retry_at) } else { confirmation_due }
    }

    /// Like [`Self::request_with_details`], for events without details.
    pub fn request(&mut self, now: Mono, state: &State) -> Option<Request> {
        self.request_with_details(now, state, &EventDetails::default())
    }

    /// Returns the next etcd request, if one is due. `state` must include all appended records. Only one
    /// request is in flight at a time, so this returns `None` until `answered` was called for the previous
    /// one.
    pub fn request_with_details(
        &mut self,
        now: Mono,
        state: &State,
        details: &EventDetails,
    ) -> Option<Request> {
        if now < self.next_deadline() {
            return None;
        }

        // Alternate between lease renewals and transactions, so that a slow etcd starves neither.
        let is_turn_of_transaction = self.was_last_request_renewal && now >= self.transaction_due();
        let renews = now >= self.lease.due() && !is_turn_of_transaction;
        self.was_last_request_renewal = renews;
        if renews {
            self.pending = Some(PendingRequest::Lease);
            return Some(self.lease.renew(now));
        }
        Some(Request::Transaction(self.begin_transaction(now, state, details)))
    }

    /// Returns the next write if one is due, or else a transaction that only confirms the leadership. Records
    /// it as the request in flight.
    fn begin_transaction(&mut self, now: Mono, state: &State, details: &EventDetails) -> Transaction {
        if self.current_write.is_none() && self.has_unstored_records() {
            self.current_write = self.begin_write(state, details);
        }

        // Every transaction reads the key `LEADERSHIP`, which shows whether this manager still leads. A write
        // succeeds only if this manager still leads and etcd still has all earlier batches.
        let reads = vec![keys::single(LEADERSHIP), keys::single(HEAD), keys::under_prefix(MANAGERS)];
        let mut transaction = Transaction { reads, ..Transaction::default() };
        if let Some(write) = &self.current_write
            && now >= self.write_retry_at
        {
            transaction.conditions = vec![
                keys::unchanged(LEADERSHIP, Some(&self.leadership)),
                keys::unchanged(HEAD, self.head.as_ref()),
            ];
            write.add_to(&mut transaction);
            self.pending = Some(PendingRequest::Write);
        } else {
            self.pending = Some(PendingRequest::Confirmation(self.last_appended_commit));
        }

        // The response confirms only the heartbeats that arrived before the request.
        self.heartbeats_before_request.append(&mut self.heartbeats_after_request);
        transaction
    }

    /// Turns the unwritten records into the next batch, or the whole state into a snapshot.
    fn begin_write(&mut self, state: &State, details: &EventDetails) -> Option<Write> {
        let position = Position { batch: self.last_batch.batch.saturating_add(1), ..self.last_batch };
        let trailer = log::lines(&[Record::Batch { position, detached: false }]).ok()?;
        let is_snapshot = self.next_batch.is_none();
        let mut lines = self.next_batch.take().or_else(|| log::file_with_details(state, details).ok())?;
        lines.extend(trailer);
        self.next_batch = Some(Vec::new());

        let snapshot = if is_snapshot {
            self.log_length = 0;
            let parts = lines.len().div_ceil(MAX_VALUE_BYTES);
            let base = Base { position, parts, lineage: state.lineage.clone() };
            Some(SnapshotProgress { base, stored_parts: 0 })
        } else {
            self.log_length = (self.log_length + lines.len()).min(MAX_LOG_BYTES);
            None
        };
        Some(Write {
            commit: self.last_appended_commit,
            head: Head { position, epoch: state.epoch },
            lines,
            snapshot,
        })
    }

    /// Processes the result of the request in flight.
    pub fn answered(&mut self, now: Mono, answer: Result<Response, Error>) -> Vec<Output> {
        let Some(pending) = self.pending.take() else { return Vec::new() };
        if pending != PendingRequest::Lease {
            self.last_response = now;
        }

        match (pending, answer) {
            (_, Err(error)) => self.handle_failure(now, &error).into_iter().collect(),
            (PendingRequest::Lease, Ok(Response { succeeded: false, .. })) => {
                vec![LeadershipLoss::LeaseExpired.into()]
            }
            (PendingRequest::Lease, Ok(_)) => {
                self.lease.answered(true);
                Vec::new()
            }
            (_, Ok(answer)) => {
                self.handle_response(pending, &answer).unwrap_or_else(|loss| vec![loss.into()])
            }
        }
    }

    fn handle_failure(&mut self, now: Mono, error: &Error) -> Option<Output> {
        // All heartbeats wait for the next request. A connection's newer heartbeat replaces its older one.
        self.heartbeats_before_request.append(&mut self.heartbeats_after_request);
        self.heartbeats_after_request = std::mem::take(&mut self.heartbeats_before_request);

        let is_full = *error == Error::Full;
        self.write_retry_at = now + if is_full { self.lease.interval() } else { MIN_REQUEST_INTERVAL };

        // While the lease is valid, an unavailable etcd is retried without a report.
        let has_lease_expired = !self.lease.is_valid(now);
        if has_lease_expired && self.may_be_replaced {
            Some(LeadershipLoss::ReplacedWhileCutOff.into())
        } else if has_lease_expired || is_full {
            Some(Output::Failing(error.to_string()))
        } else {
            None
        }
    }

    /// Evaluates a transaction response. It relies on the values read, not on whether the conditions held,
    /// because an earlier attempt may have been stored although its response was lost. Returns the heartbeat
    /// acknowledgements that may now be sent, followed by the outputs for what etcd has stored. Fails if this
    /// manager must stop leading.
    fn handle_response(
        &mut self,
        pending: PendingRequest,
        answer: &Response,
    ) -> Result<Vec<Output>, LeadershipLoss> {
        if answer.values.get(LEADERSHIP) != Some(&self.leadership) {
            return Err(LeadershipLoss::Replaced);
        }
        // The key `head` names the last stored batch. The key must either name the current write, or be
        // unchanged.
        let head = answer.values.get(HEAD);
        let written = self.current_write.take_if(|write| head == Some(&keys::encode(&write.head)));
        if written.is_none() && head != self.head.as_ref() {
            return Err(LeadershipLoss::RecordsLost);
        }

        // This manager still leads.
        self.may_be_replaced = false;
        let members = answer.values.range(keys::under_prefix(MANAGERS));
        self.members = members.filter_map(|(_, value)| serde_json::from_slice(value).ok()).collect();

        // Send the heartbeat acknowledgements before any operation, because the first acknowledgement arms
        // the watchdog.
        let mut outputs = Vec::new();
        for (link, number) in std::mem::take(&mut self.heartbeats_before_request) {
            outputs.push(Output::Confirmed(Effect::Send { link, message: ToAgent::Acknowledge { number } }));
        }

        if let Some(write) = written {
            self.head = head.cloned();
            outputs.extend(self.complete_write(write));
        } else if let PendingRequest::Confirmation(commit) = pending
            && !self.has_unstored_records()
        {
            // A commit without records needs no write. It counts as stored once the leadership is confirmed.
            self.last_stored_commit = commit;
            outputs.push(Output::Stored(commit));
        } else if pending == PendingRequest::Write {
            // The write has left the key `head` unchanged. That is expected only after a successful write of
            // a snapshot part other than the last. In any other case, this manager must stop leading.
            match self.current_write.as_mut().and_then(|write| write.snapshot.as_mut()) {
                Some(snapshot) if answer.succeeded => snapshot.stored_parts += 1,
                _ => return Err(LeadershipLoss::KeysModified),
            }
        }
        Ok(outputs)
    }

    /// Records a write that etcd has stored. The local copy is updated before the commit counts as durable.
    fn complete_write(&mut self, write: Write) -> [Output; 2] {
        self.last_batch = write.head.position;
        self.last_stored_commit = write.commit;

        let update_copy = match write.snapshot {
            Some(_) => Output::ReplaceCopy(write.lines),
            None => Output::ExtendCopy(write.lines),
        };
        [update_copy, Output::Stored(write.commit)]
    }
}

impl Write {
    /// Adds the next step of this write to a transaction: the batch, or one part of the snapshot. The last
    /// part also deletes all older snapshots and the log.
    fn add_to(&self, transaction: &mut Transaction) {
        if let Some(snapshot) = &self.snapshot {
            return self.add_snapshot_part(snapshot, transaction);
        }

        let key = keys::log(self.head.position.batch);
        transaction.conditions.push(Condition::Absent(key.clone()));
        transaction.changes.push(put(&key, self.lines.clone()));
        transaction.changes.push(put(HEAD, keys::encode(&self.head)));
    }

    /// Adds the next part of a snapshot to a transaction. The last part also makes the snapshot the current
    /// one, and deletes the log and all other snapshots.
    fn add_snapshot_part(&self, snapshot: &SnapshotProgress, transaction: &mut Transaction) {
        let position = self.head.position;
        let part = snapshot.stored_parts;

        // Require the previous part. The key `head` changes only with the last part, so the transaction's
        // condition on that key would not notice that etcd has lost an earlier one.
        if let Some(previous) = part.checked_sub(1) {
            transaction.conditions.push(Condition::Present(keys::part(position, previous)));
        }
        if let Some(bytes) = self.lines.chunks(MAX_VALUE_BYTES).nth(part) {
            transaction.changes.push(put(&keys::part(position, part), bytes.to_vec()));
        }
        let is_last_part = part + 1 >= snapshot.base.parts;
        if !is_last_part {
            return;
        }

        // Switch to the new snapshot atomically, so that a reader always finds a complete state. The key
        // `base` names the current snapshot. The other snapshots sort before and after this one's parts.
        let all_snapshots = keys::under_prefix(BASE);
        let own_parts = keys::under_prefix(&keys::snapshot(position));
        transaction.changes.extend([
            Change::Delete(keys::under_prefix(LOG)),
            Change::Delete(all_snapshots.start..own_parts.start),
            Change::Delete(own_parts.end..all_snapshots.end),
            put(BASE, keys::encode(&snapshot.base)),
            put(HEAD, keys::encode(&self.head)),
        ]);
    }
}

/// Sets a key without a lease, so that it outlives this manager.
fn put(key: &str, value: Vec<u8>) -> Change {
    Change::Put(key.to_owned(), value, None)
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_api::ids::ManagerRun;

    use super::*;
    use crate::election::etcd::Condition;

    /// A restored etcd can still name this manager as the leader, although it has lost the latest batches.
    #[test]
    fn a_write_is_conditional_on_the_last_stored_batch() {
        let lease = Lease::new(ManagerRun(1), Duration::from_secs(10));
        let head = b"the last stored batch".to_vec();
        let mut leader =
            Leader::new(lease, b"this manager".to_vec(), Some(head.clone()), Position::default());
        leader.append(1, &[Record::Reset { host: "h0".into() }]);

        let write = leader.begin_transaction(Mono(0), &State::default(), &EventDetails::default());
        assert!(!write.changes.is_empty());
        assert!(write.conditions.contains(&Condition::Equals(HEAD.to_owned(), head)), "{write:?}");
    }
}
