//! Where the coordinator's effects wait: those for a peer in its [`Outbox`], so that no peer waits for the commits of
//! another; all others in the gate.

use coordinatool_base::commit::{Gate, Route};
use coordinatool_hsm_protocol::message::{Reply, StatusCursor};
use coordinatool_hsm_protocol::wire::outbox::Outbox;
use coordinatool_hsm_protocol::wire::{write_reply, write_work};

use crate::{ConnId, Effect};

/// The connections of a daemon.
pub trait Peers {
    /// Has `push` add to a peer's outbox what waits for `commit`. Returns whether the peer is there.
    fn post(&mut self, conn: ConnId, commit: u64, push: impl FnOnce(&mut Outbox)) -> bool;

    /// Begins to find out whether a peer still answers. That shows it nothing, so it waits for no commit.
    fn probe(&mut self, conn: ConnId);
}

impl<P: Peers> Route<P> for Effect {
    type Undelivered = StatusCursor;

    #[inline]
    fn route(self, gate: &mut Gate<Self>, commit: u64, fsname: &str, peers: &mut P) -> Option<StatusCursor> {
        match self {
            // Also where nothing is to be stored: what a `queue` skips because another has just sent it must be durable
            // before it is acknowledged.
            Effect::Reply { conn, reply: reply @ Reply::Queue { .. } } => {
                peers.post(conn, gate.last(), |outbox| outbox.push_queue(gate.last(), reply));
            }
            Effect::Reply { conn, reply } => {
                peers.post(conn, commit, |outbox| outbox.push(commit, |out| write_reply(&reply, out)));
            }
            Effect::Work { conn, list } => {
                peers.post(conn, commit, |outbox| outbox.push(commit, |out| write_work(&list, fsname, out)));
            }
            Effect::Status { conn, cursor } => {
                if !peers.post(conn, commit, |outbox| outbox.push_status(commit, cursor)) {
                    return Some(cursor);
                }
            }
            Effect::Close { conn, reason } => {
                peers.post(conn, commit, |outbox| outbox.push_close(commit, reason));
            }
            Effect::Probe { conn } => peers.probe(conn),
            other => gate.hold(commit, other),
        }
        None
    }
}
