//! Listings of the MDTs, and what comes of comparing them with the requests that are here.

use serde::{Deserialize, Serialize};

use super::action::ActionItem;

/// A step of a reconciliation. `coordinatool_hsm_core::Effect::Operator` follows the last one, and one that is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reconcile {
    /// A listing is about to be read. What is admitted later is not missed in it.
    Begin(Listing),
    /// Its next records.
    Part(Vec<Listed>),
    /// So many records were left out, since other file systems' MDTs printed them.
    Elsewhere(u64),
    /// That was all of it.
    End,
    /// It was cut off: nothing comes of it. The reason is for the log and the answer.
    Abort(String),
}

/// What is known of a listing before it is read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listing {
    /// Where it comes from, for the report.
    pub source: String,
    /// Whether it shows all MDTs. If not, only requests of sequences that appear in it are missed.
    pub all_mdts: bool,
    /// What may be adopted.
    pub adopt: Adopt,
}

/// Which requests may be adopted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Adopt {
    /// None.
    Nothing,
    /// All, since there is no other agent.
    All,
    /// Those of the agent with this UUID, and those of which the listing does not say whose they are (`actions`).
    Agent(Box<str>),
}

/// A record of a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// The request, with as much of its data as was printed.
    pub item: ActionItem,
    /// Whether there may be more data than was printed.
    pub truncated: bool,
    /// How far it is.
    pub status: ListedStatus,
    /// UUID of the agent that runs it; empty if it was not printed.
    pub agent: Box<str>,
}

/// How far a listed request is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListedStatus {
    /// Not given to an agent yet: it will come.
    Waiting,
    /// Given to an agent.
    Started,
    /// Given to an agent, and cancelled since.
    Cancelling,
    /// Ended by a user, a purge or a timeout.
    Cancelled,
    /// Ended in another way.
    Ended,
}

/// What came of a reconciliation; also what the API and the command line show of it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reconciled {
    /// Of the listing.
    pub source: String,
    /// Records, cancels included.
    pub listed: u64,
    /// Of these: known here.
    pub known: u64,
    /// Of these: not given to an agent yet, so not expected here.
    pub waiting: u64,
    /// Of these: another agent's.
    pub elsewhere: u64,
    /// Of these: another file system's, and left out.
    pub other_file_systems: u64,
    /// Of these: known here, but with another action or archive id. What is here stays.
    pub different: u64,
    /// Started there, unknown here, and adopted.
    pub adopted: u64,
    /// Started there and unknown here, but the MDT does not know it: it ended meanwhile, or is left from before a restart of
    /// the MDT.
    pub stale: u64,
    /// Here, and not listed or listed as ended, but the MDT knows it.
    pub alive: u64,
    /// Here, and neither listed nor known to the MDT: waits for the MDT to send it again, or is requested again.
    pub forgotten: u64,
    /// Here, listed as ended and unknown to the MDT, or listed as cancelled: ended here as well.
    pub dropped: u64,
    /// The MDT could not be asked.
    pub undecided: u64,
    /// Left to the next reconciliation, since there were too many.
    pub left: u64,
    /// The first differences, in words.
    pub examples: Vec<String>,
}
