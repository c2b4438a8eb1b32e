//! Passes a restore or remove to the archive's other movers when one mover does not find the copy.

use coordinatool_hsm_protocol::action::{Kind, Target};
use coordinatool_hsm_protocol::errno::{ENOENT, NO_COPY};
use coordinatool_hsm_protocol::message::{Done, Reply};

use super::Coordinator;
use super::done::CompletionAtMdt;
use crate::config::{HostRule, HsmConfig};
use crate::dispatch::movers::{Movers, Peer};
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::mdt::{CopySearch, Investigation, ReleasedFile};
use crate::outcome::{ArchiveAtFault, MoverSetChange, Outcome, UntriedMover};
use crate::table::REDELIVERED;
use crate::views::ReportLine;

/// Returns a function that reports whether an untried mover is left. With `locator_host strict`, none is left
/// for a request that uses the locator, because only the mover that the locator named may run it.
fn untried<'a>(
    config: &HsmConfig,
    movers: &'a Movers,
) -> impl Fn(Target, &[String]) -> UntriedMover + use<'a> {
    let is_strict = config.locating.as_ref().is_some_and(|locating| locating.host == HostRule::Strict);
    let has_only_one_mover =
        [Kind::Restore, Kind::Remove, Kind::Archive].map(|kind| is_strict && config.locates(kind));
    move |target, tried| {
        if has_only_one_mover[target.1.array_index()] {
            UntriedMover::NoneLeft
        } else {
            movers.untried_for_copy(target, tried)
        }
    }
}

impl Coordinator {
    /// Returns the movers that have been tried for a running request, with its current mover last.
    pub(super) fn tried_movers(&self, handle: Handle) -> Vec<String> {
        let present = &*self.dispatch.movers.at(self.cx.table.at(handle).mover).id;
        let earlier = self.dispatch.tried_movers(handle).iter().map(String::as_str);
        earlier.filter(|name| *name != present).chain([present]).map(str::to_owned).collect()
    }

    fn can_try_another(&self, handle: Handle, tried: &[String]) -> bool {
        untried(&self.cx.config, &self.dispatch.movers)(self.cx.table.target(handle), tried)
            == UntriedMover::Available
    }

    /// Redirects a new, detached request away from the movers that did not find its copy in earlier attempts.
    pub(super) fn avoid_tried_movers(&mut self, handle: Handle) {
        let tried = self.mdt.movers_without_copy(&self.cx, handle);
        if !tried.is_empty() && self.can_try_another(handle, tried) {
            self.dispatch.redirect(&self.cx, handle, tried.to_vec());
            self.dispatch.recompute_class(&mut self.cx, handle);
        }
    }

    /// Handles a restore for which the mover found no copy and withheld the error from the MDT. The request
    /// goes to another mover, or the coordinator reports the error to the MDT.
    pub(super) fn handle_withheld(&mut self, peer: Peer, done: Done, effects: &mut Effects) {
        let Some(handle) = self.restore_without_copy(peer.mover, done) else {
            return self.handle_done(peer, done, CompletionAtMdt::NoRejection, effects);
        };

        if self.dispatch.movers.cancel_of(handle).is_some() {
            self.complete_cancelled_running(handle, effects);
        } else if self.cx.table.at(handle).has(REDELIVERED) {
            self.repeat_interrupted_restore(handle, done, effects);
        } else {
            self.restore_found_no_copy(handle, peer.mover, done, effects);
        }
        effects.reply(peer.conn, Reply::Done);
    }

    /// Returns the request that `done` refers to, if that request is a restore that found no copy. Returns
    /// `None` if an MDT has given the restore's cookie to another request.
    fn restore_without_copy(&self, mover: MoverId, done: Done) -> Option<Handle> {
        let handle = self.cx.table.find_running(done.cookie, done.dfid, mover)?;
        let is_restore = self.cx.table.at(handle).kind == Kind::Restore;
        let has_its_cookie = self.mdt.taken_cookie(handle).is_none();
        (is_restore && has_its_cookie && NO_COPY.contains(&done.status)).then_some(handle)
    }

    /// Requeues a restore that the MDT has delivered again while it ran. The MDT has probably restarted, and until it
    /// sends a restore again, it rejects the mover's calls for it with ENOENT. That shows nothing about the copy.
    fn repeat_interrupted_restore(&mut self, handle: Handle, done: Done, effects: &mut Effects) {
        let key = self.cx.table.at(handle).key();
        tracing::info!(%key, status = done.status, "restore failed, and the MDT has sent it again; repeating it");

        self.dispatch.movers.record_done_and_drop_cancel(&mut self.cx, handle, done.status);
        self.cx.table.clear_flags(handle, REDELIVERED);
        self.requeue(handle, effects);
    }

