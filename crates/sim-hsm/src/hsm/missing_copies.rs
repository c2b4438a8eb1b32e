//! Simulates a mover that sees archive copies as missing or truncated, and checks that this is not reported
//! as data loss.
//!
//! This module has its own random number stream.

use coordinatool_hsm_core::config::HostRule;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::shim::{Event, MoverCompletion};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use libc::{EBADMSG, ENOENT};
use lustre_sim::mdt::{Call, mdt_index_of};
use lustreapi_sys::Fid;

use super::scenario::SECOND;
use super::tasks::Continuation;
use super::world::World;
use super::{Check, Exemption};

/// One mover whose view of the archive is wrong until the faults end.
#[derive(Debug, Clone, Copy)]
pub(super) struct BadView {
    mover: usize,
    /// The start time of the fault, in nanoseconds.
    from: u64,
    /// The copies are truncated instead of missing.
    truncated: bool,
}

/// Randomly selects a mover with a wrong view of the archive, or none.
pub(super) fn generate(seed: u64, movers: usize) -> Option<BadView> {
    let mut rng = Rng::stream(seed, "missing copies");
    let mover = rng.below(movers as u64) as usize;
    let view = BadView { mover, from: rng.below(30 * SECOND), truncated: rng.one_in(3) };
    rng.one_in(3).then_some(view)
}

impl World {
    /// Returns the errno with which a mover fails to read the copy for `item`, or 0.
    pub(super) fn read_errno(&mut self, mover: usize, item: &ActionItem) -> i32 {
        let applies = |view: &BadView| view.mover == mover && view.from <= self.now && !self.faults_over;
        let Some(view) = self.bad_view.filter(applies) else { return 0 };
        match item.action {
            Action::Restore | Action::Remove if !view.truncated => {
                self.report.copies_not_found += 1;
                ENOENT
            }
            // Only our library compares sizes.
            Action::Restore if !self.movers[mover].plan.c_library => {
                self.report.copies_truncated += 1;
                EBADMSG
            }
            _ => 0,
        }
    }

    /// Returns whether the mover library withholds an error from the MDT, so that the daemon can try another
    /// mover.
    pub(super) fn withholds_error(&self, mover: usize, item: &ActionItem, error: i32) -> bool {
        let mdt = mdt_index_of(item.fid).and_then(|index| self.fs.mdts().get(index as usize));
        let is_active =
            mdt.is_some_and(|mdt| mdt.running().any(|running| running.record.cookie == item.cookie));
        item.action == Action::Restore
            && [ENOENT, EBADMSG].contains(&error)
            && !self.movers[mover].plan.c_library
            && self.fs.file(item.fid).is_some()
            && is_active
    }

    /// Reports a failed attempt to the daemon but not to the MDT.
    pub(super) fn withhold_error(&mut self, mover: usize, number: u64) -> Result {
        let state = &mut self.movers[mover];
        let client = state.client;
        let Some(attempt) = state.attempts.remove(&number) else { return Ok(()) };
        if let Some(volatile) = attempt.volatile {
            self.call(client, Call::Close { fid: volatile }, Continuation::Ignore);
        }
        let key = attempt.item.key();
        let dfid = attempt.item.dfid;
        let status = attempt.error;
        self.report.errors_withheld += 1;
        self.missed_copies.insert(key.fid);
        self.note(format_args!("mover{mover}: withholds error {status} of {key}"));
        self.shim(
            mover,
            Event::Withheld(MoverCompletion { key, dfid, status, unheard: false, cancel: false }),
        )
    }

    /// Checks that a copy that the first mover can restore is never reported as lost. This applies only to
    /// runs without other faults.
    ///
    /// It is called when the daemon is about to report a loss, and when a file is restored after a mover has
    /// missed its copy.
    pub(super) fn check_no_false_loss(&self, fid: Fid) -> Result {
        let scenario = &self.scenario;
        let first = &self.movers[0].plan;
        let is_quiet = scenario.fault_every == 0 && scenario.orders.mean_interval == 0;
        let is_strict =
            scenario.config.locating.as_ref().is_some_and(|locating| locating.host == HostRule::Strict);
        let first_finds_it = self.backend.contains_key(&fid)
            && !first.uses_wrong_mdt
            && self.bad_view.is_none_or(|view| view.mover != 0);
        if !first_finds_it || Exemption::FalseLossUnderFaults.count_if(!is_quiet || is_strict) {
            return Ok(());
        }
        let Some(daemon) = &self.daemon else { return Ok(()) };

        Check::NoFalseLoss.reached();
        if daemon.core.dead_letters().iter().any(|failed| failed.key.fid == fid && failed.missing.is_some()) {
            return Err(Check::NoFalseLoss
                .violated(format!("{fid} is reported as lost, although mover0 can restore it")));
        }
        Ok(())
    }
}
