//! The simulated daemon process: the coordinator, its connections and its store.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_base::commit::Gate;
use coordinatool_base::error::Context;
use coordinatool_base::time::Now;
use coordinatool_hsm_core::commit::Peers;
use coordinatool_hsm_core::{
    ConnId, Coordinator, Effect, Effects, Event, HsmConfig, OperatorCommand, OperatorCommandId,
};
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::reconcile::Reconcile;
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_protocol::wire::client::{ServerMessage, parse_reply};
use coordinatool_hsm_protocol::wire::decoder::{Decoder, Limits};
use coordinatool_hsm_protocol::wire::outbox::{Next, Outbox};
use coordinatool_hsm_protocol::wire::request::parse_message;
use coordinatool_hsm_store::{Snapshot, Store};
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::violation::Result;
use lustreapi_sys::hal::ActionList;
use lustreapi_sys::kuc::{self, Frame};

use super::Check;
use super::holders::Holders;
use super::redis::{Backend, Redis};

#[derive(Debug)]
struct Conn {
    decoder: Decoder,
    outbox: Outbox,
    /// Decodes the daemon's own messages for the checker. `None` unless the peer is a mover.
    replies: Option<Decoder>,
}

/// An action that the simulator executes for the daemon.
#[derive(Debug)]
pub enum Output {
    Send(LinkId, Vec<u8>),
    Close(LinkId),
    /// An effect other than a message to a peer.
    Effect(Effect),
}

/// The daemon's connections, and the output queue that receives connection probes.
struct Sockets<'a>(&'a mut BTreeMap<LinkId, Conn>, &'a mut VecDeque<Output>);

impl Peers for Sockets<'_> {
    fn post(&mut self, conn: ConnId, _commit: u64, push: impl FnOnce(&mut Outbox)) -> bool {
        self.0.get_mut(&LinkId(conn.0)).map(|conn| push(&mut conn.outbox)).is_some()
    }

    fn probe(&mut self, conn: ConnId) {
        self.1.push_back(Output::Effect(Effect::Probe { conn }));
    }
}

pub struct Daemon {
    /// The number of this daemon process within the run.
    pub boot: u64,
    /// The coordinator's state machine.
    pub core: Coordinator,
    fsname: String,
    conns: BTreeMap<LinkId, Conn>,
    effects: Effects,
    store: Option<Backend>,
    /// The number and resume position of the snapshot that the store has requested.
    snapshot: Option<(u64, u32)>,
    gate: Gate<Effect>,
    /// The last commit that was passed to the store.
    appended: u64,
    /// The last commit that the store has synced. The checker uses this value, and does not rely on the
    /// daemon's own record of durable commits.
    synced: u64,
    /// The requests passed to the store, each with its commit number.
    put: BTreeMap<RequestKey, u64>,
    /// The requests that each peer has queued. Each request has the commit number that `put` held for it just
    /// after it was queued.
    queued: BTreeMap<LinkId, Vec<(RequestKey, u64)>>,
    /// Bytes read from the pipe that do not form a complete frame yet.
    pipe: Vec<u8>,
    /// Outputs that the simulator has not executed yet.
    pub outputs: VecDeque<Output>,
    /// Number of events handled.
    fed: u64,
    asks: u64,
    /// Which mover holds each request, according to the messages.
    pub(super) holders: Holders,
    /// Requests sent to movers since the simulator last drained this list, each with the commit that stored
    /// it.
    pub sent: Vec<(RequestKey, u64)>,
    /// Requests completed since the simulator last drained this list.
    pub ended: Vec<RequestKey>,
    /// Requests dispatched since the simulator last drained this list.
    pub dispatched: Vec<ActionItem>,
    /// Names of the existing report files.
    pub reports: BTreeSet<String>,
}

fn conn_id(link: LinkId) -> ConnId {
    ConnId(link.0)
}

