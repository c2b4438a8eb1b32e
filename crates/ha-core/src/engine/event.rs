//! The inputs (events) and outputs (effects) of the engine.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_api::ids::{CallId, HostId, LinkId, ManagerId, ManagerRun, ReplyToken};
use coordinatool_ha_model::command::{Denied, Request};
use coordinatool_ha_model::config::{Config, FenceDevice};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::hsm::{HsmAddress, HsmAnswer, HsmError, HsmRequest};
use coordinatool_ha_model::jobs::task::Query;
use coordinatool_ha_model::protocol::{FromAgent, ToAgent};
use coordinatool_ha_model::state::{Record, State};

/// The initial inputs of a manager process.
#[derive(Debug, Clone)]
pub struct Start {
    pub config: Config,
    /// True to manage resources, false to only observe them. The configuration can override this.
    pub manage: bool,
    /// The state loaded from the store.
    pub state: State,
    /// Whether the stored state was missing or damaged.
    pub lost: LostState,
    /// A random manager id, used if the state has none.
    pub new_manager: ManagerId,
    /// A random id for this manager process.
    pub run: ManagerRun,
}

/// The condition of the stored state at startup.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LostState {
    /// The state is complete.
    #[default]
    No,
    /// There was no state: this is the first start, or the file was lost.
    Absent,
    /// Part of the state was damaged, as the text describes. The readable part is used.
    Damaged(String),
}

/// An input to the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A connection to an agent is established, including the TLS handshake.
    Connected {
        /// The id from [`Effect::Connect`].
        link: LinkId,
    },
    /// A connection attempt has failed.
    ConnectFailed {
        /// The id from [`Effect::Connect`].
        link: LinkId,
        error: ConnectError,
    },
    /// An established connection was lost.
    Disconnected { link: LinkId, error: ConnectError },
    /// A message from an agent has arrived.
    Received { link: LinkId, message: FromAgent },
    /// A call of a fence agent has completed.
    Fenced {
        /// The id from [`Effect::CallDevice`].
        call: CallId,
        answer: DeviceAnswer,
    },
    /// An operator has submitted a command.
    Request(Request),
    /// A client has submitted a query for an agent. The engine responds with [`Effect::Answer`].
    Query {
        /// Identifies the client that receives the answer.
        token: ReplyToken,
        /// The host whose agent runs the query.
        host: HostId,
        query: Box<Query>,
    },
    /// An [`Effect::CallHsm`] has completed.
    HsmAnswered { file_system: String, request: HsmRequest, answer: Result<HsmAnswer, HsmError> },
    /// Time has passed, so timers may be due.
    Tick,
}

/// The reason why a connection failed or was lost.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ConnectError {
    /// The host refused the connection, or the agent closed it. In both cases the host's kernel is running.
    Refused(String),
    /// The host did not respond in time.
    TimedOut,
    /// The network reported an error such as "no route" or "host unreachable".
    Unreachable(String),
    /// The peer responded but is not a trusted agent: TLS failed, or a message was malformed.
    Untrusted(String),
    /// A problem on the manager's own machine, such as a failed name lookup or no free sockets.
    Local(String),
}

/// An action for the caller. The caller executes effects in order, and only after the records of the same and
/// all earlier [`Effects`] are durable. Only read-only operations and connection handling may run earlier
/// ([`super::CommitGate`]).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Connect to an agent. The caller reports [`Event::Connected`] or [`Event::ConnectFailed`] within
    /// `timeout`.
    Connect {
        /// The id of the new connection.
        link: LinkId,
        /// The host name that the agent's certificate must contain.
        host: HostId,
        /// The DNS name or IP address to connect to.
        address: String,
        port: u16,
        /// The time limit for establishing the connection.
        timeout: Duration,
    },
    /// Send a message to an agent.
    Send { link: LinkId, message: ToAgent },
    /// Close a connection. No [`Event::Disconnected`] follows.
    Close { link: LinkId },
    /// Run a fence agent. The caller reports [`Event::Fenced`] within `timeout`.
    CallDevice {
        /// The id of the new call.
        call: CallId,
        /// The host to act on, passed to the fence agent as `nodename`.
        host: HostId,
        device: Arc<FenceDevice>,
        action: DeviceAction,
        /// The fence agent is killed after this time.
        timeout: Duration,
    },
    /// Kill a fence agent that is still running. No [`Event::Fenced`] is expected for it any more.
    CancelCall {
        /// The id from [`Effect::CallDevice`].
        call: CallId,
    },
    /// Send a request to the active one of a file system's HSM daemons. The caller reports
    /// [`Event::HsmAnswered`] within a few seconds.
    CallHsm { file_system: String, daemons: Vec<HsmAddress>, request: HsmRequest },
    /// Reply to an operator's command.
    Reply {
        /// Identifies the client that receives the reply.
        token: ReplyToken,
        answer: Result<Accepted, Denied>,
    },
    /// Return an agent's answer to an [`Event::Query`].
    Answer {
        /// Identifies the client that receives the answer.
        token: ReplyToken,
        /// The answer as JSON, or the reason why the query failed.
        answer: Result<String, Denied>,
    },
}

/// The longest time that an operation or fence call may wait until its records are durable. After that it is
/// dropped, because the situation may have changed.
pub const LATE: Duration = Duration::from_secs(5);

impl Effect {
    /// Returns true if the effect starts or stops a resource, runs a job step, or changes a host's power or
    /// fencing state.
    pub fn changes_a_host(&self) -> bool {
        match self {
            Self::CallDevice { action, .. } => {
                matches!(action, DeviceAction::Off | DeviceAction::On | DeviceAction::Unfence)
            }
            Self::Send { message: ToAgent::Order(request), .. } => request.operation.action.changes(),
            _ => false,
        }
    }

    /// Returns the event that the engine must receive if this effect is dropped instead of executed. Only a
    /// fence call and an operation have such an event.
    pub(crate) fn event_if_dropped(&self) -> Option<Event> {
        self.too_late(Duration::MAX)
    }

    /// Returns the event that replaces this effect if it has `waited` too long for its records to become
    /// durable. A fence call then counts as timed out, and an operation causes a reconnect to its agent.
    /// Returns `None` if the effect should still be executed.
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

/// The records and effects produced by one or more calls of the engine.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Effects {
    /// Records that the caller must make durable before it executes `effects`.
    pub records: Vec<Record>,
    /// Effects that the caller then executes, in order.
    pub effects: Vec<Effect>,
}
