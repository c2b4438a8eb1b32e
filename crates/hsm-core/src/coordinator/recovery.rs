//! Requests of an earlier run.

use coordinatool_hsm_protocol::action::{ActionItem, Kind};
use coordinatool_hsm_protocol::message::Lock;
use coordinatool_hsm_protocol::store_op::{SETTLING, StoreOp};

use super::Coordinator;
use super::orders::LOCKED;
use super::persistence::take_from_list;
use super::timers::CoordinatorTimer;
use crate::dispatch::At;
use crate::effect::Effects;
use crate::ids::Handle;
use crate::table::{ASSIGNED, CLAIMED, LISTED, RECOVERED, STORED};

impl Coordinator {
    /// What a store held. Assigned requests belong to their mover, which has its full grace to come back; the others are
    /// queued in the order in which they came.
    pub(super) fn recovered(
        &mut self,
        requests: Vec<(ActionItem, Option<String>)>,
        suspect: bool,
        effects: &mut Effects,
    ) {
        // While nobody was here, nobody kept them alive.
        self.mdt.keep_alive_soon(&self.cx);
        let suspect = suspect && !self.cx.config.settle.is_zero();
        if suspect && !requests.is_empty() && !self.timers.is_set(&CoordinatorTimer::Settle) {
            self.timers.set(CoordinatorTimer::Settle, self.cx.now.mono + self.cx.config.settle);
            effects.record(SETTLING.to_owned(), Some("1".to_owned()));
        }
        for (mut item, mover) in requests {
            let key = item.key();
            let Some(kind) = Kind::of(item.action) else {
                tracing::error!(%key, "the store held a cancel: dropped");
                effects.store.push(StoreOp::Remove { key });
                continue;
            };
            if self.cx.table.find(key).is_some() {
                tracing::warn!(%key, "recovered twice");
                self.cx.counts.duplicates += 1;
                continue;
            }
            if item.timestamp <= 0 {
                item.timestamp = self.cx.next_timestamp();
            }
            self.cx.recovered_timestamp(item.timestamp);
            let listed = take_from_list(&mut item);
            let handle = self.insert(&item, kind);
            self.cx.table.set(handle, STORED | RECOVERED, true);
            self.cx.table.set(handle, LISTED, listed);
            match mover.filter(|mover| !mover.is_empty()) {
                Some(mover) => self.recovered_running(handle, &mover),
                None if suspect => self.cx.table.let_settle(handle),
                None => self.queue_again(handle, At::Back, effects),
            }
        }
    }

    fn recovered_running(&mut self, handle: Handle, name: &str) {
        let mover = self.dispatch.await_named(&mut self.cx, name);
        // The store knows already.
        let mut known = Effects::default();
        self.start(handle, mover, &mut known);
        self.cx.table.set(handle, ASSIGNED, true);
        // Whatever let it run then.
        self.cx.table.set(handle, CLAIMED, true);
    }

    /// Whether another mover than the one that a suspect store named may have it, and has not had time to say so.
    pub(super) fn must_settle(&self, handle: Handle) -> bool {
        self.timers.is_set(&CoordinatorTimer::Settle) && self.cx.table.at(handle).has(RECOVERED)
    }

    /// The time for claims is over.
    pub(super) fn settle(&mut self, effects: &mut Effects) {
        effects.record(SETTLING.to_owned(), None);
        self.cx.slice_later();
    }

    /// Lets recovered requests go, the newest first and each to the front, so that they are before what came since.
    pub(super) fn settle_slice(&mut self, left: &mut usize, effects: &mut Effects) {
        if self.cx.table.settling().is_empty() || self.timers.is_set(&CoordinatorTimer::Settle) {
            return;
        }
        while *left > 0 && !self.cx.table.settling().is_empty() {
            *left -= 1;
            let handle = self.cx.table.settling().tail;
            self.unqueue(handle);
            self.queue_again(handle, At::Front, effects);
        }
    }

    /// Takes up what an earlier run recorded. A record that nobody knows is of a newer version: it stays in the store.
    pub(super) fn recovered_records(&mut self, records: Vec<(String, String)>) {
        for (name, value) in records {
            if let Some(mover) = self.dispatch.movers.recover_policy(&self.cx, &name, &value) {
                self.policy_changed(mover, None);
            } else if name == LOCKED {
                tracing::warn!(
                    "locked since before the restart: nothing is handed out (`coordinatool-client --unlock`)"
                );
                self.cx.lock = Lock::Locked;
            } else if name != SETTLING
                && !self.mdt.recover(&self.cx, &name, &value)
                && !self.dispatch.movers.recover(&self.cx, &name, &value)
            {
                tracing::warn!(name, value, "this record of an earlier run means nothing to this version");
            }
        }
    }
}
