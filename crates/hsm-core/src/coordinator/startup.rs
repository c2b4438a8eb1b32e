//! Handles peers while the store is still being read. Decisions are deferred until all requests are known.
//!
//! A mover that connects during this time sees a slow server, never a refusal: its `ehlo` is answered and its
//! `recv` waits. Its claims to running requests are kept, and are evaluated after the last request has been
//! loaded and before any is dispatched.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_hsm_protocol::message::{Ehlo, Message, Reply};

use super::Coordinator;
use crate::dispatch::movers::EHLO_TWICE;
use crate::effect::{Effect, Effects};
use crate::errno::EINVAL;
use crate::event::{ConnId, Event};

/// State that exists only while the store is being read.
#[derive(Debug, Default)]
pub(super) struct StoreRecovery {
    /// The number of requests loaded so far.
    requests: u64,
    /// Messages from peers, in order of arrival.
    deferred: VecDeque<DeferredMessage>,
    /// The connections whose `ehlo` is among the deferred messages.
    introduced: BTreeSet<ConnId>,
    /// How many connections claim each id.
    claimed: BTreeMap<String, usize>,
}

/// A message that arrived before the store was read completely.
#[derive(Debug)]
struct DeferredMessage {
    conn: ConnId,
    message: Message,
    /// Whether this is an `ehlo` that has already been answered.
    answered: bool,
}

impl StoreRecovery {
    fn push(&mut self, deferred: DeferredMessage) {
        if let Message::Ehlo(ehlo) = &deferred.message {
            self.introduced.insert(deferred.conn);
            if let Some(id) = &ehlo.id {
                *self.claimed.entry(id.clone()).or_default() += 1;
            }
        }
        self.deferred.push_back(deferred);
    }

    /// Returns whether an earlier, deferred `ehlo` has the same mover id as the argument.
    fn is_id_claimed(&self, ehlo: &Ehlo) -> bool {
        ehlo.id.as_ref().and_then(|id| self.claimed.get(id)).is_some_and(|&count| count > 0)
    }

    fn forget(&mut self, conn: ConnId) {
        if let Some(deferred) = self.deferred.iter().find(|deferred| deferred.conn == conn)
            && let Message::Ehlo(Ehlo { id: Some(id), .. }) = &deferred.message
            && let Some(count) = self.claimed.get_mut(id)
        {
            *count -= 1;
        }
        self.introduced.remove(&conn);
        self.deferred.retain(|deferred| deferred.conn != conn);
    }
}

/// Returns whether an `ehlo` can be answered before the store has been read. The `ehlo` must wait if its
/// mover supports leases and claims requests, because the reply lists the requests that the mover must
/// abandon.
fn can_be_answered(ehlo: &Ehlo) -> bool {
    !ehlo.features.lease || ehlo.hai_list.as_ref().is_none_or(Vec::is_empty)
}

fn is_ehlo_reply(effect: &Effect, to: ConnId) -> bool {
    matches!(effect, Effect::Reply { conn, reply: Reply::Ehlo(_) } if *conn == to)
}

impl Coordinator {
    /// Allows [`Event::Recovered`] and [`Event::RecoveredNotes`] to be interleaved with other events until
    /// [`Event::RecoveryEnded`]. Must be called before the first event.
    pub fn read_store_first(&mut self) {
        self.store_recovery = Some(Box::default());
    }

    /// Returns the number of requests loaded so far, or `None` if the store is not being read.
    pub fn read_so_far(&self) -> Option<u64> {
        self.store_recovery.as_ref().map(|store_recovery| store_recovery.requests)
    }

    /// Returns whether `message` would be handled immediately. If not, it is buffered until the store has
    /// been read, and the caller should stop reading from that peer until then.
    pub fn takes_now(&self, message: &Message) -> bool {
        self.store_recovery.is_none()
            || matches!(
                message,
                Message::Ehlo(_) | Message::EhloBadArchiveId | Message::Status { .. } | Message::Lease { .. }
            )
    }

