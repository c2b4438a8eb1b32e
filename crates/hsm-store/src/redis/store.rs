//! [`RedisStore`] and its implementation of the [`Store`] trait.
//!
//! A *stamp* identifies a transaction: it names the run of the daemon and the number of the transaction in
//! that run. Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or
//! another daemon. A stamp also has a *generation*, which increases with each run that takes over the keys.
//!
//! The *spill* is the files on the local disk that buffer changes while redis cannot accept them.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::action::ActionItem;
use coordinatool_hsm_protocol::store_op::StoreOp;
use redis::Pipeline;

use super::batch::{Batch, Places};
use super::catch_up::{CatchUp, Fault};
use super::connect_error::ConnectError;
use super::durability::Durability;
use super::endpoint::{Endpoint, Server};
use super::error::{RedisError, not_connected};
use super::eviction::{EVICTED, FieldCount, hash_lengths};
use super::exchange::Reply;
use super::in_flight::{InFlight, OPS_PER_TRANSACTION};
use super::link::{Link, REPLY_TIMEOUT};
use super::link_threads::SENTINEL_POLL_INTERVAL;
use super::meta::{self, CommitStamp};
use super::names::{Hash, Names};
use super::spill::{Spill, SpillHead};
use super::term::{TENURE_CHECK_INTERVAL, TERM_ENDED};
use crate::{
    Health, REQUESTS_PER_RECOVERY_PART, Recovered, Recovery, Snapshot, Store, StoreError, SyncWait, Tenure,
    record,
};

/// Size at which a transaction is closed and the next one is started. A single large request can exceed it.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// Interval between checks of the stamp in redis, which also run while the store is idle.
const STAMP_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Settings of a redis store on a server that uses neither TLS nor Sentinels.
#[derive(Debug, Clone)]
pub struct Options {
    pub server: Server,
    /// Prefix of all keys.
    pub namespace: String,
    pub fsname: String,
    /// A random id of this run.
    pub run: u64,
}

/// Stores requests in redis, and buffers changes on the local disk while redis is unavailable.
#[derive(Debug)]
pub struct RedisStore {
    pub(super) server: Endpoint,
    pub(super) names: Names,
    pub(super) fsname: String,
    pub(super) link: Option<Link>,
    /// The last commit that redis confirmed.
    pub(super) confirmed_stamp: CommitStamp,
    /// Sequence number of the last commit sent to redis.
    pub(super) last_sent_sequence: u64,
    /// Operations that were appended but not sent yet.
    pub(super) pending: Vec<Arc<Vec<StoreOp>>>,
    pub(super) pending_ops: usize,
    pub(super) in_flight: InFlight,
    /// The batch that is reused for building transactions.
    spare_batch: Option<Batch>,
    pub(super) field_count: FieldCount,
    /// The hash and field in which each request is stored.
    pub(super) request_places: Places,
    /// A copy of all notes, for snapshots.
    pub(super) notes: BTreeMap<String, String>,
    pub(super) spill: Spill,
    /// Set while redis is out of date.
    pub(super) behind: Option<CatchUp>,
    pub(super) last_snapshot_number: u64,
    pub(super) quarantined_count: u64,
    pub(super) durability: Durability,
    /// When the stamp in redis was last checked.
    pub(super) last_stamp_check: Option<Instant>,
    /// The stamp of another daemon that has taken over the keys. Only a restart clears this.
    pub(super) other_daemon_stamp: Option<CommitStamp>,
    /// Set in a failover term. See [`super::term`].
    pub(super) tenure: Option<Tenure>,
}

/// The keys that a write goes to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeySet {
    /// The hashes that a recovery reads.
    Live,
    /// The hashes in which a snapshot is rebuilt, before they replace the live ones.
    Temporary,
}

/// How the stamp in redis compares with the expected one.
pub(super) enum StampCheck {
    /// The stamp is that of the previous commit.
    Intact,
    /// The stamp is older or missing, so redis has lost data.
    DataLost,
    /// The stamp belongs to another daemon that started later.
    OtherDaemon,
    /// The stamp is as expected, but fields of the hashes are missing.
    Evicted,
}

