//! Names under which movers are, were or may be connected.

use coordinatool_hsm_protocol::index::NIL;

use super::Movers;
use crate::context::Context;

/// Names above which a locator can add none.
const MOST_LOCATED: usize = 65_536;

/// One such name.
#[derive(Debug)]
pub struct Host {
    pub name: Box<str>,
    /// Named by a host mapping or the locator: tapes and requests that are in no queue may refer to it, so it is never forgotten.
    pinned: bool,
    /// Its mover, connected or not; `NIL` for none.
    pub mover: u32,
}

impl Movers {
    pub fn host(&self, host: u32) -> &Host {
        self.hosts.at(host)
    }

    pub fn intern_host(&mut self, name: &str) -> u32 {
        let new = || Host { name: name.into(), pinned: false, mover: NIL };
        self.hosts.find(name).unwrap_or_else(|| self.hosts.insert(name.into(), new()))
    }

    /// The host of this name, which is never forgotten from now on.
    fn pin_host(&mut self, name: &str) -> u32 {
        let host = self.intern_host(name);
        self.hosts.at_mut(host).pinned = true;
        host
    }

    /// The host that a locator names. `None` for one name too many: there are not that many movers.
    pub fn pin_located(&mut self, name: &str) -> Option<u32> {
        (self.hosts.find(name).is_some() || (self.hosts.capacity() as usize) < MOST_LOCATED)
            .then(|| self.pin_host(name))
    }

    /// Forgets a name without a mover, unless something else refers to it.
    pub(super) fn forget_host(&mut self, host: u32) {
        let entry = self.hosts.at_mut(host);
        if !entry.pinned && !self.claims.contains_key(&host) {
            let name = std::mem::take(&mut entry.name);
            self.hosts.remove(&name);
        }
    }

    /// The mover of this name, connected or not.
    pub fn mover_named(&self, name: &str) -> Option<u32> {
        let host = self.hosts.find(name)?;
        Some(self.host(host).mover).filter(|&mover| mover != NIL)
    }

    /// Learns the names in the configuration.
    pub fn name_hosts(&mut self, cx: &Context) {
        for name in cx.config.host_mappings.iter().flat_map(|mapping| &mapping.hosts) {
            self.pin_host(name);
        }
    }

    /// The connected movers of these hosts.
    pub fn connected_of(&self, hosts: &[u32]) -> impl Iterator<Item = u32> {
        hosts
            .iter()
            .map(|&host| self.host(host).mover)
            .filter(|&mover| mover != NIL && self.entries.at(mover).is_connected())
    }
}
