//! The HTTP API of the HA role. Ours is below `/api/v1`; HALO's own paths are answered as HALO answers them (`halo`).

mod commands;
mod events;
mod halo;
mod metrics;
mod openapi;

use std::path::PathBuf;

use axum::Router;
use axum::routing::{get, patch, post};
use tokio::net::{TcpListener, UnixListener};

use super::serve::{self, with_whole_bodies};
use super::{caller, envelope, remote, stream};
use crate::server::ha::handle::Manager;

/// What every request may need.
#[derive(Debug, Clone)]
pub struct Context {
    /// The way to the manager.
    pub manager: Manager,
    /// Which file `reload` reads.
    pub config_file: PathBuf,
    followers: stream::Followers,
}

impl Context {
    /// For the clients of this manager.
    pub fn new(manager: Manager, config_file: PathBuf) -> Self {
        Self { manager, config_file, followers: stream::Followers::default() }
    }
}

type Operator = caller::Operator<Context>;

/// All paths.
pub fn router(context: Context) -> Router {
    let ours = Router::new()
        .route("/ha/status", get(commands::status))
        .route("/ha/events", get(events::list))
        .route("/ha/events/stream", get(events::stream))
        .route("/ha/commands/{id}", get(commands::command))
        .route("/ha/groups/{id}/{verb}", post(commands::group))
        .route("/ha/hosts/{id}/{verb}", post(commands::host))
        .route("/ha/{verb}", post(commands::cluster))
        .route("/openapi.json", get(openapi::document));
    Router::new()
        .nest("/api/v1", ours)
        .route("/status", get(halo::status))
        .route("/resources/{root}", patch(halo::resource))
        .route("/hosts/{id}", post(halo::host))
        .route("/clear_events", post(halo::clear_events))
        .route("/metrics", get(metrics::metrics))
        .fallback(envelope::no_such_path)
        .with_state(context)
}

/// Answers requests for as long as the manager runs.
pub async fn serve(socket: UnixListener, context: Context) {
    // Its socket is its owner's alone.
    serve::serve(socket, with_whole_bodies(router(context)), caller::Groups::default()).await;
}

/// Answers over TLS, as far as each caller's certificate allows.
pub(crate) async fn serve_remote(listener: remote::Listener, context: Context) {
    let rules = remote::Rules::Manager(context.manager.clone());
    listener.serve(with_whole_bodies(router(context)), rules).await;
}

/// Answers over TCP, where there is nothing but metrics, and nobody is asked who he is.
pub async fn serve_metrics(socket: TcpListener, context: Context) {
    serve::metrics(socket, get(metrics::metrics).with_state(context)).await;
}
