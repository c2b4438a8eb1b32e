//! Brings redis up to date after an outage or data loss.
//!
//! The missing changes are in the spill files on the local disk. If redis returns with its data intact, they
//! are replayed in order. If it has lost data or cannot be trusted, it is rebuilt: a snapshot of all requests
//! is written to the spill, replayed into temporary keys, and renamed over the real keys in one transaction.

use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::store_op::StoreOp;

use super::batch::Batch;
use super::durability::may_evict;
use super::endpoint::Endpoint;
use super::error::RedisError;
use super::eviction::{EVICTED, hash_lengths};
use super::link::{Connecting, Link};
use super::link_threads::SENTINEL_POLL_INTERVAL;
use super::meta::{self, Meta};
use super::names::Hash;
use super::replay::Plan;
use super::spill::SpillFile;
use super::store::RedisStore;
use crate::{Snapshot, StoreError};

/// Interval between connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// Interval for polling a connection attempt in progress.
const CONNECT_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Delay before checking again whether another daemon uses the keys, and before retrying a failed snapshot.
const SLOW_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Interval between log messages while redis is out of date.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Bytes to replay in one step, before new commits are processed again.
const STEP_BYTES: usize = 1 << 20;
/// A spill that exceeds both this size and three times the size of its last snapshot is replaced by a new
/// snapshot.
const COMPACT_BYTES: u64 = 256 << 20;

/// Progress of rebuilding redis, or compacting the spill, from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rebuild {
    /// No snapshot is needed, because redis is not known to have lost data.
    No,
    /// A snapshot will be requested at this time.
    Due(Instant),
    /// The snapshot with this number has been requested.
    Wanted(u64),
    /// The snapshot with this number is being written to the spill, starting in the file with this number.
    Running(u64, u32),
    /// The spill starts with a complete snapshot.
    Done,
}

/// The state of catching up while redis is out of date.
#[derive(Debug)]
pub struct Behind {
    reason: String,
    last_logged: Instant,
    connecting: Option<Connecting>,
    next_try: Instant,
    rebuild: Rebuild,
    /// Whether the server's metadata has been checked on the current connection and allows writing.
    checked: bool,
    replay: Option<Replay>,
    replayed: u64,
    /// Size of the spill after its last snapshot, in bytes.
    snapshot_bytes: u64,
}

impl Behind {
    pub(super) fn wants_snapshot(&self) -> Option<u64> {
        match self.rebuild {
            Rebuild::Wanted(number) => Some(number),
            _ => None,
        }
    }

    /// Schedules a new snapshot because the spill is unusable. The coordinator still has all requests in
    /// memory.
    fn schedule_snapshot(&mut self, wait: Duration) -> Option<Duration> {
        self.rebuild = Rebuild::Due(Instant::now() + wait);
        self.replay = None;
        Some(wait.max(CONNECT_POLL_INTERVAL))
    }

    pub(super) fn trouble(&self, server: &Endpoint) -> String {
        format!("{server} does not have all requests: {}", self.reason)
    }
}

/// The position of the spill replay.
#[derive(Debug)]
struct Replay {
    /// Number of the spill file being replayed. `file` is its content when it was read.
    number: u32,
    file: SpillFile,
    next: usize,
}

impl RedisStore {
    /// Starts writing changes to the spill instead of redis. `lost` means that redis is reachable but does
    /// not have the expected data.
    pub(super) fn fall_behind(&mut self, reason: &str, lost: bool) {
        let spill = self.spill.path().display();
        if let Some(tenure) = &self.tenure {
            // This must precede the report that the changes in the spill are durable.
            tenure.end_for_store(format!("{}: {reason}", self.server));
            tracing::error!("{}: {reason}; saving the queue in {spill}", self.server);
        } else {
            tracing::error!(
                "{}: {reason}; buffering changes in {spill} until redis is up to date",
                self.server
            );
        }
        let now = Instant::now();
        if !lost {
            self.link = None;
        }
        self.behind = Some(Behind {
            reason: reason.to_owned(),
            last_logged: now,
            connecting: None,
            next_try: now,
            rebuild: if lost || self.tenure.is_some() { Rebuild::Due(now) } else { Rebuild::No },
            checked: lost && self.other_daemon.is_none(),
            replay: None,
            replayed: 0,
            snapshot_bytes: 0,
        });
    }

