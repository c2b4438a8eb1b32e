//! Ends that we owe to the MDTs.
//!
//! What ends here without a mover (a cancel of what waits, a request that is refused or that no mover can take) is forgotten
//! at once, and its MDT is told. An MDT that cannot be told now is told later: until it has taken the end, or has refused it
//! for good, a record in the store says that it is owed, also over restarts. Otherwise a request that nobody has any more
//! would block its file until its MDT times it out.
//!
//! While the end of an archive is owed no other archive of its file is given out: where that one has succeeded, the error that
//! comes late would make an archived file dirty, and nothing brings its data back once it is released (Lustre
//! `hsm_cdt_request_completed`). EALREADY does no harm.
//!
//! The record is older than the removal of the request in the store, so that no crash comes between them. Bound restores need
//! none: the store has them until the MDT has taken the new request ([`super::bound_restores`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED, ENOENT, ENOSYS, LATER};
use coordinatool_hsm_protocol::store_op::StoreOp;
use lustreapi_sys::Fid;

use super::MdtTimer;
use super::{Decision, Mdt};
use crate::context::{Context, SLICE};
use crate::effect::{Effect, Effects};
use crate::ids::Handle;

/// When an MDT that could not take an end is told again.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// How often it is told in one life of the daemon.
const MOST_TRIES: u32 = 720;
/// Kind of the records in the store.
pub(super) const RECORD: &str = "owed";
/// First word of their values.
const VERSION: &str = "1";

/// An end that the MDT has not taken yet.
#[derive(Debug)]
struct PendingEnd {
    item: ActionItem,
    errno: i32,
    /// For a cancel.
    cancelled: bool,
    /// The store has a record of it.
    recorded: bool,
    tries: u32,
}

/// All of them.
#[derive(Debug, Default)]
pub struct PendingEnds {
    of: BTreeMap<RequestKey, PendingEnd>,
    /// Those that failed, or of which an earlier run told us, and that are to be given again.
    again: BTreeSet<RequestKey>,
    /// Records that mean nothing, since the store has the request as well.
    void: Vec<RequestKey>,
    /// (file, cookie) of those that would harm a file that is archived before the MDT takes them.
    harmful: BTreeSet<(Fid, u64)>,
}

impl PendingEnd {
    /// Of a cancel nobody knows here what it ends.
    fn is_harmful(&self) -> bool {
        matches!(self.item.action, Action::Archive | Action::Cancel) && self.errno != EALREADY
    }
}

impl PendingEnds {
    pub(super) fn len(&self) -> usize {
        self.of.len()
    }

    pub(super) fn contains(&self, key: &RequestKey) -> bool {
        self.of.contains_key(key)
    }

    /// Whether an end is owed that would harm this file if it was archived before.
    pub(super) fn would_harm(&self, fid: Fid) -> bool {
        !self.harmful.is_empty() && self.harmful.range((fid, 0)..=(fid, u64::MAX)).next().is_some()
    }

    fn insert(&mut self, key: RequestKey, end: PendingEnd) {
        if end.is_harmful() {
            self.harmful.insert((key.fid, key.cookie));
        }
        self.of.insert(key, end);
    }

    fn remove(&mut self, key: &RequestKey) -> Option<PendingEnd> {
        self.again.remove(key);
        self.harmful.remove(&(key.fid, key.cookie));
        self.of.remove(key)
    }

    /// # Panics
    /// When an invariant is broken.
    pub(super) fn check(&self) {
        assert!(self.again.iter().all(|key| self.of.contains_key(key)), "what is to be ended again is known");
        let harmful = self.of.iter().filter(|(_, end)| end.is_harmful());
        let harmful: BTreeSet<_> = harmful.map(|(key, _)| (key.fid, key.cookie)).collect();
        assert_eq!(harmful, self.harmful, "ends that would harm files");
    }
}

fn record_name(key: RequestKey) -> String {
    format!("{RECORD}/{}/{:#x}", key.fid, key.cookie)
}

fn to_record(item: &ActionItem, errno: i32) -> String {
    let action = item.action.hsma();
    format!("{VERSION} {action} {errno} {} {}", item.extent_offset, item.extent_length)
}

/// What an MDT must be told to end a request.
fn from_record(key: RequestKey, value: &str) -> Option<(ActionItem, i32)> {
    let mut words = value.split(' ');
    if words.next() != Some(VERSION) {
        return None;
    }
    let action = Action::from_hsma(words.next()?.parse().ok()?)?;
    let errno = words.next()?.parse().ok().filter(|errno| *errno > 0)?;
    let extent_offset = words.next()?.parse().ok()?;
    let extent_length = words.next()?.parse().ok()?;
    let item = ActionItem { extent_offset, extent_length, ..ActionItem::new(action, key.fid, key.cookie, 0) };
    words.next().is_none().then_some((item, errno))
}

fn key_of(name: &str) -> Option<RequestKey> {
    let (fid, cookie) = name.rsplit_once('/')?;
    let cookie = u64::from_str_radix(cookie.strip_prefix("0x")?, 16).ok()?;
    Some(RequestKey { cookie, fid: fid.parse().ok()? })
}

impl Mdt {
    /// Ends a request at its MDT with an error. To be called before the request is forgotten.
    pub fn end(&mut self, cx: &Context, item: ActionItem, errno: i32, effects: &mut Effects) {
        let recorded = self.record_end(cx, &item, errno, effects);
        self.end_at_lustre(item, errno, recorded, effects);
    }

    /// The same for one that waits, with this error if that does no harm.
    pub fn end_undone(&mut self, cx: &Context, handle: Handle, errno: i32, effects: &mut Effects) {
        self.end(cx, cx.table.item(handle, true), self.harmless_error(cx, handle, errno), effects);
    }

