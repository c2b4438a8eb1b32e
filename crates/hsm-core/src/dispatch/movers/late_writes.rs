//! Keeps an absent or frozen copytool from destroying a newer copy when it resumes.
//!
//! An ARCHIVE and a REMOVE *write* to the archive. A lease stops a copytool only at its next call to the library,
//! so the copytool can still write after its lease has expired. If another mover had taken over the request, the
//! file could be archived again and released by then, and that *late write* would destroy its only copy.
//!
//! The writing requests of such a copytool therefore stay assigned to it, and the later ARCHIVEs and REMOVEs of
//! their files wait. These requests are *stalled*. They move on when one of three things shows that the copytool
//! has stopped:
//!
//! - It has closed the connection, and none of its processes has the socket open any more.
//! - A mover with its id connects, and does not claim the requests. It is refused while the old socket is open.
//! - An operator confirms it.
//!
//! A mover that moves replaced and removed copies to a trash cannot destroy a copy. A mover with the C
//! coordinatool's library has no lease. Neither has stalled requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_hsm_protocol::action::Kind;

use super::{MoverTimer, Movers, MoversView};
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::Effects;
use crate::event::ConnId;
use crate::ids::{Handle, MoverId};

/// The name prefix of the store records that list [`LateWriters::names`].
const RECORD_PREFIX: &str = "writer/";

/// A mover that has stalled requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StalledMover {
    pub id: String,
    pub is_connected: bool,
    /// The number of its ARCHIVEs and REMOVEs.
    pub requests: u64,
}

/// What is known about the copytools that can make a late write.
#[derive(Debug, Default)]
pub(super) struct LateWriters {
    /// The movers that can make a late write, and are not known to have stopped.
    names: BTreeSet<Arc<str>>,
    /// The connections whose end does not show that the peer has exited.
    outlived_connections: BTreeSet<ConnId>,
    /// The connections that their movers have closed, but whose sockets may still be open there.
    awaited_exits: BTreeMap<ConnId, MoverId>,
}

impl Movers {
    /// Returns whether a connected mover can destroy a copy with a late write, according to its own messages.
    pub(super) fn can_write_late(&self, cx: &Context, mover: MoverId) -> bool {
        let entry = self.entries.at(mover);
        let has_lease = entry.has_our_library() && !cx.lease().is_zero();
        has_lease && !entry.report.as_ref().is_some_and(|report| report.keeps_removed_copies)
    }

    /// Returns whether a disconnected mover can still make a late write.
    pub(crate) fn may_still_write(&self, mover: MoverId) -> bool {
        let entry = self.entries.at(mover);
        entry.host.is_some() && self.late_writers.names.contains(&entry.id)
    }

    /// Stores whether a mover can make a late write, so that the next daemon process knows it too. Called after
    /// the mover's `ehlo`, and after each of its reports.
    pub(crate) fn review_late_writer(&mut self, cx: &Context, mover: MoverId, effects: &mut Effects) {
        if !self.can_write_late(cx, mover) {
            return self.forget_late_writer(mover, effects);
        }

        let entry = self.entries.at(mover);
        if entry.host.is_some() && self.late_writers.names.insert(entry.id.clone()) {
            effects.record(format!("{RECORD_PREFIX}{}", entry.id), Some("1".to_owned()));
        }
    }

    pub(super) fn forget_late_writer(&mut self, mover: MoverId, effects: &mut Effects) {
        self.late_writers.awaited_exits.retain(|_, awaited| *awaited != mover);
        let entry = self.entries.at_mut(mover);
        entry.is_stalled = false;
        if entry.host.is_some() && self.late_writers.names.remove(&entry.id) {
            effects.record(format!("{RECORD_PREFIX}{}", entry.id), None);
        }
    }

    /// Loads a `writer` store record. Returns `false` for any other record.
    pub(super) fn recovered_late_writer(&mut self, name: &str) -> bool {
        let Some(id) = name.strip_prefix(RECORD_PREFIX) else { return false };
        self.late_writers.names.insert(id.into());
        true
    }

    /// Records that the peer may still be running after this connection has ended.
    pub(crate) fn may_outlive_connection(&mut self, conn: ConnId) {
        self.late_writers.awaited_exits.remove(&conn);
        if self.conns.contains_key(&conn) {
            self.late_writers.outlived_connections.insert(conn);
        }
    }

    /// Returns whether the end of a mover's connection can show that the mover has exited.
    fn can_show_exit(&self, cx: &Context, conn: ConnId, mover: MoverId) -> bool {
        // A standby forwards the movers that know no other host. It also closes such a connection when the mover's
        // host goes silent.
        let may_be_forwarded = cx.leadership.is_some() && !self.entries.at(mover).features.other_hosts;
        !may_be_forwarded && !self.late_writers.outlived_connections.contains(&conn)
    }

