//! The state machine of one daemon's part in the election.
//!
//! An *exchange* is one call to redis, which reads the lease and may replace it. A *swap* is that
//! replacement, and succeeds only if the lease has not changed since it was last read. A term's *permit*
//! decides when it may dispatch removes.

mod exchanges;
mod new_term;
mod witness;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::failover::Epoch;

use super::lease::SeenLease;
use super::members::Members;
use super::records::Lease;
use super::removes::{RemovePermit, Timing};
use super::{Config, Effect, Event, Finish, Interruption, Term};

/// A wait before a daemon takes the lease, as a multiple of `failover_timeout_ms`. It applies when the daemon
/// learns of an epoch that its redis does not have. That redis is probably a master that has been replaced.
/// Without the wait, two daemons would keep ending each other's terms.
const DISTRUST_REDIS_TIMEOUTS: u32 = 10;
/// How long the active daemon may fail to reach Lustre, as a multiple of `failover_timeout_ms`. After that
/// time, it hands over to a standby that can reach Lustre.
const HAND_OVER_TIMEOUTS: u32 = 3;
/// How long the daemon reports itself as unhealthy after a term has failed to start, as a multiple of
/// `failover_timeout_ms`.
const FAILURE_TIMEOUTS: u32 = 5;

/// One daemon's part in the election. See the [module documentation](super).
#[derive(Debug)]
pub struct Election {
    pub(super) config: Config,
    pub(super) role: Role,
    pub(super) started: Mono,
    /// The time of the last event.
    last_step: Mono,
    pub(super) seen_lease: Option<SeenLease>,
    /// The lease with the highest epoch that was read from any redis process.
    last_lease: Option<Lease>,
    pub(super) members: Members,
    /// The error of the last exchange, if it failed.
    pub(super) redis_error: Option<String>,
    /// The highest epoch that is known from any source.
    highest_epoch: Epoch,
    /// The epoch of this daemon's last term.
    last_own_epoch: Option<Epoch>,
    /// The `lease_ms` of the last other daemon that held the lease.
    other_mover_lease: Duration,
    /// Set when a mover or Lustre reports an epoch that redis does not have. The daemon does not take the
    /// lease before this time.
    distrust_redis_until: Option<Mono>,
    /// This daemon does not take the lease before this time.
    no_acquire_before: Mono,
    /// Why the last term failed to start, and until when this counts as a problem.
    failure: Option<(String, Mono)>,
    in_flight: Option<InFlight>,
    next_exchange: Mono,
    next_member_update: Mono,
    member_serial: u64,
    witness: Witness,
    leaving: Leaving,
}

#[derive(Debug)]
pub(super) enum Role {
    Standby,
    Active(Box<ActiveTerm>),
    /// The term was interrupted, and the shell has not finished it yet.
    Stopping(Lease),
    /// The term has finished, and `record` is to replace its lease in redis.
    Releasing {
        record: Lease,
        give_up_at: Mono,
    },
}

#[derive(Debug)]
pub(super) struct ActiveTerm {
    /// The record that the next renewal is based on.
    pub lease: Lease,
    valid_until: Mono,
    permit: RemovePermit,
    hand_over_requested: bool,
}

/// The exchange whose result is pending.
#[derive(Debug)]
struct InFlight {
    sent: Mono,
    purpose: Purpose,
}

#[derive(Debug)]
enum Purpose {
    Read,
    Acquire(Box<(Term, ActiveTerm)>),
    Renew(Epoch),
    Leave,
}

#[derive(Debug)]
struct Witness {
    /// For the check that is in progress: when it was sent, and the epoch that it locks in the witness file.
    pending: Option<(Mono, Option<Epoch>)>,
    next_check: Mono,
    last_success: Mono,
    error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leaving {
    No,
    Requested,
    Done,
}

impl Election {
    /// Creates a standby. The first [`Event::Tick`] starts the first exchange.
    pub fn new(config: Config, now: Mono) -> Self {
        Self {
            other_mover_lease: Duration::ZERO,
            config,
            role: Role::Standby,
            started: now,
            last_step: now,
            seen_lease: None,
            last_lease: None,
            members: Members::default(),
            redis_error: None,
            highest_epoch: Epoch::default(),
            last_own_epoch: None,
            distrust_redis_until: None,
            no_acquire_before: now,
            failure: None,
            in_flight: None,
            next_exchange: now,
            next_member_update: now,
            member_serial: 0,
            witness: Witness { pending: None, next_check: now, last_success: now, error: None },
            leaving: Leaving::No,
        }
    }

    /// Handles one event and appends the resulting effects to `effects`.
    ///
    /// Any event can also end the term because its lease has expired. It also starts the periodic work that
    /// is due: the exchange with redis, and the check of the witness, a file in Lustre on which each term
    /// locks its epoch.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        self.last_step = now.mono;
        // Check the time first: a renewal whose reply arrives after the expiry must not revive the term.
        if matches!(&self.role, Role::Active(term) if term.valid_until <= now.mono) {
            self.interrupt(Interruption::Expired, effects);
        }

        match event {
            Event::Tick => {}
            Event::Exchanged(result) => self.exchange_finished(now.mono, result, effects),
            Event::Witnessed(result) => self.witness_checked(now.mono, result, effects),
            // A mover has worked for a term with this epoch. If that term is newer than this daemon's term,
            // this daemon's term ends.
            Event::MoverReported(epoch) => self.epoch_reported(now.mono, epoch, effects),
            // The term has recovered the queue from redis.
            Event::Serving { may_lack_assignments } => self.term_is_serving(now.mono, may_lack_assignments),
            Event::Finished(finish) => self.term_finished(now.mono, finish),
            // Never lower the stored value, because movers may still have leases of the earlier, longer
            // length.
            Event::MoverLease(lease) => self.config.mover_lease = self.config.mover_lease.max(lease),
            // The process is exiting, so the next exchange deletes its member record without delay.
            Event::Leave => {
                self.leaving = Leaving::Requested;
                self.next_exchange = now.mono;
            }
        }

