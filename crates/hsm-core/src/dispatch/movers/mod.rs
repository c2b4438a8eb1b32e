//! Movers: their sessions, leases and absence, the requests that they run, and how many more they may receive.
//!
//! [`Movers`] has no access to the queues. Operations that change both are methods of [`super::Dispatch`].

mod absence;
mod cancels;
mod copy_search;
mod hosts;
mod leases;
mod paused_archives;
mod policy;
mod policy_records;
mod quarantine;
mod refused;
mod registry;
mod sessions;
mod slow_start;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) use absence::Retired;
use cancels::Cancel;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::Ehlo;
use hosts::Host;
pub(crate) use paused_archives::ArchiveHealth;
pub use paused_archives::PausedArchive;
use paused_archives::Pauses;
use policy::Policies;
pub(crate) use policy::Policy;
pub(crate) use quarantine::Quarantine;
use refused::Refused;
pub use refused::RefusedMover;
pub(crate) use registry::Mover;
pub use registry::MoverChange;
use rustc_hash::FxHashMap;
pub(super) use sessions::SMALLEST_BUFFER;
pub(crate) use sessions::{Answer, Hello, Peer};

use crate::collections::{Deadlines, Interned, PACE, Slab};
use crate::context::Context;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::State;

/// All peers and movers.
#[derive(Debug, Default)]
pub(crate) struct Movers {
    entries: Slab<MoverId, Mover>,
    /// Connections, by the order in which they came.
    connected: BTreeMap<u64, MoverId>,
    /// Movers that are away, by the order in which they left.
    disconnected: BTreeMap<u64, MoverId>,
    conns: FxHashMap<ConnId, MoverId>,
    hosts: Interned<HostId, Box<str>, Host>,
    /// Second connections that claim the name of a host, their `ehlo`, and when the probe of the first connection ends.
    claims: BTreeMap<HostId, (ConnId, Ehlo, Mono)>,
    refused: Refused,
    /// Movers with our library, by name: what they run may be given to others.
    movable: BTreeSet<Arc<str>>,
    /// Movers with requests that go back to the queue, slice by slice.
    retiring: BTreeSet<MoverId>,
    cancels: FxHashMap<Handle, Cancel>,
    policies: Policies,
    pauses: Pauses,
    timers: Deadlines<MoverTimer>,
}

/// What is only shown of the movers, lent for reading.
pub(crate) struct MoversView<'a> {
    /// By the order in which they came.
    pub connected: &'a BTreeMap<u64, MoverId>,
    /// By the order in which they left.
    pub absent: &'a BTreeMap<u64, MoverId>,
    pub policies: &'a Policies,
    movers: &'a Movers,
}

/// The result of a [`MoverTimer`] that concerns other parts.
pub(crate) enum MoverDue {
    /// The allowance of the mover of this name, and perhaps more.
    Policy(Box<str>, Option<MoverChange>),
    /// Movers have had their time to come back after a restart: those in quarantine may be needed. Ends the timer.
    Quarantines,
    /// The requests of this disconnected mover go to other movers. Ends the timer.
    GraceEnded(MoverId),
}

/// The timers of the movers. Timers with equal deadlines fire in the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MoverTimer {
    /// The grace period of a disconnected mover is over.
    Grace(MoverId),
    /// The probe of a connection whose name a second connection claims is over.
    Probe(HostId),
    /// A mover's rate limit, slow start or quarantine may admit more requests.
    Policy,
    /// A paused archive is tried again.
    Archives,
}

impl Movers {
    pub fn timers(&self) -> &Deadlines<MoverTimer> {
        &self.timers
    }

    /// Removes a timer that has expired. [`Self::due`] follows.
    pub fn disarm(&mut self, timer: MoverTimer) {
        self.timers.clear(&timer);
    }

