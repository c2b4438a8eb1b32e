//! Feeds events to the coordinator's core and carries out its effects.
//!
//! All of this runs on one thread. The tasks for connections, timers and messages from other threads call
//! [`Shell::handle`].

mod commits;
mod routing;
#[cfg(test)]
mod tests;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Instant;

use coordinatool_base::commit::Gate;
use coordinatool_base::time::Now;
use coordinatool_hsm_core::feed::FeedEvent;
use coordinatool_hsm_core::{
    ConnId, Coordinator, Effect, Effects, Event, LocateRequest, OperatorCommand, OperatorCommandId,
    OperatorReply, WantedAttributes,
};
use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_hsm_protocol::message::{Message, Reply, StatusCursor};
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile};
use coordinatool_hsm_protocol::wire::outbox::SLICE;
use coordinatool_hsm_store::{Health, Tenure};
use coordinatool_system::clock::Clock;
use tokio::sync::{Notify, broadcast, oneshot};

pub use self::commits::StoreState;
use super::committer::Committer;
use super::connection::Connection;
use super::record::Record;
use super::reporting::Reporting;
use super::security::Policy;

/// Number of events buffered for slow subscribers.
const EVENT_BUFFER_CAPACITY: usize = 8192;

/// A message from a peer, after the access check.
#[derive(Debug)]
pub enum PeerMessage {
    /// A permitted message for the core.
    Message(Message),
    /// The error reply to a message that the peer may not send.
    Refused(Reply),
}

/// The core's calls to the MDTs. The methods must not block.
pub trait LustreCalls {
    /// Starts reporting a request's completion to Lustre. [`Event::LustreEnded`] must follow.
    fn end(&self, item: ActionItem, errno: i32);

    /// Starts any other call. [`Event::LustreAnswered`] must follow.
    fn ask(&self, call: LustreCall);
}

/// The core's file lookups. The methods must not block.
pub trait FileCalls {
    /// Starts looking up the attributes of these files. [`Event::LookedUp`] must follow.
    fn look_up(&self, keys: Vec<RequestKey>, wanted: WantedAttributes);

    /// Starts a locator query. [`Event::Located`] must follow.
    fn locate(&self, sought: Vec<LocateRequest>);
}

/// Owns the core and connects its effects to the store, the peers and Lustre.
pub struct Shell {
    clock: Clock,
    inner: RefCell<Inner>,
    /// Notified when the core's next deadline changes.
    pub timer: Notify,
    /// Notified when the store has caught up or the daemon is stopping.
    pub stored: Notify,
    /// Notified when no request is running any more after `lock` 2 (lock and quit).
    pub terminate: Notify,
    /// Notified when the copytool registration has ended.
    pub lustre_stopped: Notify,
    stopping: Cell<bool>,
    /// [`Shell::take_outputs`] has been called to close the store. Later events are ignored, because their
    /// changes could not be stored.
    are_outputs_taken: Cell<bool>,
    max_client_buffer: usize,
    /// A failover term's permission to act. After this permission has ended, no effect reaches a peer or
    /// Lustre.
    tenure: Option<Tenure>,
}

struct Inner {
    core: Coordinator,
    effects: Effects,
    fsname: String,
    connections: BTreeMap<ConnId, Rc<Connection>>,
    committer: Option<Committer>,
    /// Tracks commits, and delays each effect until its commit is durable. Output for a connection waits in
    /// that connection's outbox instead.
    gate: Gate<Effect>,
    /// For each commit that is not durable yet: the commit's number, and how many operations it has.
    unstored: VecDeque<(u64, usize)>,
    unstored_ops: usize,
    /// Connections that have something to send once a commit is durable, by commit.
    waiting_for_commit: BTreeMap<u64, Vec<ConnId>>,
    /// `None` until the mount is ready.
    mount: Option<(Rc<dyn LustreCalls>, Rc<dyn FileCalls>)>,
    /// Reply channels of the operator commands in progress.
    operator_replies: BTreeMap<OperatorCommandId, oneshot::Sender<OperatorReply>>,
    last_query_id: u64,
    reporting: Option<Reporting>,
    record: Option<Record>,
    /// The number of the requested snapshot, and the position of its next part.
    snapshot: Option<(u64, u32)>,
    /// The last part of a snapshot has been passed to the store.
    snapshot_complete: bool,
    store_health: Health,
    /// Broadcasts events while there are subscribers.
    subscribers: Option<broadcast::Sender<FeedEvent>>,
}

