//! What happens to the coordinator.

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreAnswer;
use coordinatool_hsm_protocol::message::Message;
use coordinatool_hsm_protocol::reconcile::Reconcile;

use super::config::HsmConfig;
use super::lookup::{Attributes, Located};
use super::operator::{AskId, Order};

/// One TCP connection. The shell never uses a number twice.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId(pub u64);

/// Something that happened outside.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A peer connected; `peer` is `host:port`, shown in status until it says who it is.
    Connected {
        /// The new connection.
        conn: ConnId,
        /// `host:port`.
        peer: String,
    },
    /// The name of a peer was found out after it connected.
    PeerNamed {
        /// The connection.
        conn: ConnId,
        /// `host:port`.
        peer: String,
    },
    /// A connection is gone, whoever closed it.
    Disconnected {
        /// The connection.
        conn: ConnId,
    },
    /// A message from a peer.
    Message {
        /// Where it came from.
        conn: ConnId,
        /// What it says.
        message: Message,
    },
    /// The MDT handed over requests, cancels among them.
    Lustre {
        /// In the order of the list; flags and archive id of the list are in each item.
        items: Vec<ActionItem>,
    },
    /// The answer to [`super::Effect::EndAtLustre`].
    LustreEnded {
        /// Which request.
        key: RequestKey,
        /// 0 or a positive errno.
        errno: i32,
    },
    /// What a store held from before, in the order in which it was first admitted; may come in several parts, all of
    /// them before any other event, or before [`Event::RecoveryEnded`] where [`super::Coordinator::read_store_first`] was called.
    Recovered {
        /// The requests, and the mover each was assigned to.
        requests: Vec<(ActionItem, Option<String>)>,
        /// Whether unassigned requests may be held by a mover all the same (the last run did not stop cleanly and its
        /// store does not order assignments), so that they are held back for the settling time.
        suspect: bool,
    },
    /// Records that a store held, by name; after all [`Event::Recovered`], before anything else.
    RecoveredNotes(Vec<(String, String)>),
    /// The store was read, after [`super::Coordinator::read_store_first`].
    RecoveryEnded,
    /// The answer to [`super::Effect::AskLustre`].
    LustreAnswered(LustreAnswer),
    /// An operator wants something done; [`super::Effect::Operator`] follows.
    Operator {
        /// Chosen by the shell, once for each.
        ask: AskId,
        /// Who: a user or a role, for history and logs.
        who: String,
        /// What.
        order: Order,
    },
    /// The answer to [`super::Effect::LookUp`]: `None` where nothing could be found out. Every key is answered, though not
    /// all at once.
    LookedUp(Vec<(RequestKey, Option<Attributes>)>),
    /// The answer to [`super::Effect::Locate`]. Every request is answered, though not all at once.
    Located(Vec<(RequestKey, Located)>),
    /// How full the file system is, in percent.
    SpaceUsed(u8),
    /// A step of a comparison with what the MDTs list; [`super::Effect::Operator`] follows the last.
    Reconcile {
        /// Chosen by the shell, once for each listing.
        ask: AskId,
        /// Which step.
        step: Reconcile,
    },
    /// The smallest `active_request_timeout` of the MDTs, as read from Lustre: it goes before the configuration's.
    RequestTimeout(std::time::Duration),
    /// The store cannot take more, or can again.
    StoreFull(bool),
    /// The configuration was loaded again.
    Reconfigured(Box<HsmConfig>),
    /// A deadline of [`super::Coordinator::next_deadline`] has come. Harmless at any other time.
    Tick,
}
