//! `/api/v1/ha`: the status, operator commands and their progress.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::{ConnectInfo, Path, Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_ha_model::command::{Accepted, Command, Denied, PowerCommand, Progress};
use coordinatool_ha_model::ids::CommandId;
use coordinatool_http::envelope::{Problem, envelope, good, no_such_verb, written};
use coordinatool_http::revision;
use coordinatool_http::revision::Revised;
use serde::{Deserialize, Serialize};

use super::sent_files::Sent;
use super::{Context, Operator, refusals};
use crate::configuration::Change;
use crate::handle::Order;
use crate::reload;

type Answer = Result<Response, Problem>;

/// The request body of a command. All members are optional.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Body {
    /// The operator's reason, which is recorded in the history.
    pub reason: Option<String>,
    /// Only report the consequences, without executing the command.
    pub dry_run: bool,
    /// Override the checks that would refuse the command (`deactivate`, `fence`, `reload`).
    pub force: bool,
    /// The destination host (`move`).
    pub to: Option<String>,
    /// The duration of the maintenance; 0 ends it (`maintenance`).
    pub seconds: Option<u64>,
    /// The power action (`power`).
    pub action: Option<PowerCommand>,
    /// A group or resource (`start`, `stop`, `clear`), or a host (`clear`).
    pub target: Option<String>,
}

const MAX_REASON_BYTES: usize = 1000;
/// The longest maintenance period: one year.
const MAX_MAINTENANCE_SECONDS: u64 = 366 * 24 * 3600;

/// Rejects a reason that is too long to store.
pub(super) fn check_reason(reason: Option<&str>) -> Result<(), Problem> {
    if reason.is_some_and(|reason| reason.len() > MAX_REASON_BYTES) {
        let error = format!("the body: reason: more than {MAX_REASON_BYTES} bytes");
        return Err(Problem::new(ErrorKind::InvalidBody, error));
    }
    Ok(())
}

impl Body {
    pub(super) fn parse(bytes: &Bytes) -> Result<Self, Problem> {
        let wrong = |error: String| Problem::new(ErrorKind::InvalidBody, format!("the body: {error}"));
        let body: Self = coordinatool_http::body::parse(bytes)?;
        check_reason(body.reason.as_deref())?;
        if body.seconds.is_some_and(|seconds| seconds > MAX_MAINTENANCE_SECONDS) {
            return Err(wrong(format!("seconds: more than {MAX_MAINTENANCE_SECONDS}")));
        }
        Ok(body)
    }

    fn time(&self) -> Result<Duration, Problem> {
        let missing = || {
            Problem::new(
                ErrorKind::InvalidRequest,
                "`seconds` is missing: give the duration of the maintenance, or 0 to end it",
            )
        };
        self.seconds.map(Duration::from_secs).ok_or_else(missing)
    }

    fn target(&self, verb: &str) -> Result<String, Problem> {
        let missing = || {
            Problem::new(
                ErrorKind::InvalidRequest,
                format!("`target` is missing: name the group or resource to {verb}"),
            )
        };
        self.target.clone().ok_or_else(missing)
    }
}

/// Lines that a handler adds before and after the consequences that the engine reports.
#[derive(Debug, Default)]
pub(super) struct Notes {
    pub before: Vec<String>,
    pub after: Vec<String>,
}

pub(super) async fn order(operator: &Operator, body: Body, command: Command) -> Answer {
    order_with_notes(operator, command, body.reason, body.dry_run, Notes::default()).await
}

pub(super) async fn order_with_notes(
    (context, ConnectInfo(caller)): &Operator,
    command: Command,
    reason: Option<String>,
    dry_run: bool,
    notes: Notes,
) -> Answer {
    let order = Order { command, by: caller.to_string(), reason, dry_run };
    respond(context.manager.order(order).await?, dry_run, notes)
}

pub(super) fn respond(
    answer: Result<Accepted, Denied>,
    dry_run: bool,
    Notes { before, after }: Notes,
) -> Answer {
    let mut accepted = answer.map_err(refusals::problem)?;
    accepted.consequences = [before, accepted.consequences, after].concat();
    Ok(good(if dry_run { StatusCode::OK } else { StatusCode::ACCEPTED }, accepted))
}

/// `GET /api/v1/ha/status`
pub async fn status(State(context): State<Context>, asked: revision::Asked) -> Answer {
    let look = || async {
        let snapshot = context.manager.status().await?;
        Ok(Revised { revision: snapshot.revision(revision::of), status: snapshot })
    };
    let Revised { status: snapshot, revision } = revision::next(asked, look).await?;
    Ok(written(snapshot.written(|status| envelope(Revised { status, revision }))))
}

