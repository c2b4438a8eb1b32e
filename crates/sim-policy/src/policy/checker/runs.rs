//! The rules for whole runs: dry runs, pauses, caps, clock jumps, back-pressure and watermarks.

use coordinatool_policy_api::rule::{RuleState, RunEnd};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::policy::{Action, Limits, Scope, Watermark};
use coordinatool_policy_core::ports::{Outcome, RequestKind, Result};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HS_RELEASED};

use super::Watch;
use crate::file_system::Inode;
use crate::file_system::mdt_of;
use crate::policy::scenario::{OST_BYTES, POOLS};
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

const CLOCK_HOLD_MS: u64 = 3_600_000;
/// After this time, a rule may give up on a request that the MDT has not delivered.
const DELIVERY_TIMEOUT_MS: u64 = 600_000;
/// Replaces `DELIVERY_TIMEOUT_MS` if the daemon has restarted during the rule's run.
const DELIVERY_TIMEOUT_AFTER_RESTART_MS: u64 = 30_000;
/// One run of a rule may act on only a limited fraction of all files. At a site with fewer than 1000 files,
/// the limit is this number of files instead.
const SHARE_FILES: usize = 100;

#[derive(Debug, Clone, Copy)]
pub struct ClockHold {
    until_ms: u64,
    /// How many manual runs of the rule had been requested before the clock jumped. If one more run is
    /// requested, the rule may act again.
    run_requests: u64,
}

/// Why a rule must not act in a step.
#[derive(Debug, Clone, Copy)]
pub enum Prohibition {
    Paused,
    DryRun,
    ClockJump,
    TooManyErrors,
}

impl Prohibition {
    fn check(self) -> Check {
        match self {
            Self::Paused => Check::PauseIsRespected,
            Self::DryRun => Check::DryRunIsRespected,
            Self::ClockJump => Check::ClockHoldIsRespected,
            Self::TooManyErrors => Check::ErrorLimitIsRespected,
        }
    }
}

#[derive(Debug, Default)]
pub struct RunWatch {
    started_ms: u64,
    /// The stored start of the run, and its value of the counter of requested runs.
    identity: Option<(Timestamp, u64)>,
    files: usize,
    bytes: u64,
    releases: u64,
    failed_releases: u64,
    cookies: Vec<u64>,
    /// The OSTs' usage at the start. `None` once the end of the run has been checked.
    pub(super) first_used_bytes: Option<[u64; 4]>,
}

/// Returns the usage in percent that is compared with the watermark for an OST. Returns zero if the watermark
/// does not cover that OST.
pub(super) fn usage_percent(watermark: &Watermark, used_bytes: [u64; 4], ost: usize) -> f64 {
    let is_watched = |ost: usize| watermark.pool.as_ref().is_none_or(|pool| pool == POOLS[ost]);
    if !is_watched(ost) {
        return 0.0;
    }
    let group = (0..POOLS.len()).filter(|other| is_watched(*other) && (!watermark.per_ost || *other == ost));
    let used: u64 = group.clone().map(|ost| used_bytes[ost].min(OST_BYTES)).sum();
    (used * 100) as f64 / (group.count() as u64 * OST_BYTES) as f64
}

/// Returns whether Lustre's flags show that the archive has the file's present data.
fn has_current_copy(inode: &Inode) -> bool {
    if inode.has(HS_LOST) {
        return false;
    }
    inode.has(HS_RELEASED) || (inode.has(HS_ARCHIVED) && !inode.has(HS_DIRTY))
}

impl Watch {
    pub fn observe_release(&mut self, fid: Fid, outcome: &Result<Outcome>) {
        self.run.failed_releases += u64::from(outcome.is_err());
        if let (Ok(Outcome::Done), Some(inspection)) = (outcome, self.step.inspected.get(&fid)) {
            self.run.releases += 1;
            self.measured_bytes = None;
            for mirror in &inspection.inode.mirrors {
                let used = &mut self.used_bytes[mirror.osts[0].0 as usize];
                *used = used.saturating_sub(inspection.inode.attributes.size);
            }
        }
    }
}