    /// Like [`RedisStore::fall_behind`], but at startup, when redis rejects the spill of a previous run.
    pub(super) fn fall_behind_at_startup(&mut self, reason: &str, plan: Plan) {
        self.fall_behind(reason, false);
        if let Some(behind) = &mut self.behind {
            behind.rebuild = match plan {
                Plan::Rebuild(_) => Rebuild::Done,
                Plan::Changes => Rebuild::No,
                _ => Rebuild::Due(Instant::now()),
            };
        }
    }

    /// Performs one step of catching up. Returns the delay until the next step.
    pub(super) fn catch_up(&mut self, now: Instant) -> Duration {
        let Some(mut behind) = self.behind.take() else { return Duration::ZERO };
        if now >= behind.last_logged + LOG_INTERVAL {
            behind.last_logged = now;
            let bytes = self.spill.bytes();
            tracing::warn!(
                "{}; {bytes} bytes of changes are buffered on the local disk",
                behind.trouble(&self.server)
            );
        }
        match self.step(&mut behind, now) {
            Ok(None) => {
                tracing::warn!(
                    "{} has all requests again ({} changes replayed)",
                    self.server,
                    behind.replayed
                );
                Duration::ZERO
            }
            Ok(Some(wait)) => {
                self.behind = Some(behind);
                wait
            }
            Err(error) => {
                // The next attempt may reach a newly promoted master.
                let failover = self.server.uses_sentinels() && !behind.checked;
                let wait = if failover { SENTINEL_POLL_INTERVAL } else { RECONNECT_INTERVAL };
                let error = error.to_string();
                if error != behind.reason {
                    tracing::warn!("{}: {error}", self.server);
                    behind.reason = error;
                }
                self.link = None;
                self.places.take_back();
                (behind.checked, behind.replay) = (false, None);
                behind.next_try = now + wait;
                self.behind = Some(behind);
                wait
            }
        }
    }

    fn step(&mut self, behind: &mut Behind, now: Instant) -> Result<Option<Duration>, RedisError> {
        let full = COMPACT_BYTES.max(3 * behind.snapshot_bytes);
        if behind.replay.is_none()
            && matches!(behind.rebuild, Rebuild::No | Rebuild::Done)
            && self.spill.bytes() > full
        {
            behind.rebuild = Rebuild::Due(now);
        }
        match behind.rebuild {
            Rebuild::Due(at) if now >= at => {
                self.snapshots += 1;
                behind.rebuild = Rebuild::Wanted(self.snapshots);
                return Ok(Some(RECONNECT_INTERVAL));
            }
            // Wait for the coordinator to send the snapshot parts.
            Rebuild::Wanted(_) | Rebuild::Running(..) => return Ok(Some(RECONNECT_INTERVAL)),
            Rebuild::Due(_) | Rebuild::No | Rebuild::Done => {}
        }
        if self.term_has_ended() {
            return Ok(Some(RECONNECT_INTERVAL));
        }
        if self.link.is_none() {
            return self.connect_again(behind, now).map(Some);
        }
        if !behind.checked {
            return self.check_server(behind, now).map(Some);
        }
        if matches!(behind.rebuild, Rebuild::Due(_)) {
            return Ok(Some(RECONNECT_INTERVAL));
        }
        self.replay(behind)
    }

    fn connect_again(&mut self, behind: &mut Behind, now: Instant) -> Result<Duration, RedisError> {
        let Some(connecting) = &behind.connecting else {
            if now < behind.next_try {
                return Ok(behind.next_try - now);
            }
            let endpoint = self.server.clone();
            behind.connecting = Some(Connecting::start(move || Ok(Link::open(&endpoint)?))?);
            return Ok(CONNECT_POLL_INTERVAL);
        };
        let Some(result) = connecting.poll() else { return Ok(CONNECT_POLL_INTERVAL) };
        behind.connecting = None;
        self.link = Some(result?);
        behind.checked = false;
        Ok(Duration::ZERO)
    }