impl Daemon {
    /// Starts a daemon and recovers the contents of the store before it handles any other event.
    pub fn start(
        boot: u64,
        config: &HsmConfig,
        seed: u64,
        now: Now,
        mut store: Option<Backend>,
    ) -> Result<Self> {
        let mut core = Coordinator::new(config.clone(), seed, now);
        let mut effects = Effects::default();
        let mut put = BTreeMap::new();
        let mut reports = BTreeSet::new();

        if let Some(store) = store.as_mut().map(Backend::store) {
            let mut found = Vec::new();
            let recovery =
                store.recover(&mut |item, mover| found.push((item, mover))).context("recovery failed")?;
            Check::NothingIsQuarantined.reached();
            if !recovery.quarantined.is_empty() {
                return Err(Check::NothingIsQuarantined.violated(format!(
                    "the store quarantined records after an ordinary crash: {:?}",
                    recovery.quarantined
                )));
            }

            // Recovered requests are already durable. Record them with the commit number 0, which means
            // durable.
            put.extend(found.iter().map(|(item, _)| (item.key(), 0)));
            // The report files of recovered requests still exist.
            let hints = found.iter().filter_map(|(item, _)| item.data.strip_prefix(b"cr="));
            reports.extend(hints.map(|name| String::from_utf8_lossy(name).into_owned()));

            core.handle(now, Event::Recovered { requests: found, suspect: recovery.suspect }, &mut effects);
            let notes = store.take_notes();
            if !notes.is_empty() {
                core.handle(now, Event::RecoveredNotes(notes), &mut effects);
            }
        }

        let mut daemon = Self {
            boot,
            core,
            fsname: config.fsname.clone(),
            conns: BTreeMap::new(),
            effects,
            store,
            snapshot: None,
            gate: Gate::default(),
            appended: 0,
            synced: 0,
            put,
            queued: BTreeMap::new(),
            pipe: Vec::new(),
            outputs: VecDeque::new(),
            fed: 0,
            asks: 0,
            holders: Holders::default(),
            sent: Vec::new(),
            ended: Vec::new(),
            dispatched: Vec::new(),
            reports,
        };
        daemon.settle(now)?;
        Ok(daemon)
    }

    /// Returns whether any change is not durable yet.
    pub fn unsynced(&self) -> bool {
        self.synced < self.appended
    }

    /// Syncs the store and releases the outputs that were waiting for it.
    pub fn sync(&mut self, now: Now) -> Result {
        if let Some(store) = self.store.as_mut().map(Backend::store) {
            store.sync().context("sync failed")?;
        }
        self.synced = self.appended;
        self.gate.stored(self.synced);
        self.flush(now)
    }

    /// Runs redis maintenance between commits, including one part of a snapshot. Returns whether redis is
    /// still behind.
    pub fn maintain_store(&mut self) -> Result<bool> {
        let Some(Backend::Redis(redis)) = &mut self.store else { return Ok(false) };
        redis.maintain();
        let from = match (redis.wants_snapshot(), self.snapshot) {
            (Some(number), _) => Some((number, 0)),
            (None, begun) => begun,
        };
        if let Some((number, from)) = from {
            let mut requests = Vec::new();
            let next = self.core.stored_slice(from, 3, &mut requests);
            self.snapshot = next.map(|next| (number, next));
            let part = Snapshot { number, requests, last: next.is_none() };
            redis.snapshot(&part)?;
        }
        Ok(redis.is_behind())
    }

    /// Returns the redis model if the daemon uses redis as its store.
    pub fn redis(&mut self) -> Option<&mut Redis> {
        match &mut self.store {
            Some(Backend::Redis(redis)) => Some(redis),
            _ => None,
        }
    }

    /// Stops the daemon cleanly after syncing all changes, and returns its store.
    pub fn stop(mut self, now: Now) -> Result<Option<Backend>> {
        self.sync(now)?;
        if let Some(store) = self.store.as_mut().map(Backend::store) {
            store.close().context("close failed")?;
        }
        Ok(self.leave())
    }

    /// Returns the store without syncing it, as after a crash.
    pub fn leave(self) -> Option<Backend> {
        self.store
    }

    /// Accepts a connection from a peer.
    pub fn accept(&mut self, now: Now, link: LinkId, peer: String) -> Result {
        let conn =
            Conn { decoder: Decoder::new(Limits::default()), outbox: Outbox::default(), replies: None };
        self.conns.insert(link, conn);
        self.feed(now, Event::Connected { conn: conn_id(link), peer })
    }

    /// Handles the end of a connection that its peer has not closed.
    pub fn lost(&mut self, now: Now, link: LinkId) -> Result {
        self.core.peer_may_be_running(conn_id(link));
        self.gone(now, link)
    }

    /// Handles a connection that its peer has closed.
    pub fn gone(&mut self, now: Now, link: LinkId) -> Result {
        let Some(conn) = self.conns.remove(&link) else { return Ok(()) };
        for cursor in conn.outbox.statuses() {
            self.core.status_drop(cursor);
        }
        self.feed(now, Event::Disconnected { conn: conn_id(link) })
    }

    /// Returns whether the daemon has this connection open.
    pub fn has_connection(&self, link: LinkId) -> bool {
        self.conns.contains_key(&link)
    }

