//! Handles the progress reports and completions from copytools (`mdt_hsm_update_request_state`,
//! `hsm_cdt_request_completed`).

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{
    HP_FLAG_COMPLETED, HP_FLAG_RETRY, HS_ARCHIVED, HS_DIRTY, HS_EXISTS, HS_LOST, HS_RELEASED,
};

use super::ledger::StatusDetails;
use super::{
    Action, Answer, CdtState, ClientId, Cred, Effect, Errno, Mdt, Progress, Record, RecordStatus, Stray, Time,
};

impl Mdt {
    /// Handles `MDS_HSM_PROGRESS`. It fails with:
    /// - EPERM for an unprivileged caller;
    /// - EAGAIN while the coordinator is stopped;
    /// - ENOENT if no active request has the cookie;
    /// - EINVAL for a FID of another file, an error without the completion flag, or a range that overflows;
    /// - ECANCELED for progress on a cancelled request.
    pub(super) fn progress(
        &mut self,
        now: Time,
        client: ClientId,
        cred: &Cred,
        report: Progress,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Errno> {
        let result = self.update_request(now, client, cred, report, effects);
        match result {
            Err(Refused(refused)) if report.flags & HP_FLAG_COMPLETED != 0 => {
                let Progress { fid, cookie, errval, .. } = report;
                self.ledger.strays.push(Stray { at: now, by: client, cookie, fid, errval, refused });
            }
            _ => {}
        }
        result.unwrap_or_else(|Refused(errno)| Err(errno))
    }

    /// Applies a progress report. Returns the outer error if the MDT rejects the report. Otherwise the inner
    /// result is the reply to the copytool.
    fn update_request(
        &mut self,
        now: Time,
        client: ClientId,
        cred: &Cred,
        report: Progress,
        effects: &mut Vec<Effect>,
    ) -> Result<Result<(), Errno>, Refused> {
        if !cred.admin {
            return Err(Refused(Errno::PERM));
        }
        if self.state == CdtState::Stopped {
            return Err(Refused(Errno::AGAIN));
        }
        let completed = report.flags & HP_FLAG_COMPLETED != 0;
        let Some(running) = self.running.get_mut(report.cookie) else { return Err(Refused(Errno::NOENT)) };
        running.record.changed = now.wall;
        let action = running.record.action;
        if action != Action::Remove
            && report.errval == 0
            && report.extent.length != 0
            && !running.progress.add(report.extent)
        {
            return Err(Refused(Errno::INVAL));
        }
        let counted = if completed { self.agents.get_mut(running.client) } else { None };
        if let Some(agent) = counted {
            agent.current -= 1;
            if report.errval == 0 {
                agent.ok += 1;
            } else {
                agent.errors += 1;
            }
        }
        let record = &mut running.record;
        if action == Action::Restore && record.fid == record.dfid {
            record.dfid = report.fid;
        }
        if matches!(action, Action::Restore | Action::Archive)
            && report.fid != record.fid
            && report.fid != record.dfid
        {
            return Err(Refused(Errno::INVAL));
        }
        if report.errval != 0 && !completed {
            return Err(Refused(Errno::INVAL));
        }
        let canceled = running.cancel.is_some();
        self.ledger.reported(running.record.entry, now, client, completed);
        if completed {
            return Ok(self.complete(now, client, report, effects));
        }
        Ok(if canceled { Err(Errno::CANCELED) } else { Ok(()) })
    }

    /// Completes an active request. Returns the reply for the copytool, which can be an error even though the
    /// completion took effect.
    fn complete(
        &mut self,
        now: Time,
        client: ClientId,
        report: Progress,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Errno> {
        let Some(running) = self.running.get(report.cookie) else { return Err(Errno::NOENT) };
        let original = running.record.clone();
        let bytes = running.progress.total();
        // For a cancelled request, the completion applies to the cancel's record, because the request's own
        // record is already CANCELED.
        let mut record = running.cancel.clone().unwrap_or_else(|| original.clone());
        let before = self.files.get(&original.fid).map(|file| (file.hsm.flags, file.archived_version));
        let Completed { status, errval, result } = self.apply(report, &original, effects);
        if let (Action::Restore, 0, Some((flags, archived_version))) = (original.action, errval, before) {
            self.last_restore = Some(CompletedRestore { record: original, flags, archived_version });
        }

        let mut result = result;
        if !record.status.is_final() {
            record.status = status;
            let errno = (errval != 0).then_some(Errno(errval));
            if !self.write_record(now, &record, StatusDetails { errno, by: Some(client), bytes }) {
                result = result.and(Err(Errno::NOENT));
            }
        }
        self.forget_running(report.cookie);
        self.thread.event = true;
        result
    }

    /// Applies a completion to the file and determines the record's new status.
    fn apply(&mut self, report: Progress, request: &Record, effects: &mut Vec<Effect>) -> Completed {
        let policy = self.params.policy;
        let fid = request.fid;
        let mut errval = report.errval;
        let mut result = Ok(());
        let exists = self.files.contains_key(&fid);
        let mut status = RecordStatus::Succeed;
        if errval != 0 {
            status = match Errno(errval) {
                // A copytool without cancel support reports ENOSYS. The MDT cannot distinguish this case from
                // other failures, so it marks the record as FAILED.
                Errno::NOSYS => {
                    errval = Errno::CANCELED.0;
                    RecordStatus::Failed
                }
                Errno::CANCELED => RecordStatus::Succeed,
                _ if policy.no_retry_action || report.flags & HP_FLAG_RETRY == 0 || !exists => {
                    RecordStatus::Failed
                }
                _ => RecordStatus::Waiting,
            };
            let dirties = self.config.behaviour.failed_archive_dirties
                && request.action == Action::Archive
                && Errno(errval) != Errno::ALREADY;
            match self.files.get_mut(&fid) {
                Some(file) if dirties && file.has(HS_ARCHIVED) => file.hsm.flags |= HS_DIRTY,
                _ => {}
            }
        } else if let Some(file) = self.files.get_mut(&fid) {
            match request.action {
                Action::Archive => {
                    file.archived_version = report.data_version;
                    file.hsm.flags |= HS_ARCHIVED;
                    file.hsm.flags &= !(HS_LOST | HS_DIRTY);
                }
                Action::Restore => file.archived_version = report.data_version,
                Action::Remove => file.hsm.flags &= !(HS_ARCHIVED | HS_EXISTS | HS_LOST),
                Action::Cancel => {}
            }
        }
        if request.action == Action::Restore {
            if errval == 0 && exists {
                result = self.swap_layouts(fid, request.dfid, effects);
                if let Err(errno) = result {
                    if policy.no_retry_action {
                        status = RecordStatus::Failed;
                    }
                    errval = errno.0;
                }
            }
            // A restore that will be retried keeps its lock, so readers continue to wait.
            if status != RecordStatus::Waiting {
                self.end_restore(fid, effects);
            }
        }
        Completed { status, errval, result }
    }

    /// Moves the volatile file's data to the file, and gets that file's HSM flags in exchange (`hsm_swap_layouts`). Fails
    /// with ENOENT if the volatile file was closed.
    fn swap_layouts(&mut self, fid: Fid, volatile: Fid, effects: &mut Vec<Effect>) -> Result<(), Errno> {
        if fid == volatile {
            // The copytool never reported a volatile file. A real MDT would deadlock on its own layout lock.
            return Err(Errno::DEADLK);
        }
        let version = {
            let source = self.find_mut(volatile)?;
            std::mem::take(&mut source.data_version)
        };
        let file = self.find_mut(fid)?;
        let old_flags = file.hsm.flags;
        file.hsm.flags &= !(HS_RELEASED | HS_DIRTY);
        file.data_version = version;
        self.find_mut(volatile)?.hsm.flags = old_flags;
        effects.push(Effect::SwapLayouts { fid, volatile });
        Ok(())
    }

    /// Undoes the last successful restore, as a crash before its commit does. What users have written since then belongs to
    /// the volatile file, or is lost if that file is closed. Call this while the MDT is down.
    pub(super) fn undo_last_restore(&mut self, now: Time, effects: &mut Vec<Effect>) {
        let Some(CompletedRestore { record, flags, archived_version }) = self.last_restore.take() else {
            return;
        };
        let (fid, volatile) = (record.fid, record.dfid);
        let Some(file) = self.files.get_mut(&fid) else { return };

        file.hsm.flags = flags;
        file.archived_version = archived_version;
        let data_version = std::mem::take(&mut file.data_version);
        if let Some(source) = self.files.get_mut(&volatile) {
            source.hsm.flags = 0;
            source.data_version = data_version;
            effects.push(Effect::CopyData { from: fid, to: volatile });
        }
        effects.push(Effect::DropData { fid });

        let record = Record { status: RecordStatus::Started, dfid: fid, ..record };
        self.write_record(now, &record, StatusDetails::BY_MDT);
    }

    /// Releases the layout lock of a restore and replies to the blocked readers (`cdt_restore_handle_del`).
    pub(super) fn end_restore(&mut self, fid: Fid, effects: &mut Vec<Effect>) {
        if !self.restores.remove(&fid) {
            return;
        }
        let released = self.files.get(&fid).is_none_or(|file| file.released());
        let result = if released { Err(Errno::NODATA) } else { Ok(Answer::Done) };
        self.answer_blocked(fid, result, effects);
    }

    /// Replies to all calls that are blocked on a file.
    pub(super) fn answer_blocked(
        &mut self,
        fid: Fid,
        result: Result<Answer, Errno>,
        effects: &mut Vec<Effect>,
    ) {
        self.blocked.retain(|blocked| {
            if blocked.fid == fid {
                let id = blocked.id;
                let client = blocked.client;
                let result = result.clone();
                effects.push(Effect::Reply { id, client, result });
            }
            blocked.fid != fid
        });
    }
}

/// A restore's record, and the state of its file, just before its completion.
#[derive(Debug, Clone)]
pub(super) struct CompletedRestore {
    record: Record,
    flags: u32,
    archived_version: u64,
}

/// The error for a rejected report. Even a rejected report may have updated the agent's counters and the time
/// of the last progress.
struct Refused(Errno);

struct Completed {
    status: RecordStatus,
    /// The report's error, or the MDT's own.
    errval: u16,
    /// The reply for the copytool.
    result: Result<(), Errno>,
}
