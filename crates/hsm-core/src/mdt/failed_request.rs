//! A failed request in its in-memory, stored and displayed forms.

use std::collections::VecDeque;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::action::{Action, ActionItem, Kind, RequestKey, Target};
use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};

use super::retries::MAX_ATTEMPTS_KEPT;
use crate::outcome::Attempt;
use crate::table::has_hint;

/// The name prefix of the store records for failed requests.
pub(super) const RECORD: &str = "letter";
const RECORD_VERSION: u32 = 1;

// The names of the retry stages in a record.
const STORED_WAITING: &str = "waiting";
const STORED_RETRYING: &str = "alive";
const STORED_GIVEN_UP: &str = "dead";

/// The retry state of a failed request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryStage {
    /// The request will be resubmitted at this time.
    Waiting(Mono),
    /// The resubmission is waiting for the MDT's reply.
    Resubmitting,
    /// A new request for the same action exists or is about to arrive.
    Retrying,
    /// The request is not retried automatically, because it failed too often or cannot be resubmitted.
    GivenUp,
}

/// A failed request.
#[derive(Debug)]
pub(crate) struct Failure {
    /// The most recently failed request, with its original data.
    pub item: ActionItem,
    /// Only the start of the request's data is known, so it is not resubmitted automatically.
    pub truncated: bool,
    /// The most recent attempts, oldest first.
    pub attempts: VecDeque<Attempt>,
    pub failures: u32,
    /// The number of failures that do not count against `retry_limit`.
    pub(super) uncounted_failures: u32,
    /// The number of resubmissions since the MDT last accepted one.
    pub resubmission_count: u32,
    /// The errno with which the MDT rejected the last resubmission.
    pub refused: Option<i32>,
    pub stage: RetryStage,
    /// The path of the file, if the file is released and the archive has no copy of it.
    pub path_of_lost_copy: Option<String>,
    /// Path of a released file whose copy was not found, while some movers of the archive could not be tried.
    pub(super) path_of_unfound_copy: Option<String>,
    /// The movers that found no usable copy, in the order in which they were tried.
    pub(super) tried_movers: Vec<String>,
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
    #[serde(rename = "spared")]
    uncounted_failures: u32,
    refused: Option<i32>,
    /// `waiting`, `alive` or `dead`.
    stage: String,
    /// In the stage `waiting`, the time of the resubmission in nanoseconds since the epoch.
    #[serde(rename = "due")]
    retry_at: i64,
    attempts: Vec<AttemptRecord>,
    #[serde(rename = "missing", default, skip_serializing_if = "Option::is_none")]
    path_of_lost_copy: Option<String>,
    #[serde(rename = "unconfirmed", default, skip_serializing_if = "Option::is_none")]
    path_of_unfound_copy: Option<String>,
    #[serde(rename = "without_copy", default, skip_serializing_if = "Vec::is_empty")]
    tried_movers: Vec<String>,
}

impl Record {
    fn item(&self, kind: Kind) -> Result<ActionItem, RecordError> {
        let data = BASE64.decode(&self.data).map_err(RecordError::Data)?;
        Ok(ActionItem {
            action: kind.action(),
            fid: parse_fid(&self.fid)?,
            dfid: parse_fid(&self.dfid)?,
            extent_offset: self.offset,
            extent_length: self.length,
            cookie: self.cookie,
            gid: self.gid,
            archive_id: self.archive_id,
            flags: self.flags,
            data: data.into(),
            timestamp: self.timestamp,
            extra: self.extra.as_str().into(),
        })
    }

    fn stage(&self, now: Now) -> Result<RetryStage, RecordError> {
        match self.stage.as_str() {
            STORED_WAITING => {
                let left_ns = u64::try_from(self.retry_at.saturating_sub(now.wall.0)).unwrap_or(0);
                Ok(RetryStage::Waiting(Mono(now.mono.0.saturating_add(left_ns))))
            }
            STORED_RETRYING => Ok(RetryStage::Retrying),
            STORED_GIVEN_UP => Ok(RetryStage::GivenUp),
            other => Err(RecordError::Stage(other.to_owned())),
        }
    }
}

fn parse_fid(text: &str) -> Result<Fid, RecordError> {
    text.parse().map_err(|_| RecordError::Fid(text.to_owned()))
}

/// The stored form of an [`Attempt`], with its fields in their order.
type AttemptRecord = (u64, String, i32, i64, i64);

