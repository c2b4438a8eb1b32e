//! Simulates copies in cold storage, and checks the daily limit of their recalls. All movers of such a run are
//! `coordinatool-mover`, and follow `crates/mover/src/worker`.
//!
//! This module has its own random number stream.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::recall::{self, DeferralCause, DeferredRestore};
use coordinatool_hsm_protocol::report::MoverReport;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::{GeneralCheck, Result};
use lustre_sim::mdt::Call;

use super::scenario::{SECOND, Scenario};
use super::tasks::Continuation;
use super::world::World;
use super::{Check, Exemption, native_report};

const DAY: i64 = 86_400 * SECOND as i64;
const MAX_COPY_BYTES: u64 = 3;
/// The administrator lifts the daily recall limit this long after the last fault, so that a run need not last
/// for days.
const LIMIT_LIFTED_AFTER: u64 = 60 * SECOND;

/// The cold storage of one run.
#[derive(Debug)]
pub(super) struct ColdStorage {
    rng: Rng,
    daily_limit_bytes: u64,
    /// When the daemon's clock passes 00:00 UTC, unless it is stepped.
    midnight: u64,
    /// When each recall ends, by the content of its copy.
    ready_at: BTreeMap<u64, u64>,
    recalled_bytes: u64,
}

/// Returns whether a seed has cold copies.
pub(super) fn has_cold_copies(seed: u64) -> bool {
    seed > 30 && seed % 20 == 8
}

pub(super) fn generate(seed: u64, scenario: &Scenario) -> Option<ColdStorage> {
    if !has_cold_copies(seed) {
        return None;
    }

    let mut rng = Rng::stream(seed, "cold copies");
    Some(ColdStorage {
        daily_limit_bytes: rng.between(MAX_COPY_BYTES, 2 * MAX_COPY_BYTES),
        midnight: rng.below(2 * scenario.fault_period),
        ready_at: BTreeMap::new(),
        recalled_bytes: 0,
        rng,
    })
}

impl World {
    /// Sets the daemon's clock so that a new day can begin during the run.
    pub(super) fn set_clock_before_midnight(&mut self) {
        if let Some(cold) = &self.cold_storage {
            self.wall_offset = DAY - self.clock().wall.0 % DAY - cold.midnight as i64;
        }
    }

    /// Defers a restore whose copy is cold. Starts the recall of the copy first, if the daemon has permitted
    /// the recall. Returns whether the restore was deferred.
    pub(super) fn defer_if_cold(&mut self, mover: usize, number: u64, item: &ActionItem) -> Result<bool> {
        let Some(mut restore) = self.cold_restore(mover, item) else { return Ok(false) };
        if restore.cause == DeferralCause::Cold && recall::has_permit(item, &restore.location) {
            self.start_recall(&restore)?;
            restore.cause = DeferralCause::RecallStarted;
        }

        let now = self.clock().mono;
        let state = &mut self.movers[mover];
        let client = state.client;
        let volatile = state.attempts.remove(&number).and_then(|attempt| attempt.volatile);
        if let Some(shim) = &mut state.shim {
            shim.defer(now, restore);
        }
        if let Some(fid) = volatile {
            self.call(client, Call::Close { fid }, Continuation::Ignore);
        }

        self.report.deferred += 1;
        self.note(format_args!("mover{mover}: defers {}", item.key()));
        self.send_deferrals(mover)?;
        Ok(true)
    }

    /// Returns `None` unless `item` is a restore whose copy the mover cannot read yet.
    fn cold_restore(&self, mover: usize, item: &ActionItem) -> Option<DeferredRestore> {
        let cold = self.cold_storage.as_ref()?;
        let content = *self.backend.get(&item.fid)?;
        let ready_at = cold.ready_at.get(&content);
        let is_recalled = ready_at.is_some_and(|&at| at <= self.now);
        if item.action != Action::Restore || !self.movers[mover].plan.is_native || is_recalled {
            return None;
        }

        Some(DeferredRestore {
            cookie: item.cookie,
            fid: item.fid,
            destination: "the bucket".to_owned(),
            daily_limit_bytes: if self.is_recall_limit_lifted() { u64::MAX } else { cold.daily_limit_bytes },
            location: content.to_string(),
            bytes: 1 + content % MAX_COPY_BYTES,
            cause: if ready_at.is_some() { DeferralCause::Recalling } else { DeferralCause::Cold },
        })
    }

    fn is_recall_limit_lifted(&self) -> bool {
        self.now >= self.scenario.fault_period + LIMIT_LIFTED_AFTER
    }

    /// Starts a recall. Checks that the bytes recalled so far do not exceed the daily limit, multiplied by
    /// the number of calendar days that the run has touched.
    fn start_recall(&mut self, restore: &DeferredRestore) -> Result {
        // The daemon can enforce the daily recall limit only if its store loses nothing and its clock does
        // not jump.
        let has_memory = self.boots == 1 || (self.scenario.store && !self.scenario.redis);
        let can_keep_limit = has_memory && self.report.clock_jumps == 0;
        let is_lifted = self.is_recall_limit_lifted();
        let (Some(cold), Some(&content)) = (&mut self.cold_storage, self.backend.get(&restore.fid)) else {
            return Ok(());
        };

        cold.ready_at.insert(content, self.now + cold.rng.below(60 * SECOND));
        cold.recalled_bytes += restore.bytes;
        self.report.recalls += 1;
        if is_lifted || Exemption::RecallAfterLostCount.count_if(!can_keep_limit) {
            return Ok(());
        }

        Check::RecallLimitIsKept.reached();
        let days = if self.now < cold.midnight { 1 } else { 2 };
        if cold.recalled_bytes > days * cold.daily_limit_bytes {
            return Err(Check::RecallLimitIsKept.violated(format!(
                "{} bytes were recalled in {days} days, but the daily limit is {}",
                cold.recalled_bytes, cold.daily_limit_bytes
            )));
        }
        Ok(())
    }

    /// Sends a report if the mover has deferred restores and a connection.
    pub(super) fn send_deferrals(&mut self, mover: usize) -> Result {
        let Some(shim) = &mut self.movers[mover].shim else { return Ok(()) };
        if !shim.has_deferrals_to_send() {
            return Ok(());
        }

        let report = MoverReport { cold_restores: shim.take_deferrals(), ..native_report() };
        match shim.report(&report) {
            Some(effect) => self.shim_effect(mover, effect),
            None => Err(GeneralCheck::NoUnexpectedError
                .violated(format!("mover{mover} has deferred restores, but cannot send a report"))),
        }
    }
}
