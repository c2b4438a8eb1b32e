//! The drains and reconciliations of HSM work. Nothing here is stored: the hold of a dead manager expires in
//! the HSM daemon, and the next manager drains again if an MDT must still stop.
//!
//! A *hold* makes the daemon stop dispatching requests. A *drain* sets a hold, and waits for the running
//! requests. It is *overdue* once its hold has ended because the MDTs took too long to stop or move.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, ResourceId};
use coordinatool_ha_model::hsm::HsmRequest;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const RENEW_INTERVAL: Duration = Duration::from_secs(5);
const RECONCILE_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a drain waits for a daemon that does not respond. It covers a takeover by a standby daemon.
const UNAVAILABLE_TIMEOUT: Duration = Duration::from_secs(15);
/// The longest time for which HSM work stays held after the drain, while MDTs stop and start.
pub(crate) const MAX_HOLD_AFTER_DRAIN: Duration = Duration::from_secs(600);
/// How long the alert for an incomplete drain lasts.
const INCOMPLETE_ALERT_TIME: Duration = Duration::from_secs(900);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainStage {
    /// HSM work is held, and the MDTs wait for the running requests.
    Draining,
    /// HSM work is held, and the MDTs may stop.
    Held,
    /// The MDTs took too long, so HSM work has resumed.
    Overdue,
}

/// What has begun a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DrainOrigin {
    /// The manager has begun the drain because a group is about to stop or move.
    Group,
    /// A job has begun the drain. `ctool` or the web UI may already have waited for the running HSM requests.
    Job,
}

/// One planned interruption of a file system's MDTs.
#[derive(Debug)]
pub(crate) struct Drain {
    pub stage: DrainStage,
    /// The end of the stage.
    deadline: Mono,
    pub began: Now,
    /// The MDTs to stop, each with the host on which it was running.
    pub mdts: BTreeMap<ResourceId, HostId>,
    pub origin: DrainOrigin,
    /// The number of running requests in the last response.
    pub running: Option<u64>,
    /// The error of the last call, if it failed.
    pub error: Option<String>,
    /// The time of the last response, or the start of the drain.
    answered: Mono,
    /// The result for the operator, once the stage `Draining` has ended.
    pub outcome: Option<String>,
}

impl Drain {
    /// Returns the time at which the stage ends at the latest.
    pub(crate) fn ends_at(&self) -> Mono {
        match self.stage {
            DrainStage::Draining => self.deadline.min(self.answered + UNAVAILABLE_TIMEOUT),
            DrainStage::Held => self.deadline,
            DrainStage::Overdue => Mono::MAX,
        }
    }
}

/// An HSM problem that is reported as an alert.
#[derive(Debug)]
pub(crate) struct HsmProblem {
    pub text: String,
    pub since: Now,
}

/// The HSM state of one file system.
#[derive(Debug, Default)]
pub(crate) struct HsmEntry {
    pub drain: Option<Drain>,
    /// The next `Drain` or `Undrain` call, with the time at which it is due.
    next_hold_call: Option<(HsmRequest, Mono)>,
    /// Only one `Drain` or `Undrain` call runs at a time, so that they cannot overtake each other.
    is_hold_call_running: bool,
    /// A daemon has confirmed the hold, and has not been told to end it.
    is_held: bool,
    reconcile_at: Option<Mono>,
    is_reconcile_call_running: bool,
    pub not_reconciled: Option<HsmProblem>,
    not_drained: Option<HsmProblem>,
    /// The host of each MDT that is running.
    locations: BTreeMap<ResourceId, HostId>,
}

impl HsmEntry {
    /// Returns the problem of the last drain, if that was recent and incomplete.
    pub(crate) fn not_drained(&self, now: Mono) -> Option<&HsmProblem> {
        self.not_drained.as_ref().filter(|problem| now < problem.since.mono + INCOMPLETE_ALERT_TIME)
    }

    fn next_deadline(&self) -> Option<Mono> {
        // The answer to a running call is an event of its own, so such a call needs no timer.
        let hold = if self.is_hold_call_running { None } else { self.next_hold_call.map(|(_, at)| at) };
        let reconcile = if self.is_reconcile_call_running { None } else { self.reconcile_at };
        [self.drain.as_ref().map(Drain::ends_at), hold, reconcile].into_iter().flatten().min()
    }
}

