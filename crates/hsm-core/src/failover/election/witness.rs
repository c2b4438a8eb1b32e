//! Checks the witness, the file in Lustre on which each term locks its epoch.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::failover::Epoch;

use super::{Election, Role};
use crate::failover::{Effect, Interruption};

impl Election {
    pub(super) fn witness_is_failing(&self, now: Mono) -> bool {
        self.config.has_epoch_locks && now.since(self.witness.last_success) >= self.config.timeout
    }

    pub(super) fn may_check_witness(&self) -> bool {
        self.config.has_epoch_locks && self.witness.pending.is_none()
    }

    pub(super) fn check_witness_if_due(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.may_check_witness() && self.witness.next_check <= now {
            let epoch = if let Role::Active(term) = &self.role { Some(term.lease.epoch) } else { None };
            self.witness.pending = Some((now, epoch));
            self.witness.next_check = now + self.config.write_interval();
            effects.push(Effect::CheckWitness(epoch));
        }
    }

    /// Handles the result of a check of the witness, a file in Lustre on which each term locks the byte at
    /// its epoch. The result is the highest epoch that another daemon has locked. That daemon may use another
    /// redis master.
    ///
    /// This daemon's term ends if the reported epoch equals the term's epoch, or is higher than all known
    /// epochs. If the check has failed, the error is only recorded.
    pub(super) fn witness_checked(
        &mut self,
        now: Mono,
        result: Result<Option<Epoch>, String>,
        effects: &mut Vec<Effect>,
    ) {
        let Some((sent, locked_epoch)) = self.witness.pending.take() else { return };
        let highest_other = match result {
            Ok(highest_other) => highest_other,
            Err(error) => {
                self.witness.error = Some(error);
                return;
            }
        };
        self.witness.last_success = now;
        self.witness.error = None;

        if let Some(other) = highest_other {
            self.epoch_reported(now, other, effects);
            // Two daemons have chosen the same epoch. Both stop, and choose higher ones.
            if matches!(&self.role, Role::Active(term) if term.lease.epoch == other) {
                self.interrupt(Interruption::Superseded(other), effects);
            }
        }

        // A remove that runs twice can destroy data, so removes are dispatched only shortly after a check of
        // the epoch locks has found no newer term. A check that was sent before this term began did not lock
        // this term's epoch, and does not count.
        let timing = self.timing();
        if let Role::Active(term) = &mut self.role
            && locked_epoch == Some(term.lease.epoch)
        {
            term.permit.record_witness_check(now, sent, highest_other, timing);
        }
    }
}