impl std::fmt::Debug for Shell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shell").finish_non_exhaustive()
    }
}

impl Shell {
    /// Creates a shell around `core`. Without a committer, nothing is stored and all effects are carried out
    /// immediately, instead of waiting until the store has made their changes durable.
    pub fn new(
        core: Coordinator,
        clock: Clock,
        fsname: String,
        committer: Option<Committer>,
        reporting: Option<Reporting>,
        max_client_buffer: usize,
    ) -> Self {
        let inner = Inner {
            core,
            effects: Effects::default(),
            fsname,
            connections: BTreeMap::new(),
            committer,
            gate: Gate::default(),
            unstored: VecDeque::new(),
            unstored_ops: 0,
            waiting_for_commit: BTreeMap::new(),
            mount: None,
            operator_replies: BTreeMap::new(),
            last_query_id: 0,
            reporting,
            record: None,
            snapshot: None,
            snapshot_complete: false,
            store_health: Health::default(),
            subscribers: None,
        };

        Self {
            clock,
            inner: RefCell::new(inner),
            timer: Notify::new(),
            stored: Notify::new(),
            terminate: Notify::new(),
            lustre_stopped: Notify::new(),
            stopping: Cell::new(false),
            are_outputs_taken: Cell::new(false),
            max_client_buffer,
            tenure: None,
        }
    }

    pub(crate) fn with_tenure(self, tenure: Option<Tenure>) -> Self {
        Self { tenure, ..self }
    }

    pub(crate) fn tenure(&self) -> Option<&Tenure> {
        self.tenure.as_ref()
    }

    /// Returns `false` once the tenure of a failover term has ended.
    pub(crate) fn may_act(&self) -> bool {
        self.tenure.as_ref().is_none_or(Tenure::is_valid)
    }

    /// Enables calls to Lustre and file lookups, and releases the effects that were waiting for them.
    pub fn connect_lustre(&self, lustre: Rc<dyn LustreCalls>, files: Rc<dyn FileCalls>) {
        self.inner.borrow_mut().mount = Some((lustre, files));
        self.release();
    }

    /// Starts writing completed requests to `record`.
    pub fn record_to(&self, record: Record) {
        let mut inner = self.inner.borrow_mut();
        inner.core.record_ends();
        inner.record = Some(record);
    }

    /// Takes the request record, so that it can be closed.
    pub fn take_record(&self) -> Option<Record> {
        self.inner.borrow_mut().record.take()
    }

    /// Passes an event to the core and carries out its effects. Does nothing after [`Shell::take_outputs`].
    pub fn handle(&self, event: Event) {
        if !self.are_outputs_taken.get() {
            self.step(None, |inner, now| inner.core.handle(now, event, &mut inner.effects));
        }
    }

    /// Lets `feed` pass events to the core, and then carries out their effects. Output for `sender` is left
    /// to that connection's own task.
    fn step<R>(&self, sender: Option<ConnId>, feed: impl FnOnce(&mut Inner, Now) -> R) -> R {
        let mut inner = self.inner.borrow_mut();
        let deadline_before = inner.core.next_deadline();
        let result = feed(&mut inner, self.clock.now());

        inner.publish_events();
        inner.dispatch(self.max_client_buffer, sender);
        if inner.core.next_deadline() != deadline_before {
            self.timer.notify_one();
        }

        drop(inner);
        self.release();
        result
    }

