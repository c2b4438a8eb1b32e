//! Keeps each target off hosts that are not among its service nodes, because clients would not find it there
//! ([`coordinatool_ha_model::file_system::service_nodes`]).
//!
//! The NIDs of targets are stored, because they are needed most when the MGS is down. Each manager process
//! reads the NIDs of hosts again.

use std::collections::BTreeSet;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::file_system::llog;
use coordinatool_ha_model::file_system::names::contains_nid;
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Printed, Query};
use coordinatool_ha_model::state::Record;

use super::machine::Engine;
use super::parts::operations::QueryOrigin;
use super::parts::service_nodes::{Exclusions, NidSource};
use super::timers::Timer;

/// How often NIDs are read again, in order to detect manual changes. The start of a target triggers an
/// immediate read.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Events within this time lead to one round of queries.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// How long starts wait for the NIDs of a host that has just connected. An `lctl` that hangs must not keep targets down.
const FIRST_READING_TIMEOUT: Duration = Duration::from_secs(5);

impl Engine {
    fn checks_service_nodes(&self) -> bool {
        self.config.settings.check_service_nodes && !self.config.file_systems.is_empty()
    }

    /// Updates the service node data after a configuration change.
    pub(super) fn configure_service_nodes(&mut self, now: Now) {
        let systems = self.config.file_systems.values();
        let targets: BTreeSet<&String> =
            systems.flat_map(|system| &system.targets).map(|target| &target.name).collect();
        let gone: Vec<String> =
            self.state.service_nodes.keys().filter(|name| !targets.contains(name)).cloned().collect();
        for target in gone {
            self.store_service_nodes(now, target, Vec::new());
        }
        self.nids.configure(&self.config);
        self.exclude_non_service_nodes();
        self.schedule_service_nodes(now);
    }

    /// Call this when a host has connected, because it may have booted with different NIDs.
    pub(super) fn read_nids_before_starts(&mut self, now: Now, host: &HostId) {
        if self.checks_service_nodes() && !self.state.service_nodes.is_empty() {
            self.nids.await_host(host.clone(), now.mono + FIRST_READING_TIMEOUT);
        }
        self.reread_nids_of(now, host);
    }

    /// Returns true if the start of a group must wait, because the NIDs of its destination may exclude that host.
    pub(super) fn wait_for_nids(&mut self, now: Now, group: &Group, host: &HostId) -> bool {
        let Some(until) = self.nids.awaited_until(host).filter(|until| now.mono < *until) else {
            return false;
        };
        self.reconcile_no_later_than(group, until);
        true
    }

    fn reread_nids_of(&mut self, now: Now, host: &HostId) {
        self.nids.make_due(&NidSource::Host(host.clone()));
        self.schedule_service_nodes(now);
    }

    /// Schedules a read of the NIDs after a group has started on a host. Mounting a target loads LNet and may
    /// register new NIDs.
    pub(super) fn reread_service_nodes_of(&mut self, now: Now, group: &Group, host: &HostId) {
        let affected = self.config.file_systems.values().filter(|system| {
            system.targets.iter().chain([&system.mgs]).any(|target| group.members.contains(&target.resource))
        });
        for name in affected.map(|system| system.name.clone()).collect::<Vec<_>>() {
            self.nids.make_due(&NidSource::ClientLog(name.clone()));
            self.nids.make_due(&NidSource::MountOptions(name));
            self.reread_nids_of(now, host);
        }
    }

    /// Discards the stored NIDs of targets that a job step is about to rewrite, so that outdated NIDs do not
    /// decide where they start.
    pub(super) fn forget_rewritten_nids(&mut self, now: Now, change: &Change) {
        let Change::Offline { device, work: OfflineWork::Tunefs(_), .. } = change else { return };
        let targets = self.config.file_systems.values().flat_map(|system| &system.targets);
        let id = if device.is_dataset() { &device.path } else { &device.serial };
        let rewritten = targets.filter(|target| target.storage_id() == Some(id));
        for target in rewritten.map(|target| target.name.clone()).collect::<Vec<_>>() {
            self.store_service_nodes(now, target, Vec::new());
        }
    }

