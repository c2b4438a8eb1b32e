//! Applies records to the state.

use std::collections::BTreeMap;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::{EVENTS, Event};
use coordinatool_ha_api::ids::{CommandId, GroupId, HostId, Identity, ResourceId};
use coordinatool_ha_api::ocf::Recovery;
use coordinatool_ha_api::status::Failure;

use super::record::{COMMANDS, CandidateHost, CommandRecord, FAILURES, FenceAttempt, GroupFlags, HostFlags};
use super::{FenceAction, Record, State, absent_hosts};

impl State {
    /// Applies one record to the state. A restarted manager rebuilds its state by applying all stored
    /// records, so the result must depend only on the record and the previous state.
    pub fn apply(&mut self, record: &Record) {
        // Each decision of an operator has a version, so that diverged states can be merged. Advance the
        // versions before the record is applied, because a changed decision is detected by comparing the
        // record with the old state.
        self.advance_decision_versions(record);

        match record {
            // The manager and its store. `Reign` begins the leadership of a manager.
            Record::Reign { manager, epoch } => {
                self.manager = Some(*manager);
                self.epoch = *epoch;
            }
            Record::Clock { at, shift } => self.set_clock(*at, *shift),
            Record::Configuration { text } => self.configuration.clone_from(text),
            // A `Batch` record ends each write to etcd. The stored positions later show whether etcd has lost
            // a write.
            Record::Batch { position, detached } => {
                self.lineage.add(*position);
                self.detached = *detached;
                // A detached manager runs from its local copy of the state. That copy may lack the last
                // records that the leader wrote to etcd.
                if *detached {
                    self.drop_assumptions_about_hosts();
                }
            }
            // etcd has lost records. The manager does not act until an operator allows it to resume.
            Record::WentBack { why, missing } => {
                self.went_back.get_or_insert_with(|| why.clone());
                if let Some(position) = missing {
                    self.missing.add(*position);
                }
                self.drop_assumptions_about_hosts();
            }
            Record::Resumed => self.went_back = None,

            // The hosts on which resources may be active (their candidates), and how resources have failed.
            Record::Candidate { identity, spec, host, address, port } => {
                let candidate = CandidateHost { spec: spec.clone(), address: address.clone(), port: *port };
                self.candidates.entry(identity.clone()).or_default().insert(host.clone(), candidate);
            }
            Record::NoCandidate { identity, host } => self.remove_candidate(identity, host),
            Record::StorageScopes { storage, scopes } => {
                set_unless_default(&mut self.storage_scopes, storage, scopes)
            }
            Record::ServiceNodes { target, nids } => {
                set_unless_default(&mut self.service_nodes, target, nids)
            }
            Record::Failed { resource, failure } => self.add_failure(resource, failure),
            Record::Cleared { resource } => {
                self.failures.remove(resource);
            }

            // Fencing.
            Record::FenceIntent { id, host, action, until, automatic, at, reason: _ } => {
                let attempt = FenceAttempt {
                    id: *id,
                    action: action.clone(),
                    until: *until,
                    automatic: *automatic,
                    at: *at,
                    result: None,
                    shift: 0,
                };
                self.begin_fence_attempt(host, attempt);
            }
            Record::FenceCall { id, host, until } => self.extend_fence_attempt(host, *id, *until),
            Record::FenceResult { id, host, success, result, at: _ } => {
                self.end_fence_attempt(host, *id, (*success, result.clone()));
            }
            Record::Reset { host } => self.reset_host(host),
            // A host that an operator had confirmed as off has responded again.
            Record::Alive { host } => self.withdraw_confirmation(host),
            // A report of "off" from a distrusted fence device no longer counts as proof. `device: None`
            // distrusts all devices of the host.
            Record::Distrusted { host, device: None, why } => {
                self.distrusted.insert(host.clone(), why.clone());
            }
            Record::Distrusted { host, device: Some(device), why } => {
                let devices = self.distrusted_devices.entry(host.clone()).or_default();
                devices.insert(device.clone(), why.clone());
            }

            // What the next manager may assume about hosts.
            Record::HostSeen { host } => {
                self.seen.insert(host.clone());
            }
            Record::AbsentHost { host, facts } => absent_hosts::apply(&mut self.absent_hosts, host, facts),
            Record::Joined { host, boot } => set_or_remove(&mut self.joined, host, boot.as_ref()),
            Record::Watchdog { host, armed } => set_or_remove(&mut self.watchdogs, host, armed.as_ref()),

            // The decisions of operators.
            Record::GroupFlags { group, flags } => self.set_group_flags(group, flags),
            Record::HostFlags { host, flags } => self.set_host_flags(host, flags),
            Record::ResourceStopped { resource, stopped } => self.set_resource_stopped(resource, *stopped),
            Record::Maintenance { until } => self.maintenance_until = *until,

            // Commands and the history.
            Record::Command { id, what, by, reason, at, progress } => {
                let command = CommandRecord {
                    what: what.clone(),
                    by: by.clone(),
                    reason: reason.clone(),
                    at: *at,
                    progress: progress.clone(),
                };
                self.set_command(*id, command);
            }
            Record::Goal { id, goal } => {
                self.goals.insert(*id, goal.clone());
            }
            Record::Job(record) => self.apply_to_jobs(record),
            Record::Event(event) => self.add_event(event),
            Record::EventsCleared { at } => self.events_cleared = *at,
        }
    }

