//! Applies the rules between the requests of one file when one of them arrives, returns or completes.

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::errno::{ECANCELED, ENOSYS};

use super::Coordinator;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::outcome::Outcome;
use crate::table::State;

impl Coordinator {
    /// Sets a detached request aside if it must wait for its file, or if it needs no mover. Returns whether
    /// it did.
    pub(super) fn set_aside_for_file(&mut self, handle: Handle, effects: &mut Effects) -> bool {
        // Calls to the MDTs are discarded while the store is being read, so start no check during that time.
        // The request is still checked before its dispatch.
        let may_ask = self.store_recovery.is_none();
        if may_ask && self.mdt.set_aside_if_superseded(&mut self.cx, handle, effects) {
            return true;
        }
        if !self.cx.table.must_wait_for_file(handle) {
            return self.mdt.set_aside_if_copy_gone(&mut self.cx, handle, effects);
        }

        self.wait_for_file(handle);
        if may_ask && self.cx.table.at(handle).kind == Kind::Archive {
            self.check_superseded_removes(handle, effects);
        }
        true
    }

    /// Starts a pre-dispatch check for each waiting REMOVE that `archive` supersedes. The check cancels the
    /// REMOVE. Without this, the ARCHIVE would wait until a mover is ready to take those REMOVEs.
    fn check_superseded_removes(&mut self, archive: Handle, effects: &mut Effects) {
        let removes: Vec<Handle> = self.cx.table.predecessors(archive).collect();
        for remove in removes {
            let state = self.cx.table.at(remove).state;
            let is_waiting =
                matches!(state, State::Queued | State::Oversized | State::Limited | State::WaitsForFile);
            if is_waiting && self.mdt.can_check_superseded(&self.cx, remove) {
                self.take_from_queue(remove);
                self.mdt.set_aside_for_check(&mut self.cx, remove, effects);
            }
        }
    }

    /// Cancels a waiting REMOVE in favor of a newer ARCHIVE.
    pub(super) fn supersede(&mut self, handle: Handle, effects: &mut Effects) {
        let item = self.cx.table.item(handle);
        tracing::info!(key = %item.key(), "cancelling the REMOVE: a newer ARCHIVE of its file supersedes it");

        // Report ENOSYS, because ECANCELED would show as a success in `hsm/actions`; see `cancel_error`.
        self.mdt.fail_at_mdt(&self.cx, item, ENOSYS, effects);
        self.views.set_outcome(handle, Outcome::Cancelled, ECANCELED);
        self.take_from_queue(handle);
        self.remove_request(handle, effects);
    }
}
