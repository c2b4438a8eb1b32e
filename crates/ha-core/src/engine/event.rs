//! What happens to the engine, and what it wants done.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::command::{Accepted, Denied, Request};
use coordinatool_ha_model::config::{Config, FenceDevice};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::ids::{CallId, HostId, LinkId, ManagerId, ManagerRun, ReplyToken};
use coordinatool_ha_model::jobs::task::Query;
use coordinatool_ha_model::protocol::{FromAgent, ToAgent};
use coordinatool_ha_model::state::{Record, State};

/// What a run of the manager starts with.
#[derive(Debug, Clone)]
pub struct Start {
    /// The configuration.
    pub config: Config,
    /// Act (true) or only observe (false).
    pub manage: bool,
    /// What was stored.
    pub state: State,
    /// Whether something of the state is missing.
    pub lost: LostState,
    /// A new identity, drawn at random, in case the state has none.
    pub new_manager: ManagerId,
    /// This process, drawn at random.
    pub run: ManagerRun,
}

/// How the stored state was found.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LostState {
    /// Complete.
    #[default]
    No,
    /// There was none: a first start, or the file is gone.
    Absent,
    /// A part was damaged: where and how. What could be read is used.
    Damaged(String),
}

/// Something happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A connection to an agent stands (TCP and TLS).
    Connected {
        /// As numbered in [`Effect::Connect`].
        link: LinkId,
    },
    /// It could not be made.
    ConnectFailed {
        /// As numbered in [`Effect::Connect`].
        link: LinkId,
        /// How.
        error: ConnectError,
    },
    /// A connection that stood is gone.
    Disconnected {
        /// Which.
        link: LinkId,
        /// How.
        error: ConnectError,
    },
    /// An agent said something.
    Received {
        /// On which connection.
        link: LinkId,
        /// What.
        message: FromAgent,
    },
    /// A fence agent came to its end.
    Fenced {
        /// As numbered in [`Effect::CallDevice`].
        call: CallId,
        /// With which answer.
        answer: DeviceAnswer,
    },
    /// An operator wants something.
    Request(Request),
    /// Somebody has a question for an agent. Answered by [`Effect::Answer`].
    Query {
        /// Where the answer goes.
        token: ReplyToken,
        /// For the agent of this host.
        host: HostId,
        /// What.
        query: Box<Query>,
    },
    /// Time has passed.
    Tick,
}

/// Why there is no connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectError {
    /// The host's kernel answered that nobody listens, or the agent hung up: the kernel is alive.
    Refused(String),
    /// No answer in time.
    TimedOut,
    /// No way there (no route, host unreachable).
    Unreachable(String),
    /// Somebody answered, but not an agent that can be trusted: TLS, a broken message.
    Untrusted(String),
    /// The name is not known, no socket is left, and so on: our own trouble.
    Local(String),
}

/// What shall be done with the world. The shell carries effects out only after the records of the same and all earlier
/// [`Effects`] are durable, in order; only looks and what keeps connections up may overtake ([`super::CommitGate`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Connect to an agent. Answered by [`Event::Connected`] or [`Event::ConnectFailed`] within `timeout`.
    Connect {
        /// How it will be called.
        link: LinkId,
        /// Whom to expect (the name in its certificate).
        host: HostId,
        /// Name or address.
        address: String,
        /// Port.
        port: u16,
        /// How long it may take.
        timeout: Duration,
    },
    /// Send a message.
    Send {
        /// Where to.
        link: LinkId,
        /// What.
        message: ToAgent,
    },
    /// Close a connection. No [`Event::Disconnected`] follows.
    Close {
        /// Which.
        link: LinkId,
    },
    /// Call a fence agent. Answered by [`Event::Fenced`] within the timeout, at the latest.
    CallDevice {
        /// How it will be called.
        call: CallId,
        /// For which host (`nodename`).
        host: HostId,
        /// Which device.
        device: Arc<FenceDevice>,
        /// What.
        action: DeviceAction,
        /// How long it may take. It is killed then.
        timeout: Duration,
    },
    /// Kill a fence agent that is still running. No [`Event::Fenced`] is expected for it any more.
    CancelCall {
        /// The call of [`Effect::CallDevice`].
        call: CallId,
    },
    /// Answer an operator.
    Reply {
        /// To whom.
        token: ReplyToken,
        /// What.
        answer: Result<Accepted, Denied>,
    },
    /// Pass on what an agent has answered to [`Event::Query`].
    Answer {
        /// To whom.
        token: ReplyToken,
        /// JSON, or why there is none.
        answer: Result<String, Denied>,
    },
}

/// How long the disk may take until nothing is done any more of what was decided before: things may have changed since.
pub const LATE: Duration = Duration::from_secs(5);

impl Effect {
    /// Whether it starts, stops or switches something.
    pub fn changes_a_host(&self) -> bool {
        match self {
            Self::CallDevice { action, .. } => {
                matches!(action, DeviceAction::Off | DeviceAction::On | DeviceAction::Unfence)
            }
            Self::Send { message: ToAgent::Order(order), .. } => order.operation.action.changes(),
            _ => false,
        }
    }

    /// What happens in place of an effect whose records became durable only so long after it was decided: a fence device is
    /// not called, and an agent that was to get an order is called anew. `None` if it is carried out all the same.
    pub fn too_late(&self, waited: Duration) -> Option<Event> {
        match self {
            Self::CallDevice { call, timeout, .. } if waited > LATE.min(*timeout / 2) => {
                Some(Event::Fenced { call: *call, answer: DeviceAnswer::TimedOut })
            }
            Self::Send { link, message: ToAgent::Order(_) } if waited > LATE => {
                Some(Event::Disconnected { link: *link, error: ConnectError::TimedOut })
            }
            _ => None,
        }
    }
}

/// Records and effects of one or more calls.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Effects {
    /// To be made durable first.
    pub records: Vec<Record>,
    /// To be carried out then, in order.
    pub effects: Vec<Effect>,
}
