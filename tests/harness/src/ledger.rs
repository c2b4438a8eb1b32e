//! The embedded MDTs' own record of every request, which tests treat as the truth.

use serde::Deserialize;

/// The state of a request in the MDT's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub enum Status {
    /// Not yet sent to a copytool.
    #[serde(alias = "WAITING")]
    Waiting,
    /// Sent to a copytool.
    #[serde(alias = "STARTED")]
    Started,
    #[serde(alias = "FAILED")]
    Failed,
    /// Cancelled, or timed out.
    #[serde(alias = "CANCELED", alias = "Canceled")]
    Cancelled,
    #[serde(alias = "SUCCEED", alias = "Succeed")]
    Succeeded,
}

/// A request that an MDT has received.
#[derive(Debug, Clone, Deserialize)]
pub struct Entry {
    /// Index of the MDT.
    pub mdt: u32,
    /// The request's cookie. A cancel has the cookie of the request that it cancels.
    pub cookie: u64,
    /// The file, without brackets: `0x200000402:0x1:0x0`.
    #[serde(deserialize_with = "fid_without_brackets")]
    pub fid: String,
    /// `ARCHIVE`, `RESTORE`, `REMOVE`, `CANCEL`.
    pub action: String,
    /// The archive id, or 0 if unknown.
    pub archive_id: u32,
    /// Flags of the request.
    pub flags: u64,
    /// The user's `--data` value.
    pub data: Vec<u8>,
    /// The number of accepted progress reports, not counting the completion.
    pub progress: u64,
    /// The number of completions that the MDT accepted.
    pub accepted_ends: u32,
    pub status: Status,
    /// The result, once the request has completed.
    pub end: Option<End>,
    /// How often the request was sent to a copytool.
    #[serde(deserialize_with = "length", rename = "sent")]
    pub deliveries: usize,
}

impl Entry {
    /// Returns whether the request is in a final state.
    pub fn has_ended(&self) -> bool {
        !matches!(self.status, Status::Waiting | Status::Started)
    }

    /// Returns the request's errno, or 0 if it succeeded or has not completed.
    pub fn errno(&self) -> u16 {
        self.end.as_ref().and_then(|end| end.errno).unwrap_or(0)
    }
}

/// The result of a request.
#[derive(Debug, Clone, Deserialize)]
pub struct End {
    /// The errno from the copytool or the MDT, or `None` on success.
    pub errno: Option<u16>,
    /// Bytes reported as copied.
    pub bytes: u64,
}

/// A completion that an MDT rejected.
#[derive(Debug, Clone, Deserialize)]
pub struct Stray {
    pub cookie: u64,
    /// The FID, without brackets.
    #[serde(deserialize_with = "fid_without_brackets")]
    pub fid: String,
    /// The errno in the completion, or 0 for success.
    pub errval: u16,
    /// The errno with which the MDT rejected it.
    pub refused: u16,
}

fn fid_without_brackets<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let text = String::deserialize(deserializer)?;
    Ok(text.trim_matches(['[', ']']).to_owned())
}

fn length<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<usize, D::Error> {
    Ok(Vec::<serde::de::IgnoredAny>::deserialize(deserializer)?.len())
}
