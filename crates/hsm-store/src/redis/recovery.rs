//! Recovers requests, assignments and notes from redis at startup.

use std::collections::HashMap;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::SETTLING;

use super::error::{RedisError, not_connected, once_loaded, takes_nothing};
use super::meta::{self, Meta, Stamp};
use super::names::{CANARY, Hash, parse_field};
use super::replay::Earlier;
use super::requests::Requests;
use super::scan::Page;
use super::store::RedisStore;
use super::values::Place;
use crate::redis::values;
use crate::{Recovery, StoreError};

/// Maximum number of fields removed from a hash in one batch.
const DELETE_BATCH_SIZE: usize = 2000;
/// Maximum number of invalid values that are logged individually.
const MAX_LOGGED_VALUES: u64 = 100;

impl RedisStore {
    /// Reads all data and takes over the namespace. The third argument of `found` is [`Recovery::suspect`].
    pub(super) fn recover_all(
        &mut self,
        found: &mut dyn FnMut(ActionItem, Option<String>, bool),
    ) -> Result<Recovery, StoreError> {
        let read = |error| self.server.error("cannot read the metadata", error);
        let link = self.link.as_mut().ok_or_else(not_connected).map_err(read)?;
        let meta = once_loaded(|| Meta::read(link, &self.names)).map_err(read)?;
        meta.check(&self.server, &self.names, &self.fsname)?;
        let process = meta::process(link).map_err(read)?;
        self.check_master_of_lease(process.as_deref()).map_err(read)?;
        let mut recovery = Recovery::default();
        let earlier = self.replay_earlier(&meta, &mut recovery)?;
        if let Earlier::Refused(refused) = earlier {
            self.start_read_only(&refused, &mut recovery, &mut |item, mover| found(item, mover, true))?;
            return Ok(recovery);
        }
        let spilled = if let Earlier::Written(generation) = earlier { Some(generation) } else { None };
        let intact = meta.is_clean(process.as_deref()) || self.previous_term_is_intact(&meta);
        recovery.suspect = !intact || spilled.is_some();
        let handed = self.deliver_requests(true, &mut recovery, found);
        handed.map_err(|error| self.error("cannot read the stored requests", error))?;
        self.take_over(&meta, spilled)?;
        let store = format!("{} ({}_...)", self.server, self.names.namespace());
        tracing::info!(
            store,
            requests = recovery.requests,
            suspect = recovery.suspect,
            "requests recovered from redis"
        );
        if self.places.own() > 0 {
            tracing::warn!(
                "{store}: {} requests are stored in a form that the C version cannot read; it \
                     would not recover them after a downgrade",
                self.places.own()
            );
        }
        Ok(recovery)
    }

    /// Marks the namespace as owned by this run. If the server rejects writes, the store starts spilling and
    /// catches up later.
    fn take_over(&mut self, meta: &Meta, spilled: Option<u64>) -> Result<(), StoreError> {
        let generation = meta.stamp.map_or(0, |stamp| stamp.generation).max(spilled.unwrap_or(0)) + 1;
        let generation = generation.max(self.first_generation());
        let stamp = Stamp { generation, sequence: 0, ..self.confirmed };
        let mut pipe = redis::pipe();
        pipe.atomic();
        meta::read_stamp(&self.names, &mut pipe);
        meta::write_all(&self.names, &self.fsname, stamp, &mut pipe);
        if self.tenure.is_some() {
            meta::write_canary(&self.names, stamp, &mut pipe);
        }
        match self.execute(&pipe) {
            Ok(found) => {
                (self.confirmed, self.attempted) = (stamp, 0);
                // A transaction from a killed daemon may have been executed during the recovery.
                if meta::stamp_read(found) != meta.stamp {
                    self.fall_behind(
                        "the data in redis changed during recovery; rewriting all requests",
                        true,
                    );
                }
            }
            Err(error) if takes_nothing(&error) => {
                // Continue with the previous run's stamp, because that is the one in redis.
                self.confirmed = meta.stamp.unwrap_or(self.confirmed);
                self.attempted = self.confirmed.sequence;
                self.fall_behind(&error.to_string(), meta.stamp.is_none());
            }
            Err(error) => return Err(self.error("cannot write the metadata", error)),
        }
        Ok(())
    }

