//! Writes the reply to the mover protocol's `status` message in chunks, while the state keeps changing.
//!
//! A reply omits requests that entered their current list after the reply started. Each request therefore
//! appears at most once, and always appears if it does not move.
//!
//! A *step* is a part of the reply that remains to be written. As in the C coordinatool, a *client* is any
//! peer, including a mover. A *class* is a FIFO queue of requests that every scheduling decision treats
//! alike.

use std::ops::Bound::{self, Excluded, Unbounded};

use coordinatool_base::json::{ObjectWriter, push_string};
use coordinatool_base::time::Now;
use coordinatool_hsm_protocol::action::{KINDS, Kind};
use coordinatool_hsm_protocol::message::Lock;
use lustreapi_sys::Fid;

use super::Inspector;
use super::status_runs::{OversizedKey, StatusRun, StatusStep};
use crate::dispatch::movers::Mover;
use crate::ids::{ClassId, Handle, HostId, HostSetId, Id, MoverId, TagId};
use crate::table::{FileWait, HostFilter};

/// The maximum number of requests examined for one chunk, whether or not they are written.
const MAX_SCANNED_REQUESTS: usize = 8192;

/// Replies have a space after each comma and colon, like those of the C coordinatool.
const WITH_SPACES: bool = true;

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
    next_steps: Vec<StatusStep>,
}

