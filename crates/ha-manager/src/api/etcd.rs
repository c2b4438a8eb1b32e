//! `POST /api/v1/ha/etcd/{verb}`: detaches or attaches the manager that receives the request, whether it is
//! the leader or a standby.

use axum::Router;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::StatusCode;
use axum::routing::post;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_api::command::Accepted;
use coordinatool_http::caller::Operator;
use coordinatool_http::envelope::{Problem, no_such_verb, success};

use super::ApiResult;
use super::commands::Body;
use crate::configuration::blocking;
use crate::restart::EtcdSwitch;

const DETACH_CONSEQUENCES: &[&str] = &[
    "this manager continues alone with its local copy of the state, and the agents reject all \
         other managers",
    "if another leader has made decisions since this manager last reached etcd, they are missing from the \
     local copy of the state",
    "if any host uses self_protection, make sure that no other manager is running",
];
const ATTACH_CONSEQUENCES: &[&str] =
    &["this manager will write its state to etcd, and will not manage any resource until etcd responds"];

pub(super) fn router(switch: Option<EtcdSwitch>) -> Router {
    Router::new().route("/api/v1/ha/etcd/{verb}", post(detach_or_attach)).with_state(switch)
}

/// Detaches this manager from etcd, or attaches it. Unless it is a dry run, this stores the setting and makes
/// the manager process restart shortly afterwards.
async fn detach_or_attach(
    (State(switch), ConnectInfo(caller)): Operator<Option<EtcdSwitch>>,
    Path(verb): Path<String>,
    bytes: Bytes,
) -> ApiResult {
    let Body { dry_run, reason, .. } = Body::parse(&bytes)?;
    let should_detach = match verb.as_str() {
        "detach" => true,
        "attach" => false,
        other => return Err(no_such_verb(other, "detach, attach")),
    };
    let switch = switch.ok_or_else(|| conflict("this manager was started without `cluster.etcd`"))?;

    // The setting is a file in the state directory, so reading and writing it can block.
    let status = blocking(move || {
        if switch.is_detached() == should_detach {
            return Err(conflict(format!("this manager is already {verb}ed")));
        }
        if dry_run {
            return Ok(StatusCode::OK);
        }

        tracing::warn!(%caller, ?reason, "etcd {verb}");
        switch.store_and_restart(should_detach).map_err(|error| {
            conflict(format!("cannot store the etcd setting in the state directory: {error}"))
        })?;
        Ok(StatusCode::ACCEPTED)
    })
    .await?;

    // The engine is not involved, so there is no command to wait for.
    let consequences = if should_detach { DETACH_CONSEQUENCES } else { ATTACH_CONSEQUENCES };
    let consequences = consequences.iter().map(ToString::to_string).collect();
    Ok(success(status, Accepted { command: None, consequences }))
}

fn conflict(why: impl ToString) -> Problem {
    Problem::new(ErrorKind::Conflict, why)
}
