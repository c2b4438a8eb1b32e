//! Pauses an archive if movers cannot write to it because the archive is full, read-only, not mounted or not
//! accessible.
//!
//! A copytool that cannot write fails every request, so a long queue would fail within seconds. A mover whose
//! errors point to the archive therefore gets only single trial ARCHIVEs for that archive. The wait between
//! the trials grows. Movers that can write continue, since the fault may be local to one mover, such as a
//! missing mount. If no mover can write, the whole archive is paused. The failed requests are resubmitted.
//! Restores and removes are not affected. A pause also ends if no request comes for its trial.
//!
//! Sources for the error codes: `lhsmtool_posix` fails an ARCHIVE with the errno of the first `open`, `write`
//! or `fsync` that fails (lhsmtool_posix.c `ct_archive`). phobos returns ENOSPC when no medium has free space
//! (lrs_sched.c `dev_select_media`), ENODEV or ENXIO when no drive works, and ENOTCONN when its daemon or
//! database is down (comm.c, dss.c).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_api::views::PausedArchive;
use coordinatool_hsm_protocol::action::{Kind, Target};
use coordinatool_hsm_protocol::errno::{EBUSY, ECANCELED, ENOENT, ENOSYS};
use serde::{Deserialize, Serialize};

use super::MoverTimer;
use super::{Movers, MoversView};
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::dispatch::capacity::AvailableMovers;
use crate::effect::Effects;
use crate::errno::{EACCES, EDQUOT, ENODEV, ENOSPC, ENOTCONN, ENXIO, EPERM, EROFS, ESTALE, SUCCESS};
use crate::ids::{Handle, MoverId};
use crate::operator::CommandError;
use crate::outcome::ArchiveAtFault;

/// Errors that always point to the archive.
const ARCHIVE_ERRNOS: [i32; 3] = [EROFS, ENOSPC, EDQUOT];
/// Errors that may be caused either by the archive or by a single file.
const AMBIGUOUS_ERRNOS: [i32; 7] = [EPERM, ENOENT, ENXIO, EACCES, ENODEV, ENOTCONN, ESTALE];
/// This many ambiguous errors without a success in between are attributed to the archive.
const AMBIGUOUS_ERROR_THRESHOLD: usize = 3;
/// The upper bound for a pause, unless `archive_pause_ms` is longer.
const MAX_PAUSE: Duration = Duration::from_secs(3600);
/// If several movers have failed, the mover whose last trial is oldest may start the next trial this much
/// earlier than the others.
const TRIAL_HEAD_START: Duration = Duration::from_secs(10);
/// After a restart, movers get this long to reconnect before a trial is allowed.
const RECONNECT_PERIOD: Duration = Duration::from_secs(60);
const RECORD: &str = "paused/";

/// Returns whether an error always points to the archive, even if its request was being cancelled.
pub(crate) fn is_archive_error(errno: i32) -> bool {
    ARCHIVE_ERRNOS.contains(&errno)
}

/// A mover that failed to write to the archive.
#[derive(Debug, Default)]
struct PausedMover {
    /// The sequence number of the last trial request that this mover has received.
    tried: u64,
    /// Whether this mover may take one trial request now.
    may_try: bool,
}

#[derive(Debug, Default)]
struct Pause {
    errno: i32,
    since: Wall,
    /// The sequence number of the latest failure that started or extended the pause. Requests dispatched
    /// after it are trials.
    failure_sequence: u64,
    failed_trials: u32,
    /// When the next trial is allowed. `None` means that every mover in `movers` may start a trial now.
    next_trial_at: Option<Mono>,
    /// When the pause ends, unless a trial starts before.
    expires_at: Option<Mono>,
    /// The trial request that is running, or `NONE`.
    trial: Handle,
    movers: BTreeMap<Box<str>, PausedMover>,
    /// Whether the archive is served by a connected mover that has not failed to write to it.
    has_healthy_mover: bool,
}

impl Pause {
    fn blocks(&self, mover: &str) -> bool {
        self.movers.get(mover).is_some_and(|failed| !failed.may_try)
    }

