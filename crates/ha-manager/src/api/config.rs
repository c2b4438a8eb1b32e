//! `/api/v1/ha/config`: the configuration in force, its history, and a manager's files.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, State};
use axum::http::StatusCode;
use axum::routing::post;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_api::command::Accepted;
use coordinatool_ha_model::config::replication::{Stored, VersionNumber};
use coordinatool_http::caller::Operator;
use coordinatool_http::envelope::{Problem, success};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio::time::Instant;

use super::ApiResult;
use super::Context;
use super::commands::check_reason;
use super::sent_files::FilesFromStandby;
use crate::configuration::{WorkingCopy, blocking, invalid};

/// How long `pull` waits for a version to reach this manager's copy of the state.
const COPY_TIMEOUT: Duration = Duration::from_secs(10);
const COPY_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// `GET /api/v1/ha/config`
pub(super) async fn show(State(context): State<Context>) -> ApiResult {
    Ok(success(StatusCode::OK, context.manager.versions()?.in_force().await?))
}

/// `GET /api/v1/ha/config/history`
pub(super) async fn history(State(context): State<Context>) -> ApiResult {
    Ok(success(StatusCode::OK, context.manager.versions()?.history()))
}

/// `GET /api/v1/ha/config/diff`
pub(super) async fn diff(
    State(Context { manager, .. }): State<Context>,
    FilesFromStandby(sent): FilesFromStandby,
) -> ApiResult {
    let versions = manager.versions()?;
    let proposal = versions.read_proposal(sent, manager.config().await?).await?;
    Ok(success(StatusCode::OK, versions.compare(proposal).await?.1))
}

/// Returns the route that changes the files of the manager that receives it, whether it leads or not.
pub(super) fn local_router(files: Arc<WorkingCopy>) -> Router {
    Router::new().route("/api/v1/ha/config/pull", post(pull)).with_state(files)
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct PullBody {
    reason: Option<String>,
    dry_run: bool,
    /// The oldest acceptable version.
    version: VersionNumber,
}

async fn pull((State(files), ConnectInfo(caller)): Operator<Arc<WorkingCopy>>, bytes: Bytes) -> ApiResult {
    let PullBody { reason, dry_run, version } = coordinatool_http::body::parse(&bytes)?;
    check_reason(reason.as_deref())?;

    let stored = wait_for_version(&files, version).await?;
    let version = stored.history.number();
    let mut consequences = blocking(move || files.pull(&stored, dry_run).map_err(invalid)).await?;
    if !dry_run {
        tracing::warn!(%caller, ?reason, "updated the configuration files to version {version}");
        if consequences.is_empty() {
            consequences.push(format!("the files already match configuration version {version}"));
        }
    }
    Ok(success(StatusCode::OK, Accepted { command: None, consequences }))
}

async fn wait_for_version(files: &Arc<WorkingCopy>, version: VersionNumber) -> Result<Stored, Problem> {
    let deadline = Instant::now() + COPY_TIMEOUT;
    loop {
        let files = Arc::clone(files);
        let stored = blocking(move || Ok(files.stored())).await?;
        let stored = stored.ok_or_else(|| {
            cannot_pull(
                "this manager has no stored configuration, because it does not use etcd or has not \
                 reached it yet",
            )
        })?;

        if stored.history.number() >= version {
            return Ok(stored);
        }
        if Instant::now() >= deadline {
            return Err(cannot_pull(&format!(
                "this manager has not received version {version} from etcd; see its log"
            )));
        }
        tokio::time::sleep(COPY_POLL_INTERVAL).await;
    }
}

fn cannot_pull(why: &str) -> Problem {
    Problem::new(ErrorKind::Conflict, format!("cannot update the files: {why}"))
}