    fn schedule_service_nodes(&mut self, now: Now) {
        if self.checks_service_nodes() {
            self.timers.set_if_earlier(Timer::ServiceNodes, now.mono + BATCH_DELAY);
        }
    }

    /// Applies the answers that have arrived, and sends the queries that are due.
    pub(super) fn poll_service_nodes(&mut self, now: Now) {
        if !self.checks_service_nodes() {
            return;
        }
        if self.nids.is_outdated() {
            self.exclude_non_service_nodes();
        }
        for host in self.nids.take_answered_hosts() {
            self.groups.mark_groups_of_host(&host);
        }

        for (source, host, query) in self.service_node_queries() {
            let last = self.nids.last_queried(&source);
            if last.is_none_or(|last| now.mono.since(last) >= REFRESH_INTERVAL)
                && self.view().task_obstacle(&host).is_none()
            {
                self.nids.query_sent(source.clone(), now.mono);
                // An agent runs one operation of each name at a time, so queries that hang do not pile up.
                let name = format!("query NIDs {source:?}").into();
                self.send_query(&host, query.operation(name), QueryOrigin::ServiceNodes(source));
            }
        }
        self.timers.set_if_earlier(Timer::ServiceNodes, now.mono + REFRESH_INTERVAL / 10);
    }

    /// Returns each source of NIDs with the host to query: every configured host, and the sources of a file
    /// system whose MGS or MDT0000 is running. The caller checks whether a query is due and the host is
    /// connected.
    fn service_node_queries(&self) -> Vec<(NidSource, HostId, Query)> {
        let mut queries = Vec::new();
        for host in self.config.hosts.keys() {
            let query = Query::Lctl(vec!["list_nids".to_owned()]);
            queries.push((NidSource::Host(host.clone()), host.clone(), query));
            queries.push((
                NidSource::Mounts(host.clone()),
                host.clone(),
                Query::Survey { signatures: false },
            ));
        }

        for (name, system) in &self.config.file_systems {
            // The client log on the MGS lists the NIDs that each MDT and OST has registered.
            if let Some(host) = self.target_location(&system.mgs) {
                let query = Query::Lctl(llog::print(&format!("{name}-client")));
                queries.push((NidSource::ClientLog(name.clone()), host.clone(), query));
            }

            // No configuration log lists the NIDs of a separate MGT, but the mount options of MDT0000 do. So
            // request a survey of the devices on MDT0000's host, which includes the mount options.
            if system.targets.iter().any(|target| target.role == Role::Mgt)
                && let Some(first_mdt) =
                    system.targets.iter().find(|target| target.role == Role::Mdt && target.index == 0)
                && let Some(host) = self.target_location(first_mdt)
            {
                let query = Query::Survey { signatures: false };
                queries.push((NidSource::MountOptions(name.clone()), host.clone(), query));
            }
        }
        queries
    }

    /// Handles the answer to a query for NIDs.
    pub(super) fn service_nodes_answered(&mut self, now: Now, source: NidSource, answer: &str) {
        match source {
            NidSource::Host(host) => self.host_nids_read(now, host, answer),
            NidSource::Mounts(host) => self.mounts_read(now, &host, answer),
            NidSource::ClientLog(system) => self.client_log_read(now, &system, answer),
            NidSource::MountOptions(system) => self.mount_options_read(now, &system, answer),
        }
    }

    fn host_nids_read(&mut self, now: Now, host: HostId, answer: &str) {
        let output = lctl_output(answer).unwrap_or_default();
        let nids: Vec<_> = output.split_whitespace().map(str::to_owned).collect();

        // Wrong NIDs must not exclude a host for good. After a repair, it may load LNet only with its first mount.
        if nids.is_empty() && self.lacks_configured_nid(&host) {
            self.nids.forget_host(&host);
        }
        self.nids.host_answered(host.clone(), nids);

        // LNet may still be adding its networks, so the next poll reads them again.
        if self.lacks_configured_nid(&host) {
            self.nids.make_due(&NidSource::Host(host));
        }
        if self.nids.is_outdated() {
            self.schedule_service_nodes(now);
        }
    }

