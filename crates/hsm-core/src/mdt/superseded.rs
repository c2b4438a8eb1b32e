//! Decides whether a REMOVE is superseded by a newer ARCHIVE of the same file.
//!
//! The user's last request was then to have a copy, and the REMOVE would delete it. Age is compared by
//! cookie, which the file's MDT assigns in ascending order.
//!
//! A resubmitted REMOVE gets a new cookie, so it looks newer than an ARCHIVE that the MDT has accepted but
//! not delivered yet. A store record therefore keeps the REMOVE's original cookie. The new request is marked,
//! because it can arrive more than once, and before or after a REMOVE from a user.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_protocol::action::{ActionItem, Kind, RequestKey};
use lustreapi_sys::Fid;

use super::Mdt;
use crate::context::Context;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::{CLAIMED_BY_MOVER, MAY_BE_DUPLICATE, MAY_PREDATE_DAEMON, State};

/// The name prefix of the store records for resubmitted removes.
pub(super) const RECORD: &str = "resubmitted";
/// The format version, which is the first word of a record's value.
const VERSION: &str = "1";
/// The archive id that matches all archives. A resubmitted REMOVE must not run after a newer ARCHIVE to any
/// archive, because the REMOVE's success clears the file's flags.
pub(super) const ANY_ARCHIVE: u32 = 0;
/// The extent length that marks a REMOVE as resubmitted. The length is otherwise unused, because a REMOVE
/// always concerns the whole file.
///
/// The MDT delivers the extent unchanged (`mdt_hsm_request`). A flag would not work as a mark, because the
/// MDT gives all requests of a list the flags of the first request (`mdt_cdt_waiting_cb`).
pub(crate) const RESUBMITTED_LENGTH: u64 = u64::MAX - 1;
/// How long a record is valid. The new request can wait at the MDT for hours, behind `max_requests`.
const RETENTION: Duration = Duration::from_secs(86_400);
/// The maximum number of records; the oldest are evicted.
const MAX_ENTRIES: usize = 65_536;

/// The newest REMOVE of a file that was resubmitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ResubmittedRemove {
    original_cookie: u64,
    /// The time of the resubmission, in nanoseconds since the epoch.
    since: i64,
    is_superseded: bool,
}

impl ResubmittedRemove {
    fn to_record(self) -> String {
        let Self { original_cookie, since, is_superseded } = self;
        format!("{VERSION} {original_cookie} {since} {is_superseded}")
    }

    fn from_record(value: &str) -> Option<Self> {
        let mut words = value.split(' ');
        if words.next() != Some(VERSION) {
            return None;
        }
        let remove = Self {
            original_cookie: words.next()?.parse().ok()?,
            since: words.next()?.parse().ok()?,
            is_superseded: words.next()?.parse().ok()?,
        };
        words.next().is_none().then_some(remove)
    }

    fn has_expired(self, cx: &Context) -> bool {
        let age_ns = i128::from(cx.now.wall.0) - i128::from(self.since);
        age_ns.unsigned_abs() > RETENTION.as_nanos()
    }
}

/// The resubmitted removes, by file.
#[derive(Debug, Default)]
pub(super) struct ResubmittedRemoves {
    by_file: BTreeMap<Fid, ResubmittedRemove>,
    by_age: BTreeSet<(i64, Fid)>,
}

impl ResubmittedRemoves {
    fn insert(&mut self, fid: Fid, remove: ResubmittedRemove) {
        if let Some(old) = self.by_file.insert(fid, remove) {
            self.by_age.remove(&(old.since, fid));
        }
        self.by_age.insert((remove.since, fid));
    }

    fn store(&mut self, fid: Fid, remove: ResubmittedRemove, effects: &mut Effects) {
        self.insert(fid, remove);
        effects.record(format!("{RECORD}/{fid}"), Some(remove.to_record()));
    }

