//! HTTP: pages for who is logged in, a login for everybody else.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Form, Path, Query, Request, State};
use axum::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, COOKIE, LOCATION, ORIGIN, REFERRER_POLICY,
    SET_COOKIE, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode};
use axum::middleware::{self, Next};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, response::Redirect};
use maud::Markup;
use serde::Deserialize;
use tokio::sync::Semaphore;

use crate::accounts::{Accounts, Sessions};
use crate::ask::{Shared, now};
use crate::charts;
use crate::history::History;
use crate::pages::{View, dashboard, heat, login, servers, target};

/// What a browser may load and do: nothing but what this program serves, and images in the page itself.
const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; img-src data:; connect-src 'self'; \
    form-action 'self'; base-uri 'none'; frame-ancestors 'none'";
/// What browsers show to be known.
const SESSION: &str = "coordinatool";
/// Passwords that are looked at, and pages that are made, at the same time: each takes a processor.
const AT_ONCE: usize = 4;

/// What answers need.
#[derive(Debug, Clone)]
pub struct Context {
    /// What is known now.
    pub site: Shared,
    /// What was.
    pub history: History,
    /// Who may look.
    pub accounts: Accounts,
    /// Browsers reach it by HTTPS.
    pub secure: bool,
    sessions: Sessions,
    slots: Arc<Semaphore>,
}

impl Context {
    /// For a site.
    pub fn new(site: Shared, history: History, accounts: Accounts, secure: bool) -> Self {
        Self {
            site,
            history,
            accounts,
            secure,
            sessions: Sessions::default(),
            slots: Arc::new(Semaphore::new(AT_ONCE)),
        }
    }

    /// Does what takes a processor for a while, or waits for a disk.
    async fn work<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> Result<T, Response> {
        let failed = |error: String| (StatusCode::INTERNAL_SERVER_ERROR, error).into_response();
        let _slot = self.slots.acquire().await.map_err(|error| failed(error.to_string()))?;
        let context = self.clone();
        tokio::task::spawn_blocking(move || work(&context)).await.map_err(|error| failed(error.to_string()))
    }
}

/// Who is logged in.
#[derive(Debug, Clone)]
struct User(String);

/// What can be chosen for a page.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Chosen {
    span: String,
    fs: String,
}

/// All paths.
pub fn router(context: Context) -> Router {
    let pages = Router::new()
        .route("/", get(dashboard_page))
        .route("/fs/{name}", get(file_system_page))
        .route("/target/{name}", get(target_page))
        .route("/heat/{figure}", get(heat_page))
        .route("/servers", get(servers_page))
        .layer(middleware::from_fn_with_state(context.clone(), only_known));
    let open = Router::new()
        .route("/login", get(|| async { Html(login::page(None).into_string()) }).post(log_in))
        .route("/logout", post(log_out))
        .route("/style.css", get(|| file("text/css", include_str!("../assets/style.css"))))
        .route("/live.js", get(|| file("text/javascript", include_str!("../assets/live.js"))));
    pages.merge(open).layer(middleware::from_fn(with_rules)).with_state(context)
}

async fn file(kind: &'static str, text: &'static str) -> impl IntoResponse {
    ([(CONTENT_TYPE, kind)], text)
}

