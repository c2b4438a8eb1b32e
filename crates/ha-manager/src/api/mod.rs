//! The HTTP API of the HA manager. The native API is under `/api/v1`. The module `halo` serves HALO's paths
//! with HALO's responses.

mod commands;
mod config;
mod etcd;
mod events;
mod halo;
mod inventory;
mod job_commands;
mod jobs;
mod metrics;
mod new_file_system;
mod openapi;
mod parameters;
mod refusals;
mod rules;
pub(crate) mod sent_files;
mod standby;
mod storage;

use std::path::PathBuf;

use axum::Router;
use axum::response::Response;
use axum::routing::{MethodRouter, get, patch, post};
use coordinatool_http::serve::with_whole_bodies;
use coordinatool_http::{caller, envelope, remote, serve, stream};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::spawn_local;

use crate::handle::Manager;
use crate::restart::EtcdSwitch;

/// The state that all request handlers share.
#[derive(Debug, Clone)]
pub struct Context {
    pub manager: Manager,
    /// The file that `reload` reads.
    pub config_file: PathBuf,
    followers: stream::Followers,
}

impl Context {
    pub fn new(manager: Manager, config_file: PathBuf) -> Self {
        Self { manager, config_file, followers: stream::Followers::default() }
    }
}

type Operator = caller::Operator<Context>;
type ApiResult = Result<Response, envelope::Problem>;

/// Returns the router with all routes of the API.
pub fn router(context: Context) -> Router {
    let native = cluster_routes().merge(command_routes()).merge(file_system_routes());
    Router::new()
        .nest("/api/v1", native.route("/openapi.json", get(openapi::document)))
        .merge(halo_routes())
        .route("/metrics", get(metrics::metrics))
        .fallback(envelope::no_such_path)
        .with_state(context)
}

fn cluster_routes() -> Router<Context> {
    Router::new()
        .route("/ha/status", get(commands::status))
        .route("/ha/config", get(config::show))
        .route("/ha/config/diff", get(config::diff))
        .route("/ha/config/history", get(config::history))
        .route("/ha/events", get(events::list))
        .route("/ha/events/stream", get(events::stream))
        .route("/ha/groups/{id}/{verb}", post(commands::group))
        .route("/ha/hosts/{id}/storage", post(storage::change))
        .route("/ha/hosts/{id}/{verb}", post(commands::host))
        .route("/ha/site/{verb}", post(job_commands::site))
        .route("/ha/{verb}", post(commands::cluster))
}

fn command_routes() -> Router<Context> {
    Router::new()
        .route("/ha/commands/{id}", get(commands::command))
        .route("/ha/commands/{id}/jobs", get(jobs::list))
        .route("/ha/commands/{id}/steps/{number}/output", get(jobs::output))
        .route("/ha/commands/{id}/{verb}", post(jobs::steer))
}

fn file_system_routes() -> Router<Context> {
    Router::new()
        .route("/ha/devices", get(inventory::devices))
        .route("/ha/service-nodes", get(inventory::service_nodes))
        .route("/ha/file-systems", get(inventory::list))
        .route("/ha/file-systems/{name}", get(inventory::one))
        .route("/ha/file-systems/{name}/draft", get(inventory::draft))
        .route("/ha/file-systems/{name}/parameters", get(parameters::list).post(parameters::change))
        .route("/ha/file-systems/{name}/{verb}", post(job_commands::file_system))
        .route("/ha/targets/{name}/{verb}", post(job_commands::target))
}

fn halo_routes() -> Router<Context> {
    Router::new()
        .route("/status", get(halo::status))
        .route("/resources/{root}", patch(halo::resource))
        .route("/hosts/{id}", post(halo::host))
        .route("/clear_events", post(halo::clear_events))
}

/// Serves the API on a Unix socket for as long as the manager runs.
pub async fn serve(socket: UnixListener, context: Context) {
    // No Unix groups are given roles, because only the socket's owner can connect.
    serve::serve(socket, with_whole_bodies(router(context)), caller::Groups::default()).await;
}

/// The sockets on which a manager serves requests.
pub(crate) struct Sockets {
    pub local: UnixListener,
    /// The TLS port. Each caller's certificate determines its permissions.
    pub remote: Option<remote::Listener>,
    pub metrics: Option<TcpListener>,
}

impl Sockets {
    /// Starts the tasks that serve the leader's API. `switch` is set if the configuration uses etcd.
    pub(crate) fn serve_leader(self, context: Context, switch: Option<EtcdSwitch>) {
        let remote = router(context.clone());

        // Only the Unix socket has the routes that change this manager's own files and its use of etcd.
        let mut local = remote.clone().merge(etcd::router(switch));
        if let Ok(versions) = context.manager.versions() {
            local = local.merge(config::local_router(versions.files.clone()));
        }

        let rules = context.manager.clone();
        self.serve(local, (remote, rules), get(metrics::metrics).with_state(context));
    }

    fn serve(self, local: Router, (remote, rules): (Router, impl remote::Rules), metrics: MethodRouter) {
        let local = sent_files::receiving_locally(with_whole_bodies(local));
        spawn_local(serve::serve(self.local, local, caller::Groups::default()));
        if let Some(listener) = self.remote {
            spawn_local(
                listener.serve(sent_files::receiving_from_managers(with_whole_bodies(remote)), rules),
            );
        }
        if let Some(socket) = self.metrics {
            spawn_local(serve::metrics(socket, metrics));
        }
    }
}

/// Serves only the metrics over TCP, without authentication.
pub async fn serve_metrics(socket: TcpListener, context: Context) {
    serve::metrics(socket, get(metrics::metrics).with_state(context)).await;
}
