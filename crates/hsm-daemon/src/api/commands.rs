//! API handlers for operator commands. Each responds only after the command's effects are durable.

use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::time::Wall;
use coordinatool_hsm_core::ops::{CancelReport, Lock, Select};
use coordinatool_hsm_core::{OperatorCommand, OperatorReply};
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, no_such_verb, success};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ApiResult, Operator, invalid};

/// Default number of example requests in the response to a cancel command.
const DEFAULT_EXAMPLES: usize = 20;
const MAX_EXAMPLES: usize = 1000;
/// Maximum length of a mover id in a command.
const MAX_MOVER_ID_BYTES: usize = 255;

/// Executes a command and converts its result to a response.
async fn execute((context, ConnectInfo(caller)): &Operator, command: OperatorCommand) -> ApiResult {
    let reply = context.core.execute(caller.to_string(), command).await?;
    let now = context.core.query(|_, now| now.wall).await?;
    respond(reply, now)
}

/// The result of a command on failed requests.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct SelectedCount {
    /// The number of failed requests that the command has selected.
    selected: u64,
}

/// Converts the coordinator's reply to an HTTP response.
pub(super) fn respond(reply: OperatorReply, now: Wall) -> ApiResult {
    match reply {
        OperatorReply::Done => Ok(success(StatusCode::OK, ())),
        OperatorReply::Refused(why) => Err(Problem::new(ErrorKind::Conflict, why)),
        OperatorReply::Cancel(report) => Ok(success(StatusCode::OK, CancelReport::new(&report, now))),
        OperatorReply::Letters(count) => Ok(success(StatusCode::OK, SelectedCount { selected: count })),
        OperatorReply::Reconciled(report) => Ok(success(StatusCode::OK, report)),
    }
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LockBody {
    lock: Lock,
}

/// `POST /api/v1/hsm/lock`: `{"lock": "unlocked"|"locked"|"quit"}`.
pub(super) async fn lock(operator: Operator, bytes: Bytes) -> ApiResult {
    let lock = body::parse::<LockBody>(&bytes)?.lock;
    execute(&operator, OperatorCommand::Lock(lock.into())).await
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct CancelBody {
    select: Select,
    /// Only counts the selected requests.
    preview: bool,
    /// The maximum number of selected requests that the response lists.
    examples: Option<usize>,
}

/// `POST /api/v1/hsm/cancel`: `{"select": {...}, "preview": true, "examples": 20}`.
pub(super) async fn cancel(operator: Operator, bytes: Bytes) -> ApiResult {
    let body: CancelBody = body::parse(&bytes)?;
    let select = selection(&body.select, body.preview)?;
    let examples = body.examples.unwrap_or(DEFAULT_EXAMPLES).min(MAX_EXAMPLES);
    execute(&operator, OperatorCommand::Cancel { select, preview: body.preview, examples }).await
}

/// Validates and converts a selection. An empty selection matches all requests, so it requires `all` unless
/// this is a preview.
fn selection(select: &Select, is_preview: bool) -> Result<coordinatool_hsm_core::views::Select, Problem> {
    if select.all && !select.is_everything() {
        return Err(invalid("all: cannot be combined with a filter"));
    }
    if select.is_everything() && !select.all && !is_preview {
        return Err(invalid("select: no filter was given; use {\"all\": true} to select all requests"));
    }
    select.to_core().map_err(invalid)
}

/// A mover's maximum number of concurrent requests. `null` removes the limit.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(extend("required" = ["max"]))]
pub(super) struct LimitBody {
    // Makes the field required, although it may be `null`.
    #[serde(deserialize_with = "Option::deserialize")]
    max: Option<u32>,
}

/// `POST /api/v1/hsm/movers/{id}/{verb}`: `drain`, `undrain`, `release`, and `limit` with `{"max": N}`.
pub(super) async fn mover(
    operator: Operator,
    Path((mover, verb)): Path<(String, String)>,
    bytes: Bytes,
) -> ApiResult {
    let most = if verb == "limit" {
        body::parse::<LimitBody>(&bytes)?.max
    } else {
        body::nothing(&bytes)?;
        None
    };
    if mover.is_empty() || mover.len() > MAX_MOVER_ID_BYTES {
        return Err(invalid(format!("a mover id must be 1 to {MAX_MOVER_ID_BYTES} bytes long")));
    }

    let command = match verb.as_str() {
        "drain" => OperatorCommand::Drain { mover, on: true },
        "undrain" => OperatorCommand::Drain { mover, on: false },
        "limit" => OperatorCommand::Limit { mover, most },
        "release" => OperatorCommand::Release { mover },
        other => return Err(no_such_verb(other, "drain, undrain, limit, release")),
    };
    execute(&operator, command).await
}

/// `POST /api/v1/hsm/archives/{id}/resume`
pub(super) async fn resume(operator: Operator, Path(archive_id): Path<u32>, bytes: Bytes) -> ApiResult {
    body::nothing(&bytes)?;
    execute(&operator, OperatorCommand::Resume { archive_id }).await
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeadLettersBody {
    select: Select,
}

/// `POST /api/v1/hsm/dead-letters/{verb}`: `retry`, `forget`; `{"select": {...}}`.
pub(super) async fn dead_letters(operator: Operator, Path(verb): Path<String>, bytes: Bytes) -> ApiResult {
    let body: DeadLettersBody = body::parse(&bytes)?;
    let select = selection(&body.select, false)?;
    let command = match verb.as_str() {
        "retry" => OperatorCommand::Retry { select },
        "forget" => OperatorCommand::Forget { select },
        other => return Err(no_such_verb(other, "retry, forget")),
    };
    execute(&operator, command).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selecting_all_requests_must_be_explicit() {
        let nothing = Select::default();
        let all = Select { all: true, ..Select::default() };
        let some = Select { archive_id: Some(2), ..Select::default() };
        let both = Select { all: true, ..some.clone() };
        assert!(selection(&nothing, false).unwrap_err().errors[0].contains("all"));
        assert!(selection(&nothing, true).is_ok() && selection(&all, false).is_ok());
        assert_eq!(selection(&some, false).unwrap().archive_id, Some(2));
        assert!(selection(&both, true).is_err());
    }
}
