//! Simulates the ARCHIVEs and REMOVEs of `coordinatool-mover` and of copytools with our library, from their last
//! check of the lease to their completion.
//!
//! Nothing can stop a write to the archive after that check, however long the mover pauses. The steps follow
//! `preload/src/{lib,completion,guards}.rs` and `crates/mover/src/worker`.
//!
//! This module has its own random number stream.

use std::io;

use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::report::MoverReport;
use coordinatool_mover_link::completion::{LEASE_WAIT_TIMEOUT, SUCCESS_LEASE_WAIT_TIMEOUT};
use coordinatool_mover_link::guards::{self, ArchiveSource, GuardError, LastWrite, MIN_COOKIE_REUSE_TIME};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{Call, ClientId};
use lustreapi_sys::Fid;

use super::Check;
use super::cold_copies::has_cold_copies;
use super::mover::{Attempt, Stage};
use super::scenario::{OnCancel, SECOND, Scenario};
use super::tasks::{Continuation, Task};
use super::world::World;
use crate::model_file::ModelFile;

/// How often a thread that waits for its MDT or its lease looks again, in nanoseconds.
const POLL_INTERVAL: u64 = SECOND / 2;

/// Gives some sites `coordinatool-mover` on all hosts. It does not share an archive with other copytools.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    if !Rng::stream(seed, "native movers").one_in(4) && !has_cold_copies(seed) {
        return;
    }
    for mover in &mut scenario.movers {
        mover.is_native = true;
        mover.c_library = false;
        mover.forks = false;
        mover.silent_on_missing = false;
        mover.uses_wrong_mdt = false;
        mover.cancels = OnCancel::Ignore;
    }
}

/// Returns a report of `coordinatool-mover`, without statistics.
pub(crate) fn native_report() -> MoverReport {
    MoverReport { keeps_removed_copies: true, ..MoverReport::default() }
}

/// The file of an ARCHIVE that is about to end.
struct Source {
    data_version: u64,
    is_current: bool,
    /// The model has no mtimes, so it assumes that every write changes them.
    was_written: bool,
}

impl ArchiveSource for Source {
    fn data_version(&self) -> u64 {
        self.data_version
    }

    fn has_same_data_version(&self) -> bool {
        self.is_current
    }

    fn was_written(&self) -> io::Result<bool> {
        Ok(self.was_written)
    }
}

