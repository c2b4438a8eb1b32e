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

/// Whether another mover could search for a copy that the movers tried so far did not find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UntriedMover {
    /// An untried mover is connected and accepts requests.
    Available,
    /// All untried movers are disconnected, drained or in quarantine.
    Unavailable,
    /// Every known mover of the archive has been tried.
    NoneLeft,
}

/// Whether a mover's error is attributed to the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    /// The error is unrelated to the archive.
    No,
    /// The archive may be the cause.
    Perhaps,
    /// The archive is the cause, not the request.
    Yes,
}
