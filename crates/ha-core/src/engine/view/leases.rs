//! Hosts that reset themselves by a hardware watchdog when they are cut off.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::state::record::Watchdog;

use super::View;
use crate::engine::parts::hosts::Stage;

impl View<'_> {
    /// How long an agent shall let its host live without an acknowledgement.
    pub fn lease(&self, host: &HostId) -> Option<Duration> {
        self.config
            .hosts
            .get(host)
            .and_then(|host| host.self_protection)
            .filter(|_| self.leadership.manages())
    }

    /// The times of a host's watchdog, by what its agent was told and has said.
    pub fn watchdog(&self, id: &HostId) -> Option<Watchdog> {
        let host = self.hosts.get(id)?;
        Some(Watchdog { lease: host.lease?, timeout: host.agent.as_ref()?.watchdog? })
    }

    /// Whether a lease of a host that its own watchdog guards is over for sure, by the inequality of the design:
    /// (L + 2W)(1 + 2 rho) + margin since the last acknowledgement.
    pub fn watchdog_fired(&self, id: &HostId) -> Option<Mono> {
        const MARGIN: Duration = Duration::from_secs(1);
        let host = self.hosts.get(id)?;
        // With etcd an acknowledgement may never have gone out: only what the agent has confirmed counts.
        let Watchdog { lease, timeout: watchdog } =
            if self.uses_etcd() { *self.state.watchdogs.get(id)? } else { self.watchdog(id)? };
        if host.link.is_some_and(|(_, stage)| stage != Stage::Dialling) {
            return None;
        }
        // A predecessor has acknowledged no heartbeat that was sent after this run began.
        let last = if host.last_sign.is_none() { self.leadership.begun() } else { host.last_acknowledged? };
        // rho: clocks of servers drift by less than 500 ppm against each other.
        let bound = (lease + watchdog * 2).mul_f64(1.001);
        Some(last + bound + MARGIN)
    }
}
