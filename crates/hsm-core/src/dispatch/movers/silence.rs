//! Movers that stay connected but stop renewing their lease, for example because their process is frozen.
//!
//! Such a mover gets no more work once it has missed a renewal, and loses its requests when the lease
//! expires, except those that `late_writes.rs` leaves with it. Its connection stays open until the mover sends
//! again, because an open connection shows that the process can still resume.
//!
//! A mover that has lost requests in this way is called *evicted*. This is unrelated to Lustre's eviction of
//! a client.

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;

use super::{MoverTimer, MoverTimerResult, Movers, MoversView, Peer};
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::{Effect, Effects};
use crate::ids::MoverId;

/// Whether a connected mover renews its lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Liveness {
    /// The mover renews its lease, has no lease, or is disconnected.
    #[default]
    Responsive,
    /// The mover has missed a renewal.
    Silent,
    /// Requests were taken from the mover, so its connection must not be used again.
    Evicted,
    /// Requests were taken from the mover, and its connection is being closed.
    Closing,
}

/// A connected mover that has stopped renewing its lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnresponsiveMover {
    pub id: String,
    /// The number of removes that are still assigned to this mover.
    pub removes: u32,
}

impl Movers {
    /// Starts to wait for the next renewal of a lease that lasts until `lease_until`. A mover renews after
    /// each third of its lease.
    pub(super) fn await_renewal(&mut self, cx: &Context, mover: MoverId, lease_until: Mono) {
        self.timers.set(MoverTimer::Silence(mover), lease_until - cx.lease() / 3);
    }

    /// Handles [`MoverTimer::Silence`].
    pub(super) fn silence_timer_expired(&mut self, cx: &Context, mover: MoverId) -> MoverTimerResult {
        let entry = self.entries.at_mut(mover);
        if entry.liveness != Liveness::Responsive {
            return MoverTimerResult::LeaseExpired(mover);
        }
        tracing::warn!(
            mover = %entry.id,
            "mover is connected but does not renew its lease; it gets no more requests"
        );
        entry.liveness = Liveness::Silent;

        // If the daemon itself was suspended, the lease may have expired while a renewal was waiting to be
        // read.
        let earliest = cx.now.mono + cx.lease() / 3;
        self.timers.set(MoverTimer::Silence(mover), earliest.max(entry.lease_until.unwrap_or(earliest)));
        MoverTimerResult::Unresponsive(mover)
    }

    /// Handles a lease renewal. If the mover had missed a renewal, marks it as responsive again and returns
    /// `true`.
    pub(crate) fn end_silence(&mut self, mover: MoverId) -> bool {
        let entry = self.entries.at_mut(mover);
        if entry.liveness != Liveness::Silent {
            return false;
        }
        tracing::warn!(mover = %entry.id, "mover responds again");
        entry.liveness = Liveness::Responsive;
        entry.is_stalled = false;
        true
    }

    /// Closes the connection of an evicted mover that has sent a message. Returns whether to ignore the
    /// message.
    ///
    /// With a renewed lease, the mover would continue requests that have been given to other movers. The
    /// mover must reconnect, because only the reply to an `ehlo` lists the requests that it must abandon.
    pub(crate) fn close_if_evicted(&mut self, Peer { conn, mover }: Peer, effects: &mut Effects) -> bool {
        let entry = self.entries.at_mut(mover);
        if entry.liveness == Liveness::Evicted {
            entry.liveness = Liveness::Closing;
            effects.visible.push(Effect::Close { conn, reason: "the mover's lease had expired" });
            self.may_outlive_connection(conn);
        }
        self.entries.at(mover).liveness == Liveness::Closing
    }
}

impl Dispatch {
    /// Handles a connected mover whose lease has expired, by marking its requests for requeuing.
    ///
    /// A mover that can make a late write keeps its ARCHIVEs and REMOVEs. If any request is taken from the mover,
    /// the daemon closes the connection at the mover's next message.
    pub(crate) fn evict(&mut self, cx: &mut Context, mover: MoverId) {
        let sequence_at_eviction = cx.table.sequence();
        let stalled = if self.movers.can_write_late(cx, mover) { self.stall_writes(cx, mover) } else { 0 };
        let entry = self.movers.entries.at_mut(mover);
        let taken = entry.load() - stalled;
        if taken == 0 {
            return;
        }

        tracing::warn!(
            mover = %entry.id, requests = taken,
            "mover's lease has expired; requeuing its requests"
        );
        entry.liveness = Liveness::Evicted;
        self.movers.mark_for_requeue(mover, sequence_at_eviction);
    }
}

impl MoversView<'_> {
    pub(crate) fn unresponsive_movers(&self) -> Vec<UnresponsiveMover> {
        let connected = self.connected.values().map(|&mover| self.movers.at(mover));
        connected
            .filter(|entry| !entry.is_responsive())
            .map(|entry| UnresponsiveMover {
                id: entry.id.to_string(),
                removes: entry.running[Kind::Remove.array_index()],
            })
            .collect()
    }
}
