//! Simulates and checks long-term behavior: MDT timeouts, requests that stay queued for longer than the
//! timeout, and reconciliation.
//!
//! This module has its own random number streams.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_hsm_core::adoption::{AdoptableRequests, AdoptionRule, SeenRecords};
use coordinatool_hsm_protocol::action::{self, ActionItem, RequestKey};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{Action, Errno, File, LedgerEntry, RecordStatus};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY};

use super::checker::describe_entry;
use super::operator::ClientCommand;
use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::{DAEMON_UUID, World};
use super::{Check, Exemption};
use crate::listing::reconcile_steps;

/// The generated timeout and reconciliation options of a run.
#[derive(Debug, Clone, Default)]
pub struct WatchPlan {
    /// After the last fault, dispatch stays locked for longer than the MDTs' request timeout.
    pub long_lock: bool,
    /// The operator recovers lost requests by reconciliation instead of queuing `active_requests`.
    pub reconcile: bool,
    /// Whether the operator leaves the recovery of lost requests to the daemon. The operator then recovers a
    /// request only if the daemon died before it could read or store the request.
    pub unaided: bool,
}

/// Generates the timeout and reconciliation options of a scenario.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "watch");
    // The timeout must exceed the time to detect a half-open connection, because the requests of such a mover
    // get no keepalives.
    scenario.config.request_timeout = Duration::from_secs(*rng.pick(&[600, 3600, 3600]).unwrap_or(&3600));
    // Lock dispatch for a long time only if the leases are not very short. Otherwise, simulating all the
    // lease renewals would take a minute.
    scenario.watch.long_lock = rng.one_in(4) && scenario.config.client_grace >= Duration::from_secs(5);
    if scenario.watch.long_lock {
        scenario.config.request_timeout = Duration::from_secs(600);
    }
    scenario.watch.reconcile = rng.one_in(2);
    scenario.watch.unaided = rng.one_in(2);
}

fn has_current_copy(file: &File) -> bool {
    file.released() || (file.has(HS_ARCHIVED) && !file.has(HS_DIRTY))
}

impl World {
    /// Returns the delay from the last fault until the operator unlocks dispatch, in nanoseconds.
    pub(super) fn unlock_after(&self) -> u64 {
        let timeout = u64::from(self.request_timeout());
        let long = if self.scenario.watch.long_lock { 2 * timeout } else { 0 };
        (40 + long) * SECOND
    }

    /// Returns whether the daemon must have received and kept every request so far without help from an
    /// operator.
    pub(super) fn unaided(&self) -> bool {
        let plan = &self.scenario;
        plan.watch.unaided
            && plan.store
            && !plan.redis
            && self.report.frames_lost == 0
            && self.report.lost_unseen == 0
    }

    /// Returns the task that recovers requests that the daemon has lost.
    pub(super) fn catch_up(&self) -> Task {
        if self.scenario.watch.reconcile { Task::Compare } else { Task::Operator(ClientCommand::Requeue) }
    }

    /// Returns the MDTs' `active_request_timeout`, in seconds.
    pub(super) fn request_timeout(&self) -> u32 {
        self.scenario.config.request_timeout.as_secs() as u32
    }

    /// Reconciles the daemon's queue with a listing from the MDTs.
    pub(super) fn compare(&mut self) -> Result {
        let clock = self.clock();
        let parameter = if self.watch_rng.one_in(2) { "actions" } else { "active_requests" };
        let text = self.fs.get_param(&format!("mdt.*.hsm.{parameter}")).map_err(|e| e.to_string())?;
        let Some(daemon) = &mut self.daemon else {
            self.after(SECOND, Task::Compare);
            return Ok(());
        };

        // There is no other copytool, and every run of the daemon uses the same mount.
        let mut rule = AdoptionRule {
            scope: AdoptableRequests::Own,
            own_uuid: Some(DAEMON_UUID.into()),
            archive_ids: Vec::new(),
            predecessors: BTreeMap::new(),
            departed: BTreeSet::new(),
            is_claim_period_over: true,
            has_active_requests: false,
            seen: SeenRecords::default(),
        };
        let (steps, _) = reconcile_steps("testfs0", parameter, &text, &mut rule);
        daemon.reconcile(clock, steps)?;
        self.report.compared += 1;
        self.note(format_args!("operator: reconciles with {parameter}"));
        Ok(())
    }

    /// Records that the daemon need not resubmit a request if its MDT forgets it.
    pub(super) fn excuse_request(&mut self, key: RequestKey, reason: Exemption) {
        self.excused_requests.entry(key).or_insert(reason);
    }

    /// Handles a request that the daemon completes itself. The request need not be resubmitted if it was
    /// cancelled, if it would remove the copy of a released file, or if it would archive a file that is
    /// already archived.
    pub(super) fn excuse_if_unwanted(&mut self, item: &ActionItem) {
        let is_unwanted = match item.action {
            action::Action::Remove => self.released_at.contains_key(&item.fid),
            action::Action::Archive => self.found_archived.contains(&item.key()),
            action::Action::Restore | action::Action::Cancel => false,
        };
        if is_unwanted {
            self.excuse_request(item.key(), Exemption::FileStateChanged);
        }
        self.excuse_if_cancelled(item.key());
    }

