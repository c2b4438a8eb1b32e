//! Brings redis up to date after an outage or data loss.
//!
//! The missing changes are in the spill files on the local disk. If redis returns with its data intact, the
//! changes are replayed in order. If redis has lost data or cannot be trusted, its data is rebuilt: a
//! snapshot of all requests is written to the spill and replayed into temporary keys. One transaction then
//! renames the temporary keys to the real keys.
//!
//! A *stamp* identifies a transaction: it names the run of the daemon and the number of the transaction in
//! that run. Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or
//! another daemon. *Notes* are the stored records that are not requests. The store has a *tenure* only with
//! failover; the tenure is the permission to write during one term.

use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::store_op::StoreOp;

use super::batch::Batch;
use super::durability::may_evict;
use super::endpoint::Endpoint;
use super::error::RedisError;
use super::eviction::{EVICTED, hash_lengths};
use super::link::{Connecting, Link};
use super::link_threads::SENTINEL_POLL_INTERVAL;
use super::meta::{self, CommitStamp, Meta};
use super::names::Hash;
use super::replay::ReplayPlan;
use super::spill::SpillFile;
use super::store::{KeySet, RedisStore};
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

/// The log field `event` of the messages about a loss of data in redis.
const DATA_LOST_EVENT: &str = "redis_data_lost";

#[derive(Debug, thiserror::Error)]
#[error("redis lost its data while buffered changes were being replayed")]
struct DataLostDuringReplay;

impl DataLostDuringReplay {
    fn is_cause_of(error: &RedisError) -> bool {
        matches!(error, RedisError::Io(error) if error.get_ref().is_some_and(|cause| cause.is::<Self>()))
    }
}

/// Why redis falls behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The store cannot write to redis. Redis may still have everything that it has confirmed.
    Unavailable,
    /// Redis is reachable, but does not have the expected data.
    WrongData,
}

/// The result of one step of catching up.
enum Progress {
    UpToDate,
    ContinueAfter(Duration),
}

/// A spill file cannot be replayed, so a new snapshot must replace the spill after this delay.
struct UnusableSpill {
    snapshot_delay: Duration,
}

/// Why this daemon must not write to the keys.
#[derive(Debug, thiserror::Error)]
enum ForeignKeys {
    #[error(transparent)]
    Incompatible(#[from] StoreError),
    #[error(
        "another coordinatool has taken over the keys `{namespace}_...` (its write has the id \
         {theirs}; this daemon's last write has {ours}), so this daemon no longer writes to redis; stop one \
         of the two daemons, and restart this one if it should keep running"
    )]
    TakenOver { namespace: String, theirs: CommitStamp, ours: CommitStamp },
}

/// Progress of rebuilding redis, or compacting the spill, from a snapshot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SnapshotState {
    /// No snapshot is needed, because redis is not known to have lost data.
    NotNeeded,
    /// A snapshot will be requested at this time.
    ScheduledAt(Instant),
    /// The snapshot with this number has been requested.
    Requested(u64),
    /// The snapshot with this number is being written to the spill, starting in `first_file`.
    Writing { number: u64, first_file: u32 },
    /// The spill starts with a complete snapshot.
    Complete,
}

/// The state of catching up while redis is out of date.
#[derive(Debug)]
pub(super) struct CatchUp {
    reason: String,
    last_logged: Instant,
    connecting: Option<Connecting>,
    next_attempt_at: Instant,
    snapshot: SnapshotState,
    /// Whether the server's metadata has been checked on the current connection and allows writing.
    is_server_checked: bool,
    replay: Option<Replay>,
    replayed_changes: u64,
    /// Size that the spill had when its last snapshot was completed, in bytes.
    snapshot_bytes: u64,
}

impl CatchUp {
    pub(super) fn wants_snapshot(&self) -> Option<u64> {
        match self.snapshot {
            SnapshotState::Requested(number) => Some(number),
            _ => None,
        }
    }

    /// Schedules a new snapshot because the spill is unusable. The coordinator still has all requests in
    /// memory.
    fn schedule_snapshot(&mut self, UnusableSpill { snapshot_delay }: UnusableSpill) -> Progress {
        self.snapshot = SnapshotState::ScheduledAt(Instant::now() + snapshot_delay);
        self.replay = None;
        Progress::ContinueAfter(snapshot_delay.max(CONNECT_POLL_INTERVAL))
    }

    pub(super) fn trouble(&self, server: &Endpoint) -> String {
        format!("{server} does not have all requests: {}", self.reason)
    }
}

