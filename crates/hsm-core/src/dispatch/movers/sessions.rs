//! What peers say of themselves: `ehlo`, leases, `recv`.

use std::time::Duration;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::message::{Ehlo, EhloReply, Recv, Reply};

use super::MoverTimer;
use super::Movers;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::{Effect, Effects};
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::{REJOINED, State};

/// How long a second connection with a live id waits for the first one to prove dead.
const PROBE: Duration = Duration::from_secs(3);

/// The smallest buffer with which a mover may ask for work (C 0.4: one item and 100 bytes).
pub const SMALLEST_BUFFER: u64 = 172;

/// A connection, and the record of the mover or client behind it.
#[derive(Debug, Clone, Copy)]
pub struct Peer {
    pub conn: ConnId,
    pub mover: MoverId,
}

/// An `ehlo` that is accepted, and not answered yet.
pub struct Hello {
    pub peer: Peer,
    /// What the mover says that it still runs.
    pub running: Vec<ActionItem>,
    /// The claimed requests that the mover must abandon.
    pub refused: Vec<RequestKey>,
}

/// What an answer to `recv` begins with.
pub struct Answer {
    pub conn: ConnId,
    pub max_bytes: u64,
    /// Since when the mover has waited.
    pub since: u64,
    /// These count as sent.
    pub cancels: Vec<ActionItem>,
}

impl Movers {
    pub fn ehlo_bad_archive_id(&self, Peer { conn, mover }: Peer, effects: &mut Effects) {
        let error = if self.entries.at(mover).said_ehlo {
            "Client cannot send EHLO twice"
        } else {
            "Bad archive id in list"
        };
        effects.refuse(conn, "ehlo", 22, error);
    }

    /// `None` when it is refused, or waits for another connection with its id to prove dead.
    pub fn ehlo(&mut self, cx: &Context, peer: Peer, ehlo: Ehlo, effects: &mut Effects) -> Option<Hello> {
        let Peer { conn, mover } = peer;
        if self.entries.at(mover).said_ehlo {
            effects.refuse(conn, "ehlo", 22, "Client cannot send EHLO twice");
            return None;
        }
        let Some(id) = ehlo.id.clone() else {
            return Some(self.introduce(peer, ehlo));
        };
        let host = self.intern_host(&id);
        let first = self.host(host).mover;
        let live = first.is_some().then(|| self.entries.at(first).conn).flatten();
        let Some(live) = live else {
            let hello = self.adopt(peer, host, ehlo);
            self.record_movable(cx, hello.peer.mover, effects);
            return Some(hello);
        };
        if self.claims.contains_key(&host) {
            // This is no proof of a second copytool: while the daemon is stopped, one mover leaves several abandoned connections
            // in the listen queue. The running probe decides.
            effects.refuse(conn, "ehlo", 17, "id already used by another client");
            return None;
        }
        tracing::info!(mover = %id, "a second connection claims the id of a live mover");
        self.entries.at_mut(mover).said_ehlo = true;
        self.claims.insert(host, (conn, ehlo, cx.now.mono + PROBE));
        self.timers.set(MoverTimer::Probe(host), cx.now.mono + PROBE);
        effects.visible.push(Effect::Probe { conn: live });
        None
    }

    /// The first peer still lives.
    pub(super) fn probe_ended(&mut self, cx: &Context, host: HostId, effects: &mut Effects) {
        // The daemon was stopped, and has not read yet whether the first connection was closed meanwhile.
        if let Some((_, _, deadline)) = self.claims.get_mut(&host)
            && cx.now.mono.since(*deadline) > PROBE
        {
            *deadline = cx.now.mono + PROBE;
            return self.timers.set(MoverTimer::Probe(host), *deadline);
        }
        let Some((conn, ehlo, _)) = self.claims.remove(&host) else {
            return;
        };
        self.remember_refused(cx, conn, &ehlo);
        if let Some(&mover) = self.conns.get(&conn) {
            self.entries.at_mut(mover).said_ehlo = false;
            effects.refuse(conn, "ehlo", 17, "id already used by another client");
        }
    }

    /// Takes over what a peer says of itself.
    fn introduce(&mut self, peer: Peer, ehlo: Ehlo) -> Hello {
        let mut ids = ehlo.archive_ids;
        ids.sort_unstable();
        ids.dedup();
        let entry = self.entries.at_mut(peer.mover);
        entry.archive_ids = ids;
        entry.features = ehlo.features;
        entry.said_ehlo = true;
        Hello { peer, running: ehlo.hai_list.unwrap_or_default(), refused: Vec::new() }
    }

