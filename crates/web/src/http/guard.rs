//! What every request goes through: who makes it, and whether it was forged.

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
use super::{Answer, App, Problem};
use crate::address::Address;
use crate::auth::{Account, Role, User, digest};
use crate::collect::{Reply, Snapshot};
use crate::pages::View;
use crate::time::now;

/// With this prefix no other host of the site's domain can set it.
pub const COOKIE_NAME: &str = "__Host-coordinatool";
/// The longest address and form, in bytes.
const MAX_TEXT: usize = 8192;
/// Time for a form to come.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a browser may load and do: nothing but what this program serves.
const RULES: [(&str, &str); 4] = [
    (
        "content-security-policy",
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; connect-src 'self'; \
         form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// Refuses forms that a browser says are another site's, the login too, which has no token yet. Adds [`RULES`] to each answer.
pub async fn with_rules(request: Request, next: Next) -> Response {
    let is_foreign = matches!(header(request.headers(), "sec-fetch-site"), "cross-site" | "same-site");
    let mut response = if is_foreign && !request.method().is_safe() {
        Problem::forbidden("This form comes from another site.").into_response()
    } else if request.uri().query().is_some_and(|query| query.len() > MAX_TEXT) {
        Problem::invalid(format!("An address has up to {MAX_TEXT} bytes.")).into_response()
    } else {
        next.run(request).await
    };
    for (name, value) in RULES {
        response.headers_mut().entry(name).or_insert(HeaderValue::from_static(value));
    }
    response
}

/// Empty if it is not there.
pub fn header<'a>(headers: &'a HeaderMap, name: &str) -> &'a str {
    headers.get(name).and_then(|value| std::str::from_utf8(value.as_bytes()).ok()).unwrap_or("")
}

pub fn takes_gzip(headers: &HeaderMap) -> bool {
    header(headers, "accept-encoding").split(',').any(|coding| coding.trim() == "gzip")
}

pub fn cookie(headers: &HeaderMap) -> &str {
    // HTTP/2 has a header for each.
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

/// The fields of a form, which are written as the parameters of an address are.
pub async fn form(body: Body) -> Result<Address, Problem> {
    match tokio::time::timeout(PATIENCE, axum::body::to_bytes(body, MAX_TEXT)).await {
        Ok(Ok(bytes)) => Ok(Address::new(&format!("?{}", String::from_utf8_lossy(&bytes)))),
        _ => Err(Problem::invalid(format!(
            "A form has up to {MAX_TEXT} bytes, which come within {PATIENCE:?}."
        ))),
    }
}

/// A request of somebody who has an account. If it changes something, it has their token against forgery.
pub struct Call {
    pub app: Arc<App>,
    pub user: User,
    pub address: Address,
    pub headers: HeaderMap,
    pub form: Address,
    pub snapshot: Arc<Snapshot>,
    /// What a manager was asked for it.
    pub replies: Vec<Reply>,
}

impl FromRequest<Arc<App>> for Call {
    type Rejection = Answer;

    async fn from_request(request: Request, app: &Arc<App>) -> Result<Self, Answer> {
        let (head, body) = request.into_parts();
        let user =
            identify(app, &head).map_err(|error| Err(error.into()))?.ok_or_else(|| Ok(turn_away(&head)))?;
        let form = form(body).await.map_err(Err)?;
        if !head.method.is_safe()
            && user.form_token.as_ref().is_some_and(|token| digest(token) != digest(form.get("token")))
        {
            return Err(Err(Problem::forbidden(
                "This form is not of your present login. Nothing was done; open it again.",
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
    pub fn require(&self, role: Role) -> Result<(), Problem> {
        if self.user.role < role {
            Err(Problem::forbidden(format!("This needs the role {role}; yours is {}.", self.user.role)))
        } else {
            Ok(())
        }
    }

    /// Goes on where it may block, with all that pages are made of.
    pub async fn work(self, work: impl FnOnce(&Self, &View<'_>) -> Answer + Send + 'static) -> Answer {
        super::work(self.app.rendering.clone(), move || {
            let dashboards = self.app.dashboards.lock().clone();
            let view = View {
                site: &self.snapshot.site,
                alerts: &self.snapshot.alerts,
                events: &self.snapshot.events,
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
    Ok(account.map(|Account { name, role, .. }| User { name, role, form_token }))
}

/// People are led to the login, and from there to what they wanted.
fn turn_away(head: &Parts) -> Response {
    if !header(&head.headers, "accept").contains("text/html") {
        return (
            StatusCode::UNAUTHORIZED,
            [(WWW_AUTHENTICATE, "Bearer")],
            "Log in at /login, or send a token.\n",
        )
            .into_response();
    }
    let next = if head.method.is_safe() { address(&head.uri) } else { Address::default() };
    Redirect::to(&Address::new("/login").with("next", next).to_string()).into_response()
}