    /// Passes all requests in redis to `found` in order of arrival, each with its mover and the `suspect`
    /// flag.
    ///
    /// Set `clean_up` only if redis has the complete state. Stale copies and assignments without a request
    /// are then deleted.
    pub(super) fn deliver_requests(
        &mut self,
        clean_up: bool,
        recovery: &mut Recovery,
        found: &mut dyn FnMut(ActionItem, Option<String>, bool),
    ) -> Result<(), RedisError> {
        self.fields.expected = self.count_fields()?;
        let mut movers = self.read_assigned(recovery, Hash::Assigned)?;
        let mut own = self.read_assigned(recovery, Hash::OwnAssigned)?;
        let requests = self.read_all_requests(recovery)?;
        self.read_notes(recovery)?;
        recovery.suspect |= self.notes.contains_key(SETTLING);
        // A request can be stored twice, if redis rejected the transaction that removed it from its old place
        // but executed the one that stored it in the new place.
        let suspect = recovery.suspect;
        let mut stale = Vec::new();
        let mut last = None;
        for item in requests.in_order() {
            let key = item.key();
            let place = values::place_of(&item);
            // `HSCAN` may return a field more than once.
            if last.replace(key) == Some(key) {
                if place != self.places.of(&key) {
                    stale.push((key, place));
                }
                continue;
            }
            let before = self.places.set(key, place);
            if place != before && suspect {
                stale.push((key, before));
            }
            // There are usually few assignments, so avoid formatting the field name when none is left.
            let taken = |movers: &mut HashMap<String, String>, place: Place| {
                if movers.is_empty() { None } else { movers.remove(&place.field(&key)) }
            };
            let kept_apart = taken(&mut own, Place::Own);
            if kept_apart.is_some() && place != Place::Own {
                self.places.set_odd_mover(key);
            }
            let mover = match place {
                Place::Shared(_) => taken(&mut movers, place).or(kept_apart),
                Place::Own => kept_apart,
            };
            recovery.requests += 1;
            found(item, mover, recovery.suspect);
        }
        self.places.confirm(self.places.now());
        if !clean_up {
            return Ok(());
        }
        self.drop_stale(&stale)?;
        self.drop_orphans(Hash::Assigned, movers)?;
        self.drop_orphans(Hash::OwnAssigned, own)
    }

    /// Deletes stale copies of requests from places where they no longer belong.
    fn drop_stale(&mut self, stale: &[(RequestKey, Place)]) -> Result<(), RedisError> {
        for part in stale.chunks(DELETE_BATCH_SIZE) {
            let mut pipe = redis::pipe();
            for (key, place) in part {
                let (requests, assigned) = place.hashes();
                pipe.cmd("HDEL").arg(self.names.hash(requests)).arg(place.field(key));
                // Keep the field in `OwnAssigned`: it may hold the current assignment, if the C coordinatool
                // cannot read its mover id.
                if matches!(place, Place::Shared(_)) {
                    pipe.cmd("HDEL").arg(self.names.hash(assigned)).arg(place.field(key));
                }
            }
            match self.execute(&pipe) {
                // The next start deletes them.
                Err(error) if takes_nothing(&error) => return Ok(()),
                result => drop(result?),
            }
        }
        Ok(())
    }

