//! Routes the effects of a core step to the store, to peers and to the commit gate.

use std::collections::BTreeMap;
use std::rc::Rc;

use coordinatool_hsm_core::ConnId;
use coordinatool_hsm_core::commit::Peers;
use coordinatool_hsm_protocol::wire::outbox::Outbox;

use super::Inner;
use crate::connection::Connection;

/// Maximum number of peers whose output is written within the step that produced it. Other peers' output is
/// written later by their own tasks.
pub(super) const MAX_IMMEDIATE_SENDS: usize = 16;

/// Delivers effects to the outboxes of connections.
struct Outboxes<'a> {
    connections: &'a BTreeMap<ConnId, Rc<Connection>>,
    waiting_for_commit: &'a mut BTreeMap<u64, Vec<ConnId>>,
    durable: u64,
    /// The connection whose message caused these effects.
    sender: Option<ConnId>,
    max_client_buffer: usize,
    /// Remaining number of peers that may be written to in this step.
    immediate_sends_left: usize,
    /// The recipient of the previous effect.
    to: Option<Recipient<'a>>,
}

struct Recipient<'a> {
    connection: &'a Connection,
    /// The latest commit that any of the added output waits for.
    last: u64,
    /// Some of the added output can be sent immediately.
    some_ready: bool,
}

impl Inner {
    /// Sends the store operations to the committer and routes all other effects. The task of `sender` sends
    /// its own output.
    pub(super) fn dispatch(&mut self, max_client_buffer: usize, sender: Option<ConnId>) {
        if self.effects.is_empty() {
            return;
        }
        let commit = self.begin_commit();
        let mut peers = Outboxes {
            connections: &self.connections,
            waiting_for_commit: &mut self.waiting_for_commit,
            durable: self.gate.durable(),
            sender,
            max_client_buffer,
            immediate_sends_left: MAX_IMMEDIATE_SENDS,
            to: None,
        };
        for effect in self.effects.visible.drain(..) {
            if let Some(unread) = self.gate.route(commit, effect, &self.fsname, &mut peers) {
                self.core.status_drop(unread);
            }
        }
        peers.finish();
    }

    /// Commits the pending store operations. Returns the commit number that effects must wait for, or 0 if
    /// there is none.
    fn begin_commit(&mut self) -> u64 {
        if self.effects.store.is_empty() {
            return 0;
        }
        let Some(committer) = &self.committer else {
            // Clear the vector to keep its allocation.
            self.effects.store.clear();
            return 0;
        };
        let ops = std::mem::take(&mut self.effects.store);
        let commit = self.gate.begin();
        self.unstored.push_back((commit, ops.len()));
        self.unstored_ops += ops.len();
        committer.commit(commit, ops);
        commit
    }
}

impl Peers for Outboxes<'_> {
    fn post(&mut self, conn: ConnId, commit: u64, push: impl FnOnce(&mut Outbox)) -> bool {
        if self.to.as_ref().is_none_or(|to| to.connection.id != conn) {
            self.finish();
            let Some(connection) = self.connections.get(&conn) else { return false };
            self.to = Some(Recipient { connection, last: 0, some_ready: false });
        }
        let Some(to) = &mut self.to else { return false };
        push(&mut to.connection.outbox.borrow_mut());
        to.last = to.last.max(commit);
        to.some_ready |= commit <= self.durable;
        true
    }

    fn probe(&mut self, conn: ConnId) {
        if let Some(connection) = self.connections.get(&conn) {
            connection.probe();
        }
    }
}

impl Outboxes<'_> {
    /// Finishes a run of consecutive effects for one peer: enforces the buffer limit, and sends the output or
    /// registers it as waiting for its commit.
    fn finish(&mut self) {
        let Some(Recipient { connection, last, some_ready }) = self.to.take() else { return };
        let bytes = connection.outbox.borrow().bytes();
        if bytes > self.max_client_buffer {
            connection.overflow(bytes, self.max_client_buffer);
        }
        if last > self.durable {
            self.waiting_for_commit.entry(last).or_default().push(connection.id);
        }
        if some_ready && self.sender != Some(connection.id) {
            connection.send_soon(self.durable, &mut self.immediate_sends_left);
        }
    }
}
