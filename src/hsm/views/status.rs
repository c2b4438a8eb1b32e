//! The answer to `status`, written in slices while everything goes on changing.
//!
//! A request is shown at most once, and one that stays where it is is shown: an answer leaves out what entered its present
//! list after the answer began.

use std::ops::Bound;

use lustreapi_sys::Fid;

use super::Inspector;
use super::status_runs::{StatusRun, Step};
use crate::hsm::action::{ActionItem, KINDS, Kind};
use crate::hsm::collections::NIL;
use crate::hsm::dispatch::Oversized;
use crate::hsm::event::Lock;
use crate::hsm::table::{Handle, Place, State};
use crate::time::Now;
use crate::wire::text::{ObjectWriter, push_string};

/// The most requests looked at in one slice, shown or not.
const LOOK: usize = 8192;

impl Inspector<'_> {
    /// Appends about `limit` bytes of an answer.
    pub fn write_status(&self, now: Now, run: &mut StatusRun, limit: usize, out: &mut Vec<u8>) {
        let end = out.len().saturating_add(limit.max(1));
        let mut look = LOOK;
        while out.len() < end
            && look > 0
            && let Some(step) = run.steps.pop_front()
        {
            self.status_step(now, run, step, end, &mut look, out);
        }
    }

    fn status_step(
        &self,
        now: Now,
        run: &mut StatusRun,
        step: Step,
        end: usize,
        look: &mut usize,
        out: &mut Vec<u8>,
    ) {
        // Whatever comes next comes before the rest.
        let mut then: Vec<Step> = Vec::new();
        match step {
            Step::Text(text) => out.extend_from_slice(text.as_bytes()),
            Step::Header => self.status_header(run, &mut then, out),
            Step::Client(mover, serial) => self.status_client(run, mover, serial, &mut then, out),
            Step::ClientEnd(mover, serial) => self.status_client_end(mover, serial, out),
            Step::Slot(mover, serial, slot) => {
                self.status_slot(now, run, (mover, serial, slot), &mut then, out)
            }
            Step::Cancels(mover, serial) => {
                if self.movers.at(mover).serial == serial {
                    for handle in &self.movers.at(mover).cancels {
                        if let Some(cancel) = self.movers.cancel_of(*handle) {
                            write_entry(run, &cancel.item, out);
                        }
                    }
                }
            }
            Step::Array(key) => {
                out.extend_from_slice(key.as_bytes());
                out.extend_from_slice(b": [");
                run.first = true;
            }
            Step::EndArray => {
                out.push(b']');
                run.first = false;
            }
            Step::List(first) => {
                for at in self.cx.table.list_from(first) {
                    if out.len() >= end || *look == 0 {
                        then.push(Step::List(at));
                        break;
                    }
                    *look -= 1;
                    self.status_entry(run, at, out);
                }
            }
            Step::Class(class) => {
                if self.dispatch.classes().in_use(class) && !self.dispatch.classes().at(class).list.is_empty()
                {
                    then.push(Step::List(self.dispatch.classes().at(class).list.head));
                }
            }
            Step::Classes(place, kind, after) => {
                let from = after.map_or(Bound::Included((place, kind as u8, 0)), |after| {
                    Bound::Excluded((place, kind as u8, after))
                });
                let to = Bound::Included((place, kind as u8, u32::MAX));
                if let Some(&(_, _, class)) = self.dispatch.shown().range((from, to)).next() {
                    *look -= 1;
                    then.push(Step::Class(class));
                    then.push(Step::Classes(place, kind, Some(class)));
                }
            }
            Step::OversizedAt(place, kind, after) => {
                if let Some(after) = self.status_oversized(
                    run,
                    &self.dispatch.run_queue_at(place).oversized[kind.at()],
                    after,
                    end,
                    look,
                    out,
                ) {
                    then.push(Step::OversizedAt(place, kind, Some(after)));
                }
            }
            Step::OversizedOf(tag, after) => {
                let oversized = &self.dispatch.tags().at(tag).run_queue.oversized[Kind::Archive.at()];
                if let Some(after) = self.status_oversized(run, oversized, after, end, look, out) {
                    then.push(Step::OversizedOf(tag, Some(after)));
                }
            }
            Step::Tag(tag) => {
                if self.dispatch.tags().at(tag).moved <= run.up_to {
                    then.extend(self.dispatch.tags().at(tag).classes.iter().map(|&class| Step::Class(class)));
                    then.push(Step::OversizedOf(tag, None));
                }
            }
            Step::Tags(place, after) => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                if let Some(&(since, tag)) =
                    self.dispatch.run_queue_at(place).tags.range((from, Bound::Unbounded)).next()
                {
                    *look -= 1;
                    if self.dispatch.tags().at(tag).slots.is_empty() {
                        then.push(Step::Tag(tag));
                    }
                    then.push(Step::Tags(place, Some((since, tag))));
                }
            }
            Step::WaitsForFile(kind, after) => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                for entry in self.cx.table.file_waits_from(from) {
                    *look -= 1;
                    if self.cx.table.at(entry.3).kind == kind {
                        self.status_entry(run, entry.3, out);
                    }
                    if out.len() >= end || *look == 0 {
                        then.push(Step::WaitsForFile(kind, Some(entry)));
                        break;
                    }
                }
            }
            // Few and short-lived: shown in one go.
            Step::Bound(kind) => {
                for handle in
                    self.mdt.bound_restores().filter(|&handle| self.cx.table.at(handle).kind == kind)
                {
                    self.status_entry(run, handle, out);
                }
            }
            Step::Checks(kind, after) => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                for handle in self.mdt.checked_from(from) {
                    *look -= 1;
                    if self.cx.table.at(handle).kind == kind {
                        self.status_entry(run, handle, out);
                    }
                    if out.len() >= end || *look == 0 {
                        then.push(Step::Checks(kind, Some(handle)));
                        break;
                    }
                }
            }
            Step::Settling(kind) => {
                let all = self.cx.table.list_from(self.cx.table.settling().head);
                for handle in all.filter(|&handle| self.cx.table.at(handle).kind == kind) {
                    self.status_entry(run, handle, out);
                }
            }
        }
        for step in then.into_iter().rev() {
            run.steps.push_front(step);
        }
    }

    fn status_oversized(
        &self,
        run: &mut StatusRun,
        oversized: &Oversized,
        after: Option<(u64, u64, Handle)>,
        end: usize,
        look: &mut usize,
        out: &mut Vec<u8>,
    ) -> Option<(u64, u64, Handle)> {
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        for &entry in oversized.by_time.range((from, Bound::Unbounded)) {
            *look -= 1;
            self.status_entry(run, entry.2, out);
            if out.len() >= end || *look == 0 {
                return Some(entry);
            }
        }
        None
    }

    fn status_header(&self, run: &StatusRun, then: &mut Vec<Step>, out: &mut Vec<u8>) {
        let mut object = ObjectWriter::new(out, true);
        object.string("command", b"status");
        write_counts(&mut object, "running", self.cx.counts.running);
        write_counts(&mut object, "pending", self.cx.counts.pending);
        object.int_or_nothing("pending_cancel", self.cx.counts.pending_cancel as i64);
        write_counts(&mut object, "done", self.cx.counts.done);
        object.int_or_nothing("done_cancel", self.cx.counts.done_cancel as i64);
        object.int_or_nothing("clients_connected", self.movers.connections().len() as i64);
        let locked = match self.cx.lock {
            Lock::Unlocked => 0,
            Lock::Locked => 1,
            Lock::LockedQuit => 2,
        };
        object.int_or_nothing("locked", locked);
        // Not known to C, and only until the store was read.
        if let Some(requests) = self.read_so_far {
            object.int("recovering", requests as i64);
        }
        then.push(Step::Array(", \"clients\""));
        let connected = self.movers.connections().values().rev();
        let clients = connected.chain(self.movers.absent().values().rev());
        then.extend(clients.map(|&mover| Step::Client(mover, self.movers.at(mover).serial)));
        then.push(Step::EndArray);
        if run.verbose {
            for (kind, key) in waiting_keys() {
                then.push(Step::Array(key));
                self.status_place(Place::Any, kind, then);
                for (set, entry) in self.dispatch.sets().iter().enumerate() {
                    if entry.shown_at == NIL && entry.moved <= run.up_to {
                        self.status_place(Place::Set(set as u32), kind, then);
                    }
                }
                then.push(Step::WaitsForFile(kind, None));
                then.push(Step::Settling(kind));
                then.push(Step::Checks(kind, None));
                then.push(Step::Bound(kind));
                then.push(Step::EndArray);
            }
        }
        then.push(Step::Text("}"));
    }

    /// Everything that waits at a place without a slot.
    fn status_place(&self, place: Place, kind: Kind, then: &mut Vec<Step>) {
        then.push(Step::Classes(place, kind, None));
        then.push(Step::OversizedAt(place, kind, None));
        if kind == Kind::Archive {
            then.push(Step::Tags(place, None));
        }
    }

    fn status_client(
        &self,
        run: &mut StatusRun,
        mover: u32,
        serial: u64,
        then: &mut Vec<Step>,
        out: &mut Vec<u8>,
    ) {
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
            (true, None)
                if entry.said_ehlo && (entry.host != NIL || !self.movers.is_claiming_mover(mover)) =>
            {
                "ready"
            }
            (true, None) => "init",
        };
        object.string("status", status.as_bytes());
        if run.verbose {
            then.push(Step::Array(", \"active_requests\""));
            if entry.active.head != NIL {
                then.push(Step::List(entry.active.head));
            }
            then.push(Step::EndArray);
            for (kind, key) in waiting_keys() {
                then.push(Step::Array(key));
                if entry.host != NIL {
                    self.status_place(Place::Host(entry.host), kind, then);
                    for &set in &self.dispatch.host_queue(entry.host).sets {
                        let of = &self.dispatch.sets()[set as usize];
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
            (0..self.dispatch.capacity(mover).slots.len()).map(|slot| Step::Slot(mover, serial, slot)),
        );
        then.push(Step::ClientEnd(mover, serial));
    }

    fn status_client_end(&self, mover: u32, serial: u64, out: &mut Vec<u8>) {
        out.push(b']');
        let entry = self.movers.at(mover);
        if entry.serial == serial && !entry.is_connected() && entry.disconnected_at.0 != 0 {
            out.extend_from_slice(
                format!(", \"disconnected_timestamp\": {}", entry.disconnected_at.0).as_bytes(),
            );
        }
        out.push(b'}');
    }

    fn status_slot(
        &self,
        now: Now,
        run: &StatusRun,
        which: (u32, u64, usize),
        then: &mut Vec<Step>,
        out: &mut Vec<u8>,
    ) {
        let (mover, serial, slot) = which;
        if slot > 0 {
            out.extend_from_slice(b", ");
        }
        out.push(b'{');
        let entry = self.movers.at(mover);
        let slot = self
            .dispatch
            .capacity(mover)
            .slots
            .get(slot)
            .filter(|slot| entry.serial == serial && slot.tag != NIL);
        let mut separator = "";
        let mut tag = NIL;
        if let Some(slot) = slot {
            tag = slot.tag;
            let label = &self.cx.table.data(self.dispatch.tags().at(tag).key.label).bytes;
            if !label.is_empty() {
                out.extend_from_slice(b"\"hint\": ");
                push_string(out, until_nul(label));
                separator = ", ";
            }
            let mut count = |name: &str, value: i64| {
                if value != 0 {
                    out.extend_from_slice(format!("{separator}\"{name}\": {value}").as_bytes());
                    separator = ", ";
                }
            };
            count("current_count", i64::from(self.dispatch.capacity(mover).running_of(tag)));
            count("expire_idle_s", now.wall_at(slot.idle_at).seconds());
            count("expire_max_s", slot.max_at.map_or(0, |max| now.wall_at(max).seconds()));
        }
        if run.verbose {
            then.push(Step::Array(if separator.is_empty() {
                "\"waiting_archive\""
            } else {
                ", \"waiting_archive\""
            }));
            // A tag with several slots is shown in the first.
            if tag != NIL && self.dispatch.tags().at(tag).slots.keys().next() == Some(&mover) {
                then.push(Step::Tag(tag));
            }
            then.push(Step::EndArray);
        }
        then.push(Step::Text("}"));
    }

    fn status_entry(&self, run: &mut StatusRun, handle: Handle, out: &mut Vec<u8>) {
        let request = self.cx.table.at(handle);
        if request.linked > run.up_to || request.state == State::Free {
            return;
        }
        let sent = self.cx.table.sent_data(handle);
        write_fields(run, self.cx.table.dfid(handle), request.cookie, sent, out);
    }
}

fn waiting_keys() -> impl Iterator<Item = (Kind, &'static str)> {
    KINDS.into_iter().zip([", \"waiting_restore\"", ", \"waiting_remove\"", ", \"waiting_archive\""])
}

fn write_entry(run: &mut StatusRun, item: &ActionItem, out: &mut Vec<u8>) {
    write_fields(run, item.dfid, item.cookie, &item.data, out);
}

fn write_fields(run: &mut StatusRun, dfid: Fid, cookie: u64, data: &[u8], out: &mut Vec<u8>) {
    if !run.first {
        out.extend_from_slice(b", ");
    }
    run.first = false;
    // C packs them as signed numbers, the two small ones as `int`.
    let text = format!(
        "{{\"hai_fid\": {{\"f_seq\": {}, \"f_oid\": {}, \"f_ver\": {}}}, \"hai_cookie\": {}, \"hai_data\": ",
        dfid.seq as i64, dfid.oid as i32, dfid.ver as i32, cookie as i64
    );
    out.extend_from_slice(text.as_bytes());
    push_string(out, until_nul(data));
    out.push(b'}');
}

fn until_nul(data: &[u8]) -> &[u8] {
    &data[..memchr::memchr(0, data).unwrap_or(data.len())]
}

/// Counts by kind, in the order of C 0.4, which leaves zeros out.
fn write_counts(object: &mut ObjectWriter<'_>, what: &str, counts: [u64; 3]) {
    for (kind, name) in [(Kind::Restore, "restore"), (Kind::Archive, "archive"), (Kind::Remove, "remove")] {
        object.int_or_nothing(&format!("{what}_{name}"), counts[kind.at()] as i64);
    }
}
