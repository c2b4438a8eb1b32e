//! One manager leads at a time, none acts without etcd's word, and none acts on a state that it must know to be old.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_ha_core::election::etcd::{Change, Request};
use coordinatool_ha_core::engine::{Effect, Event};
use coordinatool_ha_model::command::{Command, Request as Asked};
use coordinatool_ha_model::ids::{HostId, ManagerRun};
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::state::{Position, Record, State, log};
use serde::Deserialize;

use crate::ha::clock::SECOND;
use crate::ha::world::World;

/// What has happened in etcd.
#[derive(Debug, Default)]
pub(in crate::ha) struct EtcdFacts {
    /// When etcd last told each process that it leads, and last renewed its lease.
    confirmed: BTreeMap<ManagerRun, u64>,
    renewed: BTreeMap<ManagerRun, u64>,
    /// When each began to lead.
    elected: BTreeMap<ManagerRun, u64>,

    /// All batches ever written.
    written: Vec<Position>,
    /// Those that a restore has taken back.
    lost: Option<Vec<Position>>,
    /// Processes that have seen one of them, until an operator confirms.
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

impl World {
    fn leads(&self, run: ManagerRun) -> bool {
        self.etcd.get("reign").is_some_and(|reign| reign.starts_with(format!("{{\"run\":{run},").as_bytes()))
    }

    /// etcd has dealt with a request; `replaced` is the head before it, if there is another now.
    pub fn judge_etcd(&mut self, run: ManagerRun, request: &Request, replaced: Option<Vec<u8>>) {
        let Request::Transaction(transaction) = request else {
            self.judge.etcd.renewed.insert(run, self.now);
            return;
        };
        if self.leads(run) {
            self.judge.etcd.confirmed.insert(run, self.now);
        }
        let Some(before) = replaced.as_deref().map(position) else { return };
        let head = position(self.etcd.get("head").unwrap_or_default());
        self.judge.etcd.written.push(head);
        let is_batch = transaction
            .changes
            .iter()
            .any(|change| matches!(change, Change::Put(key, ..) if key.starts_with("log/")));
        if !self.leads(run) {
            self.fail(format!("{head:?} is stored by a manager that does not lead"));
        } else if is_batch && head != (Position { batch: before.batch + 1, ..before }) {
            self.fail(format!("{head:?} is stored after {before:?}"));
        }
    }

    /// A leader takes something for stored: then its copy ends with a batch of its own that etcd has.
    pub fn judge_stored(&mut self, manager: usize) {
        let run = self.managers[manager].run;
        let copy = &self.managers[manager].file.current;
        let own = self.judge.etcd.written.iter().rev().filter(|position| position.run == run);
        let mut ends = own
            .take(2)
            .filter_map(|&position| log::lines(&[Record::Batch { position, detached: false }]).ok());
        if !ends.any(|end| copy.ends_with(&end)) {
            self.fail(format!("manager {manager} goes on with a batch that is not in etcd"));
        }
    }

    /// etcd holds a snapshot now.
    pub fn judge_restore(&mut self) {
        let head = position(self.etcd.get("head").unwrap_or_default());
        let facts = &mut self.judge.etcd;
        facts.lost =
            Some(facts.written.iter().copied().filter(|written| written.batch > head.batch).collect());
        facts.is_confirmed = false;
    }

