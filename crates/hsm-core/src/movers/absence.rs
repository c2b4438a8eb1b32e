//! Movers that are gone: how long their work stays theirs, and how it goes back to the queue.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::index::NIL;

use super::Movers;
use super::sessions::Hello;
use crate::context::Context;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::table::Handle;
use crate::timers::Timer;

/// What comes next of movers that are gone, or came back without their requests.
pub enum Retired {
    /// This request is taken from its mover.
    Request(Handle),
    /// This mover is away, and has nothing left.
    Mover(u32),
}

impl Movers {
    /// A connection is gone. Returns whose it was; [`Self::begin_grace`] follows.
    pub fn disconnect(&mut self, cx: &mut Context, conn: ConnId) -> Option<u32> {
        let mover = self.conns.remove(&conn)?;
        if let Some((&host, _)) = self.claims.iter().find(|(_, claim)| claim.0 == conn) {
            self.claims.remove(&host);
            cx.timers.clear(&Timer::Probe(host));
        }
        let left = cx.table.next_sequence();
        let entry = self.entries.at_mut(mover);
        let order = entry.order;
        entry.conn = None;
        entry.waiting = None;
        entry.order = left;
        entry.disconnected_at = cx.now.wall;
        self.connected.remove(&order);
        self.disconnected.insert(left, mover);
        Some(mover)
    }

    /// What a mover runs stays its own for a while. `false` if there is no such time.
    pub fn begin_grace(&mut self, cx: &mut Context, mover: u32) -> bool {
        let entry = self.entries.at(mover);
        let mut until = entry.lease_until.unwrap_or(Mono(0));
        if entry.host != NIL {
            tracing::info!(mover = %entry.id, "mover disconnected");
            until = until.max(cx.now.mono + cx.config.client_grace);
        } else if entry.active.is_empty() || until <= cx.now.mono {
            return false;
        }
        cx.timers.set(Timer::Grace(mover), until);
        true
    }

    /// A mover that is away is waited for once more.
    pub fn renew_grace(&mut self, cx: &mut Context, mover: u32) {
        self.entries.at_mut(mover).disconnected_at = cx.now.wall;
        cx.timers.set(Timer::Grace(mover), cx.now.mono + cx.config.client_grace);
    }

    /// The second connection that claimed the name of a mover which is gone now takes its place.
    pub fn successor(&mut self, cx: &mut Context, mover: u32, effects: &mut Effects) -> Option<Hello> {
        let host = self.entries.at(mover).host;
        let (conn, ehlo, _) = self.claims.remove(&host)?;
        cx.timers.clear(&Timer::Probe(host));
        Some(self.adopt(cx, conn, self.of_connection(conn)?, host, ehlo, effects))
    }

    /// What came to a mover up to this sequence number is to be taken from it. `false` if it runs nothing.
    pub fn retire(&mut self, mover: u32, up_to: u64) -> bool {
        let entry = self.entries.at_mut(mover);
        if entry.active.is_empty() {
            return false;
        }
        entry.retire_up_to = up_to;
        self.retiring.insert(mover);
        true
    }

    pub fn next_retired(&mut self, cx: &Context) -> Option<Retired> {
        loop {
            let mover = *self.retiring.first()?;
            let entry = self.entries.at(mover);
            let head = entry.active.head;
            if head != NIL && cx.table.at(head).linked <= entry.retire_up_to {
                return Some(Retired::Request(head));
            }
            self.retiring.remove(&mover);
            if !entry.is_connected() && head == NIL && !cx.timers.is_set(&Timer::Grace(mover)) {
                return Some(Retired::Mover(mover));
            }
        }
    }

    /// Forgets a mover that is away and has nothing left, and its name if nothing is queued for that (`unused`).
    pub fn forget(&mut self, cx: &mut Context, mover: u32, unused: bool, effects: &mut Effects) {
        cx.timers.clear(&Timer::Grace(mover));
        self.forget_movable(mover, effects);
        let entry = self.entries.at(mover);
        let (id, host) = (entry.id.clone(), entry.host);
        self.disconnected.remove(&entry.order);
        self.forget_policy(&id);
        self.forget_suspect(&id);
        self.remove(mover);
        if host != NIL {
            self.hosts.at_mut(host).mover = NIL;
            if unused {
                self.forget_host(host);
            }
        }
    }
}
