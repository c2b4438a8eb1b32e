//! Movers: their sessions, leases and absence, what they run, and what they may be given.
//!
//! It knows no queue and no MDT: where a mover may be given more or less from now on, that is returned. Others may read a
//! [`Mover`]; it is changed only here.
//!
//! Its face:
//! - a peer comes: `connect`, `peer_named`, `ehlo`, `ehlo_bad_archive_id`, `answer_early`, `relink_active`, `welcome`,
//!   `renew_lease`
//! - it asks and works: `recv`, `stop_waiting`, `keep_waiting`, `started`, `try_archive`, `cancel`, `drop_cancel`,
//!   `said_done`, `count_done`, `stopped`
//! - it goes: `disconnect`, `begin_grace`, `successor`, `retire`, `next_retired`, `renew_grace`, `forget`
//! - what it may be given: `order`, `resume`, `judge_mover`, `judge_archive`, `release_if_needed`, `review_pauses_later`
//! - copies that it did not find: `next_for_copy`, `untried_for_copy`, `blame_for_missed_copy`
//! - what it may be given, for dispatch: `refresh_allowance`, `charge_mover`, `discharge_mover`, `review_pauses`
//! - names: `name_hosts`, `intern_host`, `pin_located`, `add_absent`
//! - time and the store: `due`, `persist`, `recover`, `recover_policy`
//! - who is there (reads): `at`, `host`, `of_connection`, `mover_named`, `connected_of`, `connected_movers`, `everyone`,
//!   `is_introduced`, `lives`
//! - rules (reads): `policy`, `is_barred`, `mover_opens`, `quarantined`, `is_kept_from`, `kept_from`, `is_closed`,
//!   `leaves_batches`, `may_be_bound`, `cancel_of`, `check`
//! - what is only shown: `view`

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

pub(super) use absence::Retired;
use cancels::Cancel;
use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::index::NIL;
use coordinatool_hsm_protocol::message::Ehlo;
use hosts::Host;
pub(super) use paused_archives::ArchiveHealth;
pub use paused_archives::PausedArchive;
use paused_archives::Pauses;
use policy::Policies;
pub(super) use policy::Policy;
pub(super) use quarantine::Quarantine;
use refused::Refused;
pub use refused::RefusedMover;
pub(super) use registry::Mover;
pub use registry::MoverChange;
use rustc_hash::FxHashMap;
pub(super) use sessions::{Answer, Hello, SMALLEST_BUFFER};

use crate::collections::{Interned, PACE, Slab};
use crate::context::Context;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::table::{Handle, State};
use crate::timers::Timer;

/// All peers and movers.
#[derive(Debug, Default)]
pub(super) struct Movers {
    entries: Slab<Mover>,
    /// Connections, by the order in which they came.
    connected: BTreeMap<u64, u32>,
    /// Movers that are away, by the order in which they left.
    disconnected: BTreeMap<u64, u32>,
    conns: FxHashMap<ConnId, u32>,
    hosts: Interned<Box<str>, Host>,
    /// Second connections that claim the name of a host, their `ehlo`, and when the probe of the first connection ends.
    claims: BTreeMap<u32, (ConnId, Ehlo, Mono)>,
    refused: Refused,
    /// Movers with our library, by name: what they run may be given to others.
    movable: BTreeSet<Arc<str>>,
    /// Movers with requests that go back to the queue, slice by slice.
    retiring: BTreeSet<u32>,
    cancels: FxHashMap<Handle, Cancel>,
    policies: Policies,
    pauses: Pauses,
}

/// What is only shown of the movers, lent for reading.
pub(super) struct MoversView<'a> {
    /// By the order in which they came.
    pub connected: &'a BTreeMap<u64, u32>,
    /// By the order in which they left.
    pub absent: &'a BTreeMap<u64, u32>,
    pub policies: &'a Policies,
    movers: &'a Movers,
}

/// What time has changed of what movers may be given.
pub(super) enum PolicyDue {
    /// The allowance of the mover of this name, and perhaps more.
    Of(Box<str>, Option<MoverChange>),
    /// Movers have had their time to come back after a restart: those in quarantine may be needed. This comes last.
    Quarantines,
}

impl Movers {
    pub fn view(&self) -> MoversView<'_> {
        MoversView {
            connected: &self.connected,
            absent: &self.disconnected,
            policies: &self.policies,
            movers: self,
        }
    }

    pub fn at(&self, mover: u32) -> &Mover {
        self.entries.at(mover)
    }

    pub fn of_connection(&self, conn: ConnId) -> Option<u32> {
        self.conns.get(&conn).copied()
    }

    pub fn connected_movers(&self) -> impl Iterator<Item = u32> {
        self.connected.values().copied()
    }

    /// All records: connected ones, then the others.
    pub fn everyone(&self) -> Vec<u32> {
        self.connected.values().chain(self.disconnected.values()).copied().collect()
    }

    /// A mover has a request from now on.
    pub fn started(&mut self, cx: &mut Context, handle: Handle, mover: u32) {
        let entry = self.entries.at_mut(mover);
        cx.table.link(&mut entry.active, NIL, handle);
        let kind = cx.table.at(handle).kind;
        entry.running[kind.at()] += 1;
        if kind == Kind::Archive {
            self.archive_started(cx, mover);
        }
    }

    /// It has the request no longer.
    pub fn stopped(&mut self, cx: &mut Context, handle: Handle, mover: u32) {
        let entry = self.entries.at_mut(mover);
        cx.table.unlink(&mut entry.active, handle);
        entry.running[cx.table.at(handle).kind.at()] -= 1;
        self.abort_try(cx, handle);
    }

    /// It has sent a `done`, whatever comes of that: a cancel is too late.
    pub fn said_done(&mut self, cx: &mut Context, handle: Handle, mover: u32, good: bool) {
        self.drop_cancel(cx, handle);
        let entry = self.entries.at_mut(mover);
        entry.pace.add(PACE, cx.now.mono, good);
        if good && cx.table.at(handle).kind == Kind::Archive {
            entry.slow_start.succeeded(cx.now.mono);
        }
    }

    /// It has ended a request that was not cancelled.
    pub fn count_done(&mut self, cx: &mut Context, mover: u32, kind: Kind) {
        cx.counts.done[kind.at()] += 1;
        self.entries.at_mut(mover).done[kind.at()] += 1;
    }

    /// Does what is due; to be called until it returns `None`.
    pub fn due(&mut self, cx: &mut Context, timer: Timer, effects: &mut Effects) -> Option<PolicyDue> {
        match timer {
            Timer::Probe(host) => self.probe_ended(cx, host, effects),
            Timer::Archives => self.pauses_due(cx),
            Timer::Policy => return self.policy_due(cx),
            _ => unreachable!("{timer:?} is another part's"),
        }
        None
    }

    /// Takes up a record of an earlier run that is no policy. Returns whether it was one of this part.
    pub fn recover(&mut self, cx: &mut Context, name: &str, value: &str) -> bool {
        self.recovered_pause(cx, name, value) || self.recovered_movable(name)
    }

    /// Writes the records of what has changed in this step.
    pub fn persist(&mut self, cx: &Context, effects: &mut Effects) {
        self.record_quarantines(cx, effects);
        self.record_pauses(cx, effects);
    }

    /// # Panics
    /// When an invariant is broken.
    pub fn check(&self, cx: &Context) {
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
            if entry.host != NIL {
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
