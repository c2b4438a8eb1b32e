//! The rules for undelete.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::{Attributes, FileType};
use coordinatool_policy_core::ports::Queue;
use coordinatool_policy_core::undelete::{Refusal, Undeleted};

use super::Watch;
use crate::file_system::Inode;
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

/// The deleted file that an undelete recreates.
#[derive(Debug)]
pub(super) struct Recreated {
    record: Deleted,
    /// The state of the file at its deletion, if the record can reflect it. See
    /// [`Site::knowable_last_state`].
    last_state: Option<Inode>,
}

impl Site {
    pub fn begin_undelete(&self, watch: &mut Watch, record: &Deleted) {
        watch.step.is_undelete = true;
        self.observe_record(watch, record);
    }

    /// Observes the record of a deleted file that a worker has read from the index.
    pub fn observe_record(&self, watch: &mut Watch, record: &Deleted) {
        // All hard links of a file share the mode and the data. The undelete of one hard link therefore
        // restores the file as it was when its last link was deleted. That can be long after this link was
        // deleted, and the file's FID can have changed in between.
        let leads_to_other_record = matches!(
            record.copy,
            CopyState::HardLinkOf(_) | CopyState::Undeleted(_) | CopyState::Migrated(_)
        );
        if watch.step.is_undelete && watch.step.recreated.is_none() && !leads_to_other_record {
            let last_state = self.knowable_last_state(record);
            Exemption::UndeleteWithUnknownState.count_if(last_state.is_none());
            watch.step.recreated = Some(Recreated { record: record.clone(), last_state });
        }
    }

    /// Returns the state of a file at its deletion, but only if the file's record can reflect that state.
    /// This requires that no changelog record was lost, and that the indexer has applied all changelog
    /// records about the file.
    fn knowable_last_state(&self, record: &Deleted) -> Option<Inode> {
        if self.scenario.scan_only || self.logs.iter().any(|log| log.was_disturbed) {
            return None;
        }

        let uncommitted = self.logs.iter().flat_map(|log| &log.records).filter(|logged| !logged.is_committed);
        let unread = uncommitted.flat_map(|logged| logged.record.changes.iter().flatten());
        let unapplied = self.database.batches.iter().filter(|(queue, _)| *queue != Queue::Catalog);
        let queued = unapplied.flat_map(|(_, batch)| &batch.changes);
        if unread.chain(queued).any(|change| change.fid() == record.fid)
            || self.database.deleted.get(&record.fid) != Some(record)
        {
            return None;
        }
        self.ledger.history.last_state(record.fid).filter(|inode| !inode.is_placeholder).cloned()
    }

    pub fn check_access(&mut self, watch: &Watch, attributes: &Attributes) {
        let Some(Recreated { last_state: Some(last), .. }) = &watch.step.recreated else { return };
        let gained = attributes.permissions & !last.attributes.permissions & 0o077;
        self.require(
            Check::UndeleteGivesNoAccess,
            gained == 0,
            format_args!("undelete adds the mode {gained:o}"),
        );
    }

    pub fn check_rebind(&mut self, old: Fid, new: Fid, content: u32) {
        let is_gone = !self.namespace.inodes.contains_key(&old);
        self.require(
            Check::UndeletedFileIsGone,
            is_gone,
            format_args!("undelete takes the copy of the living file {old}"),
        );
        self.require(
            Check::UndeletedFileHasNotMoved,
            !self.has_successor(old),
            format_args!("undelete takes the copy of {old}, which only moved to another MDT"),
        );
        self.ledger.rebound_contents.insert(old, content);
        if self.ledger.rebound.get(&new) == Some(&old) {
            // An earlier undelete gave the copy to an unfinished file, which was then deleted. The copy now
            // only returns to its previous FID.
            return;
        }
        let is_removing = self.ledger.removed.contains(&old);
        self.require(
            Check::UndeleteHasNoRemoval,
            !is_removing,
            format_args!("undelete takes the copy of {old} during its removal"),
        );
        self.ledger.rebound.insert(old, new);
    }

    pub fn check_import(&mut self, fid: Fid, attributes: &Attributes) {
        let has_copy = match self.copies.get(&fid) {
            Some(copy) => {
                copy.stored.size == attributes.size && copy.stored.archive == attributes.hsm.archive
            }
            None => Exemption::ImportOfLostCopy.count_if(self.ledger.lost_copies.contains(&fid)),
        };
        self.require(
            Check::ImportHasCopy,
            has_copy,
            format_args!("{fid} is imported without a matching copy"),
        );
        self.ledger.imported.insert(fid);
    }

    pub fn check_undelete(&mut self, watch: &Watch, selected: &Deleted, result: Undeleted) {
        if matches!(selected.copy, CopyState::HardLinkOf(_)) {
            self.report.relinks += u64::from(!matches!(result, Undeleted::Refused(_)));
        }
        let Some(Recreated { record: file, last_state }) = &watch.step.recreated else { return };
        let fid = file.fid;

        if let Some(last) = last_state.as_ref().filter(|last| last.attributes.file_type == FileType::File)
            && result == Undeleted::Current
        {
            let is_last_version = match self.ledger.rebound_contents.get(&fid) {
                Some(content) => *content == last.content,
                None => last.attributes.size == 0,
            };
            self.require(
                Check::OutdatedVersionIsReported,
                is_last_version,
                format_args!("undelete passes off an earlier version of {fid} as its last one"),
            );
        }

        match result {
            Undeleted::Refused(Refusal::Removing | Refusal::Changed) => self.report.late_undeletes += 1,
            Undeleted::Refused(Refusal::NoCopy) => {
                let holder = self.ledger.rebound.get(&fid).unwrap_or(&fid);
                let has_copy = self.ledger.known_copies.contains(&fid)
                    && self.copies.contains_key(holder)
                    && !self.ledger.lost_copies.contains(holder);
                self.require(
                    Check::UndeleteFindsCopy,
                    !has_copy,
                    format_args!("undelete does not find the copy of {fid}"),
                );
            }
            Undeleted::Refused(_) => {}
            _ if self.knowable_size(file) == 0 => {}
            Undeleted::Current | Undeleted::OlderVersion | Undeleted::Empty => {
                self.report.undeletes += 1;
                self.report.resumed_undeletes += u64::from(matches!(file.copy, CopyState::Undeleting(_)));
                let has_data =
                    self.ledger.rebound.get(&fid).is_some_and(|new| self.ledger.imported.contains(new));
                self.require(
                    Check::UndeletedFileHasData,
                    has_data,
                    format_args!("the undelete of {fid} succeeds without its data"),
                );
            }
        }
    }
}