    fn remove_candidate(&mut self, identity: &Identity, host: &HostId) {
        let Some(hosts) = self.candidates.get_mut(identity) else { return };
        hosts.remove(host);
        if hosts.is_empty() {
            self.candidates.remove(identity);
        }
    }

    fn add_failure(&mut self, resource: &ResourceId, failure: &Failure) {
        let failures = self.failures.entry(resource.clone()).or_default();
        failures.push(failure.clone());

        if failures.len() > FAILURES {
            // Drop a soft failure first, because hard and fatal failures do not expire.
            let soft = failures.iter().position(|failure| failure.recovery == Recovery::Soft);
            failures.remove(soft.unwrap_or(0));
        }
    }

    fn set_group_flags(&mut self, group: &GroupId, flags: &GroupFlags) {
        if !flags.stopped {
            self.stopped_with_site.remove(group);
        }
        set_unless_default(&mut self.groups, group, flags);
    }

    fn set_resource_stopped(&mut self, resource: &ResourceId, is_stopped: bool) {
        self.stopped_with_site.remove(resource.as_str());
        if is_stopped {
            self.stopped.insert(resource.clone());
        } else {
            self.stopped.remove(resource);
        }
    }

    fn set_host_flags(&mut self, host: &HostId, flags: &HostFlags) {
        set_unless_default(&mut self.hosts, host, flags);
    }

    fn set_command(&mut self, id: CommandId, command: CommandRecord) {
        if !command.is_running() {
            self.goals.remove(&id);
        }
        self.last_command = self.last_command.max(id);
        self.commands.insert(id, command);
        self.forget_old_commands();
    }

    fn add_event(&mut self, event: &Event) {
        self.advance_clock(event.at);
        self.events.push_back(event.clone());
        if self.events.len() > EVENTS {
            self.events.pop_front();
        }
    }

    /// Sets `clock` to `at`, the time of a record. Does nothing if no [`Record::Clock`] has ever been
    /// applied.
    pub(super) fn advance_clock(&mut self, at: i64) {
        if self.clock.is_some() {
            self.clock = Some(at);
        }
    }

    /// Discards the stored facts on which a manager relies instead of checking a host: armed watchdogs, hosts
    /// known to be running, and operators' confirmations that a host is off. These facts are unreliable when
    /// records may be missing.
    fn drop_assumptions_about_hosts(&mut self) {
        self.watchdogs.clear();
        self.joined.clear();
        self.fences.retain(|_, attempts| {
            attempts.retain(|attempt| !attempt.is(FenceAction::Confirm));
            !attempts.is_empty()
        });
    }

    /// Records a reading of the clock, and moves every stored deadline by `shift`.
    fn set_clock(&mut self, at: i64, shift: i64) {
        self.clock = Some(at);

        let hosts = self.hosts.values_mut().map(|flags| &mut flags.maintenance_until);
        let groups = self.groups.values_mut().map(|flags| &mut flags.maintenance_until);
        let maintenance_ends = hosts.chain(groups).chain([&mut self.maintenance_until]).flatten();
        let failures = self.failures.values_mut().flatten().map(|failure| &mut failure.shift);
        let attempts =
            self.fences.values_mut().flatten().flat_map(|attempt| [&mut attempt.shift, &mut attempt.until]);

        for time in maintenance_ends.chain(failures).chain(attempts) {
            *time = time.saturating_add(shift);
        }
    }

    fn forget_old_commands(&mut self) {
        while self.commands.len() > COMMANDS {
            let oldest_finished = self.commands.iter().find(|(_, command)| !command.is_running());
            let Some((&id, _)) = oldest_finished else { return };
            self.commands.remove(&id);
            self.jobs.remove(&id);
        }
    }
}

impl CommandRecord {
    pub fn is_running(&self) -> bool {
        matches!(self.progress, Progress::Running { .. })
    }

    /// Returns the record that changes the progress of this command, which has the id `id`.
    pub fn with_progress(&self, id: CommandId, progress: Progress) -> Record {
        let Self { what, by, reason, at, progress: _ } = self.clone();
        Record::Command { id, what, by, reason, at, progress }
    }
}

fn set_or_remove<K: Ord + Clone, V: Clone>(map: &mut BTreeMap<K, V>, key: &K, value: Option<&V>) {
    match value {
        Some(value) => map.insert(key.clone(), value.clone()),
        None => map.remove(key),
    };
}

/// Sets an entry of a map in which a missing entry means the default value.
fn set_unless_default<K: Ord + Clone, V: Clone + Default + PartialEq>(
    map: &mut BTreeMap<K, V>,
    key: &K,
    value: &V,
) {
    if *value == V::default() {
        map.remove(key);
    } else {
        map.insert(key.clone(), value.clone());
    }
}
