//! The state that the site must reach after the faults have stopped.

use coordinatool_policy_core::deleted::CopyState;
use coordinatool_policy_core::file::{Attributes, Entry};
use coordinatool_sim_common::violation::Violation;

use super::deletions::KeepReason;
use super::runs::usage_percent;
use crate::file_system::Inode;
use crate::policy::scenario::Placement;
use crate::policy::site::Site;
use crate::policy::{Check, Exemption};

impl Site {
    pub fn check_changelogs_are_cleared(&self) -> Result<(), Violation> {
        for (mdt, log) in self.logs.iter().enumerate() {
            let Some(cleared) = log.cleared else { continue };

            Check::ChangelogIsCleared.reached();
            if cleared + 1 < log.last_index {
                return Err(Check::ChangelogIsCleared
                    .violated(format!("MDT {mdt} is only cleared up to {cleared} of {}", log.last_index)));
            }

            Check::QuietUserStaysActive.reached();
            if log.last_clear_ms != self.now_ms {
                return Err(Check::QuietUserStaysActive
                    .violated(format!("the changelog user of the quiet MDT {mdt} is idle")));
            }
        }
        Ok(())
    }

    pub fn check_full_osts_are_reported(&self) -> Result<(), Violation> {
        if !self.namespace.named().any(|(_, inode)| self.needs_space(inode)) {
            return Ok(());
        }

        Check::PausedRuleReportsFullOsts.reached();
        if self.stored_state("release").full_osts.is_empty() {
            return Err(Check::PausedRuleReportsFullOsts.violated("a paused rule does not report full OSTs"));
        }
        Ok(())
    }

    pub fn check_convergence(&self) -> Result<(), Violation> {
        for (fid, inode) in self.namespace.named() {
            Check::IndexConverges.reached();
            let row = self
                .database
                .rows
                .get(&fid)
                .ok_or_else(|| Check::IndexConverges.violated(format!("the index lacks {fid}")))?;
            if !is_current(&row.entry, inode) {
                return Err(Check::IndexConverges.violated(format!("the row of {fid} stays outdated")));
            }

            Check::DueWorkIsDone.reached();
            if let Some(work) = self.due_work(inode) {
                return Err(Check::DueWorkIsDone.violated(format!("{fid} is never {work}")));
            }
        }

        if self.report.raced_releases > 0 {
            Check::ProtectedFileIsRestored.reached();
        }
        if let Some(fid) = self.ledger.protected_releases.iter().find(|fid| self.is_protected_by_user(**fid))
        {
            return Err(Check::ProtectedFileIsRestored
                .violated(format!("{fid} was protected when it was released, and is never restored")));
        }

        Check::IndexHasNoDeletedFile.reached();
        if let Some(fid) = self.database.rows.keys().find(|fid| !self.namespace.inodes.contains_key(fid)) {
            return Err(
                Check::IndexHasNoDeletedFile.violated(format!("the deleted file {fid} stays in the index"))
            );
        }
        self.check_latest_catalog()?;
        self.check_remaining_copies()
    }

    fn due_work(&self, inode: &Inode) -> Option<&'static str> {
        if self.archive_objection(inode).is_none() {
            Some("archived")
        } else if self.release_objection(inode).is_none() && self.needs_space(inode) {
            Some("released")
        } else if self.layout_objection(inode).is_none() && !self.is_placed(inode) {
            Some("mirrored, resynced or migrated")
        } else {
            None
        }
    }

    fn needs_space(&self, inode: &Inode) -> bool {
        let Some(watermark) = &self.rules.watermark else { return true };
        let used_bytes = self.namespace.used_bytes();
        let mut osts = inode.mirrors.iter().map(|mirror| mirror.osts[0].0 as usize);
        osts.any(|ost| usage_percent(watermark, used_bytes, ost) >= watermark.high_percent)
    }

    fn is_placed(&self, inode: &Inode) -> bool {
        let pools: Vec<_> = inode.mirrors.iter().map(|mirror| mirror.pools[0].as_str()).collect();
        match self.rules.placement {
            Placement::None => true,
            Placement::Evacuate => self.is_evacuated(inode),
            _ if inode.mirrors.iter().any(|mirror| mirror.stale) => false,
            Placement::Mirror => pools.contains(&"fast") && pools.contains(&"slow"),
            Placement::DropFromFullOsts => self.is_mirrored_off_full_osts(inode),
            Placement::MirrorAndDrop => pools == ["slow"],
            Placement::MigrateAndResync => pools != ["fast"],
        }
    }

    /// Fails if the archive still has a copy of a deleted file, although the engine could have removed that
    /// copy.
    fn check_remaining_copies(&self) -> Result<(), Violation> {
        let mut exemptions = Vec::new();
        for fid in self.copies.keys().filter(|fid| !self.namespace.inodes.contains_key(fid)) {
            let record = self.database.deleted.get(fid);
            let is_known = self.ledger.known_copies.contains(fid)
                || record.is_some_and(|file| file.copy != CopyState::Absent);

            Check::RemainingCopyHasReason.reached();
            match record.and_then(|record| self.reason_to_keep(record)) {
                Some(KeepReason::Excluded) => {}
                Some(KeepReason::MissingRecords) => exemptions.push(Exemption::CopyWithoutProof),
                Some(KeepReason::HardLinks) => exemptions.push(Exemption::CopyOfHardLinkedFile),
                Some(KeepReason::MdtMove) => exemptions.push(Exemption::CopyOfMovedFile),
                Some(KeepReason::HiddenName) => exemptions.push(Exemption::CopyWithHiddenName),
                None if is_known => {
                    return Err(Check::RemainingCopyHasReason
                        .violated(format!("the copy of the deleted file {fid} is never removed")));
                }
                None => exemptions.push(Exemption::CopyUnknownToIndex),
            }
        }

        // Count them only now, because the check is repeated until it passes.
        exemptions.into_iter().for_each(Exemption::count);
        Ok(())
    }
}

/// Ignores the atime, because reads leave no record.
fn is_current(entry: &Entry, inode: &Inode) -> bool {
    let Attributes { atime, restored, .. } = entry.attributes;
    entry.attributes == Attributes { atime, restored, ..inode.visible_attributes() }
        && inode.links().any(|link| link.parent == entry.parent && link.name == entry.name)
}
