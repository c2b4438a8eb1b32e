//! Completions that still have to be reported to the MDTs.
//!
//! A request that completes without a mover (cancelled while waiting, refused, or without an eligible mover)
//! is removed immediately, and its completion is sent to the MDT. If the MDT is unavailable, the completion
//! is retried. A store record keeps it across restarts until the MDT accepts or permanently rejects it.
//! Otherwise the abandoned request would block its file until the MDT times it out.
//!
//! While the error completion of an ARCHIVE is pending, no other ARCHIVE of the file is dispatched. If the
//! second one succeeded, the late error would mark the archived file dirty, and a file that is dirty and
//! released can never be restored (Lustre `hsm_cdt_request_completed`). EALREADY is harmless.
//!
//! The record is written before the request is removed from the store, so a crash cannot lose both. Bound
//! restores need no record, because they stay in the store until the MDT has accepted their resubmission
//! ([`super::bound_restores`]).
//!
//! A restore is *bound* to a mover if the MDT accepts its completion only from that mover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{EALREADY, ECANCELED, ENOENT, ENOSYS, TRANSIENT_ERRNOS};
use lustreapi_sys::Fid;

use super::MdtTimer;
use super::{Decision, Mdt};
use crate::context::{Context, SLICE_SIZE};
use crate::effect::{Effect, Effects};
use crate::errno::SUCCESS;
use crate::ids::Handle;
use crate::outcome::CancelledBy;

/// The delay before a completion that the MDT could not accept is sent again.
const RETRY_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of attempts for one completion during one run of the daemon.
const MAX_ATTEMPTS: u32 = 720;
/// The name prefix of the store records for pending completions.
pub(super) const RECORD: &str = "owed";
/// The format version, which is the first word of a record's value.
const VERSION: &str = "1";

/// A completion that the MDT has not accepted yet.
#[derive(Debug)]
struct PendingCompletion {
    item: ActionItem,
    errno: i32,
    /// Whether the request was cancelled.
    cancelled: bool,
    /// Whether the store has a record of this completion.
    has_store_record: bool,
    tries: u32,
}

/// All pending completions.
#[derive(Debug, Default)]
pub(crate) struct PendingCompletions {
    by_key: BTreeMap<RequestKey, PendingCompletion>,
    /// The completions to send when the timer expires, because they failed or were recovered from the store.
    to_resend: BTreeSet<RequestKey>,
    /// Recovered records of pending completions that are to be deleted. Their requests were still in the
    /// store, so they continue as ordinary requests.
    obsolete_records: Vec<RequestKey>,
    /// The file and the cookie of each dangerous completion. Such a completion damages its file if an ARCHIVE
    /// of the file succeeds before the MDT has accepted the completion.
    harmful: BTreeSet<(Fid, u64)>,
}

impl PendingCompletion {
    /// Returns whether the completion could mark an archived file dirty. A cancel counts too, because it may
    /// refer to an ARCHIVE. The error of a REMOVE also counts: until the MDT accepts that error, an earlier
    /// mover can still report success, which clears the flag `exists`.
    fn is_harmful(&self) -> bool {
        self.item.action != Action::Restore && self.errno != EALREADY
    }
}

impl PendingCompletions {
    pub(super) fn len(&self) -> usize {
        self.by_key.len()
    }

