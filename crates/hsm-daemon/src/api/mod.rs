//! The HTTP API of the HSM daemon: `/api/v1/hsm` and `/metrics`.
//!
//! The API runs on a dedicated thread and accesses the coordinator in short steps through [`CoreHandle`], so
//! that API clients cannot delay movers. The modules `status` and `queries` have read-only handlers,
//! `commands` has the operator commands, and `metrics` serves Prometheus.

mod commands;
mod drain;
pub mod events;
mod failover;
mod lustre_alerts;
mod mdts;
mod metrics;
mod openapi;
mod paths;
mod queries;
mod reconcile;
mod reconcile_alerts;
mod requests;
mod rules;
pub mod sockets;
mod status;
mod users;
mod workload;

use std::sync::Arc;

use axum::Router;
use axum::response::Response;
use axum::routing::{get, post};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_hsm_core::{Coordinator, TopWalk};
use coordinatool_http::caller::Groups;
use coordinatool_http::envelope::Problem;
use coordinatool_http::{envelope, serve};

use crate::handle::{CoreHandle, Stopping};
use crate::reconcile::Reconciler;

/// State shared by all handlers.
#[derive(Debug, Clone)]
pub struct Context {
    /// Processes the MDTs' request listings for reconciliation.
    pub intake: Reconciler,
    pub core: CoreHandle,
    pub fsname: Arc<str>,
    /// Description of the store, or empty if there is none.
    pub store: Arc<str>,
    /// When the daemon started, in nanoseconds since the epoch.
    pub started: i64,
    /// Subscribers of the event stream.
    pub follow: Arc<events::EventSubscribers>,
    /// The election, if `failover` is on.
    pub failover: Option<crate::failover::Handle>,
}

type Operator = coordinatool_http::caller::Operator<Context>;
type ApiResult = Result<Response, Problem>;

/// Builds the error response for an invalid request.
fn invalid(error: impl ToString) -> Problem {
    Problem::new(ErrorKind::InvalidRequest, error)
}

impl Context {
    /// Collects statistics on queues and movers, in steps short enough for the main loop. `most` limits the
    /// number of batches and owners in the result.
    async fn walk(&self, most: usize) -> Result<TopWalk, Stopping> {
        let mut walk = TopWalk::new(most);
        loop {
            let step = move |core: &Coordinator, now| {
                let finished = core.top_step(&mut walk, now);
                (walk, finished)
            };
            let (advanced, finished) = self.core.query(step).await?;
            if finished {
                return Ok(advanced);
            }
            walk = advanced;
        }
    }
}

impl From<Stopping> for Problem {
    fn from(stopping: Stopping) -> Self {
        Self::new(ErrorKind::Stopping, stopping)
    }
}

/// Builds the router of the admin API.
pub(crate) fn router(context: Context) -> Router {
    let versioned = Router::new()
        .route("/hsm/status", get(status::status))
        .route("/hsm/requests", get(requests::requests))
        .route("/hsm/explain", get(queries::explain))
        .route("/hsm/history", get(queries::history))
        .route("/hsm/top", get(queries::top))
        .route("/hsm/workload", get(workload::workload))
        .route("/hsm/files", get(workload::files))
        .route("/hsm/movers", get(queries::movers))
        .route("/hsm/seen-movers", get(queries::seen_movers))
        .route("/hsm/dead-letters", get(queries::dead_letters))
        .route("/hsm/events", get(events::events))
        .route("/hsm/failover", get(failover::status))
        .route("/hsm/switchover", post(failover::switchover))
        .route("/hsm/paths", post(paths::paths))
        .route("/hsm/lock", post(commands::lock))
        .route("/hsm/drain", post(drain::drain))
        .route("/hsm/undrain", post(drain::undrain))
        .route("/hsm/cancel", post(commands::cancel))
        .route("/hsm/movers/{id}/{verb}", post(commands::mover))
        .route("/hsm/archives/{id}/resume", post(commands::resume))
        .route("/hsm/dead-letters/{verb}", post(commands::dead_letters))
        .route("/hsm/reconcile/run", post(reconcile::run))
        .route("/openapi.json", get(openapi::document));

    // A listing is processed as a stream, so the size limit of other bodies does not apply to it.
    let streamed = Router::new().route("/api/v1/hsm/reconcile", post(reconcile::reconcile));
    let streamed = streamed.method_not_allowed_fallback(envelope::no_such_method);

    let all = Router::new()
        .nest("/api/v1", versioned)
        .route("/metrics", get(metrics::metrics))
        .fallback(envelope::no_such_path)
        .method_not_allowed_fallback(envelope::no_such_method);
    let require_active = axum::middleware::from_fn_with_state(context.clone(), failover::require_active);
    serve::with_whole_bodies(all).merge(streamed).layer(require_active).with_state(context)
}

/// Serves the API and the metrics for as long as the daemon runs.
pub async fn run(
    socket: Option<std::os::unix::net::UnixListener>,
    metrics: Option<std::net::TcpListener>,
    groups: Groups,
    context: Context,
) {
    tokio::task::spawn_local(events::watch_alerts(context.clone()));
    let local = async {
        let Some(socket) = socket else { return };
        match tokio::net::UnixListener::from_std(socket) {
            Ok(socket) => serve::serve(socket, router(context.clone()), groups).await,
            Err(error) => tracing::error!("cannot serve the API: {error}"),
        }
    };
    let tcp_metrics = async {
        let Some(socket) = metrics else { return };
        match tokio::net::TcpListener::from_std(socket) {
            Ok(socket) => serve::metrics(socket, get(metrics::metrics).with_state(context.clone())).await,
            Err(error) => tracing::error!("cannot serve metrics: {error}"),
        }
    };
    tokio::join!(local, tcp_metrics);
}
