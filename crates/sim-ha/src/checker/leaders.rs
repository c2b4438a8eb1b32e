//! Checks three rules of leadership. There is one leader at a time. The leader acts only after etcd has
//! confirmed its leadership. The leader does not act if it has evidence that its state is outdated.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_api::ids::ManagerRun;
use coordinatool_ha_core::election::etcd::{Change, Request};
use coordinatool_ha_core::engine::{Effect, Event};
use coordinatool_ha_model::command::{Command, Request as OperatorRequest};
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::state::{Position, Record, State, log};
use serde::Deserialize;

use super::changes_a_host;
use super::fencing::StepFacts;
use crate::clock::SECOND;
use crate::world::World;
use crate::{Check, Exemption};

/// The checker's observations of etcd.
#[derive(Debug, Default)]
pub(crate) struct EtcdFacts {
    /// The time at which etcd last confirmed the leadership of each process. `renewed` holds the last lease
    /// renewal.
    confirmed: BTreeMap<ManagerRun, u64>,
    renewed: BTreeMap<ManagerRun, u64>,
    /// The time at which each process was elected.
    elected: BTreeMap<ManagerRun, u64>,

    /// All batches ever written.
    written: Vec<Position>,
    /// The batches that a snapshot restore has rolled back.
    lost: Option<Vec<Position>>,
    /// Processes that have seen evidence of a rolled-back batch. They must not act until an operator confirms
    /// a takeover.
    aware: BTreeSet<ManagerRun>,
    is_confirmed: bool,
}

impl EtcdFacts {
    pub fn went_back(&self) -> bool {
        self.lost.is_some()
    }

    fn has_lost(&self, position: Position) -> bool {
        self.lost.iter().flatten().any(|lost| *lost == position)
    }
}

fn position(head: &[u8]) -> Position {
    #[derive(Deserialize)]
    struct Head {
        position: Position,
    }
    serde_json::from_slice(head).map(|Head { position }| position).unwrap_or_default()
}

/// Returns the last batch of each leader in a state's history.
///
/// This function reads the serialized form of `Lineage`. The manager uses the methods of `Lineage` to detect
/// a rollback, and the checker must not share their bugs.
fn last_batches(state: &State) -> Vec<Position> {
    serde_json::to_value(&state.lineage).and_then(serde_json::from_value).unwrap_or_default()
}

/// Returns whether a history includes the batch at `position`. `last_batches` has the last batch of each
/// leader in that history.
fn includes(last_batches: &[Position], position: Position) -> bool {
    last_batches.iter().any(|last| last.run == position.run && last.batch >= position.batch)
}

impl World {
    /// Returns whether etcd names this process as the leader.
    pub(crate) fn leads(&self, run: ManagerRun) -> bool {
        #[derive(Deserialize)]
        struct Leader {
            run: ManagerRun,
        }

        let Some(value) = self.etcd.get("reign") else { return false };
        serde_json::from_slice::<Leader>(value).is_ok_and(|leader| leader.run == run)
    }

    /// Checks a request that etcd has executed. If the request changed the key `head`, `replaced` is the
    /// previous value of that key.
    pub fn check_etcd(&mut self, run: ManagerRun, request: &Request, replaced: Option<Vec<u8>>) {
        let Request::Transaction(transaction) = request else {
            self.checker.etcd.renewed.insert(run, self.now);
            return;
        };
        if self.leads(run) {
            self.checker.etcd.confirmed.insert(run, self.now);
        }
        let Some(before) = replaced.as_deref().map(position) else { return };
        let head = position(self.etcd.get("head").unwrap_or_default());
        self.checker.etcd.written.push(head);
        // A delayed transaction can write a batch again that a restore has rolled back.
        if let Some(lost) = &mut self.checker.etcd.lost {
            lost.retain(|position| *position != head);
        }
        let is_batch = transaction
            .changes
            .iter()
            .any(|change| matches!(change, Change::Put(key, ..) if key.starts_with("log/")));

        Check::OnlyLeaderWrites.reached();
        if !self.leads(run) {
            return self.fail(
                Check::OnlyLeaderWrites,
                format!("{head:?} is stored by a manager that is not the leader"),
            );
        }

        if is_batch {
            Check::BatchesAreInSequence.reached();
            if head != (Position { batch: before.batch + 1, ..before }) {
                self.fail(
                    Check::BatchesAreInSequence,
                    format!("{head:?} is stored out of sequence after {before:?}"),
                );
            }
        }
    }

