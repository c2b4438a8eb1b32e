//! Connections and movers: who is there, who was, and what they may still hold.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use super::error_window::Window;
use crate::hsm::Coordinator;
use crate::hsm::dispatch::batches::Slot;
use crate::hsm::dispatch::queues::Crew;
use crate::hsm::event::{ConnId, Features, Recv};
use crate::hsm::table::index::NIL;
use crate::hsm::table::requests::{Handle, KINDS, List};
use crate::hsm::time::{Mono, Wall};
use crate::hsm::timers::Timer;

/// Where a mover stands in the crews; what was put there must be found again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(in crate::hsm) struct Listed {
    connected: bool,
    waiting: [Option<(u64, u64)>; 3],
    free: Option<(u64, u64)>,
}

/// A peer, or a mover that is not connected.
#[derive(Debug, Default)]
pub(in crate::hsm) struct Mover {
    /// What it calls itself, or `host:port`.
    pub(in crate::hsm) id: Arc<str>,
    /// Unique for each record.
    pub(in crate::hsm) serial: u64,
    /// Order among the connected or among the disconnected ones.
    pub(in crate::hsm) order: u64,
    pub(in crate::hsm) conn: Option<ConnId>,
    /// Its name, `NIL` for anonymous peers.
    pub(in crate::hsm) host: u32,
    pub(in crate::hsm) said_ehlo: bool,
    /// It identified itself or asked for work.
    pub(in crate::hsm) is_mover: bool,
    /// What it asked for last.
    pub(in crate::hsm) recv: Option<Recv>,
    /// Since when it waits for work (sequence number).
    pub(in crate::hsm) waiting: Option<u64>,
    /// How many more requests of all kinds it may be given; `None` for any number.
    pub(in crate::hsm) allowance: Option<u32>,
    /// What it serves, sorted; empty for all.
    pub(in crate::hsm) archive_ids: Vec<u32>,
    pub(in crate::hsm) features: Features,
    /// When its lease ends, for movers that have one.
    pub(in crate::hsm) lease_until: Option<Mono>,
    /// What it runs, in the order in which it came there.
    pub(in crate::hsm) active: List,
    /// What came to it up to this sequence number goes back to the queue.
    pub(super) retire_up_to: u64,
    pub(in crate::hsm) running: [u32; 3],
    pub(in crate::hsm) done: [u64; 3],
    /// What it ended in the last minute.
    pub(in crate::hsm) pace: Window,
    /// Requests with a cancel to be sent.
    pub(in crate::hsm) cancels: VecDeque<Handle>,
    pub(in crate::hsm) slots: Vec<Slot>,
    /// Tapes that it has.
    pub(in crate::hsm) tapes: Vec<u32>,
    /// What it runs of each tag.
    pub(in crate::hsm) tag_running: BTreeMap<u32, u32>,
    pub(in crate::hsm) disconnected_at: Wall,
    pub(in crate::hsm) listed: Listed,
}

impl Mover {
    pub(in crate::hsm) fn load(&self) -> u64 {
        self.running.iter().map(|&running| u64::from(running)).sum()
    }

    /// Room for requests of each kind.
    pub(in crate::hsm) fn room(&self, kind: usize) -> u32 {
        let Some(recv) = self.recv else {
            return 0;
        };
        let max = [recv.max_restore, recv.max_remove, recv.max_archive][kind];
        let room = max.map_or(u32::MAX, |max| max.saturating_sub(self.running[kind]));
        room.min(self.allowance.unwrap_or(u32::MAX))
    }

    /// Its rank among movers with a free slot.
    pub(in crate::hsm) fn free_key(&self) -> (u64, u64) {
        let used = self.slots.iter().filter(|slot| !slot.is_free()).count() as u64;
        (used, u64::MAX - self.order)
    }
}

/// All peers and movers.
#[derive(Debug, Default)]
pub(in crate::hsm) struct Movers {
    entries: Vec<Mover>,
    free: Vec<u32>,
    /// Connections, by the order in which they came.
    pub(in crate::hsm) connected: BTreeMap<u64, u32>,
    /// Movers that are away, by the order in which they left.
    pub(in crate::hsm) disconnected: BTreeMap<u64, u32>,
}

impl Movers {
    pub(in crate::hsm) fn at(&self, mover: u32) -> &Mover {
        &self.entries[mover as usize]
    }

    pub(in crate::hsm) fn at_mut(&mut self, mover: u32) -> &mut Mover {
        &mut self.entries[mover as usize]
    }

    fn add(&mut self, mover: Mover) -> u32 {
        match self.free.pop() {
            Some(id) => {
                self.entries[id as usize] = mover;
                id
            }
            None => {
                self.entries.push(mover);
                self.entries.len() as u32 - 1
            }
        }
    }

    pub(in crate::hsm) fn remove(&mut self, mover: u32) {
        self.entries[mover as usize] = Mover::default();
        self.free.push(mover);
    }

