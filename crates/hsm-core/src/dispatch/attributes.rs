//! Looks up the owners and sizes of files asynchronously, through the daemon's I/O code.
//!
//! Until the result of its lookup arrives, a request belongs to the share `unknown`, which takes turns like
//! any other share. The lookup itself therefore never delays a request.
//!
//! A request's *class* is its queue, which depends on its share among other things.

use std::collections::VecDeque;

use coordinatool_hsm_protocol::action::RequestKey;
use rustc_hash::FxHashMap;

use super::Dispatch;
use super::fair_share::Owner;
use super::locations::RequestLocation;
use super::priorities::Rank;
use super::queues::ClassKey;
use crate::config::ShareBy;
use crate::context::{Context, SLICE_SIZE};
use crate::ids::Handle;
use crate::lookup::{Attributes, WantedAttributes};
use crate::table::State;

/// The maximum number of lookups in progress.
const MAX_LOOKUPS_IN_PROGRESS: usize = 512;
/// Every n-th lookup is for the newest request. A user who arrives after a large backlog therefore need not
/// wait until the whole backlog has been looked up.
const NEWEST_EVERY: usize = 8;

/// The state of file lookups.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    /// Requests that need a lookup as (handle, generation), oldest first.
    pub(super) waiting: VecDeque<(Handle, u32)>,
    in_progress: usize,
    /// The number of entries that were taken from `waiting`.
    taken: usize,
    /// The results, kept only if a limit or `count_bytes` needs them.
    pub(super) files: FxHashMap<Handle, FileInfo>,
}

/// The file attributes that limits need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileInfo {
    pub user: u32,
    pub size: u64,
}

impl Dispatch {
    /// Queues a lookup for a request's file.
    pub(super) fn look_up_later(&mut self, cx: &Context, handle: Handle) {
        let generation = cx.table.at(handle).generation;
        self.lookups.waiting.push_back((handle, generation));
    }

    /// Returns the next requests whose files should be looked up, and the attributes that are needed, or
    /// `None` if no lookup can start now.
    ///
    /// The requests leave the waiting list, and count as in progress until `lookup_answered` gets their
    /// results. At most `MAX_LOOKUPS_IN_PROGRESS` are in progress at a time.
    pub(crate) fn take_due_lookups(
        &mut self,
        cx: &mut Context,
    ) -> Option<(Vec<RequestKey>, WantedAttributes)> {
        if self.lookups.waiting.is_empty() {
            return None;
        }

        let mut keys = Vec::new();
        let mut budget = SLICE_SIZE;
        while self.lookups.in_progress + keys.len() < MAX_LOOKUPS_IN_PROGRESS && budget > 0 {
            budget -= 1;
            self.lookups.taken += 1;
            // Some lookups are for the newest request, so that a new user does not wait for a whole backlog.
            let takes_newest = self.lookups.taken.is_multiple_of(NEWEST_EVERY);
            let waiting = &mut self.lookups.waiting;
            let next = if takes_newest { waiting.pop_back() } else { waiting.pop_front() };
            let Some((handle, generation)) = next else {
                break;
            };

            // The request may have completed, and its handle may have been reused.
            let request = cx.table.at(handle);
            let is_same_request = request.generation == generation && request.state != State::Free;
            if is_same_request && self.needs_file_lookup(cx, handle) {
                keys.push(request.key());
            }
        }

        // The budget keeps a step short even if most entries are for completed requests.
        if budget == 0 {
            cx.request_next_step();
        }
        self.lookups.in_progress += keys.len();

        // The project and the job are expensive to look up, and only fair share uses them.
        let share_by = cx.config.fair_share.as_ref();
        let wanted = WantedAttributes {
            project: share_by == Some(&ShareBy::Project),
            job: share_by == Some(&ShareBy::Job),
        };
        (!keys.is_empty()).then_some((keys, wanted))
    }

    /// Applies the owner and size of a request's file. Returns the request's new rank (priority, share and
    /// location) if it may have to move to another queue.
    ///
    /// `attributes` is `None` if the lookup failed. The request then keeps its share.
    pub(crate) fn lookup_answered(
        &mut self,
        cx: &Context,
        key: RequestKey,
        attributes: Option<Attributes>,
    ) -> Option<(Handle, Rank)> {
        self.lookups.in_progress = self.lookups.in_progress.saturating_sub(1);
        let handle = cx.table.find(key)?;
        let attributes = attributes?;

        if cx.config.limits_want_files() {
            self.lookups.files.insert(handle, FileInfo { user: attributes.uid, size: attributes.size });
        }

        // Until its owner is known, a request belongs to the share `unknown`. Only a request in that share
        // has to move to another share.
        if !self.lacks_share(cx, handle) {
            return None;
        }
        let Some(share) = self.share_of_file(cx, &attributes) else {
            tracing::debug!(
                %key,
                "the file lacks the attribute that fair_share groups requests by; leaving the request in the \
                 share `unknown`"
            );
            return None;
        };

        let request = cx.table.at(handle);
        let class = *self.key_of(cx, handle);
        if request.state == State::Running {
            // The request is already running, so charge its dispatch to the share of its real owner.
            self.charge_share(&ClassKey { share, ..class });
            // The request keeps its class, so the owner's share may have no class that refers to it. Such a
            // share must be marked as idle, or it would never be removed.
            self.shares.mark_idle_if_unused(share);
            return None;
        }

        // The share can change the priority: many restores of one owner count as bulk.
        let priority = self.priority_of(cx, class.list_key(), request.data, share);
        let RequestLocation { tape, host_filter } = self.recompute_location(cx, &class, handle);
        Some((handle, Rank { priority, share, tape, host_filter }))
    }

    /// Returns whether the request still needs a lookup of its file.
    pub(super) fn needs_file_lookup(&self, cx: &Context, handle: Handle) -> bool {
        self.lacks_share(cx, handle)
            || (cx.config.limits_want_files() && !self.lookups.files.contains_key(&handle))
    }

    /// Returns the owner and size of the request's file, if they were kept.
    pub(super) fn file_info(&self, handle: Handle) -> Option<FileInfo> {
        self.lookups.files.get(&handle).copied()
    }

    /// Returns the user id of the request's file, if it is known.
    pub(crate) fn user_of(&self, cx: &Context, handle: Handle) -> Option<u32> {
        if let Some(file) = self.file_info(handle) {
            return Some(file.user);
        }
        let share = self.key_of(cx, handle).share;
        match share.is_some().then(|| &self.shares.at(share).owner) {
            Some(Owner::User(uid)) => Some(*uid),
            _ => None,
        }
    }
}
