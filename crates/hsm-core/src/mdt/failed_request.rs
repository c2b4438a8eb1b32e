//! A failed request in its in-memory, stored and displayed forms.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey, Target};
use serde::{Deserialize, Serialize};

use super::retries::MAX_ATTEMPTS_KEPT;
use crate::outcome::Attempt;
use crate::table::has_hint;

/// The name prefix of the store records for failed requests.
pub(super) const RECORD: &str = "letter";

/// The retry state of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The request will be resubmitted at this time.
    Waiting(Mono),
    /// The resubmission is waiting for the MDT's reply.
    Asking,
    /// A new request for the same action exists or is about to arrive.
    Alive,
    /// The request is not retried automatically, because it failed too often or cannot be resubmitted.
    Dead,
}

/// A failed request.
#[derive(Debug)]
pub struct Failure {
    /// The most recently failed request, with its original data.
    pub item: ActionItem,
    /// Only the start of the request's data is known, so it is not resubmitted automatically.
    pub truncated: bool,
    /// The most recent attempts, oldest first.
    pub attempts: VecDeque<Attempt>,
    pub failures: u32,
    /// The number of failures that do not count against `retry_limit`.
    pub(super) spared: u32,
    /// The number of resubmissions since the MDT last accepted one.
    pub asks: u32,
    /// The errno with which the MDT rejected the last resubmission.
    pub refused: Option<i32>,
    pub stage: Stage,
    /// Path of a released file of which the archive has no copy.
    pub missing: Option<String>,
    /// Path of a released file whose copy was not found, while some movers of the archive could not be tried.
    pub(super) unconfirmed: Option<String>,
    /// The movers that found no usable copy, in the order in which they were tried.
    pub(super) without_copy: Vec<String>,
    /// The key of this entry in `Failures::order`.
    pub order: u64,
}

/// The stored form of a failed request.
#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    action: u32,
    fid: String,
    dfid: String,
    cookie: u64,
    archive_id: u32,
    flags: u64,
    offset: u64,
    length: u64,
    gid: u64,
    timestamp: i64,
    data: String,
    extra: String,
    truncated: bool,
    failures: u32,
    spared: u32,
    refused: Option<i32>,
    /// `waiting`, `alive` or `dead`.
    stage: String,
    /// In the stage `waiting`, the time of the resubmission in nanoseconds since the epoch.
    due: i64,
    attempts: Vec<(u64, String, i32, i64, i64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missing: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    unconfirmed: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    without_copy: Vec<String>,
}

/// Why the stored record of a failed request cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("{0}")]
    Json(serde_json::Error),
    #[error("unsupported record version {0}")]
    Version(u32),
    #[error("invalid action {0}")]
    Action(u32),
    #[error("invalid FID `{0}`")]
    Fid(String),
    #[error("invalid base64 in the request data: {0}")]
    Data(base64::DecodeError),
    #[error("invalid stage `{0}`")]
    Stage(String),
}

impl Failure {
    pub(super) fn new(item: ActionItem, truncated: bool) -> Self {
        Self {
            item,
            truncated,
            attempts: VecDeque::new(),
            failures: 0,
            spared: 0,
            asks: 0,
            refused: None,
            stage: Stage::Dead,
            missing: None,
            unconfirmed: None,
            without_copy: Vec::new(),
            order: 0,
        }
    }

    /// Records another failed attempt.
    pub(super) fn failed(&mut self, item: ActionItem, truncated: bool, attempt: Attempt) {
        // Do not replace complete data from an earlier attempt with truncated data.
        if !truncated || self.truncated {
            self.item = item;
            self.truncated = truncated;
        }
        if self.attempts.len() >= MAX_ATTEMPTS_KEPT {
            self.attempts.pop_front();
        }
        self.attempts.push_back(attempt);
        self.failures += 1;
        self.refused = None;
    }

    /// Returns whether the failed request matches `select`.
    pub(super) fn fits(&self, target: &Target, select: &Select) -> bool {
        let (fid, kind, archive_id) = target;
        let last = self.attempts.back().map(|attempt| attempt.mover.as_str());
        (select.fids.is_empty() || select.fids.contains(fid))
            && select.cookie.is_none_or(|cookie| cookie == self.item.cookie)
            && select.action.is_none_or(|action| action == kind.action())
            && select.archive_id.is_none_or(|id| id == *archive_id)
            && select.mover.as_deref().is_none_or(|mover| last == Some(mover))
            && select.hint.as_deref().is_none_or(|hint| has_hint(&self.item.data, hint))
    }

    pub(super) fn view(&self, now: Now) -> FailedRequest {
        let last = self.attempts.back();
        FailedRequest {
            key: self.item.key(),
            action: self.item.action,
            archive_id: self.item.archive_id,
            data: self.item.data.clone(),
            failed: last.map_or(Wall(0), |attempt| attempt.failed),
            failures: self.failures,
            errno: last.map_or(0, |attempt| attempt.errno),
            mover: last.map_or_else(String::new, |attempt| attempt.mover.clone()),
            retry: if let Stage::Waiting(due) = self.stage { Some(now.wall_at(due)) } else { None },
            asking: self.stage == Stage::Asking,
            trying: self.stage == Stage::Alive,
            refused: self.refused,
            missing: self.missing.clone(),
            attempts: self.attempts.iter().cloned().collect(),
        }
    }

