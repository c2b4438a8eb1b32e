//! Tracks the transactions that were sent to redis and have no reply yet. Redis replies in order, so the
//! transactions are pipelined: the next transaction is built while redis executes the previous one.
//!
//! A *stamp* identifies a transaction: it names the run of the daemon and the number of the transaction in
//! that run. Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or
//! another daemon.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::store_op::StoreOp;

use super::catch_up::Fault;
use super::error::{RedisError, not_connected, timed_out};
use super::eviction::FieldCountSigns;
use super::link::REPLY_TIMEOUT;
use super::meta::{self, CommitStamp};
use super::store::{RedisStore, StampCheck};
use crate::{StoreError, SyncWait};

/// Target number of operations per transaction. It is large enough to amortize the overhead, and small enough
/// to keep latency low.
pub(super) const OPS_PER_TRANSACTION: usize = 1000;
/// Maximum number of transactions without a reply.
const MAX_IN_FLIGHT: usize = 8;
/// A sync with at least this many operations indicates high load.
const HIGH_LOAD_OPS: usize = 64;
/// How long a sync waits for more operations if it is smaller than the previous sync. This applies only under
/// high load, while no transaction is in flight.
const BATCHING_DELAY: Duration = Duration::from_micros(300);

/// The operations of one `begin_sync` call.
#[derive(Debug)]
struct Sync {
    ops: Vec<Arc<Vec<StoreOp>>>,
    /// The number of this sync's transactions that have no reply yet.
    left: usize,
}

/// A transaction that is waiting for its reply.
#[derive(Debug)]
struct Sent {
    /// The stamp that the transaction writes.
    stamp: CommitStamp,
    /// The undo log position after the transaction, from [`super::batch::Places::undo_position`].
    undo_position: u64,
    field_count_signs: FieldCountSigns,
}

/// All syncs and transactions in flight.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    syncs: VecDeque<Sync>,
    sent: VecDeque<Sent>,
    /// Start of the reply timeout: when redis last replied, or when a transaction was sent on an idle
    /// connection.
    last_activity: Option<Instant>,
    /// Number of operations in the most recent sync.
    last: usize,
    /// A reply showed that redis has lost data.
    has_seen_data_loss: bool,
}

impl InFlight {
    pub(super) fn is_empty(&self) -> bool {
        self.syncs.is_empty()
    }

    /// Returns whether no further transaction should be sent for now.
    pub(super) fn is_full(&self) -> bool {
        self.sent.len() >= MAX_IN_FLIGHT || self.has_seen_data_loss
    }

    /// Returns the number of syncs in flight.
    pub(super) fn begun(&self) -> usize {
        self.syncs.len()
    }

    /// Registers a new sync with these operations.
    pub(super) fn begin(&mut self, ops: Vec<Arc<Vec<StoreOp>>>) {
        if self.sent.is_empty() {
            self.last_activity = Some(Instant::now());
        }
        self.last = ops.iter().map(|ops| ops.len()).sum();
        self.syncs.push_back(Sync { ops, left: 0 });
    }

    /// Registers a transaction of the most recent sync.
    pub(super) fn add(&mut self, stamp: CommitStamp, undo_position: u64, field_count_signs: FieldCountSigns) {
        self.sent.push_back(Sent { stamp, undo_position, field_count_signs });
        if let Some(sync) = self.syncs.back_mut() {
            sync.left += 1;
        }
    }

    /// Removes the oldest transaction, whose reply has arrived. Also removes the oldest syncs if all of their
    /// transactions have replies.
    fn remove_oldest(&mut self) {
        self.sent.pop_front();
        if let Some(sync) = self.syncs.front_mut() {
            sync.left -= 1;
        }
        while self.syncs.front().is_some_and(|sync| sync.left == 0) {
            self.syncs.pop_front();
        }
    }

    /// Abandons all syncs and returns their operations.
    fn take(&mut self) -> Vec<Arc<Vec<StoreOp>>> {
        let Self { syncs, .. } = std::mem::take(self);
        syncs.into_iter().flat_map(|sync| sync.ops).collect()
    }
}

impl RedisStore {
    /// Returns whether a transaction may be sent now. When the periodic stamp check is due, the pipeline must
    /// drain first.
    pub(super) fn may_send(&self) -> bool {
        self.in_flight.is_empty() || !self.in_flight.is_full() && !self.stamp_check_is_due()
    }

