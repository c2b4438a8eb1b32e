//! Drives the simulated movers: their connections and the steps of each copy.

use coordinatool_base::error::Context;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::shim::{Effect, Event, MoverCompletion};
use coordinatool_mover_link::completion;
use coordinatool_sim_common::network::End;
use coordinatool_sim_common::violation::Result;
use libc::{EALREADY, EBUSY, ECANCELED, EIO, ENOENT, ENOSPC, ENOSYS};
use lustre_sim::mdt::{self, Call, CopyEnd, CopyStart, Extent, NewFile, Progress};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HP_FLAG_COMPLETED, HS_ARCHIVED, HS_DIRTY};
use lustreapi_sys::hal::ActionList;

use super::mover::{Attempt, Mover, Stage};
use super::quirks::as_c;
use super::scenario::OnCancel;
use super::tasks::{Continuation, Task};
use super::world::{Owner, World};
use super::{Check, Exemption};

pub(crate) fn start_of(item: &ActionItem) -> CopyStart {
    let extent = Extent { offset: item.extent_offset, length: item.extent_length };
    CopyStart { action: mdt_action(item.action), fid: item.fid, cookie: item.cookie, extent }
}

/// Builds the completion of an action as `llapi_hsm_action_end` sends it.
pub(crate) fn end_of(item: &ActionItem, fid: Fid, errno: i32, data_version: u64) -> CopyEnd {
    CopyEnd {
        action: mdt_action(item.action),
        fid,
        cookie: item.cookie,
        extent: Extent { offset: item.extent_offset, length: item.extent_length },
        flags: HP_FLAG_COMPLETED,
        errval: u16::try_from(errno).unwrap_or(u16::MAX),
        data_version,
    }
}

pub(super) fn mdt_action(action: Action) -> mdt::Action {
    match action {
        Action::Archive => mdt::Action::Archive,
        Action::Restore => mdt::Action::Restore,
        Action::Remove => mdt::Action::Remove,
        Action::Cancel => mdt::Action::Cancel,
    }
}

/// Checks that mover `number` serves the archive of a request that it has received.
fn check_serves_archive(number: usize, mover: &Mover, item: &ActionItem) -> Result {
    // An empty list stands for all archives.
    if mover.plan.archives.is_empty() {
        return Ok(());
    }

    Check::MoverServesArchive.reached();
    if !mover.plan.archives.contains(&item.archive_id) {
        return Err(Check::MoverServesArchive.violated(format!(
            "mover{number} received {} for archive {}, which it does not serve",
            item.key(),
            item.archive_id
        )));
    }
    Ok(())
}

/// Checks that mover `number` has no more requests of the kind `action` than its limit allows. Only the
/// requests from daemon process `since` and from later processes count.
fn check_limit(number: usize, mover: &Mover, action: Action, since: u64) -> Result {
    let [max_archive, max_restore, max_remove] = mover.plan.limits;
    let limit = match action {
        Action::Archive => max_archive,
        Action::Restore => max_restore,
        Action::Remove | Action::Cancel => max_remove,
    };
    let Some(limit) = limit else { return Ok(()) };

    Check::MoverLimitIsKept.reached();
    let holding = mover.holding(action, since);
    if holding > limit as usize {
        return Err(Check::MoverLimitIsKept.violated(format!(
            "mover{number} holds {holding} {action} requests, more than its limit of {limit}"
        )));
    }

    let all = mover.attempts.values().filter(|attempt| attempt.item.action == action && !attempt.dead);
    Exemption::MoverLimitExceeded.count_if(all.count() > limit as usize);
    Ok(())
}

impl World {
    pub(super) fn start_mover(&mut self, mover: usize) -> Result {
        let client = self.mount("mover");
        let state = &mut self.movers[mover];
        if state.shim.is_some() {
            self.unmount(client);
            return Ok(());
        }
        state.start(client, "testfs0");
        self.note(format_args!("mover{mover}: started"));
        self.shim(mover, Event::WorkWanted)
    }