    pub(super) fn record_name((fid, kind, archive_id): &Target) -> String {
        format!("{RECORD}/{fid}/{}/{archive_id}", kind.action())
    }

    pub(super) fn to_record(&self, now: Now) -> String {
        let item = &self.item;
        let (stage, due) = match self.stage {
            Stage::Waiting(due) => ("waiting", now.wall_at(due).0),
            // After a crash it is unknown whether the MDT received the resubmission, so store it as due.
            Stage::Asking => ("waiting", now.wall.0),
            Stage::Alive => ("alive", 0),
            Stage::Dead => ("dead", 0),
        };
        let attempt = |attempt: &Attempt| {
            let mover = attempt.mover.clone();
            (attempt.cookie, mover, attempt.errno, attempt.sent.0, attempt.failed.0)
        };
        let record = Record {
            version: 1,
            action: item.action.hsma(),
            fid: item.fid.to_string(),
            dfid: item.dfid.to_string(),
            cookie: item.cookie,
            archive_id: item.archive_id,
            flags: item.flags,
            offset: item.extent_offset,
            length: item.extent_length,
            gid: item.gid,
            timestamp: item.timestamp,
            data: BASE64.encode(&item.data),
            extra: item.extra.to_string(),
            truncated: self.truncated,
            failures: self.failures,
            spared: self.spared,
            refused: self.refused,
            stage: stage.to_owned(),
            due,
            attempts: self.attempts.iter().map(attempt).collect(),
            missing: self.missing.clone(),
            unconfirmed: self.unconfirmed.clone(),
            without_copy: self.without_copy.clone(),
        };
        // Serializing this plain struct cannot fail.
        serde_json::to_string(&record).unwrap_or_default()
    }

    pub(super) fn from_record(value: &str, now: Now) -> Result<(Target, Self), RecordError> {
        let record: Record = serde_json::from_str(value).map_err(RecordError::Json)?;
        if record.version != 1 {
            return Err(RecordError::Version(record.version));
        }
        let action = Action::from_hsma(record.action);
        let (Some(action), Some(kind)) = (action, action.and_then(Kind::of)) else {
            return Err(RecordError::Action(record.action));
        };
        let fid = |text: &str| text.parse().map_err(|_| RecordError::Fid(text.to_owned()));
        let data = BASE64.decode(&record.data).map_err(RecordError::Data)?;
        let item = ActionItem {
            action,
            fid: fid(&record.fid)?,
            dfid: fid(&record.dfid)?,
            extent_offset: record.offset,
            extent_length: record.length,
            cookie: record.cookie,
            gid: record.gid,
            archive_id: record.archive_id,
            flags: record.flags,
            data: data.into(),
            timestamp: record.timestamp,
            extra: record.extra.into(),
        };
        let left = u64::try_from(record.due.saturating_sub(now.wall.0)).unwrap_or(0);
        let stage = match record.stage.as_str() {
            "waiting" => Stage::Waiting(Mono(now.mono.0.saturating_add(left))),
            "alive" => Stage::Alive,
            "dead" => Stage::Dead,
            other => return Err(RecordError::Stage(other.to_owned())),
        };
        let attempts = record.attempts.into_iter().map(|(cookie, mover, errno, sent, failed)| Attempt {
            cookie,
            mover,
            errno,
            sent: Wall(sent),
            failed: Wall(failed),
        });
        let failure = Self {
            missing: record.missing,
            unconfirmed: record.unconfirmed,
            without_copy: record.without_copy,
            attempts: attempts.take(MAX_ATTEMPTS_KEPT).collect(),
            failures: record.failures,
            spared: record.spared.min(record.failures),
            refused: record.refused,
            stage,
            ..Self::new(item, record.truncated)
        };
        Ok(((failure.item.fid, kind, failure.item.archive_id), failure))
    }
}

/// A failed request that is waiting for a retry or for an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedRequest {
    /// The cookie and FID of the most recently failed request.
    pub key: RequestKey,
    /// The HSM action.
    pub action: Action,
    /// Archive id.
    pub archive_id: u32,
    /// The data that the user passed with the request.
    pub data: Box<[u8]>,
    /// The time of the last failure.
    pub failed: Wall,
    /// The number of failures.
    pub failures: u32,
    /// The last error, as a positive errno.
    pub errno: i32,
    /// The mover of the last failure; empty if the request failed before it was dispatched.
    pub mover: String,
    /// When the request will be resubmitted; `None` if no retry is scheduled.
    pub retry: Option<Wall>,
    /// A resubmission is waiting for the MDT's reply.
    pub asking: bool,
    /// A new request for the same action exists or is about to arrive.
    pub trying: bool,
    /// The positive errno with which the MDT rejected the last resubmission.
    pub refused: Option<i32>,
    /// The file's path or FID, if the file is released and the archive has no copy of it.
    pub missing: Option<String>,
    /// The most recent attempts, oldest first.
    pub attempts: Vec<Attempt>,
}
