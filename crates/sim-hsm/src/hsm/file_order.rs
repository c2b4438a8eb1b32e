//! Checks that the archives and removes of one file take effect in the order in which users requested them.
//!
//! A daemon can order only the requests that it knows. These checks therefore end when a daemon has lost its
//! store.

use std::collections::BTreeMap;

use coordinatool_hsm_protocol::action::{self, ActionItem, RequestKey};
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{Action, File, LedgerEntry, RecordStatus};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS};

use super::checker::key_of;
use super::world::World;
use super::{Check, Exemption};

#[derive(Debug, Default)]
pub(super) struct RequestOrder {
    /// For each file, the number of its requests in the ledger. The number is updated whenever the MDT
    /// accepts a user's REMOVE for the file.
    requests_up_to_remove: BTreeMap<Fid, usize>,
    copy_written_by: BTreeMap<Fid, CopyWriter>,
}

/// The ARCHIVE that wrote a file's copy.
#[derive(Debug, Clone, Copy)]
struct CopyWriter {
    cookie: u64,
    /// The number of daemon starts before the copy was written.
    boots: u64,
}

impl World {
    pub(super) fn record_copy_written(&mut self, archive: RequestKey) {
        self.order
            .copy_written_by
            .insert(archive.fid, CopyWriter { cookie: archive.cookie, boots: self.boots });
    }

    /// Returns whether the file's copy was written before the current daemon started.
    pub(super) fn is_copy_older_than_daemon(&self, fid: Fid) -> bool {
        self.order.copy_written_by.get(&fid).is_some_and(|writer| writer.boots < self.boots)
    }

    fn requests_of(&self, fid: Fid) -> impl Iterator<Item = &LedgerEntry> {
        self.fs.ledger().filter(move |entry| entry.fid == fid)
    }

    fn has_kept_its_store(&self) -> bool {
        self.known_since() <= 1
    }

    /// Records that the MDT has accepted a REMOVE from a user, as opposed to a resubmission.
    pub(super) fn record_user_remove(&mut self, fid: Fid) {
        let count = self.requests_of(fid).count();
        self.order.requests_up_to_remove.insert(fid, count);
    }

    /// Returns whether the MDT accepted a REMOVE after this ARCHIVE, or an ARCHIVE after this REMOVE.
    pub(super) fn is_superseded(&self, entry: &LedgerEntry) -> bool {
        let mut later = self.requests_of(entry.fid).skip_while(|other| !std::ptr::eq(*other, entry));
        later.any(|other| {
            matches!(
                (entry.action, other.action),
                (Action::Archive, Action::Remove) | (Action::Remove, Action::Archive)
            )
        })
    }

    /// Checks that the daemon dispatches no REMOVE for a copy that was archived after the user's last REMOVE.
    pub(super) fn check_newer_copy_is_kept(&self, item: &ActionItem) -> Result {
        if item.action != action::Action::Remove {
            return Ok(());
        }
        let (Some(&older), Some(&CopyWriter { cookie, .. })) =
            (self.order.requests_up_to_remove.get(&item.fid), self.order.copy_written_by.get(&item.fid))
        else {
            return Ok(());
        };
        if Exemption::RemoveOrderAfterLostStore.count_if(!self.has_kept_its_store()) {
            return Ok(());
        }
        // A request that was lost in the kernel's pipe can be adopted at any later time, even by a later
        // daemon.
        if Exemption::RemoveOrderAfterLostRequest
            .count_if(self.report.frames_lost + self.report.lost_unseen > 0)
        {
            return Ok(());
        }

        Check::NewerCopyIsKept.reached();
        let writer = RequestKey { cookie, fid: item.fid };
        let wrote_copy = |entry: &LedgerEntry| {
            key_of(entry) == writer
                && entry.action == Action::Archive
                && entry.status == RecordStatus::Succeed
        };
        let Some(archive) = self.requests_of(item.fid).skip(older).find(|entry| wrote_copy(entry)) else {
            return Ok(());
        };

        // The MDT can hold a REMOVE back until a newer ARCHIVE has ended. A daemon that starts in between
        // never learns of that ARCHIVE.
        let remove = self.requests_of(item.fid).take(older).find(|entry| key_of(entry) == item.key());
        let first_sent = remove.and_then(|remove| remove.sent.first());
        let was_held_back =
            first_sent.zip(archive.end.as_ref()).is_some_and(|((sent, _), end)| sent.mono >= end.at.mono);
        if was_held_back && self.is_copy_older_than_daemon(item.fid) {
            Exemption::HeldBackRemove.count();
            return Ok(());
        }

        Err(Check::NewerCopyIsKept
            .violated(format!("REMOVE {} is dispatched after the newer ARCHIVE {writer}", item.key())))
    }

    /// Checks that an archived file has the flag `exists` after the MDT has processed a completion. Without
    /// this flag, Lustre never marks the file dirty.
    pub(super) fn check_can_become_dirty(&self, fid: Fid, file: &File) -> Result {
        if !file.has(HS_ARCHIVED) {
            return Ok(());
        }
        if !self.has_kept_its_store() {
            Exemption::ExistsFlagAfterLostStore.count_if(!file.has(HS_EXISTS));
            return Ok(());
        }

        Check::ArchivedFileCanBecomeDirty.reached();
        if !file.has(HS_EXISTS) {
            return Err(Check::ArchivedFileCanBecomeDirty
                .violated(format!("{fid} is archived without the flag `exists`")));
        }
        Ok(())
    }
}