    /// Checks a leader that treats a commit as stored. The leader's local copy of the state must end with a
    /// batch that this leader has written to etcd.
    pub fn check_stored(&mut self, manager: usize) {
        let run = self.managers[manager].run;
        let copy = &self.managers[manager].file.current;
        let own = self.checker.etcd.written.iter().rev().filter(|position| position.run == run);
        let mut ends = own
            .take(2)
            .filter_map(|&position| log::lines(&[Record::Batch { position, detached: false }]).ok());
        Check::StoredBatchIsInEtcd.reached();
        if !ends.any(|end| copy.ends_with(&end)) {
            self.fail(
                Check::StoredBatchIsInEtcd,
                format!("manager {manager} treats a batch as stored that is not in etcd"),
            );
        }
    }

    /// Records which batches a snapshot restore has rolled back.
    pub fn observe_etcd_restore(&mut self) {
        let head = position(self.etcd.get("head").unwrap_or_default());
        let facts = &mut self.checker.etcd;
        facts.lost =
            Some(facts.written.iter().copied().filter(|written| written.batch > head.batch).collect());
        facts.is_confirmed = false;
    }

    /// Checks the state with which a newly elected manager starts.
    pub fn check_election(&mut self, manager: usize, copy: &State, state: &State) {
        let run = self.managers[manager].run;
        let inherited = self.checker.managers[self.leader].clone();
        self.checker.managers[manager] = inherited;
        let leads = self.leads(run);
        if leads {
            self.leader = manager;
        }
        let facts = &mut self.checker.etcd;
        facts.elected.insert(run, self.now);

        let last_batches = last_batches(state);
        let lacks_records = facts.written.iter().any(|written| !includes(&last_batches, *written));
        if facts.went_back() || !leads {
            Exemption::ElectionAfterRollback.count();
            self.checker.forget_decisions.insert(manager);
        } else {
            Check::ElectedWithFullState.reached();
            if lacks_records || state.went_back.is_some() {
                return self.fail(
                    Check::ElectedWithFullState,
                    format!(
                        "manager {manager} was elected without the full state from etcd: {:?}",
                        state.went_back
                    ),
                );
            }
        }

        // The rollback may have lost the only records that show that a resource is active elsewhere, or that
        // a host is on again; see docs/internals/ha-safety.md.
        let has_lost_records = facts.went_back() && lacks_records;
        self.observe_elected_state(manager, has_lost_records);

        let facts = &mut self.checker.etcd;
        if copy.lineage.last().is_some_and(|last| facts.has_lost(last)) {
            let is_first = facts.aware.is_empty();
            facts.aware.insert(run);
            if !Exemption::CandidatesOfLaterLeader.count_if(!is_first) {
                self.check_candidates_are_kept(manager, copy, state);
            }
        }
    }

    /// Checks that the first leader after a rollback still knows each host on which a resource may be active.
    fn check_candidates_are_kept(&mut self, manager: usize, copy: &State, state: &State) {
        for (identity, hosts) in &copy.candidates {
            for host in hosts.keys() {
                Check::CandidatesSurviveRollback.reached();
                if !state.candidates.get(identity).is_some_and(|kept| kept.contains_key(host)) {
                    return self.fail(
                        Check::CandidatesSurviveRollback,
                        format!("manager {manager} drops candidate hosts that its local copy records"),
                    );
                }
            }
        }
    }

