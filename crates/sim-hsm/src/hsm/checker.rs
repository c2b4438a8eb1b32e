//! The checks at the end of a run, after the last fault.

use std::fmt::Write as _;

use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{Action, LedgerEntry, RecordStatus};

use super::scenario::SECOND;
use super::users::UserFile;
use super::world::World;
use super::{Check, Exemption};

/// Formats a request for a failure message.
pub(super) fn describe_entry(entry: &LedgerEntry) -> String {
    format!("MDT{} {:?} {} cookie {:#x}", entry.mdt, entry.action, entry.fid, entry.cookie)
}

pub(super) fn key_of(entry: &LedgerEntry) -> RequestKey {
    RequestKey { cookie: entry.cookie, fid: entry.fid }
}

impl World {
    /// Returns whether all work has completed, so that the run can end.
    pub(super) fn finished(&self) -> bool {
        // `end_faults` schedules user actions up to a minute after the last fault.
        self.now > self.scenario.fault_period + 90 * SECOND
            && self.fs.ledger().all(|entry| entry.status.is_final() || self.only_times_out(entry))
            && self.users.iter().all(|file| self.is_satisfied(file))
            && self
                .movers
                .iter()
                .all(|m| m.attempts.is_empty() && m.shim.as_ref().is_some_and(|s| s.unacknowledged() == 0))
            && self.daemon.as_ref().is_some_and(|daemon| {
                let counters = daemon.core.counters();
                counters.pending == [0; 3] && counters.running == [0; 3] && counters.pending_cancel == 0
            })
    }

    /// Returns whether a user has nothing left to wait for on this file.
    fn is_satisfied(&self, file: &UserFile) -> bool {
        let released = file.fid.and_then(|fid| self.fs.file(fid)).is_some_and(|f| f.released());
        if file.reading { self.hangs_in_lustre(file) } else { file.retired || !released }
    }

    /// Returns whether only the MDT's timeout can end a request. This applies to an archive or remove that
    /// was running when the MDT restarted, and to a cancel whose target request is gone. The run does not
    /// wait for that timeout.
    fn only_times_out(&self, entry: &LedgerEntry) -> bool {
        let mdt = self.fs.mdts().get(entry.mdt as usize);
        entry.status == RecordStatus::Started
            && mdt.is_some_and(|mdt| mdt.is_up() && mdt.running().all(|r| r.record.cookie != entry.cookie))
    }

    /// Returns whether a reader hangs because a user cancelled a restore that the MDT had not started. The
    /// MDT then accepts no completion for it, and keeps the layout locked until its coordinator is shut down.
    fn hangs_in_lustre(&self, file: &UserFile) -> bool {
        let Some(fid) = file.fid else { return false };
        let is_abandoned = |restore: &LedgerEntry| {
            let mut cancels = self.fs.ledger().filter(|cancel| cancel.action == Action::Cancel);
            restore.status == RecordStatus::Canceled
                && cancels.any(|cancel| key_of(cancel) == key_of(restore) && cancel.accepted_ends == 0)
        };
        self.fs
            .ledger()
            .any(|entry| entry.fid == fid && entry.action == Action::Restore && is_abandoned(entry))
    }

    /// Describes the unfinished work for a failure report.
    pub(super) fn outstanding(&self) -> String {
        let mut text = String::new();
        for entry in self.fs.ledger().filter(|entry| !entry.status.is_final()) {
            let _ = writeln!(
                text,
                "{}: {:?}, sent {} times",
                describe_entry(entry),
                entry.status,
                entry.sent.len()
            );
        }
        for file in self.users.iter().filter(|file| file.reading) {
            let _ = writeln!(text, "the reader of {:?} is blocked", file.fid);
        }
        for (number, mover) in self.movers.iter().enumerate() {
            for attempt in mover.attempts.values() {
                let _ = writeln!(text, "mover{number} works on {}", attempt.item.key());
            }
        }
        if let Some(daemon) = &self.daemon {
            let _ = writeln!(text, "daemon: {:?}", daemon.core.counters());
        }
        text
    }

    /// Returns whether a user has cancelled the request.
    pub(super) fn is_cancelled(&self, entry: &LedgerEntry) -> bool {
        self.fs.ledger().any(|e| e.action == Action::Cancel && e.mdt == entry.mdt && e.cookie == entry.cookie)
    }

    /// Returns whether a restore cannot succeed because the MDT has bound it to the volatile file of a mover,
    /// and the daemon has no record of that mover.
    fn is_bound_unknown(&self, entry: &LedgerEntry) -> bool {
        self.bound_unknown.contains(&key_of(entry))
    }

    /// Checks the result of the run against the MDTs' ledger and the state of the files.
    pub(super) fn check_final_state(&mut self) -> Result {
        for entry in self.fs.ledger() {
            self.report.requests += 1;
            let forgotten = self.forgotten.contains(&(entry.mdt, entry.cookie));
            let is_left = Exemption::RequestLeftToTimeout.count_if(self.only_times_out(entry));
            let status = if is_left { RecordStatus::Canceled } else { entry.status };
            match status {
                RecordStatus::Succeed => self.report.succeeded += 1,
                RecordStatus::Failed => self.report.failed += 1,
                RecordStatus::Canceled => {
                    Check::NoRequestTimesOut.reached();
                    if forgotten {
                        self.report.forgotten_by_mdt += 1;
                        self.report.requested_again += u64::from(self.check_resubmitted(entry)?);
                    } else if self.is_cancelled(entry)
                        || entry.action == Action::Cancel
                        || Exemption::BoundRestoreTimesOut.count_if(self.is_bound_unknown(entry))
                    {
                        self.report.cancelled += 1;
                    } else {
                        return Err(Check::NoRequestTimesOut.violated(format!(
                            "{} timed out at the MDT because it made no progress",
                            describe_entry(entry)
                        )));
                    }
                }
                status => {
                    return Err(Check::AllWorkCompletes
                        .violated(format!("the request for {} has not completed: {status:?}", entry.fid)));
                }
            }

            self.check_keepalive_interval(entry)?;

            Check::OneCompletionPerStart.reached();
            if entry.accepted_ends > entry.started.max(1) {
                return Err(Check::OneCompletionPerStart.violated(format!(
                    "{} cookie {:#x} was completed more than once",
                    entry.fid, entry.cookie
                )));
            }
        }

        self.report.unaided += u64::from(self.unaided());
        Exemption::OperatorRecoversRequests.count_if(!self.unaided());

        for file in &self.users {
            if file.reading {
                let is_hung = Exemption::ReaderHangsAfterCancel.count_if(self.hangs_in_lustre(file));
                self.report.hung_in_lustre += u64::from(is_hung);
                continue;
            }
            let Some(fid) = file.fid else { continue };
            let Some(state) = self.fs.file(fid) else { continue };
            if file.retired {
                Exemption::RetiredFileIsNotRead.count_if(state.released());
                continue;
            }

            Check::ReadersGetTheirData.reached();
            if state.released() {
                return Err(Check::ReadersGetTheirData
                    .violated(format!("{fid} is still released although its user tried to read it")));
            }
        }
        Ok(())
    }
}