        self.review_removes_and_handover(now.mono, effects);
        self.check_witness_if_due(now.mono, effects);
        self.start_exchange_if_due(now, effects);
    }

    /// Returns the latest time at which [`Event::Tick`] must be sent.
    pub fn next_deadline(&self) -> Option<Mono> {
        let exchange = self.may_exchange().then_some(self.next_exchange);
        let witness = self.may_check_witness().then_some(self.witness.next_check);
        let (expiry, permit) = match &self.role {
            Role::Active(term) => (Some(term.valid_until), term.permit.next_change(self.last_step)),
            _ => (None, None),
        };
        [exchange, witness, expiry, permit].into_iter().flatten().min()
    }

    /// Returns whether the election has finished its work after [`Event::Leave`].
    pub fn has_left(&self) -> bool {
        self.leaving == Leaving::Done
    }

    /// Returns the reason why this daemon could not serve.
    pub(super) fn problem(&self, now: Mono) -> Option<String> {
        if self.witness_is_failing(now) {
            let cause = self.witness.error.as_deref().unwrap_or("MDT 0 is not responding");
            return Some(format!("cannot reach Lustre: {cause}"));
        }
        let (cause, _) = self.failure.as_ref().filter(|(_, until)| now < *until)?;
        Some(format!("could not start serving: {cause}"))
    }

    fn timing(&self) -> Timing {
        Timing {
            validity: self.config.validity(),
            timeout: self.config.timeout,
            mover_lease: self.config.mover_lease.max(self.other_mover_lease),
        }
    }

    fn interrupt(&mut self, reason: Interruption, effects: &mut Vec<Effect>) {
        if let Role::Active(term) = &self.role {
            self.role = Role::Stopping(term.lease.clone());
            effects.push(Effect::Interrupt(reason));
        }
    }

    /// Handles an epoch that was reported by a source other than redis.
    fn epoch_reported(&mut self, now: Mono, epoch: Epoch, effects: &mut Vec<Effect>) {
        if epoch > self.highest_epoch {
            self.highest_epoch = epoch;
            self.distrust_redis_until = Some(now + self.config.timeout * DISTRUST_REDIS_TIMEOUTS);
            self.interrupt(Interruption::Superseded(epoch), effects);
        }
    }

    fn term_is_serving(&mut self, now: Mono, may_lack_assignments: bool) {
        let timing = self.timing();
        let Role::Active(term) = &mut self.role else { return };
        self.failure = None;
        term.lease.serving = true;
        term.lease.has_all_assignments = true;
        // A mover of an earlier term may still be running a remove that this term would dispatch again.
        if may_lack_assignments {
            term.permit.restart_wait(now, timing);
        }
        self.next_exchange = now;
    }

    /// Handles the report that this daemon has stopped acting as the active one. After a clean finish or a
    /// failed start, the next exchange releases the lease. If only this daemon's disk has all requests, it
    /// becomes a standby without releasing the lease. Does nothing if there is no term.
    fn term_finished(&mut self, now: Mono, finish: Finish) {
        let lease = match std::mem::replace(&mut self.role, Role::Standby) {
            Role::Active(term) => term.lease,
            // An interrupted term cannot rule out that another term exists, so its successor must wait before
            // it dispatches removes.
            Role::Stopping(lease) => Lease { removes_allowed: false, ..lease },
            other => {
                self.role = other;
                return;
            }
        };

        let released = Lease { released: true, serving: false, ..lease };
        let released = match finish {
            // Redis lacks some requests, which are only on this daemon's disk. This daemon therefore does not
            // release the lease, and soon acquires it again.
            Finish::Interrupted => {
                self.no_acquire_before = now + self.config.write_interval();
                return;
            }
            Finish::NotStored(cause) => {
                self.record_failed_start(now, cause);
                self.no_acquire_before = now + self.config.write_interval();
                return;
            }

            // In these cases the lease is released, so that a standby need not wait for its timeout.
            Finish::Clean { successor } => Lease { clean: true, successor, ..released },
            Finish::Failed(cause) => {
                self.record_failed_start(now, cause);
                released
            }
        };

        // Give the other daemons one timeout to take the lease first.
        self.no_acquire_before = now + self.config.timeout;
        self.role = Role::Releasing { record: released, give_up_at: now + self.config.timeout };
        self.next_exchange = now;
    }

    /// Makes this daemon report itself as unhealthy for a while, so that a healthy standby takes the lease
    /// first.
    fn record_failed_start(&mut self, now: Mono, cause: String) {
        self.failure = Some((cause, now + self.config.timeout * FAILURE_TIMEOUTS));
    }

    /// Updates the permission to dispatch removes, and decides whether to hand over.
    fn review_removes_and_handover(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let timeout = self.config.timeout;
        let hand_over_delay = timeout * HAND_OVER_TIMEOUTS;
        let is_cut_off =
            self.config.has_epoch_locks && now.since(self.witness.last_success) >= hand_over_delay;
        let Role::Active(term) = &mut self.role else { return };
        let allowed = term.lease.serving && term.permit.allows(now);
        if std::mem::replace(&mut term.lease.removes_allowed, allowed) != allowed {
            effects.push(Effect::AllowRemoves(allowed));
        }
        if is_cut_off
            && !term.hand_over_requested
            && let Some(standby) = self.members.first_healthy(now, timeout, hand_over_delay)
        {
            term.hand_over_requested = true;
            effects.push(Effect::HandOver(standby.clone()));
        }
    }
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