    /// Handles bytes from a peer.
    pub fn receive(&mut self, now: Now, link: LinkId, bytes: &[u8]) -> Result {
        let Some(conn) = self.conns.get_mut(&link) else { return Ok(()) };
        conn.decoder.push(bytes);
        loop {
            let Some(conn) = self.conns.get_mut(&link) else { return Ok(()) };
            let object = conn.decoder.next_object().context("cannot decode the stream from a mover")?;
            let Some(object) = object else { return Ok(()) };
            let message = parse_message(object).map_err(|error| {
                format!("cannot parse a message from a mover: {error}: {}", String::from_utf8_lossy(object))
            })?;

            // Only movers send `ehlo` in this simulator.
            if matches!(message, Message::Ehlo(_)) {
                conn.replies.get_or_insert_with(|| Decoder::new(Limits::default()));
            }
            self.holders.received(link, &message);

            let queued: Vec<RequestKey> = match &message {
                Message::Queue(queue) => queue.items.iter().flatten().map(ActionItem::key).collect(),
                _ => Vec::new(),
            };
            self.feed(now, Event::Message { conn: conn_id(link), message })?;
            let stored = queued.into_iter().filter_map(|key| Some((key, *self.put.get(&key)?)));
            self.queued.entry(link).or_default().extend(stored);
        }
    }

    /// Handles bytes from the KUC pipe.
    pub fn read_pipe(&mut self, now: Now, bytes: &[u8]) -> Result {
        self.pipe.extend_from_slice(bytes);
        let pipe = std::mem::take(&mut self.pipe);
        let mut rest = &pipe[..];
        while let Some((frame, len)) = kuc::next_frame(rest)? {
            if let Frame::ActionList(list) = frame {
                let list = ActionList::parse(list)?;
                let items = list.items.iter().filter_map(|item| ActionItem::from_list(&list, item)).collect();
                self.feed(now, Event::Lustre { items })?;
            }
            rest = &rest[len..];
        }
        self.pipe = rest.to_vec();
        Ok(())
    }

    /// Handles an operator command.
    pub fn order(&mut self, now: Now, order: OperatorCommand) -> Result {
        self.asks += 1;
        let ask = OperatorCommandId(self.asks);
        self.feed(now, Event::Operator { ask, who: "operator".to_owned(), order })
    }

    /// Reconciles the queue with a listing from the MDTs.
    pub fn reconcile(&mut self, now: Now, steps: Vec<Reconcile>) -> Result {
        self.asks += 1;
        let ask = OperatorCommandId(self.asks);
        for step in steps {
            self.feed(now, Event::Reconcile { ask, step })?;
        }
        Ok(())
    }

    /// Passes an event to the coordinator and processes the effects.
    pub fn feed(&mut self, now: Now, event: Event) -> Result {
        self.core.handle(now, event, &mut self.effects);
        // The invariant check scans all state, so run it only for every 64th event.
        self.fed += 1;
        if self.fed.is_multiple_of(64) {
            self.core.check();
        }
        self.settle(now)
    }

    /// Appends changes to the store, and holds back visible effects until those changes are durable.
    fn settle(&mut self, now: Now) -> Result {
        let commit = if self.effects.store.is_empty() { 0 } else { self.gate.begin() };
        if commit > 0 {
            self.appended = commit;
            if let Some(store) = self.store.as_mut().map(Backend::store) {
                store.append(&self.effects.store).context("append failed")?;
            } else {
                self.synced = commit;
                self.gate.stored(commit);
            }

            // Track in which commit each request was stored, for the checks of durability.
            for op in self.effects.store.drain(..) {
                match op {
                    StoreOp::Put(item) => drop(self.put.insert(item.key(), commit)),
                    StoreOp::Remove { key } => {
                        self.put.remove(&key);
                        self.ended.push(key);
                    }
                    StoreOp::Assign { .. } | StoreOp::Unassign { .. } | StoreOp::Note { .. } => {}
                }
            }
        }

        for effect in self.effects.visible.drain(..) {
            if let Effect::Work { conn, list } = &effect
                && self.conns.contains_key(&LinkId(conn.0))
            {
                for item in list.items.iter().filter(|item| item.action != Action::Cancel) {
                    Check::StoredBeforeDispatch.reached();
                    if !self.put.contains_key(&item.key()) {
                        return Err(Check::StoredBeforeDispatch
                            .violated(format!("{} is dispatched but was never stored", item.key())));
                    }
                    self.dispatched.push(item.clone());
                }
            }

            let mut peers = Sockets(&mut self.conns, &mut self.outputs);
            if let Some(unread) = self.gate.route(commit, effect, &self.fsname, &mut peers) {
                self.core.status_drop(unread);
            }
        }

        self.flush(now)
    }

