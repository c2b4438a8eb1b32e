//! The ledger: the true history of every request, which tests check against.

use lustreapi_sys::Fid;
use serde::{Serialize, Serializer};

use super::{Action, ClientId, Errno, LogIndex, Record, RecordStatus, Time};

/// The history of one MDT's requests and reports. It survives restarts and the removal of records from the
/// log.
#[derive(Debug, Clone, Default, Serialize)]
pub struct Ledger {
    /// Every record ever logged, in order. Never removed.
    pub entries: Vec<LedgerEntry>,
    /// The completions that the MDT rejected.
    pub strays: Vec<Stray>,
}

/// The history of one request, which is one record of the log.
#[derive(Debug, Clone, Serialize)]
pub struct LedgerEntry {
    /// Index of the MDT.
    pub mdt: u32,
    /// The request's cookie. A cancel has the cookie of the request that it cancels.
    pub cookie: u64,
    #[serde(serialize_with = "as_text")]
    pub fid: Fid,
    pub action: Action,
    /// The archive id, or 0 if unknown.
    pub archive_id: u32,
    /// Flags of the request.
    pub flags: u64,
    /// Opaque data that the user attached to the request.
    pub data: Vec<u8>,
    /// The record's position in the log.
    pub index: LogIndex,
    /// When the request was submitted.
    pub created: Time,
    /// The time and recipient of every action list that carried the request. Resends, retries and restarts
    /// add entries.
    pub sent: Vec<(Time, ClientId)>,
    /// How many times the record was set to STARTED.
    pub started: u32,
    /// The number of accepted progress reports, including keepalives but not completions.
    pub progress: u64,
    /// The time and sender of the last accepted progress report or completion.
    pub last_progress: Option<(Time, ClientId)>,
    /// The longest time that the MDT waited for an accepted report, in nanoseconds. Each wait starts when the
    /// MDT sends the request or accepts the previous report, whichever is later.
    pub longest_silence: u64,
    /// The clients that reported progress or completion, in order of their first report.
    pub reporters: Vec<ClientId>,
    /// The number of accepted completions. It exceeds 1 only if a retry or restart ran the request again.
    pub accepted_ends: u32,
    /// The number of CANCELs that `hsm_control=purge` sent for the request. They have no record of their own.
    pub purge_cancels: u32,
    /// The record's current status.
    pub status: RecordStatus,
    /// The result, once the request has completed.
    pub end: Option<End>,
    /// When the record was removed from the log.
    pub purged: Option<Time>,
}

/// The result of a completed request.
#[derive(Debug, Clone, Serialize)]
pub struct End {
    pub at: Time,
    /// The record's final status.
    pub status: RecordStatus,
    /// The error from the copytool or the MDT, or `None` on success.
    pub errno: Option<Errno>,
    /// The client that completed the request, or `None` if the MDT did (timeout, purge, cancel or
    /// incompatible file state).
    pub by: Option<ClientId>,
    /// Bytes reported as copied.
    pub bytes: u64,
}

/// A completion that the MDT rejected.
#[derive(Debug, Clone, Serialize)]
pub struct Stray {
    pub at: Time,
    /// The client that reported the completion.
    pub by: ClientId,
    pub cookie: u64,
    #[serde(serialize_with = "as_text")]
    pub fid: Fid,
    /// The errno in the completion, or 0 for success.
    pub errval: u16,
    /// The error with which the MDT rejected the completion.
    pub refused: Errno,
}

/// The details that the ledger stores with a status change.
#[derive(Debug, Clone, Copy)]
pub(super) struct StatusDetails {
    pub errno: Option<Errno>,
    pub by: Option<ClientId>,
    pub bytes: u64,
}

impl StatusDetails {
    /// A change that the MDT made itself, without an error.
    pub const BY_MDT: StatusDetails = StatusDetails { errno: None, by: None, bytes: 0 };
}

impl Ledger {
    /// Adds an entry for a newly logged record and returns the entry's index.
    pub(super) fn logged(&mut self, mdt: u32, now: Time, record: &Record) -> usize {
        self.entries.push(LedgerEntry {
            mdt,
            cookie: record.cookie,
            fid: record.fid,
            action: record.action,
            archive_id: record.archive_id,
            flags: record.flags,
            data: record.data.to_vec(),
            index: record.index,
            created: now,
            sent: Vec::new(),
            started: 0,
            progress: 0,
            last_progress: None,
            longest_silence: 0,
            reporters: Vec::new(),
            accepted_ends: 0,
            purge_cancels: 0,
            status: record.status,
            end: None,
            purged: None,
        });
        self.entries.len() - 1
    }

    fn with(&mut self, entry: usize, change: impl FnOnce(&mut LedgerEntry)) {
        if let Some(entry) = self.entries.get_mut(entry) {
            change(entry);
        }
    }

    /// Records that an action list with this request was sent.
    pub(super) fn sent(&mut self, entry: usize, now: Time, client: ClientId) {
        self.with(entry, |entry| entry.sent.push((now, client)));
    }

    /// Records that a purge sent a CANCEL for this request.
    pub(super) fn purge_sent(&mut self, entry: usize) {
        self.with(entry, |entry| entry.purge_cancels += 1);
    }

    /// Records that the request was removed from the log.
    pub(super) fn purged(&mut self, entry: usize, now: Time) {
        self.with(entry, |entry| entry.purged = Some(now));
    }

    /// Records a status change.
    pub(super) fn status(&mut self, entry: usize, now: Time, status: RecordStatus, details: StatusDetails) {
        self.with(entry, |entry| {
            entry.status = status;
            if status == RecordStatus::Started {
                entry.started += 1;
            }
            let StatusDetails { errno, by, bytes } = details;
            entry.end = status.is_final().then_some(End { at: now, status, errno, by, bytes });
        });
    }

    /// Records an accepted progress report or completion.
    pub(super) fn reported(&mut self, entry: usize, now: Time, client: ClientId, ended: bool) {
        self.with(entry, |entry| {
            let before = entry.last_progress.map(|(at, _)| at).max(entry.sent.last().map(|(at, _)| *at));
            if let Some(before) = before {
                entry.longest_silence = entry.longest_silence.max(now.mono.saturating_sub(before.mono));
            }
            entry.last_progress = Some((now, client));
            if ended {
                entry.accepted_ends += 1;
            } else {
                entry.progress += 1;
            }
            if !entry.reporters.contains(&client) {
                entry.reporters.push(client);
            }
        });
    }
}

fn as_text<S: Serializer>(fid: &Fid, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(fid)
}
