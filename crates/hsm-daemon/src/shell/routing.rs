//! What follows from a step of the core, sorted to whom it concerns: the store, peers, others.

use std::collections::BTreeMap;
use std::rc::Rc;

use coordinatool_hsm_core::ConnId;
use coordinatool_hsm_core::commit::Peers;
use coordinatool_hsm_protocol::wire::outbox::Outbox;

use super::Inner;
use crate::connection::Connection;

/// Peers that are sent their part within the step that it follows from; the tasks of the others do it, in turn.
pub(super) const SENT_AT_ONCE: usize = 16;

/// Where effects on connections go.
struct Outboxes<'a> {
    connections: &'a BTreeMap<ConnId, Rc<Connection>>,
    waiting: &'a mut BTreeMap<u64, Vec<ConnId>>,
    durable: u64,
    /// Whose message this all follows from.
    asker: Option<ConnId>,
    max_client_buffer: usize,
    /// How many more peers are sent their part in this step.
    at_once: usize,
    /// Whom the last effect went to.
    to: Option<Addressee<'a>>,
}

struct Addressee<'a> {
    connection: &'a Connection,
    /// The last commit that something waits for.
    last: u64,
    /// Something waits for no commit.
    some_ready: bool,
}

impl Inner {
    /// Sends the operations to the store and sorts the effects to whom they concern. The task of `asker` looks for itself
    /// what it has to send.
    pub(super) fn dispatch(&mut self, max_client_buffer: usize, asker: Option<ConnId>) {
        if self.effects.is_empty() {
            return;
        }
        let commit = self.begin_commit();
        let mut peers = Outboxes {
            connections: &self.connections,
            waiting: &mut self.waiting,
            durable: self.gate.durable(),
            asker,
            max_client_buffer,
            at_once: SENT_AT_ONCE,
            to: None,
        };
        for effect in self.effects.visible.drain(..) {
            if let Some(unread) = self.gate.route(commit, effect, &self.fsname, &mut peers) {
                self.core.status_drop(unread);
            }
        }
        peers.finish();
    }

    /// Returns the number that effects have to wait for, 0 for none.
    fn begin_commit(&mut self) -> u64 {
        if self.effects.store.is_empty() {
            return 0;
        }
        let Some(committer) = &self.committer else {
            // Keep the memory.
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
            self.to = Some(Addressee { connection, last: 0, some_ready: false });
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
    /// Everything for a peer was added that follows each other.
    fn finish(&mut self) {
        let Some(Addressee { connection, last, some_ready }) = self.to.take() else { return };
        let bytes = connection.outbox.borrow().bytes();
        if bytes > self.max_client_buffer {
            connection.overflow(bytes, self.max_client_buffer);
        }
        if last > self.durable {
            self.waiting.entry(last).or_default().push(connection.id);
        }
        if some_ready && self.asker != Some(connection.id) {
            connection.send_soon(self.durable, &mut self.at_once);
        }
    }
}
