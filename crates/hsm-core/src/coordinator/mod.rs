//! The state machine: who handles which event. It alone has all parts, and carries what one decides to the others.

mod admission;
mod bulk_cancel;
mod cancel;
mod copy_search;
mod decisions;
mod done;
mod invariants;
mod lifecycle;
mod mover_policy;
mod orders;
mod persistence;
mod queries;
mod reclassify;
mod recovery;
mod serving;
mod sessions;
mod startup;
mod timers;

use std::collections::BTreeMap;

use bulk_cancel::BulkCancel;
use coordinatool_base::time::{Mono, Now};
use coordinatool_hsm_protocol::message::{Message, Reply};
use startup::Reading;
use timers::CoordinatorTimer;

use crate::collections::Deadlines;
use crate::config::HsmConfig;
use crate::context::{Context, SLICE};
use crate::dispatch::Dispatch;
use crate::effect::Effects;
use crate::event::{ConnId, Event};
use crate::mdt::Mdt;
use crate::operator::AskId;
use crate::views::Views;

/// The coordinator: which request goes to which mover, and when.
#[derive(Debug)]
pub struct Coordinator {
    cx: Context,
    dispatch: Dispatch,
    mdt: Mdt,
    views: Views,
    timers: Deadlines<CoordinatorTimer>,
    /// Set while the store is still being read.
    reading: Option<Box<Reading>>,
    /// Cancels of operators that are going on.
    bulk_cancels: BTreeMap<AskId, BulkCancel>,
    /// A mover became available or unavailable in this step.
    availability_changed: bool,
    terminated: bool,
}

impl Coordinator {
    /// A coordinator that knows nothing yet. `seed` feeds its only randomness, the choice among equal hosts.
    pub fn new(config: HsmConfig, seed: u64, now: Now) -> Self {
        let cx = Context::new(config, seed, now);
        Self {
            dispatch: Dispatch::new(&cx),
            cx,
            mdt: Mdt::default(),
            views: Views::default(),
            timers: Deadlines::default(),
            reading: None,
            bulk_cancels: BTreeMap::new(),
            availability_changed: false,
            terminated: false,
        }
    }

    /// Takes one event and appends to `effects` what follows from it.
    pub fn handle(&mut self, now: Now, event: Event, effects: &mut Effects) {
        self.cx.now = now;
        let event = if self.reading.is_none() {
            event
        } else {
            let Some(event) = self.while_reading(event, effects) else { return };
            event
        };
        if self.first_deadline().is_some_and(|due| due <= now.mono) {
            self.expire(effects);
        }
        // What is asked while the store is read is not carried out.
        let may_ask = !matches!(event, Event::Recovered { .. } | Event::RecoveredNotes(_));
        match event {
            Event::Connected { conn, peer } => self.dispatch.connect(&mut self.cx, conn, peer),
            Event::PeerNamed { conn, peer } => self.dispatch.movers.peer_named(conn, peer),
            Event::Disconnected { conn } => self.disconnected(conn, effects),
            Event::Message { conn, message } => self.message(conn, message, effects),
            Event::Lustre { items } => self.lustre(items, effects),
            Event::LustreEnded { key, errno } => {
                let decision = self.mdt.lustre_ended(&mut self.cx, key, errno, effects);
                self.carry_out(decision, effects);
            }
            Event::Recovered { requests, suspect } => self.recovered(requests, suspect, effects),
            Event::RecoveredNotes(records) => self.recovered_records(records),
            Event::RecoveryEnded => {}
            Event::LustreAnswered(answer) => self.answered(answer, effects),
            Event::Operator { ask, who, order } => self.operator(ask, &who, order, effects),
            Event::Reconcile { ask, step } => self.mdt.reconcile(&self.cx, ask, step, effects),
            Event::RequestTimeout(timeout) => self.mdt.told_timeout(&mut self.cx, timeout),
            Event::StoreFull(full) => self.set_store_full(full),
            Event::LookedUp(found) => self.looked_up(found, effects),
            Event::Located(found) => self.located(found, effects),
            Event::SpaceUsed(percent) => self.dispatch.space_used(&self.cx, percent),
            Event::Reconfigured(config) => self.reconfigure(*config),
            Event::Tick => {}
        }
        if std::mem::take(&mut self.availability_changed) {
            self.review_copy_searches(false, effects);
        }
        self.work_slice(effects);
        self.dispatch.review(&mut self.cx);
        self.dispatch(effects);
        // What was just given out may leave a tape without work, which lets its mover have another, or be the one request that
        // shows whether an archive takes anything.
        if self.dispatch.review(&mut self.cx) {
            self.dispatch(effects);
        }
        if self.dispatch.has_lookups() {
            if may_ask { self.look_up(effects) } else { self.cx.slice_later() }
        }
        if self.dispatch.has_reviews() {
            self.cx.slice_later();
        }
        self.dispatch.movers.persist(&self.cx, effects);
        self.quit_if_idle(effects);
    }

