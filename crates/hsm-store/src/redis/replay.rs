//! Replays, at startup, the spill that a previous run could not write to redis.
//!
//! The *spill* is the files on the local disk that buffer changes while redis cannot accept them.
//!
//! A *stamp* identifies a transaction: it names the run of the daemon and the number of the transaction in
//! that run. Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or
//! another daemon. A stamp also has a *generation*, which increases with each run that takes over the keys.

use coordinatool_hsm_protocol::store_op::StoreOp;

use super::error::{RedisError, rejects_writes};
use super::meta::{CommitStamp, Meta};
use super::spill::{SpillFile, SpillHead};
use super::store::{BATCH_BYTES, KeySet, RedisStore};
use crate::{Recovery, StoreError};

/// The result of replaying a previous run's spill.
#[derive(Debug)]
pub(super) enum SpillReplay {
    /// There was no spill.
    Nothing,
    /// Redis now has the changes. The value is the generation of the run that wrote the spill.
    Written(u64),
    /// Redis rejects writes, so the spill is kept.
    Rejected(RejectedSpill),
}

/// What the files of a previous run's spill contain.
struct PreviousSpill {
    head: SpillHead,
    /// The index of the file in which the last complete snapshot starts.
    snapshot_start: Option<usize>,
}

/// Why a replay has stopped.
enum ReplayError {
    Spill(StoreError),
    Redis(RedisError),
}

/// A previous run's spill that redis rejected.
#[derive(Debug)]
pub(super) struct RejectedSpill {
    /// The header of the spill.
    pub head: SpillHead,
    /// The sequence number of each spill file.
    pub file_numbers: Vec<u32>,
    /// The plan of the replay that redis rejected.
    pub plan: ReplayPlan,
    /// The error from redis.
    pub reason: String,
}

/// How to replay a previous run's spill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplayPlan {
    /// Redis already has the changes.
    AlreadyApplied,
    /// Redis lacks the spilled changes, but has all earlier changes.
    Changes,
    /// A complete snapshot starts in the file at this index. Redis is cleared before the replay.
    Rebuild(usize),
    /// Redis lacks the spilled changes, and has also lost earlier changes. The spill is replayed anyway, but
    /// the result may be incomplete.
    Incomplete,
    /// Another run has written to redis since the spill was written. The spill is replayed, except for its
    /// assignments.
    Merge,
}

impl ReplayPlan {
    /// Chooses the plan from the spill and from the stamp in redis.
    fn choose(spill: &PreviousSpill, stamp: Option<CommitStamp>) -> Self {
        let head = &spill.head;
        if let Some(stamp) = stamp {
            // Redis has later commits from the same run, so the spill is obsolete.
            if stamp.at(0) == head.confirmed.at(0) && stamp.sequence > head.attempted + 1 {
                return Self::AlreadyApplied;
            }
            if stamp.generation > head.confirmed.generation {
                return Self::Merge;
            }
        }

        match spill.snapshot_start {
            Some(start) => Self::Rebuild(start),
            None if head.follows(stamp) => Self::Changes,
            None => Self::Incomplete,
        }
    }

    /// Returns the number of leading spill files that are obsolete.
    pub(super) fn obsolete_file_count(self) -> usize {
        if let Self::Rebuild(begin) = self { begin } else { 0 }
    }
}

impl RedisStore {
    /// Writes a previous run's spill to redis, and then deletes the spill. The spill is kept after an error,
    /// and if redis rejects writes. A spill of another namespace or file system is an error.
    ///
    /// The spill is deleted without a replay if no file has a header, or if redis already has its changes. In
    /// a failover term, it is also deleted without a replay if a later run has written to redis.
    pub(super) fn replay_previous_spill(
        &mut self,
        meta: &Meta,
        recovery: &mut Recovery,
    ) -> Result<SpillReplay, StoreError> {
        let file_numbers = self.spill.files();
        let Some(spill) = self.inspect_spill(&file_numbers)? else {
            // Without a header, the files cannot be matched to the data in redis.
            if !file_numbers.is_empty() {
                self.spill.clear();
            }
            return Ok(SpillReplay::Nothing);
        };
        self.check_owner_of_spill(&spill.head)?;

        // The plan is `Merge` if a later run has written to redis. With failover, that run has served the
        // queue, and may have completed the spilled requests.
        let plan = ReplayPlan::choose(&spill, meta.stamp_if_complete());
        if plan == ReplayPlan::Merge && self.tenure.is_some() {
            self.spill.discard_as_outdated();
            return Ok(SpillReplay::Nothing);
        }
        self.log_plan(plan);

        if plan != ReplayPlan::AlreadyApplied {
            let replayed = self.replay_files(&file_numbers[plan.obsolete_file_count()..], plan, recovery);
            // The recovery that follows reads each request's hash and field from redis again.
            self.request_places.clear();
            match replayed {
                Ok(count) => {
                    tracing::warn!("{}: replayed {count} buffered changes from a previous run", self.server)
                }
                // Redis rejects writes, but the daemon can still start by applying the spill in memory to the
                // data from redis. That is not possible with the plan `Merge` (a later run has written to
                // redis), because the result of that plan cannot be computed without writing to redis.
                Err(ReplayError::Redis(error)) if rejects_writes(&error) && plan != ReplayPlan::Merge => {
                    let rejected =
                        RejectedSpill { head: spill.head, file_numbers, plan, reason: error.to_string() };
                    return Ok(SpillReplay::Rejected(rejected));
                }
                Err(ReplayError::Redis(error)) => {
                    return Err(self.error(
                        "cannot send redis the queue changes that the previous run kept in local spill files",
                        error,
                    ));
                }
                Err(ReplayError::Spill(error)) => return Err(error),
            }
        }

        self.clear_spill();
        Ok(SpillReplay::Written(spill.head.confirmed.generation))
    }

