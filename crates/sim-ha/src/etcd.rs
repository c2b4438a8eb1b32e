//! A model of the etcd features that managers use, with injected faults. `tests/ha/managers` checks the same
//! behavior against a real etcd.

use std::collections::BTreeMap;

use coordinatool_ha_api::ids::ManagerRun;
use coordinatool_ha_core::election::etcd::{
    Change, Condition, Error, Request, Response, Transaction, request_timeout,
};

use super::clock::{MILLI, SECOND};
use super::journals::File;
use super::managers::{MANAGERS, ManagerInput};
use super::world::{ManagerTask, Task, World};

/// The contents of etcd, as saved in a snapshot.
#[derive(Debug, Clone, Default)]
struct Data {
    /// Each key's value and lease id.
    keys: BTreeMap<String, (Vec<u8>, Option<u64>)>,
    /// Each lease's duration and expiry time, in nanoseconds.
    leases: BTreeMap<u64, (u64, u64)>,
}

/// The whole etcd cluster, modeled as a single node.
#[derive(Debug, Default)]
pub(super) struct Etcd {
    data: Data,
    snapshot: Option<Data>,
    /// Simulation times until which etcd has no quorum, is full, and is unreachable from each manager.
    down_until: u64,
    full_until: u64,
    cut_until: [u64; MANAGERS],
}

impl Etcd {
    pub(super) fn get(&self, key: &str) -> Option<&[u8]> {
        self.data.keys.get(key).map(|(value, _)| value.as_slice())
    }

    fn end_leases(&mut self, ends: impl Fn(u64, u64) -> bool) {
        let Data { keys, leases } = &mut self.data;
        let before = leases.len();
        leases.retain(|id, (_, end)| !ends(*id, *end));
        if leases.len() < before {
            keys.retain(|_, (_, lease)| lease.is_none_or(|lease| leases.contains_key(&lease)));
        }
    }

    /// Makes etcd unavailable until `until`. After electing a new leader, etcd restarts all lease timers.
    fn go_down(&mut self, until: u64) {
        self.down_until = self.down_until.max(until);
        self.data.leases.values_mut().for_each(|(length, end)| *end = self.down_until + *length);
    }

    fn apply(&mut self, now: u64, request: &Request) -> Result<Response, Error> {
        let is_full = now < self.full_until;
        let succeeded = match request {
            Request::Grant(..) if is_full => return Err(Error::Full),
            Request::Transaction(Transaction { changes, .. }) if is_full && !changes.is_empty() => {
                return Err(Error::Full);
            }
            Request::Transaction(transaction) => return self.transact(transaction),
            Request::Grant(id, length) => {
                let length = length.as_secs() * SECOND;
                self.data.leases.entry(*id).or_insert((length, now + length));
                true
            }
            Request::KeepAlive(id) => {
                self.data.leases.get_mut(id).map(|(length, end)| *end = now + *length).is_some()
            }
            Request::Revoke(id) => {
                self.end_leases(|other, _| other == *id);
                false
            }
        };
        Ok(Response { succeeded, ..Response::default() })
    }

    fn transact(
        &mut self,
        Transaction { conditions, changes, reads }: &Transaction,
    ) -> Result<Response, Error> {
        let succeeded = conditions.iter().all(|condition| match condition {
            Condition::Absent(key) => self.get(key).is_none(),
            Condition::Present(key) => self.get(key).is_some(),
            Condition::Equals(key, value) => self.get(key) == Some(value),
        });
        let Data { keys, leases } = &mut self.data;
        let changes = changes.iter().filter(|_| succeeded);
        if changes
            .clone()
            .any(|change| matches!(change, Change::Put(.., Some(id)) if !leases.contains_key(id)))
        {
            return Err(Error::Unavailable("requested lease not found".to_owned()));
        }
        for change in changes {
            match change {
                Change::Put(key, value, lease) => drop(keys.insert(key.clone(), (value.clone(), *lease))),
                Change::Delete(range) => keys.retain(|key, _| !range.contains(key)),
            }
        }
        let found =
            reads.iter().filter(|range| !range.is_empty()).flat_map(|range| keys.range(range.clone()));
        Ok(Response {
            succeeded,
            values: found.map(|(key, (value, _))| (key.clone(), value.clone())).collect(),
        })
    }
}