    /// Deletes assignments whose request does not exist, as the C coordinatool 0.4 does.
    fn drop_orphans(&mut self, hash: Hash, orphans: HashMap<String, String>) -> Result<(), RedisError> {
        let orphans: Vec<_> = orphans.into_iter().collect();
        for part in orphans.chunks(DELETE_BATCH_SIZE) {
            let mut command = redis::pipe();
            command.cmd("HDEL").arg(self.names.hash(hash));
            for (field, mover) in part {
                tracing::info!(field, mover, "removing an assignment whose request does not exist");
                command.arg(field);
            }
            match self.execute(&command) {
                // The next start deletes them.
                Err(error) if takes_nothing(&error) => return Ok(()),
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
                    movers.insert(name.to_owned(), values::read_mover(value)?.to_owned());
                    Ok(())
                }
                _ => Err("the field name is not a cookie followed by a FID".to_owned()),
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
        requests.expect(self.linked()?.query(redis::cmd("HLEN").arg(key))?);
        self.scan(recovery, hash, |field, value| {
            let item = values::read_item(hash == Hash::OwnRequests, field, value)?;
            // A request in the wrong hash could never be found for removal. An earlier version may have
            // stored it there, or it is a value that the C coordinatool could not have written.
            if (values::place_of(&item) == Place::Own) != (hash == Hash::OwnRequests) {
                return Err("the request is stored in the wrong hash".to_owned());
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
        let kept_apart = self.read_assigned(recovery, Hash::OwnAssigned)?;
        for item in requests.in_order() {
            let key = item.key();
            let place = values::place_of(&item);
            self.places.set(key, place);
            if !kept_apart.is_empty()
                && place != Place::Own
                && kept_apart.contains_key(&Place::Own.field(&key))
            {
                self.places.set_odd_mover(key);
            }
        }
        Ok(())
    }

    fn read_notes(&mut self, recovery: &mut Recovery) -> Result<(), RedisError> {
        let mut notes = Vec::new();
        self.scan(recovery, Hash::Notes, |field, value| {
            let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).map_err(|error| error.to_string());
            notes.push((text(field)?, text(value)?));
            Ok(())
        })?;
        self.notes.extend(notes);
        Ok(())
    }

    /// Passes each field of a hash to `take`. Fields that it rejects are moved to the quarantine hash, so
    /// that both this daemon and the C coordinatool can start.
    fn scan(
        &mut self,
        recovery: &mut Recovery,
        hash: Hash,
        mut take: impl FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<(), RedisError> {
        let key = self.names.hash(hash);
        let mut next = Some(Page::first(self.linked()?, &key)?);
        while let Some(page) = next {
            let mut bad = Vec::new();
            next = page.read(self.linked()?, &key, |field, value| {
                if let Err(reason) = take(field, value) {
                    bad.push((field.to_vec(), value.to_vec(), reason));
                }
            })?;
            for part in bad.chunks(DELETE_BATCH_SIZE) {
                self.set_aside(&key, part, recovery)?;
            }
        }
        Ok(())
    }

    fn set_aside(
        &mut self,
        key: &str,
        bad: &[(Vec<u8>, Vec<u8>, String)],
        recovery: &mut Recovery,
    ) -> Result<(), RedisError> {
        let quarantine = self.names.quarantine();
        let mut pipe = redis::pipe();
        pipe.atomic();
        for (field, value, reason) in bad {
            let mut name = format!("{key}:").into_bytes();
            name.extend_from_slice(field);
            pipe.cmd("HSET").arg(&quarantine).arg(&name).arg(value);
            pipe.cmd("HDEL").arg(key).arg(field);
            self.quarantined += 1;
            if self.quarantined <= MAX_LOGGED_VALUES {
                let field: String = String::from_utf8_lossy(field).chars().take(64).collect();
                recovery.quarantined.push(format!(
                    "`{key}`, field `{}`: {reason}; moved to `{quarantine}`",
                    field.escape_debug()
                ));
            }
        }
        if self.quarantined > MAX_LOGGED_VALUES {
            tracing::error!("{}: moved {} invalid values to `{quarantine}`", self.server, self.quarantined);
        }
        match self.execute(&pipe) {
            // The values stay in place, and the next start finds them again.
            Err(error) if takes_nothing(&error) => tracing::error!("{}: {error}", self.server),
            result => drop(result?),
        }
        Ok(())
    }
}