    /// Checks that a new leader waits long enough before it relies on a host's watchdog. The previous leader
    /// may have fed the watchdog until the election.
    pub(super) fn check_watchdogs(&mut self, manager: usize) {
        let Some(process) = &self.managers[manager].process else { return };
        let Some(&elected) = self.checker.etcd.elected.get(&self.managers[manager].run) else { return };

        let mut too_early = None;
        for machine in &self.hosts {
            if !process.engine.relies_on_watchdog(&machine.id) {
                continue;
            }

            // The agent feeds the watchdog until the lease expires, and the hardware can take twice its
            // timeout.
            let mut configurations = self.configurations.iter();
            let lease = configurations.find_map(|config| config.hosts.get(&machine.id)?.self_protection);
            let lease = lease.unwrap_or_default().as_secs() * SECOND;
            Check::WatchdogHadTime.reached();
            if self.now < elected + lease + 2 * machine.watchdog.unwrap_or(0) {
                too_early = Some(machine.id.clone());
            }
        }

        if let Some(host) = too_early {
            self.fail(
                Check::WatchdogHadTime,
                format!("manager {manager} relies on the watchdog of {host} too soon after its election"),
            );
        }
    }

    /// Observes an event before the engine receives it.
    pub fn observe_event(&mut self, manager: usize, event: &Event) {
        self.checker.managers[manager].step = StepFacts::of(event);
        self.observe_for_evidence(manager, event);
        self.observe_for_refusals(manager, event);
        if let Event::Request(request) = event {
            self.observe_command(request.token, &request.command, request.dry_run);
        }

        let facts = &mut self.checker.etcd;
        let manager = &self.managers[manager];
        match event {
            Event::Request(OperatorRequest { command: Command::Takeover, .. }) => facts.is_confirmed = true,
            Event::Received { message: FromAgent::Welcome(welcome), .. } => {
                let Some(state) = manager.process.as_ref().map(|process| process.engine.state()) else {
                    return;
                };
                let sealed = welcome.batch.zip(welcome.sealed_by).map(|(batch, run)| Position { batch, run });
                let is_news = |sealed: Position| {
                    facts.has_lost(sealed)
                        && sealed.run != manager.run
                        && !includes(&last_batches(state), sealed)
                };
                if welcome.obeys == state.manager && sealed.is_some_and(is_news) {
                    facts.aware.insert(manager.run);
                }
            }
            _ => {}
        }
    }

    pub(super) fn check_rollback_respected(&mut self, manager: usize, effects: &[Effect]) {
        let facts = &self.checker.etcd;
        if facts.is_confirmed || !facts.aware.contains(&self.managers[manager].run) {
            return;
        }

        Check::RollbackSuspendsActions.reached();
        if effects.iter().any(changes_a_host) {
            self.fail(
                Check::RollbackSuspendsActions,
                format!("manager {manager} acts although it has evidence that etcd was rolled back"),
            );
        }
    }

    /// Checks that a manager is still the leader when it changes a host or feeds a watchdog. `decided` is the
    /// time of the decision.
    pub(super) fn check_leadership(&mut self, manager: usize, effect: &Effect, decided: u64) {
        let Some(lease) = self.scenario.lease() else { return };
        let facts = &self.checker.etcd;
        let run = self.managers[manager].run;

        Check::LeadershipWasConfirmed.reached();
        if facts.confirmed.get(&run).is_none_or(|at| *at < decided) {
            return self.fail(
                Check::LeadershipWasConfirmed,
                format!("manager {manager} acts before etcd has confirmed its leadership: {effect:?}"),
            );
        }

        if changes_a_host(effect) {
            Check::LeaseIsValid.reached();
            if facts.renewed.get(&run).is_none_or(|at| self.now > at + lease.as_secs() * SECOND) {
                self.fail(
                    Check::LeaseIsValid,
                    format!("manager {manager} acts after its lease has expired: {effect:?}"),
                );
            }
        }
    }
}
