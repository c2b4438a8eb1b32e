//! Operator commands and their replies.

use std::time::Duration;

pub use coordinatool_hsm_api::views::CancelReport;
use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::reconcile::Reconciled;

/// Identifies an operator command. The shell never reuses an id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperatorCommandId(pub u64);

/// A command from an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperatorCommand {
    /// Lock or unlock dispatch, like `lock` in the mover protocol.
    Lock(coordinatool_hsm_protocol::message::Lock),
    /// Set or renew a hold, which suspends dispatch without changing the lock. Survives restarts.
    Hold {
        /// Identifies the hold.
        name: String,
        /// The explanation for operators.
        reason: String,
        /// The hold ends after this time. `None` keeps it until it is ended.
        duration: Option<Duration>,
    },
    /// End a hold, if it exists.
    EndHold {
        /// The name of the hold.
        name: String,
    },
    /// Cancel requests: waiting ones immediately, running ones through their movers. The reply,
    /// [`OperatorReply::Cancel`], is sent once all requests that existed when the command arrived have been
    /// scanned. Until then, [`super::Coordinator::orders`] reports the progress.
    Cancel {
        /// The requests to cancel.
        select: Select,
        /// Only count the matching requests and return examples.
        preview: bool,
        /// The maximum number of examples to return.
        examples: usize,
    },
    /// Drain or undrain a mover. A drained mover finishes its running requests and gets no new ones. Survives
    /// restarts.
    Drain {
        /// The mover's id; it need not be connected.
        mover: String,
        /// `true` to drain, `false` to undrain.
        on: bool,
    },
    /// Limit the number of concurrent requests on a mover, regardless of its own limits. Survives restarts.
    Limit {
        /// The mover's id; it need not be connected.
        mover: String,
        /// The new limit. `None` removes it, so that only the mover's own and the configured limits apply.
        most: Option<u32>,
    },
    /// End a mover's quarantine immediately.
    Release {
        /// The mover's id.
        mover: String,
    },
    /// Resume an archive that was paused because movers could not write to it.
    Resume {
        /// The id of the paused archive.
        archive_id: u32,
    },
    /// Resubmit failed requests to the MDT. The reply is [`OperatorReply::Letters`].
    Retry {
        /// Selects among [`super::Coordinator::dead_letters`].
        select: Select,
    },
    /// Delete failed requests from the list. The reply is [`OperatorReply::Letters`].
    Forget {
        /// Selects among [`super::Coordinator::dead_letters`].
        select: Select,
    },
}

/// The result of an operator command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OperatorReply {
    /// The command succeeded.
    Done,
    /// The command was rejected with this error message.
    Refused(String),
    /// The result of a reconciliation.
    Reconciled(Box<Reconciled>),
    /// The result of [`OperatorCommand::Cancel`].
    Cancel(CancelReport),
    /// The number of failed requests that [`OperatorCommand::Retry`] or [`OperatorCommand::Forget`] affected.
    Letters(u64),
}

/// Why the coordinator rejects a command or a listing. [`OperatorReply::Refused`] carries the message.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("cannot filter by hint: the hint is empty")]
    EmptyHint,
    #[error("cannot filter by mover: the mover id is empty")]
    EmptyMover,
    #[error(
        "cannot filter by user: owner lookup is off (set `fair_share uid`, `limit_user` or \
         `count_bytes on`)"
    )]
    OwnersUnknown,
    #[error("cannot cancel requests: {0} cancel commands are already in progress; wait for one to finish")]
    TooManyCancels(usize),
    #[error("cannot filter failed requests by state: they are neither waiting nor running")]
    FailedByState,
    #[error("cannot filter failed requests by user: their owners are not recorded")]
    FailedByUser,
    #[error("cannot drain a mover that has no id")]
    DrainAnonymous,
    #[error("cannot limit a mover that has no id")]
    LimitAnonymous,
    #[error("cannot drain or limit another mover: the maximum of {0} drained or limited movers is reached")]
    TooManyPolicies(usize),
    #[error(
        "cannot set another hold on dispatch: the maximum of {0} holds is reached; `ctool hsm unlock` ends \
         them all"
    )]
    TooManyHolds(usize),
    #[error("mover {0} is not in quarantine")]
    NotQuarantined(String),
    #[error("archive {0} is not paused")]
    NotPaused(u32),
    /// Holds the error that occurred while the listing was read.
    #[error("{0}")]
    ListingAborted(String),
    #[error("cannot reconcile: the reconciliation with {0} is still in progress; try again later")]
    ListingInProgress(String),
    #[error(
        "reconciliation aborted: another reconciliation started before the MDT listing was read completely"
    )]
    ListingReplaced,
}

impl From<CommandError> for OperatorReply {
    fn from(error: CommandError) -> Self {
        Self::Refused(error.to_string())
    }
}
