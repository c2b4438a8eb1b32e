//! The state machine of one daemon's part in the election.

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
const YIELD_TIMEOUTS: u32 = 10;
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
    pub(super) seen: Option<SeenLease>,
    /// The lease with the highest epoch that was read from any redis process.
    last_lease: Option<Lease>,
    pub(super) members: Members,
    /// The error of the last exchange, if it failed.
    pub(super) redis_error: Option<String>,
    /// The highest epoch that is known from any source.
    highest: Epoch,
    /// The epoch of this daemon's last term.
    last_own: Option<Epoch>,
    /// The `lease_ms` of the last other daemon that held the lease.
    other_mover_lease: Duration,
    /// Set while redis lacks an epoch that another source has reported: the end of the resulting wait.
    yield_until: Option<Mono>,
    /// This daemon does not take the lease before this time.
    hold_off_until: Mono,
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
    /// The term has finished, and this record must replace its lease before the given time.
    Releasing(Lease, Mono),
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
            seen: None,
            last_lease: None,
            members: Members::default(),
            redis_error: None,
            highest: Epoch::default(),
            last_own: None,
            yield_until: None,
            hold_off_until: now,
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
    /// Any event can also end the term because its lease has expired, and start the witness check and the
    /// exchange with redis that are due.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Vec<Effect>) {
        self.last_step = now.mono;
        // Check the time first: a renewal whose reply arrives after the expiry must not revive the term.
        if matches!(&self.role, Role::Active(term) if term.valid_until <= now.mono) {
            self.interrupt(Interruption::Expired, effects);
        }

        match event {
            Event::Tick => {}
            Event::Exchanged(result) => self.exchanged(now.mono, result, effects),
            Event::Witnessed(result) => self.witnessed(now.mono, result, effects),
            // An epoch that is higher than all known ones ends this daemon's term.
            Event::MoverReported(epoch) => self.learn(now.mono, epoch, effects),
            // `suspect` means that the store may lack assignments. It restarts the wait before removes are
            // allowed.
            Event::Serving { suspect } => self.serving(now.mono, suspect),
            Event::Finished(finish) => self.finished(now.mono, finish),
            // The value never decreases, because movers may still have leases of the earlier length.
            Event::MoverLease(lease) => self.config.mover_lease = self.config.mover_lease.max(lease),
            Event::Leave => {
                self.leaving = Leaving::Requested;
                self.next_exchange = now.mono;
            }
        }

        self.review_term(now.mono, effects);
        self.check_witness(now.mono, effects);
        self.exchange(now, effects);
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
        self.config.has_witness && now.since(self.witness.last_success) >= self.config.timeout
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
    fn learn(&mut self, now: Mono, epoch: Epoch, effects: &mut Vec<Effect>) {
        if epoch > self.highest {
            self.highest = epoch;
            self.yield_until = Some(now + self.config.timeout * YIELD_TIMEOUTS);
            self.interrupt(Interruption::Superseded(epoch), effects);
        }
    }

    fn serving(&mut self, now: Mono, suspect: bool) {
        let timing = self.timing();
        let Role::Active(term) = &mut self.role else { return };
        self.failure = None;
        term.lease.serving = true;
        term.lease.complete = true;
        if suspect {
            term.permit.restart_wait(now, timing);
        }
        self.next_exchange = now;
    }

    /// Handles the shell's report that the term has finished. After a clean finish or a failed start, the
    /// next exchange releases the lease. If only this daemon's disk has all requests, it becomes a standby
    /// without releasing the lease. Does nothing if there is no term.
    fn finished(&mut self, now: Mono, finish: Finish) {
        let lease = match std::mem::replace(&mut self.role, Role::Standby) {
            Role::Active(term) => term.lease,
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
                self.hold_off_until = now + self.config.write_interval();
                return;
            }
            Finish::NotStored(cause) => {
                self.failure = Some((cause, now + self.config.timeout * FAILURE_TIMEOUTS));
                self.hold_off_until = now + self.config.write_interval();
                return;
            }

            Finish::Clean { successor } => Lease { clean: true, successor, ..released },
            Finish::Failed(cause) => {
                self.failure = Some((cause, now + self.config.timeout * FAILURE_TIMEOUTS));
                released
            }
        };

        // Give the other daemons one timeout to take the lease first.
        self.hold_off_until = now + self.config.timeout;
        self.role = Role::Releasing(released, now + self.config.timeout);
        self.next_exchange = now;
    }

    /// Updates the permission to dispatch removes, and decides whether to hand over.
    fn review_term(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let timeout = self.config.timeout;
        let hand_over_delay = timeout * HAND_OVER_TIMEOUTS;
        let is_cut_off = self.config.has_witness && now.since(self.witness.last_success) >= hand_over_delay;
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
        self.config.has_witness && self.witness.pending.is_none()
    }

    fn check_witness(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if self.may_check_witness() && self.witness.next_check <= now {
            let epoch = if let Role::Active(term) = &self.role { Some(term.lease.epoch) } else { None };
            self.witness.pending = Some((now, epoch));
            self.witness.next_check = now + self.config.write_interval();
            effects.push(Effect::CheckWitness(epoch));
        }
    }

    /// Handles the result of a witness check, which is the highest epoch that another daemon has locked in
    /// Lustre. The term ends if that epoch equals the epoch of the term, or is higher than all known ones.
    /// Otherwise, the check counts toward the permission to dispatch removes. An error is only recorded.
    fn witnessed(&mut self, now: Mono, result: Result<Option<Epoch>, String>, effects: &mut Vec<Effect>) {
        let Some((sent, locked)) = self.witness.pending.take() else { return };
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
            self.learn(now, other, effects);
            // Two daemons have chosen the same epoch. Both stop, and choose higher ones.
            if matches!(&self.role, Role::Active(term) if term.lease.epoch == other) {
                self.interrupt(Interruption::Superseded(other), effects);
            }
        }

        // The check counts for remove requests only if it has locked the epoch of the present term.
        let timing = self.timing();
        if let Role::Active(term) = &mut self.role
            && locked == Some(term.lease.epoch)
        {
            term.permit.confirm(now, sent, highest_other, timing);
        }
    }

    fn may_exchange(&self) -> bool {
        self.in_flight.is_none() && self.leaving != Leaving::Done
    }

    /// Starts the next exchange with redis if it is due.
    ///
    /// Only one exchange is in progress at a time. Each reads the lease, and may also take, renew or release
    /// it, depending on this daemon's role.
    fn exchange(&mut self, now: Now, effects: &mut Vec<Effect>) {
        if !self.may_exchange() || self.next_exchange > now.mono {
            return;
        }
        let is_active = matches!(self.role, Role::Active(_));
        let mut exchange = Exchange::default();

        // The swap succeeds only if the same redis process still has the record that was last read. Of
        // several daemons that have read the same lease, only one can therefore replace it.
        let (new_lease, mut purpose) = self.prepare_lease(now);
        if let (Some(lease), Some(seen)) = (new_lease, &self.seen) {
            let new = records::to_text(&lease);
            exchange.swap = Some(Swap { process: seen.process.clone(), expected: seen.text.clone(), new });
        }

        // The same exchange maintains the member records. A daemon that exits deletes its own.
        if is_active {
            exchange.forget = self.members.abandoned(now.mono);
        }
        if self.leaving == Leaving::Requested && matches!(self.role, Role::Standby) {
            exchange.forget = vec![self.config.name.clone()];
            purpose = Purpose::Leave;
        } else if self.next_member_update <= now.mono {
            exchange.member = Some(self.member_record(now.mono));
        }

        let interval = if self.redis_error.is_some() {
            self.config.write_interval() / 2
        } else if is_active {
            self.config.write_interval()
        } else {
            self.config.poll_interval()
        };
        self.in_flight = Some(InFlight { sent: now.mono, purpose });
        self.next_exchange = now.mono + interval;
        effects.push(Effect::Exchange(exchange));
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
            Role::Releasing(lease, _) => (Some(lease.clone()), Purpose::Read),
            Role::Stopping(_) => (None, Purpose::Read),
            Role::Standby => match self.acquisition(now) {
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
            (None, _) => self.last_own == Some(self.highest),
            (_, lease) => lease.as_ref().is_some_and(|lease| lease.run == self.config.run && !lease.released),
        };
        let is_offered = seen.reliable().is_some_and(|lease| {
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
            at = at.max(self.hold_off_until);
        }
        at.max(self.yield_until.unwrap_or(at))
    }

    /// Prepares a new term if this daemon may take the lease now.
    ///
    /// This changes nothing: the term starts only if redis accepts the new lease. Returns `None` before the
    /// lease has been read once, after a failed exchange, and while the daemon is exiting.
    fn acquisition(&self, now: Now) -> Option<(Term, ActiveTerm)> {
        let seen = self.seen.as_ref()?;
        if self.leaving != Leaving::No
            || self.redis_error.is_some()
            || now.mono < self.may_acquire_at(seen, now.mono)
        {
            return None;
        }

        // The epoch must exceed all earlier ones. The clock ensures that even if redis has lost them, and the
        // known epochs ensure it even if the clock is behind.
        let clock_micros = u64::try_from(now.wall.0 / 1000).unwrap_or(0);
        let epoch =
            Epoch(self.highest.0.max(clock_micros).saturating_add(1 + self.config.run % EPOCH_SPREAD));

        // The store has every assignment only if the latest term has written its lease to this very redis
        // process, and has marked it as complete.
        let previous = seen.reliable().filter(|lease| lease.complete && lease.epoch >= self.highest);
        // A predecessor that was allowed to dispatch removes can spare this term the wait before its own.
        let permit = match previous.filter(|lease| lease.removes_allowed).zip(seen.written_after) {
            // The predecessor's last witness check can be one timeout older than its record.
            Some((lease, at)) => RemovePermit::inherited(lease.epoch, at - self.config.timeout),
            None => RemovePermit::default(),
        };

        let lease = Lease {
            epoch,
            holder: self.config.name.clone(),
            run: self.config.run,
            lustre_client: self.config.identity.lustre_client.clone(),
            redis_process: seen.process.clone(),
            timeout_ms: milliseconds(self.config.timeout),
            mover_lease_ms: milliseconds(self.config.mover_lease),
            complete: previous.is_some(),
            ..Lease::default()
        };

        // The term is counted from now, before the exchange is sent, so it ends before a standby can take
        // over.
        let valid_until = now.mono + self.config.validity();
        let term = Term {
            epoch,
            valid_until,
            redis_process: seen.process.clone(),
            intact: previous.is_some(),
            predecessors: self.predecessors(),
        };
        Some((term, ActiveTerm { lease, valid_until, permit, hand_over_requested: false }))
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
    fn exchanged(&mut self, now: Mono, result: Result<Observation, String>, effects: &mut Vec<Effect>) {
        let Some(InFlight { sent, purpose }) = self.in_flight.take() else { return };

        // Whether redis has replaced the lease with the record that this exchange carried.
        let swapped = result.as_ref().is_ok_and(|observation| observation.swapped);
        match result {
            Ok(observation) => self.observe(now, sent, observation),
            Err(error) => {
                self.redis_error = Some(error);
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
        if let Role::Releasing(lease, until) = &self.role {
            let current = self.seen.as_ref().and_then(SeenLease::reliable);
            let is_held = current.is_some_and(|current| current.epoch == lease.epoch && !current.released);
            if !is_held || *until <= now {
                self.role = Role::Standby;
                self.next_exchange = now;
            }
        }
    }

    /// Updates what this daemon knows about the lease, the highest epoch and the other daemons from a
    /// successful exchange that was sent at `sent`. It does not change the daemon's role, but may bring a
    /// standby's next exchange forward.
    fn observe(&mut self, now: Mono, sent: Mono, observation: Observation) {
        let Observation { process, lease, members, generation, .. } = observation;
        self.redis_error = None;

        // This daemon has been yielding because its redis seemed to be a replaced master. Now it reaches
        // another one.
        if self.seen.as_ref().is_some_and(|seen| seen.process != process) {
            self.yield_until = None;
        }

        let seen = SeenLease::update(self.seen.take(), process, lease, sent, now);
        if let Some(lease) = &seen.lease {
            // This redis has the highest known epoch, so there is no more reason to take it for a replaced
            // master.
            if lease.epoch >= self.highest {
                self.highest = Epoch::checked(lease.epoch.0).unwrap_or(self.highest);
                self.yield_until = None;
            }
            if self.last_lease.as_ref().is_none_or(|last| last.epoch <= lease.epoch) {
                self.last_lease = Some(lease.clone());
            }
            if lease.run != self.config.run {
                self.other_mover_lease = recorded_time(lease.mover_lease_ms);
            }
        }

        self.highest = self.highest.max(Epoch::checked(generation).unwrap_or_default());
        self.members.update(now, self.config.timeout, &self.config.name, members);

        // Do not let the polling interval delay a takeover.
        if matches!(self.role, Role::Standby) && self.leaving == Leaving::No {
            self.next_exchange = self.next_exchange.min(self.may_acquire_at(&seen, now));
        }
        self.seen = Some(seen);
    }

    fn acquired(&mut self, now: Mono, sent: Mono, new: (Term, ActiveTerm), effects: &mut Vec<Effect>) {
        let (term, mut active) = new;
        // The reply came too late, or a higher epoch was reported in the meantime.
        if term.valid_until <= now || term.epoch < self.highest || self.leaving != Leaving::No {
            return;
        }
        if !self.config.has_witness {
            active.permit.confirm(now, sent, None, self.timing());
        }
        self.last_own = Some(term.epoch);
        self.role = Role::Active(Box::new(active));
        self.witness.next_check = now;
        self.next_exchange = sent + self.config.write_interval();
        effects.push(Effect::Lead(term));
    }

    fn renewed(&mut self, now: Mono, sent: Mono, epoch: Epoch, swapped: bool, effects: &mut Vec<Effect>) {
        let timing = self.timing();
        let (Role::Active(term), Some(seen)) = (&mut self.role, &self.seen) else { return };
        if term.lease.epoch != epoch {
            return;
        }

        if seen.process != term.lease.redis_process {
            self.interrupt(Interruption::RedisChanged, effects);
        } else if seen.lease.as_ref().is_none_or(|lease| lease.epoch != epoch) || self.highest > epoch {
            self.interrupt(Interruption::LeaseLost, effects);
        } else if swapped {
            // Count from when the renewal was sent. Standbys count from when they see it, which is later.
            term.valid_until = sent + timing.validity;
            if !self.config.has_witness {
                term.permit.confirm(now, sent, None, timing);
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