    pub(super) fn crash_mover(&mut self, mover: usize) -> Result {
        let Some(state) = self.movers.get_mut(mover).filter(|m| m.shim.is_some()) else { return Ok(()) };
        self.report.mover_crash_busy += u64::from(!state.attempts.is_empty());
        let links: Vec<_> = state.links.values().copied().collect();
        let client = state.client;
        let children = self.leave_children(mover);
        self.movers[mover].crash();
        self.note(format_args!("mover{mover}: crashed"));
        for link in links {
            // Sometimes the whole node crashes, so that the daemon detects the broken connection only later.
            let half_open = self.rng.one_in(4);
            let delay = if half_open { self.rng.below(30_000_000_000) } else { self.rng.below(1_000_000) };
            if !half_open && !self.net.is_cut(link) {
                self.closed_by_mover.insert(link);
            }
            self.net.cut(self.now, link, 0, delay);
        }
        if !children {
            self.unmount(client);
        }
        self.settle()?;
        let delay = self.rng.below(20_000_000_000);
        self.after(delay, Task::MoverStart { mover });
        Ok(())
    }

    /// Passes an event to a mover's state machine and executes the effects.
    pub(super) fn shim(&mut self, mover: usize, event: Event<'_>) -> Result {
        let mut effects = Vec::new();
        let now = self.clock().mono;
        let Some(shim) = &mut self.movers[mover].shim else { return Ok(()) };
        shim.handle(now, event, &mut effects);
        for effect in effects {
            self.shim_effect(mover, effect)?;
        }
        self.send_first_report(mover)?;
        self.send_deferrals(mover)?;

        // The copytool is blocked in recv: it accepts each available list and requests more work.
        while let Some(items) = self.take_items(mover)? {
            self.begin_list(mover, items)?;
            self.shim(mover, Event::WorkWanted)?;
        }
        Ok(())
    }

    /// Returns the items of the next list that a mover has received.
    fn take_items(&mut self, mover: usize) -> Result<Option<Vec<ActionItem>>> {
        let now = self.clock().mono;
        let Some(shim) = &mut self.movers[mover].shim else { return Ok(None) };

        // Lustre's binary format for action lists has no field for the permission to start a recall.
        // `coordinatool-mover` therefore takes its requests directly, without encoding them in that format.
        if self.cold_storage.is_some() {
            let Some(list) = shim.take_work(now) else { return Ok(None) };
            let items = list.items.into_iter().map(|item| ActionItem { archive_id: list.archive_id, ..item });
            return Ok(Some(items.collect()));
        }

        let Some(bytes) = shim.take_list(now) else { return Ok(None) };
        let list = ActionList::parse(&bytes)
            .with_context(|| format!("mover{mover} received an invalid action list"))?;
        Ok(Some(list.items.iter().filter_map(|item| ActionItem::from_list(&list, item)).collect()))
    }

    /// Carries out an effect of the state machine in a mover's library.
    pub(super) fn shim_effect(&mut self, mover: usize, effect: Effect) -> Result {
        let state = &mut self.movers[mover];
        let incarnation = state.incarnation;
        match effect {
            // Effects on the connection to the daemon.
            Effect::Resolve => self.after(1_000_000, Task::Resolved { mover, incarnation }),
            Effect::Connect { conn, .. } => {
                let delay = self.rng.below(10_000_000);
                self.after(delay, Task::Connecting { mover, incarnation, conn });
            }
            Effect::Send { conn, bytes } => {
                if let Some(link) = state.links.get(&conn).copied() {
                    let bytes = if state.plan.c_library { as_c(&bytes) } else { bytes };
                    self.net.send(self.now, link, End::Peer, &bytes);
                    self.stop_at_renewal(mover, link, &bytes);
                }
            }
            Effect::Close { conn } => {
                if let Some(link) = state.links.remove(&conn) {
                    if !self.net.is_cut(link) {
                        self.closed_by_mover.insert(link);
                    }
                    self.net.close(self.now, link, End::Peer);
                }
            }

            // Effects on the mover's requests.
            Effect::Refused { key } => {
                for attempt in state.attempts.values_mut().filter(|a| a.item.key() == key) {
                    attempt.dead = true;
                }
            }
            Effect::Revived { .. } => {}
            Effect::Probe { key } => {
                let gone = self.fs.file(key.fid).is_none();
                return self.shim(mover, Event::Probed { key, gone });
            }
            Effect::EndAtLustre { item, errno } => {
                let client = state.client;
                // The library itself reports the request to the MDT as failed; the copytool does not.
                self.excuse_request(item.key(), Exemption::FailedOnMover);
                let end = end_of(&item, item.fid, errno, 0);
                self.call(client, Call::CopyEnd(end), Continuation::Ignore);
            }

            Effect::Log { level, text } => {
                if self.trace {
                    println!("{:>14} mover{mover} {level:?}: {text}", "");
                }
            }
        }
        Ok(())
    }

