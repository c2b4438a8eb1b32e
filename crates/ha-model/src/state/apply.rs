//! Applies records to the state.

use super::record::{
    ATTEMPTS, COMMANDS, CandidateHost, CommandRecord, EVENTS, FAILURES, FenceAttempt, GroupFlags, HostFlags,
};
use super::{Record, State, absent_hosts};
use crate::command::Progress;
use crate::ocf::Recovery;

impl State {
    /// Applies one record.
    pub fn apply(&mut self, record: &Record) {
        self.stamp_decisions(record);
        match record {
            Record::Reign { manager, epoch } => {
                self.manager = Some(*manager);
                self.epoch = *epoch;
            }
            Record::Candidate { identity, spec, host, address, port } => {
                let at = CandidateHost { spec: spec.clone(), address: address.clone(), port: *port };
                self.candidates.entry(identity.clone()).or_default().insert(host.clone(), at);
            }
            Record::NoCandidate { identity, host } => {
                if let Some(hosts) = self.candidates.get_mut(identity) {
                    hosts.remove(host);
                    if hosts.is_empty() {
                        self.candidates.remove(identity);
                    }
                }
            }
            Record::StorageScopes { storage, scopes } if scopes.is_empty() => {
                self.storage_scopes.remove(storage);
            }
            Record::StorageScopes { storage, scopes } => {
                self.storage_scopes.insert(storage.clone(), scopes.clone());
            }
            Record::ServiceNodes { target, nids } if nids.is_empty() => {
                self.service_nodes.remove(target);
            }
            Record::ServiceNodes { target, nids } => {
                self.service_nodes.insert(target.clone(), nids.clone());
            }
            Record::FenceIntent { id, host, action, until, automatic, at, reason: _ } => {
                self.clock = self.clock.map(|_| *at);
                self.last_fence = self.last_fence.max(*id);
                self.fences.entry(host.clone()).or_default().push(FenceAttempt {
                    id: *id,
                    action: action.clone(),
                    until: *until,
                    automatic: *automatic,
                    at: *at,
                    result: None,
                    shift: 0,
                });
            }
            Record::FenceCall { id, host, until } => {
                let attempts = self.fences.get_mut(host);
                if let Some(attempt) =
                    attempts.and_then(|all| all.iter_mut().find(|attempt| attempt.id == *id))
                {
                    attempt.until = attempt.until.max(*until);
                }
            }
            Record::FenceResult { id, host, success, result, at: _ } => {
                let Some(attempts) = self.fences.get_mut(host) else { return };
                if let Some(attempt) = attempts.iter_mut().find(|attempt| attempt.id == *id) {
                    attempt.result = Some((*success, result.clone()));
                }
                // A finished unfence attempt has no further effect, so drop it.
                attempts.retain(|attempt| attempt.action != "unfence" || attempt.result.is_none());
                let over = |attempt: &FenceAttempt| attempt.result.is_some() && attempt.action != "confirm";
                if attempts.len() > ATTEMPTS
                    && let Some(oldest) = attempts.iter().position(over)
                {
                    attempts.remove(oldest);
                }
                if attempts.is_empty() {
                    self.fences.remove(host);
                }
            }
            // Keep attempts without a result: the manager must wait for their deadline even after a reset.
            Record::Reset { host } => {
                self.distrusted.remove(host);
                self.distrusted_devices.remove(host);
                if let Some(attempts) = self.fences.get_mut(host) {
                    attempts.retain(|attempt| attempt.result.is_none());
                    attempts.iter_mut().for_each(|attempt| attempt.automatic = false);
                    if attempts.is_empty() {
                        self.fences.remove(host);
                    }
                }
            }
            Record::Failed { resource, failure } => {
                let failures = self.failures.entry(resource.clone()).or_default();
                failures.push(failure.clone());
                if failures.len() > FAILURES {
                    // Drop a soft failure first, because hard and fatal failures do not expire.
                    let soft = failures.iter().position(|failure| failure.recovery == Recovery::Soft);
                    failures.remove(soft.unwrap_or(0));
                }
            }
            Record::Cleared { resource } => {
                self.failures.remove(resource);
            }
            Record::GroupFlags { group, flags } => {
                if !flags.stopped {
                    self.stopped_with_site.remove(group);
                }
                if *flags == GroupFlags::default() {
                    self.groups.remove(group);
                } else {
                    self.groups.insert(group.clone(), flags.clone());
                }
            }
            Record::HostFlags { host, flags } => {
                if *flags == HostFlags::default() {
                    self.hosts.remove(host);
                } else {
                    self.hosts.insert(host.clone(), flags.clone());
                }
            }
            Record::ResourceStopped { resource, stopped: true } => {
                self.stopped.insert(resource.clone());
            }
            Record::ResourceStopped { resource, stopped: false } => {
                self.stopped.remove(resource);
            }
            Record::Maintenance { until } => self.maintenance_until = *until,
            Record::HostSeen { host } => {
                self.seen.insert(host.clone());
            }
            Record::AbsentHost { host, facts } => absent_hosts::apply(&mut self.absent_hosts, host, facts),
            Record::Alive { host } => {
                if let Some(attempts) = self.fences.get_mut(host) {
                    attempts.retain(|attempt| attempt.action != "confirm");
                    if attempts.is_empty() {
                        self.fences.remove(host);
                    }
                }
            }
            Record::Distrusted { host, device: None, why } => {
                self.distrusted.insert(host.clone(), why.clone());
            }
            Record::Distrusted { host, device: Some(device), why } => {
                let devices = self.distrusted_devices.entry(host.clone()).or_default();
                devices.insert(device.clone(), why.clone());
            }
            Record::Command { id, what, by, reason, at, progress } => {
                self.last_command = self.last_command.max(*id);
                let what = what.clone();
                let by = by.clone();
                let reason = reason.clone();
                self.commands
                    .insert(*id, CommandRecord { what, by, reason, at: *at, progress: progress.clone() });
                if !matches!(progress, Progress::Running { .. }) {
                    self.goals.remove(id);
                }
                self.forget_old_commands();
            }
            Record::Event(event) => {
                self.clock = self.clock.map(|_| event.at);
                self.events.push_back(event.clone());
                if self.events.len() > EVENTS {
                    self.events.pop_front();
                }
            }
            Record::EventsCleared { at } => self.events_cleared = *at,
            Record::Clock { at, shift } => self.set_clock(*at, *shift),
            Record::Batch { position, detached } => {
                self.lineage.add(*position);
                self.detached = *detached;
                if *detached {
                    self.forget_hosts();
                }
            }
            Record::Configuration { text } => self.configuration.clone_from(text),
            Record::Goal { id, goal } => {
                self.goals.insert(*id, goal.clone());
            }
            Record::Joined { host, boot: Some(boot) } => {
                self.joined.insert(host.clone(), boot.clone());
            }
            Record::Joined { host, boot: None } => {
                self.joined.remove(host);
            }
            Record::Watchdog { host, armed: Some(armed) } => {
                self.watchdogs.insert(host.clone(), *armed);
            }
            Record::Watchdog { host, armed: None } => {
                self.watchdogs.remove(host);
            }
            Record::WentBack { why, missing } => {
                self.went_back.get_or_insert_with(|| why.clone());
                missing.iter().for_each(|position| self.missing.add(*position));
                self.forget_hosts();
            }
            Record::Resumed => self.went_back = None,
            Record::Job(record) => self.apply_to_jobs(record),
        }
    }