    /// All records: connected ones, then the others.
    pub(in crate::hsm) fn everyone(&self) -> Vec<u32> {
        self.connected.values().chain(self.disconnected.values()).copied().collect()
    }
}

impl Coordinator {
    pub(in crate::hsm) fn connected(&mut self, conn: ConnId, peer: String) {
        let order = self.next_sequence();
        let mover = Mover {
            id: peer.into(),
            serial: order,
            order,
            conn: Some(conn),
            host: NIL,
            active: List::EMPTY,
            slots: self.new_slots(),
            ..Mover::default()
        };
        let mover = self.movers.add(mover);
        self.movers.connected.insert(order, mover);
        self.conns.insert(conn, mover);
    }

    pub(in crate::hsm) fn peer_named(&mut self, conn: ConnId, peer: String) {
        if let Some(&mover) = self.conns.get(&conn) {
            let entry = self.movers.at_mut(mover);
            if entry.host == NIL {
                entry.id = peer.into();
            }
        }
    }

    /// A record for a host that is not there but has work.
    pub(in crate::hsm) fn add_absent(&mut self, host: u32) -> u32 {
        let order = self.next_sequence();
        let mover = Mover {
            id: (*self.hosts.at(host).name).into(),
            serial: order,
            order,
            host,
            said_ehlo: true,
            is_mover: true,
            active: List::EMPTY,
            slots: self.new_slots(),
            disconnected_at: self.now.wall,
            ..Mover::default()
        };
        let mover = self.movers.add(mover);
        self.movers.disconnected.insert(order, mover);
        self.hosts.at_mut(host).mover = mover;
        self.timers.set(Timer::Grace(mover), self.now.mono + self.config.client_grace);
        tracing::info!(mover = %self.movers.at(mover).id, "waiting for this mover");
        mover
    }

    /// Puts a mover where its state belongs in the crews.
    pub(in crate::hsm) fn refresh_mover(&mut self, mover: u32) {
        let entry = self.movers.at(mover);
        let active = entry.conn.is_some() && entry.is_mover;
        let mut new = Listed { connected: active, ..Listed::default() };
        if active {
            if let Some(since) = entry.waiting {
                for kind in KINDS {
                    let kind = kind.at();
                    new.waiting[kind] = (entry.room(kind) > 0).then_some((entry.load(), since));
                }
            }
            if entry.slots.iter().any(Slot::is_free) && !self.is_barred(mover) {
                new.free = Some(entry.free_key());
            }
        }
        let old = entry.listed;
        if old == new {
            return;
        }
        let ids = std::mem::take(&mut self.movers.at_mut(mover).archive_ids);
        let change = |crew: &mut Crew| {
            if old.connected != new.connected {
                crew.connected = if new.connected { crew.connected + 1 } else { crew.connected - 1 };
            }
            for kind in 0..3 {
                if old.waiting[kind] != new.waiting[kind] {
                    if let Some((load, since)) = old.waiting[kind] {
                        crew.waiting[kind].remove(&(load, since, mover));
                    }
                    if let Some((load, since)) = new.waiting[kind] {
                        crew.waiting[kind].insert((load, since, mover));
                    }
                }
            }
            if old.free != new.free {
                if let Some((used, order)) = old.free {
                    crew.free.remove(&(used, order, mover));
                }
                if let Some((used, order)) = new.free {
                    crew.free.insert((used, order, mover));
                }
            }
        };
        change(&mut self.crews.everyone);
        let served_all = self.crews.all.connected > 0;
        if ids.is_empty() {
            change(&mut self.crews.all);
        }
        for &id in &ids {
            let crew = self.crews.by_id.entry(id).or_default();
            change(crew);
            if crew.is_empty() {
                self.crews.by_id.remove(&id);
            }
        }
        let entry = self.movers.at_mut(mover);
        entry.archive_ids = ids;
        entry.listed = new;
        if served_all && self.crews.all.connected == 0 && self.global.by_id.contains_key(&0) {
            // Requests without an archive id are everybody's now.
            self.wake_everyone();
        }
        if old.connected != new.connected {
            self.pauses.review = true;
            self.count_in_sets(mover, new.connected);
        }
    }

    fn count_in_sets(&mut self, mover: u32, connected: bool) {
        let host = self.movers.at(mover).host;
        if host == NIL {
            return;
        }
        for set in self.hosts.at(host).sets.clone() {
            let moved = self.next_sequence();
            let entry = self.hosts.set_mut(set);
            if connected {
                entry.connected += 1;
                if entry.shown_at != NIL {
                    entry.shown_at = NIL;
                    entry.moved = moved;
                }
            } else {
                entry.connected -= 1;
                if entry.connected == 0 && entry.queued > 0 {
                    entry.shown_at = host;
                    entry.moved = moved;
                }
            }
        }
    }
}