    /// Records whether the file of a request is archived at the moment when the MDT answers the daemon's
    /// query.
    pub(super) fn record_state_query(&mut self, key: RequestKey) {
        if self.fs.file(key.fid).is_some_and(has_current_copy) {
            self.found_archived.insert(key);
        }
    }

    /// Checks that a request that its MDT lost was submitted again, unless that was unnecessary or
    /// impossible. Returns whether it was submitted again.
    pub(super) fn check_resubmitted(&self, entry: &LedgerEntry) -> Result<bool> {
        let later = |other: &LedgerEntry| other.created.mono > entry.created.mono;
        let same = |other: &LedgerEntry| {
            other.fid == entry.fid && other.mdt == entry.mdt && other.action == entry.action
        };
        let again = self.fs.ledger().any(|other| same(other) && later(other));
        if entry.action == Action::Cancel {
            return Ok(again);
        }
        if again {
            Check::ForgottenRequestIsResubmitted.reached();
            return Ok(true);
        }

        let cancelled = self.is_cancelled(entry);
        let Some(file) = self.fs.file(entry.fid) else { return Ok(false) };
        // The lost request is satisfied if another request of the same kind succeeded after the lost request
        // was created. This holds even if a later action undid the result.
        let by_another = self.fs.ledger().any(|other| {
            same(other)
                && other.status == RecordStatus::Succeed
                && other.end.as_ref().is_some_and(|end| end.at.mono >= entry.created.mono)
        });
        let done = match entry.action {
            Action::Archive => by_another || has_current_copy(file),
            Action::Restore => !file.released(),
            // If the file was released in the meantime, the archive holds its only copy, which must not be
            // removed.
            _ => {
                let since = self.released_at.get(&entry.fid).copied();
                by_another
                    || file.released()
                    || !file.has(HS_ARCHIVED)
                    || since.is_some_and(|since| since >= entry.created.mono)
            }
        };
        if done {
            return Ok(false);
        }

        let key = RequestKey { cookie: entry.cookie, fid: entry.fid };
        if let Some(reason) = self.excused_requests.get(&key) {
            reason.count();
            return Ok(false);
        }

        // If the daemon knows a request only from an operator's listing, it queries the MDT before it
        // resubmits the request. The MDT returns just one action per file. If the file has another action
        // too, the reply may show that action instead of the request.
        let hidden = self.operator.listed.contains(&key)
            && self.fs.ledger().any(|other| {
                other.fid == entry.fid && other.mdt == entry.mdt && other.action != entry.action
            });
        // After a completion with ENOENT or EIO, the daemon investigates a file at most once a day. Otherwise
        // a copytool that always returns the error would cause endless resubmissions. This limit matters only
        // for movers with the C library, because they cannot report that the error came from the MDT.
        let twice = self.unreported_refusals.contains(&key)
            && self.fs.ledger().any(|other| {
                let errno = other.end.as_ref().and_then(|end| end.errno);
                let was_investigated = matches!(errno, Some(Errno::NOENT | Errno::IO));
                same(other)
                    && other.cookie != entry.cookie
                    && (was_investigated || self.forgotten.contains(&(other.mdt, other.cookie)))
            });
        // The user removed the archive copy later. A resubmitted ARCHIVE would create the copy again.
        let removed = self.fs.ledger().any(|other| {
            other.fid == entry.fid
                && other.mdt == entry.mdt
                && other.action == Action::Remove
                // Requests that waited for the MDT to restart are logged with the same timestamp.
                && other.created.mono >= entry.created.mono
                && other.status == RecordStatus::Succeed
        });
        let unwanted = (entry.action == Action::Archive && removed) || self.is_superseded(entry);
        if Exemption::Cancelled.count_if(cancelled)
            || Exemption::LostWithoutStore.count_if(!self.scenario.store && self.boots > 1)
            || Exemption::Superseded.count_if(unwanted)
            || Exemption::HiddenByOtherAction.count_if(hidden)
            || Exemption::RefusalUnreportedTwice.count_if(twice)
        {
            return Ok(false);
        }
        Err(Check::ForgottenRequestIsResubmitted
            .violated(format!("{} was lost by the MDT and never resubmitted", describe_entry(entry))))
    }

    /// Checks the keepalive interval of a request in a run without faults.
    pub(super) fn check_keepalive_interval(&self, entry: &LedgerEntry) -> Result {
        let has_faults = self.scenario.fault_every != 0;
        let is_cancelled = entry.status == RecordStatus::Canceled;
        if !has_faults && !is_cancelled {
            Check::KeepalivesAreSent.reached();
        }

        let half = u64::from(self.request_timeout()) * SECOND / 2;
        if entry.longest_silence > half
            && !Exemption::SilenceOfCancelledRequest.count_if(is_cancelled)
            && !Exemption::SilenceUnderFaults.count_if(has_faults)
        {
            let seconds = entry.longest_silence / SECOND;
            return Err(Check::KeepalivesAreSent.violated(format!(
                "{}: the MDT received no keepalive or progress for {seconds} s",
                describe_entry(entry)
            )));
        }
        Ok(())
    }
}