    /// A connection becomes the mover of this name, with all that was left of it.
    pub(super) fn adopt(&mut self, peer: Peer, host: HostId, ehlo: Ehlo) -> Hello {
        let Peer { conn, mover: fresh } = peer;
        let old = self.host(host).mover;
        let mover = if old.is_none() {
            self.hosts.at_mut(host).mover = fresh;
            fresh
        } else {
            // The record stays, since its requests refer to it; it moves into the connection's place.
            let order = self.entries.at(fresh).order;
            let left = self.entries.at(old).order;
            self.disconnected.remove(&left);
            self.connected.insert(order, old);
            self.remove(fresh);
            self.conns.insert(conn, old);
            self.timers.clear(&MoverTimer::Grace(old));
            let entry = self.entries.at_mut(old);
            entry.order = order;
            entry.conn = Some(conn);
            entry.recv = None;
            tracing::info!(mover = %entry.id, "mover is back");
            old
        };
        let name = (*self.host(host).name).into();
        let entry = self.entries.at_mut(mover);
        entry.id = name;
        entry.host = host;
        entry.is_mover = true;
        self.introduce(Peer { conn, mover }, ehlo)
    }

    /// A mover is back and still runs a request: that moves to the end of its list, out of what goes back to the queue.
    pub fn relink_active(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let active = &mut self.entries.at_mut(mover).active;
        cx.table.unlink(active, handle);
        cx.table.link(active, Handle::NONE, handle);
        cx.table.enter(handle, State::Running);
        cx.table.set(handle, REJOINED, true);
        self.resend_cancel(cx, handle, mover);
    }

    /// Whether this peer has said who it is, and does not wait for another with its id to prove dead.
    pub fn is_introduced(&self, mover: MoverId) -> bool {
        let entry = self.entries.at(mover);
        entry.said_ehlo
            && (entry.host.is_some() || !self.claims.values().any(|(conn, ..)| Some(*conn) == entry.conn))
    }

    /// Answers an `ehlo` with what the mover may not go on with. What came to it up to sequence number `before`, and was not
    /// claimed since, goes back to the queue.
    pub fn welcome(&mut self, cx: &Context, hello: Hello, before: u64, effects: &mut Effects) {
        let Hello { peer: Peer { conn, mover }, refused, .. } = hello;
        self.retire(mover, before);
        let lease_ms = self.grant_lease(cx, mover);
        let refused = if self.entries.at(mover).features.lease { refused } else { Vec::new() };
        effects.reply(conn, Reply::Ehlo(EhloReply { lease_ms, refused }));
        if self.entries.at(mover).host.is_some() {
            self.may_write_again(mover);
        }
    }

    /// Answers an `ehlo` that is taken up only later.
    pub fn answer_early(
        &mut self,
        cx: &Context,
        Peer { conn, mover }: Peer,
        ehlo: &Ehlo,
        effects: &mut Effects,
    ) {
        self.entries.at_mut(mover).features = ehlo.features;
        let lease_ms = self.grant_lease(cx, mover);
        effects.reply(conn, Reply::Ehlo(EhloReply { lease_ms, refused: Vec::new() }));
    }

    /// A mover that waits is about to be answered.
    pub fn stop_waiting(&mut self, cx: &mut Context, mover: MoverId) -> Option<Answer> {
        let entry = self.entries.at_mut(mover);
        let conn = entry.conn?;
        let max_bytes = entry.recv?.max_bytes;
        let since = entry.waiting.take()?;
        Some(Answer { conn, max_bytes, since, cancels: self.take_cancels(cx, mover, max_bytes) })
    }

    /// There was nothing for it: it keeps its place.
    pub fn keep_waiting(&mut self, mover: MoverId, since: u64) {
        self.entries.at_mut(mover).waiting = Some(since);
    }
}

impl Dispatch {
    /// The mover waits for work. Returns whether this was its first accepted `recv` on this connection.
    pub fn recv(
        &mut self,
        cx: &mut Context,
        Peer { conn, mover }: Peer,
        recv: Recv,
        effects: &mut Effects,
    ) -> bool {
        if !self.movers.is_introduced(mover) || self.movers.entries.at(mover).waiting.is_some() {
            let error = "Client must send EHLO first and not already be in RECV";
            effects.refuse(conn, "recv", 22, error);
            return false;
        }
        if recv.max_bytes < SMALLEST_BUFFER {
            effects.refuse(conn, "recv", 22, "Buffer too small");
            return false;
        }
        let since = cx.table.next_sequence();
        let entry = self.movers.entries.at_mut(mover);
        let is_first = entry.recv.replace(recv).is_none();
        entry.waiting = Some(since);
        if !std::mem::replace(&mut entry.is_mover, true) {
            self.place_mover(cx, mover);
        }
        self.wake_mover(mover);
        is_first
    }
}
