//! All that is asked of, told to and owed to MDTs.

pub(super) mod bound_restores;
pub(super) mod dispatch_checks;
pub(super) mod dispatch_rules;
mod failed_request;
pub(super) mod keepalive;
pub(super) mod lost_requests;
pub mod lustre_call;
pub mod missing_copies;
pub(super) mod pending_ends;
pub mod reconcile;
pub(super) mod removed_copies;
mod restarts;
pub(super) mod retries;
mod unacknowledged_ends;
