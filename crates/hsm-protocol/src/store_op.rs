//! Changes that the coordinator makes to its persistent store.

use super::action::{ActionItem, RequestKey};

/// Name of the record that marks a store's content as possibly incomplete. If the daemon stops before the
/// movers have reported their running requests, the record stays in the store. The next daemon then does not
/// treat that stop as a clean shutdown.
pub const SETTLING: &str = "settling";

/// One change to the durable state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOp {
    /// A request was admitted. It has its original user data, before any rewriting by `archive_on_hosts_ch`.
    Put(ActionItem),
    /// A request was assigned to a mover.
    Assign {
        key: RequestKey,
        /// The mover's id.
        mover: String,
    },
    /// A request is no longer assigned to a mover.
    Unassign { key: RequestKey },
    /// A request has completed.
    Remove { key: RequestKey },
    /// A small key-value record that must survive a restart, such as a drained mover or a failed request.
    Note {
        /// The key, in the form `kind/name`, for example `drain/mover0`.
        name: String,
        /// The value; `None` deletes the record.
        value: Option<String>,
    },
}
