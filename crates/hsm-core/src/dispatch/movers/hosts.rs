//! Names under which movers are, were or may be connected.

use super::Movers;
use crate::context::Context;
use crate::ids::{HostId, Id, MoverId};

/// Names above which a locator can add none.
const MOST_LOCATED: usize = 65_536;

/// One such name.
#[derive(Debug)]
pub struct Host {
    pub name: Box<str>,
    /// Named by a host mapping or the locator: tapes and requests that are in no queue may refer to it, so it is never forgotten.
    pinned: bool,
    /// Its mover, connected or not; `NONE` for none.
    pub mover: MoverId,
}

impl Movers {
    pub fn host(&self, host: HostId) -> &Host {
        self.hosts.at(host)
    }

    pub(in crate::dispatch) fn intern_host(&mut self, name: &str) -> HostId {
        let new = || Host { name: name.into(), pinned: false, mover: MoverId::NONE };
        self.hosts.find(name).unwrap_or_else(|| self.hosts.insert(name.into(), new()))
    }

    /// The host of this name, which is never forgotten from now on.
    fn pin_host(&mut self, name: &str) -> HostId {
        let host = self.intern_host(name);
        self.hosts.at_mut(host).pinned = true;
        host
    }

    /// The host that a locator names. `None` for one name too many: there are not that many movers.
    pub(in crate::dispatch) fn pin_located(&mut self, name: &str) -> Option<HostId> {
        (self.hosts.find(name).is_some() || self.hosts.end().index() < MOST_LOCATED)
            .then(|| self.pin_host(name))
    }

    /// Forgets a name without a mover, unless something else refers to it.
    pub(super) fn forget_host(&mut self, host: HostId) {
        let entry = self.hosts.at_mut(host);
        if !entry.pinned && !self.claims.contains_key(&host) {
            let name = std::mem::take(&mut entry.name);
            self.hosts.remove(&name);
        }
    }

    /// The mover of this name, connected or not.
    pub fn mover_named(&self, name: &str) -> Option<MoverId> {
        let host = self.hosts.find(name)?;
        Some(self.host(host).mover).filter(|&mover| mover.is_some())
    }

    /// Learns the names in the configuration.
    pub(in crate::dispatch) fn name_hosts(&mut self, cx: &Context) {
        for name in cx.config.host_mappings.iter().flat_map(|mapping| &mapping.hosts) {
            self.pin_host(name);
        }
    }

    /// The connected movers of these hosts.
    pub fn connected_of(&self, hosts: &[HostId]) -> impl Iterator<Item = MoverId> {
        hosts
            .iter()
            .map(|&host| self.host(host).mover)
            .filter(|&mover| mover.is_some() && self.entries.at(mover).is_connected())
    }
}
