//! Host mapping: queues for single hosts and for sets of hosts, and the placement of a request by its data.

use coordinatool_hsm_protocol::action::Kind;

use super::Dispatch;
use super::queues::RunQueues;
use crate::context::Context;
use crate::ids::{DataId, HostId, HostSetId, Id};
use crate::table::{MappedHosts, Place, map_hosts};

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
    /// The host under which the status shows the requests while none of the hosts is connected.
    pub shown_at: HostId,
    /// The sequence number at which `shown_at` last changed.
    pub moved: u64,
}

impl Dispatch {
    /// Applies the host mappings to `data`, and caches the resulting place and the data that movers receive.
    pub(super) fn plan(&mut self, cx: &mut Context, data: DataId) {
        if cx.table.data.at(data).planned == cx.config_version {
            return;
        }
        let entry = cx.table.data.at(data);
        let mapped = map_hosts(&cx.config.host_mappings, &entry.bytes, entry.truncated);
        let (place, sent) = match mapped {
            MappedHosts::No => (Place::Any, None),
            MappedHosts::Host { mapping, host, sent } => {
                let name = &cx.config.host_mappings[mapping].hosts[host];
                (Place::Host(self.movers.intern_host(name)), sent)
            }
            MappedHosts::Any(mapping) => {
                let names = &cx.config.host_mappings[mapping].hosts;
                let hosts = names.iter().map(|name| self.movers.intern_host(name)).collect();
                (Place::Set(self.intern_set(hosts)), None)
            }
        };
        cx.table.plan(data, cx.config_version, place, sent);
    }

    /// Returns the place of a request. [`Self::plan`] must have been called for `data`.
    pub(super) fn place_of(&self, cx: &Context, kind: Kind, data: DataId) -> Place {
        if kind == Kind::Archive { cx.table.data.at(data).place } else { Place::Any }
    }

    pub(super) fn queues_mut(&mut self, place: Place) -> &mut RunQueues {
        match place {
            Place::Any => &mut self.global,
            Place::Host(host) => &mut self.hosts.at_mut(host).queues,
            Place::Set(set) => &mut self.sets[set.index()].queues,
        }
    }

    /// Counts a request that enters (`1`) or leaves (`-1`) the queues of a place. If the hosts are not
    /// connected, ensures that the status has a mover entry under which it can show the request.
    pub(super) fn count_at_place(&mut self, cx: &mut Context, place: Place, change: i64) {
        match place {
            Place::Any => {}
            Place::Host(host) => {
                let entry = self.hosts.at_mut(host);
                entry.queued = entry.queued.wrapping_add_signed(change);
                if change > 0 {
                    self.await_mover(cx, host);
                }
            }
            Place::Set(set) => {
                let entry = &mut self.sets[set.index()];
                entry.queued = entry.queued.wrapping_add_signed(change);
                if change > 0 && entry.connected == 0 && entry.shown_at.is_none() {
                    self.show_set(cx, set);
                }
            }
        }
    }

    /// Chooses the disconnected host under which the requests of a set are shown: a known mover if possible,
    /// otherwise a random host.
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
        let moved = cx.table.next_sequence();
        let entry = &mut self.sets[set.index()];
        entry.shown_at = host;
        entry.moved = moved;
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

    /// Returns the hosts of a place; empty for [`Place::Any`].
    pub(crate) fn hosts_at<'a>(&'a self, place: &'a Place) -> &'a [HostId] {
        match place {
            Place::Any => &[],
            Place::Host(host) => std::slice::from_ref(host),
            Place::Set(set) => &self.sets[set.index()].hosts,
        }
    }
}
