//! Disconnected movers: their grace period, and the requeuing of their requests afterwards.

use coordinatool_base::time::{Mono, Now, Wall};

use super::MoverTimer;
use super::Movers;
use super::sessions::AcceptedEhlo;
use super::silence::Liveness;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, MoverId};

/// The next cleanup step for a mover that is gone, or that reconnected without claiming its requests.
pub(crate) enum Cleanup {
    /// This request must be taken from its mover.
    Request(Handle),
    /// This mover is disconnected and has no requests left.
    Mover(MoverId),
}

impl Movers {
    /// Starts the grace period, during which a disconnected mover keeps its requests. Returns `false` if the
    /// mover gets none.
    pub(crate) fn begin_grace(&mut self, cx: &Context, mover: MoverId) -> bool {
        let entry = self.entries.at(mover);
        let mut until = entry.lease_until.unwrap_or(Mono(0));
        if entry.host.is_some() {
            tracing::info!(mover = %entry.id, "mover disconnected");
            until = until.max(cx.now.mono + cx.config.client_grace);
        } else if entry.active.is_empty() || until <= cx.now.mono {
            return false;
        }
        self.timers.set(MoverTimer::Grace(mover), until);
        true
    }

    /// Restarts the grace period of a disconnected mover.
    pub(crate) fn renew_grace(&mut self, cx: &Context, mover: MoverId) {
        self.entries.at_mut(mover).disconnected_at = cx.now.wall;
        self.timers.set(MoverTimer::Grace(mover), cx.now.mono + cx.config.client_grace);
    }

    /// Returns when the grace period of a disconnected mover ends, or has ended. The timer of a mover with stalled
    /// requests runs on after that.
    pub(crate) fn grace_end(&self, cx: &Context, mover: MoverId, now: Now) -> Wall {
        let entry = self.entries.at(mover);
        if entry.is_stalled {
            let grace = i64::try_from(cx.config.client_grace.as_nanos()).unwrap_or(i64::MAX);
            return now.wall.min(Wall(entry.disconnected_at.0.saturating_add(grace)));
        }
        self.timers.at(&MoverTimer::Grace(mover)).map_or(now.wall, |end| now.wall_at(end))
    }

    /// Replaces a disconnected mover with the connection that was waiting to use its id, if there is one.
    pub(crate) fn successor(
        &mut self,
        cx: &Context,
        mover: MoverId,
        effects: &mut Effects,
    ) -> Option<AcceptedEhlo> {
        if self.is_exiting(mover) {
            return None;
        }

        let host = self.entries.at(mover).host;
        let (conn, ehlo, _) = self.claims.remove(&host)?;
        self.timers.clear(&MoverTimer::Probe(host));
        let accepted = self.take_mover_name(self.peer(conn)?, host, ehlo);
        self.store_whether_restores_can_move(cx, accepted.peer.mover, effects);
        Some(accepted)
    }

    /// Marks the requests that the mover received up to the sequence number `up_to` for requeuing. Returns
    /// `false` if it runs no requests.
    pub(crate) fn mark_for_requeue(&mut self, mover: MoverId, up_to: u64) -> bool {
        let entry = self.entries.at_mut(mover);
        if entry.active.is_empty() {
            return false;
        }
        entry.reclaim_up_to = up_to;
        self.losing_requests.insert(mover);
        true
    }

    pub(crate) fn next_cleanup(&mut self, cx: &Context) -> Option<Cleanup> {
        loop {
            let mover = *self.losing_requests.first()?;
            let entry = self.entries.at(mover);
            let head = entry.active.head;
            if head.is_some() && cx.table.at(head).state_sequence <= entry.reclaim_up_to {
                return Some(Cleanup::Request(head));
            }
            self.losing_requests.remove(&mover);
            if !entry.is_connected() && head.is_none() && !self.timers.is_set(&MoverTimer::Grace(mover)) {
                return Some(Cleanup::Mover(mover));
            }
        }
    }
}

impl Dispatch {
    /// Handles a closed connection and returns its mover. The caller must then call [`Movers::begin_grace`].
    pub(crate) fn disconnect(&mut self, cx: &mut Context, conn: ConnId) -> Option<MoverId> {
        let mover = self.movers.conns.remove(&conn)?;
        if let Some((&host, _)) = self.movers.claims.iter().find(|(_, claim)| claim.0 == conn) {
            self.movers.claims.remove(&host);
            self.movers.timers.clear(&MoverTimer::Probe(host));
        }

        let left = cx.table.next_sequence();
        let entry = self.movers.entries.at_mut(mover);
        let order = entry.order;
        entry.conn = None;
        entry.waiting = None;
        entry.liveness = Liveness::Responsive;
        entry.order = left;
        entry.disconnected_at = cx.now.wall;
        self.movers.timers.clear(&MoverTimer::Silence(mover));
        self.movers.connected.remove(&order);
        self.movers.disconnected.insert(left, mover);

        self.review_tapes_of(mover);
        self.reindex_mover(cx, mover);
        Some(mover)
    }

    /// Removes a disconnected mover that runs no requests. Its name is removed too, unless requests are
    /// queued for it.
    pub(crate) fn forget_mover(&mut self, mover: MoverId, effects: &mut Effects) {
        self.movers.timers.clear(&MoverTimer::Grace(mover));
        self.movers.forget_movable(mover, effects);
        self.movers.forget_late_writer(mover, effects);
        let entry = self.movers.entries.at(mover);
        let id = entry.id.clone();
        let host = entry.host;
        self.movers.disconnected.remove(&entry.order);
        self.movers.forget_policy(&id);
        self.movers.forget_suspect(&id);
        self.movers.remove(mover);
        if host.is_some() {
            self.movers.hosts.at_mut(host).mover = MoverId::NONE;
            if self.hosts.at(host).is_unused() {
                self.movers.forget_host(host);
            }
        }
    }
}