    fn is_closed(&self) -> bool {
        self.movers.values().all(|failed| !failed.may_try)
    }

    /// Blocks all movers that have failed to write to the archive, until the next trial. The wait starts at
    /// `first`, and doubles with each failed trial.
    fn block_until_next_trial(&mut self, now: Mono, first: Duration) {
        let time = first.saturating_mul(1 << self.failed_trials.min(20)).min(MAX_PAUSE.max(first));
        self.next_trial_at = Some(now + time);
        self.expires_at = None;
        self.movers.values_mut().for_each(|failed| failed.may_try = false);
    }

    fn to_record(&self, now: Now) -> Record {
        Record {
            version: 1,
            errno: self.errno,
            since: self.since.0,
            until: self.next_trial_at.map_or(now.wall, |at| now.wall_at(at)).0,
            failed_trials: self.failed_trials,
            movers: self.movers.keys().map(ToString::to_string).collect(),
        }
    }

    /// Allows a trial for all movers that have failed to write to the archive. The first to request work runs
    /// the trial.
    fn open(&mut self) {
        self.movers.values_mut().for_each(|failed| failed.may_try = true);
    }

    /// Allows a trial for the mover whose last trial is oldest, and for the other movers shortly afterwards.
    fn allow_trials_in_turn(&mut self, now: Mono, idle_limit: Duration) {
        let has_several_movers = self.movers.len() > 1;
        match self.movers.values_mut().min_by_key(|failed| failed.tried) {
            Some(first) if has_several_movers && !first.may_try => {
                first.may_try = true;
                self.next_trial_at = Some(now + TRIAL_HEAD_START);
            }
            _ => {
                self.open();
                self.next_trial_at = None;
                self.expires_at = Some(now + idle_limit);
            }
        }
    }
}

/// The stored form of a pause.
#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    errno: i32,
    since: i64,
    until: i64,
    #[serde(rename = "times")]
    failed_trials: u32,
    movers: Vec<String>,
}

/// All archives that at least one mover cannot write to.
#[derive(Debug, Default)]
pub(crate) struct Pauses {
    by_archive: BTreeMap<u32, Pause>,
    /// For each mover and archive id, the requests that failed with ambiguous errors since the last success.
    ambiguous_failures: BTreeMap<(Box<str>, u32), Vec<Target>>,
    /// The archive ids whose store records must be updated.
    changed: BTreeSet<u32>,
    /// Set when the pauses or the connected movers have changed, so that the pauses need a review.
    pub review: bool,
}

/// The effect of a request's result on the movers that are paused for its archive.
pub(crate) enum ArchiveHealth {
    /// No mover was paused or resumed, although an existing pause may have been extended. The field tells
    /// whether the archive has caused the request's error.
    NeitherPausedNorResumed(ArchiveAtFault),
    /// The mover was paused. The listed requests are now known to have failed because of the archive.
    Paused(Vec<Target>),
    /// The pause has ended, and the listed movers may write to the archive again.
    Resumed(Vec<MoverId>),
}

