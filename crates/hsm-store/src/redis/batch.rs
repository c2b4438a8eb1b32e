//! Translates store operations into changes of the redis hashes.

use std::collections::VecDeque;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
use rustc_hash::{FxHashMap, FxHashSet};

pub use super::commands::Batch;
use super::commands::Name;
use super::names::Hash as Table;
use super::values::Place;
use crate::redis::values;

/// Tracks the requests that are not stored in their default place, and the assignments whose mover id the C
/// coordinatool cannot read.
///
/// It is updated while transactions are built. An undo log restores the confirmed state, so that unconfirmed
/// transactions can be rebuilt.
#[derive(Debug, Default)]
pub struct Places {
    unusual: FxHashMap<RequestKey, Place>,
    own: u64,
    odd_movers: FxHashSet<RequestKey>,
    /// Undo log of the unconfirmed changes, oldest first.
    before: VecDeque<UndoEntry>,
    /// Total number of undo log entries confirmed so far.
    confirmed: u64,
}

/// An undo log entry: the value before a change.
#[derive(Debug)]
enum UndoEntry {
    Place(RequestKey, Option<Place>),
    OddMover(RequestKey, bool),
}

impl Places {
    /// Returns where a request is stored.
    pub fn of(&self, key: &RequestKey) -> Place {
        let unusual = if self.unusual.is_empty() { None } else { self.unusual.get(key) };
        unusual.copied().unwrap_or(Place::usual(key))
    }

    /// Records where a request is stored, and returns its previous place.
    pub fn set(&mut self, key: RequestKey, place: Place) -> Place {
        let old = self.change(key, (place != Place::usual(&key)).then_some(place));
        old.unwrap_or(Place::usual(&key))
    }

    fn change(&mut self, key: RequestKey, place: Option<Place>) -> Option<Place> {
        if place.is_none() && self.unusual.is_empty() {
            return None;
        }
        let old = self.replace(key, place);
        if old != place {
            self.before.push_back(UndoEntry::Place(key, old));
        }
        old
    }

    fn replace(&mut self, key: RequestKey, place: Option<Place>) -> Option<Place> {
        let old = match place {
            Some(place) => self.unusual.insert(key, place),
            None => self.unusual.remove(&key),
        };
        self.own -= u64::from(old == Some(Place::Own));
        self.own += u64::from(place == Some(Place::Own));
        old
    }

    /// Records that the C coordinatool cannot read the id of the request's mover. The assignment is therefore
    /// in the hash `OwnAssigned`, which the C coordinatool does not use.
    pub fn set_mover_unreadable_for_c(&mut self, key: RequestKey) {
        if self.odd_movers.insert(key) {
            self.before.push_back(UndoEntry::OddMover(key, false));
        }
    }

    /// Reverts [`Places::set_mover_unreadable_for_c`]. Returns whether the request's mover was recorded as
    /// unreadable.
    fn clear_mover_unreadable_for_c(&mut self, key: &RequestKey) -> bool {
        let was = !self.odd_movers.is_empty() && self.odd_movers.remove(key);
        if was {
            self.before.push_back(UndoEntry::OddMover(*key, true));
        }
        was
    }

    /// Returns the current position in the undo log, for [`Places::confirm`].
    pub fn undo_position(&self) -> u64 {
        self.confirmed + self.before.len() as u64
    }

    /// Discards the undo log up to position `until`, because redis has confirmed those changes.
    pub fn confirm(&mut self, until: u64) {
        let count = until.saturating_sub(self.confirmed).min(self.before.len() as u64);
        self.before.drain(..count as usize);
        self.confirmed += count;
    }

    /// Rolls back all unconfirmed changes.
    pub fn roll_back(&mut self) {
        while let Some(before) = self.before.pop_back() {
            match before {
                UndoEntry::Place(key, place) => drop(self.replace(key, place)),
                UndoEntry::OddMover(key, true) => drop(self.odd_movers.insert(key)),
                UndoEntry::OddMover(key, false) => drop(self.odd_movers.remove(&key)),
            }
        }
    }

    /// Returns the number of requests that the C coordinatool would not recover.
    pub fn count_unreadable_for_c(&self) -> u64 {
        self.own
    }

    /// Removes all entries.
    pub fn clear(&mut self) {
        *self = Self { confirmed: self.now(), ..Self::default() };
    }
}

fn name_of(place: Place, key: &RequestKey) -> Name {
    let (cookie, fid) = place.field_of(key);
    Name::Request(cookie, fid)
}

impl Batch {
    fn set_text(&mut self, hash: Table, name: Name, text: &str) {
        self.set(hash, name, |out| out.extend_from_slice(text.as_bytes()));
    }

