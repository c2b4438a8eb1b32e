//! Connections and movers: who is there, who was, and what they may still hold.

use std::collections::VecDeque;
use std::sync::Arc;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_hsm_protocol::message::{Features, Recv};

use super::MoverTimer;
use super::Movers;
use super::slow_start::SlowStart;
use crate::collections::Window;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::List;

/// A peer, or a mover that is not connected.
#[derive(Debug, Default)]
pub struct Mover {
    /// What it calls itself, or `host:port`.
    pub id: Arc<str>,
    /// Unique for each record.
    pub serial: u64,
    /// Order among the connected or among the disconnected ones.
    pub order: u64,
    pub(super) conn: Option<ConnId>,
    /// Its name, `NONE` for anonymous peers.
    pub host: HostId,
    pub(super) said_ehlo: bool,
    /// It identified itself or asked for work.
    pub is_mover: bool,
    /// What it asked for last.
    pub recv: Option<Recv>,
    /// Since when it waits for work (sequence number).
    pub waiting: Option<u64>,
    /// How many more requests of all kinds it may be given; `None` for any number.
    pub allowance: Option<u32>,
    pub(super) slow_start: SlowStart,
    /// What it serves, sorted; empty for all.
    pub archive_ids: Vec<u32>,
    pub features: Features,
    /// When its lease ends, for movers that have one.
    pub lease_until: Option<Mono>,
    /// What it runs, in the order in which it came there.
    pub active: List,
    /// What came to it up to this sequence number goes back to the queue.
    pub(super) retire_up_to: u64,
    pub running: [u32; 3],
    pub done: [u64; 3],
    /// What it ended in the last minute.
    pub pace: Window,
    /// Requests with a cancel to be sent.
    pub cancels: VecDeque<Handle>,
    pub disconnected_at: Wall,
}

impl Mover {
    pub fn is_connected(&self) -> bool {
        self.conn.is_some()
    }

    /// Whether it is connected, and no mere client.
    pub fn is_present(&self) -> bool {
        self.is_connected() && self.is_mover
    }

    /// Whether it has named this archive, or none.
    pub fn serves(&self, archive_id: u32) -> bool {
        self.archive_ids.is_empty() || self.archive_ids.contains(&archive_id)
    }

    pub fn load(&self) -> u64 {
        self.running.iter().map(|&running| u64::from(running)).sum()
    }

    /// Room for requests of each kind.
    pub fn room(&self, kind: usize) -> u32 {
        let Some(recv) = self.recv else {
            return 0;
        };
        let max = [recv.max_restore, recv.max_remove, recv.max_archive.or(self.slow_start.window)][kind];
        let room = max.map_or(u32::MAX, |max| max.saturating_sub(self.running[kind]));
        room.min(self.allowance.unwrap_or(u32::MAX))
    }
}

/// What happened to a mover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MoverChange {
    /// It came, for the first time or again.
    Connected,
    /// Its connection is gone; what it runs is still its own.
    Away,
    /// It is forgotten: it did not come back in time, or had nothing left.
    Gone,
    /// An operator lets it have nothing new (`true`), or lets it work again.
    Drained(bool),
    /// An operator limits what it runs at the same time, or ends that.
    Limited(Option<u32>),
    /// It failed too often and gets nothing until then.
    Quarantined(Wall),
    /// After a quarantine it gets one request, which decides.
    Trial,
    /// Its quarantine is over.
    Released,
}

impl Movers {
    pub fn peer_named(&mut self, conn: ConnId, peer: String) {
        if let Some(&mover) = self.conns.get(&conn) {
            let entry = self.entries.at_mut(mover);
            if entry.host.is_none() {
                entry.id = peer.into();
            }
        }
    }

    /// A record for a host that is not there but has work.
    pub(in crate::dispatch) fn add_absent(&mut self, cx: &mut Context, host: HostId) -> MoverId {
        let order = cx.table.next_sequence();
        let mover = Mover {
            id: (*self.host(host).name).into(),
            serial: order,
            order,
            host,
            said_ehlo: true,
            is_mover: true,
            disconnected_at: cx.now.wall,
            ..Mover::default()
        };
        let mover = self.entries.insert(mover);
        self.disconnected.insert(order, mover);
        self.hosts.at_mut(host).mover = mover;
        self.timers.set(MoverTimer::Grace(mover), cx.now.mono + cx.config.client_grace);
        tracing::info!(mover = %self.entries.at(mover).id, "waiting for this mover");
        mover
    }

    pub(super) fn remove(&mut self, mover: MoverId) {
        *self.entries.at_mut(mover) = Mover::default();
        self.entries.remove(mover);
    }
}

impl Dispatch {
    /// A peer has come.
    pub fn connect(&mut self, cx: &mut Context, conn: ConnId, peer: String) {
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