    /// Handles an event while the store is being read. Returns the event if it needs the normal handling.
    ///
    /// `RecoveryEnded` ends this phase: the deferred messages are handled, and the event is returned.
    pub(super) fn handle_during_recovery(&mut self, event: Event, effects: &mut Effects) -> Option<Event> {
        match event {
            Event::Recovered { requests, suspect: may_lack_assignments } => {
                if let Some(store_recovery) = &mut self.store_recovery {
                    store_recovery.requests += requests.len() as u64;
                }
                let effects_before = effects.visible.len();
                self.recover_requests(requests, may_lack_assignments, effects);
                // Discard the calls to the MDTs and the report lines. Timers repeat the calls, and the daemon
                // wrote the lines before its restart.
                effects.visible.truncate(effects_before);
            }
            // The store's other records, such as locks, quarantines and failed requests.
            Event::RecoveredNotes(records) => self.recovered_records(records),

            // Peers can connect, but most of their messages are deferred.
            Event::Connected { conn, peer } => self.dispatch.connect(&mut self.cx, conn, peer),
            Event::PeerNamed { conn, peer } => self.dispatch.movers.peer_named(conn, peer),
            Event::Disconnected { conn } => {
                if let Some(store_recovery) = &mut self.store_recovery {
                    store_recovery.forget(conn);
                }
                self.disconnected(conn, effects);
            }
            Event::Message { conn, message } => self.early_message(conn, message, effects),

            // These events dispatch no request.
            Event::StoreFull(full) => self.set_store_full(full),
            Event::AllowRemoves(allowed) => self.allow_removes(allowed),
            Event::RequestTimeout(timeout) => self.mdt.set_lustre_timeout(&mut self.cx, timeout),
            Event::Reconfigured(config) => self.reconfigure(*config),
            Event::Tick => {}

            Event::RecoveryEnded => {
                // Give the movers of the previous active daemon time to reconnect and claim their requests.
                self.await_listed_movers(effects);
                self.finish_recovery(effects);
                return Some(Event::RecoveryEnded);
            }

            // The daemon's I/O code sends no other events until the store has been read.
            other => {
                tracing::error!(
                    "internal error: received an event that is not expected before the store has been \
                     read"
                );
                return Some(other);
            }
        }
        None
    }

    /// Handles a message that arrives while the store is being read. A message that depends on the stored
    /// requests is deferred.
    fn early_message(&mut self, conn: ConnId, message: Message, effects: &mut Effects) {
        let (Some(peer), Some(store_recovery)) = (self.dispatch.movers.peer(conn), &mut self.store_recovery)
        else {
            return;
        };

        match &message {
            Message::Status { verbose } => self.views.start_status(&self.cx, conn, *verbose, effects),
            Message::Lease { serial } => self.dispatch.movers.renew_lease(&self.cx, peer, *serial, effects),
            Message::EhloBadArchiveId => self.dispatch.movers.ehlo_bad_archive_id(peer, effects),
            Message::Ehlo(_) if store_recovery.introduced.contains(&conn) => {
                effects.refuse(conn, "ehlo", EINVAL, EHLO_TWICE);
            }

            // If two connections claim the same id, the second connection waits, because the first may turn
            // out to be dead.
            Message::Ehlo(ehlo) if !store_recovery.is_id_claimed(ehlo) && can_be_answered(ehlo) => {
                self.dispatch.movers.answer_early(&self.cx, peer, ehlo, effects);
                store_recovery.push(DeferredMessage { conn, message, answered: true });
            }
            _ => store_recovery.push(DeferredMessage { conn, message, answered: false }),
        }
    }

    /// Leaves the phase in which the store is being read, and processes the deferred messages in order.
    fn finish_recovery(&mut self, effects: &mut Effects) {
        let Some(store_recovery) = self.store_recovery.take() else { return };
        for DeferredMessage { conn, message, answered } in store_recovery.deferred {
            let effects_before = effects.visible.len();
            self.handle_message(conn, message, effects);
            // Requeue the requests that this mover did not claim, so that another mover can claim them in a
            // later message.
            self.work_slice(effects);

            // The mover must not get a second reply to its `ehlo`.
            if answered {
                let new = effects.visible.split_off(effects_before);
                effects.visible.extend(new.into_iter().filter(|effect| !is_ehlo_reply(effect, conn)));
            }
        }
    }
}
