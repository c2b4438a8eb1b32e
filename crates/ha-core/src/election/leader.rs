//! The manager that leads: it stores the engine's records on condition that it still does, and holds back what a successor
//! must be able to count on.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::LinkId;
use coordinatool_ha_model::protocol::ToAgent;
use coordinatool_ha_model::state::{Position, Record, State, log};
use coordinatool_ha_model::status::ManagerStatus;

use super::Output;
use super::etcd::{Answer, Change, Condition, Error, Request, Transaction};
use super::keys::{BASE, Base, HEAD, Head, LOG, MANAGERS, Member, REIGN};
use super::lease::Lease;
use crate::election::keys;
use crate::engine::{Effect, Released};

/// The most bytes of a batch, or of a part of a snapshot. etcd takes 1.5 MiB (`--max-request-bytes`).
const VALUE: usize = 512 << 10;
/// Room for the line that ends a batch, in bytes.
const LAST_LINE: usize = 256;
/// A log of more bytes is replaced by a snapshot.
const LONGEST_LOG: usize = 1 << 20;
/// Between two confirmations, however many heartbeats wait; and after a request that failed.
const PAUSE: Duration = Duration::from_millis(50);

/// A batch or snapshot on its way. It stays the same until it is stored, however often it is sent.
#[derive(Debug)]
struct Write {
    /// The last commit in it.
    commit: u64,
    head: Head,
    lines: Vec<u8>,
    /// For a snapshot: what it will be, and how many of its parts are stored.
    snapshot: Option<(Base, usize)>,
}

/// The request that is open.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
    Lease,
    Write,
    /// Whether it still leads, after this commit.
    Confirmation(u64),
}

