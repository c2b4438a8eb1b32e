//! Decides when a standby may take the lease, and prepares the term that would start with it.

use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::failover::Epoch;

use super::{ActiveTerm, Election, Leaving, milliseconds};
use crate::failover::lease::SeenLease;
use crate::failover::records::Lease;
use crate::failover::removes::RemovePermit;
use crate::failover::{Predecessor, Term};

/// Two daemons can compute an epoch from the same values. Each daemon therefore adds `id % EPOCH_SPREAD`,
/// where `id` is the random id of its process, so that the epochs rarely match.
const EPOCH_SPREAD: u64 = 1000;

impl Election {
    /// Returns the time from which this daemon may replace the lease that it has seen.
    pub(super) fn may_acquire_at(&self, seen: &SeenLease, now: Mono) -> Mono {
        let is_own = match (&seen.text, &seen.lease) {
            (None, _) => self.last_own_epoch == Some(self.highest_epoch),
            (_, lease) => lease.as_ref().is_some_and(|lease| lease.run == self.config.run && !lease.released),
        };
        let is_offered = seen.written_to_this_redis().is_some_and(|lease| {
            lease.released && lease.successor.as_ref().is_none_or(|name| *name == self.config.name)
        });

        // After its own interrupted term, a daemon may take the lease before the other daemons, because its
        // disk has changes that redis lacks.
        let mut at = if is_own || is_offered { seen.first_seen } else { seen.expiry(self.config.timeout) };

        // Let healthy standbys go first.
        if !is_own && self.problem(now).is_some() {
            at += self.config.timeout;
        }

        // `no_acquire_before` applies after a term of this daemon has ended. It does not apply if another
        // daemon later hands the lease back.
        if !is_offered || seen.lease.as_ref().is_some_and(|lease| lease.run == self.config.run) {
            at = at.max(self.no_acquire_before);
        }
        at.max(self.distrust_redis_until.unwrap_or(at))
    }

    /// Prepares a new term if this daemon may take the lease now.
    ///
    /// This changes nothing: the term starts only if redis accepts the new lease. Returns `None` before the
    /// lease has been read once, after a failed exchange, and while the daemon is exiting.
    pub(super) fn prepare_term(&self, now: Now) -> Option<(Term, ActiveTerm)> {
        let seen = self.seen_lease.as_ref()?;
        if self.leaving != Leaving::No
            || self.redis_error.is_some()
            || now.mono < self.may_acquire_at(seen, now.mono)
        {
            return None;
        }

        let epoch = self.new_epoch(now);

        // Redis can lose writes in a restart or a failover, including the assignments of requests to movers.
        // The assignments count as complete only under two conditions: the latest term has written its lease
        // to this same redis process, and `has_all_assignments` is set in that lease.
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

    /// Returns an epoch that exceeds all earlier epochs. It is at least the time on the clock, in case redis
    /// has lost the earlier epochs. It also exceeds the known epochs, in case the clock is behind.
    fn new_epoch(&self, now: Now) -> Epoch {
        let clock_micros = u64::try_from(now.wall.0 / 1000).unwrap_or(0);
        // Add an offset from the process's random id, so that two daemons rarely choose the same epoch.
        let spread = self.config.run % EPOCH_SPREAD;
        Epoch(self.highest_epoch.0.max(clock_micros).saturating_add(1 + spread))
    }

    /// Returns the initial state of a new term's permission to dispatch removes.
    ///
    /// A term usually has to wait until the movers of all other terms have stopped. It inherits the
    /// permission instead if its predecessor had finished that wait, and redis has lost nothing since.
    fn initial_remove_permit(&self, seen: &SeenLease, intact_lease: Option<&Lease>) -> RemovePermit {
        match (intact_lease, seen.written_after) {
            (Some(lease), Some(written_after)) if lease.removes_allowed => {
                // The predecessor's last check of the epoch locks in Lustre can be one timeout older than its
                // lease record.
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

        // A daemon that hangs during its term stays registered with Lustre. It remains a predecessor even if
        // other terms have started and ended since.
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
}
