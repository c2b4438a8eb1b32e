//! The HSM daemon.

use super::{RequestKind, Result};
use crate::Fid;
use crate::file::ArchiveId;

pub trait Coordinator {
    fn query_load(&self) -> Result<Load>;

    /// Returns one result per FID.
    fn requests(&self, fids: &[Fid]) -> Result<Vec<FileRequests>>;
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Load {
    /// The daemon is not locked or drained, and a mover is connected.
    pub dispatching: bool,
    /// Archives that are paused or unavailable.
    pub paused_archives: Vec<ArchiveId>,
    /// The paused archives that need an archive request, because only a successful one ends their pause.
    pub archives_awaiting_trial: Vec<ArchiveId>,
    /// Queued and running archive and remove requests, whoever submitted them.
    pub background_requests: u64,
    /// The lowest `hsm.max_requests` of the MDTs, if known. An MDT at this limit delays restores.
    pub mdt_limit: Option<u64>,
}

impl Load {
    /// Returns whether requests for `archive` must wait. An unspecified archive counts as paused if any
    /// archive is paused.
    pub fn is_paused(&self, archive: ArchiveId) -> bool {
        self.paused_archives.iter().any(|paused| *paused == archive || archive == ArchiveId::UNSPECIFIED)
    }

    /// Like [`Self::is_paused`], for an archive request.
    pub fn refuses_copies(&self, archive: ArchiveId) -> bool {
        let mut closed = self.paused_archives.iter().filter(|id| !self.archives_awaiting_trial.contains(id));
        closed.any(|closed| *closed == archive || archive == ArchiveId::UNSPECIFIED)
    }
}

/// The daemon's requests for one file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileRequests {
    /// An archive request is queued or running.
    pub has_pending_archive: bool,
    /// A remove request is queued or running.
    pub has_pending_remove: bool,
    /// A remove request may have deleted the copy without the MDT's knowledge, and no archive request has
    /// succeeded since.
    pub copy_may_be_removed: bool,
    /// The latest archive or remove request in the daemon's history.
    pub last: Option<Completion>,
    pub history: HistoryId,
}

impl FileRequests {
    pub fn is_pending(&self, kind: RequestKind) -> bool {
        match kind {
            RequestKind::Archive => self.has_pending_archive,
            RequestKind::Remove => self.has_pending_remove,
        }
    }
}

/// Changes when the daemon loses its history, in a restart or a failover.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct HistoryId(pub i64);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Completion {
    pub kind: RequestKind,
    pub cookie: u64,
    pub result: RequestResult,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestResult {
    /// The request has succeeded. This includes an archive request that was not needed, and a remove request
    /// that found no copy.
    Succeeded,
    Failed(String),
    /// The MDT no longer has the request. The daemon has submitted a new one if the file still needs it.
    Forgotten,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trial_opens_a_paused_archive_only_for_archive_requests() {
        let archive = ArchiveId(2);
        let paused = Load { paused_archives: vec![archive], ..Load::default() };
        let due = Load { archives_awaiting_trial: vec![archive], ..paused.clone() };

        for id in [archive, ArchiveId::UNSPECIFIED] {
            assert!(paused.refuses_copies(id) && !due.refuses_copies(id) && due.is_paused(id));
        }
    }
}
