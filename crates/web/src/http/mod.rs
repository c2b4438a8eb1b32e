//! HTTP: all routes, and what their handlers share.

mod assets;
mod certificate;
mod drain;
mod edit;
mod export;
mod guard;
mod listen;
mod live;
mod login;
mod order;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::Bytes;
use axum::http::StatusCode;
use axum::middleware::from_fn;
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
pub use listen::listen;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::address::Address;
use crate::auth::{Accounts, LoginLimits, Role, Sessions};
use crate::cache::Cache;
use crate::collect::{Apis, Replies, State};
use crate::config::Config;
use crate::dashboards::Dashboards;
use crate::history::History;
use crate::{files, pages};

pub struct App {
    state: Arc<State>,
    history: Arc<History>,
    apis: Apis,
    replies: Arc<Replies>,
    accounts: Accounts,
    proxy_role: Option<Role>,
    sessions: Mutex<Sessions>,
    logins: Mutex<LoginLimits>,
    dashboards: Mutex<Arc<Dashboards>>,
    dashboards_path: PathBuf,
    charts: pages::Charts,
    /// Compressed content of live pages, by address, role and revision.
    updates: Cache<(Address, Role, u64), Option<Bytes>>,
    /// Pages that are made at once.
    rendering: Arc<Semaphore>,
    /// Passwords that are looked at at once: strangers must not keep pages from being made.
    hashing: Arc<Semaphore>,
}

impl App {
    pub fn new(
        config: &Config,
        directory: &Path,
        state: Arc<State>,
        history: Arc<History>,
        apis: Apis,
    ) -> io::Result<Self> {
        let accounts = Accounts::of(directory);
        if accounts.all()?.is_empty() && config.proxy_role.is_none() {
            tracing::warn!("nobody can log in yet: coordinatool-web user add NAME --role administrator");
        }
        let dashboards_path = directory.join("dashboards.json");
        Ok(Self {
            state,
            history,
            apis,
            replies: Arc::default(),
            accounts,
            proxy_role: config.proxy_role,
            sessions: Sessions::new()?.into(),
            logins: Mutex::default(),
            dashboards: Mutex::new(files::load(&dashboards_path)?),
            dashboards_path,
            charts: Cache::new(),
            updates: Cache::new(),
            rendering: Semaphore::new(4).into(),
            hashing: Semaphore::new(1).into(),
        })
    }
}

/// Every handler but those of the login and the assets takes a [`guard::Call`], which there is only for who has an account.
fn router(app: App) -> Router {
    use pages::configure::{draft, file_systems, parameters, servers, volumes};
    let asking = |ask: live::Ask, make: live::Make| get(move |call| live::page(call, ask, make));
    let page = |make| asking(|_| Vec::new(), make);
    // Each name is another question, for which all devices of all servers are opened.
    let drafting = |call: guard::Call| async {
        call.require(draft::NEEDS)?;
        live::page(call, draft::questions, draft::page).await
    };
    Router::new()
        .route("/", page(pages::dashboard::page))
        .route("/fs", page(pages::file_system::page))
        .route("/target", page(pages::target::page))
        .route("/servers", page(pages::servers::all))
        .route("/server", page(pages::servers::one))
        .route("/storage", page(pages::storage::page))
        .route("/heat", page(pages::heat::page))
        .route("/widget", page(pages::widget::page))
        .route("/hsm", page(pages::hsm::page))
        .route("/ha", page(pages::ha::page))
        .route("/configure", asking(file_systems::questions, file_systems::all))
        .route("/configure/fs", asking(file_systems::questions, file_systems::one))
        .route("/configure/mgts", asking(file_systems::questions, file_systems::mgts))
        .route("/configure/volumes", asking(volumes::questions, volumes::page))
        .route("/configure/servers", asking(servers::questions, servers::page))
        .route("/configure/draft", get(drafting))
        .route("/configure/parameters", asking(parameters::questions, parameters::all))
        .route("/configure/parameter", asking(parameters::questions, parameters::one))
        .route("/commands", page(pages::commands::all))
        .route("/command", asking(pages::commands::questions, pages::commands::one))
        .route("/alerts", page(pages::alerts::page))
        .route("/events", page(pages::events::page))
        .route("/jobs", page(pages::jobs::page))
        .route("/requests", get(order::requests))
        .route("/order", get(order::preview).post(order::give))
        .route("/alert", get(|call| live::form(call, pages::alerts::form)).post(edit::alert))
        .route("/dashboard", get(|call| live::form(call, pages::dashboard::form)).post(edit::dashboard))
        .route("/forget", get(|call| live::form(call, pages::target::forget)).post(edit::forget))
        .route("/events.csv", get(export::events))
        .route("/alerts.csv", get(export::alerts))
        .route("/widget.csv", get(export::widget))
        .route("/api/v1/site", get(export::site))
        .route("/login", get(login::form).post(login::log_in))
        .route("/logout", post(login::log_out))
        .route(concat!(env!("ASSETS"), "/{name}"), get(assets::file))
        .fallback(|_: guard::Call| async { Problem::not_found() })
        .layer(from_fn(guard::with_rules))
        .with_state(Arc::new(app))
}

/// Why a request is not answered, for people.
#[derive(Debug)]
pub struct Problem(StatusCode, String);

type Answer = Result<Response, Problem>;

impl Problem {
    fn not_found() -> Self {
        Self(StatusCode::NOT_FOUND, "There is nothing of that name, or not any more.".to_owned())
    }

    fn invalid(why: impl Into<String>) -> Self {
        Self(StatusCode::BAD_REQUEST, why.into())
    }

    fn forbidden(why: impl Into<String>) -> Self {
        Self(StatusCode::FORBIDDEN, why.into())
    }
}

impl From<io::Error> for Problem {
    fn from(error: io::Error) -> Self {
        tracing::error!("{error}");
        Self(StatusCode::INTERNAL_SERVER_ERROR, "That has failed. The page's log says why.".to_owned())
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, Html(pages::layout::problem(&self.1))).into_response()
    }
}

/// Does what takes a processor or waits for a disk, once there is a slot. The slot stays taken if the browser goes away.
async fn work<T: Send + 'static>(
    slots: Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, Problem> + Send + 'static,
) -> Result<T, Problem> {
    let slot = slots.acquire_owned().await;
    tokio::task::spawn_blocking(move || (work(), slot).0).await.map_err(io::Error::from)?
}
