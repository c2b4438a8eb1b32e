//! Keeps each target of a file system off hosts on which clients do not look for it ([`coordinatool_ha_model::file_system::service_nodes`]).
//!
//! The NIDs of targets are stored, because they are needed most when the MGS is down. The NIDs of hosts are read again by each run.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::file_system::device::Survey;
use coordinatool_ha_model::file_system::service_nodes::ServiceNodes;
use coordinatool_ha_model::file_system::{FileSystem, Role, llog};
use coordinatool_ha_model::ids::{GroupId, HostId};
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Printed, Query};
use coordinatool_ha_model::state::Record;
use coordinatool_ha_model::status::{Alert, AlertKind};

use super::machine::Engine;
use super::placement::{NAMED, Obstacle};
use super::queries::Asker;
use super::timers::Timer;

/// How often NIDs are read again. This notices changes that were made by hand; the start of a target triggers a reading at once.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// Events within this time lead to one round of queries.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// Where NIDs are read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Source {
    /// `lctl list_nids` on a host.
    Host(HostId),
    /// The client log of this file system, on its MGS.
    ClientLog(String),
    /// The MGS NIDs with which MDT0000 of this file system is mounted. No log lists the NIDs of a separate MGT.
    MountOptions(String),
}

/// The engine's knowledge of service nodes beside the stored state.
#[derive(Debug, Default)]
pub(super) struct ServiceNodesEntry {
    host_nids: BTreeMap<HostId, Vec<String>>,
    /// When each source was queried last. A source without an entry is due.
    queried: BTreeMap<Source, Mono>,
    /// NIDs have changed since `excluded` was computed.
    is_outdated: bool,
    /// Hosts that a group is not started on, each with a target that would be unreachable there.
    excluded: BTreeMap<GroupId, BTreeMap<HostId, String>>,
}

impl Engine {
    /// The NIDs of targets and hosts, as far as they were read.
    pub fn service_nodes(&self) -> ServiceNodes {
        ServiceNodes {
            targets: self.state.service_nodes.clone(),
            hosts: self.service_nodes.host_nids.clone(),
        }
    }

    fn checks_service_nodes(&self) -> bool {
        self.config.settings.check_service_nodes && !self.config.file_systems.is_empty()
    }

    /// Why a group must not be started on a host, if clients would not find one of its targets there.
    pub(super) fn is_no_service_node(&self, group: &Group, host: &HostId) -> Option<Obstacle> {
        let target = self.service_nodes.excluded.get(&group.id)?.get(host)?;
        Some(Obstacle::Other(format!("clients do not look for {target} on {host}")))
    }

    /// Adapts to a new configuration.
    pub(super) fn take_service_nodes(&mut self, now: Now) {
        let systems = self.config.file_systems.values();
        let targets: BTreeSet<&String> =
            systems.flat_map(|system| &system.targets).map(|target| &target.name).collect();
        let gone: Vec<String> =
            self.state.service_nodes.keys().filter(|name| !targets.contains(name)).cloned().collect();
        for target in gone {
            self.store_service_nodes(now, target, Vec::new());
        }
        self.service_nodes.host_nids.retain(|host, _| self.config.hosts.contains_key(host));
        self.service_nodes.queried.clear();
        self.exclude_hosts();
        self.schedule_service_nodes(now);
    }

    /// A host has connected, and may have booted with other NIDs.
    pub(super) fn reread_nids_of(&mut self, now: Now, host: &HostId) {
        self.service_nodes.queried.remove(&Source::Host(host.clone()));
        self.schedule_service_nodes(now);
    }

    /// A group runs on a host now. Mounting a target loads LNet there, and may have registered new NIDs.
    pub(super) fn reread_service_nodes_of(&mut self, now: Now, group: &Group, host: &HostId) {
        let has_member = |system: &&Arc<FileSystem>| {
            system.targets.iter().chain([&system.mgs]).any(|target| group.members.contains(&target.resource))
        };
        let names: Vec<String> =
            self.config.file_systems.values().filter(has_member).map(|system| system.name.clone()).collect();
        for name in names {
            self.service_nodes.queried.remove(&Source::ClientLog(name.clone()));
            self.service_nodes.queried.remove(&Source::MountOptions(name));
            self.reread_nids_of(now, host);
        }
    }

