//! The input of the coordinator.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::reconcile::Reconcile;

use super::config::HsmConfig;
use super::lookup::{Attributes, Located};
use super::operator::{OperatorCommand, OperatorCommandId};

/// Identifies a TCP connection. The shell never reuses an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// An external event that the coordinator handles.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A peer connected. The status shows it as `peer` until it identifies itself.
    Connected {
        /// The new connection.
        conn: ConnId,
        /// `host:port`.
        peer: String,
    },
    /// The host name of a peer was resolved after it connected.
    PeerNamed {
        /// The connection.
        conn: ConnId,
        /// `host:port`.
        peer: String,
    },
    /// A connection was closed by either side.
    Disconnected {
        /// The connection.
        conn: ConnId,
    },
    /// A message from a peer.
    Message {
        /// The sender's connection.
        conn: ConnId,
        /// The parsed message.
        message: Message,
    },
    /// The MDT delivered requests, which may include cancels.
    Lustre {
        /// The items in list order. Each carries the flags and the archive id of its list.
        items: Vec<ActionItem>,
    },
    /// The result of [`super::Effect::EndAtLustre`].
    LustreEnded {
        /// The completed request.
        key: RequestKey,
        /// 0 or a positive errno.
        errno: i32,
    },
    /// Requests read from the store, in their original order of admission. They may arrive in several events.
    /// All of these precede every other event, or precede [`Event::RecoveryEnded`] if
    /// [`super::Coordinator::read_store_first`] was called.
    Recovered {
        /// The requests, and the mover each was assigned to.
        requests: Vec<(ActionItem, Option<String>)>,
        /// Whether a mover may be running requests that the store lists as unassigned. This is possible after
        /// an unclean stop, if the store can lose an assignment that a mover has already received. Such
        /// requests are held back for the claim period (`settle_ms`).
        suspect: bool,
    },
    /// Store records as (name, value) pairs. This follows all [`Event::Recovered`] and precedes every other
    /// event.
    RecoveredNotes(Vec<(String, String)>),
    /// The store has been read completely. Sent only after [`super::Coordinator::read_store_first`].
    RecoveryEnded,
    /// The result of [`super::Effect::AskLustre`].
    LustreAnswered(LustreAnswer),
    /// An operator issued a command; [`super::Effect::Operator`] follows.
    Operator {
        /// A unique id that the shell assigns to the command.
        ask: OperatorCommandId,
        /// The user or role that issued the command, for the history and logs.
        who: String,
        /// The command.
        order: OperatorCommand,
    },
    /// Results of [`super::Effect::LookUp`], with `None` for a failed lookup. Every key gets a result,
    /// possibly in a later event.
    LookedUp(Vec<(RequestKey, Option<Attributes>)>),
    /// Results of [`super::Effect::Locate`]. Every request gets a result, possibly in a later event.
    Located(Vec<(RequestKey, Located)>),
    /// The used space of the file system, in percent.
    SpaceUsed(u8),
    /// One step of a reconciliation with the MDTs' request listing; [`super::Effect::Operator`] follows the
    /// last step.
    Reconcile {
        /// A unique id that the shell assigns to the listing.
        ask: OperatorCommandId,
        /// The step to process.
        step: Reconcile,
    },
    /// The smallest `active_request_timeout` of the MDTs, as read from Lustre. It overrides the configured
    /// value.
    RequestTimeout(std::time::Duration),
    /// The store became full (`true`) or has free space again (`false`).
    StoreFull(bool),
    /// The election allows (`true`) or forbids dispatching remove requests. See [`crate::failover`].
    AllowRemoves(bool),
    /// The configuration was reloaded.
    Reconfigured(Box<HsmConfig>),
    /// The time returned by [`super::Coordinator::next_deadline`] has arrived. A tick is harmless at any
    /// other time.
    Tick,
}
