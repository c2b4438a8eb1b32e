//! The rules for undelete.

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::Attributes;
use coordinatool_policy_core::undelete::{Refusal, Undeleted};

use crate::policy::Check;
use crate::policy::site::Site;

impl Site {
    /// Undelete also works while the engine is down, so it can only respect a move that the indexer has applied.
    pub fn check_undelete_start(&mut self, fid: Fid) {
        if self.successor(fid).is_some() {
            self.report.undeleted_moves += 1;
            let mut queued = self.database.batches.iter().flat_map(|(_, batch)| &batch.changes);
            let is_known =
                self.ledger.evident_moves.contains(&fid) && !queued.any(|change| change.fid() == fid);
            self.require(
                Check::UndeletedFileHasNotMoved,
                !is_known,
                format_args!("undelete takes the copy of {fid}, which only moved to another MDT"),
            );
        }
    }

    pub fn check_rebind(&mut self, old: Fid, new: Fid) {
        let is_gone = !self.namespace.inodes.contains_key(&old);
        self.require(
            Check::UndeletedFileIsGone,
            is_gone,
            format_args!("undelete takes the copy of the living file {old}"),
        );
        if self.ledger.rebound.get(&new) == Some(&old) {
            // The copy returns from an unfinished file that was deleted.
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
            None => self.ledger.lost_copies.contains(&fid),
        };
        self.require(
            Check::ImportHasCopy,
            has_copy,
            format_args!("{fid} is imported without a matching copy"),
        );
        self.ledger.imported.insert(fid);
    }

    pub fn check_undelete(&mut self, file: &Deleted, result: Undeleted) {
        let fid = file.fid;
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
            Undeleted::Current | Undeleted::OlderVersion => {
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
