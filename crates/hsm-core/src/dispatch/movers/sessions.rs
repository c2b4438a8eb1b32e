//! Handles the `ehlo` and `recv` messages of peers.
//!
//! With `ehlo`, a peer introduces itself, and with `recv`, a mover asks for work. A *probe* tests whether an
//! existing connection is still alive.

use std::time::Duration;

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::message::{Ehlo, EhloReply, Recv, Reply};

use super::MoverTimer;
use super::Movers;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::{Effect, Effects};
use crate::errno::{EEXIST, EINVAL};
use crate::event::ConnId;
use crate::ids::{Handle, HostId, MoverId};
use crate::table::{MOVER_RECONNECTED, State};

/// When a new connection claims the id of a connected mover, it waits this long while the daemon probes
/// whether the existing connection is dead.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The smallest receive buffer that `recv` accepts, in bytes. As in the C coordinatool 0.4, this is one item
/// plus 100 bytes.
pub(crate) const MIN_BUFFER_BYTES: u64 = 172;

/// The error of the C coordinatool for a second `ehlo` on one connection.
pub(crate) const EHLO_TWICE: &str = "Client cannot send EHLO twice";

/// A connection, and the record of the mover or client behind it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer {
    pub conn: ConnId,
    pub mover: MoverId,
}

/// An `ehlo` that has been accepted but not answered yet.
pub(crate) struct AcceptedEhlo {
    pub peer: Peer,
    /// The requests that the mover claims to be running.
    pub running: Vec<ActionItem>,
    /// The claimed requests that the mover must abandon.
    pub refused: Vec<RequestKey>,
}

/// The initial state of a reply to `recv`.
pub(crate) struct RecvReply {
    pub conn: ConnId,
    pub max_bytes: u64,
    /// The sequence number at which the mover started to wait.
    pub waiting_since: u64,
    /// The cancels to send. They are already marked as sent.
    pub cancels: Vec<ActionItem>,
}

impl Movers {
    pub(crate) fn ehlo_bad_archive_id(&self, Peer { conn, mover }: Peer, effects: &mut Effects) {
        let error = if self.entries.at(mover).sent_ehlo { EHLO_TWICE } else { "Bad archive id in list" };
        effects.refuse(conn, "ehlo", EINVAL, error);
    }

    /// Handles an `ehlo`, with which a peer introduces itself. Returns `None` if it was refused, or if it
    /// must wait for the probe of another connection with the same id.
    ///
    /// An accepted `ehlo` is not answered here. The caller must pass it to `Coordinator::finish_ehlo`.
    pub(crate) fn ehlo(
        &mut self,
        cx: &Context,
        peer: Peer,
        ehlo: Ehlo,
        effects: &mut Effects,
    ) -> Option<AcceptedEhlo> {
        let Peer { conn, mover } = peer;
        if self.entries.at(mover).sent_ehlo {
            effects.refuse(conn, "ehlo", EINVAL, EHLO_TWICE);
            return None;
        }

        // A peer without an id is a client or an anonymous mover.
        let Some(id) = ehlo.id.clone() else {
            return Some(self.introduce(peer, ehlo));
        };

        // If no connection has this id, the peer gets it.
        let host = self.intern_host(&id);
        let holder = self.host(host).mover;
        let holder_conn = if holder.is_some() { self.entries.at(holder).conn } else { None };
        let Some(holder_conn) = holder_conn else {
            // The peer would take over requests that a thread or a child of the old copytool still runs. In an
            // ordinary restart that lasts only for a moment, which is no reason for an alert.
            if holder.is_some() && self.is_exiting(holder) {
                if cx.now.wall.seconds() - self.entries.at(holder).disconnected_at.seconds()
                    > PROBE_TIMEOUT.as_secs().cast_signed()
                {
                    self.remember_refused(cx, conn, &ehlo);
                }
                effects.refuse(conn, "ehlo", EEXIST, "id still used by a copytool that has not exited");
                return None;
            }

            // If a disconnected mover has this id, the peer continues as that mover, with its requests.
            let accepted = self.take_mover_name(peer, host, ehlo);
            self.store_whether_restores_can_move(cx, accepted.peer.mover, effects);
            return Some(accepted);
        };

        // `claims` has the connections that wait for an id which is in use. Only one connection at a time may
        // wait for an id, so a further connection is refused. It is not reported as a second copytool: while
        // the daemon is stopped, a single mover can leave several abandoned connections in the listen queue.
        if self.claims.contains_key(&host) {
            effects.refuse(conn, "ehlo", EEXIST, "id already used by another client");
            return None;
        }

        // The connection that has the id may be dead without the daemon having noticed. The reply to the new
        // connection waits for the result of a probe.
        tracing::info!(
            mover = %id,
            "a new connection claims the id of a connected mover; probing the existing connection"
        );
        self.entries.at_mut(mover).sent_ehlo = true;
        self.claims.insert(host, (conn, ehlo, cx.now.mono + PROBE_TIMEOUT));
        self.timers.set(MoverTimer::Probe(host), cx.now.mono + PROBE_TIMEOUT);
        effects.visible.push(Effect::Probe { conn: holder_conn });
        None
    }

