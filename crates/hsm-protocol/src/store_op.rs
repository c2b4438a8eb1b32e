//! Changes that the coordinator makes to its persistent store.

use super::action::{ActionItem, RequestKey};

/// Name of the record that is in a store while what it held is suspect: a daemon that stops before movers could claim what
/// they have leaves it, and the next one must not take that stop for a clean one.
pub const SETTLING: &str = "settling";

/// One change of the durable state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoreOp {
    /// A request was admitted. Its data is the original, not what `archive_on_hosts_ch` made of it.
    Put(ActionItem),
    /// A mover was given the request.
    Assign {
        /// Which request.
        key: RequestKey,
        /// The mover's id.
        mover: String,
    },
    /// The request is nobody's again.
    Unassign {
        /// Which request.
        key: RequestKey,
    },
    /// The request has ended.
    Remove {
        /// Which request.
        key: RequestKey,
    },
    /// A small fact that is no request and must survive a restart: a mover that is drained, a failed request.
    Note {
        /// What it is about: `kind/name`, as `drain/mover0`.
        name: String,
        /// What is to be known; `None` forgets it.
        value: Option<String>,
    },
}
