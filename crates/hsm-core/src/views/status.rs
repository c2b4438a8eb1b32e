//! Writes the reply to the mover protocol's `status` message in chunks, while the state keeps changing.
//!
//! A reply omits requests that entered their current list after the reply started. Each request therefore
//! appears at most once, and always appears if it does not move.

use std::ops::Bound::{Excluded, Unbounded};

use coordinatool_base::json::{ObjectWriter, push_string};
use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::{KINDS, Kind};
use coordinatool_hsm_protocol::message::Lock;
use lustreapi_sys::Fid;

use super::Inspector;
use super::status_runs::{StatusRun, Step};
use crate::ids::{ClassId, Handle, HostSetId, Id, MoverId, TagId};
use crate::table::Place;

/// The maximum number of requests examined for one chunk, whether or not they are written.
const MAX_SCANNED_REQUESTS: usize = 8192;

/// The state for writing one chunk of a reply.
struct Part<'a> {
    now: Now,
    run: &'a mut StatusRun,
    out: &'a mut Vec<u8>,
    /// The length of `out` at which the chunk ends.
    end: usize,
    /// How many more requests may be examined for this chunk.
    scan_budget: usize,
    /// Steps that the current step has generated. They run before the remaining steps.
    then: Vec<Step>,
}

impl Part<'_> {
    fn is_full(&self) -> bool {
        self.out.len() >= self.end || self.scan_budget == 0
    }

    fn request(&mut self, dfid: Fid, cookie: u64, data: &[u8]) {
        if !std::mem::take(&mut self.run.first) {
            self.out.extend_from_slice(b", ");
        }
        let mut object = ObjectWriter::new(self.out, true);
        let mut fid = ObjectWriter::new(object.key("hai_fid"), true);
        // The C coordinatool writes these as signed numbers, and `f_oid` and `f_ver` as `int`.
        let oid = dfid.oid as i32;
        let ver = dfid.ver as i32;
        fid.int("f_seq", dfid.seq as i64).int("f_oid", oid.into()).int("f_ver", ver.into()).end();
        object.int("hai_cookie", cookie as i64).string("hai_data", until_nul(data)).end();
    }
}

