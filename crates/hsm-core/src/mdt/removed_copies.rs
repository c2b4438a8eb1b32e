//! Copies that are gone although the MDT does not know it.
//!
//! A copytool that has removed a copy ends the REMOVE with success. An MDT that restarted meanwhile refuses that end (ENOENT,
//! Lustre mdt_hsm_update_request_state) and goes on calling the file archived: a release would destroy its only data. Asked
//! for again, the REMOVE would fail at the next mover, since there is no copy, and the file would stay as it is. Movers of
//! ours say that their copytool succeeded, so the fact is kept here, and the REMOVE that the MDT hands out anew is ended with
//! success without a mover.
//!
//! It is kept in the store until the MDT has taken a success, an ARCHIVE of the file is given to a mover (whatever it leaves
//! behind, a mover is to remove), or a week has passed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Kind, RequestKey};
use coordinatool_hsm_protocol::errno::{ENOENT, ENOSYS, LATER};
use lustreapi_sys::Fid;

use super::lost_requests::{LostRequest, Stage};
use super::{Decision, Mdt};
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Outcome;

/// Files remembered; beyond that the oldest are forgotten. No more than what movers remove during the restart of an MDT.
const MOST: usize = 65_536;
/// For how long: as long as an MDT may take to take a request again.
const KEPT: Duration = Duration::from_secs(7 * 86_400);
/// Kind of the records in the store.
pub(super) const RECORD: &str = "removed";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Gone {
    archive_id: u32,
    /// Nanoseconds of the wall clock.
    since: i64,
}

/// Files whose copy is gone.
#[derive(Debug, Default)]
pub struct RemovedCopies {
    of: BTreeMap<Fid, Gone>,
    by_age: BTreeSet<(i64, Fid)>,
}

impl RemovedCopies {
    fn insert(&mut self, fid: Fid, gone: Gone) {
        self.remove(fid);
        self.of.insert(fid, gone);
        self.by_age.insert((gone.since, fid));
    }

    fn remove(&mut self, fid: Fid) -> bool {
        let Some(gone) = self.of.remove(&fid) else { return false };
        self.by_age.remove(&(gone.since, fid));
        true
    }

    /// # Panics
    /// When an invariant is broken.
    pub(super) fn check(&self) {
        let ages: BTreeSet<_> = self.of.iter().map(|(&fid, gone)| (gone.since, fid)).collect();
        assert_eq!(ages, self.by_age, "copies that are gone, by age");
        assert!(self.of.len() <= MOST);
    }
}

fn record_name(fid: Fid) -> String {
    format!("{RECORD}/{fid}")
}

impl Mdt {
    /// A copytool has removed the copy of this request's file, and the MDT does not know.
    fn record_removed(&mut self, cx: &Context, handle: Handle, effects: &mut Effects) {
        let (fid, _, archive_id) = cx.table.target(handle);
        let gone = Gone { archive_id, since: cx.now.wall.0 };
        self.removed.insert(fid, gone);
        let value = format!("{archive_id} {}", gone.since);
        effects.record(record_name(fid), Some(value));
        let oldest = cx.now.wall.0.saturating_sub(KEPT.as_nanos() as i64);
        while let Some(&(since, fid)) = self.removed.by_age.first()
            && (since < oldest || self.removed.of.len() > MOST)
        {
            tracing::warn!(%fid, "nobody asks for the REMOVE of this copy any more: that it is gone is forgotten");
            self.forget_removed(fid, effects);
        }
    }

    /// The MDT knows it, or there may be a copy again.
    pub(super) fn forget_removed(&mut self, fid: Fid, effects: &mut Effects) {
        if self.removed.remove(fid) {
            effects.record(record_name(fid), None);
        }
    }

    /// Whether a REMOVE has nothing left to remove.
    pub fn is_copy_gone(&self, cx: &Context, handle: Handle) -> bool {
        if self.removed.of.is_empty() || cx.table.at(handle).kind != Kind::Remove {
            return false;
        }
        let (fid, _, archive_id) = cx.table.target(handle);
        let oldest = cx.now.wall.0.saturating_sub(KEPT.as_nanos() as i64);
        self.removed.of.get(&fid).is_some_and(|gone| gone.archive_id == archive_id && gone.since >= oldest)
    }

    /// Takes up a record of an earlier run.
    pub(super) fn recovered_removed(&mut self, name: &str, fid: &str, value: &str) {
        let gone = value.split_once(' ').and_then(|(archive_id, since)| {
            Some(Gone { archive_id: archive_id.parse().ok()?, since: since.parse().ok()? })
        });
        match (fid.parse(), gone) {
            (Ok(fid), Some(gone)) if self.removed.of.len() < MOST => self.removed.insert(fid, gone),
            _ => tracing::error!(
                name,
                value,
                "this record of a copy that is gone cannot be read, or is one too many"
            ),
        }
    }

    /// A mover has removed the copy, and the MDT answered its end with this errno: it is told once more, or asked for the
    /// request again when it does not know it. `None` if too many are being looked into.
    pub fn unacknowledged_remove(
        &mut self,
        cx: &Context,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> Option<LostRequest> {
        self.clear_failure(cx.table.target(handle), effects);
        self.record_removed(cx, handle, effects);
        (!self.lost.is_full())
            .then(|| LostRequest::new(if errno == ENOENT { Stage::Look } else { Stage::End }))
    }

    /// The MDT's answer to the success of a REMOVE.
    pub(super) fn removal_ended(
        &mut self,
        cx: &mut Context,
        key: RequestKey,
        errno: i32,
        effects: &mut Effects,
    ) -> Decision {
        let Some(handle) = self.lost_answered(cx, key, u64::MAX, Stage::End) else { return Decision::Wait };
        let later = LATER.contains(&errno) || errno == ENOSYS;
        match errno {
            0 => {
                cx.counts.removes_told += 1;
                self.clear_failure(cx.table.target(handle), effects);
                self.forget_removed(key.fid, effects);
                return Decision::Ended(handle, Outcome::Done, 0);
            }
            ENOENT => self.ask_now(cx, handle, Stage::Look),
            _ if later && self.lost.is_young(handle, cx.now.mono) => {
                cx.counts.unanswered += 1;
                self.ask_later(cx, handle);
            }
            _ => {
                tracing::error!(%key, errno, "the MDT does not take the end of a REMOVE whose copy is gone: dropped");
                cx.counts.given_up += 1;
                self.given_up(cx, handle, errno, effects);
                return Decision::Ended(handle, Outcome::Dropped, errno);
            }
        }
        Decision::Wait
    }
}