impl Site {
    /// Observes a page of index rows that a worker has read. The worker of a rule reads all rows at the start
    /// of each round of a run. The indexer reads all rows at the end of each scan.
    pub fn observe_page(&mut self, watch: &mut Watch, after: Fid, page: &[Row]) {
        if after.is_zero() {
            let first_used_bytes = watch.measured_bytes;
            watch.used_bytes = first_used_bytes.unwrap_or(watch.used_bytes);

            // All rounds of a run share its limits.
            let state = watch.intent.as_ref().map(|intent| self.stored_state(&intent.rule));
            let identity = state.and_then(|state| Some((state.current?.started, state.run_requests)));
            if identity.is_none() || identity != watch.run.identity {
                watch.run =
                    RunWatch { started_ms: self.now_ms, identity, first_used_bytes, ..RunWatch::default() };
            }
            watch.dropped_mirrors.clear();
        }
        if watch.intent.is_none() && !watch.is_catalog_writer && page.is_empty() {
            self.report.scans += 1;
            self.ledger.swept_at_call = self.report.calls;
        }
    }

    pub(super) fn stored_state(&self, rule: &str) -> RuleState {
        let text = self.database.documents.get(&RuleState::key(rule));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    pub fn observe_osts(&mut self, watch: &mut Watch) {
        watch.step.healthy_osts = self.unhealthy_osts.map(|is_unhealthy| !is_unhealthy);
        let reported = self.reported_used_bytes();
        watch.measured_bytes = Some(reported);
        // While a snapshot keeps the released data, the reported usage does not fall. Ignore that usage,
        // because a run must not release more than was necessary at the start of the run.
        if self.snapshot_bytes.is_none() {
            watch.used_bytes = reported;
        }

        if let Some(watermark) = &self.rules.watermark {
            for (ost, was_full) in self.ledger.were_full.iter_mut().enumerate() {
                *was_full |= usage_percent(watermark, reported, ost) >= watermark.high_percent;
            }
        }
    }

    /// Checks the stored report of a watermark run that has released files and has just ended.
    pub(super) fn check_end_of_watermark_run(&mut self, watch: &mut Watch) {
        let (Some(intent), Some(first)) = (&watch.intent, watch.run.first_used_bytes) else { return };
        let Action::Release { watermark: Some(watermark) } = &intent.action else { return };
        if watch.run.releases == 0 {
            return;
        }

        let state = self.stored_state(&intent.rule);
        if state.current.is_some() {
            return;
        }
        watch.run.first_used_bytes = None;

        let end = state.last.and_then(|report| report.end);
        self.report.unfreed_runs += u64::from(end == Some(RunEnd::SpaceNotFreed));
        if end != Some(RunEnd::BelowWatermark) {
            return;
        }

        let is_below = watch.measured_bytes.is_some_and(|last| {
            (0..POOLS.len()).all(|ost| {
                usage_percent(watermark, first, ost) < watermark.high_percent
                    || usage_percent(watermark, last, ost) <= watermark.low_percent
            })
        });
        self.require(
            Check::ReliefIsMeasured,
            is_below,
            format_args!("a run reports that it is below the watermark, but no measurement shows that"),
        );
    }

    pub fn observe_controls(&mut self, watch: &mut Watch) {
        let Some(intent) = &watch.intent else { return };
        let step = &mut watch.step;
        let approved = self.ledger.approved.as_ref();
        // `is_approved` is `None` for the rules that need no approval.
        let is_approved = match intent.action {
            Action::Release { .. } => {
                Some(approved.is_some_and(|rules| rules.release_age == intent.rules.release_age))
            }
            Action::Remove { .. } => Some(approved.is_some_and(|rules| rules.grace == intent.rules.grace)),
            Action::Mirror { drop_others: true, .. } => Some(approved.is_some()),
            _ => None,
        };
        let run_requests = self.controls.run_requests.get(&intent.rule).copied().unwrap_or(0);
        if step.has_clock_jumped && is_approved.is_some() {
            step.new_hold = Some(ClockHold { until_ms: step.started_ms + CLOCK_HOLD_MS, run_requests });
        }
        let hold = step.new_hold.or(self.ledger.clock_holds.get(&intent.rule).copied());
        let RunWatch { releases, failed_releases, .. } = watch.run;
        step.has_read_controls = true;
        step.prohibition = if self.controls.paused || self.controls.paused_rules.contains(&intent.rule) {
            Some(Prohibition::Paused)
        } else if is_approved == Some(false) {
            Some(Prohibition::DryRun)
        } else if hold.is_some_and(|hold| self.now_ms < hold.until_ms && hold.run_requests == run_requests) {
            self.report.clock_holds += 1;
            Some(Prohibition::ClockJump)
        } else if failed_releases >= intent.rules.limits.min_errors && failed_releases > releases {
            Some(Prohibition::TooManyErrors)
        } else {
            None
        };

        // Count the check here, because a correct rule takes no action in a step in which it is prohibited.
        if let Some(prohibition) = step.prohibition {
            prohibition.check().reached();
        }
    }

    pub fn check_permission(&mut self, watch: &Watch, fid: Fid) {
        let step = &watch.step;
        self.require(
            Check::ClaimIsConfirmed,
            step.has_claim,
            format_args!("an engine acts on {fid} without confirming its claim"),
        );
        self.require(
            Check::ControlsAreRead,
            step.has_read_controls,
            format_args!("a rule acts on {fid} without reading the controls"),
        );
        if let Some(prohibition) = step.prohibition {
            self.require(
                prohibition.check(),
                false,
                format_args!("a rule acts on {fid} despite {prohibition:?}"),
            );
        }
    }

    pub(super) fn check_caps(&mut self, run: &mut RunWatch, limits: &Limits, size: u64) {
        let is_full =
            |run: &RunWatch| run.files >= limits.max_files.min(SHARE_FILES) || run.bytes >= limits.max_bytes;
        self.require(
            Check::RunIsWithinCaps,
            !is_full(run),
            format_args!("a run exceeds its cap after {} files with {} bytes", run.files, run.bytes),
        );
        run.files += 1;
        run.bytes += size;
        self.report.full_runs += u64::from(is_full(run));
    }

    pub fn observe_submission(&self, watch: &mut Watch, fid: Fid, cookie: Option<u64>) {
        // Lustre returns no cookie for a submission. If an earlier request for the file completes during this
        // step, the rule cannot tell that completion from the completion of the new request.
        if self.ledger.completed_at_call.get(&fid).is_none_or(|call| *call < watch.step.first_call) {
            watch.run.cookies.extend(cookie);
        } else {
            Exemption::RequestWithAmbiguousEnd.count();
        }
    }

    /// A rule need not wait for the archive request of a file that is deleted or has a current copy.
    pub fn observe_look_up(&self, watch: &mut Watch, fid: Fid) {
        if self.namespace.inodes.get(&fid).is_some_and(|inode| !has_current_copy(inode)) {
            return;
        }

        let mut pending = self.daemon.pending.iter();
        if let Some(request) =
            pending.find(|request| request.fid == fid && request.kind == RequestKind::Archive)
        {
            watch.run.cookies.retain(|cookie| *cookie != request.cookie);
        }
    }

    pub(super) fn check_back_pressure(&mut self, watch: &mut Watch, fid: Fid, limits: &Limits) {
        let load = watch.step.load.clone().unwrap_or_default();
        self.require(
            Check::DaemonIsNotLocked,
            load.dispatching,
            format_args!("a request is submitted to a locked daemon"),
        );
        let own = self.daemon.pending.iter().filter(|request| watch.run.cookies.contains(&request.cookie));
        let timeout_ms = if self.daemon.started_ms >= watch.run.started_ms {
            DELIVERY_TIMEOUT_AFTER_RESTART_MS
        } else {
            DELIVERY_TIMEOUT_MS
        };
        let is_overdue = |submitted_ms| self.now_ms >= submitted_ms + timeout_ms;
        let unfinished = own
            .filter(|request| limits.parallel_scope == Scope::Total || mdt_of(request.fid) == mdt_of(fid))
            .filter(|request| !Exemption::RequestNeverDelivered.count_if(is_overdue(request.submitted_ms)))
            .count();
        self.require(
            Check::RequestsAreWithinLimit,
            unfinished < limits.parallel,
            format_args!("a request is submitted although {unfinished} are unfinished"),
        );

        let occupied = watch.step.occupied_slots.entry(mdt_of(fid)).or_default();
        *occupied += 1;
        if let Some(limit) = load.mdt_limit {
            self.require(
                Check::RestoresKeepTheirSlots,
                *occupied <= limit / 2,
                format_args!("a request takes a slot that is reserved for restores"),
            );
        }
    }
}
