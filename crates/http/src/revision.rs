//! Long polling for status changes. Each status has a revision number, which is a checksum of its content, so
//! no code has to remember to increment it.

use std::time::Duration;

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use coordinatool_base::api_error::ErrorKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::envelope::Problem;

/// The interval at which the status is checked during a long poll.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const MAX_WAIT_SECONDS: u64 = 60;

/// A status with its revision number.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "Revised{T}")]
pub struct Revised<T> {
    /// The status document.
    #[serde(flatten)]
    pub status: T,
    /// Changes whenever the status changes.
    pub revision: u32,
}

/// Computes the revision number of a status.
pub fn of(shown: &impl Serialize) -> u32 {
    // Serialization fails only for maps with non-string keys, and a status contains none.
    crc32fast::hash(&serde_json::to_vec(shown).unwrap_or_default())
}

/// `?revision=N&wait=SECONDS`
#[derive(Debug, Deserialize)]
pub struct KnownRevision {
    revision: Option<u32>,
    wait: Option<u64>,
}

/// The extractor for the long-polling query parameters.
pub type PollQuery = Result<Query<KnownRevision>, QueryRejection>;

/// Polls the status until its revision differs from the one that the client sent, or until the wait expires.
/// Returns the latest status.
pub async fn next<T, Fetch>(query: PollQuery, fetch: impl Fn() -> Fetch) -> Result<Revised<T>, Problem>
where
    Fetch: Future<Output = Result<Revised<T>, Problem>>,
{
    let Query(known) = query.map_err(|wrong| Problem::new(ErrorKind::InvalidRequest, wrong.body_text()))?;
    let deadline =
        Instant::now() + Duration::from_secs(known.wait.unwrap_or(MAX_WAIT_SECONDS).min(MAX_WAIT_SECONDS));
    loop {
        let present = fetch().await?;
        if known.revision != Some(present.revision) || Instant::now() >= deadline {
            return Ok(present);
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + POLL_INTERVAL)).await;
    }
}
