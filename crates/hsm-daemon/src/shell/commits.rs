//! Handles reports from the store thread, and releases the effects that were waiting for them.

use coordinatool_hsm_core::{Effect, Event};
use coordinatool_hsm_store::{Health, Snapshot};

use super::routing::MAX_IMMEDIATE_SENDS;
use super::{Inner, Shell};
use crate::committer;

/// Above this many unsynced operations, reading from peers pauses. Further messages would only add to the
/// backlog.
const MAX_UNSTORED: usize = 100_000;

/// Number of requests per snapshot part.
const SNAPSHOT_PART: usize = 1000;

/// The size of the store's backlog.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoreState {
    /// Number of operations that are not durable yet.
    pub unstored: usize,
    /// The backlog is so large that reading from peers is paused.
    pub behind: bool,
}

impl Shell {
    /// Returns the number of the last commit that is durable or has failed.
    pub fn durable(&self) -> u64 {
        self.inner.borrow().gate.durable()
    }

    /// Returns whether the store's backlog is so large that reading from peers should pause.
    pub fn store_is_behind(&self) -> bool {
        self.inner.borrow().unstored_ops > MAX_UNSTORED
    }

    pub fn store_state(&self) -> StoreState {
        StoreState { unstored: self.inner.borrow().unstored_ops, behind: self.store_is_behind() }
    }

    /// Returns whether every commit is durable or has failed.
    pub fn all_stored(&self) -> bool {
        self.inner.borrow().gate.all_stored()
    }

    /// Returns the number of the latest commit.
    pub fn last_commit(&self) -> u64 {
        self.inner.borrow().gate.last()
    }

    pub fn is_stored(&self, commit: u64) -> bool {
        commit <= self.inner.borrow().gate.durable()
    }

    /// Handles a report from the store thread.
    pub fn store_report(&self, report: committer::Report) {
        match report {
            committer::Report::Done { upto, failed } => self.commits_processed(upto, &failed),
            committer::Report::Full(full) => self.handle(Event::StoreFull(full)),
            committer::Report::WantsSnapshot(number) => {
                self.inner.borrow_mut().snapshot = Some((number, 0));
                self.send_snapshot_part(number);
            }
            committer::Report::SnapshotTaken(number) => self.send_snapshot_part(number),
            committer::Report::Health(health) => self.inner.borrow_mut().store_health = health,
            committer::Report::Closed(_) => {}
        }
    }

    /// Releases everything that was waiting for the commits up to `upto`, including the commits in `failed`.
    fn commits_processed(&self, upto: u64, failed: &[(u64, i32)]) {
        let mut inner = self.inner.borrow_mut();
        inner.mark_stored(upto);
        inner.send_waiting_output(upto, failed);
        drop(inner);

        if !self.store_is_behind() {
            self.stored.notify_waiters();
        }
        self.release();
    }

    /// Returns the health that the store last reported.
    pub fn store_health(&self) -> Health {
        self.inner.borrow().store_health.clone()
    }

    /// Returns whether the store has received a whole snapshot. The store requests a snapshot when its
    /// failover term ends.
    pub(crate) fn snapshot_is_complete(&self) -> bool {
        self.inner.borrow().snapshot_complete
    }

    /// Sends the next snapshot part to the store. The part reflects all commits sent so far.
    fn send_snapshot_part(&self, number: u64) {
        let mut inner = self.inner.borrow_mut();
        let Some((wanted, from)) = inner.snapshot else { return };
        if wanted != number {
            return;
        }
        let mut requests = Vec::new();
        let next = inner.core.stored_slice(from, SNAPSHOT_PART, &mut requests);
        inner.snapshot = next.map(|next| (number, next));
        inner.snapshot_complete = next.is_none();
        if let Some(committer) = &inner.committer {
            committer.snapshot(Snapshot { number, requests, last: next.is_none() });
        }
    }

    /// Carries out the effects whose commits are durable.
    pub(super) fn release(&self) {
        while let Some(effect) = self.next_released_effect() {
            if self.may_act() {
                self.carry_out(effect);
            } else if let Effect::Operator { ask, .. } = effect {
                // The change is only on the local disk, and the next active daemon may not have it, so do not
                // confirm it. Dropping the reply channel tells the operator that the daemon is stopping.
                self.inner.borrow_mut().operator_replies.remove(&ask);
            }
        }
    }

    fn next_released_effect(&self) -> Option<Effect> {
        let mut inner = self.inner.borrow_mut();
        // A recovered request can complete before the mount is ready. Effects that need Lustre must wait for
        // the mount.
        let is_mounted = inner.mount.is_some();
        inner.gate.release(|effect| is_mounted || !needs_mount(effect))
    }

    fn carry_out(&self, effect: Effect) {
        match effect {
            Effect::Operator { ask, reply } => {
                // The operator may have disconnected in the meantime.
                if let Some(waiting) = self.inner.borrow_mut().operator_replies.remove(&ask) {
                    let _ = waiting.send(reply);
                }
            }
            Effect::Report { name, line } => {
                if let Some(reporting) = &mut self.inner.borrow_mut().reporting {
                    reporting.line(name, line);
                }
            }
            Effect::RemoveReport { name } => {
                if let Some(reporting) = &mut self.inner.borrow_mut().reporting {
                    reporting.remove(name);
                }
            }
            Effect::Terminate => self.terminate.notify_one(),
            call => self.call_lustre(call),
        }
    }

    fn call_lustre(&self, call: Effect) {
        // Do not keep `inner` borrowed during the call, so that the callee may use this shell.
        let Some((lustre, files)) = self.inner.borrow().mount.clone() else { return };
        match call {
            Effect::EndAtLustre { item, errno } => lustre.end(*item, errno),
            Effect::AskLustre(call) => lustre.ask(call),
            Effect::Locate(requests) => files.locate(requests),
            Effect::LookUp { keys, wanted } => files.look_up(keys, wanted),
            other => unreachable!("{other:?} should have been routed to a connection"),
        }
    }
}

impl Inner {
    fn mark_stored(&mut self, upto: u64) {
        self.gate.stored(upto);
        while let Some(&(commit, ops)) = self.unstored.front()
            && commit <= upto
        {
            self.unstored.pop_front();
            self.unstored_ops -= ops;
        }
    }

    /// Sends the output that was waiting for the commits up to `upto`.
    fn send_waiting_output(&mut self, upto: u64, failed: &[(u64, i32)]) {
        let later = self.waiting_for_commit.split_off(&(upto + 1));
        let ready = std::mem::replace(&mut self.waiting_for_commit, later);

        let mut immediate_sends_left = MAX_IMMEDIATE_SENDS;
        for (commit, conns) in ready {
            let errno = failed.iter().find(|(number, _)| *number == commit).map(|(_, errno)| *errno);
            // Iterate in reverse. A client that has queued a request was added to the list before the mover,
            // and the mover should receive the request before the client receives its reply.
            for conn in conns.into_iter().rev() {
                let Some(connection) = self.connections.get(&conn) else { continue };
                // A client must not be told that its requests are stored if they are not.
                if let Some(errno) = errno {
                    connection.outbox.borrow_mut().fail(commit, errno);
                }
                connection.send_soon(self.gate.durable(), &mut immediate_sends_left);
            }
        }
    }
}

fn needs_mount(effect: &Effect) -> bool {
    matches!(
        effect,
        Effect::EndAtLustre { .. } | Effect::AskLustre(_) | Effect::LookUp { .. } | Effect::Locate(_)
    )
}