    /// Passes a peer's messages to the core until `next` returns `None`. If a message must wait until the
    /// store has been recovered, stops and returns that message. The peer's own task calls this function and
    /// then sends the replies.
    ///
    /// Movers report completions in bursts, so consecutive `done` messages and the message after them are
    /// handled in one step.
    pub fn receive(&self, conn: ConnId, mut next: impl FnMut() -> Option<PeerMessage>) -> Option<Message> {
        while let Some(peer_message) = next() {
            if self.are_outputs_taken.get() {
                continue;
            }
            let held =
                self.step(Some(conn), |inner, now| inner.handle_burst(now, conn, peer_message, &mut next));
            if held.is_some() {
                return held;
            }
        }
        None
    }

    /// Returns whether the core would handle this message now. Most messages must wait while the store is
    /// being recovered.
    pub fn takes_now(&self, message: &Message) -> bool {
        self.inner.borrow().core.takes_now(message)
    }

    /// Ends recovery and wakes the connections whose messages were waiting for it.
    pub fn recovered(&self) {
        self.handle(Event::RecoveryEnded);
        for connection in self.inner.borrow().connections.values() {
            connection.wake.notify_one();
        }
    }

    /// Passes an operator command to the core. The reply arrives once the command's effects are durable.
    pub fn operator(&self, who: String, command: OperatorCommand) -> oneshot::Receiver<OperatorReply> {
        let (ask, reply) = self.inner.borrow_mut().new_reply_channel();
        self.handle(Event::Operator { ask, who, order: command });
        reply
    }

    /// Starts a reconciliation with an MDT listing. The reply arrives some time after the last step.
    pub fn reconcile(&self, listing: Listing) -> (OperatorCommandId, oneshot::Receiver<OperatorReply>) {
        let (ask, reply) = self.inner.borrow_mut().new_reply_channel();
        self.reconcile_step(ask, Reconcile::Begin(listing));
        (ask, reply)
    }

    /// Passes the next step of a reconciliation to the core.
    pub fn reconcile_step(&self, ask: OperatorCommandId, step: Reconcile) {
        self.handle(Event::Reconcile { ask, step });
    }

    /// See [`Coordinator::queue_forgotten_archives`].
    pub(crate) fn queue_forgotten_archives(&self, items: Vec<ActionItem>) {
        if !items.is_empty() && !self.are_outputs_taken.get() {
            self.step(None, |inner, now| inner.core.queue_forgotten_archives(now, items, &mut inner.effects));
        }
    }

    /// Runs a read-only query on the core.
    pub fn query<R>(&self, query: impl FnOnce(&Coordinator, Now) -> R) -> R {
        let now = self.clock.now();
        query(&self.inner.borrow().core, now)
    }

    /// Subscribes to future events. A subscriber that reads too slowly misses events and receives their count
    /// instead.
    pub fn follow(&self) -> broadcast::Receiver<FeedEvent> {
        let mut inner = self.inner.borrow_mut();
        inner.core.watch(true);
        inner.subscribers.get_or_insert_with(|| broadcast::channel(EVENT_BUFFER_CAPACITY).0).subscribe()
    }

    /// Returns when the core needs its next tick.
    pub fn next_deadline(&self) -> Option<Instant> {
        let deadline = self.inner.borrow().core.next_deadline()?;
        self.clock.instant(deadline)
    }

    /// Registers a connection and notifies the core.
    pub fn connected(&self, connection: Rc<Connection>, peer: String) {
        let conn = connection.id;
        self.inner.borrow_mut().connections.insert(conn, connection);
        self.handle(Event::Connected { conn, peer });
    }

    /// Removes a connection and notifies the core. During shutdown the core is not notified, so that movers
    /// keep their requests.
    pub fn disconnected(&self, conn: ConnId) {
        {
            let mut inner = self.inner.borrow_mut();
            if let Some(connection) = inner.connections.remove(&conn) {
                if connection.was_closed_by_peer() {
                    inner.core.peer_has_closed(conn);
                } else {
                    inner.core.peer_may_be_running(conn);
                }
                let cursors: Vec<_> = connection.outbox.borrow().statuses().collect();
                for cursor in cursors {
                    inner.core.status_drop(cursor);
                }
            }
        }
        if !self.stopping.get() {
            self.handle(Event::Disconnected { conn });
        }
    }

