//! Executes operator commands.

use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::message::{Lock, Reply};

use super::Coordinator;
use super::bulk_cancel::BulkCancel;
use crate::dispatch::movers::MoverChange;
use crate::effect::{Effect, Effects};
use crate::errno::EINVAL;
use crate::event::ConnId;
use crate::operator::{CommandError, OperatorCommand, OperatorCommandId, OperatorReply};

/// The name of the store record that exists while dispatch is locked.
pub(super) const LOCKED: &str = "locked";

/// Rejects the criteria that cannot select failed requests: these are neither waiting nor running, and their
/// owners are not recorded.
fn check_filter_for_failed(select: &Select) -> Result<(), CommandError> {
    if select.running.is_some() {
        return Err(CommandError::FailedByState);
    }
    if select.user.is_some() {
        return Err(CommandError::FailedByUser);
    }
    Ok(())
}

impl Coordinator {
    pub(super) fn handle_command(
        &mut self,
        command_id: OperatorCommandId,
        who: &str,
        command: OperatorCommand,
        effects: &mut Effects,
    ) {
        if matches!(&command, OperatorCommand::Hold { name, .. } if self.holds.contains_key(name)) {
            tracing::debug!(who, order = ?command, "renewing a hold");
        } else {
            tracing::info!(who, order = ?command, "received an operator command");
        }
        if let Some(reply) = self.execute_command(command_id, command, effects).transpose() {
            let reply = reply.unwrap_or_else(OperatorReply::from);
            effects.visible.push(Effect::Operator { ask: command_id, reply });
        }
    }

    /// Executes a command. Returns its reply, or `None` if the reply is sent later.
    fn execute_command(
        &mut self,
        command_id: OperatorCommandId,
        command: OperatorCommand,
        effects: &mut Effects,
    ) -> Result<Option<OperatorReply>, CommandError> {
        let mut reply = OperatorReply::Done;
        match command {
            // Dispatch is suspended by the operator's lock, and by holds, which have a name and can expire.
            OperatorCommand::Lock(lock) => self.set_lock_to(lock, effects),
            OperatorCommand::Hold { name, reason, duration } => self.hold(name, reason, duration, effects)?,
            OperatorCommand::EndHold { name } => self.end_holds(|other| other == name, effects),

            // Requests.
            OperatorCommand::Cancel { select, preview, examples } => {
                let cancel = BulkCancel::new(&self.cx, select, preview, examples)?;
                return self.start_bulk_cancel(command_id, cancel, effects);
            }

            // Failed requests. The reply `Letters` has the number of selected requests.
            OperatorCommand::Retry { select } => {
                check_filter_for_failed(&select)?;
                reply = OperatorReply::Letters(self.mdt.retry_failed(&mut self.cx, &select, effects));
            }
            OperatorCommand::Forget { select } => {
                check_filter_for_failed(&select)?;
                reply = OperatorReply::Letters(self.mdt.forget_failed(&self.cx, &select, effects));
            }

            // Movers and archives.
            OperatorCommand::Drain { mover, on: is_drained } => {
                self.change_mover_policy(&mover, MoverChange::Drained(is_drained), effects)?
            }
            OperatorCommand::Limit { mover, most: max_requests } => {
                self.change_mover_policy(&mover, MoverChange::Limited(max_requests), effects)?
            }
            OperatorCommand::Release { mover } => self.unquarantine(&mover, effects)?,
            OperatorCommand::Resume { archive_id } => {
                self.dispatch.resume_archive(&mut self.cx, archive_id)?;
                self.mdt.archive_resumed(&mut self.cx, archive_id, effects);
            }
        }
        Ok(Some(reply))
    }

    /// Ends a mover's quarantine. For a mover without one, the command confirms that the mover has stopped, so
    /// that its stalled requests can move on. An operator who only wants to end a quarantine never does that.
    fn unquarantine(&mut self, name: &str, effects: &mut Effects) -> Result<(), CommandError> {
        let result = self.change_mover_policy(name, MoverChange::Released, effects);
        if matches!(result, Err(CommandError::NotQuarantined(_)))
            && let Some(mover) = self.dispatch.movers.confirm_stopped(name, effects)
        {
            self.grace_ended(mover, effects);
            return Ok(());
        }
        result
    }

    fn change_mover_policy(
        &mut self,
        name: &str,
        change: MoverChange,
        effects: &mut Effects,
    ) -> Result<(), CommandError> {
        if self.dispatch.movers.apply_command(&self.cx, name, change, effects)? {
            self.policy_changed(name, Some(change));
            if let MoverChange::Drained(_) = change {
                self.review_quarantines();
            }
        }
        Ok(())
    }

    pub(super) fn set_lock(&mut self, conn: ConnId, lock: Option<Lock>, effects: &mut Effects) {
        let Some(lock) = lock else {
            effects.refuse(conn, "lock", -EINVAL, "invalid locked value");
            return;
        };
        effects.reply(conn, Reply::Lock);
        self.set_lock_to(lock, effects);
    }

    /// Changes the lock. A plain lock is stored and survives restarts. A lock with the quit option is not
    /// stored, because its only purpose is to make the daemon exit. Unlocking also ends all holds.
    fn set_lock_to(&mut self, lock: Lock, effects: &mut Effects) {
        let was_locked = self.cx.lock == Lock::Locked;
        let is_locked = lock == Lock::Locked;
        if was_locked != is_locked {
            effects.record(LOCKED.to_owned(), is_locked.then(|| "1".to_owned()));
        }

        self.cx.lock = lock;
        if lock != Lock::LockedQuit {
            self.terminated = false;
        }
        if lock == Lock::Unlocked {
            self.end_holds(|_| true, effects);
            self.dispatch.wake_everyone();
        }
    }

    /// Requests termination if `lock` 2 (lock and quit) is in effect and no request is running.
    pub(super) fn quit_if_idle(&mut self, effects: &mut Effects) {
        if self.cx.lock == Lock::LockedQuit && !self.terminated && self.cx.counts.running == [0; 3] {
            self.terminated = true;
            effects.visible.push(Effect::Terminate);
        }
    }
}
