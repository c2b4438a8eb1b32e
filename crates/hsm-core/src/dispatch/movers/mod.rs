//! Movers: their sessions, leases and grace periods, their running requests, and how many more they may
//! receive.
//!
//! [`Movers`] has no access to the queues. Operations that change both are methods of [`super::Dispatch`].

mod absence;
mod cancels;
mod copy_search;
mod hosts;
mod late_writes;
mod leases;
mod paused_archives;
mod policy;
mod policy_records;
mod quarantine;
mod refused;
mod registry;
mod sessions;
mod silence;
mod slow_start;
mod stuck;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use absence::Cleanup;
use cancels::Cancel;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::Ehlo;
use hosts::Host;
use late_writes::LateWriters;
pub use late_writes::StalledMover;
use paused_archives::Pauses;
pub(crate) use paused_archives::{ArchiveHealth, is_archive_error};
use policy::Policies;
pub(crate) use policy::Policy;
pub(crate) use quarantine::Quarantine;
use refused::Refused;
pub use refused::RefusedMover;
pub(crate) use registry::Mover;
pub use registry::MoverChange;
use rustc_hash::FxHashMap;
pub(super) use sessions::MIN_BUFFER_BYTES;
pub(crate) use sessions::{AcceptedEhlo, EHLO_TWICE, Peer, RecvReply};
pub use silence::UnresponsiveMover;
pub use stuck::StuckMover;

use crate::collections::{Deadlines, Interned, RATE_WINDOW, Slab};
use crate::context::Context;
use crate::effect::Effects;
use crate::errno::SUCCESS;
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::State;

/// All peers and movers.
#[derive(Debug, Default)]
pub(crate) struct Movers {
    entries: Slab<MoverId, Mover>,
    /// Connected peers, by the sequence number of their connection.
    connected: BTreeMap<u64, MoverId>,
    /// Disconnected movers, by the sequence number of their disconnection.
    disconnected: BTreeMap<u64, MoverId>,
    conns: FxHashMap<ConnId, MoverId>,
    hosts: Interned<HostId, Box<str>, Host>,
    /// Connections that claim the id of a connected mover. Each entry has the new connection, its `ehlo`, and
    /// the deadline for probing the existing connection.
    claims: BTreeMap<HostId, (ConnId, Ehlo, Mono)>,
    refused: Refused,
    /// The names of the movers that use this project's client library. Their restores can be moved to other
    /// movers.
    movable: BTreeSet<Arc<str>>,
    late_writers: LateWriters,
    /// Movers whose requests are being requeued in slices.
    losing_requests: BTreeSet<MoverId>,
    cancels: FxHashMap<Handle, Cancel>,
    policies: Policies,
    pauses: Pauses,
    timers: Deadlines<MoverTimer>,
}

/// A read-only view of the movers.
pub(crate) struct MoversView<'a> {
    /// Connected peers, in order of connection.
    pub connected: &'a BTreeMap<u64, MoverId>,
    /// Disconnected movers, in order of disconnection.
    pub absent: &'a BTreeMap<u64, MoverId>,
    pub policies: &'a Policies,
    movers: &'a Movers,
}

/// The result of a [`MoverTimer`] that the coordinator's other components must act on.
pub(crate) enum MoverTimerResult {
    /// The number of requests that the named mover can be given has possibly changed. The second field
    /// reports a change of the mover's quarantine.
    Policy(Box<str>, Option<MoverChange>),
    /// Movers have had time to reconnect after a restart, so check whether the quarantined movers are needed.
    /// No further result follows for this timer.
    Quarantines,
    /// The requests of this disconnected mover go to other movers. No further result follows for this timer.
    GraceEnded(MoverId),
    /// This connected mover has stopped renewing its lease. No further result follows for this timer.
    Unresponsive(MoverId),
    /// The lease of this unresponsive mover has expired. No further result follows for this timer.
    LeaseExpired(MoverId),
}

/// The timers of the movers. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MoverTimer {
    /// The grace period of a disconnected mover is over.
    Grace(MoverId),
    /// The probe of a connection has ended. It was started because a second connection claims the same mover
    /// name.
    Probe(HostId),
    /// A mover's rate limit, slow start or quarantine may admit more requests.
    Policy,
    /// A paused archive is tried again.
    Archives,
    /// A connected mover has missed a renewal of its lease, or the lease has expired.
    Silence(MoverId),
}

impl Movers {
    pub(crate) fn timers(&self) -> &Deadlines<MoverTimer> {
        &self.timers
    }

    /// Removes a timer that has expired. The caller then calls [`Self::timer_expired`].
    pub(crate) fn disarm(&mut self, timer: MoverTimer) {
        self.timers.clear(&timer);
    }

