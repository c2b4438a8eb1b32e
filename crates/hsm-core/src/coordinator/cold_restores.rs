//! Takes back the restores that a mover has deferred because their copies cannot be read yet. The mover has
//! reported nothing to the MDT, so readers keep waiting.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::Reply;
use coordinatool_hsm_protocol::recall::{DeferralCause, DeferredRestore};
use coordinatool_hsm_protocol::report::MoverReport;

use super::Coordinator;
use crate::dispatch::movers::Peer;
use crate::effect::Effects;
use crate::errno::ENOMEDIUM;
use crate::ids::{Handle, MoverId};
use crate::outcome::Outcome;
use crate::restore_ahead;
use crate::table::{REDELIVERED, UNKNOWN_TO_MDT};
use crate::views::ReportLine;

impl Coordinator {
    /// Handles a mover's statistics and its deferred restores. The reply lists the archive ids that have ever
    /// held a copy.
    pub(super) fn handle_report(&mut self, peer: Peer, mut report: Box<MoverReport>, effects: &mut Effects) {
        for copy in std::mem::take(&mut report.cold_restores) {
            self.restore_deferred(peer.mover, copy, effects);
        }

        self.dispatch.movers.set_report(peer.mover, report);
        self.dispatch.movers.review_late_writer(&self.cx, peer.mover, effects);
        effects.reply(peer.conn, Reply::Report(self.archive_usage.used()));
    }

    /// Takes a deferred restore from its mover, and lets the restore wait for its copy. The restore fails
    /// instead if it needs a recall that can never be permitted. Does nothing unless `mover` is running this
    /// restore.
    fn restore_deferred(&mut self, mover: MoverId, copy: DeferredRestore, effects: &mut Effects) {
        let Some(handle) = self.cx.table.find_running(copy.cookie, copy.fid, mover) else { return };
        let request = self.cx.table.at(handle);
        if request.kind != Kind::Restore || request.key() != copy.key() {
            return;
        }

        if self.dispatch.movers.cancel_of(handle).is_some() {
            return self.complete_cancelled_running(handle, effects);
        }
        // A recall costs money. Do not start one while the MDT may have forgotten the request, or while
        // another mover may be running the request.
        if request.has(UNKNOWN_TO_MDT)
            || self.mdt.taken_cookie(handle).is_some()
            || self.must_hold_for_claims(handle)
        {
            return self.requeue(handle, effects);
        }

        let needs_recall = copy.cause == DeferralCause::Cold;
        if needs_recall && restore_ahead::is_speculative(&self.cx.table.item(handle)) {
            tracing::debug!(key = %copy.key(), "restore-ahead skips this file: its copy is in cold storage");
            return self.fail_cold_restore(handle, effects);
        }
        if needs_recall && copy.bytes > copy.daily_limit_bytes {
            tracing::error!(
                key = %copy.key(),
                "cannot recall {}: its {} bytes exceed the whole daily limit of {} bytes; raise recall_limit \
                 in the movers' `destination` URL",
                copy.location, copy.bytes, copy.daily_limit_bytes
            );
            self.mdt.add_to_failed(&mut self.cx, handle, ENOMEDIUM, effects);
            return self.fail_cold_restore(handle, effects);
        }

        // If the MDT has delivered the request twice, the next attempt handles both deliveries. No extra run
        // is needed.
        self.cx.table.clear_flags(handle, REDELIVERED);
        self.take_from_mover(handle);
        self.dispatch.recompute_class(&mut self.cx, handle);
        self.delete_stored_assignment(handle, effects);
        self.write_report_line(handle, ReportLine::Queued, effects);

        let fid = copy.fid;
        self.dispatch.await_recall(&mut self.cx, handle, copy);
        self.dispatch.requeue_file_waiters(&mut self.cx, fid);
    }

    /// Fails a running restore at its MDT. The mover is not at fault.
    fn fail_cold_restore(&mut self, handle: Handle, effects: &mut Effects) {
        let item = self.cx.table.item(handle);
        self.write_report_line(handle, ReportLine::Done(item.dfid, ENOMEDIUM), effects);
        self.mdt.fail_at_mdt(&self.cx, item, ENOMEDIUM, effects);

        self.take_from_mover(handle);
        self.views.set_outcome(handle, Outcome::Dropped, ENOMEDIUM);
        self.remove_request(handle, effects);
    }
}
