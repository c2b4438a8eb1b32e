//! Where the coordinator's effects wait: those for a peer in its [`Outbox`], so that no peer waits for the commits of
//! another; all others in the gate.

use super::Gate;
use crate::hsm::effect::Reply;
use crate::hsm::{ConnId, Effect, StatusCursor};
use crate::wire::outbox::Outbox;
use crate::wire::{write_reply, write_work};

/// The connections of a daemon.
pub trait Peers {
    /// Has `push` add to a peer's outbox what waits for `commit`. Returns whether the peer is there.
    fn post(&mut self, conn: ConnId, commit: u64, push: impl FnOnce(&mut Outbox)) -> bool;

    /// Begins to find out whether a peer still answers. That shows it nothing, so it waits for no commit.
    fn probe(&mut self, conn: ConnId);
}

impl Gate<Effect> {
    /// Puts an effect where it waits. `commit` is that of the step that it follows from, 0 if that stored nothing.
    #[must_use = "a status for a peer that is gone has to be dropped at the coordinator"]
    #[inline]
    pub fn route(
        &mut self,
        commit: u64,
        effect: Effect,
        fsname: &str,
        peers: &mut impl Peers,
    ) -> Option<StatusCursor> {
        match effect {
            // Also where nothing is to be stored: what a `queue` skips because another has just sent it must be durable
            // before it is acknowledged.
            Effect::Reply { conn, reply: reply @ Reply::Queue { .. } } => {
                peers.post(conn, self.last, |outbox| outbox.push_queue(self.last, reply));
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
            other => self.hold(commit, other),
        }
        None
    }
}