    /// Reads all spill files and saves a copy of each damaged one. Returns `None` if no file has a header.
    fn inspect_spill(&self, file_numbers: &[u32]) -> Result<Option<PreviousSpill>, StoreError> {
        let mut head = None;
        let mut last_started_snapshot = None;
        let mut snapshot_start = None;

        for (index, number) in file_numbers.iter().enumerate() {
            let file = self.spill.read(*number).map_err(|error| self.spill_error(error))?;
            if !file.damaged.is_empty() {
                self.spill.set_aside(*number);
            }
            if file.snapshot {
                last_started_snapshot = Some(index);
            }
            if file.snapshot_end {
                snapshot_start = last_started_snapshot;
            }
            head = file.about.or(head);
        }
        Ok(head.map(|head| PreviousSpill { head, snapshot_start }))
    }

    fn check_owner_of_spill(&self, head: &SpillHead) -> Result<(), StoreError> {
        if head.namespace == self.names.namespace() && head.fsname == self.fsname {
            return Ok(());
        }
        Err(StoreError::Incompatible {
            store: self.server.to_string(),
            reason: format!(
                "{} contains buffered changes for the keys `{}_...` of the file system `{}`; to write these \
                 changes to redis, start the daemon once with that namespace and file system; otherwise, \
                 move the directory away",
                self.spill.path().display(),
                head.namespace,
                head.fsname
            ),
        })
    }

    fn log_plan(&self, plan: ReplayPlan) {
        let spill = self.spill.path().display();
        match plan {
            ReplayPlan::AlreadyApplied => {
                tracing::warn!("discarding the buffered changes in {spill}: redis already has them")
            }
            ReplayPlan::Merge | ReplayPlan::Incomplete => tracing::error!(
                "{}: the data has changed since {spill} was written; merging the buffered changes into \
                 the current data",
                self.server
            ),
            ReplayPlan::Changes | ReplayPlan::Rebuild(_) => {}
        }
    }

    /// Writes these spill files to the live hashes. Returns the number of changes.
    fn replay_files(
        &mut self,
        file_numbers: &[u32],
        plan: ReplayPlan,
        recovery: &mut Recovery,
    ) -> Result<u64, ReplayError> {
        let prepared = match plan {
            ReplayPlan::Rebuild(_) => self.unlink_all(KeySet::Live),
            _ => self.learn_places(recovery),
        };
        prepared.map_err(ReplayError::Redis)?;

        let mut count = 0;
        for number in file_numbers {
            let file =
                self.spill.read(*number).map_err(|error| ReplayError::Spill(self.spill_error(error)))?;
            count += self.replay_file(&file, plan).map_err(ReplayError::Redis)?;
        }
        Ok(count)
    }

    fn replay_file(&mut self, file: &SpillFile, plan: ReplayPlan) -> Result<u64, RedisError> {
        let mut batch = self.batch(KeySet::Live);
        let mut count = 0;
        for op in file.ops() {
            // With `Merge`, skip the spilled assignments, because a later run has written more recent
            // assignments to redis.
            if plan == ReplayPlan::Merge && matches!(op, StoreOp::Assign { .. } | StoreOp::Unassign { .. }) {
                continue;
            }
            batch.add(&op, &mut self.request_places);
            count += 1;
            if batch.bytes() >= BATCH_BYTES {
                self.write(&mut batch)?;
            }
        }
        self.write(&mut batch)?;
        Ok(count)
    }
}
