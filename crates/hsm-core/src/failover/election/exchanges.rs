//! Starts the exchanges with redis, and applies their results to the daemon's role.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::failover::{Epoch, Exchange, Observation, Swap};

use super::{ActiveTerm, Election, InFlight, Leaving, Purpose, Role, milliseconds};
use crate::failover::lease::{SeenLease, recorded_time};
use crate::failover::records::{self, Lease, Member};
use crate::failover::{Effect, Interruption, Term};

impl Election {
    pub(super) fn may_exchange(&self) -> bool {
        self.in_flight.is_none() && self.leaving != Leaving::Done
    }

    /// Starts the next exchange with redis if it is due.
    ///
    /// Only one exchange is in progress at a time. Each reads the lease, and may also take, renew or release
    /// it, depending on this daemon's role.
    pub(super) fn start_exchange_if_due(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !self.may_exchange() || self.next_exchange > now.mono {
            return;
        }
        let mut exchange = Exchange::default();

        // The swap succeeds only if the same redis process still has the record that was last read. Of
        // several daemons that have read the same lease, only one can therefore replace it.
        let (new_lease, mut purpose) = self.prepare_lease(now);
        if let (Some(lease), Some(seen)) = (new_lease, &self.seen_lease) {
            let new = records::to_text(&lease);
            exchange.swap = Some(Swap { process: seen.process.clone(), expected: seen.text.clone(), new });
        }

        // The same exchange maintains the member records, with which the daemons report that they are
        // running. The active daemon deletes those that have not changed for a week, and a daemon that exits
        // deletes its own.
        if matches!(self.role, Role::Active(_)) {
            exchange.forget = self.members.abandoned(now.mono);
        }
        if self.leaving == Leaving::Requested && matches!(self.role, Role::Standby) {
            exchange.forget = vec![self.config.name.clone()];
            purpose = Purpose::Leave;
        } else if self.next_member_update <= now.mono {
            exchange.member = Some(self.member_record(now.mono));
        }

        self.in_flight = Some(InFlight { sent: now.mono, purpose });
        self.next_exchange = now.mono + self.exchange_interval();
        effects.push(Effect::Exchange(exchange));
    }

    /// Returns the time between two exchanges. The active daemon only has to renew its lease, whereas a
    /// standby polls often to notice a released lease.
    fn exchange_interval(&self) -> Duration {
        if self.redis_error.is_some() {
            self.config.write_interval() / 2
        } else if matches!(self.role, Role::Active(_)) {
            self.config.write_interval()
        } else {
            self.config.poll_interval()
        }
    }

    /// Returns the lease record that the next exchange should write, if any, and the purpose of that
    /// exchange.
    fn prepare_lease(&mut self, now: Now) -> (Option<Lease>, Purpose) {
        match &mut self.role {
            Role::Active(term) => {
                term.lease.serial += 1;
                term.lease.mover_lease_ms = milliseconds(self.config.mover_lease);
                (Some(term.lease.clone()), Purpose::Renew(term.lease.epoch))
            }
            Role::Releasing { record, .. } => (Some(record.clone()), Purpose::Read),
            Role::Stopping(_) => (None, Purpose::Read),
            Role::Standby => match self.prepare_term(now) {
                Some((term, active)) => {
                    (Some(active.lease.clone()), Purpose::Acquire(Box::new((term, active))))
                }
                None => (None, Purpose::Read),
            },
        }
    }

    fn member_record(&mut self, now: Mono) -> (String, String) {
        self.member_serial += 1;
        self.next_member_update = now + self.config.write_interval();
        let member = Member {
            identity: self.config.identity.clone(),
            run: self.config.run,
            serial: self.member_serial,
            in_term: matches!(self.role, Role::Active(_) | Role::Stopping(_)),
            problem: self.problem(now),
        };
        (self.config.name.clone(), records::to_text(&member))
    }

    /// Handles the result of the exchange with redis that is in progress. Depending on its purpose, this
    /// starts, extends or ends a term, or finishes the release of the lease. A daemon that is exiting counts
    /// as having left even if its last exchange failed.
    pub(super) fn exchange_finished(
        &mut self,
        now: Mono,
        result: Result<Observation, String>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(InFlight { sent, purpose }) = self.in_flight.take() else { return };

        // Whether redis has replaced the lease with the record that this exchange carried.
        let swapped = result.as_ref().is_ok_and(|observation| observation.swapped);
        match result {
            Ok(observation) => self.record_observation(now, sent, observation),
            Err(error) => {
                self.redis_error = Some(error);
                // Try again soon, because a term ends unless its lease is renewed in time.
                self.next_exchange = self.next_exchange.min(now + self.config.poll_interval());
            }
        }

        match purpose {
            Purpose::Acquire(new) if swapped => self.acquired(now, sent, *new, effects),
            Purpose::Renew(epoch) => self.renewed(now, sent, epoch, swapped, effects),
            Purpose::Leave => self.leaving = Leaving::Done,
            Purpose::Acquire(_) | Purpose::Read => {}
        }

        // The daemon repeats the release until redis no longer shows this term's lease as held, or until the
        // lease has timed out anyway.
        if let Role::Releasing { record, give_up_at } = &self.role {
            let current = self.seen_lease.as_ref().and_then(SeenLease::written_to_this_redis);
            let is_held = current.is_some_and(|current| current.epoch == record.epoch && !current.released);
            if !is_held || *give_up_at <= now {
                self.role = Role::Standby;
                self.next_exchange = now;
            }
        }
    }