/// The position of the spill replay.
#[derive(Debug)]
struct Replay {
    /// The sequence number of the spill file that is being replayed. `file` holds the content that was last
    /// read from that file.
    file_number: u32,
    file: SpillFile,
    next_frame: usize,
}

impl RedisStore {
    /// Starts writing changes to the spill instead of redis, and resets the state of catching up.
    ///
    /// With failover, this also ends the term, because a successor cannot read this host's spill. The store
    /// then only saves a snapshot in the spill, and does not catch up.
    pub(super) fn start_spilling(&mut self, reason: &str, fault: Fault) {
        let spill = self.spill.path().display();
        let has_lost_data = fault == Fault::WrongData && self.other_daemon_stamp.is_none();
        let event = has_lost_data.then_some(DATA_LOST_EVENT);
        if let Some(tenure) = &self.tenure {
            // End the term before the changes in the spill are reported as durable, because the next active
            // daemon cannot read them.
            tenure.end_for_store(format!("{}: {reason}", self.server));
            tracing::error!(event, "{}: {reason}; saving the queue in {spill}", self.server);
        } else {
            tracing::error!(
                event,
                "{}: {reason}; buffering changes in {spill} until redis is up to date",
                self.server
            );
        }

        // After an error, catching up needs a new connection.
        if fault == Fault::Unavailable {
            self.link = None;
        }

        // A failover term always saves a snapshot, which this daemon replays if it serves the next term.
        let needs_snapshot = fault == Fault::WrongData || self.tenure.is_some();
        let now = Instant::now();
        self.behind = Some(CatchUp {
            reason: reason.to_owned(),
            last_logged: now,
            connecting: None,
            next_attempt_at: now,
            snapshot: if needs_snapshot { SnapshotState::ScheduledAt(now) } else { SnapshotState::NotNeeded },
            // `check_server` can be skipped after a data loss, because the store has just read the server's
            // stamp. If that stamp belonged to another daemon, `has_lost_data` is false. In that case
            // `check_server` runs, and stops this daemon from overwriting the keys. A new connection is
            // always checked.
            is_server_checked: has_lost_data,
            replay: None,
            replayed_changes: 0,
            snapshot_bytes: 0,
        });
    }

    /// Like [`RedisStore::start_spilling`], but at startup, when redis rejects the spill of a previous run.
    pub(super) fn start_spilling_at_startup(&mut self, reason: &str, plan: ReplayPlan) {
        self.start_spilling(reason, Fault::Unavailable);
        if let Some(behind) = &mut self.behind {
            behind.snapshot = match plan {
                ReplayPlan::Rebuild(_) => SnapshotState::Complete,
                ReplayPlan::Changes => SnapshotState::NotNeeded,
                _ => SnapshotState::ScheduledAt(Instant::now()),
            };
        }
    }

    /// Performs one step of catching up. Returns the delay until the next step.
    ///
    /// Once redis is up to date, `self.behind` stays `None`, so that changes go to redis again. A redis error
    /// only restarts the attempt.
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

