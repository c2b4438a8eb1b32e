//! Writes the reply to the mover protocol's `status` message in chunks, while the state keeps changing.
//!
//! A reply omits requests that entered their current list after the reply started. Each request therefore
//! appears at most once, and always appears if it does not move.

use std::ops::Bound::{self, Excluded, Unbounded};

use coordinatool_base::json::{ObjectWriter, push_string};
use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::{KINDS, Kind};
use coordinatool_hsm_protocol::message::Lock;
use lustreapi_sys::Fid;

use super::Inspector;
use super::status_runs::{StatusRun, StatusStep};
use crate::dispatch::movers::Mover;
use crate::ids::{ClassId, Handle, HostSetId, Id, MoverId, TagId};
use crate::table::Place;

/// The maximum number of requests examined for one chunk, whether or not they are written.
const MAX_SCANNED_REQUESTS: usize = 8192;

/// The state for writing one chunk of a reply.
struct Chunk<'a> {
    now: Now,
    run: &'a mut StatusRun,
    out: &'a mut Vec<u8>,
    /// The length of `out` at which the chunk ends.
    end: usize,
    /// How many more requests may be examined for this chunk.
    scan_budget: usize,
    /// Steps that the current step has generated. They run before the remaining steps.
    then: Vec<StatusStep>,
}

