//! The commands that HSM alerts suggest.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The command that prints the request lists which a reconciliation needs. The administrator replaces `MDS`
/// with the name of a metadata server.
const LIST_REQUESTS: &str = "ssh MDS lctl get_param 'mdt.*.hsm.agents' 'mdt.*.hsm.active_requests'";

/// A command that fixes the problem of an alert, or shows details of that problem. `Display` gives the
/// command line.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum SuggestedAction {
    ListFailedRequests,
    ListMovers,
    /// Unlock dispatch, which also ends all holds.
    Unlock,
    ResumeArchive {
        archive_id: u32,
    },
    UnquarantineMover {
        mover: String,
    },
    UndrainMover {
        mover: String,
    },
    /// Reconcile with the daemon's configured source of the MDTs' lists.
    Reconcile,
    /// Reconcile with lists that the administrator fetches from an MDS.
    ReconcileManually {
        adopt: Option<AdoptOption>,
    },
}

/// A value of `ctool hsm reconcile --adopt`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AdoptOption {
    Own,
    All,
}

impl fmt::Display for SuggestedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ListFailedRequests => f.write_str("ctool request failed"),
            Self::ListMovers => f.write_str("ctool mover list"),
            Self::Unlock => f.write_str("ctool hsm unlock"),
            Self::ResumeArchive { archive_id } => write!(f, "ctool hsm resume {archive_id}"),
            Self::UnquarantineMover { mover } => write!(f, "ctool mover unquarantine {mover}"),
            Self::UndrainMover { mover } => write!(f, "ctool mover undrain {mover}"),
            Self::Reconcile => f.write_str("ctool hsm reconcile"),
            Self::ReconcileManually { adopt } => {
                let options = match adopt {
                    None => "",
                    Some(AdoptOption::Own) => " --adopt own",
                    Some(AdoptOption::All) => " --adopt all",
                };
                write!(f, "{LIST_REQUESTS} | {}{options}", Self::Reconcile)
            }
        }
    }
}
