//! Handles HSM requests from users (mdt_hsm.c, mdt_hsm_cdt_client.c, mdt_hsm_cdt_actions.c).

use std::collections::BTreeSet;
use std::sync::Arc;

use lustreapi_sys::Fid;

use super::ledger::StatusDetails;
use super::{
    Action, CdtState, Cred, CurrentAction, Errno, Extent, File, LogIndex, Mdt, ROOT_FID, Record,
    RecordStatus, Time, UserRequest, directory_sequence, mdt_index_of,
};

pub(super) fn is_directory(fid: Fid) -> bool {
    fid == ROOT_FID || mdt_index_of(fid).is_some_and(|mdt| fid.seq == directory_sequence(mdt))
}

/// One item of a user request, before it is logged.
struct RequestItem {
    fid: Fid,
    extent: Extent,
    /// For a cancel, the cookie of the request to cancel, or 0 if none was found.
    cookie: u64,
}

impl Mdt {
    /// Handles `MDS_HSM_REQUEST` (`mdt_hsm_request`). Items before a failed item stay logged. It fails with:
    /// - EAGAIN while the coordinator is stopped;
    /// - ENOENT for a missing file;
    /// - EPERM if a request mask or the file's state forbids the action;
    /// - EPROTO for a restore of part of a file;
    /// - ENODATA for a restore that was logged under the NonBlockingRestore policy.
    pub(super) fn request(&mut self, now: Time, cred: &Cred, request: UserRequest) -> Result<(), Errno> {
        if request.items.is_empty() {
            return Ok(());
        }
        if self.state == CdtState::Stopped {
            return Err(Errno::AGAIN);
        }
        let mut seen = BTreeSet::new();
        let unique = request.items.iter().filter(|(fid, _)| seen.insert(*fid));
        let mut wanted: Vec<RequestItem> =
            unique.map(|(fid, extent)| RequestItem { fid: *fid, extent: *extent, cookie: 0 }).collect();
        if wanted.iter().any(|item| mdt_index_of(item.fid).is_none() || item.fid.oid == 0) {
            return Err(Errno::INVAL);
        }
        let mut archive_id = request.archive_id;
        if request.action == Action::Cancel {
            archive_id = self.find_cancel_targets(&mut wanted, archive_id);
        }
        let data: Arc<[u8]> = request.data.as_slice().into();
        let result = self.record_all(now, cred, &request, archive_id, &data, &wanted);
        if matches!(result, Ok(()) | Err(Errno::NODATA)) {
            self.thread.event = true;
        }
        result
    }

    /// For each cancel in `wanted`, finds the last waiting or started request for the same file, and copies
    /// that request's cookie to the cancel (`hsm_find_compatible_cb`). Returns `archive_id`. If `archive_id`
    /// is 0, returns the archive id of the first request found instead.
    fn find_cancel_targets(&self, wanted: &mut [RequestItem], mut archive_id: u32) -> u32 {
        for record in self.log.iter().filter(|r| !r.status.is_final() && r.action != Action::Cancel) {
            for item in wanted.iter_mut().filter(|item| item.fid == record.fid) {
                item.cookie = record.cookie;
                if archive_id == 0 {
                    archive_id = record.archive_id;
                }
            }
        }
        archive_id
    }

    /// Checks and logs each item of a request (`mdt_hsm_register_hal`).
    fn record_all(
        &mut self,
        now: Time,
        cred: &Cred,
        request: &UserRequest,
        list_archive_id: u32,
        data: &Arc<[u8]>,
        wanted: &[RequestItem],
    ) -> Result<(), Errno> {
        let action = request.action;
        for item in wanted {
            if action == Action::Cancel && item.cookie == 0 {
                continue;
            }
            let mut archive_id = list_archive_id;
            match self.files.get(&item.fid) {
                // Directories never need an HSM action (`hsm_action_is_needed`).
                None if is_directory(item.fid) => continue,
                // A privileged caller may still remove the archived copy of a deleted file.
                None if cred.admin && matches!(action, Action::Remove | Action::Cancel) => {}
                None => return Err(Errno::NOENT),
                Some(file) => {
                    self.permission(cred, file, action)?;
                    if action != Action::Cancel {
                        if !file.needs(action, request.flags) {
                            continue;
                        }
                        if !file.allows(action, archive_id) {
                            return Err(Errno::PERM);
                        }
                        if archive_id == 0 {
                            archive_id = self.archive_of(file);
                        }
                    }
                    if action == Action::Restore {
                        if item.extent.offset != 0 {
                            return Err(Errno::PROTO);
                        }
                        if !self.restores.insert(item.fid) {
                            continue;
                        }
                    }
                }
            }
            self.record_add(
                now,
                Record {
                    index: LogIndex::default(),
                    entry: 0,
                    action,
                    fid: item.fid,
                    dfid: item.fid,
                    cookie: item.cookie,
                    archive_id,
                    flags: request.flags,
                    extent: item.extent,
                    data: Arc::clone(data),
                    status: RecordStatus::Waiting,
                    changed: now.wall,
                },
            );
        }
        if action == Action::Restore && self.params.policy.non_blocking_restore {
            return Err(Errno::NODATA);
        }
        Ok(())
    }

