//! The top-level state machine. It owns all components, routes events to them, and passes the decisions of
//! one component to the others.

mod admission;
mod archive_usage;
mod bulk_cancel;
mod cancel;
mod cold_restores;
mod copy_search;
mod decisions;
mod done;
mod file_order;
mod holds;
mod invariants;
mod lifecycle;
mod mover_policy;
mod operator_commands;
mod persistence;
mod queries;
mod reclassify;
mod recovery;
mod serving;
mod sessions;
mod startup;
mod taken_cookies;
mod takeover;
mod timers;

use std::collections::BTreeMap;

use archive_usage::ArchiveUsage;
use bulk_cancel::BulkCancel;
use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::message::{Message, RECONNECT_NOTICE, Recv, Reply};
use done::CompletionAtMdt;
use startup::StoreRecovery;
use takeover::ListedMovers;
use timers::CoordinatorTimer;

use crate::collections::Deadlines;
use crate::config::HsmConfig;
use crate::context::{Context, SLICE_SIZE};
use crate::dispatch::Dispatch;
use crate::dispatch::movers::Peer;
use crate::effect::Effects;
use crate::errno::EINVAL;
use crate::event::{ConnId, Event};
use crate::mdt::Mdt;
use crate::operator::OperatorCommandId;
use crate::outcome::MoverSetChange;
use crate::views::Views;

/// The HSM coordinator: decides which request goes to which mover, and when.
#[derive(Debug)]
pub struct Coordinator {
    cx: Context,
    dispatch: Dispatch,
    mdt: Mdt,
    views: Views,
    timers: Deadlines<CoordinatorTimer>,
    /// Set while the store is still being read.
    store_recovery: Option<Box<StoreRecovery>>,
    listed_movers: ListedMovers,
    archive_usage: ArchiveUsage,
    /// Operators' cancel commands that are in progress.
    bulk_cancels: BTreeMap<OperatorCommandId, BulkCancel>,
    holds: holds::Holds,
    /// A mover became available or unavailable in this step.
    availability_changed: bool,
    terminated: bool,
}

impl Coordinator {
    /// Creates an empty coordinator. `seed` determines its only random decision, the choice among equally
    /// suitable hosts.
    pub fn new(config: HsmConfig, seed: u64, now: Now) -> Self {
        let cx = Context::new(config, seed, now);
        Self {
            dispatch: Dispatch::new(&cx),
            cx,
            mdt: Mdt::default(),
            views: Views::default(),
            timers: Deadlines::default(),
            store_recovery: None,
            listed_movers: ListedMovers::default(),
            archive_usage: ArchiveUsage::default(),
            bulk_cancels: BTreeMap::new(),
            holds: holds::Holds::new(),
            availability_changed: false,
            terminated: false,
        }
    }

    /// Handles one event and appends the resulting effects to `effects`.
    ///
    /// Each call also runs the expired timers and one slice of background work, and dispatches requests to
    /// waiting movers. None of that happens for the events that arrive while the store is being read.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        self.cx.now = now;
        // While the store is being read, most events are handled separately or deferred.
        let event = if self.store_recovery.is_none() {
            event
        } else {
            let Some(event) = self.handle_during_recovery(event, effects) else { return };
            event
        };

        // Run the expired timers first, so that the event sees the same state as if the tick had arrived on
        // time.
        if self.first_deadline().is_some_and(|due| due <= now.mono) {
            self.run_expired_timers(effects);
        }

        let is_from_store = matches!(event, Event::Recovered { .. } | Event::RecoveredNotes(_));
        self.route(event, effects);
        if std::mem::take(&mut self.availability_changed) {
            self.review_copy_searches(MoverSetChange::Availability, effects);
        }
        self.work_slice(effects);

        self.serve_movers(effects);

        // Lookups find the owner, size or tape of a file. The daemon's I/O code does not carry them out while
        // it reads the store, so they are postponed.
        if self.dispatch.has_lookups() {
            if is_from_store {
                self.cx.request_next_step();
            } else {
                self.send_lookups(effects);
            }
        }

