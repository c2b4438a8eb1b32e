//! What the coordinator wants done.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;
use coordinatool_hsm_protocol::message::{Reply, StatusCursor, WorkList};
use coordinatool_hsm_protocol::store_op::StoreOp;

use super::event::ConnId;
use super::lookup::{Sought, Wanted};
use super::operator::{AskId, OperatorReply};

/// What one call of [`super::Coordinator::handle`] asks for.
///
/// The shell gives `store` to the store as one commit and carries out `visible` once that commit is durable (at once if
/// `store` is empty), in order, and never before what an earlier call sent to the same connection.
#[derive(Debug, Default)]
pub struct Effects {
    /// Changes to what must survive a crash, in order.
    pub store: Vec<StoreOp>,
    /// What others can see.
    pub visible: Vec<Effect>,
}

impl Effects {
    /// Whether there is nothing to do.
    pub fn is_empty(&self) -> bool {
        self.store.is_empty() && self.visible.is_empty()
    }

    /// Forgets everything but keeps the memory.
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

    pub(super) fn ask(&mut self, call: LustreCall) {
        self.visible.push(Effect::AskLustre(call));
    }

    /// Writes a persistent record; `None` removes it.
    pub(super) fn record(&mut self, name: String, value: Option<String>) {
        self.store.push(StoreOp::Note { name, value });
    }
}

/// Something visible.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Answer a peer.
    Reply {
        /// Whom.
        conn: ConnId,
        /// What.
        reply: Reply,
    },
    /// Answer a peer's `recv`.
    Work {
        /// Whom.
        conn: ConnId,
        /// What to do.
        list: WorkList,
    },
    /// Answer `status`: the shell pulls the answer from [`super::Coordinator::status_chunk`] at the reader's pace.
    Status {
        /// Whom.
        conn: ConnId,
        /// The running answer.
        cursor: StatusCursor,
    },
    /// Close a connection; [`super::Event::Disconnected`] follows.
    Close {
        /// Which.
        conn: ConnId,
        /// For the log.
        reason: &'static str,
    },
    /// A new connection claims the id of a live one. The shell finds out within 3 s whether the first peer still
    /// answers, and closes it if not; the core answers the second one when it knows.
    Probe {
        /// The connection to probe.
        conn: ConnId,
    },
    /// Tell the MDT that a request has ended without a mover: `HSM_COPY_END` with this error and no retry.
    /// [`super::Event::LustreEnded`] follows.
    EndAtLustre {
        /// The request as the MDT knows it.
        item: Box<ActionItem>,
        /// Positive errno.
        errno: i32,
    },
    /// Ask the MDT something. [`super::Event::LustreAnswered`] follows.
    AskLustre(LustreCall),
    /// Find out whose files these are. [`super::Event::LookedUp`] follows within a bounded time, whatever happens.
    LookUp {
        /// Requests for the files.
        keys: Vec<RequestKey>,
        /// What is wanted beside user and group.
        wanted: Wanted,
    },
    /// Ask the locator where these lie. [`super::Event::Located`] follows within a bounded time, whatever happens.
    Locate(Vec<Sought>),
    /// Answer an operator's order.
    Operator {
        /// Whose.
        ask: AskId,
        /// What came of it.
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
    /// Nothing runs any more after `lock` 2: stop.
    Terminate,
}
