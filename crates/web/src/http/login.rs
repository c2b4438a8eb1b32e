//! The login and logout handlers.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::SET_COOKIE;
use axum::http::{StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect, Response};

use super::guard::{self, COOKIE_NAME, UserRequest};
use super::listen::Peer;
use super::{App, HandlerResult, run_blocking};
use crate::auth::Account;
use crate::pages::layout::login;
use crate::time::now;
use crate::url::Url;

pub(crate) async fn form(uri: Uri) -> Html<String> {
    Html(login(&guard::url(&uri), None))
}

/// Handles `POST /login`: checks the password, starts a session, and redirects to `next` if that is a local
/// page.
pub(crate) async fn log_in(
    State(app): State<Arc<App>>,
    Extension(peer): Extension<Peer>,
    uri: Uri,
    body: Body,
) -> HandlerResult {
    let url = guard::url(&uri);
    let form = guard::form(body).await?;
    let name = form.get("name").trim().to_owned();

    // The attempt counts before the password is checked, so that parallel guesses cannot exceed the limit.
    if !app.login_limits.lock().try_count_attempt(peer.address(), &name, now()) {
        let problem = "Too many login attempts. Try again in one minute.";
        return Ok(rejected_login(StatusCode::TOO_MANY_REQUESTS, &url, problem));
    }

    // Password hashing is deliberately slow, so it runs on the blocking thread pool.
    run_blocking(app.hashing_permits.clone(), move || {
        let Some(account) = app.accounts.with_password(&name, form.get("password"))? else {
            // Do not log the account name: users sometimes type their password into that field.
            tracing::warn!("failed login from {peer}");
            return Ok(rejected_login(StatusCode::FORBIDDEN, &url, "Incorrect user name or password."));
        };

        tracing::info!("user {name} logged in from {peer}");
        app.login_limits.lock().forget_attempts(peer.address(), &name);
        start_session(&app, account, &local_redirect_target(url.get("next")))
    })
    .await
}

/// Shows the login form again, with the reason for the rejection.
fn rejected_login(status: StatusCode, url: &Url, problem: &str) -> Response {
    (status, Html(login(url, Some(problem)))).into_response()
}

/// Starts a session, and returns the response that sets its cookie and redirects to `page`.
pub(crate) fn start_session(app: &App, account: Account, page: &str) -> HandlerResult {
    // Use SameSite=Lax, so that following a link from email or chat does not require a new login.
    let cookie = format!(
        "{COOKIE_NAME}={}; Path=/; Secure; HttpOnly; SameSite=Lax",
        app.sessions.lock().start_session(account, now())?
    );
    Ok(([(SET_COOKIE, cookie)], Redirect::to(page)).into_response())
}

/// Returns `next` if it is a local page, and `/` otherwise. This prevents an open redirect through the login
/// page.
fn local_redirect_target(next: &str) -> String {
    let next = Url::new(next);
    let is_own = next
        .path()
        .strip_prefix('/')
        .is_some_and(|page| page.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '.' | '/')));
    if is_own && !next.path().contains("//") { next.to_string() } else { "/".to_owned() }
}

pub(crate) async fn log_out(request: UserRequest) -> Redirect {
    request.app.sessions.lock().end(guard::cookie(&request.headers));
    Redirect::to("/login")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn login_never_redirects_to_another_site() {
        assert_eq!(local_redirect_target("/fs?name=a\r\nb"), "/fs?name=a%0D%0Ab");
        assert_eq!(local_redirect_target("/configure/fs?name=a"), "/configure/fs?name=a");
        assert_eq!(
            ["", "//a.example", "/.//a.example", "/\\a.example", "/\t/a.example", "https://a.example"]
                .map(local_redirect_target),
            ["/"; 6]
        );
    }
}
