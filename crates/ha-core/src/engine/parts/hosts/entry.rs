//! The record of one host.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_ha_model::config::Host;
use coordinatool_ha_model::ids::{AgentRun, BootId, CommandId, LinkId};
use coordinatool_ha_model::protocol::{Isolation, Welcome};
use coordinatool_ha_model::status::HostState;

use super::Departure;
use crate::engine::parts::fencing::PowerOutcome;
use crate::engine::parts::resources::SubjectId;

/// A host, of the configuration or still a candidate of an earlier one.
#[derive(Debug, Default)]
pub struct HostEntry {
    /// `None`: no longer in the configuration.
    pub config: Option<Arc<Host>>,
    pub address: String,
    pub port: u16,
    pub link: Option<(LinkId, Stage)>,
    pub redials: u32,
    /// What its agent said of itself.
    pub agent: Option<AgentFacts>,
    /// The last heartbeat's number.
    pub heartbeat: u64,
    /// When anything was last heard from its agent in this run.
    pub last_sign: Option<Mono>,
    /// When a heartbeat was last acknowledged, which prolongs its lease.
    pub last_acknowledged: Option<Mono>,
    /// How long its agent lets it live without an acknowledgement, for all that it was told in this boot.
    pub lease: Option<Duration>,
    /// It was sealed in this run.
    pub seen: bool,
    /// Since when its kernel answers, but not its agent.
    pub refused_since: Option<Mono>,
    /// It is being shut down, or was.
    pub departure: Option<Departure>,
    /// Nothing answers at its address, not even its kernel.
    pub unanswered: bool,
    /// Since when it has been connected without a longer break.
    pub well_since: Option<Mono>,
    /// Why its agent cannot be used although it answers.
    pub rejection: Option<Rejection>,
    /// Since when it has been lost.
    pub lost_at: Option<Mono>,
    /// It is proven to be off.
    pub off: Option<OffProof>,
    /// It counted as off, for this, until something answered there; its agent has not been heard since.
    pub counted_as_off: Option<OffEvidence>,
    /// Its devices said "off" while it was still connected: it must fall silent before that is believed.
    pub silence: Option<Silence>,
    /// What its devices said last.
    pub power: Option<(PowerOutcome, Wall)>,
    /// When they said it.
    pub power_read: Option<Mono>,
    /// They did not answer: not to be asked again before this.
    pub ask_power_at: Option<Mono>,
    /// It was switched on, by whomever: until then its agent need not be heard.
    pub booting: Option<Mono>,
    /// An earlier run of the manager was about to fence it, and did not come to the end of it.
    pub resumed: bool,
    /// The boot in which its fence devices let it in.
    pub unfenced: Option<BootId>,
    /// They did not: why, and when that is tried again.
    pub unfencing_failed: Option<(String, Mono)>,
    /// When it was dialled last.
    pub dialled: Mono,
    /// Why its fence devices are not believed.
    pub distrust: Option<String>,
    /// Why it must be fenced although it is connected.
    pub must_fence: Option<MustFence>,
    pub state: HostState,
    pub detail: String,
    /// `detail` reports [`Rejection::OtherManager`].
    pub has_other_manager: bool,
    pub since: Wall,
}

impl HostEntry {
    pub(super) fn new(config: Option<Arc<Host>>, address: String, port: u16, now: Now) -> Self {
        Self {
            config,
            address,
            port,
            dialled: now.mono,
            detail: "not reached yet".to_owned(),
            since: now.wall,
            ..Self::default()
        }
    }

    /// Sealed by us, on a live connection.
    pub fn is_up(&self) -> bool {
        matches!(self.link, Some((_, Stage::Up)))
    }

    /// It was shut down in order, and not heard since.
    pub fn has_left(&self) -> bool {
        !self.is_up() && self.departure.is_some_and(|departure| departure.has_left())
    }

    pub fn link(&self) -> Option<LinkId> {
        self.link.map(|(link, _)| link)
    }

    /// Whether its agent last reported this boot.
    pub fn is_in_boot(&self, boot: &BootId) -> bool {
        self.agent.as_ref().is_some_and(|agent| agent.boot == *boot)
    }

    /// Whether there is a device to fence it with.
    pub fn can_be_fenced(&self) -> bool {
        self.config.as_ref().is_some_and(|host| !host.fencing.is_empty())
    }
}

/// How far a connection is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Dialling,
    Greeting,
    Sealing,
    Up,
}

/// What an agent said of itself.
#[derive(Debug, Clone)]
pub struct AgentFacts {
    pub boot: BootId,
    pub run: AgentRun,
    pub program: String,
    /// Of the protocol.
    pub version: u32,
    pub isolation: Isolation,
    pub system_uuid: Option<String>,
    pub watchdog: Option<Duration>,
}

/// Why a host must be fenced although it is connected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MustFence {
    /// For this.
    pub subject: SubjectId,
    pub why: String,
}

/// Waiting for a host to fall silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Silence {
    pub told: Mono,
    /// What arrives until then may have been under way.
    pub tolerate_until: Mono,
    pub until: Mono,
    /// Ends with that.
    pub command: Option<CommandId>,
}

impl From<Welcome> for AgentFacts {
    fn from(welcome: Welcome) -> Self {
        Self {
            boot: welcome.boot,
            run: welcome.agent,
            program: welcome.program,
            version: welcome.version,
            isolation: welcome.isolation,
            system_uuid: welcome.system_uuid,
            watchdog: welcome.watchdog_ms.map(Duration::from_millis),
        }
    }
}

/// A proof that a host is off.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OffProof {
    /// When the evidence was obtained.
    pub read: Mono,
    pub evidence: OffEvidence,
}

impl OffProof {
    /// Whether the proof stays valid without being renewed.
    pub fn stands(&self) -> bool {
        match self.evidence {
            OffEvidence::FenceDevice => false,
            OffEvidence::Operator | OffEvidence::Watchdog => true,
        }
    }
}

/// The source of an off-proof.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OffEvidence {
    FenceDevice,
    /// `ha confirm-off`.
    Operator,
    /// The host's lease and watchdog timeout have expired.
    Watchdog,
}

impl fmt::Display for OffEvidence {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::FenceDevice => "its fence device says so",
            Self::Operator => "an operator confirmed it",
            Self::Watchdog => "its own watchdog has reset it",
        })
    }
}

/// Why an agent that answers cannot be used.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Rejection {
    /// The agent is registered with another manager. `ha takeover` resolves this.
    OtherManager,
    Unusable(String),
}

impl fmt::Display for Rejection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::OtherManager => "its agent obeys another manager: stop that one before this one takes over",
            Self::Unusable(why) => why,
        })
    }
}