    /// Removes a request and its assignment from the hashes of `place`.
    fn remove_request(&mut self, place: Place, key: &RequestKey) {
        let (requests, assigned) = place.hashes();
        self.remove(requests, name_of(place, key));
        self.remove(assigned, name_of(place, key));
    }

    /// Adds the hash changes for one operation.
    pub fn add(&mut self, op: &StoreOp, places: &mut Places) {
        match op {
            StoreOp::Put(item) => self.put(item, places),
            StoreOp::Assign { key, mover } => self.assign(key, mover, places),
            StoreOp::Unassign { key } => {
                let place = places.of(key);
                self.remove(place.hashes().1, name_of(place, key));
                self.clear_mover_unreadable_for_c(key, places);
            }
            StoreOp::Remove { key } => {
                self.remove_request(places.of(key), key);
                self.clear_mover_unreadable_for_c(key, places);
                places.change(*key, None);
            }
            StoreOp::Note { name, value } => {
                let name = Name::Note(name.as_str().into());
                match value {
                    Some(value) => self.set_text(Table::Notes, name, value),
                    None => self.remove(Table::Notes, name),
                }
            }
        }
    }

    fn put(&mut self, item: &ActionItem, places: &mut Places) {
        let key = item.key();
        let place = values::place_of(item);
        let old = places.set(key, place);
        if old != place {
            self.remove_request(old, &key);
        }
        self.set(place.hashes().0, name_of(place, &key), |out| values::write_item_text(item, out));
    }

    fn assign(&mut self, key: &RequestKey, mover: &str, places: &mut Places) {
        let place = places.of(key);
        let assigned = place.hashes().1;
        let name = name_of(place, key);
        if assigned == Table::Assigned && !values::mover_is_readable(mover) {
            self.remove(assigned, name);
            self.set_text(Table::OwnAssigned, name_of(Place::Own, key), mover);
            places.set_mover_unreadable_for_c(*key);
            return;
        }
        self.clear_mover_unreadable_for_c(key, places);
        self.set_text(assigned, name, mover);
    }

    fn clear_mover_unreadable_for_c(&mut self, key: &RequestKey, places: &mut Places) {
        if places.clear_mover_unreadable_for_c(key) {
            self.remove(Table::OwnAssigned, name_of(Place::Own, key));
        }
    }
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::super::names::Names;
    use super::*;
    use crate::samples::{assign, item, put, remove, unassign};

    /// Stores a request without an archive id, which the C coordinatool cannot read.
    fn put_odd(cookie: u64) -> StoreOp {
        StoreOp::Put(ActionItem { archive_id: 0, ..item(cookie) })
    }

    /// Returns the redis commands for `ops` as text. Request values are shortened to `JSON`, and fields to
    /// their cookie.
    fn commands(ops: &[StoreOp], places: &mut Places) -> Vec<String> {
        let names = Names::new("n");
        let mut batch = Batch::new(|hash| names.hash(hash));
        for op in ops {
            batch.add(op, places);
        }
        assert_eq!(batch.is_empty(), ops.is_empty());
        let mut pipeline = redis::pipe();
        batch.move_to(&mut pipeline);
        assert!(batch.is_empty());
        let word = |bytes: &[u8]| {
            let text = String::from_utf8_lossy(bytes).replace('\0', "_");
            match text.len() {
                48 => {
                    let moved = if text[16..32].ends_with('9') { "moved" } else { "" };
                    format!("{}{moved}", text[..16].trim_start_matches('0'))
                }
                _ if text.starts_with("{") => "JSON".to_owned(),
                _ => text,
            }
        };
        let line = |command: &redis::Cmd| {
            let words: Vec<Vec<u8>> =
                redis::from_redis_value(redis::parse_redis_value(&command.get_packed_command()).unwrap())
                    .unwrap();
            words.iter().map(|bytes| word(bytes)).collect::<Vec<_>>().join(" ")
        };
        pipeline.cmd_iter().map(line).collect()
    }