/// The file systems that have HSM daemons. Dereferences to their map for reading.
#[derive(Debug, Default)]
pub(crate) struct HsmState {
    entries: BTreeMap<String, HsmEntry>,
    /// Groups whose last reconciliation wanted to stop an MDT.
    stopping: BTreeSet<GroupId>,
    /// The outcomes of drains, by file system, to append to the result of each running command.
    notes: BTreeMap<CommandId, BTreeMap<String, String>>,
}

impl Deref for HsmState {
    type Target = BTreeMap<String, HsmEntry>;

    fn deref(&self) -> &Self::Target {
        &self.entries
    }
}

/// Read-only accessors.
impl HsmState {
    pub(crate) fn drain(&self, system: &str) -> Option<&Drain> {
        self.entries.get(system)?.drain.as_ref()
    }

    pub(crate) fn is_stopping_mdt(&self, group: &GroupId) -> bool {
        self.stopping.contains(group)
    }

    pub(crate) fn next_deadline(&self) -> Option<Mono> {
        self.entries.values().filter_map(HsmEntry::next_deadline).min()
    }
}

/// Drains.
impl HsmState {
    pub(crate) fn retain(&mut self, is_configured: impl Fn(&str) -> bool) {
        self.entries.retain(|system, _| is_configured(system));
    }

    pub(crate) fn set_stopping_mdt(&mut self, group: &GroupId) {
        self.stopping.insert(group.clone());
    }

    pub(crate) fn clear_stopping_mdt(&mut self, group: &GroupId) {
        self.stopping.remove(group);
    }

    /// Adds an MDT to the drain of its file system. Returns true if this began a new drain. A new drain
    /// schedules the call that holds HSM work. `time_limit` and `origin` apply only to a new drain, so an MDT
    /// that joins later does not extend the deadline.
    pub(crate) fn add_mdt_to_drain(
        &mut self,
        system: &str,
        mdt: &ResourceId,
        host: &HostId,
        now: Now,
        time_limit: Duration,
        origin: DrainOrigin,
    ) -> bool {
        let entry = self.entries.entry(system.to_owned()).or_default();

        // An overdue drain no longer holds HSM work, so a further MDT needs a new drain. The MDTs of the
        // overdue drain have already waited, and do not wait again.
        if let Some(drain) = &mut entry.drain
            && (drain.stage != DrainStage::Overdue || drain.mdts.contains_key(mdt))
        {
            drain.mdts.insert(mdt.clone(), host.clone());
            return false;
        }

        // A new drain replaces an overdue one, and takes over its MDTs.
        let mut mdts = entry.drain.take().map(|drain| drain.mdts).unwrap_or_default();
        mdts.insert(mdt.clone(), host.clone());
        entry.drain = Some(Drain {
            stage: DrainStage::Draining,
            deadline: now.mono + time_limit,
            began: now,
            mdts,
            origin,
            running: None,
            error: None,
            answered: now.mono,
            outcome: None,
        });
        entry.next_hold_call = Some((HsmRequest::Drain, now.mono));
        true
    }

    /// Ends the wait for running HSM requests, so that the MDTs may stop. If `is_expected` is false, this
    /// raises an alert with the text `outcome`.
    pub(crate) fn end_draining(&mut self, system: &str, now: Now, outcome: String, is_expected: bool) {
        let Some(entry) = self.entries.get_mut(system) else { return };
        let Some(drain) = &mut entry.drain else { return };
        entry.not_drained =
            if is_expected { None } else { Some(HsmProblem { text: outcome.clone(), since: now }) };
        drain.stage = DrainStage::Held;
        drain.deadline = now.mono + MAX_HOLD_AFTER_DRAIN;
        drain.outcome = Some(outcome);
    }

    /// Marks the drain as overdue, and schedules the call that lets the daemon dispatch requests again. The
    /// record of the drain is kept, so that no new drain begins for the same MDTs.
    pub(crate) fn set_overdue(&mut self, system: &str, now: Mono) {
        let Some(entry) = self.entries.get_mut(system) else { return };
        let Some(drain) = &mut entry.drain else { return };
        drain.stage = DrainStage::Overdue;
        entry.next_hold_call = Some((HsmRequest::Undrain, now));
    }

