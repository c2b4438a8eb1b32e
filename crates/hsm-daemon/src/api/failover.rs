//! The failover routes of the API, and the responses of a standby to all other routes.

use std::time::{Duration, Instant};

use axum::body::Bytes;
use axum::extract::{ConnectInfo, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::prometheus::{Kind, Page};
use coordinatool_hsm_core::ops::{DaemonRole, Failover, SwitchedOver, Switchover};
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use tokio::sync::oneshot;

use super::{ApiResult, Context, Operator};
use crate::failover::{Handle, SwitchoverRequest, View};

/// The routes that a standby answers itself.
const STANDBY_PATHS: [&str; 3] = ["/api/v1/hsm/failover", "/metrics", "/api/v1/openapi.json"];
/// How long a switchover waits for the next daemon to serve. This is shorter than the timeout of `ctool`.
const SWITCHOVER_TIMEOUT: Duration = Duration::from_secs(20);

/// Middleware that rejects an API request if the request needs the HSM queue and this daemon is not serving
/// that queue.
pub(super) async fn require_active(State(context): State<Context>, request: Request, next: Next) -> Response {
    let Some(view) = context.failover.as_ref().map(|handle| handle.view.borrow().clone()) else {
        return next.run(request).await;
    };
    if view.serves_here() || STANDBY_PATHS.contains(&request.uri().path()) {
        return next.run(request).await;
    }

    // `Location` tells a client where the active daemon serves the same request.
    let mut response = standby_problem(&view).into_response();
    let address = view.other_active.and_then(|active| active.identity.api_address);
    let path = request.uri().path_and_query().map_or("/", |path| path.as_str());
    if let Some(Ok(location)) =
        address.map(|address| HeaderValue::try_from(format!("https://{address}{path}")))
    {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

fn standby_problem(view: &View) -> Problem {
    let name = &view.status.name;
    let text = match (&view.other_active, view.status.role, &view.status.redis_error) {
        (Some(active), ..) => format!("{name} is a standby; the active daemon is {}", active.name),
        (None, DaemonRole::Active, _) => {
            format!("{name} is becoming active and is still recovering the queue")
        }
        (None, _, Some(error)) => format!("{name} is a standby and cannot find an active daemon: {error}"),
        (None, _, None) => format!("{name} is a standby, and no daemon is active yet"),
    };
    Problem::new(ErrorKind::Standby, text)
}

fn failover_handle(context: &Context) -> Result<&Handle, Problem> {
    let text = "failover is off; set `failover on` in coordinatool.conf to run a standby daemon";
    context.failover.as_ref().ok_or_else(|| Problem::new(ErrorKind::Conflict, text))
}

/// `GET /api/v1/hsm/failover`
pub(super) async fn status(State(context): State<Context>) -> ApiResult {
    Ok(success(StatusCode::OK, &failover_handle(&context)?.view.borrow().status))
}

/// `POST /api/v1/hsm/switchover`: `{"to": NAME}`. Responds when the next daemon is serving.
///
/// Fails if no daemon serves after `SWITCHOVER_TIMEOUT`, or if another daemon than the chosen standby does.
/// The switchover is not undone in either case.
pub(super) async fn switchover((State(context), ConnectInfo(caller)): Operator, bytes: Bytes) -> ApiResult {
    let Switchover { to } = body::parse(&bytes)?;
    let Handle { mut view, switchovers } = failover_handle(&context)?.clone();
    let started_at = Instant::now();
    let before = view.borrow().status.clone();

    // The active daemon chooses the standby and stops serving. If this daemon is a standby, it drops the
    // request, which also drops `reply`.
    let (reply, choice) = oneshot::channel();
    let _ = switchovers.send(SwitchoverRequest { who: caller.to_string(), to, reply }).await;
    let Ok(choice) = choice.await else { return Err(standby_problem(&view.borrow())) };
    let chosen = choice.map_err(|error| Problem::new(ErrorKind::Conflict, error))?;

    // The next term has a higher epoch, whichever daemon serves it.
    let next_term = view.wait_for(|view| view.status.serving && view.status.epoch > before.epoch);
    let Ok(Ok(after)) = tokio::time::timeout(SWITCHOVER_TIMEOUT, next_term).await else {
        let seconds = SWITCHOVER_TIMEOUT.as_secs();
        let text = format!(
            "{} has stopped serving, but {chosen} is not serving after {seconds} s; see the log of {chosen}",
            before.name
        );
        return Err(Problem::new(ErrorKind::Internal, text));
    };

    let Failover { active, epoch, .. } = after.status.clone();
    let to = active.unwrap_or_default();
    if to != chosen {
        let text = format!("{chosen} did not take over, and {to} is active instead; see the log of {chosen}");
        return Err(Problem::new(ErrorKind::Internal, text));
    }
    let took_ms = u64::try_from(started_at.elapsed().as_millis()).unwrap_or(u64::MAX);
    Ok(success(
        StatusCode::OK,
        SwitchedOver { from: before.name, to, epoch: epoch.unwrap_or_default(), took_ms },
    ))
}

/// Adds the failover metrics, which every daemon serves.
pub(super) fn metrics(page: &mut Page, status: &Failover) {
    let is_active = status.role == DaemonRole::Active;

    let help = "1 if this daemon is the active one, 0 if it is a standby.";
    page.single("lustre_hsm_failover_active", Kind::Gauge, help, f64::from(is_active));
    let help = "The epoch of the active daemon, or 0 if no daemon is active. It increases at each takeover.";
    page.single("lustre_hsm_failover_epoch", Kind::Gauge, help, status.epoch.unwrap_or_default().0 as f64);
    let healthy = status.standbys().filter(|standby| standby.healthy).count();
    page.single(
        "lustre_hsm_failover_healthy_standbys",
        Kind::Gauge,
        "Standbys that could take over.",
        healthy as f64,
    );
    let help = "1 if this daemon is active but does not dispatch remove requests at present, otherwise 0.";
    page.single("lustre_hsm_failover_removes_held", Kind::Gauge, help, f64::from(status.removes_held));
    let help = "1 if the daemon in the label is running and can reach redis and Lustre, otherwise 0. This \
                is the view of the daemon that serves these metrics.";
    page.family("lustre_hsm_failover_daemon_healthy", Kind::Gauge, help);
    for daemon in &status.daemons {
        let role = if daemon.role == DaemonRole::Active { "active" } else { "standby" };
        page.value(&[("daemon", &daemon.name), ("role", role)], u8::from(daemon.healthy));
    }
}