    /// Records that a peer has closed its side of the connection. If it runs ARCHIVEs or REMOVEs that could make a
    /// late write, its exit is awaited.
    pub(crate) fn await_exit(&mut self, cx: &Context, conn: ConnId) {
        let Some(&mover) = self.conns.get(&conn) else { return };
        let has_writes = self.entries.at(mover).archives_and_removes() > 0;
        if has_writes && self.may_still_write(mover) && self.can_show_exit(cx, conn, mover) {
            self.late_writers.awaited_exits.insert(conn, mover);
        }
    }

    pub(crate) fn awaits_exit(&self, conn: ConnId) -> bool {
        self.late_writers.awaited_exits.contains_key(&conn)
    }

    /// Returns whether a disconnected mover's process, or a child of it, still has the socket open.
    pub(super) fn is_exiting(&self, mover: MoverId) -> bool {
        self.late_writers.awaited_exits.values().any(|awaited| *awaited == mover)
    }

    /// Decides whether the end of a mover's connection shows that the mover has exited.
    pub(crate) fn judge_disconnect(
        &mut self,
        cx: &Context,
        conn: ConnId,
        mover: MoverId,
        effects: &mut Effects,
    ) {
        if self.can_show_exit(cx, conn, mover) && !self.awaits_exit(conn) {
            self.forget_late_writer(mover, effects);
        }
        self.late_writers.outlived_connections.remove(&conn);
    }

    /// Records the exit that was awaited for a closed connection, and returns its mover. Requests that have stalled
    /// meanwhile move on.
    pub(crate) fn record_exit(
        &mut self,
        cx: &Context,
        conn: ConnId,
        effects: &mut Effects,
    ) -> Option<MoverId> {
        let mover = *self.late_writers.awaited_exits.get(&conn)?;
        if self.entries.at(mover).is_stalled {
            self.timers.set(MoverTimer::Grace(mover), cx.now.mono);
        }
        self.forget_late_writer(mover, effects);
        Some(mover)
    }

    /// Accepts an operator's word that a disconnected mover with stalled requests has stopped, and ends its grace
    /// period. Returns `None` if there is no such mover.
    pub(crate) fn confirm_stopped(&mut self, name: &str, effects: &mut Effects) -> Option<MoverId> {
        let mover = self.mover_named(name)?;
        let entry = self.entries.at(mover);
        if entry.is_connected() || !(entry.is_stalled || self.is_exiting(mover)) {
            return None;
        }

        tracing::warn!(mover = name, "an operator has confirmed that the mover has stopped");
        self.forget_late_writer(mover, effects);
        self.timers.clear(&MoverTimer::Grace(mover));
        Some(mover)
    }

    /// Schedules the next end of the grace period of a disconnected mover that keeps its stalled requests.
    pub(crate) fn await_stop(&mut self, cx: &Context, mover: MoverId) {
        // The configuration may have been reloaded with a grace period of zero.
        let wait = cx.config.client_grace.max(std::time::Duration::from_secs(1));
        self.timers.set(MoverTimer::Grace(mover), cx.now.mono + wait);
    }
}

impl Dispatch {
    /// Stalls the ARCHIVEs and REMOVEs of a mover whose lease has expired. Returns their number.
    ///
    /// They get new sequence numbers, so that [`Movers::mark_for_requeue`] with an earlier number skips them.
    pub(crate) fn stall_writes(&mut self, cx: &mut Context, mover: MoverId) -> u64 {
        // A request that the mover has not claimed may still be waiting to be requeued.
        let entry = self.movers.at(mover);
        let is_write = |handle: &Handle| {
            let request = cx.table.at(*handle);
            request.kind != Kind::Restore && request.state_sequence > entry.reclaim_up_to
        };
        let writes: Vec<Handle> = cx.table.list_from(entry.active.head).filter(is_write).collect();
        if writes.is_empty() {
            return 0;
        }

        if !entry.is_stalled {
            tracing::warn!(
                mover = %entry.id, requests = writes.len(),
                "mover's lease has expired; it keeps its archive and remove requests until it is known to have \
                 stopped"
            );
        }
        self.movers.entries.at_mut(mover).is_stalled = true;
        for &handle in &writes {
            self.movers.confirm_still_running(cx, handle, mover);
            self.stall(cx, handle, mover);
        }
        writes.len() as u64
    }

    /// Keeps a running request from delaying restores, through its file, its tape or a limit.
    fn stall(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        if !cx.table.stall(handle) {
            return;
        }
        let key = *self.key_of(cx, handle);
        self.count_on_tape(&key, -1);
        self.end_use(cx, handle, mover);
        self.requeue_file_waiters(cx, cx.table.at(handle).fid);
    }
}

impl MoversView<'_> {
    pub(crate) fn stalled_movers(&self) -> Vec<StalledMover> {
        let all = self.connected.values().chain(self.absent.values()).map(|&mover| self.movers.at(mover));
        all.filter(|entry| entry.is_stalled)
            .map(|entry| StalledMover {
                id: entry.id.to_string(),
                is_connected: entry.is_connected(),
                requests: entry.archives_and_removes(),
            })
            .filter(|mover| mover.requests > 0)
            .collect()
    }
}
