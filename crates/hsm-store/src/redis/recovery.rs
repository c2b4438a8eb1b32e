//! Recovers requests, assignments and notes from redis at startup.
//!
//! An *assignment* records which mover runs a request. *Notes* are the stored records that are not requests.
//! The *spill* is the files on the local disk that buffer changes while redis cannot accept them.
//!
//! A *stamp* identifies a transaction: it names the run of the daemon and the number of the transaction in
//! that run. Each transaction replaces the stamp in redis, so an unexpected stamp reveals lost data or
//! another daemon. A stamp also has a *generation*, which increases with each run that takes over the keys.

use std::collections::HashMap;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::SETTLING;

use super::catch_up::Fault;
use super::error::{RedisError, not_connected, once_loaded, rejects_writes};
use super::link::Link;
use super::meta::{self, CommitStamp, Meta};
use super::names::{CANARY, Hash, parse_field};
use super::promotion::{MasterLoss, PromotionWait};
use super::replay::SpillReplay;
use super::requests::Requests;
use super::scan::Page;
use super::store::RedisStore;
use super::values::{Place, ValueError};
use crate::redis::values;
use crate::{Recovery, StoreError};

/// Maximum number of fields removed from a hash in one batch.
const DELETE_BATCH_SIZE: usize = 2000;
/// Maximum number of invalid values that are logged individually.
const MAX_LOGGED_VALUES: u64 = 100;

/// The fields that a recovery has found in redis and that belong to no request.
pub(super) struct Leftovers {
    /// Second copies of requests.
    duplicates: Vec<(RequestKey, Place)>,
    assignments: Assignments,
}

/// The mover ids in the two assignment hashes, by field name.
struct Assignments {
    shared: HashMap<String, String>,
    own: HashMap<String, String>,
}

/// A field of a hash that cannot be parsed.
struct InvalidField {
    field: Vec<u8>,
    value: Vec<u8>,
    reason: ValueError,
}

fn take_mover(movers: &mut HashMap<String, String>, place: Place, key: &RequestKey) -> Option<String> {
    // There are usually few assignments, so avoid formatting the field name when none is left.
    if movers.is_empty() { None } else { movers.remove(&place.field(key)) }
}

impl RedisStore {
    /// Runs [`Self::recover_from_master`], and starts over if the Sentinels replace the master meanwhile.
    /// With failover, the store does not wait for the new master, because the old master granted this term's
    /// lease.
    pub(super) fn recover_all(
        &mut self,
        on_request: &mut dyn FnMut(ActionItem, Option<String>, bool),
    ) -> Result<Recovery, StoreError> {
        let mut wait = PromotionWait::default();
        let mut recovery = Recovery::default();
        loop {
            match self.recover_from_master(recovery, on_request) {
                Err(error) if self.tenure.is_none() && wait.pause_for_retry(&self.server, &error) => {}
                result => return result,
            }

            // A failed connection can be ignored here. The next attempt then fails at once, and the loop
            // retries.
            self.link = Link::open(&self.server).ok();
            self.request_places.clear();
            self.notes.clear();
            self.quarantined_count = 0;

            // The new master may lack changes that the old one had, including those of a replayed spill.
            recovery = Recovery { suspect: true, ..Recovery::default() };
        }
    }

    /// Returns whether the master was lost and the store may wait for the Sentinels to promote a new master.
    /// While it waits, the store buffers changes on the local disk.
    fn awaits_promotion(&self, error: &RedisError) -> bool {
        self.server.uses_sentinels() && self.tenure.is_none() && error.is_master_lost()
    }

