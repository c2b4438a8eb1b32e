//! The answers of agents to the queries of jobs. The proofs that a device is unused are derived from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::file_system::device::Survey;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::reasons::JobWait;
use coordinatool_ha_model::file_system::format::Condition;
use coordinatool_ha_model::file_system::zfs::creation::Member;
use coordinatool_ha_model::file_system::zfs::imports::Imports;
use coordinatool_ha_model::jobs::task::Printed;

/// The subject of a job's query to a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum QueryTopic {
    Survey,
    /// The block device with this serial, or the dataset with this name.
    Device(String),
    PoolImports,
    /// The disks of the pool with this name.
    PoolMembers(String),
    /// The output of `lctl` with these arguments.
    Lctl(Vec<String>),
}

#[derive(Debug, Clone)]
pub(crate) enum QueryAnswer {
    Survey(Arc<Survey>),
    Condition(Condition),
    Imports(Arc<Imports>),
    Members(Arc<[Member]>),
    Printed(Arc<Printed>),
    /// The query has failed. Jobs wait with this reason until it is repeated.
    Failed(JobWait),
}

/// The freshness that an answer needs in order to be used.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Freshness {
    /// The query must have been sent at this time or later.
    pub since: Mono,
    /// The maximum time since the answer arrived.
    pub age: Duration,
}

#[derive(Debug, Default)]
struct Entry {
    /// When the pending query was sent, if there is one.
    pending: Option<Mono>,
    last: Option<ReceivedAnswer>,
}

#[derive(Debug)]
struct ReceivedAnswer {
    answer: QueryAnswer,
    requested_at: Mono,
    received_at: Mono,
}

/// The cache of answers. It is cleared when no command with jobs is running.
#[derive(Debug, Default)]
pub(crate) struct Answers {
    hosts: BTreeMap<HostId, BTreeMap<QueryTopic, Entry>>,
    /// When the last answered device survey of each host was requested. This is kept across reconnects.
    surveyed: BTreeMap<HostId, Mono>,
    /// For each device serial, the hosts that have reported it.
    seen_by: BTreeMap<String, BTreeSet<HostId>>,
}

impl Answers {
    /// Returns true if a host has answered a survey that was requested at `since` or later.
    pub(crate) fn was_surveyed(&self, host: &HostId, since: Mono) -> bool {
        self.surveyed.get(host).is_some_and(|requested_at| *requested_at >= since)
    }

    /// The hosts that have reported a device with this serial.
    pub(crate) fn hosts_seeing(&self, serial: &str) -> BTreeSet<HostId> {
        self.seen_by.get(serial).cloned().unwrap_or_default()
    }

    /// Discards the answers of a host. Answers from a closed connection are not proofs.
    pub(crate) fn outdate(&mut self, host: &HostId) {
        self.hosts.remove(host);
    }

    /// Discards the cached answers about devices and about the disks of pools, because a new configuration
    /// may assign different targets to the devices.
    pub(crate) fn forget_conditions(&mut self) {
        for all in self.hosts.values_mut() {
            all.retain(|topic, _| !matches!(topic, QueryTopic::Device(_) | QueryTopic::PoolMembers(_)));
        }
    }

    /// Clears the cache after the last command with jobs has finished.
    pub(crate) fn forget_all(&mut self) {
        *self = Self::default();
    }

    /// The last answer of a host, if it succeeded and is fresh enough.
    pub(crate) fn usable(
        &self,
        host: &HostId,
        topic: &QueryTopic,
        fresh: Freshness,
        now: Mono,
    ) -> Option<&QueryAnswer> {
        let ReceivedAnswer { answer, requested_at, received_at } =
            self.hosts.get(host)?.get(topic)?.last.as_ref()?;
        let is_fresh = *requested_at >= fresh.since && now.since(*received_at) <= fresh.age;
        if is_fresh && !matches!(answer, QueryAnswer::Failed(_)) { Some(answer) } else { None }
    }

    /// Why and when the last query failed, if it did.
    pub(crate) fn failure(&self, host: &HostId, topic: &QueryTopic) -> Option<(JobWait, Mono)> {
        let last = self.hosts.get(host)?.get(topic)?.last.as_ref()?;
        match &last.answer {
            QueryAnswer::Failed(why) => Some((why.clone(), last.received_at)),
            _ => None,
        }
    }

    /// Registers a query. Returns false if one is already pending for this topic.
    pub(crate) fn begin_query(&mut self, host: &HostId, topic: &QueryTopic, now: Mono) -> bool {
        let entry = self.hosts.entry(host.clone()).or_default().entry(topic.clone()).or_default();
        let is_new = entry.pending.is_none();
        entry.pending.get_or_insert(now);
        is_new
    }

    /// Stores the answer to the query that was sent at `requested_at`. Returns false if that query is no
    /// longer pending.
    pub(crate) fn end_query(
        &mut self,
        host: &HostId,
        (topic, requested_at): (QueryTopic, Mono),
        answer: QueryAnswer,
        now: Mono,
    ) -> bool {
        let entry = self.hosts.get_mut(host).and_then(|all| all.get_mut(&topic));
        let Some(entry) = entry.filter(|entry| entry.pending == Some(requested_at)) else { return false };
        if let QueryAnswer::Survey(survey) = &answer {
            self.surveyed.insert(host.clone(), requested_at);
            for serial in survey.devices.iter().filter_map(|device| device.serial.clone()) {
                self.seen_by.entry(serial).or_default().insert(host.clone());
            }
        }
        *entry =
            Entry { pending: None, last: Some(ReceivedAnswer { answer, requested_at, received_at: now }) };
        true
    }
}
