//! The HTTP routes, and the state and error type that their handlers share.

mod accounts;
mod action;
mod api;
mod assets;
mod certificate;
mod data;
mod drain;
mod edit;
mod export;
mod guard;
mod listen;
mod live;
mod login;
mod search;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::http::header::LOCATION;
use axum::middleware::{Next, from_fn};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{MethodRouter, get, post};
use coordinatool_web_api::{SITE_PATH, SUMMARY_PATH};
pub(crate) use listen::listen;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::activity::ActorKind;
use crate::auth::{Accounts, LoginLimits, Role, Sessions};
use crate::cache::Cache;
use crate::collect::{Apis, QueryCache, SharedState};
use crate::config::Config;
use crate::dashboards::Dashboards;
use crate::file_names::FileNameCache;
use crate::history::History;
use crate::pages::configure::{draft, file_systems, new_file_system, parameters, servers, volumes};
use crate::url::Url;
use crate::{files, pages, time};

const MAX_CONCURRENT_RENDERINGS: usize = 4;
const MAX_CONCURRENT_PASSWORD_CHECKS: usize = 1;
const MAX_CONCURRENT_PATH_LOOKUPS: usize = 4;
const CACHE_CLEANING_INTERVAL: Duration = Duration::from_secs(5);

/// The state that all request handlers share.
pub(crate) struct App {
    state: Arc<SharedState>,
    history: Arc<History>,
    apis: Apis,
    query_cache: Arc<QueryCache>,
    file_names: FileNameCache,
    accounts: Accounts,
    has_proxy: bool,
    proxy_role: Option<Role>,
    sessions: Mutex<Sessions>,
    login_limits: Mutex<LoginLimits>,
    dashboards: Mutex<Arc<Dashboards>>,
    dashboards_path: PathBuf,
    charts: pages::Charts,
    /// Cache of compressed live updates, by URL, role and revision.
    updates: Cache<(Url, Role, u64), Option<Bytes>>,
    /// Limits how many pages are rendered concurrently.
    rendering_permits: Arc<Semaphore>,
    /// Limits concurrent password checks. It is separate from `rendering_permits`, so that unauthenticated
    /// clients cannot block page rendering.
    hashing_permits: Arc<Semaphore>,
    /// Likewise for the summary.
    summary_permits: Arc<Semaphore>,
    /// Limits concurrent runs of `lfs path2fid`.
    path_lookup_permits: Arc<Semaphore>,
}

impl App {
    /// Loads the dashboards from the state `directory`. Fails if they or the accounts cannot be read, but
    /// only warns if no account exists.
    pub(crate) fn new(
        config: &Config,
        directory: &Path,
        state: Arc<SharedState>,
        history: Arc<History>,
        apis: Apis,
    ) -> io::Result<Self> {
        let accounts = Accounts::of(directory);
        if accounts.all()?.is_empty() && config.proxy_role.is_none() {
            tracing::warn!(
                "no accounts exist yet; create one with `coordinatool-web user add NAME --role admin`"
            );
        }

        let dashboards_path = directory.join("dashboards.json");
        Ok(Self {
            state,
            history,
            apis,
            query_cache: Arc::default(),
            file_names: FileNameCache::default(),
            accounts,
            has_proxy: config.proxy_socket.is_some(),
            proxy_role: config.proxy_role,
            sessions: Sessions::new()?.into(),
            login_limits: Mutex::default(),
            dashboards: Mutex::new(files::load(&dashboards_path)?),
            dashboards_path,
            charts: Cache::new(),
            updates: Cache::new(),
            rendering_permits: Semaphore::new(MAX_CONCURRENT_RENDERINGS).into(),
            hashing_permits: Semaphore::new(MAX_CONCURRENT_PASSWORD_CHECKS).into(),
            summary_permits: Semaphore::new(1).into(),
            path_lookup_permits: Semaphore::new(MAX_CONCURRENT_PATH_LOOKUPS).into(),
        })
    }

    /// Frees outdated charts, updates and file names until the process exits, also while no page is open.
    async fn clean_caches(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CACHE_CLEANING_INTERVAL).await;
            self.charts.remove_expired(Instant::now());
            self.updates.remove_expired(Instant::now());
            self.file_names.remove_expired(Instant::now());
        }
    }
}