impl World {
    pub(super) fn model_file(&mut self, client: ClientId, fid: Fid) -> ModelFile<'_> {
        let now = self.time();
        ModelFile::new(&mut self.fs, &mut self.fs_effects, now, client, fid)
    }

    /// Sends the report that `coordinatool-mover` sends first on each connection.
    pub(super) fn send_first_report(&mut self, mover: usize) -> Result {
        let state = &mut self.movers[mover];
        let Some(shim) = &state.shim else { return Ok(()) };
        if !state.plan.is_native || state.reported_conn == shim.conn() {
            return Ok(());
        }
        let Some(effect) = shim.report(&native_report()) else { return Ok(()) };
        state.reported_conn = shim.conn();
        self.shim_effect(mover, effect)
    }

    pub(super) fn step_later(&mut self, mover: usize, attempt: u64) {
        let incarnation = self.movers[mover].incarnation;
        self.after(POLL_INTERVAL, Task::Step { mover, incarnation, attempt });
    }

    /// Keeps the file of a REMOVE from being released. Returns an errno, or 0 if the REMOVE may begin.
    pub(super) fn guard_remove(&mut self, mover: usize, number: u64, fid: Fid) -> i32 {
        let state = &self.movers[mover];
        let is_native = state.plan.is_native;
        let file = self.model_file(state.client, fid);
        let errno = file.prevent_release();
        let has_file_lease = errno == 0 && !is_native && file.call(Call::OpenWithLease { fid }).is_ok();

        self.report.removes_refused_by_mover += u64::from(errno != 0);
        self.movers[mover].attempts.entry(number).and_modify(|attempt| {
            attempt.error = errno;
            attempt.has_file_lease = has_file_lease;
            attempt.stage = Stage::Writing { content: None };
        });
        errno
    }

    /// Fails a RESTORE whose file has been restored, unless the mover has the C library. Returns the errno of that
    /// failure, or 0.
    pub(super) fn guard_restore(&mut self, mover: usize, number: u64) -> i32 {
        let state = &self.movers[mover];
        let Some(attempt) = state.attempts.get(&number) else { return 0 };
        let (client, fid, at_begin) = (state.client, attempt.item.fid, attempt.release);
        let archive_id = attempt.item.archive_id;
        let is_running_restore = attempt.item.action == Action::Restore && attempt.error == 0;

        // An MDT that is down has forgotten the request, and rejects the completion.
        if !is_running_restore || state.plan.c_library || !self.is_up(fid) {
            return 0;
        }
        let is_native = state.plan.is_native;
        let file = self.model_file(client, fid);
        let result = match at_begin {
            Some(release) if is_native => guards::confirm_release(&file, release).map(|_| at_begin),
            Some(release) => guards::confirm_trusted_release(&file, release).map(|()| at_begin),
            None => guards::current_release(&file, archive_id).map(Some),
        };

        let errno = result.as_ref().map_or_else(|error| error.errno(), |_| 0);
        self.movers[mover].attempts.entry(number).and_modify(|attempt| {
            attempt.error = errno;
            attempt.release = result.unwrap_or(at_begin);
        });
        errno
    }

    /// Closes the files that an attempt has open.
    pub(super) fn close_files(&mut self, client: ClientId, attempt: &Attempt) {
        if let Some(fid) = attempt.volatile {
            self.call(client, Call::Close { fid }, Continuation::Ignore);
        }
        if attempt.has_file_lease {
            self.call(client, Call::Close { fid: attempt.item.fid }, Continuation::Ignore);
        }
    }

    /// Executes a step of an attempt that has passed its last check of the lease.
    pub(super) fn write_step(&mut self, mover: usize, number: u64, attempt: &Attempt) -> Result {
        let is_in_time = self.movers[mover].may_continue(self.clock().mono, attempt);
        if is_in_time {
            self.check_exclusive_progress(mover, attempt)?;
        }
        if attempt.steps > 1 {
            self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.steps -= 1);
            self.plan_step(mover, number);
            return Ok(());
        }

        self.report.late_writes += u64::from(!is_in_time);
        self.move_data(mover, number, attempt)?;
        let Stage::Writing { content } = attempt.stage else { unreachable!("only a write has this step") };
        self.guard_replaced_copy(mover, number, content)?;
        let since = self.now;
        self.movers[mover]
            .attempts
            .entry(number)
            .and_modify(|attempt| attempt.stage = Stage::Ending { since, content });
        self.end_write(mover, number, since, content)
    }

    /// Completes an attempt whose write has ended at the time `since`, as `llapi_hsm_action_end` of our library
    /// does.
    pub(super) fn end_write(
        &mut self,
        mover: usize,
        number: u64,
        since: u64,
        content: Option<u64>,
    ) -> Result {
        let state = &self.movers[mover];
        let Some(attempt) = state.attempts.get(&number).cloned() else { return Ok(()) };
        let (client, is_native) = (state.client, state.plan.is_native);
        let has_lease = state.lease_holds(self.clock().mono);
        let has_succeeded = attempt.error == 0;

        let lease_wait = if has_succeeded { SUCCESS_LEASE_WAIT_TIMEOUT } else { LEASE_WAIT_TIMEOUT };
        let awaits_lease = !attempt.dead && !has_lease && self.now < since + lease_wait.as_nanos() as u64;
        if awaits_lease || !self.is_up(attempt.item.fid) {
            self.step_later(mover, number);
            return Ok(());
        }
        self.record_if_assignment_is_lost(&attempt);
        if has_succeeded && self.now - since >= MIN_COOKIE_REUSE_TIME.as_nanos() as u64 {
            self.guard_replaced_copy(mover, number, content)?;
        }

        // Without a lease, a success is still reported, but a failure is not.
        if attempt.dead || (!has_lease && !has_succeeded) {
            // Only the library's own check gives these errors.
            let has_written = has_succeeded || [libc::EUCLEAN, libc::EALREADY].contains(&attempt.error);
            if has_written && !is_native {
                self.distrust_copy(client, &attempt);
            }
            return self.abandon(mover, number);
        }

        let errno = if has_succeeded { self.confirm_request(client, &attempt) } else { 0 };
        if errno == 0 {
            if has_succeeded && is_native {
                self.guard_archive(mover, number, &attempt);
            }
            return self.end(mover, number);
        }
        if !is_native {
            self.distrust_copy(client, &attempt);
        }
        self.ended(mover, number, errno)
    }

    fn may_have_lost_cookie(&self, attempt: &Attempt) -> bool {
        self.now - attempt.received_at >= MIN_COOKIE_REUSE_TIME.as_nanos() as u64
    }

    /// Makes the check of our library on an ARCHIVE that has tried to write `content`, which can fail the attempt.
    fn guard_replaced_copy(&mut self, mover: usize, number: u64, content: Option<u64>) -> Result {
        let state = &self.movers[mover];
        let Some(attempt) = state.attempts.get(&number) else { return Ok(()) };
        let (fid, archive_id, copied) = (attempt.item.fid, attempt.item.archive_id, attempt.data_version);
        let is_archive = attempt.item.action == Action::Archive;
        if !is_archive || state.plan.is_native || !self.may_have_lost_cookie(attempt) || !self.is_up(fid) {
            return Ok(());
        }

        let has_just_succeeded = attempt.error == 0 && matches!(attempt.stage, Stage::Writing { .. });
        let last_write = if has_just_succeeded { LastWrite::Now } else { LastWrite::Unknown };
        let source = Source {
            data_version: copied,
            is_current: self.fs.file(fid).is_some_and(|file| file.data_version == copied),
            was_written: self.contents.get(&fid).or(self.released.get(&fid)).copied() != content,
        };
        let file = self.model_file(state.client, fid);
        let Err(error) = guards::protect_replaced_copy(&file, archive_id, &source, last_write) else {
            return Ok(());
        };

        // A file whose copy was really destroyed has left `released`.
        if matches!(error, GuardError::OutdatedReleasedCopy) && self.released.contains_key(&fid) {
            return Err(
                Check::NoFalseLoss.violated(format!("mover{mover} marks the released file {fid} as lost"))
            );
        }

        if let Some(attempt) = self.movers[mover].attempts.get_mut(&number)
            && attempt.error == 0
        {
            attempt.error = error.errno();
        }
        Ok(())
    }

    /// Makes the last check of `coordinatool-mover` on an ARCHIVE, which can fail the attempt.
    fn guard_archive(&mut self, mover: usize, number: u64, attempt: &Attempt) {
        if attempt.item.action != Action::Archive || !self.may_have_lost_cookie(attempt) {
            return;
        }

        let file = self.model_file(self.movers[mover].client, attempt.item.fid);
        let errno = guards::confirm_archive(&file, attempt.item.archive_id)
            .map_or_else(|error| error.errno(), |()| 0);
        self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.error = errno);
    }

    /// Returns an errno if the success of an attempt must not be reported to the MDT, and otherwise 0.
    fn confirm_request(&mut self, client: ClientId, attempt: &Attempt) -> i32 {
        if attempt.cancel_received || !self.may_have_lost_cookie(attempt) {
            return 0;
        }
        let errno = self.model_file(client, attempt.item.fid).confirm_request();
        self.report.unconfirmed_successes += u64::from(errno != 0);
        errno
    }

    /// Protects the file after a success that the MDT does not learn.
    fn distrust_copy(&mut self, client: ClientId, attempt: &Attempt) {
        let fid = attempt.item.fid;
        let is_unchanged = self.fs.file(fid).is_some_and(|file| file.data_version == attempt.data_version);
        if attempt.item.action == Action::Archive && is_unchanged {
            return;
        }
        // The library only logs an error.
        let is_protected = guards::distrust_copy(&self.model_file(client, fid)).is_ok();
        self.report.distrusted_copies += u64::from(is_protected);
    }
}