impl StampCheck {
    pub(super) fn as_reason(&self) -> &'static str {
        match self {
            Self::Intact => "the data in redis is intact",
            Self::DataLost => "redis has lost stored data; rewriting all requests",
            Self::OtherDaemon => "another daemon has written to the same redis keys",
            Self::Evicted => EVICTED,
        }
    }
}

impl RedisStore {
    /// Like [`RedisStore::connect`], for a server that uses neither TLS nor Sentinels.
    ///
    /// # Errors
    /// See [`RedisStore::connect`].
    pub fn open(options: Options, spill: &Path) -> Result<Result<Self, RedisError>, StoreError> {
        let Options { server, namespace, fsname, run } = &options;
        let store = Self::connect(server.into(), namespace, fsname, *run, spill)?;
        Ok(store.map_err(super::released::connect_error))
    }

    /// Connects to the master and opens the spill directory. `namespace` is the prefix of all keys, and `run`
    /// is a random id of this run.
    ///
    /// # Errors
    /// The inner error means that the server is unreachable or rejects the connection. The outer error means
    /// that the directory cannot be used.
    pub fn connect(
        server: Endpoint,
        namespace: &str,
        fsname: &str,
        run: u64,
        spill: &Path,
    ) -> Result<Result<Self, ConnectError>, StoreError> {
        let link = match Link::open(&server) {
            Ok(link) => link,
            Err(error) => return Ok(Err(error)),
        };

        let spill = Spill::open(spill, run).map_err(|source| {
            let store = format!("spill directory {} of {server}", spill.display());
            StoreError::from_io(store, "cannot open the directory", source)
        })?;

        let names = Names::new(namespace);
        Ok(Ok(Self {
            field_count: FieldCount::new(&names),
            names,
            fsname: fsname.to_owned(),
            link: Some(link),
            // The generation 0 is a placeholder. The recovery sets the real one when it takes over the keys.
            confirmed_stamp: CommitStamp { generation: 0, run, sequence: 0 },
            last_sent_sequence: 0,
            pending: Vec::new(),
            pending_ops: 0,
            in_flight: InFlight::default(),
            spare_batch: None,
            request_places: Places::default(),
            notes: BTreeMap::new(),
            spill,
            behind: None,
            last_snapshot_number: 0,
            quarantined_count: 0,
            durability: Durability::default(),
            last_stamp_check: None,
            other_daemon_stamp: None,
            tenure: None,
            server,
        }))
    }

    pub(super) fn error(&self, context: &str, error: RedisError) -> StoreError {
        self.server.error(context, error)
    }

    pub(super) fn spill_error(&self, source: std::io::Error) -> StoreError {
        let store = format!("local buffer for {} in {}", self.server, self.spill.path().display());
        StoreError::from_io(store, "cannot access the spill files", source)
    }

    pub(super) fn usable_link(&mut self) -> Result<&mut Link, RedisError> {
        if self.term_has_ended() {
            return Err(std::io::Error::other(TERM_ENDED).into());
        }
        self.link.as_mut().ok_or_else(not_connected)
    }

    /// Runs a pipeline that changes the hashes, and updates their expected number of fields.
    pub(super) fn execute(&mut self, pipeline: &Pipeline) -> Reply {
        let results = self.usable_link()?.run(pipeline)?;
        self.field_count.apply(&self.field_count.signs(pipeline), &results);
        Ok(results)
    }

    /// Returns the total number of fields that the hashes have in redis.
    pub(super) fn count_fields(&mut self) -> Result<i64, RedisError> {
        let link = self.link.as_mut().ok_or_else(not_connected)?;
        Ok(hash_lengths(link, |hash| self.names.hash(hash))?.iter().sum())
    }

    /// Deletes the spill after redis has received all of it.
    pub(super) fn clear_spill(&mut self) {
        if !self.spill.clear() {
            tracing::warn!("cannot sync {}", self.spill.path().display());
        }
    }

