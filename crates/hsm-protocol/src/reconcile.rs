//! Input and result of reconciliation, which compares the MDTs' request listings with the coordinator's
//! requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::action::ActionItem;

/// One step of a reconciliation. The coordinator emits `coordinatool_hsm_core::Effect::Operator` after the
/// last step or a rejected step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reconcile {
    /// Starts reading a listing. Requests admitted after this step are not expected to appear in it.
    Begin(Listing),
    /// The next records of the listing.
    Part(Vec<Listed>),
    /// The number of records that were skipped because they came from MDTs of other file systems.
    Elsewhere(u64),
    /// The listing is complete.
    End,
    /// The listing is incomplete and is discarded. The reason appears in the log and the response.
    Abort(String),
}

/// Properties of a listing that are known before it is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Origin of the listing, shown in the report.
    pub source: String,
    /// Whether the listing covers all MDTs. If not, a request counts as missing only if its FID sequence
    /// appears in the listing.
    pub all_mdts: bool,
    pub adopt: Adopt,
}

/// Selects the listed requests that the coordinator may adopt if it does not have them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adopt {
    /// Adopt no requests.
    Nothing,
    /// Adopt all requests, because no other HSM agent is registered.
    All,
    /// Adopt requests of the HSM agent with this UUID, and requests listed without an agent (as in
    /// `hsm/actions`).
    Agent(Box<str>),
}

/// One record of an MDT's listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The request, with only the part of its user data that Lustre printed.
    pub item: ActionItem,
    /// Whether the user data may be longer than the printed part.
    pub truncated: bool,
    pub status: ListedStatus,
    /// UUID of the HSM agent that runs the request; empty if the listing omits it.
    pub agent: Box<str>,
}

/// The state of a request according to the MDT's listing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListedStatus {
    /// The MDT has not sent the request to an HSM agent yet.
    Waiting,
    /// The MDT has sent the request to an HSM agent.
    Started,
    /// The request was cancelled after the MDT sent it to an HSM agent.
    Cancelling,
    /// The request was cancelled by a user, a purge or a timeout.
    Cancelled,
    /// The request succeeded or failed.
    Ended,
}

/// The result of a reconciliation, as the API and the command line show it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Reconciled {
    /// Origin of the listing.
    pub source: String,
    /// Number of records in the listing, including cancel requests.
    pub listed: u64,
    /// Listed requests that the coordinator has.
    pub known: u64,
    /// Listed requests that the MDT has not sent to an HSM agent yet, so the coordinator is not expected to
    /// have them.
    pub waiting: u64,
    /// Listed requests that belong to another HSM agent.
    pub elsewhere: u64,
    /// Records that were skipped because they belong to another file system.
    pub other_file_systems: u64,
    /// Listed requests that the coordinator has with a different action or archive id. The coordinator keeps
    /// its version.
    pub different: u64,
    /// Requests listed as started that the coordinator did not have and has adopted.
    pub adopted: u64,
    /// Requests listed as started that neither the coordinator nor the MDT has. They completed in the
    /// meantime or predate an MDT restart.
    pub stale: u64,
    /// The coordinator's requests that are unlisted or listed as completed, but that the MDT confirms are
    /// still active.
    pub alive: u64,
    /// The coordinator's requests that are missing from the listing and that the MDT does not know. The
    /// coordinator waits for the MDT to resend them, or resubmits them.
    pub forgotten: u64,
    /// Requests that the coordinator dropped, because they are listed as cancelled, or listed as completed
    /// and unknown to the MDT.
    pub dropped: u64,
    /// Requests for which the query to the MDT failed.
    pub undecided: u64,
    /// Differences deferred to the next reconciliation because there were too many.
    pub left: u64,
    /// Descriptions of the first few differences.
    pub examples: Vec<String>,
}
