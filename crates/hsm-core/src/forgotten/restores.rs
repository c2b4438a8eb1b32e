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
//!
//! A request can become invalid during the pause. The MDT then forgets the restore again, and also the restores that
//! have arrived in the pause. All repairs therefore become rare, and then stop, while one restore keeps failing.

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
/// The time between two repairs, by the most failed repairs of any forgotten restore. After more failures, there is no
/// repair until that restore has been cancelled or has timed out.
const REPAIR_INTERVALS: [Duration; 5] = [
    Duration::ZERO,
    Duration::ZERO,
    Duration::from_secs(60),
    Duration::from_secs(300),
    Duration::from_secs(900),
];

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
    /// `max_requests` leaves no room for a restore and its cancels in one pass.
    NoFreeSlots,
    /// A cancel of an earlier repair is still waiting.
    RepairUnfinished,
    /// A restore is still forgotten after several repairs.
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
    /// The number of started cancels with [`UNSERVED_ARCHIVE_ID`], for each suspected restore that has any.
    pub started_own_cancels: BTreeMap<RequestKey, u32>,
    /// The archive ids of the logged requests.
    pub archive_ids: BTreeSet<u32>,
}

/// The repair of one restore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    pub restore: ActionItem,
    /// How often to cancel the restore.
    ///
    /// A pass writes only as many records as it has found waiting, and writes the oldest first. The started cancels of
    /// earlier repairs would use up these writes, and a new cancel would keep waiting. With one new cancel for each
    /// of them, all are waiting after the two passes of the pause.
    pub cancels: u32,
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
    last_repair_at: Option<Mono>,
}

impl RestoreRepairs {
    pub fn new(configured_ids: Vec<u32>) -> Self {
        Self {
            configured_ids,
            logged_ids: BTreeSet::new(),
            cancel_waits_since: None,
            attempts: BTreeMap::new(),
            last_repair_at: None,
        }
    }

    /// Takes a listing that began after the latest repair, with the restores that their MDTs have confirmed as
    /// forgotten. Returns the restores to repair now, and counts that attempt.
    ///
    /// # Errors
    /// Returns the obstacle if there are restores, and none can be repaired now.
    pub fn plan(
        &mut self,
        restores: Vec<ActionItem>,
        log: &LogState,
        now: Mono,
    ) -> Result<Vec<Repair>, Obstacle> {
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
            return Ok(Vec::new());
        }
        if let Some(obstacle) = log.obstacle {
            return Err(obstacle);
        }
        if self.is_unfinished() {
            return Err(Obstacle::RepairUnfinished);
        }

        // A restore that has just been forgotten again counts although it is not confirmed yet.
        let suspects = forgotten.iter().chain(log.started_own_cancels.keys());
        let failures = suspects.map(|key| self.failed_repairs(key, log)).max().unwrap_or(0);
        let interval = REPAIR_INTERVALS.get(failures as usize).ok_or(Obstacle::RepairFailed)?;
        if self.last_repair_at.is_some_and(|at| now.since(at) < *interval) {
            return Err(Obstacle::RepairFailed);
        }

        let repairs = repairs_for_one_pass(restores, log);
        if repairs.is_empty() {
            return Err(Obstacle::NoFreeSlots);
        }

        for repair in &repairs {
            *self.attempts.entry(repair.restore.key()).or_default() += 1;
        }
        self.cancel_waits_since = Some(now);
        self.last_repair_at = Some(now);
        Ok(repairs)
    }

    /// The log also shows the repairs of an earlier daemon, but not those whose cancels the MDT has rejected.
    fn failed_repairs(&self, restore: &RequestKey, log: &LogState) -> u32 {
        // The first repair leaves one cancel, and each later one doubles their number.
        let logged = log.started_own_cancels.get(restore).and_then(|cancels| cancels.checked_ilog2());
        let counted = self.attempts.get(restore).copied().unwrap_or(0);
        counted.max(logged.map_or(0, |doublings| doublings + 1))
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

/// Returns the repairs for which the MDT is sure to take the restores and all their cancels in one pass.
fn repairs_for_one_pass(restores: Vec<ActionItem>, log: &LogState) -> Vec<Repair> {
    let mut free_slots = log.free_slots;
    let mut repairs = Vec::new();
    for restore in restores {
        let old_cancels = log.started_own_cancels.get(&restore.key()).copied().unwrap_or(0);
        let cancels = old_cancels.max(1);
        if let Some(rest) = free_slots.checked_sub(1 + u64::from(old_cancels) + u64::from(cancels)) {
            free_slots = rest;
            repairs.push(Repair { restore, cancels });
        }
    }
    repairs
}