impl Inspector<'_> {
    /// Appends about `limit` bytes of a reply to `out`.
    pub fn write_status(&self, now: Now, run: &mut StatusRun, limit: usize, out: &mut Vec<u8>) {
        let end = out.len().saturating_add(limit.max(1));
        let mut part = Part { now, run, out, end, scan_budget: MAX_SCANNED_REQUESTS, then: Vec::new() };
        while !part.is_full()
            && let Some(step) = part.run.steps.pop_front()
        {
            self.status_step(&mut part, step);
            while let Some(next) = part.then.pop() {
                part.run.steps.push_front(next);
            }
        }
    }

    fn status_step(&self, part: &mut Part<'_>, step: Step) {
        let table = &self.cx.table;
        let queues = &self.queues;
        // Compare the serial number: the id of a client that has disconnected may have been reused.
        let client = |mover, serial| Some(self.movers.at(mover)).filter(|entry| entry.serial == serial);
        let list = |head: Handle| head.is_some().then_some(Step::List(head));
        match step {
            Step::Text(text) => part.out.extend_from_slice(text.as_bytes()),
            Step::Header => self.status_header(part),
            Step::Client(mover, serial) => self.status_client(part, mover, serial),
            Step::Active(mover, serial) => {
                part.then.extend(client(mover, serial).and_then(|entry| list(entry.active.head)))
            }
            Step::Cancels(mover, serial) => {
                let handles = client(mover, serial).into_iter().flat_map(|entry| &entry.cancels);
                for cancel in handles.filter_map(|&handle| self.movers.cancel_of(handle)) {
                    part.request(cancel.item.dfid, cancel.item.cookie, &cancel.item.data);
                }
            }
            Step::Slot(mover, serial, slot) => self.status_slot(part, mover, serial, slot),
            Step::ClientEnd(mover, serial) => {
                part.out.push(b']');
                let away = client(mover, serial).filter(|entry| !entry.is_connected());
                let since = away.map_or(0, |entry| entry.disconnected_at.0);
                ObjectWriter::inside(part.out, true).int_or_nothing("disconnected_timestamp", since).end();
            }
            Step::Array(key) => {
                part.out.extend_from_slice(key.as_bytes());
                part.out.extend_from_slice(b": [");
                part.run.first = true;
            }
            Step::EndArray => {
                part.out.push(b']');
                part.run.first = false;
            }
            Step::List(first) => {
                for at in table.list_from(first) {
                    if part.is_full() {
                        return part.then.push(Step::List(at));
                    }
                    part.scan_budget -= 1;
                    self.status_entry(part, table.at(at).kind, at);
                }
            }
            Step::Class(class) => part.then.extend(list(queues.classes.at(class).list.head)),
            Step::Classes(place, kind, from) => {
                let range = (place, kind as u8, from)..=(place, kind as u8, ClassId::NONE);
                if let Some(&(_, _, class)) = queues.shown.range(range).next() {
                    part.scan_budget -= 1;
                    part.then.extend([Step::Class(class), Step::Classes(place, kind, class.advanced(1))]);
                }
            }
            Step::Tag(tag) => {
                let entry = queues.tags.at(tag);
                if entry.moved <= part.run.up_to {
                    part.then.extend(entry.classes.iter().map(|&class| Step::Class(class)));
                    part.then.push(Step::OversizedOf(tag, Unbounded));
                }
            }
            Step::Tags(place, from) => {
                if let Some(&at) = queues.run_queue_at(place).tags.range((from, Unbounded)).next() {
                    part.scan_budget -= 1;
                    part.then.extend(queues.tags.at(at.1).slots.is_empty().then_some(Step::Tag(at.1)));
                    part.then.push(Step::Tags(place, Excluded(at)));
                }
            }
            Step::OversizedAt(place, kind, from) => {
                let all = queues.run_queue_at(place).oversized[kind.at()].by_time.range((from, Unbounded));
                self.status_set(
                    part,
                    kind,
                    all.map(|&at| (at.2, Step::OversizedAt(place, kind, Excluded(at)))),
                );
            }
            Step::OversizedOf(tag, from) => {
                let kind = Kind::Archive;
                let all = queues.tags.at(tag).run_queue.oversized[kind.at()].by_time.range((from, Unbounded));
                self.status_set(part, kind, all.map(|&at| (at.2, Step::OversizedOf(tag, Excluded(at)))));
            }
            Step::WaitsForFile(kind, from) => {
                let all = table.file_waits_from(from);
                self.status_set(part, kind, all.map(|at| (at.3, Step::WaitsForFile(kind, Excluded(at)))));
            }
            Step::Checks(kind, from) => {
                let all = self.mdt.checked_from(from);
                self.status_set(part, kind, all.map(|at| (at, Step::Checks(kind, Excluded(at)))));
            }
            // Bound and settling requests are short-lived, so they are written without splitting them across
            // chunks.
            Step::Bound(kind) => self.mdt.bound_restores().for_each(|at| self.status_entry(part, kind, at)),
            Step::Settling(kind) => {
                table.list_from(table.settling().head).for_each(|at| self.status_entry(part, kind, at))
            }
        }
    }

    /// Writes the requests of an ordered set. Each comes with the step that resumes the scan after it.
    fn status_set(&self, part: &mut Part<'_>, kind: Kind, set: impl Iterator<Item = (Handle, Step)>) {
        for (handle, rest) in set {
            part.scan_budget -= 1;
            self.status_entry(part, kind, handle);
            if part.is_full() {
                return part.then.push(rest);
            }
        }
    }

    fn status_entry(&self, part: &mut Part<'_>, kind: Kind, handle: Handle) {
        let request = self.cx.table.at(handle);
        if request.kind == kind && request.linked <= part.run.up_to {
            part.request(self.cx.table.dfid(handle), request.cookie, self.cx.table.sent_data(handle));
        }
    }

    fn status_header(&self, Part { run, then, out, .. }: &mut Part<'_>) {
        let mut object = ObjectWriter::new(out, true);
        object.string("command", b"status");
        write_counts(&mut object, "running", self.cx.counts.running);
        write_counts(&mut object, "pending", self.cx.counts.pending);
        object.int_or_nothing("pending_cancel", self.cx.counts.pending_cancel as i64);
        write_counts(&mut object, "done", self.cx.counts.done);
        object.int_or_nothing("done_cancel", self.cx.counts.done_cancel as i64);
        object.int_or_nothing("clients_connected", self.roster.connected.len() as i64);
        let locked = match self.cx.effective_lock() {
            Lock::Unlocked => 0,
            Lock::Locked => 1,
            Lock::LockedQuit => 2,
        };
        object.int_or_nothing("locked", locked);
        // The C coordinatool has no such field. It is present only while the store is being read.
        if let Some(requests) = self.read_so_far {
            object.int("recovering", requests as i64);
        }
        then.push(Step::Array(", \"clients\""));
        let connected = self.roster.connected.values().rev();
        let clients = connected.chain(self.roster.absent.values().rev());
        then.extend(clients.map(|&mover| Step::Client(mover, self.movers.at(mover).serial)));
        then.push(Step::EndArray);
        if run.verbose {
            for (kind, key) in waiting_keys() {
                then.push(Step::Array(key));
                self.status_place(Place::Any, kind, then);
                for (set, entry) in self.queues.sets.iter().enumerate() {
                    if entry.shown_at.is_none() && entry.moved <= run.up_to {
                        self.status_place(Place::Set(HostSetId::new(set as u32)), kind, then);
                    }
                }
                then.push(Step::WaitsForFile(kind, Unbounded));
                then.push(Step::Settling(kind));
                then.push(Step::Checks(kind, Unbounded));
                then.push(Step::Bound(kind));
                then.push(Step::EndArray);
            }
        }
        then.push(Step::Text("}"));
    }

    /// Adds the steps that write all requests which wait at a place and hold no batch slot.
    fn status_place(&self, place: Place, kind: Kind, then: &mut Vec<Step>) {
        then.push(Step::Classes(place, kind, ClassId::FIRST));
        then.push(Step::OversizedAt(place, kind, Unbounded));
        if kind == Kind::Archive {
            then.push(Step::Tags(place, Unbounded));
        }
    }

    fn status_client(&self, Part { run, then, out, .. }: &mut Part<'_>, mover: MoverId, serial: u64) {
        let entry = self.movers.at(mover);
        if entry.serial != serial {
            return;
        }
        out.extend_from_slice(if run.first { b"{\"client_id\": " } else { b", {\"client_id\": " });
        run.first = false;
        push_string(out, entry.id.as_bytes());
        let mut object = ObjectWriter::inside(out, true);
        write_counts(&mut object, "current", entry.running.map(u64::from));
        write_counts(&mut object, "done", entry.done);
        let status = match (entry.is_connected(), entry.waiting) {
            (false, _) => "disconnected",
            (true, Some(_)) => "waiting",
            (true, None) if self.movers.is_introduced(mover) => "ready",
            (true, None) => "init",
        };
        object.string("status", status.as_bytes());
        if run.verbose {
            then.push(Step::Array(", \"active_requests\""));
            then.push(Step::Active(mover, serial));
            then.push(Step::EndArray);
            for (kind, key) in waiting_keys() {
                then.push(Step::Array(key));
                if entry.host.is_some() {
                    self.status_place(Place::Host(entry.host), kind, then);
                    for &set in &self.queues.hosts.at(entry.host).sets {
                        let of = &self.queues.sets[set.index()];
                        if of.shown_at == entry.host && of.moved <= run.up_to {
                            self.status_place(Place::Set(set), kind, then);
                        }
                    }
                }
                then.push(Step::EndArray);
            }
            then.push(Step::Array(", \"cancels\""));
            then.push(Step::Cancels(mover, serial));
            then.push(Step::EndArray);
        }
        then.push(Step::Text(", \"batches\": ["));
        then.extend(
            (0..self.queues.capacities.at(mover).slots.len()).map(|slot| Step::Slot(mover, serial, slot)),
        );
        then.push(Step::ClientEnd(mover, serial));
    }

    fn status_slot(&self, part: &mut Part<'_>, mover: MoverId, serial: u64, slot: usize) {
        if slot > 0 {
            part.out.extend_from_slice(b", ");
        }
        let mut object = ObjectWriter::new(part.out, true);
        let capacity = self.queues.capacities.at(mover);
        let same = self.movers.at(mover).serial == serial;
        let slot = capacity.slots.get(slot).filter(|slot| same && slot.tag.is_some());
        if let Some(slot) = slot {
            let label = self.label(slot.tag);
            if !label.is_empty() {
                object.string("hint", until_nul(label));
            }
            object.int_or_nothing("current_count", capacity.running_of(slot.tag).into());
            object.int_or_nothing("expire_idle_s", part.now.wall_at(slot.idle_at).seconds());
            object
                .int_or_nothing("expire_max_s", slot.max_at.map_or(0, |max| part.now.wall_at(max).seconds()));
        }
        if part.run.verbose {
            let key = if part.out.ends_with(b"{") { "\"waiting_archive\"" } else { ", \"waiting_archive\"" };
            part.then.push(Step::Array(key));
            // A tag that holds several slots lists its requests only in the first.
            let is_first = |tag: &TagId| self.queues.tags.at(*tag).slots.keys().next() == Some(&mover);
            part.then.extend(slot.map(|slot| slot.tag).filter(is_first).map(Step::Tag));
            part.then.push(Step::EndArray);
        }
        part.then.push(Step::Text("}"));
    }
}

fn waiting_keys() -> impl Iterator<Item = (Kind, &'static str)> {
    KINDS.into_iter().zip([", \"waiting_restore\"", ", \"waiting_remove\"", ", \"waiting_archive\""])
}

fn until_nul(data: &[u8]) -> &[u8] {
    &data[..memchr::memchr(0, data).unwrap_or(data.len())]
}

/// Writes counts by kind like the C coordinatool 0.4: in its order, and omitting zeros.
fn write_counts(object: &mut ObjectWriter<'_>, what: &str, counts: [u64; 3]) {
    for (kind, name) in [(Kind::Restore, "restore"), (Kind::Archive, "archive"), (Kind::Remove, "remove")] {
        object.int_or_nothing(&format!("{what}_{name}"), counts[kind.at()] as i64);
    }
}
