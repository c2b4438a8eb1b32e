//! The liveness of a host: the named cases behind the [`HostState`] that operators see.

use std::fmt;
use std::time::Duration;

use coordinatool_base::time::Now;
use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::HostState;

use super::{Hosts, OffEvidence, Rejection};

/// The result of assessing a host at one moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Liveness {
    /// Sealed, and its heartbeats arrive.
    Connected,
    /// Connected, and its agent has announced a shutdown.
    ShuttingDown,
    /// Sealed, but three heartbeats are missing.
    HeartbeatsLate,
    BeingFenced,
    ProvenOff(OffEvidence),
    /// It completed an orderly shutdown.
    ShutDown,
    /// Its agent answers, but cannot be used.
    Rejected(Rejection),
    /// It was switched on, and its agent has not answered yet.
    Booting,
    /// This run of the manager has not sealed it yet, and does not count it as lost.
    NotReached {
        kernel_answers: bool,
    },
    /// The connection is gone, for less than the detection time.
    Disconnected,
    /// Its kernel answers without an agent, for less than the agent's grace time.
    AgentDown,
    /// It becomes lost now, after this grace time without an agent.
    GraceExpired(Duration),
    /// It becomes lost now, after being silent for this long.
    DetectionExpired(Duration),
    /// It was lost earlier, and has neither connected nor been proven off since.
    StillLost,
}

impl Liveness {
    pub fn state(&self) -> HostState {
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
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connected => f.write_str("heartbeats arrive"),
            Self::ShuttingDown => f.write_str("it is being shut down: what runs there is stopped first"),
            Self::HeartbeatsLate => f.write_str("heartbeats are missing"),
            Self::BeingFenced => f.write_str("being powered off"),
            Self::ProvenOff(evidence) => write!(f, "{evidence}"),
            Self::ShutDown => f.write_str("it was shut down"),
            Self::Rejected(rejection) => write!(f, "{rejection}"),
            Self::Booting => f.write_str("it was switched on, its agent has not been heard yet"),
            Self::NotReached { kernel_answers: false } => f.write_str("this manager has not reached it yet"),
            Self::NotReached { kernel_answers: true } | Self::AgentDown => {
                f.write_str("its kernel answers, but no agent listens")
            }
            Self::Disconnected => f.write_str("not connected"),
            Self::GraceExpired(grace) => {
                write!(f, "no agent for {} s, although its kernel answers", grace.as_secs_f64())
            }
            Self::DetectionExpired(silent) => write!(f, "silent for {:.1} s", silent.as_secs_f64()),
            Self::StillLost => f.write_str("it does not answer"),
        }
    }
}

impl Hosts {
    /// Stores the result of an assessment. Returns the previous state if the state has changed.
    pub fn set_liveness(&mut self, id: &HostId, liveness: &Liveness, now: Now) -> Option<HostState> {
        let host = self.entries.get_mut(id)?;
        match liveness {
            // Keep the detail that explains how it was lost.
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
        host.well_since = match state {
            HostState::Connected => host.well_since.or(Some(now.mono)),
            HostState::Suspect => host.well_since,
            _ => None,
        };
        host.since = now.wall;
        Some(std::mem::replace(&mut host.state, state))
    }
}