    fn lacks_configured_nid(&self, host: &HostId) -> bool {
        let Some(real) = self.nids.of_hosts().get(host) else { return false };
        let configured = self.config.file_systems.values().filter_map(|system| system.nids.get(host));
        configured.flatten().any(|nid| !contains_nid(real, nid))
    }

    fn client_log_read(&mut self, now: Now, name: &str, answer: &str) {
        let Some(system) = self.config.file_systems.get(name).cloned() else { return };
        let Some(log) = lctl_output(answer) else { return };

        let mut registered = llog::targets(&log);
        self.registered_targets_read(now, name, &registered, &llog::deactivated_targets(&log));

        let mut missing = BTreeSet::new();
        for target in system.targets.iter().filter(|target| target.role != Role::Mgt) {
            let nids = registered.remove(&target.name);
            if nids.is_none() && self.resources.running_on(&target.resource).is_some() {
                missing.insert(target.name.clone());
            }
            self.store_service_nodes(now, target.name.clone(), nids.unwrap_or_default());
        }
        self.nids.client_log_answered(name, missing);
    }

    /// Reads the MGS NIDs from the mount options of MDT0000, and stores them as the service nodes of the
    /// separate MGT.
    fn mount_options_read(&mut self, now: Now, name: &str, answer: &str) {
        let Some(system) = self.config.file_systems.get(name).cloned() else { return };
        let survey: Survey = serde_json::from_str(answer).unwrap_or_default();
        let label = format!("{name}-MDT0000");
        let Some(mdt) = survey.targets.iter().find(|target| target.label == label) else { return };

        let nids = mdt.mgs_nodes.iter().flat_map(|node| node.split(',')).map(str::to_owned);
        self.store_service_nodes(now, system.mgs.name.clone(), nids.collect());
    }

    fn store_service_nodes(&mut self, now: Now, target: String, mut nids: Vec<String>) {
        // The loopback NID does not identify a host.
        nids.retain(|nid| nid != "0@lo");
        if self.state.service_nodes.get(&target).map_or(&[][..], Vec::as_slice) != nids {
            self.state.record(Record::ServiceNodes { target, nids });
            self.nids.target_nids_changed();
            self.schedule_service_nodes(now);
        }
    }

    /// Recomputes the hosts on which each group must not start, because clients would not find its targets
    /// there.
    fn exclude_non_service_nodes(&mut self) {
        let nodes = self.view().service_nodes();
        let mut excluded = Exclusions::new();
        for system in self.config.file_systems.values() {
            // Skip a separate MGT. Its NIDs are read from the mount options of MDT0000, and clients may list
            // more NIDs than that. So they only raise alerts, and exclude no host.
            for target in system.targets.iter().filter(|target| target.role != Role::Mgt) {
                let Some(resource) = self.config.resources.get(&target.resource) else { continue };
                for host in nodes.unreachable_hosts(&self.config, system, target) {
                    excluded
                        .entry(resource.group.clone())
                        .or_default()
                        .insert(host.clone(), target.name.clone());
                }
            }
        }

        // If all hosts of a group would be excluded, the NIDs are probably being changed. Exclude no host in
        // that case, because the target must be able to start and register again.
        excluded.retain(|id, hosts| {
            self.config.groups.get(id).is_some_and(|group| hosts.len() < group.hosts().count())
        });

        let has_changed = self.nids.exclude(excluded);
        if has_changed {
            self.groups.mark_all_for_reconcile();
        }
    }
}

/// Returns the output of a call of `lctl`, if it has succeeded.
fn lctl_output(answer: &str) -> Option<String> {
    let printed: Printed = serde_json::from_str(answer).ok()?;
    if printed.code == 0 { Some(printed.output) } else { None }
}
