//! The state machine of one daemon's part in the election.
//!
//! An *exchange* is one call to redis, which reads the lease and may replace it. A *swap* is that
//! replacement, and succeeds only if the lease has not changed since it was last read. A term's *permit*
//! decides when it may dispatch removes.

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::failover::{Epoch, Exchange, Observation, Swap};

use super::lease::{SeenLease, recorded_time};
use super::members::Members;
use super::records::{self, Lease, Member};
use super::removes::{RemovePermit, Timing};
use super::{Config, Effect, Event, Finish, Interruption, Predecessor, Term};

/// A daemon that learns of an epoch that its redis does not have waits this many timeouts before it takes the
/// lease. Its redis is probably a replaced master, and the two daemons would otherwise keep deposing each
/// other.
const DISTRUST_REDIS_TIMEOUTS: u32 = 10;
/// An active daemon hands over when a standby has reached Lustre for this many timeouts and it has not.
const HAND_OVER_TIMEOUTS: u32 = 3;
/// After a term has failed to start, the daemon reports itself as unhealthy for this many timeouts.
const FAILURE_TIMEOUTS: u32 = 5;
/// Daemons that compute an epoch from the same values add a part of their random id, up to this number.
const EPOCH_SPREAD: u64 = 1000;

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
    /// Set while redis lacks an epoch that another source has reported: the end of the resulting wait.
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
    /// When the pending check was sent, and the epoch that it locks.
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
            // A mover has worked for a term with this epoch. If that is newer than this daemon's term, the
            // latter ends.
            Event::MoverReported(epoch) => self.epoch_reported(now.mono, epoch, effects),
            // The term has recovered the queue from redis.
            Event::Serving { may_lack_assignments } => self.term_is_serving(now.mono, may_lack_assignments),
            Event::Finished(finish) => self.term_finished(now.mono, finish),
            // The value never decreases, because movers may still have leases of the earlier length.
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

    fn witness_is_failing(&self, now: Mono) -> bool {
        self.config.has_epoch_locks && now.since(self.witness.last_success) >= self.config.timeout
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
            // Only this daemon's disk has all requests, so it does not release the lease, and soon takes it
            // again.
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

    /// Makes this daemon report itself as unhealthy for a while, so that healthy standbys go first.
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

    fn may_check_witness(&self) -> bool {
        self.config.has_epoch_locks && self.witness.pending.is_none()
    }

    fn check_witness_if_due(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.may_check_witness() && self.witness.next_check <= now {
            let epoch = if let Role::Active(term) = &self.role { Some(term.lease.epoch) } else { None };
            self.witness.pending = Some((now, epoch));
            self.witness.next_check = now + self.config.write_interval();
            effects.push(Effect::CheckWitness(epoch));
        }
    }

    /// Handles the result of a check of the witness, a file in Lustre on which each term locks its epoch. The
    /// result is the highest epoch that another daemon has locked, even one that uses another redis master.
    ///
    /// The term ends if that epoch equals its own, or is higher than all known ones. An error is only
    /// recorded.
    fn witness_checked(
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

        // A remove that runs twice can destroy data, so removes are dispatched only shortly after such a
        // check has found no newer term. A check that was sent before this term began has not locked its
        // epoch, and does not count.
        let timing = self.timing();
        if let Role::Active(term) = &mut self.role
            && locked_epoch == Some(term.lease.epoch)
        {
            term.permit.record_witness_check(now, sent, highest_other, timing);
        }
    }

    fn may_exchange(&self) -> bool {
        self.in_flight.is_none() && self.leaving != Leaving::Done
    }

    /// Starts the next exchange with redis if it is due.
    ///
    /// Only one exchange is in progress at a time. Each reads the lease, and may also take, renew or release
    /// it, depending on this daemon's role.
    fn start_exchange_if_due(&mut self, now: Now, effects: &mut Vec<Effect>) {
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

    /// Returns the time from which this daemon may replace the lease that it has seen.
    fn may_acquire_at(&self, seen: &SeenLease, now: Mono) -> Mono {
        let is_own = match (&seen.text, &seen.lease) {
            (None, _) => self.last_own_epoch == Some(self.highest_epoch),
            (_, lease) => lease.as_ref().is_some_and(|lease| lease.run == self.config.run && !lease.released),
        };
        let is_offered = seen.written_to_this_redis().is_some_and(|lease| {
            lease.released && lease.successor.as_ref().is_none_or(|name| *name == self.config.name)
        });

        // A daemon goes first after its own interrupted term, because its disk has changes that redis lacks.
        let mut at = if is_own || is_offered { seen.first_seen } else { seen.expiry(self.config.timeout) };

        // Let healthy standbys go first.
        if !is_own && self.problem(now).is_some() {
            at += self.config.timeout;
        }

        // The hold-off applies to this daemon's own record, not to a later handover back to it.
        if !is_offered || seen.lease.as_ref().is_some_and(|lease| lease.run == self.config.run) {
            at = at.max(self.no_acquire_before);
        }
        at.max(self.distrust_redis_until.unwrap_or(at))
    }

    /// Prepares a new term if this daemon may take the lease now.
    ///
    /// This changes nothing: the term starts only if redis accepts the new lease. Returns `None` before the
    /// lease has been read once, after a failed exchange, and while the daemon is exiting.
    fn prepare_term(&self, now: Now) -> Option<(Term, ActiveTerm)> {
        let seen = self.seen_lease.as_ref()?;
        if self.leaving != Leaving::No
            || self.redis_error.is_some()
            || now.mono < self.may_acquire_at(seen, now.mono)
        {
            return None;
        }

        let epoch = self.new_epoch(now);

        // Redis can lose writes in a restart or a failover. It has every assignment of a request to a mover
        // only if the latest term has written its lease to this very redis process, and has confirmed that
        // there.
        let intact_lease = seen
            .written_to_this_redis()
            .filter(|lease| lease.has_all_assignments && lease.epoch >= self.highest_epoch);
        let is_store_intact = intact_lease.is_some();
        let permit = self.initial_remove_permit(seen, intact_lease);

        let lease = Lease {
            epoch,
            holder: self.config.name.clone(),
            run: self.config.run,
            lustre_client: self.config.identity.lustre_client.clone(),
            redis_process: seen.process.clone(),
            timeout_ms: milliseconds(self.config.timeout),
            mover_lease_ms: milliseconds(self.config.mover_lease),
            has_all_assignments: is_store_intact,
            ..Lease::default()
        };

        // The term is counted from now, before the exchange is sent, so it ends before a standby can take
        // over.
        let valid_until = now.mono + self.config.validity();
        let term = Term {
            epoch,
            valid_until,
            redis_process: seen.process.clone(),
            intact: is_store_intact,
            predecessors: self.predecessors(),
        };
        Some((term, ActiveTerm { lease, valid_until, permit, hand_over_requested: false }))
    }

    /// Returns an epoch that exceeds all earlier ones. The clock ensures that even if redis has lost them,
    /// and the known epochs ensure it even if the clock is behind.
    fn new_epoch(&self, now: Now) -> Epoch {
        let clock_micros = u64::try_from(now.wall.0 / 1000).unwrap_or(0);
        // This part of the process's random id keeps most daemons from choosing the same epoch.
        let spread = self.config.run % EPOCH_SPREAD;
        Epoch(self.highest_epoch.0.max(clock_micros).saturating_add(1 + spread))
    }

    /// Returns the permission to dispatch removes with which a new term starts. A term usually has to wait
    /// until the movers of all other terms have stopped. A predecessor that had completed that wait passes
    /// its permission on, if redis has lost nothing since.
    fn initial_remove_permit(&self, seen: &SeenLease, intact_lease: Option<&Lease>) -> RemovePermit {
        match (intact_lease, seen.written_after) {
            (Some(lease), Some(written_after)) if lease.removes_allowed => {
                // The predecessor's last witness check can be one timeout older than its record.
                RemovePermit::inherited(lease.epoch, written_after - self.config.timeout)
            }
            _ => RemovePermit::default(),
        }
    }

    /// Returns the other processes whose terms have not ended cleanly.
    fn predecessors(&self) -> Vec<Predecessor> {
        let last = self.last_lease.as_ref();
        let mut predecessors = Vec::new();
        if let Some(lease) = last
            && !lease.clean
            && lease.run != self.config.run
        {
            predecessors.push(self.predecessor(&lease.holder, lease.lustre_client.clone()));
        }

        // A daemon that hangs stays registered while any number of later terms come and go.
        for (name, peer) in self.members.iter() {
            if peer.record.in_term && last.is_none_or(|lease| lease.holder != *name) {
                predecessors.push(self.predecessor(name, peer.record.identity.lustre_client.clone()));
            }
        }
        predecessors
    }

    fn predecessor(&self, name: &str, lustre_client: Option<String>) -> Predecessor {
        let identity = self.members.get(name).map(|peer| &peer.record.identity);
        let address =
            identity.and_then(|identity| identity.mover_address.as_ref().or(identity.tls_address.as_ref()));
        Predecessor { name: name.to_owned(), lustre_client, address: address.cloned() }
    }

    /// Handles the result of the exchange with redis that is in progress. Depending on its purpose, this
    /// starts, extends or ends a term, or finishes the release of the lease. A daemon that is exiting counts
    /// as having left even if its last exchange failed.
    fn exchange_finished(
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

        // A release is repeated until redis shows it, or until the lease has timed out anyway.
        if let Role::Releasing { record, give_up_at } = &self.role {
            let current = self.seen_lease.as_ref().and_then(SeenLease::written_to_this_redis);
            let is_held = current.is_some_and(|current| current.epoch == record.epoch && !current.released);
            if !is_held || *give_up_at <= now {
                self.role = Role::Standby;
                self.next_exchange = now;
            }
        }
    }

    /// Updates what this daemon knows about the lease, the highest epoch and the other daemons from a
    /// successful exchange that was sent at `sent`. It does not change the daemon's role, but may bring a
    /// standby's next exchange forward.
    fn record_observation(&mut self, now: Mono, sent: Mono, observation: Observation) {
        let Observation { process, lease, members, generation, .. } = observation;
        self.redis_error = None;

        // A daemon that has heard of an epoch which its redis lacks does not take the lease for a while,
        // because that redis is probably a replaced master. The wait ends when it reaches another redis
        // process.
        if self.seen_lease.as_ref().is_some_and(|seen| seen.process != process) {
            self.distrust_redis_until = None;
        }

        let seen = SeenLease::update(self.seen_lease.take(), process, lease, sent, now);
        if let Some(lease) = &seen.lease {
            // That wait also ends when this redis has the highest known epoch. An invalid epoch is ignored.
            if lease.epoch >= self.highest_epoch {
                self.highest_epoch = Epoch::checked(lease.epoch.0).unwrap_or(self.highest_epoch);
                self.distrust_redis_until = None;
            }
            // A later term of this daemon needs these: who its predecessor is, and how long that daemon's
            // movers may keep working.
            if self.last_lease.as_ref().is_none_or(|last| last.epoch <= lease.epoch) {
                self.last_lease = Some(lease.clone());
            }
            if lease.run != self.config.run {
                self.other_mover_lease = recorded_time(lease.mover_lease_ms);
            }
        }

        // Each term also writes its epoch next to the queue, as its generation.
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
            // Count from when the renewal was sent. Standbys count from when they see it, which is later.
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

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