    /// Returns the header for a new spill file.
    pub(super) fn spill_head(&self) -> SpillHead {
        SpillHead {
            confirmed: self.confirmed_stamp,
            attempted: self.last_sent_sequence,
            namespace: self.names.namespace().to_owned(),
            fsname: self.fsname.clone(),
        }
    }

    fn key(&self, hash: Hash, keys: KeySet) -> String {
        match keys {
            KeySet::Live => self.names.hash(hash),
            KeySet::Temporary => self.names.temporary_hash(hash),
        }
    }

    pub(super) fn batch(&self, keys: KeySet) -> Batch {
        Batch::new(|hash| self.key(hash, keys))
    }

    pub(super) fn unlink_all(&mut self, keys: KeySet) -> Result<(), RedisError> {
        let mut unlink = redis::cmd("UNLINK");
        for hash in Hash::ALL {
            unlink.arg(self.key(hash, keys));
        }
        self.usable_link()?.query::<()>(&unlink)?;
        self.field_count.expected = 0;
        Ok(())
    }

    /// Sends operations in one or more transactions, without waiting for the replies.
    fn send(&mut self, ops: &[Arc<Vec<StoreOp>>]) -> Result<(), RedisError> {
        let mut batch = self.spare_batch.take().unwrap_or_else(|| self.batch(KeySet::Live));
        let mut rest = ops.iter().flat_map(|ops| ops.iter()).peekable();
        while rest.peek().is_some() {
            while batch.bytes() < BATCH_BYTES
                && let Some(op) = rest.next()
            {
                batch.add(op, &mut self.request_places);
            }

            // The transaction returns the previous stamp, so that its reply shows whether redis has lost
            // data.
            self.last_sent_sequence += 1;
            let stamp = self.confirmed_stamp.at(self.last_sent_sequence);
            let mut transaction = redis::pipe();
            meta::read_stamp(&self.names, transaction.atomic());
            batch.move_to(&mut transaction);
            meta::write_stamp(&self.names, stamp, &mut transaction);

            // Remember what is needed to check the reply, and to undo the changes in memory after an error.
            self.in_flight.add(
                stamp,
                self.request_places.undo_position(),
                self.field_count.signs(&transaction),
            );
            self.usable_link()?.begin((&transaction).into());
        }
        self.spare_batch = Some(batch);
        Ok(())
    }

    /// Returns whether the periodic stamp check is due. A due check waits until no transaction is in flight.
    pub(super) fn stamp_check_is_due(&self) -> bool {
        self.last_stamp_check.is_none_or(|at| at.elapsed() >= STAMP_CHECK_INTERVAL)
    }

    /// Periodically checks the stamp, the number of fields and the server's settings, so that data loss is
    /// also detected while the store is idle. The stamp identifies the last commit and the run that wrote it.
    /// No transaction may be in flight.
    ///
    /// If no check is due, returns `Intact`, or an error if the link has failed or the term has ended. If the
    /// stamp is another daemon's, records it in `other_daemon_stamp`, which prevents this store from catching
    /// up.
    fn check_for_data_loss(&mut self, now: Instant) -> Result<StampCheck, RedisError> {
        self.usable_link()?.check_master()?;
        if self.last_stamp_check.is_some_and(|at| now < at + STAMP_CHECK_INTERVAL) {
            return Ok(StampCheck::Intact);
        }
        self.last_stamp_check = Some(now);

        // Count the fields before reading the stamp. If another daemon has removed fields, that daemon has
        // also replaced the stamp by then, so the loss is not mistaken for an eviction.
        let fields = self.count_fields()?;
        let mut pipe = redis::pipe();
        meta::read_stamp(&self.names, &mut pipe);
        let found = meta::parse_stamp_reply(self.usable_link()?.run(&pipe)?);
        if found != Some(self.confirmed_stamp) {
            self.other_daemon_stamp =
                found.filter(|found| found.is_from_later_daemon_than(self.confirmed_stamp));
            return Ok(if self.other_daemon_stamp.is_some() {
                StampCheck::OtherDaemon
            } else {
                StampCheck::DataLost
            });
        }

        // Redis can evict keys when its memory is full, and leave the stamp intact.
        if fields < self.field_count.expected {
            return Ok(StampCheck::Evicted);
        }
        self.field_count.expected = fields;

        if let Some(link) = &mut self.link {
            self.durability.check(now, &self.server, link)?;
        }
        Ok(StampCheck::Intact)
    }