    /// Returns whether the request was passed to the store and has not completed.
    pub fn has_stored(&self, key: &RequestKey) -> bool {
        self.put.contains_key(key)
    }

    /// Returns the requests that a crash could lose now.
    pub fn not_durable(&self) -> Vec<RequestKey> {
        let late = |(_, commit): &(&RequestKey, &u64)| **commit > self.synced;
        self.put.iter().filter(late).map(|(key, _)| *key).collect()
    }

    /// Returns the keys of all stored requests.
    pub fn keys(&self) -> BTreeSet<RequestKey> {
        self.put.keys().copied().collect()
    }

    /// Returns the number of stored requests.
    pub fn stored(&self) -> usize {
        self.put.len()
    }

    /// Takes the requests that a peer has queued and that are being acknowledged now, each with its commit.
    /// The commit distinguishes a request from a later one with the same key.
    pub fn acknowledges(&mut self, link: LinkId) -> Vec<(RequestKey, u64)> {
        self.queued.remove(&link).unwrap_or_default()
    }

    /// Returns whether this commit would survive a crash.
    pub fn has_synced(&self, commit: u64) -> bool {
        commit <= self.synced
    }

    /// Returns whether a request with this key is in the store, and `commit` is the commit that stored it.
    pub fn has_stored_since(&self, key: &RequestKey, commit: u64) -> bool {
        self.put.get(key) == Some(&commit)
    }

    /// Checks the messages that the daemon sends to a mover.
    ///
    /// The check must run when the messages are sent. By the time a paused mover reads them, another daemon
    /// process may be running, and the store may have changed.
    fn check_outgoing(&mut self, link: LinkId, bytes: &[u8]) -> Result {
        let Some(decoder) = self.conns.get_mut(&link).and_then(|conn| conn.replies.as_mut()) else {
            return Ok(());
        };
        decoder.push(bytes);
        let mut messages = Vec::new();
        while let Some(object) = decoder.next_object()? {
            messages.push(parse_reply(object).context("cannot parse a reply")?);
        }

        for message in messages {
            match message {
                ServerMessage::Recv(Ok(list)) => {
                    for item in list.items.iter().filter(|item| item.action != Action::Cancel) {
                        self.check_durable(item.key())?;
                        self.holders.sent(link, item);
                    }
                }
                ServerMessage::Ehlo(Ok(reply)) => {
                    for key in reply.refused {
                        self.holders.refused(link, key);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a request that is sent to a mover would survive a crash.
    fn check_durable(&mut self, key: RequestKey) -> Result {
        // The request may have completed while the message waited for the store.
        let Some(&commit) = self.put.get(&key) else { return Ok(()) };

        if self.store.is_some() {
            Check::DurableBeforeSending.reached();
        }
        if !self.has_synced(commit) {
            return Err(
                Check::DurableBeforeSending.violated(format!("{key} is dispatched before it is durable"))
            );
        }
        self.sent.push((key, commit));
        Ok(())
    }

    /// Releases the messages and effects whose commits are durable.
    fn flush(&mut self, now: Now) -> Result {
        let mut written = Vec::new();
        for (link, conn) in &mut self.conns {
            loop {
                match conn.outbox.next(self.gate.durable()) {
                    Next::Write(bytes) => {
                        let bytes = bytes.to_vec();
                        conn.outbox.wrote(bytes.len());
                        written.push((*link, bytes.clone()));
                        self.outputs.push_back(Output::Send(*link, bytes));
                    }
                    Next::Produce(cursor) => {
                        conn.outbox.feed(|out| self.core.status_chunk(now, cursor, 256, out));
                    }
                    Next::Close(_) => {
                        self.outputs.push_back(Output::Close(*link));
                        break;
                    }
                    Next::Wait => break,
                }
            }
        }
        for (link, bytes) in written {
            self.check_outgoing(link, &bytes)?;
        }

        while let Some(effect) = self.gate.release(|_| true) {
            match effect {
                Effect::Report { name, .. } => {
                    self.reports.insert(name);
                }
                Effect::RemoveReport { name } => {
                    Check::RemovedReportExists.reached();
                    if !self.reports.remove(&name) {
                        return Err(Check::RemovedReportExists
                            .violated(format!("report {name} is removed but does not exist")));
                    }
                }
                other => self.outputs.push_back(Output::Effect(other)),
            }
        }
        Ok(())
    }
}