    /// Discards the stored facts that substitute for checking a host. They are unreliable when records may be
    /// missing.
    fn forget_hosts(&mut self) {
        self.watchdogs.clear();
        self.joined.clear();
        self.fences.retain(|_, attempts| {
            attempts.retain(|attempt| attempt.action != "confirm");
            !attempts.is_empty()
        });
    }

    fn set_clock(&mut self, at: i64, shift: i64) {
        self.clock = Some(at);
        let hosts = self.hosts.values_mut().map(|flags| &mut flags.maintenance_until);
        let groups = self.groups.values_mut().map(|flags| &mut flags.maintenance_until);
        let ends = hosts.chain(groups).chain([&mut self.maintenance_until]).flatten();
        let failures = self.failures.values_mut().flatten().map(|failure| &mut failure.shift);
        let attempts =
            self.fences.values_mut().flatten().flat_map(|attempt| [&mut attempt.shift, &mut attempt.until]);
        ends.chain(failures).chain(attempts).for_each(|time| *time = time.saturating_add(shift));
    }

    fn forget_old_commands(&mut self) {
        while self.commands.len() > COMMANDS {
            let ended = |record: &CommandRecord| !matches!(record.progress, Progress::Running { .. });
            let Some(oldest) = self.commands.iter().find(|(_, record)| ended(record)).map(|(id, _)| *id)
            else {
                return;
            };
            self.commands.remove(&oldest);
            self.jobs.remove(&oldest);
        }
    }
}