    fn forget(&mut self, fid: Fid, effects: &mut Effects) {
        if let Some(remove) = self.by_file.remove(&fid) {
            self.by_age.remove(&(remove.since, fid));
            effects.record(format!("{RECORD}/{fid}"), None);
        }
    }

    fn forget_expired_and_excess(&mut self, cx: &Context, effects: &mut Effects) {
        while let Some(&(_, fid)) = self.by_age.first()
            && (self.by_file.len() > MAX_ENTRIES
                || self.by_file.get(&fid).is_some_and(|remove| remove.has_expired(cx)))
        {
            self.forget(fid, effects);
        }
    }

    /// Loads a store record.
    pub(super) fn recover(&mut self, fid: &str, value: &str) {
        match (fid.parse(), ResubmittedRemove::from_record(value)) {
            (Ok(fid), Some(remove)) => self.insert(fid, remove),
            _ => tracing::error!(
                fid,
                value,
                "cannot parse the store record of a resubmitted REMOVE; ignoring it"
            ),
        }
    }
}

/// Returns whether a REMOVE and an ARCHIVE concern the same copy. A REMOVE with archive id 0 deletes all
/// copies.
fn is_same_copy(remove_archive_id: u32, archive_id: u32) -> bool {
    remove_archive_id == 0 || remove_archive_id == archive_id
}

/// Returns whether the table has an ARCHIVE that supersedes the REMOVE with this key and archive id.
pub(super) fn has_newer_archive(cx: &Context, remove: RequestKey, archive_id: u32) -> bool {
    let mut archives = cx.table.newer_requests(remove, Kind::Archive);
    archives.any(|archive| is_same_copy(archive_id, cx.table.archive_id(archive)))
}

/// Returns whether the table has a REMOVE that is newer than this ARCHIVE. Such an ARCHIVE must not be
/// resubmitted, because its new cookie would reverse their order.
pub(super) fn has_newer_remove(cx: &Context, archive: RequestKey) -> bool {
    cx.table.newer_requests(archive, Kind::Remove).next().is_some()
}

/// Returns whether the MDT's cookie counter has restarted from a lower value. The arguments are the cookies
/// of two requests, and the request that arrived later has the lower cookie.
///
/// A later request can also have a lower cookie because the MDT has delayed it to make room for a restore
/// (`mdt_cdt_waiting_cb`). The two cookies are then close to each other. An MDT that starts with an empty log
/// counts from the time in seconds instead (`cdt_last_cookie` in mdt_coordinator.c), and that time is far
/// below the cookies that a busy MDT had reached.
fn have_cookies_restarted(cx: &Context, earlier_cookie: u64, later_cookie: u64) -> bool {
    let seconds = Duration::from_nanos(cx.now.wall.0.max(0).unsigned_abs()).as_secs();
    later_cookie.abs_diff(seconds) < earlier_cookie.saturating_sub(later_cookie)
}

impl Mdt {
    /// Returns whether the request is a REMOVE that must not run, because the file has a newer ARCHIVE.
    pub(crate) fn is_superseded(&self, cx: &Context, handle: Handle) -> bool {
        let request = cx.table.at(handle);
        if request.kind != Kind::Remove {
            return false;
        }

        has_newer_archive(cx, request.key(), cx.table.archive_id(handle))
            || self.is_superseded_resubmission(cx, handle)
            || self.has_newer_archive_run(cx, handle)
    }

    fn is_superseded_resubmission(&self, cx: &Context, handle: Handle) -> bool {
        let record = self.resubmitted.by_file.get(&cx.table.at(handle).fid);
        record.is_some_and(|remove| remove.is_superseded && !remove.has_expired(cx))
            && cx.table.item(handle).extent_length == RESUBMITTED_LENGTH
    }

