//! How requests end.

use coordinatool_base::time::Wall;

/// How a request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// A mover finished it; the status is the mover's.
    Done,
    /// It was cancelled, by a user at the MDT or by an operator here.
    Cancelled,
    /// It was dropped: the MDT no longer had it, or it was ended for another reason; the status says which.
    Dropped,
}

impl Outcome {
    /// One word for it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Done => "done",
            Self::Cancelled => "cancelled",
            Self::Dropped => "dropped",
        }
    }
}

/// An attempt that failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attempt {
    /// The request of that time.
    pub cookie: u64,
    /// Who tried; empty when it was given up before anybody did.
    pub mover: String,
    /// What it said: a positive errno.
    pub errno: i32,
    /// When it was sent there.
    pub sent: Wall,
    /// When it failed.
    pub failed: Wall,
}

/// Whether a mover is left that could look for a copy which other movers did not find.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UntriedMover {
    /// One is connected and accepts requests.
    Available,
    /// All of them are disconnected, drained or in quarantine.
    Unavailable,
    /// Every known mover of the archive has been tried.
    NoneLeft,
}

/// What the error of a mover says of the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Blame {
    /// Nothing.
    No,
    /// It may be what failed.
    Perhaps,
    /// It has failed, not the request.
    Yes,
}