    /// A job step is about to rewrite NIDs. The stored ones must not decide where the targets start afterwards.
    pub(super) fn forget_rewritten_nids(&mut self, now: Now, change: &Change) {
        let Change::Offline { device, work: OfflineWork::Tunefs(_), .. } = change else { return };
        let targets = self.config.file_systems.values().flat_map(|system| &system.targets);
        let rewritten = targets.filter(|target| target.serial.as_ref() == Some(&device.serial));
        for target in rewritten.map(|target| target.name.clone()).collect::<Vec<_>>() {
            self.store_service_nodes(now, target, Vec::new());
        }
    }

    fn schedule_service_nodes(&mut self, now: Now) {
        if self.checks_service_nodes() {
            self.timers.by(Timer::ServiceNodes, now.mono + BATCH_DELAY);
        }
    }

    /// Applies the answers that have arrived, and sends the queries that are due.
    pub(super) fn poll_service_nodes(&mut self, now: Now) {
        if !self.checks_service_nodes() {
            return;
        }
        if self.service_nodes.is_outdated {
            self.exclude_hosts();
        }
        for (source, host, query) in self.service_node_queries() {
            let last = self.service_nodes.queried.get(&source);
            if last.is_none_or(|last| now.mono.since(*last) >= REFRESH_INTERVAL)
                && self.takes_no_tasks(&host).is_none()
            {
                self.service_nodes.queried.insert(source.clone(), now.mono);
                // An agent runs one operation of each name at a time, so queries that hang do not pile up.
                let name = format!("query NIDs {source:?}").into();
                self.ask(&host, query.operation(name), Asker::ServiceNodes(source));
            }
        }
        self.timers.by(Timer::ServiceNodes, now.mono + REFRESH_INTERVAL / 10);
    }

    fn service_node_queries(&self) -> Vec<(Source, HostId, Query)> {
        let mut queries = Vec::new();
        for host in self.config.hosts.keys() {
            queries.push((
                Source::Host(host.clone()),
                host.clone(),
                Query::Lctl(vec!["list_nids".to_owned()]),
            ));
        }
        for (name, system) in &self.config.file_systems {
            if let Some(host) = self.target_location(&system.mgs) {
                let query = Query::Lctl(llog::print(&format!("{name}-client")));
                queries.push((Source::ClientLog(name.clone()), host.clone(), query));
            }
            let has_own_mgt = system.targets.iter().any(|target| target.role == Role::Mgt);
            let first_mdt =
                system.targets.iter().find(|target| (target.role, target.index) == (Role::Mdt, 0));
            if let Some(host) = first_mdt.filter(|_| has_own_mgt).and_then(|mdt| self.target_location(mdt)) {
                queries.push((
                    Source::MountOptions(name.clone()),
                    host.clone(),
                    Query::Survey { signatures: false },
                ));
            }
        }
        queries
    }