impl Chunk<'_> {
    fn is_full(&self) -> bool {
        self.out.len() >= self.end || self.scan_budget == 0
    }

    fn add_list(&mut self, head: Handle) {
        if head.is_some() {
            self.next_steps.push(StatusStep::List(head));
        }
    }

    fn request(&mut self, dfid: Fid, cookie: u64, data: &[u8]) {
        if !std::mem::take(&mut self.run.is_first_in_array) {
            self.out.extend_from_slice(b", ");
        }
        let mut object = ObjectWriter::new(self.out, WITH_SPACES);
        let mut fid = ObjectWriter::new(object.key("hai_fid"), WITH_SPACES);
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
        let mut chunk =
            Chunk { now, run, out, end, scan_budget: MAX_SCANNED_REQUESTS, next_steps: Vec::new() };
        while !chunk.is_full()
            && let Some(step) = chunk.run.steps.pop_front()
        {
            self.status_step(&mut chunk, step);
            while let Some(next) = chunk.next_steps.pop() {
                chunk.run.steps.push_front(next);
            }
        }
    }

    /// Writes one part of a `status` reply, or breaks it down into further steps.
    ///
    /// A reply can list millions of requests, so it is written in chunks while the state keeps changing. A
    /// step therefore refers to its position by ids and keys, and to a client by its id and its serial
    /// number.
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
                chunk.run.is_first_in_array = true;
            }
            StatusStep::EndArray => {
                chunk.out.push(b']');
                chunk.run.is_first_in_array = false;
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
            StatusStep::Classes(host_filter, kind, from) => {
                self.status_next_class(chunk, host_filter, kind, from)
            }
            StatusStep::Tag(tag) => self.status_tag(chunk, tag),
            StatusStep::Tags(host_filter, from) => self.status_next_tag(chunk, host_filter, from),

            // Requests that wait outside the queues. Each step resumes after the key in `from`.
            StatusStep::OversizedAt(host_filter, kind, from) => {
                self.status_oversized(chunk, host_filter, kind, from)
            }
            StatusStep::OversizedOf(tag, from) => self.status_oversized_of_batch(chunk, tag, from),
            StatusStep::WaitsForFile(kind, from) => self.status_file_waits(chunk, kind, from),
            StatusStep::Checks(kind, from) => self.status_checks(chunk, kind, from),
            StatusStep::Limited(kind, from) => self.status_limited(chunk, kind, from),
            StatusStep::Investigated(kind, from) => self.status_investigated(chunk, kind, from),

            // Restores that are being resubmitted because their mover is gone, and recovered requests that a
            // mover may still be running. Both states are short-lived, so these lists are not split across
            // chunks.
            StatusStep::BoundToLostMover(kind) => {
                for handle in self.mdt.bound_restores() {
                    self.status_entry(chunk, kind, handle);
                }
            }
            StatusStep::AwaitingClaim(kind) => {
                for handle in table.list_from(table.awaiting_claim().head) {
                    self.status_entry(chunk, kind, handle);
                }
            }
        }
    }

    /// Returns a client unless it has been removed. If a new client has reused the id `mover`, its serial
    /// number differs from `serial`.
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
        ObjectWriter::inside(chunk.out, WITH_SPACES).int_or_nothing("disconnected_timestamp", since).end();
    }

    /// Writes the requests of a list from `first` onward, until the chunk is full.
    fn status_list(&self, chunk: &mut Chunk<'_>, first: Handle) {
        for handle in self.cx.table.list_from(first) {
            if chunk.is_full() {
                return chunk.next_steps.push(StatusStep::List(handle));
            }
            chunk.scan_budget -= 1;
            self.status_entry(chunk, self.cx.table.at(handle).kind, handle);
        }
    }

    /// Adds the steps for the next class of a host filter, and for the classes after it.
    fn status_next_class(&self, chunk: &mut Chunk<'_>, host_filter: HostFilter, kind: Kind, from: ClassId) {
        let range = (host_filter, kind as u8, from)..=(host_filter, kind as u8, ClassId::NONE);
        if let Some(&(_, _, class)) = self.queues.shown.range(range).next() {
            chunk.scan_budget -= 1;
            chunk.next_steps.extend([
                StatusStep::Class(class),
                StatusStep::Classes(host_filter, kind, class.advanced(1)),
            ]);
        }
    }

    /// Adds the steps for the requests of a batch. A batch whose slots have changed since the reply started
    /// is omitted, because it may already have been written elsewhere.
    fn status_tag(&self, chunk: &mut Chunk<'_>, tag: TagId) {
        let entry = self.queues.tags.at(tag);
        if entry.slots_changed_at <= chunk.run.started_at {
            chunk.next_steps.extend(entry.classes.iter().map(|&class| StatusStep::Class(class)));
            chunk.next_steps.push(StatusStep::OversizedOf(tag, Unbounded));
        }
    }

    /// Adds the steps for the next batch that waits for a slot, and for the batches after it.
    fn status_next_tag(&self, chunk: &mut Chunk<'_>, host_filter: HostFilter, from: Bound<(u64, TagId)>) {
        let mut waiting = self.queues.run_queue_at(host_filter).tags.range((from, Unbounded));
        let Some(&(since, tag)) = waiting.next() else { return };
        chunk.scan_budget -= 1;

        // A batch that already holds a slot is written with that slot.
        if self.queues.tags.at(tag).slots.is_empty() {
            chunk.next_steps.push(StatusStep::Tag(tag));
        }
        chunk.next_steps.push(StatusStep::Tags(host_filter, Excluded((since, tag))));
    }

    fn status_oversized(
        &self,
        chunk: &mut Chunk<'_>,
        host_filter: HostFilter,
        kind: Kind,
        from: Bound<OversizedKey>,
    ) {
        let keys = self.queues.run_queue_at(host_filter).oversized[kind.array_index()]
            .by_time
            .range((from, Unbounded));
        let set = keys
            .map(|&key @ (_, _, handle)| (handle, StatusStep::OversizedAt(host_filter, kind, Excluded(key))));
        self.status_set(chunk, kind, set);
    }

    fn status_oversized_of_batch(&self, chunk: &mut Chunk<'_>, tag: TagId, from: Bound<OversizedKey>) {
        let oversized = &self.queues.tags.at(tag).run_queue.oversized[Kind::Archive.array_index()];
        let keys = oversized.by_time.range((from, Unbounded));
        let set = keys.map(|&key @ (_, _, handle)| (handle, StatusStep::OversizedOf(tag, Excluded(key))));
        self.status_set(chunk, Kind::Archive, set);
    }

    fn status_file_waits(&self, chunk: &mut Chunk<'_>, kind: Kind, from: Bound<FileWait>) {
        let keys = self.cx.table.file_waits_from(from);
        let set = keys.map(|key @ (_, _, _, handle)| (handle, StatusStep::WaitsForFile(kind, Excluded(key))));
        self.status_set(chunk, kind, set);
    }

    fn status_checks(&self, chunk: &mut Chunk<'_>, kind: Kind, from: Bound<Handle>) {
        let set =
            self.mdt.checked_from(from).map(|handle| (handle, StatusStep::Checks(kind, Excluded(handle))));
        self.status_set(chunk, kind, set);
    }

    fn status_limited(&self, chunk: &mut Chunk<'_>, kind: Kind, from: Bound<Handle>) {
        let handles = self.queues.limited_from(from);
        self.status_set(
            chunk,
            kind,
            handles.map(|handle| (handle, StatusStep::Limited(kind, Excluded(handle)))),
        );
    }

    fn status_investigated(&self, chunk: &mut Chunk<'_>, kind: Kind, from: Bound<Handle>) {
        let handles = self.mdt.investigated_from(from);
        let set = handles.map(|handle| (handle, StatusStep::Investigated(kind, Excluded(handle))));
        self.status_set(chunk, kind, set);
    }

    /// Writes the requests of an ordered set. `set` pairs each request with the step that continues with the
    /// next request.
    fn status_set(&self, chunk: &mut Chunk<'_>, kind: Kind, set: impl Iterator<Item = (Handle, StatusStep)>) {
        for (handle, rest) in set {
            chunk.scan_budget -= 1;
            self.status_entry(chunk, kind, handle);
            if chunk.is_full() {
                return chunk.next_steps.push(rest);
            }
        }
    }

    fn status_entry(&self, chunk: &mut Chunk<'_>, kind: Kind, handle: Handle) {
        let request = self.cx.table.at(handle);
        if request.kind == kind && request.state_sequence <= chunk.run.started_at {
            chunk.request(self.cx.table.dfid(handle), request.cookie, self.cx.table.sent_data(handle));
        }
    }

    /// Writes the counters of a `status` reply in the format of the C coordinatool, which omits zeros. Adds
    /// the steps for the rest of the reply to `next_steps`.
    ///
    /// A verbose reply also lists the waiting requests.
    fn status_header(&self, Chunk { run, next_steps, out, .. }: &mut Chunk<'_>) {
        let mut object = ObjectWriter::new(out, WITH_SPACES);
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

        // List the connected clients first, and then the disconnected clients. Each of the two groups starts
        // with its newest client.
        next_steps.push(StatusStep::Array(", \"clients\""));
        let connected = self.movers_view.connected.values().rev();
        let clients = connected.chain(self.movers_view.absent.values().rev());
        next_steps.extend(clients.map(|&mover| StatusStep::Client(mover, self.movers.at(mover).serial)));
        next_steps.push(StatusStep::EndArray);

        // The waiting requests that are not listed under a client.
        if run.verbose {
            for (kind, key) in waiting_keys() {
                next_steps.push(StatusStep::Array(key));
                self.add_steps_for_shared_queues(kind, run.started_at, next_steps);
                next_steps.push(StatusStep::EndArray);
            }
        }

        next_steps.push(StatusStep::Text("}"));
    }

    /// Adds the steps for the waiting requests that are not listed under a client. `started_at` is the
    /// sequence number at which the reply started.
    fn add_steps_for_shared_queues(&self, kind: Kind, started_at: u64, next_steps: &mut Vec<StatusStep>) {
        self.add_steps_for_hosts(HostFilter::Any, kind, next_steps);
        for (index, set) in self.queues.sets.iter().enumerate() {
            // While no host of a set is connected, the set's requests are listed under one of its hosts
            // (`shown_at`). If `shown_at` has changed since the reply started, the reply may already contain
            // the requests under that host.
            if set.shown_at.is_none() && set.shown_at_changed <= started_at {
                self.add_steps_for_hosts(HostFilter::Set(HostSetId::new(index as u32)), kind, next_steps);
            }
        }

        // The requests that wait outside the queues.
        next_steps.push(StatusStep::WaitsForFile(kind, Unbounded));
        next_steps.push(StatusStep::AwaitingClaim(kind));
        next_steps.push(StatusStep::Checks(kind, Unbounded));
        next_steps.push(StatusStep::BoundToLostMover(kind));
        next_steps.push(StatusStep::Limited(kind, Unbounded));
        next_steps.push(StatusStep::Investigated(kind, Unbounded));
    }

    /// Adds the steps for the waiting requests that are listed under a host. These are the requests that only
    /// this host may run, and the requests of the host sets whose `shown_at` is this host. `started_at` is
    /// the sequence number at which the reply started.
    fn add_steps_for_host(
        &self,
        host: HostId,
        kind: Kind,
        started_at: u64,
        next_steps: &mut Vec<StatusStep>,
    ) {
        self.add_steps_for_hosts(HostFilter::Host(host), kind, next_steps);
        for &id in &self.queues.hosts.at(host).sets {
            // Skip a host set whose `shown_at` has changed to this host since the reply started. The reply
            // may already contain the set's requests in another place.
            let set = &self.queues.sets[id.index()];
            if set.shown_at == host && set.shown_at_changed <= started_at {
                self.add_steps_for_hosts(HostFilter::Set(id), kind, next_steps);
            }
        }
    }

    /// Adds the steps that write all requests with this host filter that hold no batch slot.
    fn add_steps_for_hosts(&self, host_filter: HostFilter, kind: Kind, next_steps: &mut Vec<StatusStep>) {
        next_steps.push(StatusStep::Classes(host_filter, kind, ClassId::FIRST));
        next_steps.push(StatusStep::OversizedAt(host_filter, kind, Unbounded));
        if kind == Kind::Archive {
            next_steps.push(StatusStep::Tags(host_filter, Unbounded));
        }
    }

    /// Writes the state of a client in the format of the C coordinatool, and adds the steps for its requests
    /// and its batch slots.
    ///
    /// Writes nothing if the client has been removed since the reply started. The function detects that by
    /// comparing `serial`. The requests are listed only in a verbose reply.
    fn status_client(&self, Chunk { run, next_steps, out, .. }: &mut Chunk<'_>, mover: MoverId, serial: u64) {
        let Some(entry) = self.client(mover, serial) else { return };

        out.extend_from_slice(if run.is_first_in_array {
            b"{\"client_id\": "
        } else {
            b", {\"client_id\": "
        });
        run.is_first_in_array = false;
        push_string(out, entry.id.as_bytes());
        let mut object = ObjectWriter::inside(out, WITH_SPACES);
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
            next_steps.push(StatusStep::Array(", \"active_requests\""));
            next_steps.push(StatusStep::Active(mover, serial));
            next_steps.push(StatusStep::EndArray);

            for (kind, key) in waiting_keys() {
                next_steps.push(StatusStep::Array(key));
                // An anonymous client has no queues of its own.
                if entry.host.is_some() {
                    self.add_steps_for_host(entry.host, kind, run.started_at, next_steps);
                }
                next_steps.push(StatusStep::EndArray);
            }

            next_steps.push(StatusStep::Array(", \"cancels\""));
            next_steps.push(StatusStep::Cancels(mover, serial));
            next_steps.push(StatusStep::EndArray);
        }

        next_steps.push(StatusStep::Text(", \"batches\": ["));
        next_steps.extend(
            (0..self.queues.capacities.at(mover).slots.len())
                .map(|slot| StatusStep::Slot(mover, serial, slot)),
        );
        next_steps.push(StatusStep::ClientEnd(mover, serial));
    }

    /// Writes one batch slot of a client, in the format of the C coordinatool. The object is empty if the
    /// slot is free or the client is gone.
    ///
    /// A slot still shows its tag after the tag's idle time has expired. A verbose reply adds the array of
    /// waiting requests even to an empty object.
    fn status_slot(&self, chunk: &mut Chunk<'_>, mover: MoverId, serial: u64, slot: usize) {
        if slot > 0 {
            chunk.out.extend_from_slice(b", ");
        }

        let mut object = ObjectWriter::new(chunk.out, WITH_SPACES);
        let capacity = self.queues.capacities.at(mover);
        let exists = self.client(mover, serial).is_some();
        let slot = capacity.slots.get(slot).filter(|slot| exists && slot.tag.is_some());
        if let Some(slot) = slot {
            // In the C coordinatool, the tag of a batch is called `hint`. That program omits empty and zero
            // values.
            let label = self.label(slot.tag);
            if !label.is_empty() {
                object.string("hint", until_nul(label));
            }
            object.int_or_nothing("current_count", capacity.running_of(slot.tag).into());
            object.int_or_nothing("expire_idle_s", chunk.now.wall_at(slot.idle_deadline).seconds());
            object.int_or_nothing(
                "expire_max_s",
                slot.yield_deadline.map_or(0, |max| chunk.now.wall_at(max).seconds()),
            );
        }

        if chunk.run.verbose {
            // The array needs no comma if it is the object's first member.
            let key = if chunk.out.ends_with(b"{") { "\"waiting_archive\"" } else { ", \"waiting_archive\"" };
            chunk.next_steps.push(StatusStep::Array(key));
            // If a batch holds several slots, its requests are listed only under the first slot.
            if let Some(slot) = slot
                && self.queues.tags.at(slot.tag).slots.keys().next() == Some(&mover)
            {
                chunk.next_steps.push(StatusStep::Tag(slot.tag));
            }
            chunk.next_steps.push(StatusStep::EndArray);
        }
        chunk.next_steps.push(StatusStep::Text("}"));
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
        object.int_or_nothing(&format!("{what}_{name}"), counts[kind.array_index()] as i64);
    }
}