    /// Checks whether the server still has the expected data and whether another daemon has written to it.
    fn check_server(&mut self, behind: &mut Behind, now: Instant) -> Result<Duration, RedisError> {
        let Some(link) = &mut self.link else { return Ok(RECONNECT_INTERVAL) };
        let found = Meta::read(link, &self.names)?;
        self.other_daemon =
            self.other_daemon.or(found.stamp.filter(|stamp| stamp.is_strange_to(self.confirmed)));
        let refused = match (found.check(&self.server, &self.names, &self.fsname), self.other_daemon) {
            (Err(error), _) => Some(error.to_string()),
            (Ok(()), Some(stamp)) => Some(format!(
                "another coordinatool has taken over the keys `{}_...` (its stamp is {stamp}, this \
                     daemon's is {}), so this daemon no longer writes to redis; stop one of the two \
                     daemons, and restart this one if it should keep running",
                self.names.namespace(),
                self.confirmed
            )),
            (Ok(()), None) => None,
        };
        if let Some(reason) = refused {
            if reason != behind.reason {
                tracing::error!("{}: {reason}", self.server);
                behind.reason = reason;
            }
            self.link = None;
            behind.next_try = now + SLOW_RETRY_INTERVAL;
            return Ok(SLOW_RETRY_INTERVAL);
        }
        if behind.rebuild == Rebuild::No
            && let Some(reason) = self.loss_during_outage(&found)?
        {
            reason.clone_into(&mut behind.reason);
            tracing::error!("{}: {reason}", self.server);
            behind.rebuild = Rebuild::Due(now);
        }
        behind.checked = true;
        Ok(Duration::ZERO)
    }