    /// Returns how long an idle store may sleep before it checks the stamp, the tenure or the master again.
    fn time_until_next_check(&self, now: Instant) -> Duration {
        let next_stamp_check = self.last_stamp_check.unwrap_or(now) + STAMP_CHECK_INTERVAL;
        let mut wait = next_stamp_check.saturating_duration_since(now);
        if self.tenure.is_some() {
            wait = wait.min(TENURE_CHECK_INTERVAL);
        }
        if self.server.uses_sentinels() {
            wait = wait.min(SENTINEL_POLL_INTERVAL);
        }
        wait
    }

    fn record_clean_shutdown(&mut self) -> Result<(), RedisError> {
        // Do not record a clean shutdown if fields are missing, because the next run would then assume that
        // redis has all assignments.
        if self.count_fields()? < self.field_count.expected {
            let reason = "redis has evicted stored keys; reconcile with the MDTs after the next start";
            return Err(std::io::Error::other(reason).into());
        }

        let process = meta::server_run_id(self.usable_link()?)?;
        let mut pipe = redis::pipe();
        meta::write_clean(&self.names, self.confirmed_stamp, process.as_deref(), pipe.atomic());
        self.execute(&pipe).map(drop)
    }

    pub(super) fn remember_note(&mut self, name: &str, value: Option<&str>) {
        match value {
            Some(value) => self.notes.insert(name.to_owned(), value.to_owned()),
            None => self.notes.remove(name),
        };
    }

    pub(super) fn sync_to_spill(&mut self, ops: &[Arc<Vec<StoreOp>>]) -> Result<(), StoreError> {
        if ops.is_empty() {
            return Ok(());
        }
        if self.spill.current().is_none() {
            self.spill.begin_changes(&self.spill_head()).map_err(|error| self.spill_error(error))?;
        }
        self.spill.append(ops.iter().flat_map(|ops| ops.iter())).map_err(|error| self.spill_error(error))
    }
}

impl Store for RedisStore {
    fn recover(&mut self, found: &mut dyn FnMut(ActionItem, Option<String>)) -> Result<Recovery, StoreError> {
        self.recover_all(&mut |item, mover, _| found(item, mover))
    }

    fn recover_in_parts(
        &mut self,
        take: &mut dyn FnMut(Vec<Recovered>, bool) -> bool,
    ) -> Result<Recovery, StoreError> {
        let mut part = Vec::with_capacity(REQUESTS_PER_RECOVERY_PART);
        let mut is_wanted = true;
        let recovery = self.recover_all(&mut |item, mover, suspect| {
            part.push((item, mover));
            if part.len() == REQUESTS_PER_RECOVERY_PART {
                let full_part = std::mem::replace(&mut part, Vec::with_capacity(REQUESTS_PER_RECOVERY_PART));
                if is_wanted {
                    is_wanted = take(full_part, suspect);
                }
            }
        })?;

        if is_wanted && !part.is_empty() {
            take(part, recovery.suspect);
        }
        Ok(recovery)
    }

    fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError> {
        self.append_shared(&Arc::new(ops.to_vec()))
    }

    fn append_shared(&mut self, ops: &Arc<Vec<StoreOp>>) -> Result<(), StoreError> {
        for op in ops.iter() {
            let StoreOp::Put(item) = op else { continue };
            let bytes = record::payload_len(op);
            let key = item.key();
            if bytes > record::MAX_PAYLOAD {
                let reason = format!("its record of {bytes} bytes exceeds the maximum record size");
                return Err(StoreError::Unstorable { store: self.describe(), key, reason });
            }
        }

        for op in ops.iter() {
            if let StoreOp::Note { name, value } = op {
                self.remember_note(name, value.as_deref());
            }
        }
        if !ops.is_empty() {
            self.pending_ops += ops.len();
            self.pending.push(Arc::clone(ops));
        }
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        self.begin_sync()?;
        while !self.in_flight.is_empty() {
            self.process_replies(REPLY_TIMEOUT)?;
        }
        Ok(())
    }

