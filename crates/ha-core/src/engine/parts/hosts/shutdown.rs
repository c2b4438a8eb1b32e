//! Transitions of an orderly shutdown.

use coordinatool_base::time::Mono;
use coordinatool_ha_api::ids::HostId;

use super::{BOOT_TIMEOUT, Hosts};

/// The progress of a host's shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Departure {
    /// When the host's agent announced the shutdown.
    pub since: Mono,
    pub stage: DepartureStage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DepartureStage {
    /// The host's groups are being stopped.
    Leaving,
    /// The manager has allowed the agent to exit.
    ExitAllowed,
    /// The agent has confirmed that it will not start any more resources.
    Left,
    /// The agent has exited and the kernel has gone silent, so the next response comes from a new boot.
    Silent,
}

impl Departure {
    pub(crate) fn has_left(&self) -> bool {
        matches!(self.stage, DepartureStage::Left | DepartureStage::Silent)
    }
}

impl Hosts {
    pub(crate) fn begin_departure(&mut self, id: &HostId, now: Mono) {
        let Some(host) = self.entries.get_mut(id) else { return };
        host.departure = Some(Departure { since: now, stage: DepartureStage::Leaving });
        self.departing.insert(id.clone());
    }

    /// Continues a shutdown that an earlier manager process has observed, for a host that is silent.
    pub(crate) fn resume_departure(&mut self, id: &HostId, since: Mono) {
        let Some(host) = self.entries.get_mut(id).filter(|host| host.departure.is_none()) else { return };
        host.departure = Some(Departure { since, stage: DepartureStage::Silent });
        self.departing.insert(id.clone());
    }

    pub(crate) fn allow_agent_exit(&mut self, id: &HostId) {
        self.advance_departure(id, DepartureStage::Leaving, DepartureStage::ExitAllowed);
    }

    /// Records the agent's final shutdown confirmation. Returns when the shutdown began, or `None` if the
    /// agent had not been allowed to exit.
    pub(crate) fn complete_departure(&mut self, id: &HostId) -> Option<Mono> {
        self.advance_departure(id, DepartureStage::ExitAllowed, DepartureStage::Left)
    }

    pub(crate) fn departed_kernel_fell_silent(&mut self, id: &HostId) {
        self.advance_departure(id, DepartureStage::Left, DepartureStage::Silent);
    }

    /// Handles a response from a host's kernel. Returns true if the host had shut down and gone silent. The
    /// host is then booting, and gets `BOOT_TIMEOUT` until its agent must respond.
    pub(crate) fn departed_kernel_answered(&mut self, id: &HostId, now: Mono) -> bool {
        let Some(host) = self.entries.get_mut(id) else { return false };
        let boots = host.departure.is_some_and(|departure| departure.stage == DepartureStage::Silent);
        if boots {
            host.boot_deadline = Some(now + BOOT_TIMEOUT);
        }
        boots
    }

    /// Clears the shutdown state of a host that has returned. Returns false if it had not been shutting down.
    pub(crate) fn end_departure(&mut self, id: &HostId) -> bool {
        let had_departed = self.entries.get_mut(id).and_then(|host| host.departure.take()).is_some();
        if had_departed {
            self.departing.remove(id);
        }
        had_departed
    }

    pub(crate) fn forget_departures_of_removed_hosts(&mut self) {
        self.departing.retain(|id| self.entries.contains_key(id));
    }

    fn advance_departure(&mut self, id: &HostId, from: DepartureStage, to: DepartureStage) -> Option<Mono> {
        let departure =
            self.entries.get_mut(id)?.departure.as_mut().filter(|departure| departure.stage == from)?;
        departure.stage = to;
        Some(departure.since)
    }
}