    /// Returns whether an ARCHIVE that is newer than this REMOVE has already been on a mover. This happens if
    /// the MDT delivered the REMOVE late, if the daemon had lost it, or if the ARCHIVE's mover claimed it.
    pub(crate) fn has_newer_archive_run(&self, cx: &Context, handle: Handle) -> bool {
        let remove = cx.table.at(handle);
        let mut newer = cx.table.newer_requests(remove.key(), Kind::Archive);
        if newer.any(|archive| {
            cx.table.at(archive).state == State::Running
                && is_same_copy(cx.table.archive_id(handle), cx.table.archive_id(archive))
        }) {
            return true;
        }
        let Some(archive) = self.recent_changes.last_archive(remove.fid) else { return false };

        let may_be_older = remove.has(MAY_PREDATE_DAEMON | CLAIMED_BY_MOVER | MAY_BE_DUPLICATE)
            || remove.queued <= archive.stopped
            || !have_cookies_restarted(cx, archive.cookie, remove.cookie);
        may_be_older
            && remove.cookie < archive.cookie
            && is_same_copy(cx.table.archive_id(handle), archive.archive_id)
    }

    /// Keeps a REMOVE that is about to be resubmitted from deleting a newer copy. Other actions are left
    /// unchanged.
    ///
    /// The requests of a file are ordered by cookie, and the resubmission gets a new cookie. A store record
    /// therefore keeps the original cookie, and notes whether a newer ARCHIVE supersedes the REMOVE. `item`
    /// gets a special extent length, so that the coordinator recognizes the resubmitted REMOVE when the MDT
    /// delivers it.
    pub(super) fn prepare_resubmission(
        &mut self,
        cx: &Context,
        item: &mut ActionItem,
        effects: &mut Effects,
    ) {
        if Kind::of(item.action) != Some(Kind::Remove) {
            return;
        }
        self.resubmitted.forget_expired_and_excess(cx, effects);

        let was_resubmitted = item.extent_length == RESUBMITTED_LENGTH;
        item.extent_length = RESUBMITTED_LENGTH;

        // A file has one record. The record keeps the original cookie through repeated resubmissions, and is
        // replaced only for a newer REMOVE from a user.
        let (original_cookie, was_superseded) = match self.resubmitted.by_file.get(&item.fid) {
            Some(earlier) if was_resubmitted || item.cookie <= earlier.original_cookie => {
                (earlier.original_cookie, earlier.is_superseded)
            }
            _ => (item.cookie, false),
        };

        // The newer ARCHIVE may have run already, or may still be in the table. Cookies show which request is
        // newer only if the MDT's cookie counter has not restarted from a lower value.
        let original = RequestKey { cookie: original_cookie, fid: item.fid };
        let has_newer_copy = self.recent_changes.last_archive(item.fid).is_some_and(|archive| {
            original_cookie < archive.cookie && !have_cookies_restarted(cx, archive.cookie, original_cookie)
        });
        let is_superseded = was_superseded || has_newer_copy || has_newer_archive(cx, original, ANY_ARCHIVE);

        let remove = ResubmittedRemove { original_cookie, since: cx.now.wall.0, is_superseded };
        self.resubmitted.store(item.fid, remove, effects);
    }

    /// Supersedes the resubmitted removes of a file if the request that has arrived is a newer ARCHIVE.
    pub(crate) fn supersede_resubmitted_removes(
        &mut self,
        cx: &Context,
        handle: Handle,
        effects: &mut Effects,
    ) {
        let request = cx.table.at(handle);
        let Some(&remove) = self.resubmitted.by_file.get(&request.fid) else { return };

        if request.kind == Kind::Archive && request.cookie > remove.original_cookie && !remove.is_superseded {
            self.resubmitted.store(request.fid, ResubmittedRemove { is_superseded: true, ..remove }, effects);
        }
    }

    /// Updates the state for a REMOVE that has left the table.
    pub(crate) fn remove_completed(&mut self, cx: &Context, key: RequestKey, effects: &mut Effects) {
        self.recent_changes.file_changed(key.fid, cx.now.mono);
        self.resubmitted.forget_expired_and_excess(cx, effects);
    }
}
