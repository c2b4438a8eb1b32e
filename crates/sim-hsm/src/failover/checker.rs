//! Checks the guarantees of `docs/internals/hsm-durability.md` about terms, epochs and messages.
//!
//! The checker records the true time and order of events. It reads no lease record, and uses no code or
//! constant of the election.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_hsm_core::failover::Epoch;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_sim_common::violation::Result;

use super::duplicates::{Dispatch, Takeover};
use super::redis::MasterId;
use super::report::Report;
use super::scenario::{MAX_DRIFT_PERCENT, Scenario, TIMEOUT};
use super::world::{Step, TermId};
use super::{Check, Exemption};

/// The history of one term.
#[derive(Debug)]
pub struct TermFacts {
    pub node: usize,
    pub master: MasterId,
    epoch: Epoch,
    pub began: u64,
    pub ended: Option<u64>,
    /// When the last renewal that redis confirmed was sent.
    renewed: u64,
    /// When the last successful witness check (the test for other daemons' epoch locks in Lustre) was sent,
    /// plus the time for which the daemon has been paused since.
    tested: Option<u64>,
    /// Whether the daemon has found another daemon's epoch lock in Lustre, with this term's epoch or a higher
    /// one.
    is_superseded: bool,
    /// The movers whose `ehlo` the term has received, and the time of the latest one.
    pub introduced: BTreeMap<usize, u64>,
    /// When each mover last disconnected.
    pub disconnected: BTreeMap<usize, u64>,
    /// The requests in this term's recovered queue that a deposed daemon had changed with a late write.
    pub overwritten: BTreeSet<RequestKey>,
}

#[derive(Debug)]
pub struct Checker {
    pub scenario: Scenario,
    pub terms: Vec<TermFacts>,
    /// For each node, the highest epoch that redis, Lustre or a mover has reported to its process.
    shown: Vec<Epoch>,
    /// For each mover, the highest epoch that it has accepted.
    accepted: Vec<Epoch>,
    pub dispatches: Vec<Dispatch>,
    /// The first attempt at each request that a copytool has finished.
    pub completed: BTreeMap<RequestKey, Dispatch>,
    /// The requests that have run twice in one of the cases that the manual allows.
    pub excused: BTreeSet<RequestKey>,
    pub takeovers: Vec<Takeover>,
    /// The node, the start and the end of each partition between a daemon and Lustre.
    pub lustre_cuts: Vec<(usize, u64, u64)>,
}

/// Returns the longest true time that a daemon can measure as `time`.
fn at_most(time: u64) -> u64 {
    time * 100 / (100 - MAX_DRIFT_PERCENT) + 1
}

impl Checker {
    pub fn new(scenario: &Scenario) -> Self {
        Self {
            scenario: scenario.clone(),
            terms: Vec::new(),
            shown: vec![Epoch::default(); scenario.daemons],
            accepted: vec![Epoch::default(); scenario.movers.len()],
            dispatches: Vec::new(),
            completed: BTreeMap::new(),
            excused: BTreeSet::new(),
            takeovers: Vec::new(),
            lustre_cuts: Vec::new(),
        }
    }

    pub fn process_started(&mut self, node: usize) {
        self.shown[node] = Epoch::default();
    }

    /// Records an epoch that redis, Lustre or a mover has reported to a daemon.
    pub fn shown(&mut self, node: usize, epoch: Epoch) {
        self.shown[node] = self.shown[node].max(epoch);
    }

    /// Checks the epoch of a term whose request for the lease was sent at `sent`.
    pub fn term_began(
        &mut self,
        now: u64,
        node: usize,
        master: MasterId,
        sent: u64,
        epoch: Epoch,
        report: &mut Report,
    ) -> Result<TermId> {
        self.check_epoch(now, node, master, epoch)?;

        report.terms += 1;
        report.lower_epochs += u64::from(self.terms.iter().any(|term| term.epoch > epoch));
        report.equal_epochs += u64::from(self.terms.iter().any(|term| term.epoch == epoch));

        self.terms.push(TermFacts {
            node,
            master,
            epoch,
            began: now,
            ended: None,
            renewed: sent,
            tested: None,
            is_superseded: false,
            introduced: BTreeMap::new(),
            disconnected: BTreeMap::new(),
            overwritten: BTreeSet::new(),
        });
        Ok(TermId(self.terms.len() - 1))
    }

    /// Compares the epoch of a new term with the earlier epochs.
    fn check_epoch(&self, now: u64, node: usize, master: MasterId, epoch: Epoch) -> Step {
        if self.shown[node] != Epoch::default() {
            Check::EpochIsNotBelowSeenOnes.reached();
            if epoch < self.shown[node] {
                return Err(Check::EpochIsNotBelowSeenOnes.violated(format!(
                    "daemon{node} begins a term with epoch {epoch}, although it has seen a later one"
                )));
            }
        }

        for earlier in &self.terms {
            if earlier.master == master {
                Check::EpochGrowsOnOneMaster.reached();
                if epoch <= earlier.epoch {
                    return Err(Check::EpochGrowsOnOneMaster
                        .violated(format!("epoch {epoch} is not the highest on its redis master")));
                }
            }
            let is_much_earlier = earlier.began + TIMEOUT < now;
            if self.scenario.has_wrong_clocks {
                Exemption::EpochWithWrongClocks.count_if(is_much_earlier && epoch <= earlier.epoch);
            } else if is_much_earlier {
                Check::EpochFollowsTheClock.reached();
                if epoch <= earlier.epoch {
                    return Err(Check::EpochFollowsTheClock.violated(format!(
                        "epoch {epoch} is not the highest, although the clocks are right"
                    )));
                }
            }
        }
        Ok(())
    }

