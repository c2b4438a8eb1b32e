//! Checks durability: a request that was acknowledged or dispatched must survive a crash.

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};

use super::daemon::Daemon;
use super::world::World;
use crate::network::LinkId;

impl World {
    /// Checks the requests whose queuing is acknowledged to an operator. The acknowledgement does not cover a
    /// request that has since completed and was queued again by another client.
    pub(super) fn acknowledged(&mut self, link: LinkId) -> Result<(), String> {
        let Some(daemon) = &mut self.daemon else { return Ok(()) };
        for (key, commit) in daemon.acknowledges(link) {
            if !daemon.has_synced(commit) {
                return Err(format!("{key} is acknowledged before it is durable"));
            }
            // The request may have completed in the meantime.
            if daemon.has_stored_since(&key, commit) {
                self.report.acknowledged += 1;
                self.must_survive.insert(key);
            }
        }
        Ok(())
    }

    /// Checks that a request that a mover has received is durable.
    pub(super) fn check_durable(&mut self, item: &ActionItem) -> Result<(), String> {
        let Some(daemon) = self.daemon.as_ref().filter(|_| item.action != Action::Cancel) else {
            return Ok(());
        };
        let key = item.key();
        if !daemon.is_durable(&key) {
            return Err(format!("{key} is dispatched before it is durable"));
        }
        if daemon.has_stored(&key) {
            self.must_survive.insert(key);
        }
        Ok(())
    }

    /// Records the requests that were not durable when the daemon crashed. They were never visible to others,
    /// so they may be lost.
    pub(super) fn excuse_not_durable(&mut self, daemon: &Daemon) {
        let unseen = daemon.not_durable();
        self.report.lost_unseen += unseen.len() as u64;
        self.excused_requests.extend(unseen);
    }

    /// Removes completed requests from the set that must survive a crash.
    pub(super) fn forget_completed(&mut self, ended: Vec<RequestKey>) {
        for key in ended {
            self.must_survive.remove(&key);
        }
    }

    /// Checks the requests that a daemon has recovered from its store.
    pub(super) fn check_recovery(&mut self, daemon: &Daemon) -> Result<(), String> {
        if let Some(key) = self.must_survive.iter().find(|key| !daemon.has_stored(key)) {
            return Err(format!("{key} was acknowledged or dispatched but is missing after a restart"));
        }
        self.report.kept_over_crashes += self.must_survive.len() as u64;
        let counters = daemon.core.counters();
        let known: u64 = counters.pending.iter().chain(&counters.running).sum();
        if known != daemon.stored() as u64 {
            return Err(format!(
                "the store held {} requests, but the daemon recovered {known}",
                daemon.stored()
            ));
        }
        Ok(())
    }
}