impl Movers {
    /// Pauses or resumes an archive for a mover, according to the result of a request. A paused mover gets
    /// only single trial ARCHIVEs for that archive.
    ///
    /// The request must still be on its mover, and `errno` is 0 for a success. Only ARCHIVEs count, and only
    /// if `archive_pause_ms` is not 0. A successful trial on one paused mover ends the pause for all movers.
    ///
    /// Returns whether movers were paused or resumed. If neither happened, the result tells whether the
    /// archive has caused the error. Such an error counts neither toward the mover's quarantine nor against
    /// `retry_limit`.
    pub(crate) fn update_archive_health(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        errno: i32,
    ) -> ArchiveHealth {
        // Return early in the normal case, a success while all archives work, because the rest allocates.
        let is_all_well = self.pauses.by_archive.is_empty() && self.pauses.ambiguous_failures.is_empty();
        let request = cx.table.at(handle);
        if request.kind != Kind::Archive
            || cx.config.archive_pause.is_zero()
            || (is_all_well && errno == SUCCESS)
        {
            return ArchiveHealth::NeitherPausedNorResumed(ArchiveAtFault::No);
        }

        let archive_id = cx.table.archive_id(handle);
        let mover: Box<str> = (*self.entries.at(request.mover).id).into();
        // This is `None` unless this mover is paused for the archive.
        let pause =
            self.pauses.by_archive.get_mut(&archive_id).filter(|pause| pause.movers.contains_key(&mover));
        let started_after_pause =
            pause.as_ref().is_some_and(|pause| request.state_sequence > pause.failure_sequence);

        // Only a request that started after the failure proves that the archive works again.
        if errno == SUCCESS {
            self.pauses.ambiguous_failures.remove(&(mover, archive_id));
            if started_after_pause {
                tracing::info!(archive_id, "archive is writable again; resuming ARCHIVE requests");
                return ArchiveHealth::Resumed(self.end_pause(archive_id));
            }
            return ArchiveHealth::NeitherPausedNorResumed(ArchiveAtFault::No);
        }

        // These errors say nothing about the archive. EBUSY means that the file changed while it was
        // archived.
        if [ECANCELED, EBUSY, ENOSYS].contains(&errno) {
            return ArchiveHealth::NeitherPausedNorResumed(ArchiveAtFault::No);
        }

        // The mover may not be paused yet. One error such as ENOSPC is enough to pause it. An error that a
        // single file can also cause, such as EACCES, must occur several times.
        let Some(pause) = pause else { return self.pause_if_archive_fails(cx, handle, mover, errno) };

        // The mover is already paused. The sequence number alone does not identify a trial request: if
        // another mover has failed after this trial started, the trial looks older than the pause. So also
        // compare the handle.
        let was_trial = started_after_pause || pause.trial == handle;
        if was_trial {
            pause.failed_trials = pause.failed_trials.saturating_add(1);
            pause.trial = Handle::NONE;
            pause.errno = errno;
        }
        // Restart the wait for the next trial after a failed trial. Also restart it after an error such as
        // ENOSPC, even from a request that was dispatched before the pause. Such an error shows that the
        // archive is still unwritable.
        if was_trial || is_archive_error(errno) {
            pause.block_until_next_trial(cx.now.mono, cx.config.archive_pause);
            self.pause_changed(archive_id);
        }

        // An ambiguous error such as EACCES can come from the archive or from a single file. This mover is
        // already paused, so the error is attributed to the archive.
        let points_to_archive = is_archive_error(errno) || AMBIGUOUS_ERRNOS.contains(&errno);
        ArchiveHealth::NeitherPausedNorResumed(if points_to_archive {
            ArchiveAtFault::Yes
        } else {
            ArchiveAtFault::No
        })
    }

    /// Handles the error of an ARCHIVE on a mover that is not paused.
    fn pause_if_archive_fails(
        &mut self,
        cx: &mut Context,
        handle: Handle,
        mover: Box<str>,
        errno: i32,
    ) -> ArchiveHealth {
        let archive_id = cx.table.archive_id(handle);
        if AMBIGUOUS_ERRNOS.contains(&errno) {
            let ambiguous_failures =
                self.pauses.ambiguous_failures.entry((mover.clone(), archive_id)).or_default();
            ambiguous_failures.push(cx.table.target(handle));
            if ambiguous_failures.len() < AMBIGUOUS_ERROR_THRESHOLD {
                return ArchiveHealth::NeitherPausedNorResumed(ArchiveAtFault::Perhaps);
            }
        } else if !is_archive_error(errno) {
            return ArchiveHealth::NeitherPausedNorResumed(ArchiveAtFault::No);
        }

        let failed = self.pauses.ambiguous_failures.remove(&(mover.clone(), archive_id)).unwrap_or_default();
        self.begin_pause(cx, archive_id, mover, errno);
        ArchiveHealth::Paused(failed)
    }

