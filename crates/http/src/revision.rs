//! A number in each status that can be waited for. It is a checksum of what the status shows, so no change can be forgotten.

use std::time::Duration;

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use coordinatool_base::api_error::ErrorKind;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::envelope::Problem;

/// How often a status that is waited for is looked at.
const LOOK: Duration = Duration::from_millis(500);
/// The longest wait, in seconds.
const MAX_WAIT: u64 = 60;

/// A status with its number.
#[derive(Serialize)]
pub struct Revised<T> {
    /// The status document.
    #[serde(flatten)]
    pub status: T,
    /// Changes whenever the status changes.
    pub revision: u32,
}

/// The number of what is shown.
pub fn of(shown: &impl Serialize) -> u32 {
    // A status has no maps with keys that are no text, which is all that could fail.
    crc32fast::hash(&serde_json::to_vec(shown).unwrap_or_default())
}

/// `?revision=N&wait=SECONDS`
#[derive(Debug, Deserialize)]
pub struct Known {
    revision: Option<u32>,
    wait: Option<u64>,
}

/// What a request says of that.
pub type Asked = Result<Query<Known>, QueryRejection>;

/// The first status whose number is not the known one, or the last one when the time is over.
pub async fn next<T, Look>(asked: Asked, look: impl Fn() -> Look) -> Result<Revised<T>, Problem>
where
    Look: Future<Output = Result<Revised<T>, Problem>>,
{
    let Query(known) = asked.map_err(|wrong| Problem::new(ErrorKind::InvalidRequest, wrong.body_text()))?;
    let deadline = Instant::now() + Duration::from_secs(known.wait.unwrap_or(MAX_WAIT).min(MAX_WAIT));
    loop {
        let present = look().await?;
        if known.revision != Some(present.revision) || Instant::now() >= deadline {
            return Ok(present);
        }
        tokio::time::sleep_until(deadline.min(Instant::now() + LOOK)).await;
    }
}
