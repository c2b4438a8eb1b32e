//! Remembers the files whose HSM state a request may have changed recently.

use coordinatool_base::time::Mono;
use lustreapi_sys::Fid;

use crate::collections::Recent;

/// An ARCHIVE that has run on a mover, with any result.
#[derive(Debug, Clone, Copy)]
pub(super) struct StoppedArchive {
    pub cookie: u64,
    pub archive_id: u32,
    pub stopped: Mono,
}

#[derive(Debug, Clone, Copy)]
struct Change {
    at: Mono,
    last_archive: Option<StoppedArchive>,
}

#[derive(Debug, Default)]
pub(super) struct RecentChanges {
    files: Recent<Fid, Change>,
    /// `files` has every change after this time. Older entries have been evicted.
    since: Mono,
    /// When a RESTORE has stopped while its file had another one. That is rare, so other changes must not evict it.
    second_restores: Recent<Fid, Mono>,
}

impl RecentChanges {
    /// Returns whether the file may have changed after `after`. The result is not valid for times before the
    /// daemon started.
    pub(super) fn may_have_changed(&self, fid: Fid, after: Mono) -> bool {
        after < self.since || self.changed_at(fid).is_some()
    }

    /// Returns whether a RESTORE of the file has stopped since another one was queued at `queued`.
    pub(super) fn may_be_restored(&self, fid: Fid, queued: Mono) -> bool {
        self.second_restores.get(&fid).is_some_and(|stopped| stopped >= queued)
    }

    pub(super) fn changed_at(&self, fid: Fid) -> Option<Mono> {
        self.files.get(&fid).map(|change| change.at)
    }

    pub(super) fn last_archive(&self, fid: Fid) -> Option<StoppedArchive> {
        self.files.get(&fid)?.last_archive
    }

    pub(super) fn archive_stopped(&mut self, fid: Fid, archive: StoppedArchive) {
        self.add(fid, Change { at: archive.stopped, last_archive: Some(archive) });
    }

    /// Call this if the file has another RESTORE.
    pub(super) fn restore_stopped(&mut self, fid: Fid, at: Mono) {
        self.second_restores.add(fid, at);
        self.file_changed(fid, at);
    }

    pub(super) fn file_changed(&mut self, fid: Fid, at: Mono) {
        self.add(fid, Change { at, last_archive: self.last_archive(fid) });
    }

    fn add(&mut self, fid: Fid, change: Change) {
        if let Some(evicted) = self.files.add(fid, change) {
            self.since = evicted.at;
        }
    }
}