    fn begin_pause(&mut self, cx: &mut Context, archive_id: u32, mover: Box<str>, errno: i32) {
        tracing::error!(
            archive_id, mover = %mover, errno,
            "mover cannot write to the archive; pausing its ARCHIVE requests and retrying \
                 periodically with a single request"
        );

        let began = cx.table.sequence();
        let now = cx.now;
        let new = || Pause { since: now.wall, trial: Handle::NONE, ..Pause::default() };
        let pause = self.pauses.by_archive.entry(archive_id).or_insert_with(new);
        pause.errno = errno;
        pause.failure_sequence = began;
        pause.movers.insert(mover, PausedMover { tried: began, may_try: false });
        pause.block_until_next_trial(now.mono, cx.config.archive_pause);

        cx.counts.archive_pauses += 1;
        self.pause_changed(archive_id);
    }

    /// Ends a pause. Returns the connected movers that it affected.
    fn end_pause(&mut self, archive_id: u32) -> Vec<MoverId> {
        let Some(pause) = self.pauses.by_archive.remove(&archive_id) else { return Vec::new() };
        self.pause_changed(archive_id);
        self.connected_movers()
            .filter(|&mover| pause.movers.contains_key(&*self.entries.at(mover).id))
            .collect()
    }

    fn pause_changed(&mut self, archive_id: u32) {
        self.pauses.changed.insert(archive_id);
        self.pauses.review = true;
        let pauses = self.pauses.by_archive.values();
        let next = pauses.filter_map(|pause| pause.next_trial_at.or(pause.expires_at)).min();
        self.timers.arm(MoverTimer::Archives, next);
    }

    /// Recomputes whether healthy movers serve each paused archive, if a review is pending. Returns the
    /// connected movers that have failed to write to a paused archive.
    pub(in crate::dispatch) fn review_pauses(&mut self, available: &AvailableMovers) -> Option<Vec<MoverId>> {
        if !std::mem::take(&mut self.pauses.review) || self.pauses.by_archive.is_empty() {
            return None;
        }

        let mut pauses = std::mem::take(&mut self.pauses.by_archive);
        for (&archive_id, pause) in &mut pauses {
            pause.has_healthy_mover = self.connected_movers().any(|mover| {
                let entry = self.entries.at(mover);
                entry.is_mover
                    && !pause.movers.contains_key(&*entry.id)
                    && available.is_served_by(entry, archive_id)
                    && !self.is_out_of_service(mover)
            });
        }
        self.pauses.by_archive = pauses;

        let has_failed =
            |name: &str| self.pauses.by_archive.values().any(|pause| pause.movers.contains_key(name));
        Some(self.connected_movers().filter(|&mover| has_failed(&self.entries.at(mover).id)).collect())
    }

    /// Schedules a review of the pauses after a mover's availability has changed.
    pub(in crate::dispatch) fn review_pauses_later(&mut self) {
        self.pauses.review = true;
    }

    /// Returns whether a pause blocks requests of this kind and archive id for the mover.
    pub(crate) fn is_paused_for(&self, mover: MoverId, kind: Kind, archive_id: u32) -> bool {
        kind == Kind::Archive
            && self
                .pauses
                .by_archive
                .get(&archive_id)
                .is_some_and(|pause| pause.blocks(&self.entries.at(mover).id))
    }

    /// Returns the archive ids that are currently paused for the mover.
    pub(in crate::dispatch) fn paused_archives_for(&self, mover: MoverId) -> Vec<u32> {
        let name = &*self.entries.at(mover).id;
        self.pauses.by_archive.iter().filter(|(_, pause)| pause.blocks(name)).map(|(&id, _)| id).collect()
    }

    /// Returns whether a pause blocks requests of this kind and archive id for all movers.
    pub(in crate::dispatch) fn is_closed(&self, kind: Kind, archive_id: u32) -> bool {
        let closed = |pause: &Pause| !pause.has_healthy_mover && pause.is_closed();
        kind == Kind::Archive && self.pauses.by_archive.get(&archive_id).is_some_and(closed)
    }

    /// Returns whether batches for this archive should move to other movers, because this mover is paused and
    /// others can write.
    pub(in crate::dispatch) fn should_yield_batches(&self, mover: MoverId, archive_id: u32) -> bool {
        self.is_paused_for(mover, Kind::Archive, archive_id)
            && self.pauses.by_archive.get(&archive_id).is_some_and(|pause| pause.has_healthy_mover)
    }