    pub fn view(&self) -> MoversView<'_> {
        MoversView {
            connected: &self.connected,
            absent: &self.disconnected,
            policies: &self.policies,
            movers: self,
        }
    }

    pub fn at(&self, mover: MoverId) -> &Mover {
        self.entries.at(mover)
    }

    pub fn peer(&self, conn: ConnId) -> Option<Peer> {
        self.conns.get(&conn).map(|&mover| Peer { conn, mover })
    }

    pub fn connected_movers(&self) -> impl Iterator<Item = MoverId> {
        self.connected.values().copied()
    }

    /// All records: connected ones, then the others.
    pub(super) fn everyone(&self) -> Vec<MoverId> {
        self.connected.values().chain(self.disconnected.values()).copied().collect()
    }

    /// A mover has a request from now on.
    pub(super) fn started(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let entry = self.entries.at_mut(mover);
        cx.table.link(&mut entry.active, Handle::NONE, handle);
        let kind = cx.table.at(handle).kind;
        entry.running[kind.at()] += 1;
        if kind == Kind::Archive {
            self.archive_started(cx, mover);
        }
    }

    /// It has the request no longer.
    pub(super) fn stopped(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let entry = self.entries.at_mut(mover);
        cx.table.unlink(&mut entry.active, handle);
        entry.running[cx.table.at(handle).kind.at()] -= 1;
        self.abort_try(handle);
    }

    /// It has sent a `done`, whatever comes of that: a cancel is too late.
    pub fn said_done(&mut self, cx: &mut Context, handle: Handle, good: bool) {
        self.drop_cancel(cx, handle);
        let entry = self.entries.at_mut(cx.table.at(handle).owner);
        entry.pace.add(PACE, cx.now.mono, good);
        if good && cx.table.at(handle).kind == Kind::Archive {
            entry.slow_start.succeeded(cx.now.mono);
        }
    }

    /// It has ended a request that was not cancelled.
    pub fn count_done(&mut self, cx: &mut Context, mover: MoverId, kind: Kind) {
        cx.counts.done[kind.at()] += 1;
        self.entries.at_mut(mover).done[kind.at()] += 1;
    }

    /// Does what is due; to be called until it returns `None` or a result that ends the timer.
    pub fn due(&mut self, cx: &mut Context, timer: MoverTimer, effects: &mut Effects) -> Option<MoverDue> {
        match timer {
            MoverTimer::Grace(mover) => return Some(MoverDue::GraceEnded(mover)),
            MoverTimer::Probe(host) => self.probe_ended(cx, host, effects),
            MoverTimer::Archives => self.pauses_due(cx),
            MoverTimer::Policy => return self.policy_due(cx),
        }
        None
    }

    /// Takes up a record of an earlier run that is no policy. Returns whether it was one of this part.
    pub fn recover(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        self.recovered_pause(cx, name, value) || self.recovered_movable(name)
    }

    /// Writes the records of what has changed in this step.
    pub fn persist(&mut self, cx: &Context, effects: &mut Effects) {
        self.record_quarantines(cx, effects);
        self.record_pauses(cx, effects);
    }

    /// # Panics
    /// When an invariant is broken.
    pub(super) fn check(&self, cx: &Context) {
        let mut active = BTreeSet::new();
        for mover in self.everyone() {
            let entry = self.entries.at(mover);
            let mut running = [0; 3];
            cx.table.walk(entry.active, |handle| {
                let request = cx.table.at(handle);
                assert_eq!((request.state, request.owner), (State::Running, mover));
                active.insert(handle);
                running[request.kind.at()] += 1;
            });
            assert_eq!(running, entry.running, "running counts of {}", entry.id);
            match entry.conn {
                Some(conn) => assert_eq!(self.conns.get(&conn), Some(&mover)),
                None => assert!(entry.waiting.is_none(), "who is away does not wait"),
            }
            if entry.host.is_some() {
                assert_eq!(self.hosts.at(entry.host).mover, mover);
            }
            for handle in &entry.cancels {
                assert!(self.cancels.contains_key(handle), "a cancel to be sent is known");
            }
        }
        assert_eq!(self.conns.len(), self.connected.len());
        let unsent: u64 =
            self.everyone().iter().map(|&mover| self.entries.at(mover).cancels.len() as u64).sum();
        assert_eq!(cx.counts.pending_cancel, unsent, "cancels to be sent");
        for handle in cx.table.handles() {
            assert_eq!(cx.table.at(handle).state == State::Running, active.contains(&handle));
        }
    }
}