fn attempt_to_record(attempt: &Attempt) -> AttemptRecord {
    (attempt.cookie, attempt.mover.clone(), attempt.errno, attempt.sent.0, attempt.failed.0)
}

fn attempt_from_record((cookie, mover, errno, sent, failed): AttemptRecord) -> Attempt {
    Attempt { cookie, mover, errno, sent: Wall(sent), failed: Wall(failed) }
}

/// Why the stored record of a failed request cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum RecordError {
    #[error("{0}")]
    Json(#[source] serde_json::Error),
    #[error("unsupported record version {0}")]
    Version(u32),
    #[error("invalid action {0}")]
    Action(u32),
    #[error("invalid FID `{0}`")]
    Fid(String),
    #[error("invalid base64 in the request data: {0}")]
    Data(#[source] base64::DecodeError),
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
            uncounted_failures: 0,
            resubmission_count: 0,
            refused: None,
            stage: RetryStage::GivenUp,
            path_of_lost_copy: None,
            path_of_unfound_copy: None,
            tried_movers: Vec::new(),
            order: 0,
        }
    }

    /// Records another failed attempt.
    pub(super) fn add_attempt(&mut self, item: ActionItem, truncated: bool, attempt: Attempt) {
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
            retry: if let RetryStage::Waiting(due) = self.stage { Some(now.wall_at(due)) } else { None },
            asking: self.stage == RetryStage::Resubmitting,
            trying: self.stage == RetryStage::Retrying,
            refused: self.refused,
            missing: self.path_of_lost_copy.clone(),
            attempts: self.attempts.iter().cloned().collect(),
        }
    }

    pub(super) fn record_name((fid, kind, archive_id): &Target) -> String {
        format!("{RECORD}/{fid}/{}/{archive_id}", kind.action())
    }

    /// Returns the value of the failed request's store record, as JSON.
    pub(super) fn to_record(&self, now: Now) -> String {
        let item = &self.item;
        // The monotonic clock does not survive a restart, so the time of a retry is stored as a wall-clock
        // time.
        let (stage, retry_at) = match self.stage {
            RetryStage::Waiting(at) => (STORED_WAITING, Some(now.wall_at(at))),
            // After a crash it is unknown whether the MDT received the resubmission, so store it as due.
            RetryStage::Resubmitting => (STORED_WAITING, Some(now.wall)),
            RetryStage::Retrying => (STORED_RETRYING, None),
            RetryStage::GivenUp => (STORED_GIVEN_UP, None),
        };

        let record = Record {
            version: RECORD_VERSION,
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
            uncounted_failures: self.uncounted_failures,
            refused: self.refused,
            stage: stage.to_owned(),
            retry_at: retry_at.map_or(0, |at| at.0),
            attempts: self.attempts.iter().map(attempt_to_record).collect(),
            path_of_lost_copy: self.path_of_lost_copy.clone(),
            path_of_unfound_copy: self.path_of_unfound_copy.clone(),
            tried_movers: self.tried_movers.clone(),
        };

        // Serializing this plain struct cannot fail.
        serde_json::to_string(&record).unwrap_or_default()
    }

    /// Parses a store record into a failed request and its key in the list (file, action and archive id). A
    /// retry whose time has passed is due at once.
    pub(super) fn from_record(value: &str, now: Now) -> Result<(Target, Self), RecordError> {
        let record: Record = serde_json::from_str(value).map_err(RecordError::Json)?;
        if record.version != RECORD_VERSION {
            return Err(RecordError::Version(record.version));
        }

        // The action is stored as Lustre's number for it. A cancel has no kind, and is never a failed
        // request.
        let kind =
            Action::from_hsma(record.action).and_then(Kind::of).ok_or(RecordError::Action(record.action))?;
        let item = record.item(kind)?;
        let stage = record.stage(now)?;
        let target = (item.fid, kind, item.archive_id);

        // Limit the values, so that a damaged record cannot break the assumptions of the retry code.
        let failure = Self {
            attempts: record.attempts.into_iter().take(MAX_ATTEMPTS_KEPT).map(attempt_from_record).collect(),
            uncounted_failures: record.uncounted_failures.min(record.failures),
            failures: record.failures,
            path_of_lost_copy: record.path_of_lost_copy,
            path_of_unfound_copy: record.path_of_unfound_copy,
            tried_movers: record.tried_movers,
            refused: record.refused,
            stage,
            ..Self::new(item, record.truncated)
        };
        Ok((target, failure))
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