    /// Makes a dispatched ARCHIVE the trial request if its mover has failed to write to the archive before.
    pub(crate) fn mark_if_trial(&mut self, cx: &Context, handle: Handle, mover: MoverId) {
        if self.pauses.by_archive.is_empty() || cx.table.at(handle).kind != Kind::Archive {
            return;
        }
        let archive_id = cx.table.archive_id(handle);
        let given = cx.table.at(handle).state_sequence;
        let now = cx.now.mono;
        let first = cx.config.archive_pause;
        let Some(pause) = self.pauses.by_archive.get_mut(&archive_id) else { return };
        let Some(failed) = pause.movers.get_mut(&*self.entries.at(mover).id) else { return };
        failed.tried = given;
        pause.trial = handle;
        // Start the wait for the next trial now, not when this trial ends. This trial may take long, and
        // should not delay the other trials.
        pause.block_until_next_trial(now, first);
        self.pause_changed(archive_id);
    }

    /// Allows another trial if `handle` was the trial request. Called when a request stops running, in case
    /// its mover has reported no result.
    pub(super) fn abort_trial(&mut self, handle: Handle) {
        let tried = self.pauses.by_archive.iter_mut().find(|(_, pause)| pause.trial == handle);
        if let Some((&archive_id, pause)) = tried {
            pause.trial = Handle::NONE;
            pause.open();
            self.pause_changed(archive_id);
        }
    }

    /// Allows an immediate trial for a mover that has reconnected, because its problem may have been fixed.
    pub(super) fn allow_trial_after_reconnect(&mut self, mover: MoverId) {
        let name = &*self.entries.at(mover).id;
        for pause in self.pauses.by_archive.values_mut() {
            if let Some(failed) = pause.movers.get_mut(name) {
                failed.may_try = true;
            }
        }
        self.pauses.review = true;
    }

    /// Discards the ambiguous errors of a mover that is being removed.
    pub(super) fn forget_suspect(&mut self, name: &str) {
        self.pauses.ambiguous_failures.retain(|(mover, _), _| **mover != *name);
    }

    /// Allows a trial ARCHIVE for each paused archive whose waiting time is over. If all paused movers of
    /// such an archive have disconnected, or if no request comes for the trial, the pause ends without one.
    pub(super) fn allow_due_trials(&mut self, cx: &Context) {
        let now = cx.now.mono;
        // A request that has failed because of the archive returns after `retry_backoff_ms`.
        let idle_limit = cx.config.archive_pause.max(cx.config.retry_backoff).saturating_mul(2);
        self.end_idle_pauses(now, idle_limit);

        let connected: BTreeSet<&str> =
            self.connected.values().map(|&mover| &*self.entries.at(mover).id).collect();
        let mut expired = Vec::new();
        for (&archive_id, pause) in &mut self.pauses.by_archive {
            if pause.next_trial_at.is_some_and(|at| at <= now) {
                // Forget the paused movers that have disconnected. The remaining mover with the oldest last
                // trial gets a head start for the next trial.
                pause.movers.retain(|name, _| connected.contains(&**name));
                pause.allow_trials_in_turn(now, idle_limit);
                expired.push((archive_id, pause.movers.is_empty()));
            }
        }

        for (archive_id, has_no_paused_mover) in expired {
            if has_no_paused_mover {
                tracing::info!(
                    archive_id,
                    "resuming the archive: all movers that could not write to it have disconnected"
                );
                self.end_pause(archive_id);
            } else {
                self.pause_changed(archive_id);
            }
        }
    }

    /// Without this, the alert would stay and the policy engine would release nothing until some file needs a
    /// copy. If the archive is still full then, the first error pauses it again.
    fn end_idle_pauses(&mut self, now: Mono, idle_limit: Duration) {
        let mut expired = Vec::new();
        for (&archive_id, pause) in &mut self.pauses.by_archive {
            if pause.expires_at.is_some_and(|at| at <= now) {
                pause.expires_at = Some(now + idle_limit);
                expired.push((archive_id, pause.trial != Handle::NONE));
            }
        }

        for (archive_id, has_running_trial) in expired {
            if has_running_trial {
                self.pause_changed(archive_id);
            } else {
                tracing::info!(archive_id, "resuming the archive: no request has come for a trial");
                self.end_pause(archive_id);
            }
        }
    }

