//! Starts the store when a previous run has left a spill, and redis allows reads but rejects writes, for
//! example because its memory is full. The store recovers the requests by merging the spill and the data from
//! redis in memory. Redis catches up once it accepts writes.
//!
//! The *spill* is the files on the local disk that buffer changes while redis cannot accept them. A *stamp*
//! identifies a transaction: it names the run of the daemon and the number of the transaction in that run.
//! Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or another daemon.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::replay::{RejectedSpill, ReplayPlan};
use super::requests::Requests;
use super::store::RedisStore;
use crate::{Recovery, StoreError};

/// The merged requests and their assigned movers.
#[derive(Debug, Default)]
struct MergedRequests {
    requests: BTreeMap<RequestKey, (ActionItem, Option<String>)>,
}

impl MergedRequests {
    fn apply(&mut self, op: StoreOp) {
        match op {
            StoreOp::Put(item) => {
                let key = item.key();
                let mover = self.requests.remove(&key).and_then(|(_, mover)| mover);
                self.requests.insert(key, (item, mover));
            }
            StoreOp::Assign { key, mover } => self.assign(key, Some(mover)),
            StoreOp::Unassign { key } => self.assign(key, None),
            StoreOp::Remove { key } => drop(self.requests.remove(&key)),
            StoreOp::Note { .. } => {}
        }
    }

    fn assign(&mut self, key: RequestKey, mover: Option<String>) {
        if let Some((_, assigned)) = self.requests.get_mut(&key) {
            *assigned = mover;
        }
    }

    /// Passes the requests to `on_request` in order of arrival.
    fn deliver(self, on_request: &mut dyn FnMut(ActionItem, Option<String>)) {
        let mut movers = BTreeMap::new();
        let mut requests = Requests::default();
        for (key, (item, mover)) in self.requests {
            requests.push(item);
            movers.extend(mover.map(|mover| (key, mover)));
        }

        for item in requests.in_order() {
            let mover = movers.remove(&item.key());
            on_request(item, mover);
        }
    }
}

impl RedisStore {
    /// Reads the requests from redis, applies the changes from the spill files in memory, and passes the
    /// result to `on_request`. New changes also go to the spill files.
    pub(super) fn start_read_only(
        &mut self,
        rejected: &RejectedSpill,
        recovery: &mut Recovery,
        on_request: &mut dyn FnMut(ActionItem, Option<String>),
    ) -> Result<(), StoreError> {
        let RejectedSpill { head, file_numbers, plan, reason } = rejected;
        let mut merged = MergedRequests::default();

        // A snapshot supersedes the data in redis.
        if !matches!(plan, ReplayPlan::Rebuild(_)) {
            self.deliver_requests(recovery, &mut |item, mover, _may_have_lost_assignments| {
                merged.requests.insert(item.key(), (item, mover));
            })
            .map_err(|error| self.error("cannot read the stored requests", error))?;
        }

        // Apply the spilled changes in memory, because redis does not accept them.
        for number in &file_numbers[plan.obsolete_file_count()..] {
            let file = self.spill.read(*number).map_err(|error| self.spill_error(error))?;
            for op in file.ops() {
                if let StoreOp::Note { name, value } = &op {
                    self.remember_note(name, value.as_deref());
                }
                merged.apply(op);
            }
        }
        // Delete the files from before the snapshot.
        if plan.obsolete_file_count() > 0 {
            self.spill.drop_before(file_numbers[plan.obsolete_file_count()]);
        }

        recovery.requests = merged.requests.len() as u64;
        merged.deliver(on_request);

        // Continue with the previous run's stamp, so that the spill still matches the stamp in redis.
        self.confirmed_stamp = head.confirmed;
        self.last_sent_sequence = head.attempted;
        self.start_spilling_at_startup(reason, *plan);
        Ok(())
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::samples::{assign, item, put, remove, unassign};

    #[test]
    fn changes_are_applied_to_the_merged_requests() {
        let other = || ActionItem { archive_id: 7, ..item(1) };
        let mut merged = MergedRequests::default();
        let first = [put(1), put(2), put(3), assign(1, "a"), assign(2, "a"), assign(9, "nobody's")];
        for op in first.into_iter().chain([StoreOp::Put(other()), unassign(2), remove(3)]) {
            merged.apply(op);
        }
        let mut left: Vec<_> = merged.requests.into_values().collect();
        left.sort_by_key(|(item, _)| item.cookie);
        assert_eq!(left, [(other(), Some("a".to_owned())), (item(2), None)]);
    }
}
