//! Asks an HSM daemon for the paths and the owners of files, because requests have only FIDs.

use std::io;
use std::time::Duration;

use coordinatool_hsm_api::FidText;
use serde::Deserialize;
use serde_json::json;

use crate::auth::{Role, User};
use crate::collect::Connection;

/// Paths are private. The same role can resolve a path in the search box.
const REQUIRED_ROLE: Role = Role::Operator;
/// The daemon ends its lookups earlier. This limits the wait for a daemon that hangs.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);

/// An element of the response of `POST /api/v1/hsm/paths`.
#[derive(Debug, Deserialize)]
pub(crate) struct FileName {
    pub fid: FidText,
    /// Relative to the mount point.
    pub path: Option<String>,
    pub uid: Option<u32>,
    /// Why the path or the owner is missing.
    pub problem: Option<String>,
}

/// The reason why no file has a name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NamesError {
    #[error("they require the role {REQUIRED_ROLE}")]
    Forbidden,
    #[error("the HSM daemon has not responded within {} s", LOOKUP_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Failed(#[from] io::Error),
}

pub(crate) async fn look_up(
    daemon: &mut Connection,
    user: &User,
    fids: &[FidText],
) -> Result<Vec<FileName>, NamesError> {
    if fids.is_empty() {
        return Ok(Vec::new());
    }
    if user.role < REQUIRED_ROLE {
        return Err(NamesError::Forbidden);
    }

    let body = json!({"fids": fids});
    let no_confirmation = "";
    let request = daemon.post("/api/v1/hsm/paths", &body, &user.name, no_confirmation);
    let response =
        tokio::time::timeout(LOOKUP_TIMEOUT, request).await.map_err(|_| NamesError::TimedOut)??;
    Ok(serde_json::from_value(response).map_err(io::Error::from)?)
}