    /// Replays a previous run's spill, passes all requests to `on_request`, deletes leftover fields, and
    /// takes over the namespace. If redis rejects the spill, the store starts in the spilling state, without
    /// taking over.
    ///
    /// The third argument of `on_request` is `Recovery::suspect`: a mover may be running a request that is
    /// recovered without an assignment.
    ///
    /// With Sentinels, the loss of the master is an error only before the first request has been passed on.
    /// The caller can therefore repeat this call after such an error.
    fn recover_from_master(
        &mut self,
        mut recovery: Recovery,
        on_request: &mut dyn FnMut(ActionItem, Option<String>, bool),
    ) -> Result<Recovery, StoreError> {
        let (meta, run_id) = self.read_checked_metadata()?;

        let spill_generation = match self.replay_previous_spill(&meta, &mut recovery)? {
            SpillReplay::Nothing => None,
            SpillReplay::Written(generation) => Some(generation),
            SpillReplay::Rejected(spill) => {
                // A spill shows that redis had fallen behind, so treat the assignments as incomplete.
                let may_have_lost_assignments = true;
                self.start_read_only(&spill, &mut recovery, &mut |item, mover| {
                    on_request(item, mover, may_have_lost_assignments)
                })?;
                return Ok(recovery);
            }
        };

        // Redis may have lost assignments, unless it is known to be complete. A mover may then be running a
        // request that has no assignment in redis.
        let has_all_assignments = meta.is_clean(run_id.as_deref()) || self.previous_term_is_intact(&meta);
        recovery.suspect |= !has_all_assignments || spill_generation.is_some();

        let leftovers = self
            .deliver_requests(&mut recovery, on_request)
            .map_err(|error| self.error("cannot read the stored requests", error))?;
        match self.delete_leftovers(leftovers) {
            Ok(()) => {}
            // `take_over` then finds no connection, and starts buffering changes on the local disk.
            Err(error) if self.awaits_promotion(&error) => self.link = None,
            Err(error) => {
                return Err(self.error("cannot delete duplicate requests and stale assignments", error));
            }
        }

        self.take_over(&meta, spill_generation)?;
        self.log_recovery(&recovery);
        Ok(recovery)
    }

    /// Returns the metadata and the server's `run_id`. Fails unless this daemon may use the keys.
    fn read_checked_metadata(&mut self) -> Result<(Meta, Option<String>), StoreError> {
        let cannot_read = |error| self.server.error("cannot read the metadata", error);
        let link = self.link.as_mut().ok_or_else(not_connected).map_err(cannot_read)?;

        let meta = once_loaded(|| Meta::read(link, &self.names)).map_err(cannot_read)?;
        meta.check(&self.server, &self.names, &self.fsname)?;

        let run_id = meta::server_run_id(link).map_err(cannot_read)?;
        self.check_master_of_lease(run_id.as_deref()).map_err(cannot_read)?;
        Ok((meta, run_id))
    }

    fn log_recovery(&self, recovery: &Recovery) {
        let store = format!("{} ({}_...)", self.server, self.names.namespace());
        tracing::info!(
            store,
            requests = recovery.requests,
            suspect = recovery.suspect,
            "requests recovered from redis"
        );
        if self.request_places.count_unreadable_for_c() > 0 {
            tracing::warn!(
                "{store}: {} requests are stored in a form that the C version cannot read; it \
                 would not recover them after a downgrade",
                self.request_places.count_unreadable_for_c()
            );
        }
    }

