//! The table of mover names. A name can exist while no mover is connected under it.

use super::Movers;
use crate::context::Context;
use crate::ids::{HostId, Id, MoverId};

/// Once the table of mover names has this many entries, new host names from the locator are not added.
const MAX_HOST_NAMES: usize = 65_536;

/// A mover name.
#[derive(Debug)]
pub(crate) struct Host {
    pub name: Box<str>,
    /// Set if a host mapping or the locator uses the name. It is then never removed, because tapes and
    /// unqueued requests may refer to it.
    pinned: bool,
    /// The mover with this name, connected or not, or `NONE`.
    pub mover: MoverId,
}

impl Movers {
    pub(crate) fn host(&self, host: HostId) -> &Host {
        self.hosts.at(host)
    }

    pub(in crate::dispatch) fn intern_host(&mut self, name: &str) -> HostId {
        let new = || Host { name: name.into(), pinned: false, mover: MoverId::NONE };
        self.hosts.find(name).unwrap_or_else(|| self.hosts.insert(name.into(), new()))
    }

    /// Returns the host with this name, and pins it so that it is never removed.
    fn pin_host(&mut self, name: &str) -> HostId {
        let host = self.intern_host(name);
        self.hosts.at_mut(host).pinned = true;
        host
    }

    /// Pins a host that the locator returned, so that its name is never removed. Returns `None` for a new
    /// name if the table is full. The names of real movers would never fill the table.
    pub(in crate::dispatch) fn pin_if_room(&mut self, name: &str) -> Option<HostId> {
        if self.hosts.find(name).is_none() && self.hosts.end().index() >= MAX_HOST_NAMES {
            return None;
        }
        Some(self.pin_host(name))
    }

    /// Removes a host that has no mover from the name table. The host stays if it is pinned, or if a new
    /// connection is waiting to use its name.
    pub(super) fn forget_host(&mut self, host: HostId) {
        let entry = self.hosts.at_mut(host);
        if !entry.pinned && !self.claims.contains_key(&host) {
            let name = std::mem::take(&mut entry.name);
            self.hosts.remove(&name);
        }
    }

    /// Returns the mover with this name, connected or not.
    pub(crate) fn mover_named(&self, name: &str) -> Option<MoverId> {
        let host = self.hosts.find(name)?;
        Some(self.host(host).mover).filter(|&mover| mover.is_some())
    }

    /// Adds all hosts of the host mappings to the name table, and pins them so that they are never removed.
    pub(in crate::dispatch) fn name_hosts(&mut self, cx: &Context) {
        for name in cx.config.host_mappings.iter().flat_map(|mapping| &mapping.hosts) {
            self.pin_host(name);
        }
    }

    /// Returns the connected movers of these hosts.
    pub(crate) fn connected_of(&self, hosts: &[HostId]) -> impl Iterator<Item = MoverId> {
        hosts
            .iter()
            .map(|&host| self.host(host).mover)
            .filter(|&mover| mover.is_some() && self.entries.at(mover).is_connected())
    }
}