/// The manager that leads.
#[derive(Debug)]
pub struct Leader {
    lease: Lease,
    /// The values of `reign` and `head` for as long as all is well.
    reign: Vec<u8>,
    head: Option<Vec<u8>>,
    last: Position,
    /// Lines for the next batch. `None`: a snapshot is next.
    unwritten: Option<Vec<u8>>,
    log_length: usize,
    write: Option<Write>,
    /// The last commit that was handed in, and the last that was reported as stored.
    commit: u64,
    stored: u64,
    /// Connections over which an acknowledgement feeds a watchdog.
    self_protected: BTreeSet<LinkId>,
    /// The last heartbeat of each that arrived after the open request was made, and before it.
    heard: BTreeMap<LinkId, u64>,
    confirming: BTreeMap<LinkId, u64>,
    asked: Option<Asked>,
    renewed_last: bool,
    /// When the last transaction ended, and when a write may be tried again.
    answered: Mono,
    write_due: Mono,
    /// An agent was sealed with a batch that this manager does not know.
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
            heard: BTreeMap::new(),
            confirming: BTreeMap::new(),
            asked: None,
            renewed_last: false,
            answered: Mono(0),
            write_due: Mono(0),
            overtaken: false,
            members: Vec::new(),
        }
    }

    /// Takes a commit. One without records is stored when the lead is confirmed.
    pub fn append(&mut self, commit: u64, records: &[Record]) {
        self.commit = commit;
        self.overtaken |= records.iter().any(|record| matches!(record, Record::WentBack { .. }));
        self.unwritten = self.unwritten.take().and_then(|mut lines| {
            lines.extend(log::lines(records).ok()?);
            (lines.len() + LAST_LINE <= VALUE && self.log_length + lines.len() <= LONGEST_LOG)
                .then_some(lines)
        });
    }

    /// What becomes of an effect that is about to be carried out. `None`: it comes back as [`Output::Confirmed`].
    pub fn admit(&mut self, now: Mono, effect: Effect) -> Option<Released> {
        match &effect {
            Effect::Send { link, message: ToAgent::Hello(hello) } if hello.lease_ms.is_some() => {
                self.self_protected.insert(*link);
            }
            Effect::Send { link, message: ToAgent::Seal(seal) } => {
                let message = ToAgent::SealWithBatch { seal: seal.clone(), batch: Some(self.last.batch) };
                return Some(Released::InTime(Effect::Send { link: *link, message }));
            }
            // A successor counts the watchdog's time from its own beginning, so the heartbeat must be older than that.
            Effect::Send { link, message: ToAgent::Acknowledge { number } }
                if self.self_protected.contains(link) =>
            {
                self.heard.insert(*link, *number);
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

    /// The end of its lease, unless that is renewed.
    pub fn leads_until(&self) -> Mono {
        self.lease.until()
    }

    /// A connection to an agent is gone.
    pub fn disconnected(&mut self, link: LinkId) {
        self.self_protected.remove(&link);
        self.heard.remove(&link);
    }

    /// Whether another manager could take over.
    pub fn has_standby(&self) -> bool {
        self.members.iter().any(|member| member.run != self.last.run)
    }

    /// All managers that have a lease, this one first.
    pub fn managers(&self) -> Vec<ManagerStatus> {
        let shown =
            |Member { run, host, address }| ManagerStatus { host, address, leads: run == self.last.run };
        let mut all: Vec<_> = self.members.iter().cloned().map(shown).collect();
        all.sort_by_key(|manager| (!manager.leads, manager.host.clone()));
        all
    }

    /// When [`Self::request`] has something at the latest.
    pub fn next_deadline(&self) -> Mono {
        if self.asked.is_some() { Mono::MAX } else { self.lease.due().min(self.transaction_due()) }
    }

    fn has_records(&self) -> bool {
        self.write.is_some() || self.unwritten.as_ref().is_none_or(|lines| !lines.is_empty())
    }

    fn transaction_due(&self) -> Mono {
        let is_awaited = !self.heard.is_empty() || (self.commit > self.stored && !self.has_records());
        let confirmation = self.answered + if is_awaited { PAUSE } else { self.lease.interval() };
        if self.has_records() { confirmation.min(self.write_due) } else { confirmation }
    }

    /// What is to be asked now. `state` is the sum of all that was appended.
    pub fn request(&mut self, now: Mono, state: &State) -> Option<Request> {
        if now < self.next_deadline() {
            return None;
        }
        // In turns, however slow etcd is.
        self.renewed_last = now >= self.lease.due() && !(self.renewed_last && now >= self.transaction_due());
        if self.renewed_last {
            self.asked = Some(Asked::Lease);
            return Some(self.lease.renew(now));
        }
        if self.write.is_none() && self.has_records() {
            self.write = self.begin_write(state);
        }
        let reads = vec![keys::only(REIGN), keys::only(HEAD), keys::below(MANAGERS)];
        let mut transaction = Transaction { reads, ..Transaction::default() };
        self.asked = Some(Asked::Confirmation(self.commit));
        if let Some(write) = self.write.as_ref().filter(|_| now >= self.write_due) {
            transaction.conditions =
                vec![keys::unchanged(REIGN, Some(&self.reign)), keys::unchanged(HEAD, self.head.as_ref())];
            write.add_to(&mut transaction);
            self.asked = Some(Asked::Write);
        }
        self.confirming.append(&mut self.heard);
        Some(Request::Transaction(transaction))
    }

    fn begin_write(&mut self, state: &State) -> Option<Write> {
        let position = Position { batch: self.last.batch.saturating_add(1), ..self.last };
        let last_line = log::lines(&[Record::Batch { position, detached: false }]).ok()?;
        let is_snapshot = self.unwritten.is_none();
        let mut lines = self.unwritten.take().or_else(|| log::file(state).ok())?;
        lines.extend(last_line);
        self.unwritten = Some(Vec::new());
        self.log_length = if is_snapshot { 0 } else { (self.log_length + lines.len()).min(LONGEST_LOG) };
        let base = || Base { position, parts: lines.len().div_ceil(VALUE), lineage: state.lineage.clone() };
        let snapshot = is_snapshot.then(|| (base(), 0));
        Some(Write { commit: self.commit, head: Head { position, epoch: state.epoch }, lines, snapshot })
    }

    /// Takes what came of the request.
    pub fn answered(&mut self, now: Mono, answer: Result<Answer, Error>) -> Vec<Output> {
        let Some(asked) = self.asked.take() else { return Vec::new() };
        if asked != Asked::Lease {
            self.answered = now;
        }
        match (asked, answer) {
            (_, Err(error)) => self.failed(now, &error).into_iter().collect(),
            (Asked::Lease, Ok(Answer { succeeded: false, .. })) => {
                vec![Output::Deposed("its lease in etcd has ended")]
            }
            (Asked::Lease, Ok(_)) => {
                self.lease.answered(true);
                Vec::new()
            }
            (_, Ok(answer)) => self.read(asked, &answer).unwrap_or_else(|why| vec![Output::Deposed(why)]),
        }
    }

    fn failed(&mut self, now: Mono, error: &Error) -> Option<Output> {
        self.confirming.append(&mut self.heard);
        self.heard = std::mem::take(&mut self.confirming);
        let is_full = *error == Error::Full;
        let lapsed = !self.lease.holds(now);
        self.write_due = now + if is_full { self.lease.interval() } else { PAUSE };
        if lapsed && self.overtaken {
            return Some(Output::Deposed(
                "it does not reach etcd, and another manager has sealed the agents",
            ));
        }
        (is_full || lapsed).then(|| Output::Failing(error.to_string()))
    }

    /// Goes by what was read, not by whether the conditions held: an earlier try may have been stored without an answer.
    fn read(&mut self, asked: Asked, answer: &Answer) -> Result<Vec<Output>, &'static str> {
        if answer.values.get(REIGN) != Some(&self.reign) {
            return Err("etcd names another leader, or none");
        }
        let head = answer.values.get(HEAD);
        let written = self.write.take_if(|write| head == Some(&keys::encode(&write.head)));
        if written.is_none() && head != self.head.as_ref() {
            return Err("etcd has lost what it had stored");
        }
        self.overtaken = false;
        let members = answer.values.range(keys::below(MANAGERS));
        self.members = members.filter_map(|(_, value)| serde_json::from_slice(value).ok()).collect();

        // Before any order: the first acknowledgement arms the watchdog.
        let acknowledge = |(link, number)| {
            Output::Confirmed(Effect::Send { link, message: ToAgent::Acknowledge { number } })
        };
        let mut outputs: Vec<_> = std::mem::take(&mut self.confirming).into_iter().map(acknowledge).collect();
        if let Some(write) = written {
            (self.head, self.last, self.stored) = (head.cloned(), write.head.position, write.commit);
            let copy = if write.snapshot.is_some() { Output::ReplaceCopy } else { Output::ExtendCopy };
            outputs.extend([copy(write.lines), Output::Stored(write.commit)]);
        } else if let (Asked::Confirmation(commit), false) = (asked, self.has_records()) {
            self.stored = commit;
            outputs.push(Output::Stored(commit));
        } else if asked == Asked::Write {
            let snapshot = self.write.as_mut().and_then(|write| write.snapshot.as_mut());
            let (_, parts) =
                snapshot.filter(|_| answer.succeeded).ok_or("somebody else has changed its keys in etcd")?;
            *parts += 1;
        }
        Ok(outputs)
    }
}

impl Write {
    /// Its next step: the batch, or a part of the snapshot, of which the last puts it in the place of all before it.
    fn add_to(&self, Transaction { conditions, changes, .. }: &mut Transaction) {
        let position = self.head.position;
        let put = |key: &str, value| Change::Put(key.to_owned(), value, None);
        if let Some((base, part)) = &self.snapshot {
            conditions
                .extend(part.checked_sub(1).map(|before| Condition::Present(keys::part(position, before))));
            changes.extend(
                self.lines
                    .chunks(VALUE)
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