    /// Refuses the second connection for an id, because the first one survived the probe.
    pub(super) fn probe_ended(&mut self, cx: &Context, host: HostId, effects: &mut Effects) {
        // The timer is very late, so the daemon was suspended and may not have seen yet that the first
        // connection closed. Wait again.
        if let Some((_, _, deadline)) = self.claims.get_mut(&host)
            && cx.now.mono.since(*deadline) > PROBE_TIMEOUT
        {
            *deadline = cx.now.mono + PROBE_TIMEOUT;
            return self.timers.set(MoverTimer::Probe(host), *deadline);
        }
        let Some((conn, ehlo, _)) = self.claims.remove(&host) else {
            return;
        };
        self.remember_refused(cx, conn, &ehlo);
        if let Some(&mover) = self.conns.get(&conn) {
            self.entries.at_mut(mover).sent_ehlo = false;
            effects.refuse(conn, "ehlo", EEXIST, "id already used by another client");
        }
    }

    /// Copies the archive ids and features from an `ehlo` into the peer's record.
    fn introduce(&mut self, peer: Peer, ehlo: Ehlo) -> AcceptedEhlo {
        let mut ids = ehlo.archive_ids;
        ids.sort_unstable();
        ids.dedup();
        let entry = self.entries.at_mut(peer.mover);
        entry.archive_ids = ids;
        entry.report = None;
        entry.features = ehlo.features;
        entry.sent_ehlo = true;
        AcceptedEhlo { peer, running: ehlo.hai_list.unwrap_or_default(), refused: Vec::new() }
    }

    /// Makes a connection the mover for `host`. No connected mover may have that name.
    ///
    /// If a disconnected mover has the name, the connection inherits that mover's state. The result then has
    /// the old `MoverId`, and the `MoverId` in `peer` becomes invalid.
    pub(super) fn take_mover_name(&mut self, peer: Peer, host: HostId, ehlo: Ehlo) -> AcceptedEhlo {
        let Peer { conn, mover: fresh } = peer;
        let old = self.host(host).mover;
        let mover = if old.is_none() {
            self.hosts.at_mut(host).mover = fresh;
            fresh
        } else {
            self.reconnect(peer, old);
            old
        };

        let name = (*self.host(host).name).into();
        let entry = self.entries.at_mut(mover);
        entry.id = name;
        entry.host = host;
        entry.is_mover = true;
        self.introduce(Peer { conn, mover }, ehlo)
    }

    /// Gives a new connection to the disconnected mover `old`. The old record stays, because its requests
    /// refer to it, and the record of the new connection is discarded.
    fn reconnect(&mut self, Peer { conn, mover: fresh }: Peer, old: MoverId) {
        let connected_at = self.entries.at(fresh).order;
        let disconnected_at = self.entries.at(old).order;
        self.disconnected.remove(&disconnected_at);
        self.connected.insert(connected_at, old);
        self.remove(fresh);
        self.conns.insert(conn, old);
        self.timers.clear(&MoverTimer::Grace(old));

        let entry = self.entries.at_mut(old);
        entry.order = connected_at;
        entry.conn = Some(conn);
        // The mover may have been restarted with other limits.
        entry.recv = None;
        entry.is_stalled = false;
        tracing::info!(mover = %entry.id, "mover reconnected");
    }

    /// Confirms that a reconnected mover still runs a request. The request gets a new sequence number and
    /// moves to the end of the mover's list, so that it is not requeued. If it is being cancelled, the cancel
    /// is sent again.
    pub(crate) fn confirm_still_running(&mut self, cx: &mut Context, handle: Handle, mover: MoverId) {
        let active = &mut self.entries.at_mut(mover).active;
        cx.table.unlink(active, handle);
        cx.table.link(active, Handle::NONE, handle);
        cx.table.enter(handle, State::Running);
        cx.table.set_flags(handle, MOVER_RECONNECTED);
        self.resend_cancel(cx, handle, mover);
    }