    /// Stores the pauses that changed in this step.
    pub(super) fn record_pauses(&mut self, cx: &Context, effects: &mut Effects) {
        // This runs for every event, and iterating over even an empty set costs a measurable time.
        if self.pauses.changed.is_empty() {
            return;
        }
        for archive_id in std::mem::take(&mut self.pauses.changed) {
            // Serializing this plain struct cannot fail.
            let value = self.pauses.by_archive.get(&archive_id);
            let value =
                value.map(|pause| serde_json::to_string(&pause.to_record(cx.now)).unwrap_or_default());
            effects.record(format!("{RECORD}{archive_id}"), value);
        }
    }

    /// Loads a store record about a paused archive. Returns `false` for any other record.
    ///
    /// Returns `true` even if the record's value is invalid or pauses are turned off. No pause is loaded
    /// then.
    pub(super) fn recovered_pause(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        let Some(archive_id) = name.strip_prefix(RECORD).and_then(|id| id.parse().ok()) else {
            return false;
        };
        let record = match serde_json::from_str::<Record>(value) {
            Ok(record) if record.version == 1 => record,
            _ => {
                tracing::error!(
                    name,
                    value,
                    "cannot parse the store record of a paused archive id; ignoring it"
                );
                return true;
            }
        };

        // Pauses have been turned off. Mark the archive as changed, so that its store record is deleted at
        // the end of the step.
        if cx.config.archive_pause.is_zero() {
            self.pauses.changed.insert(archive_id);
            return true;
        }

        tracing::warn!(
            archive_id,
            errno = record.errno,
            "the archive was paused before the daemon restarted, and is still paused"
        );

        // Give the movers time to reconnect, and limit the remaining time in case the clock was wrong.
        let left = u64::try_from(record.until.saturating_sub(cx.now.wall.0)).unwrap_or(0);
        let longest = MAX_PAUSE.max(cx.config.archive_pause).max(RECONNECT_PERIOD);
        let left = Duration::from_nanos(left).clamp(RECONNECT_PERIOD, longest);

        let pause = Pause {
            errno: record.errno,
            since: Wall(record.since),
            // The stored failure happened before this daemon started. Every request is therefore dispatched
            // after the failure, and counts as a trial.
            failure_sequence: 0,
            failed_trials: record.failed_trials,
            next_trial_at: Some(cx.now.mono + left),
            expires_at: None,
            trial: Handle::NONE,
            movers: record.movers.into_iter().map(|mover| (mover.into(), PausedMover::default())).collect(),
            // This is recomputed when movers connect.
            has_healthy_mover: false,
        };
        self.pauses.by_archive.insert(archive_id, pause);
        self.pause_changed(archive_id);
        true
    }
}

impl MoversView<'_> {
    pub(crate) fn paused_archives(&self, cx: &Context) -> Vec<PausedArchive> {
        let paused = self.movers.pauses.by_archive.iter().map(|(&archive_id, pause)| PausedArchive {
            archive_id,
            errno: pause.errno,
            since: pause.since,
            until: if pause.is_closed() { pause.next_trial_at.map(|at| cx.now.wall_at(at)) } else { None },
            movers: pause.movers.keys().map(ToString::to_string).collect(),
            whole: !pause.has_healthy_mover,
        });
        paused.collect()
    }
}

impl Dispatch {
    /// Ends the pause of an archive at an operator's request.
    pub(crate) fn resume_archive(&mut self, cx: &mut Context, archive_id: u32) -> Result<(), CommandError> {
        if !self.movers.pauses.by_archive.contains_key(&archive_id) {
            return Err(CommandError::NotPaused(archive_id));
        }
        let movers = self.movers.end_pause(archive_id);
        self.capacities_changed(cx, movers);
        Ok(())
    }
}
