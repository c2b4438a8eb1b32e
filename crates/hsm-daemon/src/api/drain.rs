//! Drains the daemon: sets a *hold*, which is a named suspension of dispatch, and waits for the running
//! requests. `ctool`, the web UI and the HA manager all use these handlers.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::ConnectInfo;
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_hsm_core::{OperatorCommand, OperatorReply};
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::{Instant, sleep};

use super::{ApiResult, Context, Operator, invalid};

const MAX_NAME_BYTES: usize = 64;
const MAX_REASON_BYTES: usize = 1000;
const MAX_HOLD_SECONDS: u64 = 31 * 86_400;
const MAX_WAIT_SECONDS: u64 = 60;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct DrainBody {
    /// The name of the hold to set. A hold suspends the dispatch of requests.
    name: String,
    /// If set, the request fails unless the daemon serves this file system.
    fsname: Option<String>,
    #[serde(default)]
    reason: String,
    /// The hold (the suspension of dispatch) expires after this many seconds.
    seconds: Option<u64>,
    /// The number of seconds to wait for the running requests.
    #[serde(default)]
    wait: u64,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct UndrainBody {
    /// The name of the hold to end. A hold suspends the dispatch of requests.
    name: String,
    /// If set, the request fails unless the daemon serves this file system.
    fsname: Option<String>,
}

/// `POST /api/v1/hsm/drain`: `{"name": "upgrade", "reason": "...", "seconds": 600, "wait": 60}`.
///
/// Sets a hold, which is a named suspension of dispatch, and waits until no request is running, but at most
/// `wait` seconds (capped at `MAX_WAIT_SECONDS`). The response is also a success if that time runs out, so
/// the caller must check `running`. The hold stays in place afterwards.
pub(super) async fn drain((context, ConnectInfo(caller)): Operator, bytes: Bytes) -> ApiResult {
    let DrainBody { name, fsname, reason, seconds, wait } = body::parse(&bytes)?;
    check_hold_request(&context, &name, fsname.as_deref())?;
    if reason.len() > MAX_REASON_BYTES || reason.contains(char::is_control) {
        return Err(invalid(format!("reason: use one line of at most {MAX_REASON_BYTES} bytes")));
    }
    if seconds.is_some_and(|seconds| !(1..=MAX_HOLD_SECONDS).contains(&seconds)) {
        return Err(invalid(format!(
            "seconds: use 1 to {MAX_HOLD_SECONDS}, or omit it for a hold that does not expire"
        )));
    }

    let deadline = Instant::now() + Duration::from_secs(wait.min(MAX_WAIT_SECONDS));
    let hold =
        OperatorCommand::Hold { name: name.clone(), reason, duration: seconds.map(Duration::from_secs) };
    if let OperatorReply::Refused(why) = context.core.execute(caller.to_string(), hold).await? {
        return Err(Problem::new(ErrorKind::Conflict, why));
    }

    wait_for_running_requests(&context, &name, deadline).await
}

/// Responds when no request is running, or at the deadline. Fails if the hold (suspension of dispatch) called
/// `name` ends before that.
async fn wait_for_running_requests(context: &Context, name: &str, deadline: Instant) -> ApiResult {
    loop {
        let drain = context.core.query(|core, _| core.drain()).await?;
        // Once the hold has ended, new requests can start at any time. `running == 0` would then not prove
        // that the daemon is drained.
        if !drain.holds.iter().any(|hold| hold.name == name) {
            let why = format!(
                "the hold `{name}` expired or was ended during the drain, so it no longer suspends dispatch"
            );
            return Err(Problem::new(ErrorKind::Conflict, why));
        }
        if drain.running == 0 || Instant::now() >= deadline {
            return Ok(success(StatusCode::OK, drain));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// `POST /api/v1/hsm/undrain`: `{"name": "upgrade"}`. Ends the hold (suspension of dispatch) with this name.
/// Succeeds even if there is no such hold.
pub(super) async fn undrain((context, ConnectInfo(caller)): Operator, bytes: Bytes) -> ApiResult {
    let UndrainBody { name, fsname } = body::parse(&bytes)?;
    check_hold_request(&context, &name, fsname.as_deref())?;
    if let OperatorReply::Refused(why) =
        context.core.execute(caller.to_string(), OperatorCommand::EndHold { name }).await?
    {
        return Err(Problem::new(ErrorKind::Conflict, why));
    }
    Ok(success(StatusCode::OK, context.core.query(|core, _| core.drain()).await?))
}

/// Checks that `name` is a valid name for a hold. If `fsname` is given, also checks that this daemon serves
/// that file system.
fn check_hold_request(context: &Context, name: &str, fsname: Option<&str>) -> Result<(), Problem> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=MAX_NAME_BYTES).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return Err(invalid(format!("name: use 1 to {MAX_NAME_BYTES} letters, digits, `.`, `_` or `-`")));
    }
    match fsname {
        Some(wanted) if wanted != &*context.fsname => {
            let why = format!("this daemon serves the file system {}, not {wanted:?}", context.fsname);
            Err(Problem::new(ErrorKind::NotFound, why))
        }
        _ => Ok(()),
    }
}