    pub(crate) fn end_drain(&mut self, system: &str, now: Mono) {
        let Some(entry) = self.entries.get_mut(system) else { return };
        if entry.drain.take().is_some_and(|drain| drain.stage != DrainStage::Overdue) {
            entry.next_hold_call = Some((HsmRequest::Undrain, now));
        }
    }

    pub(crate) fn note(&mut self, command: CommandId, system: &str, outcome: String) {
        self.notes.entry(command).or_default().insert(system.to_owned(), outcome);
    }

    pub(crate) fn take_notes(&mut self, command: CommandId) -> impl Iterator<Item = String> + use<> {
        self.notes.remove(&command).unwrap_or_default().into_values()
    }
}

/// Calls to the daemons.
impl HsmState {
    /// Returns the calls that are due, and marks them as running.
    pub(crate) fn begin_calls(&mut self, now: Mono) -> Vec<(String, HsmRequest)> {
        let mut calls = Vec::new();
        for (system, entry) in &mut self.entries {
            if !entry.is_hold_call_running
                && let Some((request, _)) = entry.next_hold_call.take_if(|(_, at)| *at <= now)
            {
                entry.is_hold_call_running = true;
                entry.next_hold_call = match entry.drain.as_ref().map(|drain| drain.stage) {
                    Some(DrainStage::Draining) => Some((HsmRequest::Drain, now + POLL_INTERVAL)),
                    Some(DrainStage::Held) => Some((HsmRequest::Drain, now + RENEW_INTERVAL)),
                    Some(DrainStage::Overdue) | None => None,
                };
                calls.push((system.clone(), request));
            }
            if !entry.is_reconcile_call_running && entry.reconcile_at.take_if(|at| *at <= now).is_some() {
                entry.is_reconcile_call_running = true;
                calls.push((system.clone(), HsmRequest::Reconcile));
            }
        }
        calls
    }

    /// Records the result of a `Drain` call: the number of running requests, or an error.
    pub(crate) fn drain_answered(&mut self, system: &str, now: Mono, running: Result<u64, &str>) {
        let Some(entry) = self.entries.get_mut(system) else { return };
        entry.is_hold_call_running = false;
        entry.is_held |= running.is_ok();
        let Some(drain) = &mut entry.drain else { return };
        drain.error = running.err().map(str::to_owned);
        if let Ok(running) = running {
            drain.running = Some(running);
            drain.answered = now;
        }
    }

    /// Records the end of an `Undrain` call. Returns whether a daemon had confirmed, before this call, that
    /// it had stopped dispatching requests.
    pub(crate) fn undrain_answered(&mut self, system: &str) -> bool {
        let Some(entry) = self.entries.get_mut(system) else { return false };
        entry.is_hold_call_running = false;
        std::mem::take(&mut entry.is_held)
    }

    /// Records where an MDT is running, and schedules a reconciliation if it was not running there before.
    pub(crate) fn locate(&mut self, system: &str, mdt: &ResourceId, host: Option<&HostId>, now: Mono) {
        let entry = self.entries.entry(system.to_owned()).or_default();
        match host {
            Some(host) if entry.locations.get(mdt) == Some(host) => {}
            Some(host) => {
                entry.locations.insert(mdt.clone(), host.clone());
                entry.reconcile_at = Some(now);
            }
            None => {
                entry.locations.remove(mdt);
            }
        }
        if entry.locations.is_empty() {
            entry.reconcile_at = None;
            entry.not_reconciled = None;
        }
    }

    /// Records the end of a `Reconcile` call. After a `failure`, the call is repeated.
    pub(crate) fn reconcile_answered(&mut self, system: &str, now: Now, failure: Option<String>) {
        let Some(entry) = self.entries.get_mut(system) else { return };
        entry.is_reconcile_call_running = false;
        let since = entry.not_reconciled.take().map_or(now, |problem| problem.since);
        // Repeat a failed call only if an MDT is running. Without one, the daemon has nothing to reconcile.
        if let Some(text) = failure
            && !entry.locations.is_empty()
        {
            entry.not_reconciled = Some(HsmProblem { text, since });
            entry.reconcile_at.get_or_insert(now.mono + RECONCILE_RETRY_INTERVAL);
        }
    }
}