/// Orders of other sites' pages are refused, and every answer tells the browser what it may do.
async fn with_rules(request: Request, next: Next) -> Response {
    let mut response = if request.method() == Method::POST && !is_own(request.headers()) {
        (StatusCode::FORBIDDEN, "This order comes from another site's page.").into_response()
    } else {
        next.run(request).await
    };
    let rules: [(HeaderName, &str); 4] = [
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With less than that browsers do not say where a form comes from.
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    for (name, value) in rules {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Whether a form was sent by a page of ours: browsers say from where it comes.
fn is_own(headers: &HeaderMap) -> bool {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let Some(origin) = text(ORIGIN.as_str()) else { return true };
    origin.split_once("://").map(|(_, host)| host) == text("host")
}

fn token(headers: &HeaderMap) -> Option<&str> {
    let cookies = headers.get(COOKIE)?.to_str().ok()?;
    cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(SESSION)?.strip_prefix('='))
}

async fn only_known(State(context): State<Context>, mut request: Request, next: Next) -> Response {
    let Some(name) = token(request.headers()).and_then(|token| context.sessions.who(token)) else {
        return Redirect::to("/login").into_response();
    };
    request.extensions_mut().insert(User(name));
    next.run(request).await
}

#[derive(Debug, Deserialize)]
struct Login {
    name: String,
    password: String,
}

async fn log_in(State(context): State<Context>, Form(login): Form<Login>) -> Result<Response, Response> {
    let refuse = |code, why: &str| (code, Html(login::page(Some(why)).into_string())).into_response();
    if !context.sessions.may_try(&login.name) {
        return Ok(refuse(
            StatusCode::TOO_MANY_REQUESTS,
            "Too many wrong passwords for this name. Try again in a minute.",
        ));
    }
    let begun = context.work(move |context| {
        let known = context.accounts.knows(&login.name, &login.password)?;
        if !known {
            context.sessions.was_wrong(&login.name);
        }
        known.then(|| context.sessions.begin(&login.name)).transpose()
    });
    match begun.await? {
        Ok(Some(token)) => {
            let secure = if context.secure { "; Secure" } else { "" };
            let cookie = format!("{SESSION}={token}; Path=/; HttpOnly; SameSite=Strict{secure}");
            Ok((StatusCode::SEE_OTHER, [(SET_COOKIE, cookie), (LOCATION, "/".to_owned())]).into_response())
        }
        Ok(None) => Ok(refuse(StatusCode::UNAUTHORIZED, "Name and password do not belong together.")),
        Err(error) => {
            tracing::error!("nobody can log in: {error}");
            Ok(refuse(StatusCode::INTERNAL_SERVER_ERROR, "The accounts cannot be read. The log says why."))
        }
    }
}

async fn log_out(State(context): State<Context>, headers: HeaderMap) -> Redirect {
    if let Some(token) = token(&headers) {
        context.sessions.end(token);
    }
    Redirect::to("/login")
}

/// Makes a page of what is known now. `None` is a page that there is not.
async fn show(
    context: Context,
    User(user): User,
    page: impl FnOnce(&View<'_>) -> Option<Markup> + Send + 'static,
) -> Result<Response, Response> {
    let made = context.work(move |context| {
        // A copy: who asks the observers does not wait for pages.
        let site = context.site.read().clone();
        page(&View { site: &site, history: &context.history, now: now(), user: &user })
            .map(Markup::into_string)
    });
    Ok(match made.await? {
        Some(text) => Html(text).into_response(),
        None => (StatusCode::NOT_FOUND, "There is nothing of that name.").into_response(),
    })
}

type Shown = Result<Response, Response>;

async fn dashboard_page(
    State(context): State<Context>,
    user: Extension<User>,
    Query(chosen): Query<Chosen>,
) -> Shown {
    show(context, user.0, move |view| Some(dashboard::page(view, charts::span(&chosen.span)))).await
}

async fn servers_page(State(context): State<Context>, user: Extension<User>) -> Shown {
    show(context, user.0, |view| Some(servers::page(view))).await
}

async fn file_system_page(
    State(context): State<Context>,
    user: Extension<User>,
    Path(name): Path<String>,
    Query(chosen): Query<Chosen>,
) -> Shown {
    show(context, user.0, move |view| target::file_system(view, &name, charts::span(&chosen.span))).await
}

async fn target_page(
    State(context): State<Context>,
    user: Extension<User>,
    Path(name): Path<String>,
    Query(chosen): Query<Chosen>,
) -> Shown {
    show(context, user.0, move |view| target::target(view, &name, charts::span(&chosen.span))).await
}

async fn heat_page(
    State(context): State<Context>,
    user: Extension<User>,
    Path(figure): Path<String>,
    Query(chosen): Query<Chosen>,
) -> Shown {
    show(context, user.0, move |view| heat::page(view, &figure, &chosen.fs, charts::span(&chosen.span))).await
}