impl Chunk<'_> {
    fn is_full(&self) -> bool {
        self.out.len() >= self.end || self.scan_budget == 0
    }

    fn add_list(&mut self, head: Handle) {
        if head.is_some() {
            self.then.push(StatusStep::List(head));
        }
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
    pub(crate) fn write_status(&self, now: Now, run: &mut StatusRun, limit: usize, out: &mut Vec<u8>) {
        let end = out.len().saturating_add(limit.max(1));
        let mut chunk = Chunk { now, run, out, end, scan_budget: MAX_SCANNED_REQUESTS, then: Vec::new() };
        while !chunk.is_full()
            && let Some(step) = chunk.run.steps.pop_front()
        {
            self.status_step(&mut chunk, step);
            while let Some(next) = chunk.then.pop() {
                chunk.run.steps.push_front(next);
            }
        }
    }

    /// Writes one part of the reply, or breaks it down into further steps.
    ///
    /// The further steps go into `chunk.then`, and run before the remaining steps of the reply.
    fn status_step(&self, chunk: &mut Chunk<'_>, step: StatusStep) {
        let table = &self.cx.table;
        let queues = &self.queues;
        match step {
            // The structure of the JSON document.
            StatusStep::Text(text) => chunk.out.extend_from_slice(text.as_bytes()),
            StatusStep::Header => self.status_header(chunk),
            StatusStep::Array(key) => {
                chunk.out.extend_from_slice(key.as_bytes());
                chunk.out.extend_from_slice(b": [");
                chunk.run.first = true;
            }
            StatusStep::EndArray => {
                chunk.out.push(b']');
                chunk.run.first = false;
            }

            // One client.
            StatusStep::Client(mover, serial) => self.status_client(chunk, mover, serial),
            StatusStep::Active(mover, serial) => {
                if let Some(client) = self.client(mover, serial) {
                    chunk.add_list(client.active.head);
                }
            }
            StatusStep::Cancels(mover, serial) => self.status_cancels(chunk, mover, serial),
            StatusStep::Slot(mover, serial, slot) => self.status_slot(chunk, mover, serial, slot),
            StatusStep::ClientEnd(mover, serial) => self.status_client_end(chunk, mover, serial),

            // Queued requests.
            StatusStep::List(first) => self.status_list(chunk, first),
            StatusStep::Class(class) => chunk.add_list(queues.classes.at(class).list.head),
            StatusStep::Classes(place, kind, from) => self.status_next_class(chunk, place, kind, from),
            StatusStep::Tag(tag) => self.status_tag(chunk, tag),
            StatusStep::Tags(place, from) => self.status_next_tag(chunk, place, from),

            // Requests that are set aside, in ordered sets.
            StatusStep::OversizedAt(place, kind, from) => {
                let keys = queues.run_queue_at(place).oversized[kind.at()].by_time.range((from, Unbounded));
                let set = keys.map(|&(due, state_sequence, handle)| {
                    (handle, StatusStep::OversizedAt(place, kind, Excluded((due, state_sequence, handle))))
                });
                self.status_set(chunk, kind, set);
            }
            StatusStep::OversizedOf(tag, from) => {
                let kind = Kind::Archive;
                let keys =
                    queues.tags.at(tag).run_queue.oversized[kind.at()].by_time.range((from, Unbounded));
                let set = keys.map(|&(due, state_sequence, handle)| {
                    (handle, StatusStep::OversizedOf(tag, Excluded((due, state_sequence, handle))))
                });
                self.status_set(chunk, kind, set);
            }
            StatusStep::WaitsForFile(kind, from) => {
                let keys = table.file_waits_from(from);
                let set = keys
                    .map(|key @ (_, _, _, handle)| (handle, StatusStep::WaitsForFile(kind, Excluded(key))));
                self.status_set(chunk, kind, set);
            }
            StatusStep::Checks(kind, from) => {
                let set = self
                    .mdt
                    .checked_from(from)
                    .map(|handle| (handle, StatusStep::Checks(kind, Excluded(handle))));
                self.status_set(chunk, kind, set);
            }

            // Bound and settling requests are short-lived, so they are written without splitting them across
            // chunks.
            StatusStep::Bound(kind) => {
                for handle in self.mdt.bound_restores() {
                    self.status_entry(chunk, kind, handle);
                }
            }
            StatusStep::Settling(kind) => {
                for handle in table.list_from(table.settling().head) {
                    self.status_entry(chunk, kind, handle);
                }
            }
        }
    }

    /// Returns a client unless it has been removed. The serial number reveals that its id was reused.
    fn client(&self, mover: MoverId, serial: u64) -> Option<&Mover> {
        let entry = self.movers.at(mover);
        (entry.serial == serial).then_some(entry)
    }

    fn status_cancels(&self, chunk: &mut Chunk<'_>, mover: MoverId, serial: u64) {
        let Some(client) = self.client(mover, serial) else { return };
        for cancel in client.cancels.iter().filter_map(|&handle| self.movers.cancel_of(handle)) {
            chunk.request(cancel.item.dfid, cancel.item.cookie, &cancel.item.data);
        }
    }

    fn status_client_end(&self, chunk: &mut Chunk<'_>, mover: MoverId, serial: u64) {
        chunk.out.push(b']');
        let since = match self.client(mover, serial) {
            Some(client) if !client.is_connected() => client.disconnected_at.0,
            _ => 0,
        };
        ObjectWriter::inside(chunk.out, true).int_or_nothing("disconnected_timestamp", since).end();
    }

    /// Writes the requests of a list from `first` onward, until the chunk is full.
    fn status_list(&self, chunk: &mut Chunk<'_>, first: Handle) {
        for handle in self.cx.table.list_from(first) {
            if chunk.is_full() {
                return chunk.then.push(StatusStep::List(handle));
            }
            chunk.scan_budget -= 1;
            self.status_entry(chunk, self.cx.table.at(handle).kind, handle);
        }
    }

    /// Adds the steps for the next class of a place, and for the classes after it.
    fn status_next_class(&self, chunk: &mut Chunk<'_>, place: Place, kind: Kind, from: ClassId) {
        let range = (place, kind as u8, from)..=(place, kind as u8, ClassId::NONE);
        if let Some(&(_, _, class)) = self.queues.shown.range(range).next() {
            chunk.scan_budget -= 1;
            chunk
                .then
                .extend([StatusStep::Class(class), StatusStep::Classes(place, kind, class.advanced(1))]);
        }
    }

    /// Adds the steps for the requests of a batch. A batch whose slots have changed since the reply started
    /// is omitted, because it may already have been written elsewhere.
    fn status_tag(&self, chunk: &mut Chunk<'_>, tag: TagId) {
        let entry = self.queues.tags.at(tag);
        if entry.moved <= chunk.run.up_to {
            chunk.then.extend(entry.classes.iter().map(|&class| StatusStep::Class(class)));
            chunk.then.push(StatusStep::OversizedOf(tag, Unbounded));
        }
    }

    /// Adds the steps for the next batch that waits for a slot, and for the batches after it.
    fn status_next_tag(&self, chunk: &mut Chunk<'_>, place: Place, from: Bound<(u64, TagId)>) {
        let mut waiting = self.queues.run_queue_at(place).tags.range((from, Unbounded));
        let Some(&(since, tag)) = waiting.next() else { return };
        chunk.scan_budget -= 1;

        // A batch that already holds a slot is written there.
        if self.queues.tags.at(tag).slots.is_empty() {
            chunk.then.push(StatusStep::Tag(tag));
        }
        chunk.then.push(StatusStep::Tags(place, Excluded((since, tag))));
    }

    /// Writes the requests of an ordered set. Each comes with the step that resumes the scan after it.
    fn status_set(&self, chunk: &mut Chunk<'_>, kind: Kind, set: impl Iterator<Item = (Handle, StatusStep)>) {
        for (handle, rest) in set {
            chunk.scan_budget -= 1;
            self.status_entry(chunk, kind, handle);
            if chunk.is_full() {
                return chunk.then.push(rest);
            }
        }
    }

    fn status_entry(&self, chunk: &mut Chunk<'_>, kind: Kind, handle: Handle) {
        let request = self.cx.table.at(handle);
        if request.kind == kind && request.state_sequence <= chunk.run.up_to {
            chunk.request(self.cx.table.dfid(handle), request.cookie, self.cx.table.sent_data(handle));
        }
    }

    /// Writes the counters, and adds the steps for the rest of the reply.
    ///
    /// A verbose reply also lists the waiting requests, except those that wait for a limit or are being
    /// investigated at their MDT.
    fn status_header(&self, Chunk { run, then, out, .. }: &mut Chunk<'_>) {
        let mut object = ObjectWriter::new(out, true);
        object.string("command", b"status");
        write_counts(&mut object, "running", self.cx.counts.running);
        write_counts(&mut object, "pending", self.cx.counts.pending);
        object.int_or_nothing("pending_cancel", self.cx.counts.pending_cancel as i64);
        write_counts(&mut object, "done", self.cx.counts.done);
        object.int_or_nothing("done_cancel", self.cx.counts.done_cancel as i64);
        object.int_or_nothing("clients_connected", self.movers_view.connected.len() as i64);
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

        // Connected clients come first, and within each group the newest.
        then.push(StatusStep::Array(", \"clients\""));
        let connected = self.movers_view.connected.values().rev();
        let clients = connected.chain(self.movers_view.absent.values().rev());
        then.extend(clients.map(|&mover| StatusStep::Client(mover, self.movers.at(mover).serial)));
        then.push(StatusStep::EndArray);

        // The waiting requests that are not listed under a client.
        if run.verbose {
            for (kind, key) in waiting_keys() {
                then.push(StatusStep::Array(key));
                self.status_place(Place::Any, kind, then);
                for (set, entry) in self.queues.sets.iter().enumerate() {
                    // A set that has moved since the reply started may already have been written under a
                    // client.
                    if entry.shown_at.is_none() && entry.moved <= run.up_to {
                        self.status_place(Place::Set(HostSetId::new(set as u32)), kind, then);
                    }
                }
                then.push(StatusStep::WaitsForFile(kind, Unbounded));
                then.push(StatusStep::Settling(kind));
                then.push(StatusStep::Checks(kind, Unbounded));
                then.push(StatusStep::Bound(kind));
                then.push(StatusStep::EndArray);
            }
        }

        then.push(StatusStep::Text("}"));
    }

    /// Adds the steps that write all requests which wait at a place and hold no batch slot.
    fn status_place(&self, place: Place, kind: Kind, then: &mut Vec<StatusStep>) {
        then.push(StatusStep::Classes(place, kind, ClassId::FIRST));
        then.push(StatusStep::OversizedAt(place, kind, Unbounded));
        if kind == Kind::Archive {
            then.push(StatusStep::Tags(place, Unbounded));
        }
    }

    /// Writes the state of a client, and adds the steps for its requests and its batch slots.
    ///
    /// Writes nothing if the client has been removed since the reply started, which `serial` reveals. The
    /// requests are listed only in a verbose reply.
    fn status_client(&self, Chunk { run, then, out, .. }: &mut Chunk<'_>, mover: MoverId, serial: u64) {
        let Some(entry) = self.client(mover, serial) else { return };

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
            then.push(StatusStep::Array(", \"active_requests\""));
            then.push(StatusStep::Active(mover, serial));
            then.push(StatusStep::EndArray);

            // The requests for this host alone, and those of the host sets that are shown under it.
            for (kind, key) in waiting_keys() {
                then.push(StatusStep::Array(key));
                if entry.host.is_some() {
                    self.status_place(Place::Host(entry.host), kind, then);
                    for &set in &self.queues.hosts.at(entry.host).sets {
                        let hosts = &self.queues.sets[set.index()];
                        if hosts.shown_at == entry.host && hosts.moved <= run.up_to {
                            self.status_place(Place::Set(set), kind, then);
                        }
                    }
                }
                then.push(StatusStep::EndArray);
            }

            then.push(StatusStep::Array(", \"cancels\""));
            then.push(StatusStep::Cancels(mover, serial));
            then.push(StatusStep::EndArray);
        }

        then.push(StatusStep::Text(", \"batches\": ["));
        then.extend(
            (0..self.queues.capacities.at(mover).slots.len())
                .map(|slot| StatusStep::Slot(mover, serial, slot)),
        );
        then.push(StatusStep::ClientEnd(mover, serial));
    }

    /// Writes one batch slot of a client. The object is empty if the slot is free or the client is gone.
    ///
    /// A slot whose tag has exceeded its idle time is not free in this sense, and still shows that tag. A
    /// verbose reply adds the array of waiting requests even to an empty object.
    fn status_slot(&self, chunk: &mut Chunk<'_>, mover: MoverId, serial: u64, slot: usize) {
        if slot > 0 {
            chunk.out.extend_from_slice(b", ");
        }

        let mut object = ObjectWriter::new(chunk.out, true);
        let capacity = self.queues.capacities.at(mover);
        let exists = self.client(mover, serial).is_some();
        let slot = capacity.slots.get(slot).filter(|slot| exists && slot.tag.is_some());
        if let Some(slot) = slot {
            let label = self.label(slot.tag);
            if !label.is_empty() {
                object.string("hint", until_nul(label));
            }
            object.int_or_nothing("current_count", capacity.running_of(slot.tag).into());
            object.int_or_nothing("expire_idle_s", chunk.now.wall_at(slot.idle_at).seconds());
            object.int_or_nothing(
                "expire_max_s",
                slot.max_at.map_or(0, |max| chunk.now.wall_at(max).seconds()),
            );
        }

        if chunk.run.verbose {
            // The array needs no comma if it is the object's first member.
            let key = if chunk.out.ends_with(b"{") { "\"waiting_archive\"" } else { ", \"waiting_archive\"" };
            chunk.then.push(StatusStep::Array(key));
            // A tag that holds several slots lists its requests only in the first.
            if let Some(slot) = slot
                && self.queues.tags.at(slot.tag).slots.keys().next() == Some(&mover)
            {
                chunk.then.push(StatusStep::Tag(slot.tag));
            }
            chunk.then.push(StatusStep::EndArray);
        }
        chunk.then.push(StatusStep::Text("}"));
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