        // Store this step's changes to the quarantines, the archive pauses, the used archive ids and the
        // budget of recalls.
        self.dispatch.movers.persist(&self.cx, effects);
        self.archive_usage.persist(&self.cx, effects);
        self.dispatch.persist_recall_budget(effects);
        self.quit_if_idle(effects);
    }

    /// Sends work to the waiting movers, with up-to-date states of the tapes and the paused archives.
    fn serve_movers(&mut self, effects: &mut Effects) {
        self.dispatch.review_tapes_and_pauses(&mut self.cx);
        self.dispatch_round(effects);

        // Dispatching can leave a tape without work, which frees its mover for another tape. Dispatching can
        // also start the trial request of a paused archive. In both cases, the tapes and the paused archives
        // must be reviewed again.
        if self.dispatch.review_tapes_and_pauses(&mut self.cx) {
            self.dispatch_round(effects);
        }
        if self.dispatch.has_tapes_to_review() {
            self.cx.request_next_step();
        }
    }

    /// Passes an event to its handler.
    fn route(&mut self, event: Event, effects: &mut Effects) {
        match event {
            // Peers.
            Event::Connected { conn, peer } => self.dispatch.connect(&mut self.cx, conn, peer),
            Event::PeerNamed { conn, peer } => self.dispatch.movers.peer_named(conn, peer),
            Event::Disconnected { conn } => self.disconnected(conn, effects),
            Event::Message { conn, message } => self.handle_message(conn, message, effects),

            // Lustre.
            Event::Lustre { items } => self.handle_delivery(items, effects),
            // The MDT has replied to a completion that the coordinator itself has sent.
            Event::LustreEnded { key, errno } => {
                let decision = self.mdt.completion_answered(&mut self.cx, key, errno, effects);
                self.apply_decision(decision, effects);
            }
            Event::LustreAnswered(answer) => self.handle_mdt_reply(answer, effects),
            Event::Reconcile { ask: command_id, step } => {
                self.mdt.read_listing(&self.cx, command_id, step, effects)
            }
            Event::RequestTimeout(timeout) => self.mdt.set_lustre_timeout(&mut self.cx, timeout),
            Event::LookedUp(attributes) => self.apply_file_attributes(attributes, effects),
            Event::SpaceUsed(percent) => self.dispatch.space_used(&self.cx, percent),

            // The store.
            Event::Recovered { requests, suspect: may_lack_assignments } => {
                self.recover_requests(requests, may_lack_assignments, effects)
            }
            Event::RecoveredNotes(records) => self.recovered_records(records),
            Event::StoreFull(full) => self.set_store_full(full),

            // Operators, the failover election and the tape locator.
            Event::Operator { ask: command_id, who, order: command } => {
                self.handle_command(command_id, &who, command, effects)
            }
            Event::AllowRemoves(allowed) => self.allow_removes(allowed),
            Event::Located(locations) => self.apply_locations(locations, effects),
            Event::Reconfigured(config) => self.reconfigure(*config),

            // These events only start a step, in which timers run and requests are dispatched.
            Event::RecoveryEnded | Event::Tick => {}
        }
    }

    /// Returns the latest time at which [`Event::Tick`] must be sent, or `None` if no timer is set.
    pub fn next_deadline(&self) -> Option<Mono> {
        // Timers do not fire until the store has been read.
        if self.store_recovery.is_some() { None } else { self.first_deadline() }
    }

    /// Handles a message of the mover protocol.
    ///
    /// A mover that has lost requests because its lease expired is disconnected instead, and its message is
    /// ignored.
    fn handle_message(&mut self, conn: ConnId, message: Message, effects: &mut Effects) {
        let Some(peer) = self.dispatch.movers.peer(conn) else {
            tracing::debug!(conn = conn.0, "ignoring a message from a closed connection");
            return;
        };
        if self.dispatch.movers.close_if_evicted(peer, effects) {
            return;
        }

        match message {
            // A peer introduces itself with `ehlo`, and a mover asks for work with `recv`.
            Message::Ehlo(ehlo) => {
                if let Some(accepted) = self.dispatch.movers.ehlo(&self.cx, peer, ehlo, effects) {
                    self.finish_ehlo(accepted, effects);
                }
            }
            Message::EhloBadArchiveId => self.dispatch.movers.ehlo_bad_archive_id(peer, effects),
            Message::Recv(recv) => self.handle_recv(peer, recv, effects),

            // The results of requests and of cancels.
            Message::Done(done) => self.handle_done(peer, done, CompletionAtMdt::NoRejection, effects),
            // The MDT has rejected the mover's completion.
            Message::Unheard(done) => self.handle_done(peer, done, CompletionAtMdt::Rejected, effects),
            // A restore found no copy, and the mover has not reported that to the MDT.
            Message::Withheld(done) => self.handle_withheld(peer, done, effects),
            // The mover has received a cancel, and continues the request.
            Message::GoesOn => {
                tracing::info!(
                    mover = %self.dispatch.movers.at(peer.mover).id,
                    "mover cannot cancel the request; the request keeps running"
                );
                effects.reply(conn, Reply::Done);
            }
            // A `done` that does not identify its request.
            Message::DoneIncomplete => {
                let error = "cookie or fid not set -- old client?";
                effects.refuse(conn, "done", EINVAL, error);
            }

            // Commands of clients.
            Message::Queue(queue) => self.handle_queue(conn, queue, effects),
            Message::Lock(lock) => self.set_lock(conn, lock, effects),
            Message::Status { verbose } => self.views.start_status(&self.cx, conn, verbose, effects),

            // Only movers with this project's client library send these messages.
            Message::Lease { serial } => self.handle_lease_renewal(peer, serial, effects),
            Message::Report(report) => self.handle_report(peer, report, effects),
        }
    }

    fn handle_recv(&mut self, peer: Peer, recv: Recv, effects: &mut Effects) {
        let is_first_recv = self.dispatch.recv(&mut self.cx, peer, recv, effects);
        if is_first_recv {
            self.availability_changed = true;
            // With failover, the store records each mover, so that the next active daemon waits until the
            // mover has reported its running requests.
            self.list_mover(peer.mover, effects);
        }
    }

    fn handle_lease_renewal(&mut self, peer: Peer, serial: u64, effects: &mut Effects) {
        self.dispatch.movers.renew_lease(&self.cx, peer, serial, effects);

        // A mover that had missed a renewal may get requests again.
        if serial != RECONNECT_NOTICE && self.dispatch.movers.end_silence(peer.mover) {
            self.liveness_changed(peer.mover);
        }
    }

    fn reconfigure(&mut self, config: HsmConfig) {
        let old = std::mem::replace(&mut self.cx.config, config);
        self.cx.config_version += 1;
        self.views.reconfigure(&self.cx);
        self.dispatch.reconfigure(&mut self.cx, &old);
    }

    /// Runs one slice of the background work that is too large for a single step.
    fn work_slice(&mut self, effects: &mut Effects) {
        let mut budget = SLICE_SIZE;
        self.reclaim_requests_slice(&mut budget, effects);
        self.queue_unclaimed_slice(&mut budget, effects);
        self.reclassify_slice(&mut budget, effects);
        self.bulk_cancel_slice(&mut budget, effects);
        self.dispatch.limits_slice(&mut self.cx, &mut budget);
        self.persist_slice(&mut budget, effects);
        self.views.report_slice(&mut self.cx, &self.dispatch, &mut budget, effects);
        self.mdt.reconcile_slice(&mut self.cx, &mut budget, effects);
        if budget == 0 {
            self.cx.request_next_step();
        }
    }
}
