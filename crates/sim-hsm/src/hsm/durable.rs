//! Checks durability: a request that was acknowledged or dispatched must survive a crash.

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::violation::Result;

use super::daemon::Daemon;
use super::world::World;
use super::{Check, Exemption};

impl World {
    /// Checks the requests whose queuing is acknowledged to an operator. The acknowledgement does not cover a
    /// request that has since completed and was queued again by another client.
    pub(super) fn acknowledged(&mut self, link: LinkId) -> Result {
        let Some(daemon) = &mut self.daemon else { return Ok(()) };
        for (key, commit) in daemon.acknowledges(link) {
            Check::DurableBeforeAcknowledgement.reached();
            if !daemon.has_synced(commit) {
                return Err(Check::DurableBeforeAcknowledgement
                    .violated(format!("{key} is acknowledged before it is durable")));
            }
            // The request may have completed in the meantime.
            if daemon.has_stored_since(&key, commit) {
                self.report.acknowledged += 1;
                self.must_survive.insert(key);
            }
        }
        Ok(())
    }

    /// Records that the requests that the daemon has sent to movers must survive a crash. Each request comes
    /// with the commit that stored it.
    pub(super) fn record_sent(&mut self, sent: Vec<(RequestKey, u64)>) {
        let Some(daemon) = &self.daemon else { return };
        for (key, commit) in sent {
            // The request may have completed in the meantime.
            if daemon.has_stored_since(&key, commit) {
                self.must_survive.insert(key);
            }
        }
    }

    /// Records the requests that were not durable when the daemon crashed. They were never visible to others,
    /// so they may be lost.
    pub(super) fn excuse_not_durable(&mut self, daemon: &Daemon) {
        let unseen = daemon.not_durable();
        self.report.lost_unseen += unseen.len() as u64;
        for key in unseen {
            self.excuse_request(key, Exemption::LostBeforeDurable);
        }
    }

    /// Removes completed requests from the set that must survive a crash.
    pub(super) fn forget_completed(&mut self, ended: Vec<RequestKey>) {
        for key in ended {
            self.must_survive.remove(&key);
        }
    }

    /// Checks the requests that a daemon has recovered from its store.
    pub(super) fn check_recovery(&mut self, daemon: &Daemon) -> Result {
        for key in &self.must_survive {
            Check::RequestSurvivesRestart.reached();
            if !daemon.has_stored(key) {
                return Err(Check::RequestSurvivesRestart.violated(format!(
                    "{key} was acknowledged or dispatched but is missing after a restart"
                )));
            }
        }
        self.report.kept_over_crashes += self.must_survive.len() as u64;

        let counters = daemon.core.counters();
        let known: u64 = counters.pending.iter().chain(&counters.running).sum();
        if daemon.stored() > 0 {
            Check::AllStoredRequestsAreRecovered.reached();
        }
        if known != daemon.stored() as u64 {
            return Err(Check::AllStoredRequestsAreRecovered.violated(format!(
                "the store held {} requests, but the daemon recovered {known}",
                daemon.stored()
            )));
        }
        Ok(())
    }
}
