//! Authentication, CSRF protection and security headers for every request.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{FromRequest, Request};
use axum::http::header::{COOKIE, WWW_AUTHENTICATE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};

use super::listen::Peer;
use super::{App, ErrorPage, HandlerResult};
use crate::auth::{Account, LoginMethod, Role, User, digest};
use crate::collect::{QueryReply, Snapshot};
use crate::file_names::FileNames;
use crate::pages::View;
use crate::site::daemon::HsmFile;
use crate::time::now;
use crate::url::Url;

/// The `__Host-` prefix prevents other hosts in the same domain from setting this cookie.
pub(crate) const COOKIE_NAME: &str = "__Host-coordinatool";
/// Limit for a query string and for a form body.
const MAX_INPUT_BYTES: usize = 8192;
/// Timeout for receiving a form body.
const FORM_TIMEOUT: Duration = Duration::from_secs(10);

/// Headers for every response. They allow the browser to load only content that this server provides.
const SECURITY_HEADERS: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Middleware that rejects forms that the browser marks as coming from another site, and adds
/// [`SECURITY_HEADERS`] to each response. This also protects the login form, which has no CSRF token.
pub(crate) async fn secure_request(request: Request, next: Next) -> Response {
    let is_foreign = matches!(header(request.headers(), "sec-fetch-site"), "cross-site" | "same-site");
    let mut response = if is_foreign && !request.method().is_safe() {
        ErrorPage::forbidden("The request was rejected because the form was submitted from another site.")
            .into_response()
    } else if request.uri().query().is_some_and(|query| query.len() > MAX_INPUT_BYTES) {
        ErrorPage::invalid(format!(
            "The URL is too long. Its query string can have at most {MAX_INPUT_BYTES} bytes."
        ))
        .into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in SECURITY_HEADERS {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Returns the value of a header, or an empty string if it is missing or not UTF-8.
pub(crate) fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok()).unwrap_or("")
}

pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    header(headers, "accept-encoding").split(',').any(|coding| coding.trim() == "gzip")
}

pub(crate) fn cookie(headers: &HeaderMap) -> &str {
    // HTTP/2 can send each cookie in a separate header.
    let mut cookies =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies
        .find_map(|cookie| {
            std::str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE_NAME)?.strip_prefix('=')
        })
        .unwrap_or("")
}

pub(crate) fn url(uri: &Uri) -> Url {
    Url::new(uri.path_and_query().map_or("/", |both| both.as_str()))
}

/// Reads a URL-encoded form body and returns its fields as the parameters of an [`Url`].
pub(crate) async fn form(body: Body) -> Result<Url, ErrorPage> {
    match tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, MAX_INPUT_BYTES)).await {
        Ok(Ok(bytes)) => Ok(Url::new(&format!("?{}", String::from_utf8_lossy(&bytes)))),
        _ => Err(ErrorPage::invalid(format!(
            "Cannot read the form. It must be at most {MAX_INPUT_BYTES} bytes long and arrive within \
                 {FORM_TIMEOUT:?}."
        ))),
    }
}

/// An authenticated request. If it changes state, its CSRF token has been verified.
pub(crate) struct UserRequest {
    pub app: Arc<App>,
    pub user: User,
    pub url: Url,
    pub headers: HeaderMap,
    pub form: Url,
    pub snapshot: Arc<Snapshot>,
    /// The manager's replies to the queries that this page needs.
    pub replies: Vec<QueryReply>,
    /// The result of [`Self::look_up_files`].
    file_names: FileNames,
}

impl FromRequest<Arc<App>> for UserRequest {
    type Rejection = Response;

    /// Authenticates the user, reads the form body, and checks the CSRF token. Each handler checks the role.
    async fn from_request(request: Request, app: &Arc<App>) -> Result<Self, Response> {
        let (head, body) = request.into_parts();
        let user = match identify(app, &head) {
            Ok(Some(user)) => user,
            Ok(None) => return Err(reject_unauthenticated(&head)),
            Err(error) => return Err(ErrorPage::from(error).into_response()),
        };

        let form = form(body).await.map_err(IntoResponse::into_response)?;
        let changes_state = !head.method.is_safe();
        if changes_state {
            check_csrf_token(&user, &form).map_err(IntoResponse::into_response)?;
        }

        Ok(Self {
            app: app.clone(),
            user,
            url: url(&head.uri),
            headers: head.headers,
            form,
            snapshot: app.state.snapshot(),
            replies: Vec::new(),
            file_names: FileNames::default(),
        })
    }
}