    /// Returns whether the peer has sent an `ehlo` and is not waiting for the probe of another connection
    /// with its id.
    pub(crate) fn is_introduced(&self, mover: MoverId) -> bool {
        let entry = self.entries.at(mover);
        entry.sent_ehlo
            && (entry.host.is_some() || !self.claims.values().any(|(conn, ..)| Some(*conn) == entry.conn))
    }

    /// Replies to an `ehlo` with the requests that the mover must abandon. Also marks the requests that the
    /// mover has not claimed for requeuing. These have sequence numbers up to `before`.
    pub(crate) fn finish_ehlo(
        &mut self,
        cx: &Context,
        accepted: AcceptedEhlo,
        before: u64,
        effects: &mut Effects,
    ) {
        let AcceptedEhlo { peer: Peer { conn, mover }, refused, .. } = accepted;
        self.mark_for_requeue(mover, before);
        self.review_late_writer(cx, mover, effects);
        let lease_ms = self.grant_lease(cx, mover);

        // Only a mover with this project's client library understands these fields.
        let has_our_library = self.entries.at(mover).has_our_library();
        let (refused, leadership) =
            if has_our_library { (refused, cx.leadership) } else { (Vec::new(), None) };
        effects.reply(conn, Reply::Ehlo(EhloReply { lease_ms, refused, leadership }));
        if self.entries.at(mover).host.is_some() {
            self.allow_trial_after_reconnect(mover);
        }
    }

    /// Replies to an `ehlo` while the store is still being read. The message itself is processed later.
    pub(crate) fn answer_early(
        &mut self,
        cx: &Context,
        Peer { conn, mover }: Peer,
        ehlo: &Ehlo,
        effects: &mut Effects,
    ) {
        self.entries.at_mut(mover).features = ehlo.features;
        let lease_ms = self.grant_lease(cx, mover);
        let leadership = if ehlo.features.lease { cx.leadership } else { None };
        effects.reply(conn, Reply::Ehlo(EhloReply { lease_ms, refused: Vec::new(), leadership }));
    }

    /// Clears a mover's waiting state and starts its reply. Returns `None` if it is not waiting in `recv`.
    pub(crate) fn begin_recv_reply(&mut self, cx: &mut Context, mover: MoverId) -> Option<RecvReply> {
        let entry = self.entries.at_mut(mover);
        let conn = entry.conn?;
        let max_bytes = entry.recv?.max_bytes;
        let waiting_since = entry.waiting.take()?;
        Some(RecvReply { conn, max_bytes, waiting_since, cancels: self.take_cancels(cx, mover, max_bytes) })
    }

    /// Restores the waiting state of a mover for which there was no work, so that it keeps its position.
    pub(crate) fn keep_waiting(&mut self, mover: MoverId, since: u64) {
        self.entries.at_mut(mover).waiting = Some(since);
    }
}

impl Dispatch {
    /// Handles a `recv`, after which the mover waits for work. Returns whether this was the first accepted
    /// `recv` on its connection.
    ///
    /// Only a refusal is answered here. The reply with work is sent when the mover is served, in this step or
    /// a later one.
    pub(crate) fn recv(
        &mut self,
        cx: &mut Context,
        Peer { conn, mover }: Peer,
        recv: Recv,
        effects: &mut Effects,
    ) -> bool {
        if !self.movers.is_introduced(mover) || self.movers.entries.at(mover).waiting.is_some() {
            let error = "Client must send EHLO first and not already be in RECV";
            effects.refuse(conn, "recv", EINVAL, error);
            return false;
        }
        if recv.max_bytes < MIN_BUFFER_BYTES {
            effects.refuse(conn, "recv", EINVAL, "Buffer too small");
            return false;
        }

        // Of equally loaded movers, the one that has waited longest gets the next request.
        let since = cx.table.next_sequence();
        let entry = self.movers.entries.at_mut(mover);
        let is_first = entry.recv.replace(recv).is_none();
        // Unlike the field `recv`, the field `last_recv` survives a reconnect.
        entry.last_recv = Some(recv);
        entry.waiting = Some(since);

        // An anonymous peer counts as a mover from its first `recv`.
        if !entry.is_mover {
            entry.is_mover = true;
            // Make the mover available, and give its free batch slots to waiting tags.
            self.update_mover_availability(cx, mover);
        }
        self.wake_mover(mover);
        is_first
    }
}