    /// See [`Coordinator::awaits_exit`].
    pub fn awaits_exit(&self, conn: ConnId) -> bool {
        !self.stopping.get() && self.inner.borrow().core.awaits_exit(conn)
    }

    /// Ends the wait of [`Self::awaits_exit`] without a result.
    pub fn exit_is_unknown(&self, conn: ConnId) {
        self.inner.borrow_mut().core.peer_may_be_running(conn);
    }

    /// Appends the next part of a status response to `out`. Returns whether it was the last part.
    pub fn status_chunk(&self, cursor: StatusCursor, out: &mut Vec<u8>) -> bool {
        let now = self.clock.now();
        self.inner.borrow_mut().core.status_chunk(now, cursor, SLICE, out)
    }

    /// Returns the number of connected peers.
    pub fn connections(&self) -> usize {
        self.inner.borrow().connections.len()
    }

    /// Returns whether all output has been sent to all peers.
    pub fn all_sent(&self) -> bool {
        self.inner.borrow().connections.values().all(|connection| connection.all_sent())
    }

    /// Applies a new access policy to all connected peers.
    pub fn apply(&self, policy: &Arc<Policy>) {
        for connection in self.inner.borrow().connections.values() {
            connection.apply(policy);
        }
    }

    /// Returns whether [`Shell::stop`] has been called.
    pub fn stopping(&self) -> bool {
        self.stopping.get()
    }

    /// Stops reading from peers.
    pub fn stop(&self) {
        self.stopping.set(true);
        let inner = self.inner.borrow();
        for connection in inner.connections.values() {
            connection.wake.notify_one();
        }
        self.stored.notify_waiters();
    }

    /// Takes the committer and the writer of reporting files, so that they can be closed. Later events are
    /// ignored, because a mover could otherwise receive a request whose assignment is not stored.
    pub fn take_outputs(&self) -> (Option<Committer>, Option<Reporting>) {
        self.are_outputs_taken.set(true);
        let mut inner = self.inner.borrow_mut();
        // Closing the channel notifies the subscribers of the shutdown.
        inner.subscribers = None;
        (inner.committer.take(), inner.reporting.take())
    }
}

impl Inner {
    fn new_reply_channel(&mut self) -> (OperatorCommandId, oneshot::Receiver<OperatorReply>) {
        let (send, reply) = oneshot::channel();
        self.last_query_id += 1;
        let ask = OperatorCommandId(self.last_query_id);
        self.operator_replies.insert(ask, send);
        (ask, reply)
    }

    /// Passes completions to the request record and events to the subscribers. Stops collecting events once
    /// there is no subscriber.
    fn publish_events(&mut self) {
        if let (Some(record), Some(ended)) = (&self.record, self.core.unrecorded()) {
            record.add(ended);
        }
        let Some(subscribers) = &self.subscribers else { return };
        if subscribers.receiver_count() == 0 {
            self.core.watch(false);
            self.subscribers = None;
            return;
        }
        for happening in self.core.take_happened() {
            // The send fails if the last subscriber has just disconnected.
            let _ = subscribers.send(happening);
        }
    }

    /// Handles consecutive `done` messages and the first message after them. If a message must wait until the
    /// store has been recovered, stops and returns that message.
    fn handle_burst(
        &mut self,
        now: Now,
        conn: ConnId,
        first: PeerMessage,
        next: &mut impl FnMut() -> Option<PeerMessage>,
    ) -> Option<Message> {
        let mut peer_message = Some(first);
        while let Some(current) = peer_message {
            let message = match current {
                PeerMessage::Message(message) if self.core.takes_now(&message) => message,
                PeerMessage::Message(message) => return Some(message),
                PeerMessage::Refused(reply) => {
                    self.effects.visible.push(Effect::Reply { conn, reply });
                    return None;
                }
            };

            let is_completion = matches!(message, Message::Done(_));
            self.core.handle(now, Event::Message { conn, message }, &mut self.effects);
            peer_message = if is_completion { next() } else { None };
        }
        None
    }
}