    #[test]
    fn changes_are_merged_into_few_commands_and_the_last_wins() {
        let mut places = Places::default();
        let ops = [put(1), put(2), assign(1, "m"), assign(2, "m"), unassign(2), remove(3), put(4), remove(4)];
        let want = [
            "HSET n_requests 1 JSON 2 JSON 4 JSON",
            "HDEL n_requests 3 4",
            "HSET n_assigned 1 m 2 m",
            "HDEL n_assigned 2 3 4",
        ];
        assert_eq!(commands(&ops, &mut places), want);
        let again =
            [assign(1, "m"), unassign(1), unassign(2), assign(2, "a"), assign(1, "b"), remove(1), put(1)];
        let want = [
            "HSET n_assigned 1 m",
            "HDEL n_assigned 1 2",
            "HDEL n_requests 1",
            "HSET n_assigned 2 a 1 b",
            "HDEL n_assigned 1",
            "HSET n_requests 1 JSON",
        ];
        assert_eq!(commands(&again, &mut places), want);
        let note =
            |value: Option<&str>| StoreOp::Note { name: "a/b".into(), value: value.map(str::to_owned) };
        assert_eq!(commands(&[note(Some("x"))], &mut places), ["HSET n_rs_notes a/b x"]);
        assert_eq!(commands(&[note(None)], &mut places), ["HDEL n_rs_notes a/b"]);
        let again = ["HDEL n_rs_notes a/b", "HSET n_rs_notes a/b x"];
        assert_eq!(commands(&[note(None), note(Some("x"))], &mut places), again);
        assert!(places.unusual.is_empty());
    }

    #[test]
    fn requests_unreadable_by_c_use_separate_hashes() {
        let mut places = Places::default();
        assert_eq!(
            commands(&[put_odd(5)], &mut places)[0],
            "HDEL n_requests 5",
            "an earlier copy in the shared hash must be deleted"
        );
        assert_eq!(places.count_unreadable_for_c(), 1);
        assert_eq!(commands(&[assign(5, "m")], &mut places), ["HSET n_rs_assigned 5 m"]);
        assert_eq!(commands(&[unassign(5)], &mut places), ["HDEL n_rs_assigned 5"]);
        let gone = ["HDEL n_rs_requests 5", "HDEL n_rs_assigned 5"];
        assert_eq!(commands(&[remove(5)], &mut places), gone);
        assert_eq!((places.count_unreadable_for_c(), places.unusual.len()), (0, 0));
    }

    #[test]
    fn a_mover_that_c_would_misread_is_kept_apart() {
        let mut places = Places::default();
        let want = ["HDEL n_assigned 1", "HSET n_rs_assigned 1 m_1"];
        assert_eq!(commands(&[put(1)], &mut places).len(), 1);
        assert_eq!(commands(&[assign(1, "m\x001")], &mut places), want);
        assert_eq!(commands(&[assign(1, "m")], &mut places), ["HSET n_assigned 1 m", "HDEL n_rs_assigned 1"]);
        let want = ["HDEL n_assigned 1 1", "HSET n_rs_assigned 1 m_1", "HDEL n_rs_assigned 1"];
        assert_eq!(commands(&[assign(1, "m\x001"), unassign(1)], &mut places), want);
        assert!(places.odd_movers.is_empty());
    }

    #[test]
    fn a_moved_data_fid_is_found_again() {
        let mut places = Places::default();
        let moved = ActionItem { dfid: Fid::new(9, 9, 9), ..item(1) };
        // The request is stored under its data FID, so an earlier copy under its FID must be deleted.
        let want = ["HSET n_requests 1moved JSON", "HDEL n_requests 1", "HDEL n_assigned 1"];
        assert_eq!(commands(&[StoreOp::Put(moved)], &mut places), want);
        assert_eq!(commands(&[remove(1)], &mut places), ["HDEL n_requests 1moved", "HDEL n_assigned 1moved"]);
        assert_eq!(commands(&[remove(1)], &mut places), ["HDEL n_requests 1", "HDEL n_assigned 1"]);
    }

    #[test]
    fn unconfirmed_changes_are_rolled_back_and_rebuilt() {
        let mut places = Places::default();
        let moved = || StoreOp::Put(ActionItem { dfid: Fid::new(9, 9, 9), ..item(1) });
        commands(&[moved(), put(2), put_odd(3), assign(2, "m\x001")], &mut places);
        places.confirm(places.undo_position());
        let ops = [remove(1), put_odd(2), remove(3), put(3), moved(), unassign(2)];
        let first = commands(&ops, &mut places);
        places.roll_back();
        assert_eq!(places.count_unreadable_for_c(), 1);
        assert_eq!(commands(&ops, &mut places), first);
        places.roll_back();
        // Confirmed changes are not rolled back.
        let gone = ["HDEL n_requests 1moved", "HDEL n_assigned 1moved"];
        assert_eq!(commands(&ops[..1], &mut places), gone);
        places.confirm(places.undo_position());
        commands(&ops[1..], &mut places);
        places.roll_back();
        assert_eq!(commands(&[remove(1)], &mut places), ["HDEL n_requests 1", "HDEL n_assigned 1"]);
        let gone = ["HDEL n_requests 2", "HDEL n_assigned 2", "HDEL n_rs_assigned 2"];
        assert_eq!(commands(&[remove(2)], &mut places), gone);
    }
}