/// Builds the router. Every handler except login, assets and the summary takes a [`guard::UserRequest`], which can only be
/// extracted from an authenticated request.
fn router(app: Arc<App>) -> Router {
    Router::new()
        .merge(status_routes())
        .merge(data_routes())
        .merge(configure_routes())
        .merge(form_routes())
        .merge(account_routes())
        .route("/events.csv", get(export::events))
        .route("/alerts.csv", get(export::alerts))
        .route("/widget.csv", get(export::widget))
        .route(SITE_PATH, get(api::site))
        .route(SUMMARY_PATH, get(api::summary))
        .route("/api/v1/openapi.json", get(api::document))
        .route("/metrics", get(api::metrics))
        .route(concat!(env!("ASSETS"), "/{name}"), get(assets::file))
        .fallback(|_: guard::UserRequest| async { ErrorPage::not_found() })
        .layer(from_fn(keep_range_in_redirect))
        .layer(from_fn(guard::secure_request))
        .with_state(app)
}

/// The routes for a client that has shown a certificate. It has no account, so it can change nothing.
fn certificate_router(app: Arc<App>) -> Router {
    Router::new().route(SITE_PATH, get(api::site_for_certificate)).with_state(app)
}

/// The pages that show the state and the history of the site.
fn status_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/", live_page(pages::dashboard::page))
        .route("/search", get(search::page))
        .merge(system_routes())
        .route("/heat", live_page(pages::heat::page))
        .route("/widget", live_page(pages::widget::page))
        .route("/quotas", live_page(pages::quotas::page))
        .route("/jobs", live_page(pages::jobs::page))
        .route("/job", live_page(|view| pages::actor::page(view, ActorKind::Job)))
        .route("/user", live_page(|view| pages::actor::page(view, ActorKind::User)))
        .route("/client", live_page(|view| pages::actor::page(view, ActorKind::Client)))
        .route("/incidents", live_page(pages::incidents::all))
        .route("/incident", live_page(pages::incidents::one))
        .route("/alerts", live_page(pages::alerts::page))
        .route("/logs", live_page(pages::logs::page))
        .route("/events", page_with_files(pages::events::visible_files, pages::events::page))
}

/// The pages of file systems, servers and services.
fn system_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/fs", live_page(pages::file_system::page))
        .route("/target", live_page(pages::target::page))
        .route("/servers", live_page(pages::servers::all))
        .route("/server", live_page(pages::servers::one))
        .route("/storage", live_page(pages::storage::page))
        .route("/data", live_page(pages::data::page))
        .route("/hsm", page_with_files(pages::hsm::visible_files, pages::hsm::page))
        .route("/requests", get(action::requests))
        .route("/ha", live_page(pages::ha::page))
        .route("/commands", live_page(pages::commands::all))
        .route("/command", queried_page(pages::commands::queries, pages::commands::one))
}

/// The reports that the Data page links to.
fn data_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/data/usage.csv", get(data::usage_csv))
        .route("/data/history", get(data::history_page))
        .route("/data/history.csv", get(data::history_csv))
        .route("/data/largest", get(data::largest_page))
        .route("/data/largest.csv", get(data::largest_csv))
        .route("/data/preview", get(data::preview_page))
        .route("/data/undelete", get(data::undelete_form))
}

fn configure_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/configure", queried_page(file_systems::queries, file_systems::all))
        .route("/configure/fs", queried_page(file_systems::queries, file_systems::one))
        .route("/configure/mgts", queried_page(file_systems::queries, file_systems::mgts))
        .route("/configure/volumes", queried_page(volumes::queries, volumes::page))
        .route("/configure/servers", queried_page(servers::queries, servers::page))
        .route(new_file_system::PATH, get(new_file_system_form))
        .route("/configure/draft", get(draft_page))
        .route("/configure/parameters", queried_page(parameters::queries, parameters::all))
        .route("/configure/parameter", queried_page(parameters::queries, parameters::one))
}

