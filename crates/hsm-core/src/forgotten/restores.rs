//! Decides how an MDT is made to send the restores that it has forgotten.
//!
//! Such a restore keeps its file's layout locked, so no second restore can be requested. A cancel, the timeout and
//! a restart of the HSM coordinator all fail the waiting reads with ENODATA. The reads succeed only if the MDT sets
//! the record back to WAITING.
//!
//! A cancel that the MDT *cannot send* has that effect. After each pass over its log, the MDT writes the new statuses
//! by cookie, and a cancel shares the cookie of its request (up to Lustre 2.15: mdt_coordinator.c `mdt_coordinator`,
//! mdt_hsm_cdt_actions.c `mdt_agent_record_update_cb`). The repair has three steps:
//!
//! 1. The daemon registers for no real archive, and cancels the restore with [`UNSERVED_ARCHIVE_ID`]. The MDT finds
//!    no copytool for the cancel, and writes WAITING to both records.
//! 2. After `loop_period`, every pass includes the restore. The daemon registers for the real archives. The MDT sends
//!    the restore, and writes STARTED to both records, so it never sends the cancel.
//! 3. When a listing shows that the cancel no longer waits, the daemon registers as configured.
//!
//! Step 1 pauses all new requests, because a pass that writes two records for one cancel skips its last record, and
//! the MDT would send that request twice. If the daemon dies during a repair, the MDT may send the cancel. The
//! waiting reads then fail as they would have after the timeout, and the file stays released.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};

use super::MAX_ARCHIVE_IDS;

/// The archive id of the cancels. Lustre prints archive ids as signed numbers in places.
pub const UNSERVED_ARCHIVE_ID: u32 = i32::MAX.unsigned_abs();
/// The registration of step 1. It needs 0, or the MDT would convert each remove without an archive id into a remove
/// for the other id (`mdt_hsm_send_action_to_each_archive`). It needs the other id, because 0 alone means all.
pub const PAUSED_ARCHIVE_IDS: [u32; 2] = [0, UNSERVED_ARCHIVE_ID - 1];
/// The highest archive id of Lustre 2.11 and earlier. Few sites use a higher one.
const LAST_COMMON_ARCHIVE_ID: u32 = 32;
/// A cancel that still waits after this time is let through, because it sets its restore back in every pass.
const MAX_CANCEL_WAIT: Duration = Duration::from_secs(300);
/// The number of repairs of one restore. The MDT can forget the restore again when it sends it.
const MAX_ATTEMPTS: u32 = 3;

/// Why forgotten restores cannot be repaired now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Obstacle {
    /// `reconcile_adopt` is `none`.
    AdoptionOff,
    /// The listing lacks the copytools of an MDT.
    IncompleteListing,
    /// This daemon is not the only registered copytool. Another one could get the cancel, and would not be paused.
    OtherCopytool,
    CoordinatorDisabled,
    /// `max_requests` leaves no room for a restore and its cancel in one pass.
    NoFreeSlots,
    /// The MDT has not sent the restores after a repair.
    RepairFailed,
}

/// What a listing shows about the conditions for a repair.
#[derive(Debug, Clone)]
pub struct LogState {
    pub obstacle: Option<Obstacle>,
    /// How many more requests an MDT is sure to send in its next pass.
    pub free_slots: u64,
    /// Whether a cancel with [`UNSERVED_ARCHIVE_ID`] is waiting. `None` if the listing cannot show that.
    pub has_waiting_own_cancel: Option<bool>,
    /// The archive ids of the logged requests.
    pub archive_ids: BTreeSet<u32>,
}

/// The state of the repairs of one daemon.
#[derive(Debug)]
pub struct RestoreRepairs {
    /// The archives that the daemon is configured to serve. Empty means all.
    configured_ids: Vec<u32>,
    logged_ids: BTreeSet<u32>,
    /// Set while a cancel may be waiting at an MDT.
    cancel_waits_since: Option<Mono>,
    attempts: BTreeMap<RequestKey, u32>,
}

impl RestoreRepairs {
    pub fn new(configured_ids: Vec<u32>) -> Self {
        Self {
            configured_ids,
            logged_ids: BTreeSet::new(),
            cancel_waits_since: None,
            attempts: BTreeMap::new(),
        }
    }

    /// Takes a listing that began after the latest repair, with the restores that their MDTs have confirmed as
    /// forgotten. Returns the restores to repair now, and counts that attempt.
    ///
    /// # Errors
    /// Returns the obstacle if there are restores, and none can be repaired now.
    pub fn plan(
        &mut self,
        mut restores: Vec<ActionItem>,
        log: &LogState,
        now: Mono,
    ) -> Result<Vec<ActionItem>, Obstacle> {
        // A listing can lack the MDT of an unfinished repair.
        if !self.is_unfinished() {
            self.logged_ids.clear();
        }
        let room_for_ids = MAX_ARCHIVE_IDS.saturating_sub(self.logged_ids.len());
        let new_ids: Vec<u32> =
            log.archive_ids.difference(&self.logged_ids).take(room_for_ids).copied().collect();
        self.logged_ids.extend(new_ids);

        match log.has_waiting_own_cancel {
            // The cancel may be that of an earlier daemon.
            Some(true) => _ = self.cancel_waits_since.get_or_insert(now),
            Some(false) => self.cancel_waits_since = None,
            None => {}
        }

        let forgotten: BTreeSet<RequestKey> = restores.iter().map(ActionItem::key).collect();
        self.attempts.retain(|key, _| forgotten.contains(key));
        if restores.is_empty() {
            return Ok(restores);
        }
        if let Some(obstacle) = log.obstacle {
            return Err(obstacle);
        }

        // Each restore needs a second slot for its cancel.
        restores.retain(|item| self.attempts.get(&item.key()).is_none_or(|count| *count < MAX_ATTEMPTS));
        let room = usize::try_from(log.free_slots / 2).unwrap_or(usize::MAX);
        if room == 0 {
            return Err(Obstacle::NoFreeSlots);
        }
        if restores.is_empty() || self.cancel_waits_since.is_some() {
            return Err(Obstacle::RepairFailed);
        }
        restores.truncate(room);

        for item in &restores {
            *self.attempts.entry(item.key()).or_default() += 1;
        }
        self.cancel_waits_since = Some(now);
        Ok(restores)
    }

    /// Returns whether a later listing is needed to finish a repair.
    pub fn is_unfinished(&self) -> bool {
        self.cancel_waits_since.is_some()
    }

    /// Returns the archives to register for, other than in step 1. `None` means the configured ones.
    pub fn archive_ids(&self, now: Mono) -> Option<Vec<u32>> {
        let is_overdue = now.since(self.cancel_waits_since?) >= MAX_CANCEL_WAIT;
        match (self.configured_ids.is_empty(), is_overdue) {
            // A registration cannot exclude an archive, so name all that are likely to be used.
            (true, false) => {
                let mut ids = self.logged_ids.clone();
                ids.extend(0..=LAST_COMMON_ARCHIVE_ID);
                ids.remove(&UNSERVED_ARCHIVE_ID);
                Some(ids.into_iter().collect())
            }
            (false, true) => Some([&self.configured_ids[..], &[UNSERVED_ARCHIVE_ID]].concat()),
            (true, true) | (false, false) => None,
        }
    }
}