    /// When [`Event::Tick`] is wanted at the latest; `None` when nothing is pending.
    pub fn next_deadline(&self) -> Option<Mono> {
        // What is due waits for the end of reading.
        if self.reading.is_some() { None } else { self.first_deadline() }
    }

    fn message(&mut self, conn: ConnId, message: Message, effects: &mut Effects) {
        let Some(peer) = self.dispatch.movers.peer(conn) else {
            tracing::debug!(conn = conn.0, "message from a connection that is gone");
            return;
        };
        match message {
            Message::Ehlo(ehlo) => {
                if let Some(hello) = self.dispatch.movers.ehlo(&self.cx, peer, ehlo, effects) {
                    self.welcome(hello, effects);
                }
            }
            Message::EhloBadArchiveId => self.dispatch.movers.ehlo_bad_archive_id(peer, effects),
            Message::Recv(recv) => {
                self.availability_changed |= self.dispatch.recv(&mut self.cx, peer, recv, effects);
            }
            Message::Done(done) => self.done(peer, done, false, effects),
            Message::Unheard(done) => self.done(peer, done, true, effects),
            Message::Withheld(done) => self.withheld(peer, done, effects),
            Message::GoesOn => {
                tracing::info!(mover = %self.dispatch.movers.at(peer.mover).id, "the mover cannot cancel: it goes on");
                effects.reply(conn, Reply::Done);
            }
            Message::DoneIncomplete => {
                let error = "cookie or fid not set -- old client?";
                effects.refuse(conn, "done", 22, error);
            }
            Message::Queue(queue) => self.queue(conn, queue, effects),
            Message::Lock(lock) => self.set_lock(conn, lock, effects),
            Message::Status { verbose } => self.views.start_status(&self.cx, conn, verbose, effects),
            Message::Lease { serial } => self.dispatch.movers.renew_lease(&self.cx, peer, serial, effects),
        }
    }

    fn reconfigure(&mut self, config: HsmConfig) {
        let old = std::mem::replace(&mut self.cx.config, config);
        self.cx.config_version += 1;
        self.views.reconfigure(&self.cx);
        self.dispatch.reconfigure(&mut self.cx, &old);
    }

    /// Does a part of what is too much for one step.
    fn work_slice(&mut self, effects: &mut Effects) {
        let mut left = SLICE;
        self.retire_slice(&mut left, effects);
        self.settle_slice(&mut left, effects);
        self.reclassify_slice(&mut left, effects);
        self.bulk_cancel_slice(&mut left, effects);
        self.dispatch.limits_slice(&mut self.cx, &mut left);
        self.persist_slice(&mut left, effects);
        self.views.report_slice(&mut self.cx, &self.dispatch, &mut left, effects);
        self.mdt.reconcile_slice(&mut self.cx, &mut left, effects);
        if left == 0 {
            self.cx.slice_later();
        }
    }
}
