//! Logging in and out.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::SET_COOKIE;
use axum::http::{StatusCode, Uri};
use axum::response::{Html, IntoResponse, Redirect};

use super::guard::{self, COOKIE_NAME, Call};
use super::listen::Peer;
use super::{Answer, App, work};
use crate::address::Address;
use crate::pages::layout::login;
use crate::time::now;

pub async fn form(uri: Uri) -> Html<String> {
    Html(login(&guard::address(&uri), None))
}

pub async fn log_in(
    State(app): State<Arc<App>>,
    Extension(Peer(from)): Extension<Peer>,
    uri: Uri,
    body: Body,
) -> Answer {
    let address = guard::address(&uri);
    let form = guard::form(body).await?;
    let name = form.get("name").trim().to_owned();
    if !app.logins.lock().admit(from, &name, now()) {
        return Ok((
            StatusCode::TOO_MANY_REQUESTS,
            Html(login(&address, Some("Too many attempts. Try again in a minute."))),
        )
            .into_response());
    }
    work(app.hashing.clone(), move || {
        let place = from.map_or("the proxy".to_owned(), |from| from.to_string());
        let Some(account) = app.accounts.with_password(&name, form.get("password"))? else {
            // Without the name: people type their password there.
            tracing::warn!("failed login from {place}");
            return Ok((StatusCode::FORBIDDEN, Html(login(&address, Some("Wrong name or password."))))
                .into_response());
        };
        tracing::info!("{name} has logged in from {place}");
        app.logins.lock().succeeded(from, &name);
        // Lax, so that a link in a mail or a chat needs no new login.
        let cookie = format!(
            "{COOKIE_NAME}={}; Path=/; Secure; HttpOnly; SameSite=Lax",
            app.sessions.lock().begin(account, now())?
        );
        Ok(([(SET_COOKIE, cookie)], Redirect::to(&own_page(address.get("next")))).into_response())
    })
    .await
}

/// A link to the login must not lead on to another site.
fn own_page(next: &str) -> String {
    let next = Address::new(next);
    let is_own = next
        .path()
        .strip_prefix('/')
        .is_some_and(|page| page.chars().all(|c| c.is_ascii_lowercase() || matches!(c, '.' | '/')));
    if is_own && !next.path().contains("//") { next.to_string() } else { "/".to_owned() }
}

pub async fn log_out(call: Call) -> Redirect {
    call.app.sessions.lock().end(guard::cookie(&call.headers));
    Redirect::to("/login")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_to_no_other_site() {
        assert_eq!(own_page("/fs?name=a\r\nb"), "/fs?name=a%0D%0Ab");
        assert_eq!(own_page("/configure/fs?name=a"), "/configure/fs?name=a");
        assert_eq!(
            ["", "//a.example", "/.//a.example", "/\\a.example", "/\t/a.example", "https://a.example"]
                .map(own_page),
            ["/"; 6]
        );
    }
}