        let wait = match self.catch_up_step(&mut behind, now) {
            Ok(Progress::UpToDate) => {
                tracing::warn!(
                    event = "redis_caught_up",
                    "{} has all requests again ({} changes replayed)",
                    self.server,
                    behind.replayed_changes
                );
                return Duration::ZERO;
            }
            Ok(Progress::ContinueAfter(wait)) => wait,
            Err(error) => self.abandon_attempt(&mut behind, &error, now),
        };
        self.behind = Some(behind);
        wait
    }

    /// Drops the connection and the progress of the replay. Returns the delay until the next attempt.
    fn abandon_attempt(&mut self, behind: &mut CatchUp, error: &RedisError, now: Instant) -> Duration {
        let reason = error.to_string();
        if reason != behind.reason {
            let has_lost_data = DataLostDuringReplay::is_cause_of(error);
            let event = if has_lost_data { DATA_LOST_EVENT } else { "redis_catch_up_failed" };
            tracing::warn!(event, "{}: {reason}", self.server);
            behind.reason = reason;
        }

        // The next attempt may reach a newly promoted master.
        let awaits_new_master = self.server.uses_sentinels() && !behind.is_server_checked;
        let wait = if awaits_new_master { SENTINEL_POLL_INTERVAL } else { RECONNECT_INTERVAL };

        self.link = None;
        self.request_places.roll_back();
        behind.is_server_checked = false;
        behind.replay = None;
        behind.next_attempt_at = now + wait;
        wait
    }

    /// Advances the first unfinished stage: taking a snapshot, connecting, checking the server, replaying.
    ///
    /// After the end of a failover term, only the snapshot is taken.
    fn catch_up_step(&mut self, behind: &mut CatchUp, now: Instant) -> Result<Progress, RedisError> {
        const IDLE: Progress = Progress::ContinueAfter(RECONNECT_INTERVAL);

        // Compact the spill, which would otherwise grow for as long as the outage lasts.
        let max_spill_bytes = COMPACT_BYTES.max(3 * behind.snapshot_bytes);
        if behind.replay.is_none()
            && matches!(behind.snapshot, SnapshotState::NotNeeded | SnapshotState::Complete)
            && self.spill.bytes() > max_spill_bytes
        {
            behind.snapshot = SnapshotState::ScheduledAt(now);
        }

        match behind.snapshot {
            SnapshotState::ScheduledAt(at) if now >= at => {
                self.last_snapshot_number += 1;
                // The committer learns from `wants_snapshot` that a snapshot is needed, and asks the
                // coordinator for the snapshot's parts.
                behind.snapshot = SnapshotState::Requested(self.last_snapshot_number);
                return Ok(IDLE);
            }
            // Wait for the coordinator to send the snapshot parts.
            SnapshotState::Requested(_) | SnapshotState::Writing { .. } => return Ok(IDLE),
            SnapshotState::ScheduledAt(_) | SnapshotState::NotNeeded | SnapshotState::Complete => {}
        }

        // This daemon's term has ended, so the keys may belong to the next active daemon by now.
        if self.term_has_ended() {
            return Ok(IDLE);
        }

        if self.link.is_none() {
            return self.connect_again(behind, now).map(Progress::ContinueAfter);
        }
        if !behind.is_server_checked {
            return self.check_server(behind, now).map(Progress::ContinueAfter);
        }
        // A snapshot is scheduled for later and will replace the spill, so do not replay yet.
        if matches!(behind.snapshot, SnapshotState::ScheduledAt(_)) {
            return Ok(IDLE);
        }
        self.replay_next_part(behind)
    }

    fn connect_again(&mut self, behind: &mut CatchUp, now: Instant) -> Result<Duration, RedisError> {
        let Some(connecting) = &behind.connecting else {
            if now < behind.next_attempt_at {
                return Ok(behind.next_attempt_at - now);
            }
            let endpoint = self.server.clone();
            behind.connecting = Some(Connecting::start(move || Ok(Link::open(&endpoint)?))?);
            return Ok(CONNECT_POLL_INTERVAL);
        };
        let Some(result) = connecting.poll() else { return Ok(CONNECT_POLL_INTERVAL) };
        behind.connecting = None;
        self.link = Some(result?);
        behind.is_server_checked = false;
        Ok(Duration::ZERO)
    }

    /// Checks whether the server still has the expected data and whether another daemon has written to it.
    ///
    /// Returns the delay until the next step. If the keys do not belong to this daemon, drops the connection,
    /// and the next attempt repeats the check. If data may be missing, schedules a snapshot.
    fn check_server(&mut self, behind: &mut CatchUp, now: Instant) -> Result<Duration, RedisError> {
        let Some(link) = &mut self.link else { return Ok(RECONNECT_INTERVAL) };
        let found = Meta::read(link, &self.names)?;
        // Once another daemon's stamp has been seen, this store never writes to redis again.
        if self.other_daemon_stamp.is_none() {
            self.other_daemon_stamp =
                found.stamp.filter(|stamp| stamp.is_from_later_daemon_than(self.confirmed_stamp));
        }

        if let Err(refusal) = self.check_ownership(&found) {
            let reason = refusal.to_string();
            if reason != behind.reason {
                let event = matches!(refusal, ForeignKeys::TakenOver { .. }).then_some("redis_taken_over");
                tracing::error!(event, "{}: {reason}", self.server);
                behind.reason = reason;
            }
            self.link = None;
            behind.next_attempt_at = now + SLOW_RETRY_INTERVAL;
            return Ok(SLOW_RETRY_INTERVAL);
        }

        if behind.snapshot == SnapshotState::NotNeeded
            && let Some(reason) = self.check_for_loss_during_outage(&found)?
        {
            reason.clone_into(&mut behind.reason);
            tracing::error!(event = DATA_LOST_EVENT, "{}: {reason}", self.server);
            behind.snapshot = SnapshotState::ScheduledAt(now);
        }
        behind.is_server_checked = true;
        Ok(Duration::ZERO)
    }

    /// Checks that catching up would not overwrite the requests of another daemon.
    fn check_ownership(&self, found: &Meta) -> Result<(), ForeignKeys> {
        found.check(&self.server, &self.names, &self.fsname)?;
        match self.other_daemon_stamp {
            Some(theirs) => Err(ForeignKeys::TakenOver {
                namespace: self.names.namespace().to_owned(),
                theirs,
                ours: self.confirmed_stamp,
            }),
            None => Ok(()),
        }
    }

    /// Checks whether replaying the spill is enough to restore all data. If it may not be enough, returns the
    /// reason.
    fn check_for_loss_during_outage(&mut self, found: &Meta) -> Result<Option<&'static str>, RedisError> {
        if !self.spill_head().follows(found.stamp_if_complete()) {
            return Ok(Some(
                "redis is reachable again, but has lost data that it had confirmed; rewriting all requests",
            ));
        }
        let fields = self.count_fields()?;
        if found.stamp == Some(self.confirmed_stamp) && fields < self.field_count.expected {
            return Ok(Some(EVICTED));
        }
        // Redis may have executed changes whose replies never arrived. The expected number of fields is
        // therefore inexact, and may not reveal an eviction.
        if may_evict(self.usable_link()?)? {
            return Ok(Some("redis may have evicted keys during the outage; rewriting all requests"));
        }
        self.field_count.expected = fields;
        Ok(None)
    }

    /// Replays the next [`STEP_BYTES`] of the spill, and completes the catch-up if nothing is left.
    ///
    /// Completing deletes the spill. If a spill file is damaged or unreadable, a new snapshot is scheduled
    /// instead.
    fn replay_next_part(&mut self, behind: &mut CatchUp) -> Result<Progress, RedisError> {
        // A snapshot goes to temporary keys, so that redis never shows a part of it as the whole queue.
        let keys = if behind.snapshot == SnapshotState::Complete { KeySet::Temporary } else { KeySet::Live };
        let Some(first_file) = self.spill.files().first().copied() else {
            self.finish_catch_up(keys)?;
            return Ok(Progress::UpToDate);
        };

        // An abandoned attempt may have left data in the temporary keys.
        if keys == KeySet::Temporary && behind.replay.is_none() {
            self.request_places.clear();
            self.unlink_all(KeySet::Temporary)?;
        }
        let mut replay = match behind.replay.take() {
            Some(replay) => replay,
            None => match self.read_spill(first_file, 0) {
                Ok(replay) => replay,
                Err(unusable) => return Ok(behind.schedule_snapshot(unusable)),
            },
        };

        // Collect operations from the spill, and write them in one transaction.
        let mut batch = self.batch(keys);
        while batch.bytes() < STEP_BYTES {
            if replay.next_frame < replay.file.len() {
                if let Some(op) = replay.file.op(replay.next_frame) {
                    batch.add(&op, &mut self.request_places);
                    behind.replayed_changes += 1;
                }
                replay.next_frame += 1;
                continue;
            }

            match self.read_more_frames(&replay) {
                Ok(Some(more)) => replay = more,
                Ok(None) => {
                    self.write(&mut batch)?;
                    self.finish_catch_up(keys)?;
                    return Ok(Progress::UpToDate);
                }
                Err(unusable) => return Ok(behind.schedule_snapshot(unusable)),
            }
        }

        self.write(&mut batch)?;
        behind.replay = Some(replay);
        Ok(Progress::ContinueAfter(Duration::ZERO))
    }

    /// Continues a replay that has reached the end of its file. Returns `None` at the end of the spill.
    fn read_more_frames(&self, replay: &Replay) -> Result<Option<Replay>, UnusableSpill> {
        // Read the file again to get frames that were appended in the meantime.
        let same_file = self.read_spill(replay.file_number, replay.next_frame)?;
        if same_file.next_frame < same_file.file.len() {
            return Ok(Some(same_file));
        }

        let next_file = self.spill.files().into_iter().find(|number| *number > replay.file_number);
        next_file.map(|number| self.read_spill(number, 0)).transpose()
    }

    /// Reads a spill file for replay from `next_frame`.
    fn read_spill(&self, number: u32, next_frame: usize) -> Result<Replay, UnusableSpill> {
        match self.spill.read(number) {
            Ok(file) if file.damaged.is_empty() => Ok(Replay { file_number: number, file, next_frame }),
            Ok(_) => {
                self.spill.set_aside(number);
                Err(UnusableSpill { snapshot_delay: Duration::ZERO })
            }
            Err(error) => {
                tracing::error!("{}", self.spill_error(error));
                Err(UnusableSpill { snapshot_delay: SLOW_RETRY_INTERVAL })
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

    /// Completes the catch-up, after the whole spill has been written to `keys`.
    fn finish_catch_up(&mut self, keys: KeySet) -> Result<(), RedisError> {
        let stamp = self.confirmed_stamp.at(self.last_sent_sequence + 1);
        match keys {
            KeySet::Temporary => self.activate_rebuilt_hashes(stamp)?,
            KeySet::Live => self.confirm_replayed_changes(stamp)?,
        }

        // Only now does redis have everything that the spill has.
        self.last_sent_sequence += 1;
        self.confirmed_stamp = stamp;
        self.request_places.confirm(self.request_places.undo_position());
        self.clear_spill();
        Ok(())
    }

    /// Replaces the live hashes with the temporary ones and writes the metadata, in one transaction.
    fn activate_rebuilt_hashes(&mut self, stamp: CommitStamp) -> Result<(), RedisError> {
        let names = self.names.clone();
        let lengths = hash_lengths(self.usable_link()?, |hash| names.temporary_hash(hash))?;
        if lengths.iter().sum::<i64>() < self.field_count.expected {
            let reason = "redis evicted keys while they were being rewritten; raise `maxmemory` and set \
                          `maxmemory-policy noeviction` in redis";
            return Err(std::io::Error::other(reason).into());
        }

        let mut transaction = redis::pipe();
        transaction.atomic();
        for (hash, length) in Hash::ALL.into_iter().zip(lengths) {
            // An empty hash has no key in redis, so there is nothing to rename.
            if length > 0 {
                transaction.cmd("RENAME").arg(names.temporary_hash(hash)).arg(names.hash(hash));
            } else {
                transaction.cmd("UNLINK").arg(names.hash(hash));
            }
        }
        meta::write_takeover(&names, &self.fsname, stamp, &mut transaction);
        self.execute(&transaction).map(drop)
    }

    /// Writes the stamp after a replay into the live hashes, and checks that redis has kept its data
    /// meanwhile.
    fn confirm_replayed_changes(&mut self, stamp: CommitStamp) -> Result<(), RedisError> {
        let mut transaction = redis::pipe();
        transaction.atomic();
        meta::read_stamp_if_complete(&self.names, &mut transaction);
        meta::write_stamp(&self.names, stamp, &mut transaction);
        let replaced_stamp = meta::parse_stamp_if_complete_reply(self.execute(&transaction)?);
        if self.spill_head().follows(replaced_stamp) {
            return Ok(());
        }

        // Redis has lost data during the replay. The transaction above has written a new stamp, which would
        // hide that loss, so delete the metadata.
        let key = self.names.meta();
        self.usable_link()?.query::<()>(redis::cmd("DEL").arg(key))?;
        Err(std::io::Error::other(DataLostDuringReplay).into())
    }

    /// Writes a part of the requested snapshot to the spill.
    pub(super) fn take_snapshot(&mut self, part: &Snapshot) -> Result<(), StoreError> {
        let Some(mut behind) = self.behind.take() else { return Ok(()) };
        let taken = self.write_snapshot(&mut behind, part);
        if taken.is_err() {
            behind.snapshot = SnapshotState::ScheduledAt(Instant::now() + SLOW_RETRY_INTERVAL);
        }
        self.behind = Some(behind);
        taken.map_err(|error| self.spill_error(error))
    }

    /// Appends one part of a snapshot to the spill. The first part starts a new file. The last part adds the
    /// notes, and deletes the files from before the snapshot.
    fn write_snapshot(&mut self, behind: &mut CatchUp, part: &Snapshot) -> std::io::Result<()> {
        let first_file = match behind.snapshot {
            SnapshotState::Requested(number) if number == part.number => {
                self.spill.begin_snapshot(&self.spill_head())?;
                let first_file = self.spill.current().unwrap_or_default();
                behind.snapshot = SnapshotState::Writing { number, first_file };
                first_file
            }
            SnapshotState::Writing { number, first_file } if number == part.number => first_file,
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
            for (name, value) in &self.notes {
                ops.push(StoreOp::Note { name: name.clone(), value: Some(value.clone()) });
            }
        }
        self.spill.append(&ops)?;

        // The earlier files are deleted only now, when the snapshot can replace them.
        if part.last {
            self.spill.end_snapshot(first_file)?;
            behind.snapshot = SnapshotState::Complete;
            behind.replay = None;
            behind.snapshot_bytes = self.spill.bytes();
        }
        Ok(())
    }
}