    /// Handles a running restore for which `mover` found no copy and has not reported that error to the MDT.
    /// The restore is requeued for an untried mover if one is available now. Otherwise it is failed at the
    /// MDT and removed.
    fn restore_found_no_copy(&mut self, handle: Handle, mover: MoverId, done: Done, effects: &mut Effects) {
        let key = self.cx.table.at(handle).key();
        let tried = self.tried_movers(handle);
        self.dispatch.movers.record_done_and_drop_cancel(&mut self.cx, handle, done.status);
        self.update_mover_health(handle, done.status, ArchiveAtFault::No);

        // One mover that finds no copy does not prove a loss: the archive may just not be mounted on that
        // mover.
        let search = CopySearch { handle, tried: &tried, status: done.status };
        if self.can_try_another(handle, &tried) {
            tracing::info!(
                %key, mover = %self.dispatch.movers.at(mover).id, status = done.status,
                "mover found no usable copy; trying another mover"
            );
            // Record which movers have found no copy, and direct the restore to a mover that has not tried
            // yet.
            self.mdt.record_tried_movers(&mut self.cx, search, effects);
            self.dispatch.redirect(&self.cx, handle, tried);
            return self.requeue(handle, effects);
        }

        // No other mover can try now. The mover has not completed the restore at the MDT, so do that here.
        self.write_report_line(handle, ReportLine::Done(done.dfid, done.status), effects);
        self.mdt.fail_at_mdt(&self.cx, self.cx.table.item(handle), done.status, effects);
        self.take_from_mover(handle);
        self.views.set_outcome(handle, Outcome::Done, done.status);
        self.dispatch.movers.count_done(&mut self.cx, mover, Kind::Restore);
        // Record the failure, and query whether the file is still released. If it is, the restore is
        // resubmitted once another mover can try, or the copy is recorded as lost.
        self.mdt.continue_search_if_copy_missing(&mut self.cx, search, effects);
        self.remove_request(handle, effects);
    }

    /// Prepares to resubmit a running REMOVE that found no copy. Returns `None` unless another mover may find
    /// the copy.
    pub(super) fn repeat_remove_on_other_mover(
        &mut self,
        handle: Handle,
        status: i32,
        effects: &mut Effects,
    ) -> Option<Investigation> {
        if self.cx.table.at(handle).kind != Kind::Remove || status != ENOENT || !self.cx.config.ask_lustre {
            return None;
        }

        let tried = self.tried_movers(handle);
        // `tried` can lack the movers of earlier attempts: a request that arrived while no untried mover was
        // available was not redirected. Add those movers, or the search would never end.
        let all_tried = [self.mdt.movers_without_copy(&self.cx, handle), &tried].concat();
        if !self.can_try_another(handle, &all_tried) {
            return None;
        }
        self.mdt.repeat_remove(&mut self.cx, handle, &tried, effects)
    }

    /// Counts a miss against each mover that reported the copy as missing, now that `finder` has found it.
    pub(super) fn blame_for_missed_copy(&mut self, handle: Handle, finder: MoverId) {
        for name in self.mdt.movers_proved_wrong(&self.cx, handle) {
            let Some(mover) = self.dispatch.movers.mover_named(&name).filter(|&mover| mover != finder) else {
                continue;
            };
            if let Some(change) = self.dispatch.blame_for_missed_copy(&mut self.cx, mover) {
                self.policy_changed(&name, Some(change));
            }
        }
    }

    /// Decides how to continue after a restore found no copy of a file that is still released.
    pub(super) fn copy_is_missing(&mut self, file: ReleasedFile, effects: &mut Effects) {
        let untried = untried(&self.cx.config, &self.dispatch.movers);
        self.mdt.decide_missing_copy(&self.cx, file, untried, effects);
    }

    /// Updates all searches after the set of available movers has changed.
    pub(super) fn review_copy_searches(&mut self, change: MoverSetChange, effects: &mut Effects) {
        self.dispatch.review_redirects(&mut self.cx);
        let untried = untried(&self.cx.config, &self.dispatch.movers);
        self.mdt.review_missing_copies(&self.cx, untried, change, effects);
    }
}
