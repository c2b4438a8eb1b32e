//! The record of each peer and mover, and its creation and removal.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::{Features, Recv};
use coordinatool_hsm_protocol::report::MoverReport;

use super::MoverTimer;
use super::Movers;
use super::silence::Liveness;
use super::slow_start::SlowStart;
use crate::collections::Window;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::List;

/// A connected peer, or a disconnected mover.
#[derive(Debug, Default)]
pub(crate) struct Mover {
    /// The id from the mover's `ehlo`, or `host:port` if it sent none.
    pub id: Arc<str>,
    /// Distinguishes this record from others that reuse the same `MoverId`.
    pub serial: u64,
    /// The record's key in the map of connected or of disconnected movers.
    pub order: u64,
    pub conn: Option<ConnId>,
    /// The mover's interned name, or `NONE` for an anonymous peer.
    pub host: HostId,
    pub(super) sent_ehlo: bool,
    /// Whether the peer has sent an id or a `recv`. Other peers are only clients.
    pub is_mover: bool,
    /// The limits from the latest `recv` on the mover's current connection.
    pub recv: Option<Recv>,
    /// The limits from the latest `recv` on any of the mover's connections. They show what a mover accepts
    /// after it has reconnected and before it has asked for work.
    pub last_recv: Option<Recv>,
    /// The sequence number of the `recv` in which the mover is waiting, if any.
    pub waiting: Option<u64>,
    /// How many more requests the mover may be given across all kinds; `None` for no limit.
    pub allowance: Option<u32>,
    pub(super) slow_start: SlowStart,
    /// The sorted archive ids that the mover serves; empty for all.
    pub archive_ids: Vec<u32>,
    pub features: Features,
    /// The latest report on the mover's current or last connection.
    pub report: Option<Box<MoverReport>>,
    /// When the mover's lease expires, if it has one.
    pub lease_until: Option<Mono>,
    pub(super) liveness: Liveness,
    /// The mover's lease has expired, and it keeps its ARCHIVEs and REMOVEs. See `late_writes.rs`.
    pub(super) is_stalled: bool,
    /// The mover's running requests, in the order in which they were dispatched or claimed.
    pub active: List,
    /// Running requests whose sequence number is at most this value must be requeued.
    pub(super) reclaim_up_to: u64,
    pub running: [u32; 3],
    /// The running ARCHIVEs that wait for the restore of their file. They do not count against the limits
    /// that they would share with that restore.
    pub(super) blocked_archives: BTreeSet<Handle>,
    pub done: [u64; 3],
    /// For each kind, when a request has last completed, or has started while no other was running.
    pub(super) last_progress: [Mono; 3],
    /// The mover's completions in the last minute.
    pub pace: Window,
    /// Requests whose cancels have not been sent yet.
    pub cancels: VecDeque<Handle>,
    pub disconnected_at: Wall,
}

impl Mover {
    pub(crate) fn is_connected(&self) -> bool {
        self.conn.is_some()
    }

    /// Returns whether this is a connected mover, as opposed to a disconnected one or a client.
    pub(crate) fn is_connected_mover(&self) -> bool {
        self.is_connected() && self.is_mover
    }

    /// Returns whether the mover uses this project's client library instead of the C coordinatool's. Only
    /// this project's library supports leases.
    pub(crate) fn has_our_library(&self) -> bool {
        self.features.lease
    }

    /// Returns `false` for a connected mover that has stopped renewing its lease.
    pub(crate) fn is_responsive(&self) -> bool {
        self.liveness == Liveness::Responsive
    }

    /// Returns whether the mover serves this archive. A mover that listed no archive ids serves all.
    pub(crate) fn serves(&self, archive_id: u32) -> bool {
        self.archive_ids.is_empty() || self.archive_ids.contains(&archive_id)
    }

    pub(crate) fn load(&self) -> u64 {
        self.running.iter().map(|&running| u64::from(running)).sum()
    }

    /// Returns the number of running requests that change the archive.
    pub(crate) fn archives_and_removes(&self) -> u64 {
        self.load() - u64::from(self.running[Kind::Restore.array_index()])
    }

    /// Returns how many more requests of this kind the mover can take.
    pub(crate) fn room(&self, kind: usize) -> u32 {
        let Some(recv) = self.recv else {
            return 0;
        };
        let max = [recv.max_restore, recv.max_remove, recv.max_archive.or(self.slow_start.window)][kind];
        let room = max.map_or(u32::MAX, |max| max.saturating_sub(self.running[kind]));
        room.min(self.allowance.unwrap_or(u32::MAX))
    }
}

/// A change in the state of a mover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoverChange {
    /// The mover connected or reconnected.
    Connected,
    /// The mover disconnected. It keeps its requests during the grace period.
    Away,
    /// The mover was removed because it did not reconnect in time.
    Gone,
    /// An operator drained (`true`) or undrained (`false`) the mover.
    Drained(bool),
    /// An operator set or removed (`None`) a limit on the mover's concurrent requests.
    Limited(Option<u32>),
    /// The mover failed too often and is in quarantine until this time.
    Quarantined(Wall),
    /// The quarantine expired, and the mover gets one trial request.
    Trial,
    /// The quarantine has ended.
    Released,
}

impl Movers {
    pub(crate) fn set_report(&mut self, mover: MoverId, report: Box<MoverReport>) {
        self.entries.at_mut(mover).report = Some(report);
    }

    pub(crate) fn peer_named(&mut self, conn: ConnId, peer: String) {
        if let Some(&mover) = self.conns.get(&conn) {
            let entry = self.entries.at_mut(mover);
            if entry.host.is_none() {
                entry.id = peer.into();
            }
        }
    }

    /// Adds a disconnected mover for a host that has requests, and starts its grace period.
    pub(in crate::dispatch) fn add_absent(&mut self, cx: &mut Context, host: HostId) -> MoverId {
        let order = cx.table.next_sequence();
        let mover = Mover {
            id: (*self.host(host).name).into(),
            serial: order,
            order,
            host,
            sent_ehlo: true,
            is_mover: true,
            disconnected_at: cx.now.wall,
            ..Mover::default()
        };
        let mover = self.entries.insert(mover);
        self.disconnected.insert(order, mover);
        self.hosts.at_mut(host).mover = mover;
        self.timers.set(MoverTimer::Grace(mover), cx.now.mono + cx.config.client_grace);
        tracing::info!(
            mover = %self.entries.at(mover).id,
            "waiting for a disconnected mover that has requests assigned or queued"
        );
        mover
    }

    pub(super) fn remove(&mut self, mover: MoverId) {
        self.timers.clear(&MoverTimer::Silence(mover));
        *self.entries.at_mut(mover) = Mover::default();
        self.entries.remove(mover);
    }
}

impl Dispatch {
    /// Registers a new connection.
    pub(crate) fn connect(&mut self, cx: &mut Context, conn: ConnId, peer: String) {
        let order = cx.table.next_sequence();
        let mover = Mover {
            id: peer.into(),
            serial: order,
            order,
            conn: Some(conn),
            host: HostId::NONE,
            ..Mover::default()
        };
        let mover = self.movers.entries.insert(mover);
        self.movers.connected.insert(order, mover);
        self.movers.conns.insert(conn, mover);
        self.mover_added(cx, mover);
    }
}