    fn begin_sync(&mut self) -> Result<usize, StoreError> {
        let ops = std::mem::take(&mut self.pending);
        self.pending_ops = 0;
        if self.behind.is_some() {
            self.sync_to_spill(&ops)?;
            return Ok(1);
        }
        if ops.is_empty() && self.in_flight.is_empty() {
            return Ok(1);
        }
        self.in_flight.begin(ops.clone());
        let begun = self.in_flight.begun();
        match self.send(&ops) {
            Ok(()) => Ok(0),
            Err(error) => self.spill_in_flight(&error.to_string()).map(|()| begun),
        }
    }

    fn wants_sync(&self, more: bool) -> bool {
        // A small batch waits for more operations while a transaction is in flight.
        let is_small = self.pending_ops < OPS_PER_TRANSACTION;
        let may_grow = more || !self.in_flight.is_empty() || self.batching_delay().is_some();
        !(is_small && may_grow) && self.may_send()
    }

    fn under_way(&self) -> Option<SyncWait<'_>> {
        self.waits_for()
    }

    fn go_on(&mut self) -> Result<usize, StoreError> {
        self.process_replies(Duration::ZERO)
    }

    fn has_room(&mut self) -> bool {
        self.behind.is_none() || self.spill.has_room()
    }

    fn take_notes(&mut self) -> Vec<(String, String)> {
        self.notes.iter().map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    fn tend(&mut self) -> Option<Duration> {
        let now = Instant::now();
        if self.behind.is_some() {
            return Some(self.catch_up(now));
        }
        // The periodic stamp check needs exclusive use of the connection. Postpone it while transactions are
        // in flight, because the stamp in each of their replies is checked anyway.
        if !self.in_flight.is_empty() {
            return Some(STAMP_CHECK_INTERVAL);
        }

        if self.term_has_ended() {
            self.start_spilling(TERM_ENDED, Fault::Unavailable);
            return Some(Duration::ZERO);
        }

        match self.check_for_data_loss(now) {
            Ok(StampCheck::Intact) => return Some(self.time_until_next_check(now)),
            Ok(found) => self.start_spilling(found.as_reason(), Fault::WrongData),
            Err(error) => self.start_spilling(&error.to_string(), Fault::Unavailable),
        }
        Some(Duration::ZERO)
    }

    fn wants_snapshot(&self) -> Option<u64> {
        self.behind.as_ref().and_then(CatchUp::wants_snapshot)
    }

    fn snapshot(&mut self, part: &Snapshot) -> Result<(), StoreError> {
        self.take_snapshot(part)
    }

    fn health(&self) -> Health {
        Health {
            trouble: self.behind.as_ref().map(|behind| behind.trouble(&self.server)),
            spilled_bytes: self.spill.bytes(),
            not_for_c: self.request_places.count_unreadable_for_c(),
            quarantined: self.quarantined_count,
            warnings: self.durability.warnings().to_vec(),
        }
    }

    fn close(&mut self) -> Result<(), StoreError> {
        // This daemon's term has ended, so the keys may belong to the next active daemon by now.
        if self.term_has_ended() {
            return Ok(());
        }
        if self.behind.is_some() {
            tracing::warn!(
                "{} is not up to date; the remaining changes stay in {} until the next start",
                self.server,
                self.spill.path().display()
            );
            return Ok(());
        }

        if let Err(error) = self.record_clean_shutdown() {
            // Without the record of a clean shutdown, the next run delays dispatching briefly, as it does
            // after a crash.
            tracing::warn!("{}: cannot record the clean shutdown: {error}", self.server);
        }
        Ok(())
    }

    fn describe(&self) -> String {
        format!("{} (keys `{}_...`)", self.server, self.names.namespace())
    }
}
