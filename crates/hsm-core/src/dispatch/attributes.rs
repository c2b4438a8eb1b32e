//! Whose file it is: looked up by the shell, off the path of requests.
//!
//! Until the answer comes a request waits in the share `unknown`, which takes its turns as any other: it is never
//! delayed by the lookup itself.

use std::collections::VecDeque;

use coordinatool_hsm_protocol::action::RequestKey;
use rustc_hash::FxHashMap;

use super::Dispatch;
use super::fair_share::Owner;
use super::priorities::Rank;
use super::queues::ClassKey;
use crate::config::ShareBy;
use crate::context::{Context, SLICE};
use crate::ids::Handle;
use crate::lookup::{Attributes, Wanted};
use crate::table::State;

/// Lookups that the shell may have at a time.
const MOST_ASKED: usize = 512;
/// Of these, at least one in so many is for a request that came last: who comes after a crowd does not wait for it.
const NEWEST_EVERY: usize = 8;

/// Lookups to be made.
#[derive(Debug, Default)]
pub struct Lookups {
    /// (request, its generation), the oldest first.
    pub(super) waiting: VecDeque<(Handle, u32)>,
    asked: usize,
    turn: usize,
    /// What limits want to know, where they do.
    pub(super) files: FxHashMap<Handle, FileOf>,
}

/// What limits want to know of a request's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileOf {
    pub user: u32,
    pub size: u64,
}

impl Dispatch {
    /// A request's owner is to be looked up.
    pub(super) fn look_up_later(&mut self, cx: &Context, handle: Handle) {
        let generation = cx.table.at(handle).generation;
        self.lookups.waiting.push_back((handle, generation));
    }

    /// Some requests whose owners are to be asked for now.
    pub fn look_up(&mut self, cx: &mut Context) -> Option<(Vec<RequestKey>, Wanted)> {
        if self.lookups.waiting.is_empty() {
            return None;
        }
        let mut keys = Vec::new();
        let mut left = SLICE;
        while self.lookups.asked + keys.len() < MOST_ASKED && left > 0 {
            left -= 1;
            self.lookups.turn += 1;
            let newest = self.lookups.turn.is_multiple_of(NEWEST_EVERY);
            let waiting = &mut self.lookups.waiting;
            let next = if newest { waiting.pop_back() } else { waiting.pop_front() };
            let Some((handle, generation)) = next else {
                break;
            };
            let request = cx.table.at(handle);
            let same = request.generation == generation && request.state != State::Free;
            if same && self.lacks_owner(cx, handle) {
                keys.push(request.key());
            }
        }
        if left == 0 {
            cx.slice_later();
        }
        self.lookups.asked += keys.len();
        let by = cx.config.fair_share.as_ref();
        let wanted = Wanted { project: by == Some(&ShareBy::Project), job: by == Some(&ShareBy::Job) };
        (!keys.is_empty()).then_some((keys, wanted))
    }

    /// What came of a lookup. Returns where the request stands now, if that may be elsewhere.
    pub fn looked_up(
        &mut self,
        cx: &Context,
        key: RequestKey,
        attributes: Option<Attributes>,
    ) -> Option<(Handle, Rank)> {
        self.lookups.asked = self.lookups.asked.saturating_sub(1);
        let handle = cx.table.find(key)?;
        let attributes = attributes?;
        if cx.config.limits_want_files() {
            self.lookups.files.insert(handle, FileOf { user: attributes.uid, size: attributes.size });
        }
        if !self.lacks_share(cx, handle) {
            return None;
        }
        let Some(share) = self.share_of_file(cx, &attributes) else {
            tracing::debug!(%key, "nobody is known to own this file");
            return None;
        };
        let request = cx.table.at(handle);
        let class = *self.key_of(cx, handle);
        if request.state == State::Running {
            // It had its turn already.
            self.charge_share(&ClassKey { share, ..class });
            self.shares.rest(share);
            return None;
        }
        let priority = self.priority_of(cx, class.list_key(), request.data, share);
        let (tape, place) = self.location_again(cx, &class, handle);
        Some((handle, Rank { priority, share, tape, place }))
    }

    /// Whether it is worth a look whose file the request is for.
    pub(super) fn lacks_owner(&self, cx: &Context, handle: Handle) -> bool {
        self.lacks_share(cx, handle)
            || (cx.config.limits_want_files() && !self.lookups.files.contains_key(&handle))
    }

    /// What limits want to know of the request's file.
    pub(super) fn file_of(&self, handle: Handle) -> Option<FileOf> {
        self.lookups.files.get(&handle).copied()
    }

    /// The user of the request's file, if it is known.
    pub fn user_of(&self, cx: &Context, handle: Handle) -> Option<u32> {
        if let Some(file) = self.file_of(handle) {
            return Some(file.user);
        }
        let share = self.key_of(cx, handle).share;
        match share.is_some().then(|| &self.shares.at(share).owner) {
            Some(Owner::User(uid)) => Some(*uid),
            _ => None,
        }
    }
}
