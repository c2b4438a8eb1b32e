//! HALO's HTTP paths, with HALO's JSON, messages and status codes, for scripts that were written for HALO
//! (commit a0fa0b9).

use std::time::Duration;

use axum::Json;
use axum::extract::{ConnectInfo, Path, State};
use axum::http::StatusCode;
use coordinatool_ha_api::command::{Accepted, Progress};
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::status::{GroupStatus, HostState, ResourceStatus, SeenState};
use coordinatool_ha_model::command::Command;
use coordinatool_http::envelope;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::refusals::error_kind;
use super::{Context, Operator};
use crate::handle::{CommandDenied, EventFilter, Manager, OperatorCommand};

/// These messages are HALO's and must not change.
const NO_GROUP: &str = "Resource group not found.";
const NOT_MANAGED: &str = "The specified command can only be used when running in managed mode.";
const NO_COMMAND: &str = "Unsupported command.";

/// A response in HALO's format: empty on success, or else a status code and a message.
type HaloResult<T = ()> = Result<T, (StatusCode, String)>;

/// The response to `GET /status` in HALO's format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct HaloStatus {
    resources: Vec<serde_json::Value>,
    hosts: Vec<serde_json::Value>,
    events: Vec<serde_json::Value>,
}

/// `GET /status`
pub(super) async fn status(State(context): State<Context>) -> HaloResult<Json<HaloStatus>> {
    // HALO returns all events. Its client hides the events from before the last `clear` event.
    let filter = EventFilter { since: Some(i64::MIN), limit: usize::MAX, ..EventFilter::default() };
    let snapshot = context.manager.detailed_status().await.map_err(internal)?;
    let (events, _) = context.manager.events(filter).await.map_err(internal)?;
    Ok(Json(to_halo_status(&snapshot.status, &events)))
}

/// Converts the status and the events to HALO's format.
pub(super) fn to_halo_status(status: &DetailedStatus, events: &[Event]) -> HaloStatus {
    let resources =
        status.groups.iter().flat_map(|group| group.resources.iter().map(|one| to_halo_resource(group, one)));
    let hosts = status.hosts.iter().map(|host| {
        let connected = host.state == HostState::Connected;
        json!({"id": host.id, "active": host.active, "connected": connected, "fenced": host.fenced})
    });
    let events = events.iter().map(|event| {
        json!({
            "timestamp": timestamp(event.at),
            "event": event.event,
            "obj_id": event.object,
            "comment": event.comment,
        })
    });
    HaloStatus { resources: resources.collect(), hosts: hosts.collect(), events: events.collect() }
}

fn to_halo_resource(group: &GroupStatus, resource: &ResourceStatus) -> serde_json::Value {
    let children = group.resources.iter().filter(|other| other.parent.as_ref() == Some(&resource.id));
    let by_host = resource.on.iter().map(|(host, seen)| {
        let status = match seen.state {
            SeenState::Running | SeenState::Degraded | SeenState::Stopping => "Running",
            SeenState::Stopped | SeenState::Starting => "Stopped",
            SeenState::Error => "Error",
            SeenState::Unknown => "Unknown",
        };
        (host.to_string(), json!({"status": status, "comment": seen.comment}))
    });
    json!({
        "id": resource.id,
        "kind": resource.kind,
        "parameters": resource.parameters,
        "status": by_host.collect::<serde_json::Map<_, _>>(),
        "managed": group.managed,
        "home_host": group.home,
        "failover_host": group.failover.first(),
        "dependents": children.map(|child| &child.id).collect::<Vec<_>>(),
        "exclusive": true,
    })
}

/// Formats a time as `2026-11-20 23:20:45.494048554`, in the local time zone.
fn timestamp(nanos: i64) -> String {
    timestamp_in(nanos, jiff::tz::TimeZone::system())
}

fn timestamp_in(nanos: i64, zone: jiff::tz::TimeZone) -> String {
    let Ok(at) = jiff::Timestamp::from_nanosecond(i128::from(nanos)) else { return String::new() };
    at.to_zoned_datetime(zone).strftime("%Y-%m-%d %H:%M:%S.%9N").to_string()
}

/// The body of `PATCH /resources/{root}`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(super) struct Managed {
    managed: bool,
    comment: Option<String>,
}

