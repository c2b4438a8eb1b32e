//! The output of the coordinator: actions that the shell (the daemon's I/O code) must carry out.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_hsm_protocol::message::{Reply, StatusCursor, WorkList};
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::event::ConnId;
use super::lookup::{LocateRequest, WantedAttributes};
use super::operator::{OperatorCommandId, OperatorReply};

/// The output of one call of [`super::Coordinator::handle`].
///
/// The shell writes `store` as one commit and carries out `visible` in order once that commit is durable
/// (immediately if `store` is empty). An effect never overtakes an earlier one for the same connection.
#[derive(Debug, Default)]
pub struct Effects {
    /// Changes to the persistent state, in order.
    pub store: Vec<StoreOp>,
    /// Externally visible effects, in order.
    pub visible: Vec<Effect>,
}

impl Effects {
    /// Returns whether there are no effects.
    pub fn is_empty(&self) -> bool {
        self.store.is_empty() && self.visible.is_empty()
    }

    /// Removes all effects and keeps the allocated memory.
    pub fn clear(&mut self) {
        self.store.clear();
        self.visible.clear();
    }

    pub(super) fn reply(&mut self, conn: ConnId, reply: Reply) {
        self.visible.push(Effect::Reply { conn, reply });
    }

    pub(super) fn refuse(&mut self, conn: ConnId, command: &'static str, status: i32, error: &'static str) {
        self.reply(conn, Reply::Error { command, status, error });
    }

    pub(super) fn call_mdt(&mut self, call: LustreCall) {
        self.visible.push(Effect::AskLustre(call));
    }

    /// Writes a store record, or deletes it if `value` is `None`.
    pub(super) fn record(&mut self, name: String, value: Option<String>) {
        self.store.push(StoreOp::Note { name, value });
    }
}

/// An externally visible action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send a reply to a peer.
    Reply {
        /// The peer's connection.
        conn: ConnId,
        /// The reply to send.
        reply: Reply,
    },
    /// Send work in reply to a mover's `recv`.
    Work {
        /// The mover's connection.
        conn: ConnId,
        /// The requests or cancels to send.
        list: WorkList,
    },
    /// Reply to `status`. The shell fetches the reply from [`super::Coordinator::status_chunk`] as fast as
    /// the peer reads it.
    Status {
        /// The peer's connection.
        conn: ConnId,
        /// Identifies the reply in progress.
        cursor: StatusCursor,
    },
    /// Close a connection; [`super::Event::Disconnected`] follows.
    Close {
        /// The connection to close.
        conn: ConnId,
        /// The reason, for the log.
        reason: &'static str,
    },
    /// Probe a connection because a new connection claims the same mover id. The shell determines within 3 s
    /// whether the first peer is alive, and closes the connection if it is not. The coordinator replies to
    /// the second peer afterwards.
    Probe {
        /// The connection to probe.
        conn: ConnId,
    },
    /// Complete a request at the MDT without a mover: `HSM_COPY_END` with this error and no retry.
    /// [`super::Event::LustreEnded`] follows.
    EndAtLustre {
        /// The request as the MDT knows it.
        item: Box<ActionItem>,
        /// A positive errno, or 0 for a REMOVE whose copy a mover has already removed.
        errno: i32,
    },
    /// Send a query or a resubmission to the MDT. [`super::Event::LustreAnswered`] follows.
    AskLustre(LustreCall),
    /// Look up the owners and sizes of files. [`super::Event::LookedUp`] always follows within a bounded
    /// time.
    LookUp {
        /// The requests whose files are to be looked up.
        keys: Vec<RequestKey>,
        /// The attributes that are needed in addition to user and group.
        wanted: WantedAttributes,
    },
    /// Query the locator for the locations of these requests. [`super::Event::Located`] always follows within
    /// a bounded time.
    Locate(Vec<LocateRequest>),
    /// Reply to an operator's command.
    Operator {
        /// The id of the command.
        ask: OperatorCommandId,
        /// The result of the command.
        reply: OperatorReply,
    },
    /// Append a line to a reporting file.
    Report {
        /// Value of the reporting hint: the name of the file, 1 to 64 characters of `[A-Za-z0-9_-]`.
        name: String,
        /// The line, without newline.
        line: String,
    },
    /// Remove a reporting file.
    RemoveReport {
        /// Name of the file.
        name: String,
    },
    /// Stop the daemon: `lock` 2 (lock and quit) is in effect and no request is running.
    Terminate,
}