    /// Decides whether to delay a sync. Each transaction has a fixed cost, so under high load it pays to wait
    /// until the sync is as large as the previous sync. Returns the number of missing operations and the
    /// deadline for waiting.
    pub(super) fn batching_delay(&self) -> Option<(usize, Instant)> {
        let InFlight { last_activity, last, .. } = self.in_flight;
        let missing = last.min(OPS_PER_TRANSACTION).saturating_sub(self.pending_ops);
        if !self.in_flight.is_empty() || last < HIGH_LOAD_OPS || self.pending_ops == 0 || missing == 0 {
            return None;
        }
        let until = last_activity? + BATCHING_DELAY;
        (Instant::now() < until).then_some((missing, until))
    }

    /// Returns the descriptor and deadline that the committer should wait for.
    pub(super) fn waits_for(&self) -> Option<SyncWait<'_>> {
        let link = self.link.as_ref()?;
        if let Some((enough, until)) = self.batching_delay() {
            return Some(SyncWait { descriptor: link.descriptor(), until, enough });
        }
        if self.in_flight.is_empty() {
            return None;
        }
        let until = self.in_flight.last_activity.unwrap_or_else(Instant::now) + REPLY_TIMEOUT;
        let enough =
            if self.may_send() { OPS_PER_TRANSACTION.saturating_sub(self.pending_ops) } else { usize::MAX };
        Some(SyncWait { descriptor: link.descriptor(), until, enough })
    }

    /// Processes the available replies, after waiting up to `timeout` for the first one. Returns the number
    /// of syncs that finished.
    pub(super) fn process_replies(&mut self, timeout: Duration) -> Result<usize, StoreError> {
        if let Some(link) = &self.link {
            link.clear_wakeup();
        }
        let syncs_before = self.in_flight.begun();
        if syncs_before == 0 {
            return Ok(0);
        }

        match self.confirm_replied_transactions(timeout) {
            Ok(StampCheck::Intact) => {}
            Ok(found @ (StampCheck::DataLost | StampCheck::Evicted)) => {
                self.start_spilling(found.as_reason(), Fault::WrongData)
            }
            Ok(found @ StampCheck::OtherDaemon) => self.spill_in_flight(found.as_reason())?,
            Err(error) => self.spill_in_flight(&error.to_string())?,
        }
        Ok(syncs_before - self.in_flight.begun())
    }

    /// Drops the connection and writes the in-flight operations to the spill, because redis may not have
    /// them. Later operations also go to the spill.
    pub(super) fn spill_in_flight(&mut self, reason: &str) -> Result<(), StoreError> {
        let fault = if self.in_flight.has_seen_data_loss { Fault::WrongData } else { Fault::Unavailable };
        let ops = self.in_flight.take();
        self.request_places.roll_back();
        self.link = None;
        self.start_spilling(reason, fault);

        // Some of these operations may have reached redis. Replaying them is idempotent.
        let spilled = self.sync_to_spill(&ops);
        if spilled.is_err() {
            // Discard the pending operations. After an error, the caller repeats the append of every
            // operation that is not durable.
            self.pending.clear();
            self.pending_ops = 0;
        }
        spilled
    }

    /// Confirms the transactions whose replies have arrived, oldest first. `timeout` is the wait for the
    /// first reply only. Fails if redis has not replied for `REPLY_TIMEOUT`.
    ///
    /// While replies are outstanding, the result is `Intact` even after a data loss, which a later call
    /// reports.
    fn confirm_replied_transactions(&mut self, mut timeout: Duration) -> Result<StampCheck, RedisError> {
        let Some(link) = &mut self.link else { return Err(not_connected()) };
        let in_flight = &mut self.in_flight;
        while let Some(sent) = in_flight.sent.front() {
            let Some(results) = link.next_reply(timeout)? else {
                let is_overdue = in_flight.last_activity.is_some_and(|at| at.elapsed() >= REPLY_TIMEOUT);
                return if is_overdue { Err(timed_out()) } else { Ok(StampCheck::Intact) };
            };
            timeout = Duration::ZERO;
            in_flight.last_activity = Some(Instant::now());
            self.field_count.apply(&sent.field_count_signs, &results);

            // Each transaction returns the stamp that it has replaced. That must be the stamp of the previous
            // transaction.
            let replaced_stamp = meta::parse_stamp_reply(results);
            if replaced_stamp.is_some_and(|stamp| stamp.is_from_later_daemon_than(self.confirmed_stamp)) {
                // The other daemon will find this daemon's stamp and rewrite all of its own requests.
                self.other_daemon_stamp = replaced_stamp;
                return Ok(StampCheck::OtherDaemon);
            }
            // An older or missing stamp means that redis has lost a transaction that it had confirmed.
            if replaced_stamp != Some(self.confirmed_stamp) {
                in_flight.has_seen_data_loss = true;
            }

            self.confirmed_stamp = sent.stamp;
            self.request_places.confirm(sent.undo_position);
            in_flight.remove_oldest();
        }

        // Report a data loss only after all replies have arrived, when redis has executed every in-flight
        // transaction.
        Ok(if std::mem::take(&mut in_flight.has_seen_data_loss) {
            StampCheck::DataLost
        } else {
            StampCheck::Intact
        })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::thread::JoinHandle;

    use redis::{Parser, Value};

    use super::super::endpoint::Server;
    use super::super::store::Options;
    use super::*;
    use crate::Store;
    use crate::samples::put;

    /// How the mock server handles a transaction.
    #[derive(Debug, Clone, Copy, PartialEq, Eq)]
    enum MockAction {
        Run,
        Refuse,
        HangUp,
    }
    use MockAction::{HangUp, Refuse, Run};

    /// Runs a mock server that handles transactions according to `script`. The thread
    /// returns the numbers of the executed transactions and the last stamp.
    fn mock(
        mut stream: UnixStream,
        mut stamp: String,
        script: Vec<MockAction>,
    ) -> JoinHandle<(Vec<usize>, String)> {
        let word = |value: &Value| match value {
            Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            other => panic!("{other:?}"),
        };
        // Ignore write errors: like redis, the mock executes received commands even if the client has
        // disconnected.
        let answer = |stream: &mut UnixStream, text: &[u8]| drop(stream.write_all(text));
        std::thread::spawn(move || {
            let mut parser = Parser::new();
            let mut run = Vec::new();
            for (number, mock) in script.into_iter().enumerate() {
                let mut commands = 0;
                let mut new = String::new();
                loop {
                    let Ok(Value::Array(command)) = parser.parse_value(&mut stream) else {
                        return (run, stamp);
                    };
                    match (word(&command[0]).as_str(), command.last().map(word)) {
                        ("MULTI", _) => answer(&mut stream, b"+OK\r\n"),
                        ("EXEC", _) => break,
                        (_, last) => {
                            (commands, new) = (commands + 1, last.unwrap());
                            answer(&mut stream, b"+QUEUED\r\n");
                        }
                    }
                }
                match mock {
                    Run => {
                        run.push(number + 1);
                        let others = ":1\r\n".repeat(commands - 1);
                        let len = stamp.len();
                        let text = format!("*{commands}\r\n${len}\r\n{stamp}\r\n{others}");
                        answer(&mut stream, text.as_bytes());
                        stamp = new;
                    }
                    Refuse => answer(&mut stream, b"-EXECABORT out of memory\r\n"),
                    HangUp => break,
                }
            }
            (run, stamp)
        })
    }

    /// Opens a store that is connected to the returned socket.
    fn open(directory: &std::path::Path) -> (RedisStore, UnixStream) {
        let host = directory.join("socket").to_str().unwrap().to_owned();
        let listener = UnixListener::bind(&host).unwrap();
        let server = Server { host, port: 0, user: None, password: None };
        let options = Options { server, namespace: "n".into(), fsname: "lus".into(), run: 7 };
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            Parser::new().parse_value(&mut stream).unwrap();
            stream.write_all(b"-NOPERM INFO is not permitted\r\n").unwrap();
            stream
        });
        (RedisStore::open(options, &directory.join("spill")).unwrap().unwrap(), server.join().unwrap())
    }

    /// A small sync waits for more operations while another is in flight, and briefly after a large one.
    #[test]
    fn small_transactions_wait_for_more_operations() {
        let directory = tempfile::tempdir().unwrap();
        let (mut store, _stream) = open(directory.path());
        // Postpone the periodic stamp check, which would otherwise take priority.
        store.last_stamp_check = Some(Instant::now() + Duration::from_secs(3600));
        let now = Instant::now();
        let later = now + Duration::from_secs(3600);
        let earlier = now.checked_sub(Duration::from_secs(1)).unwrap();
        // Inputs: transactions in flight, time of the last reply, size of the last sync, and pending
        // operations. Expected: `wants_sync(false)`, `wants_sync(true)`, and the number of further operations
        // to wait for.
        let cases = [
            (0, None, 0, 1, true, false, None),
            (0, None, 0, OPS_PER_TRANSACTION, true, true, None),
            (1, Some(later), 1, 1, false, false, Some(OPS_PER_TRANSACTION - 1)),
            (1, Some(later), 1, OPS_PER_TRANSACTION, true, true, Some(0)),
            (MAX_IN_FLIGHT, Some(later), 1, OPS_PER_TRANSACTION, false, false, Some(usize::MAX)),
            (0, Some(later), HIGH_LOAD_OPS, HIGH_LOAD_OPS - 1, false, false, Some(1)),
            (0, Some(later), HIGH_LOAD_OPS, HIGH_LOAD_OPS, true, false, None),
            (0, Some(later), 5 * OPS_PER_TRANSACTION, 1, false, false, Some(OPS_PER_TRANSACTION - 1)),
            (0, Some(later), HIGH_LOAD_OPS - 1, 1, true, false, None),
            (0, Some(earlier), HIGH_LOAD_OPS, 1, true, false, None),
        ];
        for case @ (sent, last_activity, last, pending, alone, with_more, enough) in cases {
            store.in_flight = InFlight::default();
            for _ in 0..sent {
                store.in_flight.begin(Vec::new());
                store.in_flight.add(store.confirmed_stamp, 0, FieldCountSigns::default());
            }
            (store.in_flight.last_activity, store.in_flight.last, store.pending_ops) =
                (last_activity, last, pending);
            assert_eq!((store.wants_sync(false), store.wants_sync(true)), (alone, with_more), "{case:?}");
            assert_eq!(store.under_way().map(|waits| waits.enough), enough, "{case:?}");
        }
    }

    /// Five syncs start before the first reply. In every case, unconfirmed operations must be in the spill,
    /// in order and without gaps, before they are reported as durable. The store must also detect whether a
    /// replay is enough or redis needs a rebuild.
    #[test]
    fn unconfirmed_operations_are_spilled_in_order() {
        /// The server's script and initial stamp, then the expected executed transactions, last confirmed
        /// transaction, and need for a rebuild.
        type Case = (&'static [MockAction], &'static str, &'static [usize], u64, bool);
        let ours = "0 0000000000000007 0";
        let cases: [Case; 6] = [
            (&[Run, Run, Run, Run, Run], ours, &[1, 2, 3, 4, 5], 5, false),
            (&[Run, Run, Refuse, Run, Run], ours, &[1, 2, 4, 5], 2, false),
            (&[Run, HangUp], ours, &[1], 1, false),
            (&[HangUp], ours, &[], 0, false),
            // Redis was flushed beforehand. It executes all five transactions, but still needs a rebuild.
            (&[Run, Run, Run, Run, Run], "nothing", &[1, 2, 3, 4, 5], 5, true),
            (&[Run, Run, HangUp], "nothing", &[1, 2], 2, true),
        ];
        for (script, stamp, run, confirms, rebuild) in cases {
            let directory = tempfile::tempdir().unwrap();
            let (mut store, stream) = open(directory.path());
            let server = mock(stream, stamp.to_owned(), script.to_vec());
            let mut done = 0;
            for cookie in 1..=5 {
                store.append(&[put(cookie)]).unwrap();
                done += store.begin_sync().unwrap();
            }
            while !store.in_flight.is_empty() {
                assert!(store.under_way().is_some());
                done += store.process_replies(REPLY_TIMEOUT).unwrap();
                // Unless the store is spilling, a sync only finishes when redis has confirmed it.
                assert!(store.behind.is_some() || done as u64 == store.confirmed_stamp.sequence);
            }
            assert_eq!(done, 5, "{script:?}");
            let last = store.confirmed_stamp.sequence;
            store.link = None;
            let (was_run, stamp) = server.join().unwrap();
            // Every confirmed transaction was executed. The server may not have received all later ones.
            assert!(run.starts_with(&was_run) && was_run.len() as u64 >= last, "{script:?} {was_run:?}");
            // The store may notice the disconnect before it has read the last replies.
            assert!(last == confirms || last < confirms && script.contains(&HangUp), "{script:?} {last}");
            let files: Vec<_> = store.spill.files().iter().map(|n| store.spill.read(*n).unwrap()).collect();
            let ops = files.iter().flat_map(|file| file.ops());
            assert_eq!(ops.collect::<Vec<_>>(), (last + 1..6).map(put).collect::<Vec<_>>(), "{script:?}");
            assert_eq!(store.behind.is_some(), last < 5 || rebuild, "{script:?}");
            assert!(store.spill_head().follows(CommitStamp::parse(&stamp)), "{script:?} {stamp}");
            store.tend();
            assert_eq!(store.wants_snapshot().is_some(), rebuild && last > 0, "{script:?}");
        }
    }
}
