//! Replays, at startup, the spill that a previous run could not write to redis.

use coordinatool_hsm_protocol::store_op::StoreOp;

use super::error::{RedisError, takes_nothing};
use super::meta::Meta;
use super::spill::{SpillFile, SpillHead};
use super::store::{BATCH_BYTES, RedisStore};
use crate::{Recovery, StoreError};

/// The result of replaying a previous run's spill.
#[derive(Debug)]
pub(super) enum Earlier {
    /// There was no spill.
    Nothing,
    /// Redis now has the changes. The value is the generation of that run.
    Written(u64),
    /// Redis rejects writes, so the spill is kept.
    Refused(Refused),
}

/// A previous run's spill that redis rejected.
#[derive(Debug)]
pub(super) struct Refused {
    /// The header of the spill.
    pub about: SpillHead,
    /// Numbers of the spill files.
    pub numbers: Vec<u32>,
    /// How the spill was to be replayed.
    pub plan: Plan,
    /// The error from redis.
    pub reason: String,
}

/// How to replay a previous run's spill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Plan {
    /// Redis already has the changes.
    Nothing,
    /// Redis lacks exactly these changes.
    Changes,
    /// A complete snapshot starts in the file at this index. Redis is cleared before the replay.
    Rebuild(usize),
    /// Redis has also lost earlier changes. The spill is replayed as a best effort.
    Incomplete,
    /// Another run has written to redis since. The spill is merged without its assignments.
    Merge,
}

impl Plan {
    /// Returns the number of leading spill files that are obsolete.
    pub fn skip(self) -> usize {
        if let Self::Rebuild(begin) = self { begin } else { 0 }
    }
}

impl RedisStore {
    /// Writes a previous run's spill to redis.
    pub(super) fn replay_earlier(
        &mut self,
        meta: &Meta,
        recovery: &mut Recovery,
    ) -> Result<Earlier, StoreError> {
        let numbers = self.spill.files();
        let mut files = Vec::new();
        let mut about = None;
        for number in &numbers {
            let file = self.spill.read(*number).map_err(|error| self.spill_error(error))?;
            if !file.damaged.is_empty() {
                self.spill.set_aside(*number);
            }
            about = file.about.clone().or(about);
            files.push((file.snapshot, file.snapshot_end));
        }
        let Some(about) = about else {
            if !numbers.is_empty() {
                self.spill.clear();
            }
            return Ok(Earlier::Nothing);
        };
        if about.namespace != self.names.namespace() || about.fsname != self.fsname {
            return Err(StoreError::Incompatible {
                store: self.server.to_string(),
                reason: format!(
                    "{} contains buffered changes for the keys `{}_...` of the file system `{}`; \
                         start once with that namespace and file system, or move the directory away",
                    self.spill.path().display(),
                    about.namespace,
                    about.fsname
                ),
            });
        }
        // Find the last complete snapshot.
        let end = files.iter().rposition(|(_, end)| *end);
        let begin = end.and_then(|end| files[..=end].iter().rposition(|(begin, _)| *begin));
        let plan = match (begin, meta.stamp_of_all()) {
            // Redis has later commits from the same run, so the spill is obsolete.
            (_, Some(stamp))
                if stamp.at(0) == about.confirmed.at(0) && stamp.sequence > about.attempted + 1 =>
            {
                tracing::warn!(
                    "discarding the buffered changes in {}: redis already has them",
                    self.spill.path().display()
                );
                Plan::Nothing
            }
            (_, Some(stamp)) if stamp.generation > about.confirmed.generation => Plan::Merge,
            (Some(begin), _) => Plan::Rebuild(begin),
            (None, stamp) if about.follows(stamp) => Plan::Changes,
            (None, _) => Plan::Incomplete,
        };
        if plan == Plan::Merge && self.tenure.is_some() {
            self.spill.discard_as_outdated();
            return Ok(Earlier::Nothing);
        }
        if matches!(plan, Plan::Merge | Plan::Incomplete) {
            tracing::error!(
                "{}: the data has changed since {} was written; merging the buffered changes into \
                     the current data",
                self.server,
                self.spill.path().display()
            );
        }
        if plan != Plan::Nothing {
            let written = self.replay_all(&numbers[plan.skip()..], plan, recovery)?;
            self.places.clear();
            match written {
                Ok(count) => {
                    tracing::warn!("{}: replayed {count} buffered changes from a previous run", self.server)
                }
                // The result of a merge with another run's changes cannot be computed without writing to
                // redis.
                Err(error) if takes_nothing(&error) && plan != Plan::Merge => {
                    return Ok(Earlier::Refused(Refused { about, numbers, plan, reason: error.to_string() }));
                }
                Err(error) => {
                    return Err(self.error(
                        "cannot send redis the queue changes that the previous run kept in local spill files",
                        error,
                    ));
                }
            }
        }
        self.clear_spill();
        Ok(Earlier::Written(about.confirmed.generation))
    }

    fn replay_all(
        &mut self,
        numbers: &[u32],
        plan: Plan,
        recovery: &mut Recovery,
    ) -> Result<Result<u64, RedisError>, StoreError> {
        let prepared = match plan {
            Plan::Rebuild(_) => self.unlink_all(false),
            _ => self.learn_places(recovery),
        };
        if let Err(error) = prepared {
            return Ok(Err(error));
        }
        let mut count = 0_u64;
        for number in numbers {
            let file = self.spill.read(*number).map_err(|error| self.spill_error(error))?;
            match self.replay_file(&file, plan) {
                Ok(changes) => count += changes,
                Err(error) => return Ok(Err(error)),
            }
        }
        Ok(Ok(count))
    }

    fn replay_file(&mut self, file: &SpillFile, plan: Plan) -> Result<u64, RedisError> {
        let mut batch = self.batch(false);
        let mut count = 0;
        for op in file.ops() {
            // The later run has more recent assignments.
            if plan == Plan::Merge && matches!(op, StoreOp::Assign { .. } | StoreOp::Unassign { .. }) {
                continue;
            }
            batch.add(&op, &mut self.places);
            count += 1;
            if batch.bytes() >= BATCH_BYTES {
                self.write(&mut batch)?;
            }
        }
        self.write(&mut batch)?;
        Ok(count)
    }
}