    pub(super) fn connecting(&mut self, mover: usize, incarnation: u64, conn: u64) -> Result {
        if self.daemon.is_none() {
            return self.shim(mover, Event::Disconnected { conn, reason: "connection refused" });
        }
        let link = self.net.connect();
        self.link_owner.insert(link, Owner::Mover { mover, incarnation, conn, boot: self.boots });
        self.archives.mover_connected();
        self.with_daemon(|daemon, clock| daemon.accept(clock, link, format!("mover{mover}:{}", link.0)))?;
        self.movers[mover].links.insert(conn, link);
        self.report.claims += u64::from(!self.movers[mover].attempts.is_empty());
        self.note(format_args!("mover{mover}: connected as {link:?}"));
        self.shim(mover, Event::Connected { conn })
    }

    /// Starts one copytool thread for each item of an action list.
    fn begin_list(&mut self, mover: usize, items: Vec<ActionItem>) -> Result {
        for item in items {
            self.note(format_args!("mover{mover}: receives {} {}", item.action, item.key()));
            self.check_archive_not_full(mover, &item)?;
            self.lose_host_after(item.key());
            let since = self.known_since();
            let state = &mut self.movers[mover];
            if item.action == Action::Cancel {
                self.cancel(mover, item)?;
                continue;
            }
            check_serves_archive(mover, state, &item)?;

            state.last_attempt += 1;
            let number = state.last_attempt;
            let steps = 1 + self.rng.below(state.plan.steps);
            // lhsmtool_posix skips begin and end only when it cannot look up the MDT of a restore.
            let silent = item.action == Action::Restore
                && state.plan.silent_on_missing
                && self.fs.file(item.fid).is_none();
            let attempt = Attempt {
                item,
                dead: false,
                begun: false,
                boot: state.connection_boot,
                cancel_acked: false,
                cannot_cancel: false,
                cancel_received: false,
                steps,
                volatile: None,
                data_version: 0,
                error: 0,
                readable: false,
                stage: Stage::Checked,
                received_at: self.now,
                has_file_lease: false,
                release: None,
            };
            let action = attempt.item.action;
            state.attempts.insert(number, attempt);
            check_limit(mover, state, action, since)?;

            if silent {
                // lhsmtool_posix: the MDT index cannot be looked up, so the thread returns without begin and
                // end.
                state.attempts.remove(&number);
                self.note(format_args!("mover{mover}: silently drops the request"));
                continue;
            }
            let incarnation = state.incarnation;
            let delay = self.rng.below(5_000_000) + self.time_in_copytool_queue(action);
            self.after(delay, Task::Step { mover, incarnation, attempt: number });
        }
        Ok(())
    }

