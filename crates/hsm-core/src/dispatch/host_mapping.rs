//! Host mapping: queues for single hosts and for sets of hosts, and the placement of a request by its data.

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::queues::RunQueues;
use crate::context::Context;
use crate::ids::{DataId, HostId, HostSetId, Id};
use crate::table::{HostFilter, MappedHosts, map_hosts};

/// The requests that wait for one host.
#[derive(Debug, Default)]
pub(crate) struct HostQueue {
    /// The host sets that contain this host.
    pub sets: Vec<HostSetId>,
    /// The requests that only this host may take.
    pub(super) queues: RunQueues,
    /// The number of requests queued for this host alone, including batched ones.
    pub queued: u64,
}

impl HostQueue {
    pub(super) fn is_unused(&self) -> bool {
        self.queued == 0 && self.queues.is_empty() && self.sets.is_empty()
    }
}

/// The hosts of a mapping.
#[derive(Debug, Default)]
pub(crate) struct HostSet {
    pub hosts: Vec<HostId>,
    /// The requests that any of these hosts may take.
    pub queues: RunQueues,
    /// The number of requests queued for this set, including batched ones.
    pub queued: u64,
    /// The number of these hosts that are connected.
    pub connected: u32,
    /// While no host of this set is connected, the status lists the set's requests under this host.
    pub shown_at: HostId,
    /// The sequence number at which `shown_at` last changed.
    pub shown_at_changed: u64,
}

impl Dispatch {
    /// Applies the host mappings to `data`, and caches the resulting host filter and the data that movers
    /// receive.
    pub(super) fn apply_host_mappings(&mut self, cx: &mut Context, data: DataId) {
        if cx.table.data.at(data).mapping_version == cx.config_version {
            return;
        }
        let entry = cx.table.data.at(data);
        let mapped = map_hosts(&cx.config.host_mappings, &entry.bytes, entry.truncated);
        let (host_filter, rewritten) = match mapped {
            MappedHosts::No => (HostFilter::Any, None),
            MappedHosts::Host { mapping, host, rewritten } => {
                let name = &cx.config.host_mappings[mapping].hosts[host];
                (HostFilter::Host(self.movers.intern_host(name)), rewritten)
            }
            MappedHosts::Any(mapping) => {
                let names = &cx.config.host_mappings[mapping].hosts;
                let hosts = names.iter().map(|name| self.movers.intern_host(name)).collect();
                (HostFilter::Set(self.intern_set(hosts)), None)
            }
        };
        cx.table.cache_host_mapping(data, cx.config_version, host_filter, rewritten);
    }

    /// Returns the host filter of a request. [`Self::apply_host_mappings`] must have been called for `data`.
    pub(super) fn host_filter_of(&self, cx: &Context, kind: Kind, data: DataId) -> HostFilter {
        if kind == Kind::Archive { cx.table.data.at(data).host_filter } else { HostFilter::Any }
    }

    pub(super) fn queues_mut(&mut self, host_filter: HostFilter) -> &mut RunQueues {
        match host_filter {
            HostFilter::Any => &mut self.global,
            HostFilter::Host(host) => &mut self.hosts.at_mut(host).queues,
            HostFilter::Set(set) => &mut self.sets[set.index()].queues,
        }
    }

    /// Counts a request that enters (`1`) or leaves (`-1`) the queues of a host filter. If the hosts are not
    /// connected, ensures that the status has a mover entry under which it can show the request.
    pub(super) fn count_for_hosts(&mut self, cx: &mut Context, host_filter: HostFilter, change: i64) {
        match host_filter {
            HostFilter::Any => {}
            HostFilter::Host(host) => {
                let entry = self.hosts.at_mut(host);
                entry.queued = entry.queued.wrapping_add_signed(change);
                if change > 0 {
                    self.await_mover(cx, host);
                }
            }
            HostFilter::Set(set) => {
                let entry = &mut self.sets[set.index()];
                entry.queued = entry.queued.wrapping_add_signed(change);
                if change > 0 && entry.connected == 0 && entry.shown_at.is_none() {
                    self.show_set(cx, set);
                }
            }
        }
    }

    /// Chooses the disconnected host under which the status lists the requests of a set. Prefers a host that
    /// already has a mover record, and otherwise picks a random host.
    fn show_set(&mut self, cx: &mut Context, set: HostSetId) {
        let hosts = self.sets[set.index()].hosts.clone();
        let known = hosts.iter().copied().find(|&host| self.movers.host(host).mover.is_some());
        let host = match known {
            Some(host) => host,
            None => {
                let host = hosts[cx.random(hosts.len())];
                self.await_mover(cx, host);
                host
            }
        };
        let sequence = cx.table.next_sequence();
        let entry = &mut self.sets[set.index()];
        entry.shown_at = host;
        entry.shown_at_changed = sequence;
    }

    /// Returns whether the status shows queued requests under this host.
    pub(super) fn shows_requests(&self, host: HostId) -> bool {
        let entry = self.hosts.at(host);
        entry.queued > 0
            || entry.sets.iter().any(|&set| {
                let set = &self.sets[set.index()];
                set.shown_at == host && set.queued > 0
            })
    }

    fn intern_set(&mut self, mut hosts: Vec<HostId>) -> HostSetId {
        hosts.sort_unstable();
        hosts.dedup();

        let has_these_hosts = |set: &HostSetId| self.sets[set.index()].hosts == hosts;
        let found = match hosts.first() {
            Some(&host) => self.hosts.at(host).sets.iter().copied().find(has_these_hosts),
            None => (0..self.sets.len() as u32).map(HostSetId::new).find(has_these_hosts),
        };
        if let Some(set) = found {
            return set;
        }

        let set = HostSetId::new(self.sets.len() as u32);
        for &host in &hosts {
            self.hosts.at_mut(host).sets.push(set);
        }
        let connected = self.movers.connected_of(&hosts).count() as u32;
        self.sets.push(HostSet { hosts, connected, shown_at: HostId::NONE, ..HostSet::default() });
        set
    }

    /// Returns the hosts of a host filter; empty for [`HostFilter::Any`].
    pub(crate) fn hosts_at<'a>(&'a self, host_filter: &'a HostFilter) -> &'a [HostId] {
        match host_filter {
            HostFilter::Any => &[],
            HostFilter::Host(host) => std::slice::from_ref(host),
            HostFilter::Set(set) => &self.sets[set.index()].hosts,
        }
    }
}