    /// Returns the file's archive id, or the default if it has none.
    pub(super) fn archive_of(&self, file: &File) -> u32 {
        if file.hsm.archive_id != 0 { file.hsm.archive_id } else { self.params.default_archive_id }
    }

    /// Checks the caller against the request masks (`hsm_action_permission`).
    fn permission(&self, cred: &Cred, file: &File, action: Action) -> Result<(), Errno> {
        if cred.admin {
            return Ok(());
        }
        let mask = if cred.uid == file.uid {
            self.params.user_request_mask
        } else if cred.gids.contains(&file.gid) {
            self.params.group_request_mask
        } else {
            self.params.other_request_mask
        };
        if mask & (1 << action.hsma()) != 0 { Ok(()) } else { Err(Errno::PERM) }
    }

    /// Logs a request as WAITING. Every action except a cancel gets the next cookie (`mdt_agent_record_add`).
    pub(super) fn record_add(&mut self, now: Time, record: Record) {
        if self.last_cookie == 0 {
            let last = self.log.iter().rev().find(|record| record.action != Action::Cancel);
            self.last_cookie = last.map_or_else(|| first_cookie(now), |record| record.cookie);
        }
        let cookie = if record.action == Action::Cancel {
            record.cookie
        } else {
            self.last_cookie += 1;
            self.last_cookie
        };
        let status = RecordStatus::Waiting;
        let mut record =
            Record { cookie, status, changed: now.wall, entry: self.ledger.entries.len(), ..record };
        record.index = self.log.append(record.clone());
        self.ledger.logged(self.config.index, now, &record);
    }

    /// Writes a record's status.
    pub(super) fn set_status(
        &mut self,
        now: Time,
        index: LogIndex,
        status: RecordStatus,
        details: StatusDetails,
    ) {
        if let Some(record) = self.log.get_mut(index) {
            record.status = status;
            record.changed = now.wall;
            self.ledger.status(record.entry, now, status, details);
        }
    }

    /// Writes the status and data FID of an in-memory record back to the log (`mdt_hsm_agent_modify_record`).
    /// Returns false if the record is no longer in the log.
    pub(super) fn write_record(&mut self, now: Time, copy: &Record, details: StatusDetails) -> bool {
        let Some(record) = self.log.get_mut(copy.index) else { return false };
        record.status = copy.status;
        record.dfid = copy.dfid;
        record.changed = now.wall;
        self.ledger.status(record.entry, now, copy.status, details);
        true
    }

    /// Returns the file's first waiting or started request (`mdt_hsm_get_action`).
    pub(super) fn current_action(&self, fid: Fid) -> CurrentAction {
        let wanted = |record: &&Record| {
            record.fid == fid && !record.status.is_final() && record.action != Action::Cancel
        };
        let Some(record) = self.log.iter().find(wanted) else {
            return CurrentAction { action: None, running: false, location: Extent::NONE };
        };
        let running = record.status == RecordStatus::Started;
        let mut location = record.extent;
        let moved = if running { self.running.get(record.cookie) } else { None };
        if let Some(moved) = moved {
            location.length = moved.progress.total();
        }
        CurrentAction { action: Some(record.action), running, location }
    }
}

/// Returns the initial value of the cookie counter for an empty log. The first cookie is this value plus 1.
pub(super) fn first_cookie(now: Time) -> u64 {
    u64::try_from(now.wall).unwrap_or(0).max(1)
}