/// The query parameter `wait`: the number of seconds to wait for a change.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub struct Waiting {
    wait: Option<u64>,
}

/// `GET /api/v1/ha/commands/{id}`. With `wait`, responds when the command's progress changes, or after that
/// many seconds (at most 60).
pub async fn command(
    State(context): State<Context>,
    Path(id): Path<u64>,
    Query(waiting): Query<Waiting>,
) -> Answer {
    let id = CommandId(id);
    let missing =
        || Problem::new(ErrorKind::NotFound, format!("there is no command {id}, or it ended long ago"));
    let mut changes = context.manager.changes();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(waiting.wait.unwrap_or(0).min(60));
    let first = context.manager.command(id).await?.ok_or_else(missing)?;
    let mut present = first.clone();
    while matches!(present.progress, Progress::Running { .. }) && present.progress == first.progress {
        // Also poll, because the condition that a command waits for can change without a commit.
        let look = (tokio::time::Instant::now() + Duration::from_millis(250)).min(deadline);
        match tokio::time::timeout_at(look, changes.changed()).await {
            Ok(Err(_)) => break,
            Err(_) if look >= deadline => break,
            Ok(Ok(())) | Err(_) => {}
        }
        present = context.manager.command(id).await?.ok_or_else(missing)?;
    }
    Ok(good(StatusCode::OK, present))
}

/// `POST /api/v1/ha/groups/{id}/{verb}`
pub async fn group(operator: Operator, Path((id, verb)): Path<(String, String)>, bytes: Bytes) -> Answer {
    let body = Body::parse(&bytes)?;
    let group = id.as_str().into();
    let command = match verb.as_str() {
        "manage" => Command::Manage { group },
        "unmanage" => Command::Unmanage { group },
        "move" => Command::Move { group, to: body.to.as_deref().map(Into::into) },
        "start" => Command::Start { target: id },
        "stop" => Command::Stop { target: id },
        "clear" => Command::Clear { target: Some(id) },
        "maintenance" => Command::Maintenance { target: Some(id), time: body.time()? },
        other => return Err(no_such_verb(other, "manage, unmanage, move, start, stop, clear, maintenance")),
    };
    order(&operator, body, command).await
}

/// `POST /api/v1/ha/hosts/{id}/{verb}`
pub async fn host(operator: Operator, Path((id, verb)): Path<(String, String)>, bytes: Bytes) -> Answer {
    let body = Body::parse(&bytes)?;
    let host = id.as_str().into();
    let command = match verb.as_str() {
        "activate" => Command::Activate { host },
        "deactivate" => Command::Deactivate { host, force: body.force },
        "leave" => Command::Leave { host },
        "failback" => Command::Failback { host },
        "fence" => Command::Fence { host, force: body.force },
        "reset" => Command::Reset { host },
        "power" => {
            let missing = || {
                Problem::new(
                    ErrorKind::InvalidRequest,
                    "`action` is missing: use \"on\", \"off\" or \"status\"",
                )
            };
            Command::Power { host, action: body.action.ok_or_else(missing)? }
        }
        "confirm_off" => Command::ConfirmOff { host },
        "clear" => Command::Clear { target: Some(id) },
        "maintenance" => Command::Maintenance { target: Some(id), time: body.time()? },
        other => {
            let known =
                "activate, deactivate, leave, failback, fence, reset, power, confirm_off, clear, maintenance";
            return Err(no_such_verb(other, known));
        }
    };
    order(&operator, body, command).await
}

/// `POST /api/v1/ha/{verb}`
pub async fn cluster(operator: Operator, Path(verb): Path<String>, sent: Sent, bytes: Bytes) -> Answer {
    let body = Body::parse(&bytes)?;
    let command = match verb.as_str() {
        "start" => Command::Start { target: body.target("start")? },
        "stop" => Command::Stop { target: body.target("stop")? },
        "clear" => Command::Clear { target: body.target.clone() },
        "maintenance" => Command::Maintenance { target: body.target.clone(), time: body.time()? },
        "takeover" => Command::Takeover,
        "clear_events" => Command::ClearEvents,
        "reload" => return reload_config(&operator, sent, body).await,
        other => {
            let known = "start, stop, clear, maintenance, takeover, clear_events, reload";
            return Err(no_such_verb(other, known));
        }
    };
    order(&operator, body, command).await
}

async fn reload_config((context, ConnectInfo(caller)): &Operator, Sent(sent): Sent, body: Body) -> Answer {
    let Body { reason, dry_run, force, .. } = body;
    let change = Change { by: caller.to_string(), reason, dry_run, force };
    let reloaded = reload::reload_files(&context.manager, sent, change).await?;
    Ok(good(if dry_run { StatusCode::OK } else { StatusCode::ACCEPTED }, reloaded))
}