    /// Records the result of a successful exchange with redis: the lease, the highest epoch and the records
    /// of the other daemons. `sent` is the time at which the exchange was sent. This function does not change
    /// the daemon's role, but may bring a standby's next exchange forward.
    fn record_observation(&mut self, now: Mono, sent: Mono, observation: Observation) {
        let Observation { process, lease, members, generation, .. } = observation;
        self.redis_error = None;

        // If this daemon has learned of an epoch that its redis does not have, that redis is probably a
        // replaced master, and the daemon does not take the lease for a while. This wait ends when the daemon
        // reaches another redis process.
        if self.seen_lease.as_ref().is_some_and(|seen| seen.process != process) {
            self.distrust_redis_until = None;
        }

        let seen = SeenLease::update(self.seen_lease.take(), process, lease, sent, now);
        if let Some(lease) = &seen.lease {
            // The wait (`distrust_redis_until`) also ends when the lease in this redis has the highest known
            // epoch. An invalid epoch does not replace `highest_epoch`.
            if lease.epoch >= self.highest_epoch {
                self.highest_epoch = Epoch::checked(lease.epoch.0).unwrap_or(self.highest_epoch);
                self.distrust_redis_until = None;
            }
            // Remember who holds the lease, and how long that daemon's movers may keep working. A later term
            // of this daemon needs both.
            if self.last_lease.as_ref().is_none_or(|last| last.epoch <= lease.epoch) {
                self.last_lease = Some(lease.clone());
            }
            if lease.run != self.config.run {
                self.other_mover_lease = recorded_time(lease.mover_lease_ms);
            }
        }

        // Each term also writes its epoch into the metadata of the queue, where it is called the generation.
        self.highest_epoch = self.highest_epoch.max(Epoch::checked(generation).unwrap_or_default());
        self.members.update(now, self.config.timeout, &self.config.name, members);

        // Do not let the polling interval delay a takeover.
        if matches!(self.role, Role::Standby) && self.leaving == Leaving::No {
            self.next_exchange = self.next_exchange.min(self.may_acquire_at(&seen, now));
        }
        self.seen_lease = Some(seen);
    }

    fn acquired(&mut self, now: Mono, sent: Mono, new: (Term, ActiveTerm), effects: &mut Vec<Effect>) {
        let (term, mut active) = new;
        // The reply came too late, or a higher epoch was reported in the meantime.
        if term.valid_until <= now || term.epoch < self.highest_epoch || self.leaving != Leaving::No {
            return;
        }
        if !self.config.has_epoch_locks {
            active.permit.record_witness_check(now, sent, None, self.timing());
        }
        self.last_own_epoch = Some(term.epoch);
        self.role = Role::Active(Box::new(active));
        self.witness.next_check = now;
        self.next_exchange = sent + self.config.write_interval();
        effects.push(Effect::Lead(term));
    }

    fn renewed(&mut self, now: Mono, sent: Mono, epoch: Epoch, swapped: bool, effects: &mut Vec<Effect>) {
        let timing = self.timing();
        let (Role::Active(term), Some(seen)) = (&mut self.role, &self.seen_lease) else { return };
        if term.lease.epoch != epoch {
            return;
        }

        if seen.process != term.lease.redis_process {
            self.interrupt(Interruption::RedisChanged, effects);
        } else if seen.lease.as_ref().is_none_or(|lease| lease.epoch != epoch) || self.highest_epoch > epoch {
            self.interrupt(Interruption::LeaseLost, effects);
        } else if swapped {
            // Count the lease from when the renewal was sent. Standbys count from when they see the renewal,
            // which is later, so this daemon stops before they take over.
            term.valid_until = sent + timing.validity;
            if !self.config.has_epoch_locks {
                term.permit.record_witness_check(now, sent, None, timing);
            }
            effects.push(Effect::Extend(term.valid_until));
        } else if self.redis_error.is_none() {
            // An earlier renewal was executed although its reply was lost, so the expected record was
            // outdated.
            self.next_exchange = now;
        }
    }
}
