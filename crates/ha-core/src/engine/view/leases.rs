//! Self-protection: a host whose agent loses contact with the manager is reset by its hardware watchdog.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_model::state::record::Watchdog;

use super::View;

impl View<'_> {
    /// Returns how long the agent should keep feeding the watchdog without a heartbeat acknowledgement.
    pub(crate) fn lease(&self, host: &HostId) -> Option<Duration> {
        // A manager that only observes must not cause a reset.
        if !self.leadership.manages() {
            return None;
        }
        self.config.hosts.get(host)?.self_protection
    }

    /// Returns the lease that was sent to a host's agent, and the watchdog timeout that the agent reported.
    pub(crate) fn watchdog(&self, id: &HostId) -> Option<Watchdog> {
        let host = self.hosts.get(id)?;
        Some(Watchdog { lease: host.lease?, timeout: host.agent.as_ref()?.watchdog? })
    }

    /// Returns the time by which a self-protected host has certainly been reset. This is
    /// `(L + 2W)(1 + 2 rho) + margin` after the last acknowledgement, where L is the lease, W is the watchdog
    /// timeout and rho is the clock drift.
    pub(crate) fn watchdog_reset_deadline(&self, id: &HostId) -> Option<Mono> {
        const MARGIN: Duration = Duration::from_secs(1);
        let host = self.hosts.get(id)?;
        // The first heartbeat acknowledgement arms the watchdog. With etcd, acknowledgements are delayed and
        // may never be sent. So rely only on a watchdog that the agent has confirmed as armed.
        let Watchdog { lease, timeout: watchdog } =
            if self.uses_etcd() { *self.state.watchdogs.get(id)? } else { self.watchdog(id)? };

        if host.has_connection() {
            return None;
        }

        // If the host has sent no message to this manager process, count from the start of the process. A
        // previous manager cannot have acknowledged a heartbeat that was sent after that time.
        let last = if host.last_message_at.is_none() {
            self.leadership.started_at()
        } else {
            host.last_acknowledged?
        };
        // The factor 1.001 is `1 + 2 rho`. It assumes that the clock drift `rho` between servers is below 500
        // ppm.
        let bound = (lease + watchdog * 2).mul_f64(1.001);
        Some(last + bound + MARGIN)
    }
}