    /// Returns the reason why replaying the spill would not restore all data, if any.
    fn loss_during_outage(&mut self, found: &Meta) -> Result<Option<&'static str>, RedisError> {
        if !self.spill_head().follows(found.stamp_of_all()) {
            return Ok(Some("redis came back without data that it had confirmed; rewriting all requests"));
        }
        let fields = self.count_fields()?;
        if found.stamp == Some(self.confirmed) && fields < self.fields.expected {
            return Ok(Some(EVICTED));
        }
        // Changes whose replies were lost make the expected number inexact, so it could hide an eviction.
        if may_evict(self.linked()?)? {
            return Ok(Some("redis may have evicted keys during the outage; rewriting all requests"));
        }
        self.fields.expected = fields;
        Ok(None)
    }

    /// Replays part of the spill. Returns the delay until the next step, or `None` when redis is up to date.
    fn replay(&mut self, behind: &mut Behind) -> Result<Option<Duration>, RedisError> {
        let rebuild = behind.rebuild == Rebuild::Done;
        let Some(first) = self.spill.files().first().copied() else {
            self.finish(rebuild)?;
            return Ok(None);
        };
        if rebuild && behind.replay.is_none() {
            self.places.clear();
            self.unlink_all(true)?;
        }
        let mut replay = match behind.replay.take().map_or_else(|| self.read_spill(first, 0), Ok) {
            Ok(replay) => replay,
            Err(wait) => return Ok(behind.schedule_snapshot(wait)),
        };
        let mut batch = self.batch(rebuild);
        loop {
            if replay.next < replay.file.len() {
                if let Some(op) = replay.file.op(replay.next) {
                    batch.add(&op, &mut self.places);
                    behind.replayed += 1;
                }
                replay.next += 1;
                if batch.bytes() >= STEP_BYTES {
                    break;
                }
                continue;
            }
            // Read the file again to get frames that were appended in the meantime.
            let mut more = self.read_spill(replay.number, replay.next);
            if more.as_ref().is_ok_and(|more| more.next >= more.file.len()) {
                let Some(next) = self.spill.files().into_iter().find(|number| *number > replay.number) else {
                    self.write(&mut batch)?;
                    self.finish(rebuild)?;
                    return Ok(None);
                };
                more = self.read_spill(next, 0);
            }
            replay = match more {
                Ok(more) => more,
                Err(wait) => return Ok(behind.schedule_snapshot(wait)),
            };
        }
        self.write(&mut batch)?;
        behind.replay = Some(replay);
        Ok(Some(Duration::ZERO))
    }

    /// Reads a spill file for replay from frame `next`. On failure, returns the delay before a new snapshot
    /// should be taken.
    fn read_spill(&self, number: u32, next: usize) -> Result<Replay, Duration> {
        match self.spill.read(number) {
            Ok(file) if file.damaged.is_empty() => Ok(Replay { number, file, next }),
            Ok(_) => {
                self.spill.set_aside(number);
                Err(Duration::ZERO)
            }
            Err(error) => {
                tracing::error!("{}", self.spill_error(error));
                Err(SLOW_RETRY_INTERVAL)
            }
        }
    }

    pub(super) fn write(&mut self, batch: &mut Batch) -> Result<(), RedisError> {
        if batch.is_empty() {
            return Ok(());
        }
        let mut pipe = redis::pipe();
        batch.move_to(pipe.atomic());
        self.execute(&pipe)?;
        Ok(())
    }

    /// Completes the catch-up: activates the rebuilt hashes if there are any, writes the new stamp, and
    /// deletes the spill.
    fn finish(&mut self, rebuild: bool) -> Result<(), RedisError> {
        let stamp = self.confirmed.at(self.attempted + 1);
        let mut pipe = redis::pipe();
        pipe.atomic();
        if rebuild {
            let names = self.names.clone();
            let lengths = hash_lengths(self.linked()?, |hash| names.hash_in_the_making(hash))?;
            if lengths.iter().sum::<i64>() < self.fields.expected {
                let why = "redis evicted keys while they were being rewritten; raise `maxmemory` and set \
                           `maxmemory-policy noeviction` in redis";
                return Err(std::io::Error::other(why).into());
            }
            for (hash, length) in Hash::ALL.into_iter().zip(lengths) {
                let new = self.names.hash_in_the_making(hash);
                let old = self.names.hash(hash);
                if length > 0 {
                    pipe.cmd("RENAME").arg(new).arg(old);
                } else {
                    pipe.cmd("UNLINK").arg(old);
                }
            }
            meta::write_all(&self.names, &self.fsname, stamp, &mut pipe);
            self.execute(&pipe)?;
        } else {
            meta::read_stamp_of_all(&self.names, &mut pipe);
            meta::write_stamp(&self.names, stamp, &mut pipe);
            let before = meta::stamp_of_all_read(self.execute(&pipe)?);
            if !self.spill_head().follows(before) {
                // Delete the stamp just written, because it would hide the data loss.
                let key = self.names.meta();
                self.linked()?.query::<()>(redis::cmd("DEL").arg(key))?;
                let why = "redis lost its data while buffered changes were being replayed";
                return Err(std::io::Error::other(why).into());
            }
        }
        self.attempted += 1;
        self.confirmed = stamp;
        self.places.confirm(self.places.now());
        self.clear_spill();
        Ok(())
    }

    /// Writes a part of the requested snapshot to the spill.
    pub(super) fn take_snapshot(&mut self, part: &Snapshot) -> Result<(), StoreError> {
        let Some(mut behind) = self.behind.take() else { return Ok(()) };
        let taken = self.write_snapshot(&mut behind, part);
        if taken.is_err() {
            behind.rebuild = Rebuild::Due(Instant::now() + SLOW_RETRY_INTERVAL);
        }
        self.behind = Some(behind);
        taken.map_err(|error| self.spill_error(error))
    }

    fn write_snapshot(&mut self, behind: &mut Behind, part: &Snapshot) -> std::io::Result<()> {
        let begun = match behind.rebuild {
            Rebuild::Wanted(number) if number == part.number => {
                self.spill.begin(&self.spill_head(), true)?;
                let begun = self.spill.current().unwrap_or_default();
                behind.rebuild = Rebuild::Running(number, begun);
                begun
            }
            Rebuild::Running(number, begun) if number == part.number => begun,
            // The part belongs to an abandoned snapshot.
            _ => return Ok(()),
        };
        let mut ops = Vec::with_capacity(2 * part.requests.len());
        for (item, mover) in &part.requests {
            ops.push(StoreOp::Put(item.clone()));
            if let Some(mover) = mover {
                ops.push(StoreOp::Assign { key: item.key(), mover: mover.clone() });
            }
        }
        if part.last {
            let note = |(name, value): (&String, &String)| StoreOp::Note {
                name: name.clone(),
                value: Some(value.clone()),
            };
            ops.extend(self.notes.iter().map(note));
        }
        self.spill.append(&ops)?;
        if part.last {
            self.spill.end_snapshot(begun)?;
            behind.rebuild = Rebuild::Done;
            behind.replay = None;
            behind.snapshot_bytes = self.spill.bytes();
        }
        Ok(())
    }
}
