//! The NIDs of hosts, and the hosts on which clients would not find a group's targets.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::{GroupId, HostId};
use coordinatool_ha_model::config::Config;

/// A source from which NIDs or existing targets are read.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NidSource {
    /// `lctl list_nids` on a host.
    Host(HostId),
    /// The client log of this file system, on its MGS.
    ClientLog(String),
    /// The MGS NIDs in the mount options of this file system's MDT0000. They are needed because no
    /// configuration log lists the NIDs of a separate MGT.
    MountOptions(String),
    /// The mounted targets of a host.
    Mounts(HostId),
}

/// For each group, the hosts on which the group must not start. Each host maps to a target that clients could
/// not reach there.
pub(crate) type Exclusions = BTreeMap<GroupId, BTreeMap<HostId, String>>;

/// The running targets that the client log of a file system lacks.
#[derive(Debug, Default)]
struct UnregisteredTargets {
    latest: BTreeSet<String>,
    /// Those that the previous reading lacked too. A single reading can be older than a target's first mount.
    confirmed: BTreeSet<String>,
}

/// The first reading of a host's NIDs after the host has connected.
#[derive(Debug, Clone, Copy)]
struct FirstReading {
    deadline: Mono,
    is_answered: bool,
}

/// The data on service nodes that is not stored.
#[derive(Debug, Default)]
pub(crate) struct Nids {
    of_hosts: BTreeMap<HostId, Vec<String>>,
    /// The readings that `excluded` does not reflect yet.
    first_readings: BTreeMap<HostId, FirstReading>,
    /// When each source was queried last. A source without an entry is due.
    queried: BTreeMap<NidSource, Mono>,
    /// NIDs have changed since `excluded` was computed.
    is_outdated: bool,
    excluded: Exclusions,
    /// By file system.
    unregistered: BTreeMap<String, UnregisteredTargets>,
}

/// Read-only accessors.
impl Nids {
    pub(crate) fn of_hosts(&self) -> &BTreeMap<HostId, Vec<String>> {
        &self.of_hosts
    }

    pub(crate) fn last_queried(&self, source: &NidSource) -> Option<Mono> {
        self.queried.get(source).copied()
    }

    /// Returns until when starts on a host wait for its NIDs.
    pub(crate) fn awaited_until(&self, host: &HostId) -> Option<Mono> {
        self.first_readings.get(host).map(|reading| reading.deadline)
    }

    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated
    }

    pub(crate) fn is_unregistered(&self, system: &str, target: &str) -> bool {
        self.unregistered.get(system).is_some_and(|targets| targets.confirmed.contains(target))
    }

    /// A target of the group that clients would not find on the host.
    pub(crate) fn unreachable_target(&self, group: &GroupId, host: &HostId) -> Option<&String> {
        self.excluded.get(group)?.get(host)
    }
}

/// State transitions.
impl Nids {
    /// Forgets removed hosts, and makes the next poll read all NIDs again.
    pub(crate) fn configure(&mut self, config: &Config) {
        self.of_hosts.retain(|host, _| config.hosts.contains_key(host));
        self.first_readings.retain(|host, _| config.hosts.contains_key(host));
        self.unregistered.retain(|system, _| config.file_systems.contains_key(system));
        self.queried.clear();
    }

    pub(crate) fn query_sent(&mut self, source: NidSource, now: Mono) {
        self.queried.insert(source, now);
    }

    pub(crate) fn make_due(&mut self, source: &NidSource) {
        self.queried.remove(source);
    }

    pub(crate) fn await_host(&mut self, host: HostId, deadline: Mono) {
        self.first_readings.insert(host, FirstReading { deadline, is_answered: false });
    }

    /// Ends the wait for the hosts that have answered, and returns them.
    pub(crate) fn take_answered_hosts(&mut self) -> Vec<HostId> {
        let answered = self.first_readings.iter().filter(|(_, reading)| reading.is_answered);
        let hosts = answered.map(|(host, _)| host.clone()).collect();
        self.first_readings.retain(|_, reading| !reading.is_answered);
        hosts
    }

    /// Stores the NIDs of a host, unless the list is empty.
    pub(crate) fn host_answered(&mut self, host: HostId, nids: Vec<String>) {
        if let Some(reading) = self.first_readings.get_mut(&host) {
            reading.is_answered = true;
            self.is_outdated = true;
        }
        if !nids.is_empty() && self.of_hosts.get(&host) != Some(&nids) {
            self.of_hosts.insert(host, nids);
            self.is_outdated = true;
        }
    }

    pub(crate) fn forget_host(&mut self, host: &HostId) {
        self.is_outdated |= self.of_hosts.remove(host).is_some();
    }

    /// Stores the running targets that a client log lacks. If there are any, the next poll reads the log again.
    pub(crate) fn client_log_answered(&mut self, system: &str, missing: BTreeSet<String>) {
        if !missing.is_empty() {
            self.make_due(&NidSource::ClientLog(system.to_owned()));
        }

        let targets = self.unregistered.entry(system.to_owned()).or_default();
        targets.confirmed = &targets.latest & &missing;
        targets.latest = missing;
    }

    pub(crate) fn target_nids_changed(&mut self) {
        self.is_outdated = true;
    }

    /// Stores newly computed exclusions. Returns true if they have changed.
    pub(crate) fn exclude(&mut self, excluded: Exclusions) -> bool {
        self.is_outdated = false;
        std::mem::replace(&mut self.excluded, excluded) != self.excluded
    }
}