/// `PATCH /resources/{root}`
pub(super) async fn resource(
    operator: Operator,
    Path(root): Path<String>,
    Json(body): Json<Managed>,
) -> HaloResult {
    let (context, _) = &operator;
    let snapshot = context.manager.detailed_status().await.map_err(internal)?;
    let status = &snapshot.status;
    let groups = &status.groups;
    if !groups.iter().any(|group| group.id.as_str() == root) {
        let is_child = groups.iter().flat_map(|group| &group.resources).any(|one| one.id.as_str() == root);
        let text = if is_child { "Specify root resource ID." } else { NO_GROUP };
        return Err((StatusCode::NOT_FOUND, text.to_owned()));
    }
    if !status.managed {
        return Err((StatusCode::CONFLICT, NOT_MANAGED.to_owned()));
    }

    let group = root.as_str().into();
    let command = if body.managed { Command::Manage { group } } else { Command::Unmanage { group } };
    submit(&operator, command, body.comment).await.map(drop)
}

/// The body of `POST /hosts/{id}`.
#[derive(Debug, Clone, Deserialize, JsonSchema)]
pub(super) struct HostCommand {
    #[schemars(extend("enum" = ["failback", "fence", "activate", "deactivate", "reset"]))]
    command: String,
    force: Option<bool>,
    comment: Option<String>,
}

/// `POST /hosts/{id}`. Responds to `fence` when the command has ended, without a time limit, and to any other
/// command as soon as it is accepted.
pub(super) async fn host(
    operator: Operator,
    Path(id): Path<String>,
    Json(body): Json<HostCommand>,
) -> HaloResult {
    let (context, _) = &operator;
    let snapshot = context.manager.detailed_status().await.map_err(internal)?;
    if !snapshot.status.hosts.iter().any(|host| host.id.as_str() == id) {
        return Err((StatusCode::NOT_FOUND, "Host not found.".to_owned()));
    }

    let host = id.as_str().into();
    let force = body.force.unwrap_or(false);
    let command = match body.command.as_str() {
        "failback" => Command::Failback { host },
        "fence" => Command::Fence { host, force },
        "activate" => Command::Activate { host },
        "deactivate" => Command::Deactivate { host, force },
        "reset" => Command::Reset { host },
        _ => return Err((StatusCode::BAD_REQUEST, NO_COMMAND.to_owned())),
    };

    // A manager in observe mode does not act on hosts.
    if !snapshot.status.managed {
        return Err((StatusCode::CONFLICT, NOT_MANAGED.to_owned()));
    }

    // HALO responds to `fence` only after the host is powered off.
    let is_fence = matches!(command, Command::Fence { .. });
    match submit(&operator, command, body.comment).await?.command {
        Some(id) if is_fence => wait_for_command(&context.manager, id).await,
        _ => Ok(()),
    }
}

/// `POST /clear_events`
pub(super) async fn clear_events(operator: Operator) -> HaloResult {
    submit(&operator, Command::ClearEvents, None).await.map(drop)
}

fn internal(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
}

async fn submit(
    (context, ConnectInfo(caller)): &Operator,
    command: Command,
    reason: Option<String>,
) -> HaloResult<Accepted> {
    let command = OperatorCommand { command, by: caller.to_string(), reason, dry_run: false };
    let decision = context.manager.submit(command).await.map_err(internal)?;
    decision
        .map_err(|CommandDenied { denied, .. }| (envelope::status(error_kind(denied.kind)), denied.message))
}

async fn wait_for_command(manager: &Manager, id: CommandId) -> HaloResult {
    let mut changes = manager.changes();
    loop {
        let Some(command) = manager.command(id).await.map_err(internal)? else { return Ok(()) };
        match command.progress {
            Progress::Running { .. } => {}
            Progress::Done { .. } => return Ok(()),
            Progress::Failed { reason } => return Err((StatusCode::CONFLICT, reason)),
        }
        let _ = tokio::time::timeout(Duration::from_secs(1), changes.changed()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_written_as_halo_does() {
        for (nanos, text) in [
            (0, "1970-01-01 00:00:00.000000000"),
            (1_763_680_845_494_048_554, "2025-11-20 23:20:45.494048554"),
            (951_782_400_000_000_001, "2000-02-29 00:00:00.000000001"),
            (-1, "1969-12-31 23:59:59.999999999"),
        ] {
            assert_eq!(timestamp_in(nanos, jiff::tz::TimeZone::UTC), text);
        }
    }
}
