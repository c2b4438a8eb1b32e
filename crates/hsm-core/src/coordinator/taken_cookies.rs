//! Stops a request whose cookie a restarted MDT has given to a restore.
//!
//! `mdt/reused_cookies.rs` explains the danger. A waiting request fails its next check with the MDT, and is
//! then treated like any request that the MDT has forgotten. A running request is first taken from its mover.
//!
//! A mover *claims* a request by listing it in its `ehlo` as one that it is still running.

use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind};

use super::Coordinator;
use crate::effect::{Effect, Effects};
use crate::errno::ESTALE;
use crate::ids::Handle;
use crate::mdt::TakenCookie;
use crate::outcome::{CancelledBy, Outcome};
use crate::table::{CANCELLING, State, UNCONFIRMED_BY_MDT};

impl Coordinator {
    /// Handles a newly admitted request that has the same cookie as the older request `earlier`. If the new
    /// request is a restore that an MDT has delivered, `earlier` must no longer use the cookie.
    pub(super) fn take_over_cookie(&mut self, new: Handle, earlier: Option<Handle>, effects: &mut Effects) {
        // An unconfirmed request does not take the cookie. It comes from a list that a client had saved, so
        // it can be older than the request that has the cookie now.
        let request = self.cx.table.at(new);
        if request.kind != Kind::Restore || request.has(UNCONFIRMED_BY_MDT) || !self.cx.config.ask_lustre {
            return;
        }
        let restored_file = request.fid;
        let Some(old) = earlier else { return };

        tracing::warn!(
            key = %self.cx.table.at(old).key(), %restored_file,
            "a restarted MDT has given the cookie of this request to the restore of another file"
        );
        let is_interrupted = self.is_interrupted(old);
        self.mdt.set_taken_cookie(old, TakenCookie { restored_file, is_interrupted });
        self.interrupt_if_cookie_is_taken(old, effects);
    }

    /// Stops a running request whose cookie a restarted MDT has given to the restore of another file. The MDT
    /// would mistake the request's success for a success of the restore, and swap the data of the two files.
    ///
    /// Does nothing for any other request. A mover with this project's client library is disconnected, and
    /// its claim is rejected when it reconnects. Any other mover is sent a cancel. In both cases, the request
    /// still counts as running when this function returns.
    pub(super) fn interrupt_if_cookie_is_taken(&mut self, handle: Handle, effects: &mut Effects) {
        let Some(taken) = self.mdt.taken_cookie(handle) else { return };
        let request = self.cx.table.at(handle);
        if request.state != State::Running {
            return;
        }

        // The mover should abandon the request without reporting a result to the MDT. Only the reply to an
        // `ehlo` can order that, so force the mover to reconnect.
        let mover = self.dispatch.movers.at(request.mover);
        if mover.has_our_library() {
            if let Some(conn) = mover.conn {
                effects.visible.push(Effect::Close {
                    conn,
                    reason: "an MDT has reused the cookie of a request of this mover",
                });
            }
            return;
        }

        // A mover with the C coordinatool's client library can only be sent a cancel. The mover then reports
        // an error under the reused cookie. That error fails the restore that now has the cookie, but the MDT
        // swaps no data.
        if request.has(CANCELLING) {
            return;
        }
        self.mdt.set_taken_cookie(handle, TakenCookie { is_interrupted: true, ..taken });
        let cancel = ActionItem {
            action: Action::Cancel,
            data: Box::default(),
            extra: Box::default(),
            ..self.cx.table.item(handle)
        };
        // The MDT has no record of this cancel, so treat it like an operator's cancel, which has no record
        // there either.
        self.dispatch.cancel(&mut self.cx, handle, cancel, CancelledBy::Operator);
    }

    /// Returns whether the coordinator has sent the request's mover a cancel because an MDT has reused the
    /// cookie. Nobody has withdrawn such a request, so its work must still be done.
    pub(super) fn is_interrupted(&self, handle: Handle) -> bool {
        self.mdt.taken_cookie(handle).is_some_and(|taken| taken.is_interrupted)
    }

    /// Ends a request whose cookie a restore of another file has reused. The MDT has accepted the request's
    /// success, but may have applied it to that restore. The request is kept as a failed request, which
    /// raises an alert.
    pub(super) fn fail_as_maybe_swapped(
        &mut self,
        handle: Handle,
        taken: TakenCookie,
        effects: &mut Effects,
    ) {
        let (file, restored_file) = (self.cx.table.at(handle).fid, taken.restored_file);
        tracing::error!(
            "{restored_file} may now contain the data of {file}, because a restarted MDT gave their \
             requests the same cookie. The archived copies are not affected. Release {restored_file} again, \
             and check both files"
        );
        self.mdt.add_to_failed(&mut self.cx, handle, ESTALE, effects);

        self.take_from_mover(handle);
        self.views.set_outcome(handle, Outcome::Dropped, ESTALE);
        self.remove_request(handle, effects);
    }
}
