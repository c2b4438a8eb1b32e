//! Why a seed has failed.

use std::fmt;

/// A bug of the product that a simulator finds and that is not fixed yet.
///
/// A simulator recognizes each of them by the sequence of events that causes it. Any other sequence is a new bug,
/// even if it violates the same rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KnownBug {
    /// A mover removes a copy, but a restarted MDT rejects the completion. An ARCHIVE then creates a new copy. The
    /// daemon resubmits the REMOVE and reports it as succeeded, so the new copy stays in the archive.
    RemoveLeavesNewerCopy,
    /// ARCHIVE requests that wait for the restore of their file fill the limit of each mover that could restore it.
    ArchiveBlocksItsRestore,
    /// An MDT reuses a cookie, and an outdated redis returns the earlier request with that cookie. The MDT takes the
    /// completion of that ARCHIVE for the completion of another file's RESTORE.
    ReusedCookieRestoresWrongData,
}

/// The violated invariant of one seed.
#[derive(Debug, Clone)]
pub struct Failure {
    /// `None` unless the events of the run are those of a known bug.
    pub known_bug: Option<KnownBug>,
    pub description: String,
}

impl From<String> for Failure {
    fn from(description: String) -> Self {
        Self { known_bug: None, description }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.description)
    }
}
