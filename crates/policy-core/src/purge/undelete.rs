//! Brings a file back from the quarantine. The file itself returns, with its FID, its data and all its
//! attributes.

use coordinatool_policy_api::rule::RuleState;
use coordinatool_policy_api::time::Timestamp;

use super::batch::{BatchState, QuarantineBatch};
use crate::Fid;
use crate::deleted::{CopyState, Deleted};
use crate::documents;
use crate::file::{Attributes, FileType};
use crate::ports::{Creation, FileSystem, Index, Lookup, Quarantine, Rebuilder, Result};
use crate::runner::UPTIME_INTERVAL;
use crate::undelete::{Refusal, add_to_index};

#[derive(Clone, Copy)]
pub struct QuarantineUndeleter<'a> {
    pub index: &'a dyn Index,
    pub file_system: &'a dyn FileSystem,
    pub rebuilder: &'a dyn Rebuilder,
    pub quarantine: &'a dyn Quarantine,
    /// Gets the present attributes of the file, and returns whether the caller may have it.
    pub may_undelete: &'a dyn Fn(&Attributes) -> bool,
    pub dry_run: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FromQuarantine {
    Undeleted {
        size: u64,
    },
    Refused(Refusal),
    /// An archive may still have a copy.
    NotQuarantined,
}

impl QuarantineUndeleter<'_> {
    /// Gives the file of `record` the name `path`, whose directory must exist. `record` can stand for one of
    /// the file's hard links. An interrupted call can be repeated.
    pub fn undelete(&self, record: &Deleted, path: &[u8]) -> Result<FromQuarantine> {
        let Some(fid) = quarantined_fid(record) else { return Ok(FromQuarantine::NotQuarantined) };
        let batches = self.quarantine.batches_of(fid)?;
        let Some(batch) = batches.first() else { return Ok(FromQuarantine::NotQuarantined) };

        let Some(file) = self.quarantine.attributes(batch, &[fid]).pop().transpose()?.flatten() else {
            return Ok(FromQuarantine::Refused(Refusal::Changed));
        };
        if !(self.may_undelete)(&file) {
            return Ok(FromQuarantine::Refused(Refusal::Changed));
        }
        if is_any_expired(&batches) {
            return Ok(FromQuarantine::Refused(Refusal::QuarantineEnded));
        }

        let refusal = if self.dry_run { self.predict(fid, path)? } else { self.take_out(record, fid, path)? };
        Ok(refusal
            .map_or(FromQuarantine::Undeleted { size: record.attributes.size }, FromQuarantine::Refused))
    }

    fn predict(&self, fid: Fid, path: &[u8]) -> Result<Option<Refusal>> {
        let is_taken = self.file_system.entry_at(path)?.is_some_and(|entry| entry.fid != fid);
        Ok(if is_taken { Some(Refusal::NameInUse) } else { None })
    }

    fn take_out(&self, record: &Deleted, fid: Fid, path: &[u8]) -> Result<Option<Refusal>> {
        if self.rebuilder.link(fid, path)? == Creation::NameInUse {
            return Ok(Some(Refusal::NameInUse));
        }

        // The engine marks a batch as expired before its last check. If the batch is not marked yet, that
        // check will see the new name. Otherwise, or if the file has left its batch, a request to delete the
        // file with all its names may be on its way.
        let batches = self.quarantine.batches_of(fid)?;
        if batches.is_empty() || is_any_expired(&batches) {
            return Ok(Some(Refusal::QuarantineEnded));
        }
        for batch in batches.iter().filter(|batch| batch.state != BatchState::Unfinished) {
            // This fails if the engine has just renamed the batch. The engine then removes the name itself,
            // as it does in an unfinished batch.
            if let Err(error) = self.quarantine.unlink(batch, fid) {
                tracing::debug!("{error}");
            }
        }

        let Some(Lookup::Found(entry)) = self.file_system.look_up(&[fid]).pop().transpose()? else {
            return Ok(Some(Refusal::Changed));
        };
        add_to_index(entry, self.index)?;
        self.update_records(record, fid)?;
        Ok(None)
    }

    fn update_records(&self, record: &Deleted, fid: Fid) -> Result<()> {
        if record.fid == fid {
            return self.index.drop_record_if_copy_state_is(fid, record.copy).map(drop);
        }

        // The file's own record now stands only for its name, which has not come back yet.
        self.index.compare_and_set_copy_state(record.fid, record.copy, CopyState::Undeleted(fid))?;
        if let Some(Deleted { copy: copy @ (CopyState::Absent | CopyState::Kept), .. }) =
            self.index.deleted_file(fid)?
        {
            self.index.compare_and_set_copy_state(fid, copy, CopyState::HardLinkOf(fid))?;
        }
        Ok(())
    }
}

/// Returns whether undelete would find the file of `record` in the quarantine.
pub fn is_in_quarantine(record: &Deleted, quarantine: &dyn Quarantine) -> Result<bool> {
    let Some(fid) = quarantined_fid(record) else { return Ok(false) };
    let batches = quarantine.batches_of(fid)?;
    Ok(!batches.is_empty() && !is_any_expired(&batches))
}

/// Returns the earliest time at which the file of `record` is deleted for good, or `None` if it is not in a quarantine
/// that ends by itself.
pub fn end_of_quarantine(
    record: &Deleted,
    quarantine: &dyn Quarantine,
    index: &dyn Index,
    now: Timestamp,
) -> Result<Option<Timestamp>> {
    let Some(fid) = quarantined_fid(record) else { return Ok(None) };
    let batches = quarantine.batches_of(fid)?;
    let Some(batch) = batches.iter().find(|batch| batch.state == BatchState::Quarantined) else {
        return Ok(None);
    };

    // The quarantine starts again if its rule has lost the uptime by which it was measured.
    let rule: RuleState = documents::load(index, &RuleState::key(&batch.rule))?;
    let uptime =
        rule.purge.filter(|state| state.epoch == batch.epoch).map_or(batch.start, |state| state.uptime);
    Ok(Some(now.plus(batch.period.saturating_sub(uptime.since(batch.start) + UPTIME_INTERVAL))))
}

/// Returns the FID that the file of `record` has if it is in the quarantine, or `None` if it cannot be there.
pub fn quarantined_fid(record: &Deleted) -> Option<Fid> {
    match record.copy {
        _ if record.attributes.file_type == FileType::Directory => None,
        CopyState::Absent | CopyState::Kept => Some(record.fid),
        CopyState::HardLinkOf(fid) => Some(fid),
        _ => None,
    }
}

fn is_any_expired(batches: &[QuarantineBatch]) -> bool {
    batches.iter().any(|batch| batch.state == BatchState::Expired)
}
