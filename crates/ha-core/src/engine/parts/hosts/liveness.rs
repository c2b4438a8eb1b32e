//! The liveness of a host: the named cases behind the [`HostState`] that operators see.

use std::fmt;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::HostState;

use super::{Hosts, OffEvidence, Rejection};

/// The result of assessing a host at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Liveness {
    /// The epoch is registered, and heartbeats are arriving.
    Connected,
    /// The host is connected, and its agent has announced a shutdown.
    ShuttingDown,
    /// The epoch is registered, but three heartbeats are missing.
    HeartbeatsLate,
    BeingFenced,
    ProvenOff(OffEvidence),
    /// The host completed an orderly shutdown.
    ShutDown,
    /// The agent responds but cannot be used.
    Rejected(Rejection),
    /// The host was powered on, and its agent has not responded yet.
    Booting,
    /// This manager process has not registered with the host yet, and does not count it as lost.
    NotReached {
        kernel_answers: bool,
    },
    /// The connection has been down for less than `detection_time`.
    Disconnected,
    /// The kernel has been responding without an agent for less than `agent_grace`.
    AgentDown,
    /// The host becomes lost now, because its agent has been down for this grace period.
    GraceExpired(Duration),
    /// The host becomes lost now, after being silent for this long.
    DetectionExpired(Duration),
    /// The host was lost earlier, and has neither connected nor been proven off since.
    StillLost,
}

impl Liveness {
    pub(crate) fn state(&self) -> HostState {
        match self {
            Self::Connected | Self::ShuttingDown => HostState::Connected,
            Self::HeartbeatsLate | Self::Disconnected => HostState::Suspect,
            Self::BeingFenced => HostState::Fencing,
            Self::ProvenOff(_) | Self::ShutDown => HostState::Off,
            Self::Rejected(_) => HostState::Refused,
            Self::Booting | Self::NotReached { .. } => HostState::Unseen,
            Self::AgentDown => HostState::AgentDown,
            Self::GraceExpired(_) | Self::DetectionExpired(_) | Self::StillLost => HostState::Lost,
        }
    }
}

impl fmt::Display for Liveness {
    /// Writes the `detail` of a host's status, which also appears in events and alerts.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected => f.write_str("receiving heartbeats"),
            Self::ShuttingDown => f.write_str("shutting down; its resources are being stopped first"),
            Self::HeartbeatsLate => f.write_str("heartbeats are late"),
            Self::BeingFenced => f.write_str("being powered off"),
            Self::ProvenOff(evidence) => write!(f, "{evidence}"),
            Self::ShutDown => f.write_str("shut down cleanly"),
            Self::Rejected(rejection) => write!(f, "{rejection}"),

            // The host is not connected, and not lost yet.
            Self::Booting => f.write_str("powered on; waiting for the agent to respond"),
            Self::NotReached { kernel_answers: false } => {
                f.write_str("this manager has not reached the host yet")
            }
            Self::NotReached { kernel_answers: true } | Self::AgentDown => {
                f.write_str("the host is up, but its agent is not accepting connections")
            }
            Self::Disconnected => f.write_str("not connected"),

            // The host is lost.
            Self::GraceExpired(grace) => {
                write!(f, "the host is up, but its agent has been down for {} s", grace.as_secs_f64())
            }
            // Do not change this text. After a downgrade, the older manager drops the details of events, and
            // the time is then parsed from this text.
            Self::DetectionExpired(silent) => write!(f, "no response for {:.1} s", silent.as_secs_f64()),
            Self::StillLost => f.write_str("not responding"),
        }
    }
}

impl Hosts {
    /// Stores the result of an assessment. Returns the previous state if the state has changed.
    pub(crate) fn set_liveness(&mut self, id: &HostId, liveness: &Liveness, now: Now) -> Option<HostState> {
        let host = self.entries.get_mut(id)?;
        match liveness {
            // Keep the detail that explains how the host was lost.
            Liveness::StillLost if host.state == HostState::Lost => return None,
            Liveness::GraceExpired(_) | Liveness::DetectionExpired(_) => host.lost_at = Some(now.mono),
            _ => {}
        }
        host.detail = liveness.to_string();
        host.has_other_manager = *liveness == Liveness::Rejected(Rejection::OtherManager);
        let state = liveness.state();
        if host.state == state {
            return None;
        }
        host.connected_since = match state {
            HostState::Connected => host.connected_since.or(Some(now.mono)),
            HostState::Suspect => host.connected_since,
            _ => None,
        };
        host.punctual_since = if state == HostState::Connected { Some(now.mono) } else { None };
        host.since = now.wall;
        Some(std::mem::replace(&mut host.state, state))
    }
}