/// A browser adds its credentials to any request, also to one that another site has caused. Only our own
/// forms have the token.
fn check_csrf_token(user: &User, form: &Url) -> Result<(), ErrorPage> {
    // A script has no CSRF token and needs none. Another site can make a browser send its credentials, but
    // cannot make a script do so.
    let Some(expected) = &user.form_token else { return Ok(()) };

    if digest(expected) != digest(form.get("token")) {
        return Err(ErrorPage::forbidden(
            "This form belongs to a different login session, so no changes were made. Reload the page and \
             try again.",
        ));
    }
    Ok(())
}

impl UserRequest {
    pub(crate) fn require(&self, role: Role) -> Result<(), ErrorPage> {
        if self.user.role < role {
            Err(ErrorPage::forbidden(format!(
                "This action requires the role {role}, but your account has the role {}.",
                self.user.role
            )))
        } else {
            Ok(())
        }
    }

    /// Provides the page with the paths and owners of `files`, as far as they are found within `max_wait`.
    pub(crate) async fn look_up_files(&mut self, files: &[HsmFile], max_wait: Duration) {
        let connect = |file_system: &str| match self.snapshot.site.hsm_of(file_system) {
            Some((address, _)) => self.app.apis.connection(address),
            None => Err(io::Error::other(format!("no HSM daemon of {file_system} has responded"))),
        };
        self.file_names = self.app.file_names.look_up(files, &self.user, max_wait, connect).await;
    }

    /// Runs `work` on the blocking thread pool, with a [`View`] of the data that pages are rendered from.
    pub(crate) async fn respond_blocking(
        self,
        work: impl FnOnce(&Self, &View<'_>) -> HandlerResult + Send + 'static,
    ) -> HandlerResult {
        super::run_blocking(self.app.rendering_permits.clone(), move || {
            self.with_view(|view| work(&self, view))
        })
        .await
    }

    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> T {
        let dashboards = self.app.dashboards.lock().clone();
        read(&View {
            site: &self.snapshot.site,
            alerts: &self.snapshot.alerts,
            incidents: &self.snapshot.incidents,
            events: &self.snapshot.events,
            schedule: &self.snapshot.schedule,
            logs: &self.app.state.logs,
            history: &self.app.history,
            charts: &self.app.charts,
            dashboards: &dashboards,
            url: &self.url,
            role: self.user.role,
            replies: &self.replies,
            file_names: &self.file_names,
        })
    }
}

/// Authenticates a request by the proxy's header, a bearer token or a session cookie, in this order.
fn identify(app: &App, head: &Parts) -> io::Result<Option<User>> {
    // Any client can send this header, so it counts only on the proxy socket.
    let proxy_user = header(&head.headers, "remote-user");
    if matches!(head.extensions.get(), Some(Peer::Proxy)) && !proxy_user.is_empty() {
        let account = app.accounts.named(proxy_user)?;
        let account = account.or_else(|| Account::new(proxy_user, app.proxy_role?).ok());
        let form_token = app.sessions.lock().form_token(proxy_user);
        return Ok(account.map(|account| user_of(account, Some(form_token))));
    }

    if let Some(token) = header(&head.headers, "authorization").strip_prefix("Bearer ") {
        return Ok(app.accounts.with_token(token)?.map(|account| user_of(account, None)));
    }

    // A session ends when its account changes, also if the command line has changed it.
    let cookie = cookie(&head.headers);
    let Some(at_login) = app.sessions.lock().account(cookie, now()) else { return Ok(None) };
    let account = app.accounts.named(&at_login.name)?.filter(|account| *account == at_login);
    let form_token = app.sessions.lock().form_token(cookie);
    Ok(account.map(|account| user_of(account, Some(form_token))))
}

fn user_of(account: Account, form_token: Option<String>) -> User {
    User {
        has_password: account.login_method() == LoginMethod::Password,
        name: account.name,
        role: account.role,
        form_token,
    }
}

/// Responds to an unauthenticated request. Browsers are redirected to the login page and return to the
/// requested page afterwards. Other clients get status 401.
fn reject_unauthenticated(head: &Parts) -> Response {
    if !header(&head.headers, "accept").contains("text/html") {
        return (
            StatusCode::UNAUTHORIZED,
            [(WWW_AUTHENTICATE, "Bearer")],
            "Authentication required. Log in at /login, or send a bearer token.\n",
        )
            .into_response();
    }
    let next = if head.method.is_safe() { url(&head.uri) } else { Url::default() };
    Redirect::to(&Url::new("/login").with("next", next).to_string()).into_response()
}