    pub(crate) fn view(&self) -> MoversView<'_> {
        MoversView {
            connected: &self.connected,
            absent: &self.disconnected,
            policies: &self.policies,
            movers: self,
        }
    }

    pub(crate) fn at(&self, mover: MoverId) -> &Mover {
        self.entries.at(mover)
    }

    pub(crate) fn peer(&self, conn: ConnId) -> Option<Peer> {
        self.conns.get(&conn).map(|&mover| Peer { conn, mover })
    }

    pub(crate) fn connected_movers(&self) -> impl Iterator<Item = MoverId> {
        self.connected.values().copied()
    }

    /// Returns all peers and movers, connected ones first.
    pub(super) fn everyone(&self) -> Vec<MoverId> {
        self.connected.values().chain(self.disconnected.values()).copied().collect()
    }

    /// Adds a request to the mover's running requests.
    pub(super) fn started(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let entry = self.entries.at_mut(mover);
        cx.table.link(&mut entry.active, Handle::NONE, handle);
        let kind = cx.table.at(handle).kind;
        if entry.running[kind.array_index()] == 0 {
            entry.last_progress[kind.array_index()] = cx.now.mono;
        }
        entry.running[kind.array_index()] += 1;
        if kind == Kind::Archive {
            self.archive_started(cx, mover);
        }
    }

    /// Removes a request from the mover's running requests.
    pub(super) fn stopped(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let entry = self.entries.at_mut(mover);
        cx.table.unlink(&mut entry.active, handle);
        entry.running[cx.table.at(handle).kind.array_index()] -= 1;
        entry.blocked_archives.remove(&handle);
        self.abort_trial(handle);
    }

    /// Records a mover's `done` for a request, with any status. A pending cancel is dropped, because it is
    /// too late.
    pub(crate) fn record_done_and_drop_cancel(&mut self, cx: &mut Context, handle: Handle, status: i32) {
        let has_succeeded = status == SUCCESS;
        self.drop_cancel(cx, handle);
        let entry = self.entries.at_mut(cx.table.at(handle).mover);
        entry.pace.add(RATE_WINDOW, cx.now.mono, has_succeeded);
        if has_succeeded && cx.table.at(handle).kind == Kind::Archive {
            entry.slow_start.succeeded(cx.now.mono);
        }
    }

    /// Counts a completed request that was not cancelled.
    pub(crate) fn count_done(&mut self, cx: &mut Context, mover: MoverId, kind: Kind) {
        cx.counts.done[kind.array_index()] += 1;
        let entry = self.entries.at_mut(mover);
        entry.done[kind.array_index()] += 1;
        entry.last_progress[kind.array_index()] = cx.now.mono;
    }

    /// Handles an expired timer. Call it again after a [`MoverTimerResult::Policy`], because more results can
    /// follow. Stop after `None` or any other result.
    pub(crate) fn timer_expired(
        &mut self,
        cx: &mut Context,
        timer: MoverTimer,
        effects: &mut Effects,
    ) -> Option<MoverTimerResult> {
        match timer {
            MoverTimer::Grace(mover) => return Some(MoverTimerResult::GraceEnded(mover)),
            MoverTimer::Probe(host) => self.probe_ended(cx, host, effects),
            MoverTimer::Archives => self.allow_due_trials(cx),
            MoverTimer::Silence(mover) => return Some(self.silence_timer_expired(cx, mover)),
            MoverTimer::Policy => return self.policy_timer_expired(cx),
        }
        None
    }

    /// Loads a store record about a paused archive or a mover's library. Returns `false` for any other
    /// record.
    pub(crate) fn recover(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        self.recovered_pause(cx, name, value)
            || self.recovered_movable(name)
            || self.recovered_late_writer(name)
    }

    /// Stores the quarantines and archive pauses that changed in this step.
    pub(crate) fn persist(&mut self, cx: &Context, effects: &mut Effects) {
        self.record_quarantines(cx, effects);
        self.record_pauses(cx, effects);
    }

    /// Checks that the running requests, connections, names and cancels of the movers agree with their
    /// indexes and with the table.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(super) fn check(&self, cx: &Context) {
        let mut active = BTreeSet::new();
        for mover in self.everyone() {
            // The mover's list has only requests that run on this mover, and their numbers by kind match the
            // mover's counters.
            let entry = self.entries.at(mover);
            let mut running = [0; 3];
            cx.table.walk(entry.active, |handle| {
                let request = cx.table.at(handle);
                assert_eq!((request.state, request.mover), (State::Running, mover));
                active.insert(handle);
                running[request.kind.array_index()] += 1;
            });
            assert_eq!(running, entry.running, "running counts of mover {}", entry.id);

            // The mover's connection, name and unsent cancels are in their indexes.
            match entry.conn {
                Some(conn) => assert_eq!(self.conns.get(&conn), Some(&mover)),
                None => assert!(entry.waiting.is_none(), "a disconnected mover must not be waiting in recv"),
            }
            if entry.host.is_some() {
                assert_eq!(self.hosts.at(entry.host).mover, mover);
            }
            for handle in &entry.cancels {
                assert!(self.cancels.contains_key(handle), "every unsent cancel must be in the cancel table");
            }
        }

        assert_eq!(self.conns.len(), self.connected.len());
        let unsent: u64 =
            self.everyone().iter().map(|&mover| self.entries.at(mover).cancels.len() as u64).sum();
        assert_eq!(cx.counts.pending_cancel, unsent, "number of unsent cancels");

        // Each running request is in the list of a mover.
        for handle in cx.table.handles() {
            assert_eq!(cx.table.at(handle).state == State::Running, active.contains(&handle));
        }
    }
}