    /// A manager begins to lead with `state`.
    pub fn judge_election(&mut self, manager: usize, copy: &State, state: &State) {
        let run = self.managers[manager].run;
        let inherited = self.judge.managers[self.leader].clone();
        self.judge.managers[manager] = inherited;
        let leads = self.leads(run);
        if leads {
            self.leader = manager;
        }
        let facts = &mut self.judge.etcd;
        facts.elected.insert(run, self.now);

        let lacks_records = facts.written.iter().any(|written| !state.lineage.contains(*written));
        if facts.went_back() || !leads {
            self.judge.forget_decisions.insert(manager);
        } else if lacks_records || state.went_back.is_some() {
            return self
                .fail(format!("manager {manager} has not got what etcd holds: {:?}", state.went_back));
        }
        // Only the lost records told where else something may be, or that a host is on again: docs/ha-managers.md.
        let faults = &self.scenario.faults;
        if facts.went_back()
            && lacks_records
            && (faults.reloads || faults.operator > 0 || self.scenario.floats())
        {
            self.judge.deceived.extend(0..self.hosts.len());
        }
        if copy.lineage.last().is_some_and(|last| facts.has_lost(last)) {
            let is_first = facts.aware.is_empty();
            facts.aware.insert(run);
            let mut all =
                copy.candidates.iter().flat_map(|(what, hosts)| hosts.keys().map(move |host| (what, host)));
            if is_first
                && !all.all(|(what, host)| {
                    state.candidates.get(what).is_some_and(|hosts| hosts.contains_key(host))
                })
            {
                self.fail(format!("manager {manager} drops candidates of its copy"));
            }
        }
    }

    /// A predecessor may have fed a host's watchdog up to the election.
    pub(super) fn judge_watchdog(&mut self, manager: usize, record: &Record) {
        let Record::Event(event) = record else { return };
        let Some(elected) = self.judge.etcd.elected.get(&self.managers[manager].run) else { return };
        if event.event != "fence" || event.comment.as_deref() != Some("its own watchdog has reset it") {
            return;
        }
        let host = HostId::from(event.object.as_str());
        let lease = self.configurations.iter().find_map(|config| config.hosts.get(&host)?.self_protection);
        let timeout = self.hosts[self.number_of(&host)].watchdog.unwrap_or(0);
        if self.now < elected + lease.unwrap_or_default().as_secs() * SECOND + 2 * timeout {
            self.fail(format!(
                "manager {manager} counts on the watchdog of {host} too soon after its election"
            ));
        }
    }

    /// An engine is about to be told something.
    pub fn judge_event(&mut self, manager: usize, event: &Event) {
        if let Event::Request(request) = event {
            self.judge_order(request.token, &request.command, request.dry_run);
        }
        let facts = &mut self.judge.etcd;
        let manager = &self.managers[manager];
        match event {
            Event::Request(Asked { command: Command::Takeover, .. }) => facts.is_confirmed = true,
            Event::Received { message: FromAgent::Welcome(welcome), .. } => {
                let Some(state) = manager.process.as_ref().map(|process| process.engine.state()) else {
                    return;
                };
                let sealed = welcome.batch.zip(welcome.sealed_by).map(|(batch, run)| Position { batch, run });
                let is_news = |sealed: Position| {
                    facts.has_lost(sealed) && sealed.run != manager.run && !state.lineage.contains(sealed)
                };
                if welcome.obeys == state.manager && sealed.is_some_and(is_news) {
                    facts.aware.insert(manager.run);
                }
            }
            _ => {}
        }
    }

    pub(super) fn judge_awareness(&mut self, manager: usize, effects: &[Effect]) {
        let facts = &self.judge.etcd;
        if !facts.is_confirmed
            && facts.aware.contains(&self.managers[manager].run)
            && effects.iter().any(Effect::changes_a_host)
        {
            self.fail(format!("manager {manager} acts although it knows that etcd went back"));
        }
    }

    /// A change of a host, or food for a watchdog, goes out that was decided then.
    pub(super) fn judge_lead(&mut self, manager: usize, effect: &Effect, decided: u64) {
        let Some(lease) = self.scenario.lease() else { return };
        let facts = &self.judge.etcd;
        let run = self.managers[manager].run;
        if facts.confirmed.get(&run).is_none_or(|at| *at < decided) {
            self.fail(format!("manager {manager} acts without a confirmation of its lead: {effect:?}"));
        } else if effect.changes_a_host()
            && facts.renewed.get(&run).is_none_or(|at| self.now > at + lease.as_secs() * SECOND)
        {
            self.fail(format!("manager {manager} acts after its lease: {effect:?}"));
        }
    }
}