impl World {
    /// Sends a request to etcd. The request or its response may be lost, and the request may arrive after the
    /// manager has timed out.
    pub(super) fn send_etcd_request(&mut self, manager: usize, request: Request) {
        let Some(lease) = self.scenario.lease() else { return };
        let timeout = request_timeout(lease).as_millis() as u64 * MILLI;
        let is_lossy = self.scenario.faults.manager && !self.faults_over;
        let rng = &mut self.rng.etcd;
        let is_cut = self.now < self.etcd.cut_until[manager];
        let answered = !(is_cut || (is_lossy && rng.one_in(40)));
        let longest = if !answered && rng.one_in(3) { 20 * SECOND } else { self.scenario.sync_delay };
        let delay = rng.below(longest);
        if answered || (!is_cut && !rng.one_in(3)) {
            let incarnation = answered.then_some(self.managers[manager].incarnation);
            let run = self.managers[manager].run;
            self.after(delay, Task::AtEtcd { manager, incarnation, run, request });
        }
        if !answered {
            let silence = Err(Error::Unavailable("timed out".to_owned()));
            self.on_manager(manager, timeout, ManagerTask::Input(ManagerInput::Etcd(silence)));
        }
    }

    /// Executes a request at etcd. `incarnation` identifies the process that receives the response; it is
    /// `None` if the response is lost.
    pub(super) fn at_etcd(
        &mut self,
        manager: usize,
        incarnation: Option<u64>,
        run: ManagerRun,
        request: &Request,
    ) {
        let now = self.now;
        let (answer, delay) = if now < self.etcd.down_until {
            (Err(Error::Unavailable("no leader".to_owned())), SECOND)
        } else {
            self.etcd.end_leases(|_, end| end <= now);
            let head = self.etcd.get("head").map(<[u8]>::to_vec);
            let answer = self.etcd.apply(now, request);
            let wrote = self.etcd.get("head") != head.as_deref();
            self.check_etcd(run, request, wrote.then(|| head.unwrap_or_default()));
            self.report.etcd_unanswered += u64::from(wrote && incarnation.is_none());
            self.report.etcd_full += u64::from(answer == Err(Error::Full));
            (answer, self.rng.etcd.below(self.scenario.net_delay))
        };
        if incarnation != Some(self.managers[manager].incarnation) {
            return;
        }
        self.on_manager(manager, delay, ManagerTask::Input(ManagerInput::Etcd(answer)));
        let waits = self.managers[manager].process.as_ref().is_some_and(|process| process.is_waiting());
        if waits && self.scenario.faults.manager && !self.faults_over && self.rng.etcd.one_in(150) {
            self.report.paused_confirmed += 1;
            let time = self.fault_duration();
            self.stop_manager(manager, time);
        }
    }

    pub(super) fn etcd_fault(&mut self, manager: usize) {
        let until = self.now + self.fault_duration();
        let kind = self.rng.etcd.below(7);
        self.log_trace(format_args!("etcd has fault {kind} until {} s (manager {manager})", until / SECOND));
        match kind {
            0 => {
                self.report.etcd_down += 1;
                self.etcd.go_down(until);
            }
            1 => self.etcd.full_until = until,
            2 => self.etcd.cut_until[manager] = until,
            3 | 4 => {
                self.report.leases_early += 1;
                let leader = self.etcd.data.keys.get("reign").and_then(|(_, lease)| *lease);
                self.etcd.end_leases(|id, _| Some(id) == leader);
            }
            5 if self.etcd.snapshot.is_none() => {
                self.etcd.snapshot = Some(self.etcd.data.clone());
                self.after(until - self.now, Task::RestoreEtcd);
            }
            _ if self.rng.etcd.one_in(4) => self.restore_etcd(),
            _ => {}
        }
    }

    /// Restores etcd from its snapshot, or empties it if there is none.
    pub(super) fn restore_etcd(&mut self) {
        if self.faults_over || self.checker.etcd.went_back() {
            return;
        }
        self.log_trace(format_args!("etcd is restored"));
        self.report.etcd_restored += 1;
        self.etcd.data = self.etcd.snapshot.clone().unwrap_or_default();
        let time = self.fault_duration().max(10 * SECOND);
        self.etcd.go_down(self.now + time);
        self.observe_etcd_restore();
        if self.etcd.get("head").is_some() && self.rng.etcd.one_in(3) {
            self.log_trace(format_args!("all managers have lost their local state copies"));
            for number in 0..MANAGERS {
                self.manager_crash(number);
                self.managers[number].file = File::default();
            }
        }
    }
}