    /// The same for one that was cancelled, with the error of [`Self::cancel_error`].
    pub fn end_cancelled(&mut self, cx: &Context, item: ActionItem, errno: i32, effects: &mut Effects) {
        let key = item.key();
        self.end(cx, item, errno, effects);
        if let Some(end) = self.pending_ends.of.get_mut(&key) {
            end.cancelled = true;
        }
    }

    /// With which error a cancelled request is ended. Where a user has cancelled it, the MDT has a record of that, which
    /// ECANCELED completes. Without such a record ECANCELED would make the request itself a success in `hsm/actions`, though
    /// nothing was done; ENOSYS makes it FAILED, and ECANCELED for the readers of the changelog. An ARCHIVE gets the one error
    /// that never makes a file dirty (Lustre `hsm_cdt_request_completed`).
    pub fn cancel_error(&self, cx: &Context, handle: Handle, by_operator: bool) -> i32 {
        if !by_operator {
            self.harmless_error(cx, handle, ECANCELED)
        } else if cx.table.at(handle).kind == Kind::Archive {
            EALREADY
        } else {
            ENOSYS
        }
    }

    /// Records that an MDT is owed the end of a request. To be called before the request is forgotten. A full store takes the end
    /// of a request, and nothing new. Returns whether the record was written.
    pub(super) fn record_end(
        &self,
        cx: &Context,
        item: &ActionItem,
        errno: i32,
        effects: &mut Effects,
    ) -> bool {
        if cx.store_full {
            return false;
        }
        let name = record_name(item.key());
        effects.record(name, Some(to_record(item, errno)));
        true
    }

    /// Tells the MDT that a request has ended, and how, and goes on until it knows. `recorded`: the result of [`Self::record_end`].
    ///
    /// # Panics
    /// For a success: only who has done a request may say so. A restore ended that way would be taken for the data. (That a
    /// mover has removed a copy is said elsewhere: [`super::removed_copies`].)
    pub(super) fn end_at_lustre(
        &mut self,
        item: ActionItem,
        errno: i32,
        recorded: bool,
        effects: &mut Effects,
    ) {
        assert!(errno > 0, "the coordinator ends no request with success");
        let key = item.key();
        if let Some(end) = self.pending_ends.of.get_mut(&key) {
            end.recorded |= recorded;
            return;
        }
        effects.visible.push(Effect::EndAtLustre { item: Box::new(item.clone()), errno });
        let cancelled = errno == ECANCELED;
        self.pending_ends.insert(key, PendingEnd { item, errno, cancelled, recorded, tries: 1 });
    }

    /// The MDT's answer.
    pub fn lustre_ended(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        let Some(end) = self.pending_ends.of.get(&key) else {
            return self.removal_ended(cx, key, errno, effects);
        };
        if LATER.contains(&errno) && end.tries < MOST_TRIES {
            self.pending_ends.again.insert(key);
            if !self.timers.is_set(&MdtTimer::PendingEnd) {
                self.timers.set(MdtTimer::PendingEnd, cx.now.mono + RETRY_AFTER);
            }
            return Decision::Wait;
        }
        let cancelled = end.cancelled || end.item.action == Action::Cancel;
        self.remove_end(key, effects);
        match errno {
            0 => cx.counts.done_cancel += u64::from(cancelled),
            ENOENT => tracing::info!(%key, "the MDT had forgotten the request that was ended"),
            _ => tracing::error!(%key, errno, "the MDT did not take the end of a request"),
        }
        self.bound_ended(cx, key, errno, effects)
    }

    fn remove_end(&mut self, key: RequestKey, effects: &mut Effects) {
        if self.pending_ends.remove(&key).is_some_and(|end| end.recorded) {
            effects.record(record_name(key), None);
        }
    }

    /// Gives ends once more.
    pub(super) fn ends_due(&mut self, cx: &Context, effects: &mut Effects) {
        let forget = |key| StoreOp::Note { name: record_name(key), value: None };
        effects.store.extend(self.pending_ends.void.drain(..).map(forget));
        for _ in 0..SLICE {
            let Some(key) = self.pending_ends.again.pop_first() else { return };
            let Some(end) = self.pending_ends.of.get_mut(&key) else { continue };
            end.tries += 1;
            let item = Box::new(end.item.clone());
            effects.visible.push(Effect::EndAtLustre { item, errno: end.errno });
        }
        if !self.pending_ends.again.is_empty() {
            self.timers.set(MdtTimer::PendingEnd, cx.now.mono);
        }
    }

    /// Takes up a record of an earlier run. The end is given as soon as the store was read.
    pub(super) fn recovered_end(&mut self, cx: &Context, name: &str, value: &str) {
        let Some((key, (item, errno))) = key_of(name).and_then(|key| Some((key, from_record(key, value)?)))
        else {
            tracing::error!(name, value, "this record of an end that is owed to an MDT cannot be read");
            return;
        };
        self.timers.set(MdtTimer::PendingEnd, cx.now.mono);
        if cx.table.find(key).is_some() {
            // A crash came before it was forgotten, so nobody saw that it was to end.
            self.pending_ends.void.push(key);
            return;
        }
        // What happened to the file meanwhile is not known, nor what a cancel was about: no other error leaves an archived
        // file as it is.
        let harmless = matches!(item.action, Action::Archive | Action::Cancel) && cx.config.ask_lustre;
        let errno = if harmless { EALREADY } else { errno };
        // A mover that comes back with it is told that it has ended.
        self.tombstones.add(key, ());
        let cancelled = errno == ECANCELED;
        self.pending_ends.insert(key, PendingEnd { item, errno, cancelled, recorded: true, tries: 0 });
        self.pending_ends.again.insert(key);
    }
}