    /// A query has ended. After a failure, the NIDs that were read before stay in force.
    pub(super) fn service_nodes_answered(
        &mut self,
        now: Now,
        source: Source,
        answer: Result<String, String>,
    ) {
        let Ok(answer) = answer else { return };
        let output = || {
            serde_json::from_str::<Printed>(&answer)
                .ok()
                .filter(|printed| printed.code == 0)
                .map(|printed| printed.output)
        };
        match source {
            Source::Host(host) => {
                let nids: Vec<String> =
                    output().unwrap_or_default().split_whitespace().map(str::to_owned).collect();
                if !nids.is_empty() && self.service_nodes.host_nids.get(&host) != Some(&nids) {
                    self.service_nodes.host_nids.insert(host, nids);
                    self.service_nodes.is_outdated = true;
                    self.schedule_service_nodes(now);
                }
            }
            Source::ClientLog(name) => {
                let (Some(system), Some(log)) = (self.config.file_systems.get(&name).cloned(), output())
                else {
                    return;
                };
                let mut registered = llog::targets(&log);
                for target in system.targets.iter().filter(|target| target.role != Role::Mgt) {
                    let nids = registered.remove(&target.name).unwrap_or_default();
                    self.store_service_nodes(now, target.name.clone(), nids);
                }
            }
            Source::MountOptions(name) => {
                let Some(system) = self.config.file_systems.get(&name).cloned() else { return };
                let survey: Survey = serde_json::from_str(&answer).unwrap_or_default();
                let label = format!("{name}-MDT0000");
                let Some(mdt) = survey.targets.iter().find(|target| target.label == label) else { return };
                let nids = mdt.mgs_nodes.iter().flat_map(|node| node.split(',')).map(str::to_owned);
                self.store_service_nodes(now, system.mgs.name.clone(), nids.collect());
            }
        }
    }

    fn store_service_nodes(&mut self, now: Now, target: String, mut nids: Vec<String>) {
        // The loopback NID names no host.
        nids.retain(|nid| nid != "0@lo");
        if self.state.service_nodes.get(&target).map_or(&[][..], Vec::as_slice) != nids {
            self.record(Record::ServiceNodes { target, nids });
            self.service_nodes.is_outdated = true;
            self.schedule_service_nodes(now);
        }
    }

    fn exclude_hosts(&mut self) {
        let nodes = self.service_nodes();
        let mut excluded: BTreeMap<GroupId, BTreeMap<HostId, String>> = BTreeMap::new();
        for system in self.config.file_systems.values() {
            // Clients may list more NIDs of a separate MGT than MDT0000 does, so these only lead to alerts.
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
        // If no host is left, the NIDs are probably being changed. The target must then be able to start and register again.
        excluded.retain(|id, hosts| {
            self.config.groups.get(id).is_some_and(|group| hosts.len() < group.hosts().count())
        });
        self.service_nodes.is_outdated = false;
        if excluded != self.service_nodes.excluded {
            self.service_nodes.excluded = excluded;
            self.touch_all();
        }
    }

    /// A critical alert for each target that runs where clients do not look for it, and a warning for each host that is configured
    /// for targets of a file system in vain.
    pub(super) fn service_node_alerts(&self) -> Vec<Alert> {
        let nodes = self.service_nodes();
        let mut alerts = Vec::new();
        for (name, system) in &self.config.file_systems {
            let alert = |kind, object: &str, text: String| {
                Alert::new(kind, object, text, self.begun_at)
                    .with_command(format!("coordinatool-client fs nids {name}"))
            };
            let mut idle: BTreeMap<&HostId, Vec<&str>> = BTreeMap::new();
            for target in &system.targets {
                for host in nodes.unreachable_hosts(&self.config, system, target) {
                    if self.target_location(target) != Some(host) {
                        idle.entry(host).or_default().push(&target.name);
                        continue;
                    }
                    let nids =
                        nodes.targets.get(&target.name).map(|nids| nids.join(", ")).unwrap_or_default();
                    let text = format!(
                        "it runs on {host}, which is not one of its service nodes: clients look for it only at {nids}; move it, or register the NIDs of {host}"
                    );
                    alerts.push(alert(AlertKind::TargetUnreachable, &target.name, text));
                }
            }
            for (host, targets) in idle {
                let mut names = targets.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
                if targets.len() > NAMED {
                    names.push_str(&format!(" and {} more", targets.len() - NAMED));
                }
                let text = format!(
                    "it is not a service node of {names}, so clients would not find them after a failover to it; remove it from their hosts, or register its NIDs"
                );
                alerts.push(alert(AlertKind::NotServiceNode, host.as_str(), text));
            }
        }
        alerts
    }
}
