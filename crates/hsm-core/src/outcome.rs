//! Outcomes of requests and of individual attempts.

pub use coordinatool_hsm_api::views::Attempt;

/// How a request completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// A mover completed the request. The status is the one that the mover reported.
    Done,
    /// A user cancelled the request at the MDT, or an operator cancelled it in the coordinator.
    Cancelled,
    /// The coordinator dropped the request, for example because the MDT no longer had it. The status gives
    /// the reason.
    Dropped,
}

impl Outcome {
    /// Returns the name that logs and the API use.
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Dropped => "dropped",
        }
    }
}

/// Whether there is another mover that could look for a copy, after the tried movers have not found it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UntriedMover {
    /// An untried mover is connected and accepts requests.
    Available,
    /// All untried movers are disconnected, drained or in quarantine.
    Unavailable,
    /// Every known mover of the archive has been tried.
    NoneLeft,
}

/// How the movers that can search for a missing copy have changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MoverSetChange {
    /// A mover has become available or unavailable. This never proves that a copy is lost.
    Availability,
    /// A mover was removed for good. If it was the last mover that had not searched for a copy, the copy
    /// counts as lost.
    Removal,
}

/// Whether a mover's error is attributed to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ArchiveAtFault {
    /// The error is unrelated to the archive.
    No,
    /// The archive may be the cause.
    Perhaps,
    /// The archive is the cause, not the request.
    Yes,
}

/// The origin of a cancel. It determines the errno with which the request is completed at the MDT.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum CancelledBy {
    /// A user has cancelled the request at the MDT, which has a record of the cancel.
    User,
    /// An operator or the coordinator itself has cancelled the request, so the MDT has no record of the
    /// cancel.
    Operator,
}
