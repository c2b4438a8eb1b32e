//! The inputs (events), outputs (effects) and stored records of the agent.

use coordinatool_ha_api::ids::{AgentRun, BootId, Epoch, HostId, LinkId, ManagerId, ManagerRun, OperationId};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::status::Isolation;
use coordinatool_ha_model::protocol::{FromAgent, Operation, ToAgent};
use serde::{Deserialize, Serialize};

/// Facts about the agent and its host, collected at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    pub host: HostId,
    /// Identifies the current boot of the host.
    pub boot: BootId,
    /// Identifies this agent process. The caller chooses it at random.
    pub run: AgentRun,
    /// The version of the agent program.
    pub program: String,
    /// The machine's system UUID.
    pub system_uuid: Option<String>,
    /// How the agent tracks the processes of each operation.
    pub isolation: Isolation,
    /// The timeout of the hardware watchdog once it is armed, in milliseconds.
    pub watchdog_ms: Option<u64>,
}

/// An input to the agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The state that a previous agent process left behind.
    Recovered {
        /// The stored records, oldest first.
        records: Vec<IntentRecord>,
        /// Operations that still have processes (their cgroups are not empty).
        alive: Vec<OperationId>,
    },
    /// A manager has connected and is authenticated.
    Connected {
        /// The connection id, assigned by the caller.
        link: LinkId,
    },
    /// A message from a manager has arrived.
    Received { link: LinkId, message: ToAgent },
    /// A connection was closed.
    Disconnected { link: LinkId },
    /// The main process of an operation has exited.
    Exited {
        order: OperationId,
        outcome: Outcome,
        /// See [`coordinatool_ha_model::protocol::Finished::reason`].
        reason: String,
        /// The duration of the operation, in milliseconds.
        took_ms: u64,
        /// Whether the operation still has other processes.
        left_behind: bool,
        /// See [`coordinatool_ha_model::protocol::Finished::advised_interval_ms`].
        advised_interval_ms: Option<u64>,
        /// See [`coordinatool_ha_model::protocol::Finished::unique`].
        unique: Vec<String>,
    },
    /// The last process of an operation has exited.
    Emptied { order: OperationId },
    /// Reports the progress of [`Effect::Store`] effects.
    Stored {
        /// How many [`Effect::Store`] effects have completed since this agent process started.
        count: u64,
        /// Set if the last of the `count` records could not be stored. That record then counts as never
        /// written.
        error: Option<String>,
    },
    /// The host is shutting down.
    Leave,
    /// Time has passed, so timers may be due.
    Tick,
}

/// An action for the caller. Effects must be executed in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Append this record, sync it, and report [`Event::Stored`]. Actions that depend on the record wait for
    /// that event.
    Store(IntentRecord),
    /// Send a message to a manager.
    Send { link: LinkId, message: FromAgent },
    /// Close a connection after the messages queued for it have been sent.
    Close { link: LinkId },
    /// Run an operation in a cgroup named after `order`, and kill it if it exceeds its timeout. Report the
    /// result with [`Event::Exited`].
    Run { order: OperationId, operation: Operation },
    /// Kill all processes of an operation with SIGKILL. Report [`Event::Emptied`] when none remain, or
    /// immediately if there are none.
    Kill { order: OperationId },
    /// Watch the processes of an operation without killing them. Report [`Event::Emptied`] when none remain.
    /// If the main process is known to have exited while others remain, report [`Event::Exited`] with
    /// [`Outcome::Lost`].
    Watch { order: OperationId },
    /// Feed the hardware watchdog until this monotonic time. Once feeding stops, the watchdog resets the
    /// host.
    FeedWatchdogUntil(coordinatool_base::time::Mono),
    /// Disarm and close the watchdog, because no lease is needed any longer.
    ReleaseWatchdog,
    /// Exit the agent process. The host is shutting down and no longer needs the agent.
    Exit,
}

/// Effects in execution order.
pub type Effects = Vec<Effect>;

/// A record in the agent's journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "record", rename_all = "snake_case")]
pub enum IntentRecord {
    /// A manager has registered its epoch.
    Sealed {
        epoch: Epoch,
        manager: ManagerId,
        /// The manager process that registered.
        run: ManagerRun,
        /// The name of the manager's cluster.
        cluster: String,
        /// See [`coordinatool_ha_model::protocol::ToAgent::SealWithBatch`].
        #[serde(default, skip_serializing_if = "Option::is_none")]
        batch: Option<u64>,
    },
    /// An operation is about to be executed.
    Intent(Intent),
    /// An operation is complete: its main process has exited, and any remaining processes belong to a started
    /// resource.
    Over {
        order: OperationId,
        /// The result, or `None` if the operation never began.
        outcome: Option<Outcome>,
    },
    /// The manager has received the result, so the agent no longer needs the operation's records.
    Forgotten { order: OperationId },
}

/// An operation that is about to begin or has begun.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    pub order: OperationId,
    /// The boot in which the operation was accepted. Operations from an earlier boot cannot still be running.
    pub boot: BootId,
    pub operation: Operation,
}