    pub(super) fn contains(&self, key: &RequestKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Returns whether the file has a harmful pending completion. Such a completion damages the file if an
    /// ARCHIVE succeeds before the MDT has accepted the completion.
    pub(super) fn would_harm(&self, fid: Fid) -> bool {
        !self.harmful.is_empty() && self.harmful.range((fid, 0)..=(fid, u64::MAX)).next().is_some()
    }

    fn insert(&mut self, key: RequestKey, completion: PendingCompletion) {
        if completion.is_harmful() {
            self.harmful.insert((key.fid, key.cookie));
        }
        self.by_key.insert(key, completion);
    }

    fn remove(&mut self, key: &RequestKey) -> Option<PendingCompletion> {
        self.to_resend.remove(key);
        self.harmful.remove(&(key.fid, key.cookie));
        self.by_key.remove(key)
    }

    /// # Panics
    /// If an invariant is violated.
    pub(super) fn check(&self) {
        assert!(
            self.to_resend.iter().all(|key| self.by_key.contains_key(key)),
            "every completion to be resent must be pending"
        );
        let harmful = self.by_key.iter().filter(|(_, completion)| completion.is_harmful());
        let harmful: BTreeSet<_> = harmful.map(|(key, _)| (key.fid, key.cookie)).collect();
        assert_eq!(harmful, self.harmful, "index of harmful completions");
    }
}

fn record_name(key: RequestKey) -> String {
    format!("{RECORD}/{}/{:#x}", key.fid, key.cookie)
}

fn to_record(item: &ActionItem, errno: i32) -> String {
    let action = item.action.hsma();
    format!("{VERSION} {action} {errno} {} {}", item.extent_offset, item.extent_length)
}

/// Parses a store record into the item and the errno of a completion.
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
    /// Fails a request at its MDT. Call this before the request is removed.
    pub(crate) fn fail_at_mdt(&mut self, cx: &Context, item: ActionItem, errno: i32, effects: &mut Effects) {
        // The MDT has given the request's cookie to a restore, so the error would end that restore.
        if self.reused_cookies.is_taken(cx, item.key()) {
            return;
        }

        let has_store_record = self.store_completion(cx, &item, errno, effects);
        self.send_completion(item, errno, has_store_record, effects);
    }

    /// Fails a waiting request at its MDT with `errno`, or with EALREADY if `errno` could damage its file.
    pub(crate) fn fail_waiting(&mut self, cx: &Context, handle: Handle, errno: i32, effects: &mut Effects) {
        self.fail_at_mdt(cx, cx.table.item(handle), self.harmless_error(cx, handle, errno), effects);
    }

    /// Completes a cancelled request at its MDT. `errno` comes from [`Self::cancel_error`].
    pub(crate) fn complete_cancelled_at_mdt(
        &mut self,
        cx: &Context,
        item: ActionItem,
        errno: i32,
        effects: &mut Effects,
    ) {
        let key = item.key();
        self.fail_at_mdt(cx, item, errno, effects);
        if let Some(completion) = self.pending_completions.by_key.get_mut(&key) {
            completion.cancelled = true;
        }
    }

    /// Returns the errno with which a cancelled request is completed.
    ///
    /// If a user cancelled the request, the MDT has a cancel record, which ECANCELED completes. An operator's
    /// cancel has no such record, so ECANCELED would make the request a success in `hsm/actions` although
    /// nothing was done. ENOSYS makes it FAILED there, and ECANCELED in the changelog. An ARCHIVE gets
    /// EALREADY instead, the only error that never marks a file dirty (Lustre `hsm_cdt_request_completed`).
    pub(crate) fn cancel_error(&self, cx: &Context, handle: Handle, cancelled_by: CancelledBy) -> i32 {
        match cancelled_by {
            CancelledBy::User => self.harmless_error(cx, handle, ECANCELED),
            CancelledBy::Operator if cx.table.at(handle).kind == Kind::Archive => EALREADY,
            CancelledBy::Operator => ENOSYS,
        }
    }

    /// Fails a cancelled request at its MDT. The MDT has no record of the cancel, so the errno is the same as
    /// for an operator's cancel.
    pub(crate) fn fail_without_cancel_record(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        let errno = self.cancel_error(cx, handle, CancelledBy::Operator);
        self.fail_at_mdt(cx, cx.table.item(handle), errno, effects);
    }