    /// Marks the namespace as owned by this run. If the server rejects writes or is being replaced, the store
    /// starts spilling and catches up later.
    ///
    /// The mark is a stamp with a higher generation than the stamps in redis and in the replayed spill. In a
    /// failover term, spilling ends the term.
    fn take_over(&mut self, meta: &Meta, spill_generation: Option<u64>) -> Result<(), StoreError> {
        // An earlier run that is still alive stops writing when it finds a higher generation.
        let stored_generation = meta.stamp.map_or(0, |stamp| stamp.generation);
        let last_generation = stored_generation.max(spill_generation.unwrap_or(0));
        let generation = (last_generation + 1).max(self.first_generation());
        let stamp = CommitStamp { generation, sequence: 0, ..self.confirmed_stamp };

        let mut transaction = redis::pipe();
        transaction.atomic();
        meta::read_stamp(&self.names, &mut transaction);
        meta::write_takeover(&self.names, &self.fsname, stamp, &mut transaction);
        // The C coordinatool deletes the canary field when it starts. The next term checks the field to learn
        // whether the C coordinatool has run since this term.
        if self.tenure.is_some() {
            meta::write_canary(&self.names, stamp, &mut transaction);
        }

        match self.execute(&transaction) {
            Ok(results) => {
                self.confirmed_stamp = stamp;
                self.last_sent_sequence = 0;
                // A transaction from a killed daemon may have been executed during the recovery.
                if meta::parse_stamp_reply(results) != meta.stamp {
                    let reason = "the data in redis changed during recovery; rewriting all requests";
                    self.start_spilling(reason, Fault::WrongData);
                }
            }
            Err(error) if rejects_writes(&error) => {
                // Continue with the previous run's stamp, because that is the one in redis.
                self.confirmed_stamp = meta.stamp.unwrap_or(self.confirmed_stamp);
                self.last_sent_sequence = self.confirmed_stamp.sequence;
                // If redis has no stamp, the spill cannot be matched to the data in redis later, so a
                // snapshot is needed.
                let fault = if meta.stamp.is_some() { Fault::Unavailable } else { Fault::WrongData };
                self.start_spilling(&error.to_string(), fault);
            }
            // The new master may or may not have received this transaction. If it has not, the store rewrites
            // all requests when it catches up.
            Err(error) if self.awaits_promotion(&error) => {
                self.confirmed_stamp = stamp;
                self.last_sent_sequence = 0;
                self.start_spilling(&error.to_string(), Fault::Unavailable);
            }
            Err(error) => return Err(self.error("cannot write the metadata", error)),
        }
        Ok(())
    }

    /// Passes all requests in redis to `on_request` in order of arrival. The other two arguments of
    /// `on_request` are the request's mover and `recovery.suspect`, which means that redis may have lost
    /// assignments.
    ///
    /// Can set `recovery.suspect`, and moves invalid fields to the quarantine hash. Returns the duplicate
    /// copies of requests, and the assignments that have no request. It does not delete either of them.
    pub(super) fn deliver_requests(
        &mut self,
        recovery: &mut Recovery,
        on_request: &mut dyn FnMut(ActionItem, Option<String>, bool),
    ) -> Result<Leftovers, RedisError> {
        self.field_count.expected = self.count_fields()?;
        let mut assignments = Assignments {
            shared: self.read_assigned(recovery, Hash::Assigned)?,
            own: self.read_assigned(recovery, Hash::OwnAssigned)?,
        };
        let requests = self.read_all_requests(recovery)?;
        self.read_notes(recovery)?;

        // The note `SETTLING` means that the previous run stopped before the movers had reported their
        // running requests.
        recovery.suspect |= self.notes.contains_key(SETTLING);
        let may_have_lost_changes = recovery.suspect;

        // A place is a hash and a field in it. A request can be stored in two places: redis may have rejected
        // the transaction that removed it from its old place, but executed the transaction that stored it in
        // the new place.
        let mut duplicates = Vec::new();
        let mut previous_key = None;
        for item in requests.in_order() {
            let key = item.key();
            let place = values::place_of(&item);

            // `HSCAN` may return a field more than once.
            if previous_key.replace(key) == Some(key) {
                if place != self.request_places.of(&key) {
                    duplicates.push((key, place));
                }
                continue;
            }
            // For a key that has not been seen yet, the previous place is its default one.
            let previous_place = self.request_places.set(key, place);
            if place != previous_place && may_have_lost_changes {
                duplicates.push((key, previous_place));
            }

            let mover = self.take_assignment(&mut assignments, key, place);
            recovery.requests += 1;
            on_request(item, mover, may_have_lost_changes);
        }

        // These places come from redis, so a later error must not roll them back.
        self.request_places.confirm(self.request_places.undo_position());
        Ok(Leftovers { duplicates, assignments })
    }

    /// Removes the assignment of a request from `assignments`, and returns its mover.
    fn take_assignment(
        &mut self,
        assignments: &mut Assignments,
        key: RequestKey,
        place: Place,
    ) -> Option<String> {
        let own_mover = take_mover(&mut assignments.own, Place::Own, &key);
        if place == Place::Own {
            return own_mover;
        }

        // The request is in the hash that is shared with the C coordinatool. Its assignment is nevertheless
        // in `OwnAssigned` if the C coordinatool cannot read the mover id.
        if own_mover.is_some() {
            self.request_places.set_mover_unreadable_for_c(key);
        }
        take_mover(&mut assignments.shared, place, &key).or(own_mover)
    }