    /// Executes the next step of a copytool thread: begin, copy or end.
    pub(super) fn step(&mut self, mover: usize, number: u64) -> Result {
        let now = self.clock().mono;
        let state = &self.movers[mover];
        let Some(attempt) = state.attempts.get(&number).cloned() else { return Ok(()) };
        match attempt.stage {
            Stage::Checked => {}
            Stage::Writing { .. } => return self.write_step(mover, number, &attempt),
            Stage::Ending { since, content } => return self.end_write(mover, number, since, content),
        }

        let incarnation = state.incarnation;
        let client = state.client;
        let c_library = state.plan.c_library;
        let may_continue = state.may_continue(now, &attempt);
        if !may_continue {
            self.report.lease_lapsed += u64::from(!attempt.dead && !state.lease_holds(now));
            return self.abandon(mover, number);
        }
        self.check_exclusive_progress(mover, &attempt)?;
        if attempt.error != 0 {
            return self.end(mover, number);
        }
        let item = &attempt.item;
        if !attempt.begun {
            if item.action == Action::Remove && !c_library {
                if !self.is_up(item.fid) {
                    self.step_later(mover, number);
                    return Ok(());
                }
                if self.guard_remove(mover, number, item.fid) != 0 {
                    return self.end(mover, number);
                }
            }
            if self.guard_restore(mover, number) != 0 {
                return self.end(mover, number);
            }

            // A paused mover may read a request from an earlier daemon process that the current process has
            // no record of. Skip the checks in that case.
            if !Exemption::WorkOfLostAssignment.count_if(attempt.boot < self.known_since()) {
                self.check_exclusive_begin(mover, item)?;
                self.check_not_bound(mover, item)?;
            }
            self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.begun = true);
            self.shim(mover, Event::Begun { key: item.key() })?;
            match item.action {
                Action::Archive => {
                    let start = start_of(item);
                    self.call(
                        client,
                        Call::CopyStart(start),
                        Continuation::Begun { mover, incarnation, attempt: number },
                    );
                }
                Action::Restore => {
                    let file = NewFile { volatile: true, ..NewFile::default() };
                    let create = Call::Create { mdt: self.volatile_mdt(mover, item.key()), file };
                    self.call(client, create, Continuation::Volatile { mover, incarnation, attempt: number });
                }
                Action::Remove | Action::Cancel => self.plan_step(mover, number),
            }
            return Ok(());
        }
        if attempt.steps > 1 {
            let progress = state.plan.progress;
            self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.steps -= 1);
            if progress && item.action != Action::Remove {
                // Our library reports restore progress under the file's own FID, so that the MDT does not
                // bind the restore to this mover.
                let fid = if c_library { attempt.volatile.unwrap_or(item.fid) } else { item.fid };
                let extent = Extent { offset: attempt.steps * 10, length: 10 };
                let report = Progress { extent, ..Progress::keepalive(fid, item.cookie) };
                self.call(
                    client,
                    Call::Progress(report),
                    Continuation::Progress { mover, incarnation, attempt: number },
                );
            } else {
                self.plan_step(mover, number);
            }
            return Ok(());
        }
        let is_about_to_read = item.action == Action::Archive && !attempt.readable;
        if is_about_to_read && self.maybe_release_during_archive(item.fid) {
            self.plan_step(mover, number);
            return Ok(());
        }
        if is_about_to_read && self.blocks_archive(item.fid) {
            let read = Call::Access { fid: item.fid };
            self.call(client, read, Continuation::Readable { mover, incarnation, attempt: number });
            return Ok(());
        }

        if self.defer_if_cold(mover, number, item)? {
            return Ok(());
        }

        // The copytool reads the file now, and writes the copy in its next step. Nothing stops a mover with the C
        // library at all, so the two steps would make no difference there.
        if item.action == Action::Archive && !c_library {
            let stage = Stage::Writing { content: self.contents.get(&item.fid).copied() };
            self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.stage = stage);
            self.plan_step(mover, number);
            return Ok(());
        }

        self.move_data(mover, number, &attempt)?;
        self.end(mover, number)
    }

    /// Reads or changes the archive, unless a fault prevents that, and stores the result in the attempt.
    pub(super) fn move_data(&mut self, mover: usize, number: u64, attempt: &Attempt) -> Result {
        let item = &attempt.item;
        let c_library = self.movers[mover].plan.c_library;
        if item.action != Action::Restore {
            self.record_if_assignment_is_lost(attempt);
        }

        if item.action == Action::Remove {
            if c_library {
                self.record_unstoppable_write(item.fid, Exemption::FileLostToCLibrary);
            } else {
                Check::NoRemoveAfterCancel.reached();
            }
            if attempt.cancel_acked
                && !attempt.cannot_cancel
                && !Exemption::CLibraryRemovesAfterCancel.count_if(c_library)
            {
                return Err(Check::NoRemoveAfterCancel.violated(format!(
                    "mover{mover} executes REMOVE {} after it acknowledged the cancel",
                    item.key()
                )));
            }
        }

        let error = match self.write_errno(mover, item) {
            0 if self.copy_fails(mover) => EIO,
            0 => match self.read_errno(mover, item) {
                0 => self.copy(attempt)?,
                errno => errno,
            },
            errno => errno,
        };
        self.movers[mover].attempts.entry(number).and_modify(|attempt| attempt.error = error);
        Ok(())
    }

    /// Executes the last step of a copy, which moves the data. Returns an errno, or 0.
    pub(super) fn copy(&mut self, attempt: &Attempt) -> Result<i32> {
        let fid = attempt.item.fid;
        Ok(match attempt.item.action {
            Action::Archive => {
                let content = match attempt.stage {
                    Stage::Writing { content } => content,
                    Stage::Checked | Stage::Ending { .. } => self.contents.get(&fid).copied(),
                };
                if content.is_none() {
                    return Ok(EIO);
                }
                self.replace_copy(&attempt.item, content)?;
                self.record_copy_written(attempt.item.key());
                0
            }

            // The data goes to the volatile file. It reaches the released file when the MDT accepts the
            // completion.
            Action::Restore => match (self.restorable_copy(fid), attempt.volatile) {
                (Some(content), Some(volatile)) => {
                    self.contents.insert(volatile, content);
                    0
                }
                _ => ENOENT,
            },

            Action::Remove => {
                self.check_remove(&attempt.item)?;
                if self.replace_copy(&attempt.item, None)?.is_none() {
                    return Ok(ENOENT);
                }
                0
            }
            Action::Cancel => 0,
        })
    }

    pub(super) fn plan_step(&mut self, mover: usize, attempt: u64) {
        let hangs = self.hangs(mover);
        let state = &self.movers[mover];
        let incarnation = state.incarnation;
        let longest = state.plan.step;
        let delay = 1 + self.rng.below(longest) + hangs;
        self.after(delay, Task::Step { mover, incarnation, attempt });
    }

    /// Stores an MDT's reply in an attempt through `update`, and schedules the next step.
    pub(super) fn resume_attempt(
        &mut self,
        mover: usize,
        number: u64,
        errno: i32,
        update: impl FnOnce(&mut Attempt),
    ) {
        if let Some(attempt) = self.movers[mover].attempts.get_mut(&number) {
            attempt.error = errno;
            update(attempt);
        }
        self.plan_step(mover, number);
    }

    pub(super) fn volatile(&mut self, mover: usize, number: u64, fid: Option<Fid>) -> Result {
        let state = &mut self.movers[mover];
        let incarnation = state.incarnation;
        let client = state.client;
        let Some(attempt) = state.attempts.get_mut(&number) else { return Ok(()) };
        attempt.volatile = fid;
        if fid.is_none() {
            attempt.error = ENOENT;
            self.plan_step(mover, number);
            return Ok(());
        }
        let start = start_of(&attempt.item);
        self.call(
            client,
            Call::CopyStart(start),
            Continuation::Begun { mover, incarnation, attempt: number },
        );
        Ok(())
    }

    /// Returns the error that our library reports for an ARCHIVE. This follows
    /// `preload/src/archive_error.rs`.
    pub(super) fn archive_error(&self, fid: Fid, errno: i32) -> i32 {
        let has_current_copy =
            self.fs.file(fid).is_some_and(|file| file.has(HS_ARCHIVED) && !file.has(HS_DIRTY));
        if errno != 0 && has_current_copy { EALREADY } else { errno }
    }

    /// Sends the completion of an action to the MDT.
    pub(super) fn end(&mut self, mover: usize, number: u64) -> Result {
        self.guard_restore(mover, number);
        let state = &self.movers[mover];
        let Some(attempt) = state.attempts.get(&number) else { return Ok(()) };
        if self.withholds_error(mover, &attempt.item, attempt.error) {
            return self.withhold_error(mover, number);
        }
        let fid = match attempt.volatile {
            Some(volatile) if attempt.error == 0 => volatile,
            _ => attempt.item.fid,
        };
        let may_substitute = !state.plan.c_library && attempt.item.action == Action::Archive;
        let errno = if may_substitute { self.archive_error(fid, attempt.error) } else { attempt.error };
        let end = end_of(&attempt.item, fid, errno, attempt.data_version);
        let then = Continuation::Ended { mover, incarnation: state.incarnation, attempt: number };
        self.call(state.client, Call::CopyEnd(end), then);
        Ok(())
    }

    /// Handles the MDT's reply to a completion, and reports the result to the mover's library.
    pub(super) fn ended(&mut self, mover: usize, number: u64, errno: i32) -> Result {
        let state = &mut self.movers[mover];
        let client = state.client;
        let c_library = state.plan.c_library;
        let Some(attempt) = state.attempts.remove(&number) else { return Ok(()) };
        self.close_files(client, &attempt);
        if attempt.dead {
            // The daemon revoked the request while the completion was in transit, so the result is not
            // reported to it.
            return Ok(());
        }

        let action = attempt.item.action.hsma();
        let status = match attempt.error {
            error if !c_library => completion::status_of(action, error, -errno),
            0 => errno,
            error => error,
        };
        self.note(format_args!("mover{mover}: completed {} with status {status}", attempt.item.key()));

        // An acknowledged cancel has ended the request in the daemon, and `done` does not name the archive.
        let has_ended = attempt.cancel_received && self.movers[mover].plan.cancels == OnCancel::Acknowledge;
        Exemption::FullArchiveAfterCancel.count_if(has_ended && status == ENOSPC);
        self.archive_ended(mover, &attempt.item, if has_ended { ECANCELED } else { status });

        let key = attempt.item.key();
        let dfid = attempt.item.dfid;
        if self.end_is_lost(mover) {
            return self.shim(mover, Event::Abandoned { key });
        }
        if (attempt.error != 0 || errno == EBUSY) && attempt.item.action != Action::Restore {
            // The copy failed or the file had changed. The daemon need not resubmit the request, even if the
            // MDT has lost it.
            self.excuse_request(key, Exemption::FailedOnMover);
        }

        // C movers cannot report that the MDT rejected the completion.
        let refused = attempt.error == 0 && status != 0;
        let unheard = !c_library && completion::is_unheard(action, attempt.error, -errno);
        if refused && c_library {
            self.unreported_refusals.insert(key);
        }
        self.shim(mover, Event::Ended(MoverCompletion { key, dfid, status, unheard, cancel: false }))
    }

    /// Abandons an attempt that may no longer continue. Its descriptors are closed, and nothing is reported
    /// to the MDT.
    pub(super) fn abandon(&mut self, mover: usize, number: u64) -> Result {
        let state = &mut self.movers[mover];
        let client = state.client;
        let Some(attempt) = state.attempts.remove(&number) else { return Ok(()) };
        self.report.fenced += 1;
        self.note(format_args!("mover{mover}: abandons {}", attempt.item.key()));
        self.close_files(client, &attempt);
        if attempt.dead {
            return Ok(());
        }
        self.shim(mover, Event::Abandoned { key: attempt.item.key() })
    }

    fn cancel(&mut self, mover: usize, item: ActionItem) -> Result {
        self.excuse_if_cancelled(item.key());
        let state = &mut self.movers[mover];
        for attempt in state.attempts.values_mut().filter(|a| a.item.key() == item.key()) {
            attempt.cancel_received = true;
        }

        let errno = match state.plan.cancels {
            OnCancel::Ignore => return Ok(()),
            OnCancel::Acknowledge => ECANCELED,
            OnCancel::Unsupported => ENOSYS,
        };
        // As in `preload`: a REMOVE that has begun is not cancelled, and a cancelled request does not begin.
        let arbitrates = errno == ECANCELED && !state.plan.c_library;
        let is_remove = |a: &&Attempt| a.item.key() == item.key() && a.item.action == Action::Remove;
        if arbitrates && let Some(remove) = state.attempts.values().find(is_remove) {
            if remove.begun {
                self.report.cancels_of_running_removes += 1;
                let end = MoverCompletion {
                    key: item.key(),
                    dfid: item.dfid,
                    status: ENOSYS,
                    unheard: false,
                    cancel: true,
                };
                return self.shim(mover, Event::Ended(end));
            }
            self.report.removes_not_begun += 1;
        }
        for attempt in state.attempts.values_mut().filter(|a| a.item.key() == item.key()) {
            attempt.dead |= arbitrates && !attempt.begun;
            attempt.cancel_acked = errno == ECANCELED;
            attempt.cannot_cancel = errno == ENOSYS;
        }
        let incarnation = state.incarnation;
        let client = state.client;
        let is_other_action =
            |a: &Attempt| a.item.key() == item.key() && a.begun && a.item.action != Action::Archive;
        let may_substitute = !state.plan.c_library && !state.attempts.values().any(is_other_action);
        let errno = if may_substitute { self.archive_error(item.fid, errno) } else { errno };
        let end = end_of(&item, item.fid, errno, 0);
        self.call(
            client,
            Call::CopyEnd(end),
            Continuation::CancelEnded { mover, incarnation, item: Box::new(item) },
        );
        Ok(())
    }

    pub(super) fn cancel_ended(&mut self, mover: usize, item: &ActionItem) -> Result {
        let status =
            if self.movers[mover].plan.cancels == OnCancel::Acknowledge { ECANCELED } else { ENOSYS };
        let end = MoverCompletion { key: item.key(), dfid: item.dfid, status, unheard: false, cancel: true };
        self.shim(mover, Event::Ended(end))
    }
}