    /// Writes the store record for a pending completion. Call this before the request is removed. Returns
    /// `false` if the store is full, because a full store accepts only removals.
    pub(super) fn store_completion(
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

    /// Sends an error completion to the MDT and retries until the MDT replies conclusively.
    /// `has_store_record` is the result of [`Self::store_completion`].
    ///
    /// # Panics
    /// If `errno` is not positive. Only the mover that did the work may report success; for a restore, the
    /// MDT would otherwise treat the file's data as restored. The success of an already removed copy is
    /// reported by [`super::removed_copies`].
    pub(super) fn send_completion(
        &mut self,
        item: ActionItem,
        errno: i32,
        has_store_record: bool,
        effects: &mut Effects,
    ) {
        assert!(errno > 0, "errno must be positive: this function sends only error completions");
        let key = item.key();
        if let Some(completion) = self.pending_completions.by_key.get_mut(&key) {
            completion.has_store_record |= has_store_record;
            return;
        }
        effects.visible.push(Effect::EndAtLustre { item: Box::new(item.clone()), errno });
        let cancelled = errno == ECANCELED;
        self.pending_completions
            .insert(key, PendingCompletion { item, errno, cancelled, has_store_record, tries: 1 });
    }

    /// Handles the MDT's reply to a completion that the coordinator itself has sent, without a mover.
    ///
    /// `errno` is the result of that call, not the error with which the request was completed. After a
    /// transient error, the completion is sent again, up to `MAX_ATTEMPTS` times in all. Any other reply ends
    /// it and deletes its store record.
    pub(crate) fn completion_answered(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        // `pending_completions` holds only error completions. A reply without an entry may belong to the one
        // success that the coordinator itself reports: that of a REMOVE whose copy was already gone.
        let Some(completion) = self.pending_completions.by_key.get(&key) else {
            return self.removal_report_answered(cx, key, errno, effects);
        };

        if TRANSIENT_ERRNOS.contains(&errno) && completion.tries < MAX_ATTEMPTS {
            self.pending_completions.to_resend.insert(key);
            if !self.timers.is_set(&MdtTimer::PendingCompletion) {
                self.timers.set(MdtTimer::PendingCompletion, cx.now.mono + RETRY_AFTER);
            }
            return Decision::NoAction;
        }

        // The reply is final.
        let cancelled = completion.cancelled || completion.item.action == Action::Cancel;
        self.remove_completion(key, effects);
        match errno {
            SUCCESS if cancelled => cx.counts.done_cancel += 1,
            SUCCESS => {}
            ENOENT => tracing::info!(%key, "MDT no longer knew the request when its completion was reported"),
            _ => tracing::error!(%key, errno, "MDT did not accept the completion of the request; giving up"),
        }

        // If the request is a restore that was bound to a lost mover, resubmit it now. The coordinator has
        // failed such a restore only to make the resubmission possible.
        self.resubmit_if_bound(cx, key, errno, effects)
    }

    fn remove_completion(&mut self, key: RequestKey, effects: &mut Effects) {
        if self.pending_completions.remove(&key).is_some_and(|completion| completion.has_store_record) {
            effects.record(record_name(key), None);
        }
    }

    /// Resends pending completions and deletes obsolete records.
    pub(super) fn resend_completions(&mut self, cx: &Context, effects: &mut Effects) {
        for key in self.pending_completions.obsolete_records.drain(..) {
            effects.record(record_name(key), None);
        }

        for _ in 0..SLICE_SIZE {
            let Some(key) = self.pending_completions.to_resend.pop_first() else { return };
            let Some(completion) = self.pending_completions.by_key.get_mut(&key) else { continue };
            completion.tries += 1;
            let item = Box::new(completion.item.clone());
            effects.visible.push(Effect::EndAtLustre { item, errno: completion.errno });
        }
        if !self.pending_completions.to_resend.is_empty() {
            self.timers.set(MdtTimer::PendingCompletion, cx.now.mono);
        }
    }

    /// Loads the store record of an error completion that the MDT had not accepted before the restart. It is
    /// sent as soon as the store has been read.
    ///
    /// The stored requests must have been loaded before. If the completion's request is among them, the
    /// record is deleted instead. `name` is the record's name without its prefix.
    pub(super) fn recovered_completion(&mut self, cx: &Context, name: &str, value: &str) {
        let Some((item, errno)) = key_of(name).and_then(|key| from_record(key, value)) else {
            tracing::error!(
                name,
                value,
                "cannot parse the store record of a pending completion; ignoring it"
            );
            return;
        };
        let key = item.key();
        // This timer sends the completion, or deletes its obsolete record.
        self.timers.set(MdtTimer::PendingCompletion, cx.now.mono);

        if cx.table.find(key).is_some() {
            // The daemon crashed before the request's removal was durable, so the completion was never sent
            // and the request is still valid.
            self.pending_completions.obsolete_records.push(key);
            return;
        }

        // The file may have been archived in the meantime, and EALREADY is the only error that leaves an
        // archived file intact. Use it for a cancel too, because the cancelled request may be an ARCHIVE.
        let may_be_archive = matches!(item.action, Action::Archive | Action::Cancel) && cx.config.ask_lustre;
        let errno = if may_be_archive { EALREADY } else { errno };

        // A mover that reconnects with this request must not revive it.
        self.tombstones.add(key, ());

        let cancelled = errno == ECANCELED;
        self.pending_completions
            .insert(key, PendingCompletion { item, errno, cancelled, has_store_record: true, tries: 0 });
        self.pending_completions.to_resend.insert(key);
    }
}