    pub fn term_ended(&mut self, now: u64, term: TermId) {
        self.terms[term.0].ended = Some(now);
    }

    /// Returns whether the term's redis master has granted the lease again.
    pub fn has_successor(&self, term: TermId) -> bool {
        self.terms[term.0 + 1..].iter().any(|later| later.master == self.terms[term.0].master)
    }

    pub fn renewed(&mut self, term: TermId, sent: u64) {
        self.terms[term.0].renewed = sent;
    }

    /// Records the result of a test for other daemons' epoch locks in Lustre. `check` has the time at which
    /// the test was sent, and the epoch that the daemon locked. `found` is the highest epoch of the other
    /// daemons.
    pub fn witnessed(
        &mut self,
        node: usize,
        term: Option<TermId>,
        check: (u64, Option<Epoch>),
        found: Option<Epoch>,
    ) {
        self.shown(node, found.unwrap_or_default());
        let Some(term) = term.map(|term| &mut self.terms[term.0]) else { return };
        term.is_superseded |= found >= Some(term.epoch);
        let (sent, locked) = check;
        if locked == Some(term.epoch) {
            term.tested = term.tested.max(Some(sent));
        }
    }

    pub fn paused(&mut self, term: TermId, from: u64, until: u64) {
        if let Some(tested) = &mut self.terms[term.0].tested {
            Exemption::PauseAfterEpochTest.count();
            *tested += until - from;
        }
    }

    /// Checks a message that a term sends to a mover.
    pub fn sent(&self, now: u64, id: TermId) -> Step {
        let term = &self.terms[id.0];
        Check::SenderHasLease.reached();
        // Only a test for other daemons' epoch locks in Lustre can show that a term is superseded.
        if term.tested.is_some() {
            Check::SenderIsNotSuperseded.reached();
        }

        let (check, problem) = if self.has_successor(id) {
            (Check::SenderHasLease, "after its redis master has granted the lease to a later term")
        } else if now - term.renewed > at_most(TIMEOUT * 9 / 10) {
            (Check::SenderHasLease, "more than nine tenths of the timeout after its last confirmed renewal")
        } else if term.is_superseded {
            (
                Check::SenderIsNotSuperseded,
                "after it has found another daemon's epoch in Lustre that is not lower",
            )
        } else {
            return Ok(());
        };
        Err(check.violated(format!("term {} sends a message {problem}", id.0)))
    }

    /// Records and checks a coordinator's decision to dispatch a request.
    pub fn dispatched(&mut self, now: u64, term: TermId, mover: usize, item: &ActionItem) -> Step {
        let is_remove = item.action == Action::Remove;
        if is_remove && !Exemption::RemoveWithoutEpochLocks.count_if(!self.scenario.has_epoch_locks) {
            Check::RemoveFollowsEpochTest.reached();
            let is_tested = self.terms[term.0].tested.is_some_and(|tested| now <= tested + at_most(TIMEOUT));
            if !is_tested {
                return Err(Check::RemoveFollowsEpochTest.violated(format!(
                    "term {} dispatches a REMOVE without a recent test for higher epochs",
                    term.0
                )));
            }
        }

        self.dispatches.push(Dispatch { key: item.key(), is_remove, term, mover, at: now });
        Ok(())
    }

    /// Returns the dispatch of a request that a mover has received.
    pub fn received(&self, mover: usize, sender: Option<TermId>, key: RequestKey) -> Result<Dispatch> {
        let matches = |dispatch: &&Dispatch| {
            (dispatch.mover, Some(dispatch.term), dispatch.key) == (mover, sender, key)
        };
        Check::ReceivedRequestWasDispatched.reached();
        let dispatch = self.dispatches.iter().rfind(matches);
        let dispatch = dispatch.ok_or_else(|| {
            Check::ReceivedRequestWasDispatched
                .violated(format!("mover{mover} receives {key}, which no valid term has dispatched"))
        })?;

        if self.has_accepted_an_epoch(mover) {
            Check::RequestHasCurrentEpoch.reached();
        }
        if self.is_outdated_for(mover, dispatch.term) {
            return Err(Check::RequestHasCurrentEpoch
                .violated(format!("mover{mover} receives {key} under an old epoch")));
        }
        Ok(*dispatch)
    }

    fn has_accepted_an_epoch(&self, mover: usize) -> bool {
        self.accepted[mover] != Epoch::default()
    }

    /// Returns whether the mover has worked for a term with a higher epoch.
    pub fn is_outdated_for(&self, mover: usize, term: TermId) -> bool {
        self.terms[term.0].epoch < self.accepted[mover]
    }

    pub fn mover_accepted(&mut self, mover: usize, term: TermId) -> Step {
        if self.has_accepted_an_epoch(mover) {
            Check::DaemonHasCurrentEpoch.reached();
        }
        if self.is_outdated_for(mover, term) {
            return Err(Check::DaemonHasCurrentEpoch
                .violated(format!("mover{mover} accepts term {}, which has an old epoch", term.0)));
        }

        // The C library ignores epochs.
        if !Exemption::CLibraryIgnoresEpochs.count_if(self.scenario.movers[mover].is_some()) {
            self.accepted[mover] = self.terms[term.0].epoch;
        }
        Ok(())
    }

    pub fn mover_restarted(&mut self, mover: usize) {
        self.accepted[mover] = Epoch::default();
    }
}
