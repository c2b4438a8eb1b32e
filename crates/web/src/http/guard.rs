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
use crate::address::Address;
use crate::auth::{Account, LoginMethod, Role, User, digest};
use crate::collect::{Reply, Snapshot};
use crate::pages::View;
use crate::time::now;

/// The `__Host-` prefix prevents other hosts in the same domain from setting this cookie.
pub const COOKIE_NAME: &str = "__Host-coordinatool";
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

/// Middleware that rejects forms that the browser marks as coming from another site, and adds [`SECURITY_HEADERS`] to
/// each response. This also protects the login form, which has no CSRF token.
pub async fn secure_request(request: Request, next: Next) -> Response {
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
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok()).unwrap_or("")
}

pub fn accepts_gzip(headers: &HeaderMap) -> bool {
    header(headers, "accept-encoding").split(',').any(|coding| coding.trim() == "gzip")
}

pub fn cookie(headers: &HeaderMap) -> &str {
    // HTTP/2 can send each cookie in a separate header.
    let mut cookies =
        headers.get_all(COOKIE).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
    cookies
        .find_map(|cookie| {
            std::str::from_utf8(cookie).ok()?.trim().strip_prefix(COOKIE_NAME)?.strip_prefix('=')
        })
        .unwrap_or("")
}

pub fn address(uri: &Uri) -> Address {
    Address::new(uri.path_and_query().map_or("/", |both| both.as_str()))
}

/// Reads a URL-encoded form body and returns its fields as the parameters of an [`Address`].
pub async fn form(body: Body) -> Result<Address, ErrorPage> {
    match tokio::time::timeout(FORM_TIMEOUT, axum::body::to_bytes(body, MAX_INPUT_BYTES)).await {
        Ok(Ok(bytes)) => Ok(Address::new(&format!("?{}", String::from_utf8_lossy(&bytes)))),
        _ => Err(ErrorPage::invalid(format!(
            "Cannot read the form. It must be at most {MAX_INPUT_BYTES} bytes long and arrive within \
                 {FORM_TIMEOUT:?}."
        ))),
    }
}

/// An authenticated request. If it changes state, its CSRF token has been verified.
pub struct Call {
    pub app: Arc<App>,
    pub user: User,
    pub address: Address,
    pub headers: HeaderMap,
    pub form: Address,
    pub snapshot: Arc<Snapshot>,
    /// The manager's replies to the queries that this page needs.
    pub replies: Vec<Reply>,
}

impl FromRequest<Arc<App>> for Call {
    type Rejection = HandlerResult;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Self, HandlerResult> {
        let (head, body) = request.into_parts();
        let user = identify(app, &head)
            .map_err(|error| Err(error.into()))?
            .ok_or_else(|| Ok(reject_unauthenticated(&head)))?;
        let form = form(body).await.map_err(Err)?;
        if !head.method.is_safe()
            && user.form_token.as_ref().is_some_and(|token| digest(token) != digest(form.get("token")))
        {
            return Err(Err(ErrorPage::forbidden(
                "This form belongs to a different login session, so no changes were made. Reload \
                     the page and try again.",
            )));
        }
        Ok(Self {
            app: app.clone(),
            user,
            address: address(&head.uri),
            headers: head.headers,
            form,
            snapshot: app.state.snapshot(),
            replies: Vec::new(),
        })
    }
}

impl Call {
    pub fn require(&self, role: Role) -> Result<(), ErrorPage> {
        if self.user.role < role {
            Err(ErrorPage::forbidden(format!(
                "This action requires the role {role}, but your account has the role {}.",
                self.user.role
            )))
        } else {
            Ok(())
        }
    }

    /// Runs `work` on the blocking thread pool, with a [`View`] of the data that pages are rendered from.
    pub async fn work(
        self,
        work: impl FnOnce(&Self, &View<'_>) -> HandlerResult + Send + 'static,
    ) -> HandlerResult {
        super::work(self.app.rendering.clone(), move || {
            let dashboards = self.app.dashboards.lock().clone();
            let view = View {
                site: &self.snapshot.site,
                alerts: &self.snapshot.alerts,
                incidents: &self.snapshot.incidents,
                events: &self.snapshot.events,
                logs: &self.app.state.logs,
                history: &self.app.history,
                charts: &self.app.charts,
                dashboards: &dashboards,
                address: &self.address,
                role: self.user.role,
                replies: &self.replies,
            };
            work(&self, &view)
        })
        .await
    }
}

fn identify(app: &App, head: &Parts) -> io::Result<Option<User>> {
    let proxied = header(&head.headers, "remote-user");
    let (account, credential) = if matches!(head.extensions.get(), Some(Peer(None))) && !proxied.is_empty() {
        (app.accounts.named(proxied)?.or_else(|| Account::new(proxied, app.proxy_role?).ok()), Some(proxied))
    } else if let Some(token) = header(&head.headers, "authorization").strip_prefix("Bearer ") {
        (app.accounts.with_token(token)?, None)
    } else {
        let cookie = cookie(&head.headers);
        let Some(at_login) = app.sessions.lock().account(cookie, now()) else { return Ok(None) };
        (app.accounts.named(&at_login.name)?.filter(|account| *account == at_login), Some(cookie))
    };
    let form_token = credential.map(|credential| app.sessions.lock().form_token(credential));
    Ok(account.map(|account| User {
        has_password: account.login_method() == LoginMethod::Password,
        name: account.name,
        role: account.role,
        form_token,
    }))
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
    let next = if head.method.is_safe() { address(&head.uri) } else { Address::default() };
    Redirect::to(&Address::new("/login").with("next", next).to_string()).into_response()
}