/// The routes on which `GET` shows a form and `POST` carries it out.
fn form_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/order", get(action::preview).post(action::submit))
        .route(
            "/incident/silence",
            get(|request| live::form(request, pages::incidents::form)).post(edit::incident),
        )
        .route("/alert", get(|request| live::form(request, pages::alerts::form)).post(edit::alert))
        .route(pages::planned::PATH, get(edit::planned_work_form).post(edit::planned_work))
        .route("/dashboard", get(|request| live::form(request, pages::dashboard::form)).post(edit::dashboard))
        .route("/forget", get(|request| live::form(request, pages::target::forget)).post(edit::forget))
}

fn account_routes() -> Router<Arc<App>> {
    Router::new()
        .route("/accounts", get(accounts::form).post(accounts::manage))
        .route("/account", get(accounts::form).post(accounts::manage))
        .route("/password", get(accounts::form).post(accounts::change_password))
        .route("/login", get(login::form).post(login::log_in))
        .route("/logout", post(login::log_out))
}

/// Serves a page with live updates.
fn live_page(render: live::RenderFn) -> MethodRouter<Arc<App>> {
    queried_page(|_| Vec::new(), render)
}

/// Like [`live_page`], for a page that needs replies from a manager.
fn queried_page(queries: live::QueriesFn, render: live::RenderFn) -> MethodRouter<Arc<App>> {
    get(move |request| live::page(request, queries, None, render))
}

/// Like [`live_page`], for a page that shows the files of HSM requests.
fn page_with_files(files: live::FilesFn, render: live::RenderFn) -> MethodRouter<Arc<App>> {
    get(move |request| live::page(request, |_| Vec::new(), Some(files), render))
}

/// Drafts require a higher role than other pages. Each new file system name in the URL causes a separate
/// query, which opens all devices on all servers.
async fn draft_page(request: guard::UserRequest) -> HandlerResult {
    request.require(draft::REQUIRED_ROLE)?;
    live::page(request, draft::queries, None, draft::page).await
}

async fn new_file_system_form(request: guard::UserRequest) -> HandlerResult {
    request.require(new_file_system::REQUIRED_ROLE)?;
    live::form_with_queries(request, volumes::queries, new_file_system::page).await
}

/// Middleware that adds the chosen time range to a redirect, so that the range is still selected after a form
/// is submitted.
async fn keep_range_in_redirect(request: Request, next: Next) -> Response {
    let range = time::chosen_range(&guard::url(request.uri()), time::now());
    let mut response = next.run(request).await;
    let location = pages::keep_range::in_url(guard::header(response.headers(), LOCATION.as_str()), &range);
    if let Some(location) = location.and_then(|location| location.parse().ok()) {
        response.headers_mut().insert(LOCATION, location);
    }
    response
}

/// An error response: the HTTP status and a message for the user.
#[derive(Debug)]
pub(crate) struct ErrorPage(StatusCode, String);

type HandlerResult = Result<Response, ErrorPage>;

impl ErrorPage {
    fn not_found() -> Self {
        Self(StatusCode::NOT_FOUND, "This page or object does not exist, or it has been removed.".to_owned())
    }

    fn invalid(why: impl ToString) -> Self {
        Self(StatusCode::BAD_REQUEST, why.to_string())
    }

    fn forbidden(why: impl Into<String>) -> Self {
        Self(StatusCode::FORBIDDEN, why.into())
    }
}

impl From<io::Error> for ErrorPage {
    fn from(error: io::Error) -> Self {
        tracing::error!("{error}");
        Self(
            StatusCode::INTERNAL_SERVER_ERROR,
            "Internal error. See the log of coordinatool-web for details.".to_owned(),
        )
    }
}

impl IntoResponse for ErrorPage {
    fn into_response(self) -> Response {
        (self.0, Html(pages::layout::problem(&self.1))).into_response()
    }
}

/// Runs CPU-heavy or blocking work on the blocking thread pool after acquiring a permit from `permits`. The
/// permit is held until the work finishes, even if the browser disconnects.
async fn run_blocking<T: Send + 'static>(
    permits: Arc<Semaphore>,
    work: impl FnOnce() -> Result<T, ErrorPage> + Send + 'static,
) -> Result<T, ErrorPage> {
    let permit = permits.acquire_owned().await;
    let task = tokio::task::spawn_blocking(move || {
        let result = work();
        drop(permit);
        result
    });
    task.await.map_err(io::Error::from)?
}
