//! Holds effects back until their commit is durable. An effect for a peer waits in that peer's [`Outbox`], so
//! that one peer never waits for the commits of another. All other effects wait in the commit gate.
//!
//! A *commit* is the numbered set of store changes from one event. A *probe* tests whether a peer's
//! connection is still alive.

use coordinatool_base::commit::{Gate, Route};
use coordinatool_hsm_protocol::message::{Reply, StatusCursor};
use coordinatool_hsm_protocol::wire::outbox::Outbox;
use coordinatool_hsm_protocol::wire::{write_reply, write_work};

use crate::{ConnId, Effect};

/// The daemon's open connections.
pub trait Peers {
    /// Calls `push` on the outbox of `conn` to add output that is held back until the commit with the number
    /// `commit` is durable. Returns `false` if the peer has disconnected.
    fn post(&mut self, conn: ConnId, commit: u64, push: impl FnOnce(&mut Outbox)) -> bool;

    /// Starts to probe whether a peer is still alive. A probe reveals no state, so it does not wait for a
    /// commit.
    fn probe(&mut self, conn: ConnId);
}

impl<P: Peers> Route<P> for Effect {
    type Undelivered = StatusCursor;

    /// Puts an effect into its peer's outbox or into `gate`, where it waits until its commit is durable. Only
    /// a probe starts at once. Output for a peer that has disconnected is dropped. If that output is a
    /// `status` reply, its cursor is returned, so that the caller can free the state of that reply.
    ///
    /// `commit` is the number of the commit that the effect's own step has written, and `fsname` is the name
    /// that work lists carry.
    #[inline]
    fn route(self, gate: &mut Gate<Self>, commit: u64, fsname: &str, peers: &mut P) -> Option<StatusCursor> {
        match self {
            // Wait for the latest commit even if this `queue` message stored nothing. The message may have
            // repeated requests that another client has just sent. Those requests must be durable before this
            // reply acknowledges them.
            Effect::Reply { conn, reply: reply @ Reply::Queue { .. } } => {
                let latest_commit = gate.last();
                peers.post(conn, latest_commit, |outbox| outbox.push_queue(latest_commit, reply));
            }

            // Other output for a peer waits for the commit of its own step.
            Effect::Reply { conn, reply } => {
                peers.post(conn, commit, |outbox| outbox.push(commit, |out| write_reply(&reply, out)));
            }
            Effect::Work { conn, list } => {
                peers.post(conn, commit, |outbox| outbox.push(commit, |out| write_work(&list, fsname, out)));
            }
            Effect::Status { conn, cursor } => {
                let is_connected = peers.post(conn, commit, |outbox| outbox.push_status(commit, cursor));
                if !is_connected {
                    return Some(cursor);
                }
            }
            Effect::Close { conn, reason } => {
                peers.post(conn, commit, |outbox| outbox.push_close(commit, reason));
            }

            // A probe tests whether a peer is alive. It reveals no state, so it need not wait.
            Effect::Probe { conn } => peers.probe(conn),
            other => gate.hold(commit, other),
        }
        None
    }
}