    /// Deletes the duplicate copies of requests, and the assignments that have no request. Call this only if
    /// redis has the complete state. Otherwise an assignment may seem to have no request only because that
    /// request is in the spill.
    fn delete_leftovers(
        &mut self,
        Leftovers { duplicates, assignments }: Leftovers,
    ) -> Result<(), RedisError> {
        self.delete_duplicates(&duplicates)?;
        self.delete_orphaned_assignments(Hash::Assigned, assignments.shared)?;
        self.delete_orphaned_assignments(Hash::OwnAssigned, assignments.own)
    }

    /// Deletes stale copies of requests from places where they no longer belong.
    fn delete_duplicates(&mut self, duplicates: &[(RequestKey, Place)]) -> Result<(), RedisError> {
        for part in duplicates.chunks(DELETE_BATCH_SIZE) {
            let mut pipe = redis::pipe();
            for (key, place) in part {
                let (requests, assigned) = place.hashes();
                pipe.cmd("HDEL").arg(self.names.hash(requests)).arg(place.field(key));
                // Do not delete the field in `OwnAssigned`, because it may hold the current assignment. A
                // request in the shared hash also has its assignment in `OwnAssigned` if the C coordinatool
                // cannot read the mover id.
                if matches!(place, Place::Shared(_)) {
                    pipe.cmd("HDEL").arg(self.names.hash(assigned)).arg(place.field(key));
                }
            }
            match self.execute(&pipe) {
                // Leave the duplicates in redis. The next start deletes them.
                Err(error) if rejects_writes(&error) => return Ok(()),
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Deletes assignments whose request does not exist, as the C coordinatool 0.4 does.
    fn delete_orphaned_assignments(
        &mut self,
        hash: Hash,
        orphans: HashMap<String, String>,
    ) -> Result<(), RedisError> {
        let orphans: Vec<_> = orphans.into_iter().collect();
        for part in orphans.chunks(DELETE_BATCH_SIZE) {
            let mut command = redis::pipe();
            command.cmd("HDEL").arg(self.names.hash(hash));
            for (field, mover) in part {
                tracing::info!(field, mover, "removing a mover assignment whose request does not exist");
                command.arg(field);
            }
            match self.execute(&command) {
                // Leave the assignments in redis. The next start deletes them.
                Err(error) if rejects_writes(&error) => return Ok(()),
                result => drop(result?),
            }
        }
        Ok(())
    }

    fn read_assigned(
        &mut self,
        recovery: &mut Recovery,
        hash: Hash,
    ) -> Result<HashMap<String, String>, RedisError> {
        let mut movers = HashMap::new();
        self.scan(recovery, hash, |field, value| {
            if field == CANARY.as_bytes() {
                return Ok(());
            }
            match (parse_field(field), std::str::from_utf8(field)) {
                (Some(_), Ok(name)) => {
                    movers.insert(name.to_owned(), values::parse_mover_id(value)?.to_owned());
                    Ok(())
                }
                _ => Err(ValueError::MalformedFieldName),
            }
        })?;
        Ok(movers)
    }

    fn read_requests(
        &mut self,
        recovery: &mut Recovery,
        hash: Hash,
        requests: &mut Requests,
    ) -> Result<(), RedisError> {
        let key = self.names.hash(hash);
        requests.reserve(self.usable_link()?.query(redis::cmd("HLEN").arg(key))?);
        self.scan(recovery, hash, |field, value| {
            let item = values::parse_request(hash, field, value)?;
            // Reject a request that is in the wrong hash, because the store could not find it later to remove
            // it. Such a request was stored by an earlier version, or has content that the C coordinatool
            // could not have written.
            if (values::place_of(&item) == Place::Own) != (hash == Hash::OwnRequests) {
                return Err(ValueError::WrongHash);
            }
            requests.push(item);
            Ok(())
        })
    }

    /// Reads the requests from both request hashes.
    fn read_all_requests(&mut self, recovery: &mut Recovery) -> Result<Requests, RedisError> {
        let mut requests = Requests::default();
        self.read_requests(recovery, Hash::Requests, &mut requests)?;
        self.read_requests(recovery, Hash::OwnRequests, &mut requests)?;
        Ok(requests)
    }

    /// Finds the requests that are not in their default place. Replaying a previous run's spill needs this,
    /// because spilled changes do not record the place.
    pub(super) fn learn_places(&mut self, recovery: &mut Recovery) -> Result<(), RedisError> {
        let requests = self.read_all_requests(recovery)?;
        let own_assignments = self.read_assigned(recovery, Hash::OwnAssigned)?;
        for item in requests.in_order() {
            let key = item.key();
            let place = values::place_of(&item);
            self.request_places.set(key, place);
            if !own_assignments.is_empty()
                && place != Place::Own
                && own_assignments.contains_key(&Place::Own.field(&key))
            {
                self.request_places.set_mover_unreadable_for_c(key);
            }
        }
        Ok(())
    }

    fn read_notes(&mut self, recovery: &mut Recovery) -> Result<(), RedisError> {
        let mut notes = Vec::new();
        self.scan(recovery, Hash::Notes, |field, value| {
            notes.push((String::from_utf8(field.to_vec())?, String::from_utf8(value.to_vec())?));
            Ok(())
        })?;
        self.notes.extend(notes);
        Ok(())
    }

    /// Passes each field of a hash to `take`. If `take` rejects a field, the field is moved to the quarantine
    /// hash, so that both this daemon and the C coordinatool can start.
    fn scan(
        &mut self,
        recovery: &mut Recovery,
        hash: Hash,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), ValueError>,
    ) -> Result<(), RedisError> {
        let key = self.names.hash(hash);
        let mut next = Some(Page::first(self.usable_link()?, &key)?);
        while let Some(page) = next {
            let mut invalid = Vec::new();
            next = page.read(self.usable_link()?, &key, |field, value| {
                if let Err(reason) = take(field, value) {
                    invalid.push(InvalidField { field: field.to_vec(), value: value.to_vec(), reason });
                }
            })?;
            for part in invalid.chunks(DELETE_BATCH_SIZE) {
                self.move_to_quarantine_hash(&key, part, recovery)?;
            }
        }
        Ok(())
    }

    /// Moves invalid fields and their values from the hash `key` to the quarantine hash, in one transaction.
    ///
    /// Only the first `MAX_LOGGED_VALUES` values that this store finds are listed in `recovery`. If redis
    /// rejects writes, this function still returns `Ok`.
    fn move_to_quarantine_hash(
        &mut self,
        key: &str,
        invalid: &[InvalidField],
        recovery: &mut Recovery,
    ) -> Result<(), RedisError> {
        let quarantine = self.names.quarantine();
        let mut pipe = redis::pipe();
        pipe.atomic();
        for InvalidField { field, value, reason } in invalid {
            let mut name = format!("{key}:").into_bytes();
            name.extend_from_slice(field);
            pipe.cmd("HSET").arg(&quarantine).arg(&name).arg(value);
            pipe.cmd("HDEL").arg(key).arg(field);

            self.quarantined_count += 1;
            if self.quarantined_count <= MAX_LOGGED_VALUES {
                let field: String = String::from_utf8_lossy(field).chars().take(64).collect();
                recovery.quarantined.push(format!(
                    "`{key}`, field `{}`: {reason}; moved to `{quarantine}`",
                    field.escape_debug()
                ));
            }
        }
        if self.quarantined_count > MAX_LOGGED_VALUES {
            tracing::error!(
                "{}: moved {} invalid values to `{quarantine}`",
                self.server,
                self.quarantined_count
            );
        }

        match self.execute(&pipe) {
            // The values stay in place, and the next start finds them again.
            Err(error) if rejects_writes(&error) => tracing::error!("{}: {error}", self.server),
            result => drop(result?),
        }
        Ok(())
    }
}
