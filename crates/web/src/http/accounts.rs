//! Handles the forms that manage accounts and change passwords.

use std::io;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};

use super::guard::Call;
use super::listen::Peer;
use super::live::static_page;
use super::{ErrorPage, HandlerResult, login, work};
use crate::address::Address;
use crate::auth::{Account, Change, LoginMethod, Role};
use crate::events::{Event, Subsystem};
use crate::pages::accounts as pages;
use crate::time::now;

enum FormError {
    /// The form is shown again with this status and reason.
    Rejected(StatusCode, String),
    Internal(io::Error),
}

impl From<io::Error> for FormError {
    fn from(error: io::Error) -> Self {
        Self::Internal(error)
    }
}

fn invalid(reason: impl ToString) -> FormError {
    FormError::Rejected(StatusCode::BAD_REQUEST, reason.to_string())
}

/// Handles `GET` for `/accounts`, `/account?name=` and `/password`.
pub async fn form(call: Call) -> HandlerResult {
    show(call, None).await
}

async fn show(call: Call, problem: Option<String>) -> HandlerResult {
    if call.address.path() != "/password" {
        call.require(Role::Administrator)?;
    }
    let app = call.app.clone();
    let accounts = app.accounts.all()?;
    let entered = call.form.clone();
    static_page(call, move |view, user| {
        let page = match view.address.path() {
            "/password" => pages::password(view, user),
            "/account" => {
                let account = accounts.iter().find(|account| account.name == view.address.get("name"))?;
                pages::one(user, account, app.proxy_role)
            }
            _ => pages::all(view, user, accounts, &entered, app.has_proxy),
        };
        Some(pages::with_result(page, view, problem.as_deref()))
    })
    .await
}

async fn show_error(call: Call, error: FormError) -> HandlerResult {
    match error {
        FormError::Rejected(status, reason) => Ok((status, show(call, Some(reason)).await?).into_response()),
        FormError::Internal(error) => Err(error.into()),
    }
}

/// Handles `POST /accounts` and `POST /account?name=`. The form field `do` selects the change.
pub async fn manage(call: Call) -> HandlerResult {
    call.require(Role::Administrator)?;
    // Otherwise a leaked token could create accounts that outlast its replacement.
    if call.user.form_token.is_none() {
        return Err(ErrorPage::forbidden(
            "Tokens cannot change accounts. Log in, or run `coordinatool-web user`.",
        ));
    }
    let (result, call) = work(call.app.hashing.clone(), move || Ok((apply_form(&call), call))).await?;
    match result {
        Ok(Some(token)) => {
            let page = pages::new_token(account_name(&call), &token);
            static_page(call, |_, _| Some(page)).await
        }
        // Administrators who changed their own account may no longer have access to the list.
        Ok(None) if account_name(&call) == call.user.name => Ok(Redirect::to("/").into_response()),
        Ok(None) => Ok(Redirect::to("/accounts?saved=yes").into_response()),
        Err(error) => show_error(call, error).await,
    }
}

fn account_name(call: &Call) -> &str {
    if call.address.path() == "/account" { call.address.get("name") } else { call.form.get("name").trim() }
}

/// Carries out an administrator's change. Returns the token if one was generated.
fn apply_form(call: &Call) -> Result<Option<String>, FormError> {
    let name = account_name(call);
    let form = &call.form;
    let role = || form.get("role").parse::<Role>().map_err(invalid);
    let mut token = None;
    let (change, description) = match form.get("do") {
        "add" => {
            let mut new = Account::new(name, role()?).map_err(invalid)?;
            let method =
                LoginMethod::named(form.get("method")).ok_or_else(|| invalid("unknown login method"))?;
            token = set_secret(&mut new, method, form)?;
            (Change::Add(new), format!("added with the role {}", role()?))
        }
        "role" => (Change::SetRole(role()?), format!("role set to {}", role()?)),
        "password" if name == call.user.name => {
            return Err(invalid("use Change password, which checks your current password"));
        }
        secret @ ("password" | "token") => {
            let old =
                call.app.accounts.named(name)?.filter(|account| account.login_method().name() == secret);
            let old = old.ok_or_else(|| invalid(format!("the account has no {secret}")))?;
            let mut new = old.clone();
            token = set_secret(&mut new, old.login_method(), form)?;
            (Change::SetSecret { old, new }, format!("{secret} replaced"))
        }
        "remove" if form.get("typed").trim() == name => (Change::Remove, "removed".to_owned()),
        "remove" => return Err(invalid(format!("type {name} to confirm the removal"))),
        _ => return Err(invalid("the form field `do` must be add, role, password, token or remove")),
    };
    save(call, name, change, description)?;
    Ok(token)
}

/// Sets the password from the form, or generates a token and returns it.
fn set_secret(
    account: &mut Account,
    method: LoginMethod,
    form: &Address,
) -> Result<Option<String>, FormError> {
    let password = form.get("password");
    match method {
        LoginMethod::Password if password != form.get("repeated") => Err(invalid("the two passwords differ")),
        LoginMethod::Password => account.set_password(password).map(|()| None).map_err(invalid),
        _ if !password.is_empty() => {
            Err(invalid(format!("leave the password empty for a {} account", method.name())))
        }
        LoginMethod::Token => Ok(Some(account.new_token()?)),
        LoginMethod::Proxy => Ok(None),
    }
}

/// Stores a change, ends the sessions of the account and records an event.
fn save(call: &Call, name: &str, change: Change, description: String) -> Result<(), FormError> {
    let app = &call.app;
    app.accounts
        .change(name, change, app.has_proxy)?
        .map_err(|rejection| FormError::Rejected(StatusCode::CONFLICT, rejection.to_string()))?;
    app.sessions.lock().end_all_of(name);
    tracing::info!("account {name}: {description} by {}", call.user.name);
    app.state
        .add_events([Event::new(now(), Subsystem::Page, name, "account", description).by(&call.user.name)]);
    Ok(())
}

/// Handles `POST /password`. The browser gets a new session, and all earlier sessions of the account end.
pub async fn change_password(Extension(peer): Extension<Peer>, call: Call) -> HandlerResult {
    // The form could be used to guess the current password, so it shares the limits of the login form.
    if !call.app.logins.lock().admit(peer.0, &call.user.name, now()) {
        let reason = "too many attempts; try again in one minute".to_owned();
        return show_error(call, FormError::Rejected(StatusCode::TOO_MANY_REQUESTS, reason)).await;
    }
    let (result, call) =
        work(call.app.hashing.clone(), move || Ok((set_own_password(&call, &peer), call))).await?;
    match result {
        Ok(account) => login::start_session(&call.app, account, "/password?changed=yes"),
        Err(error) => show_error(call, error).await,
    }
}

fn set_own_password(call: &Call, peer: &Peer) -> Result<Account, FormError> {
    let name = &call.user.name;
    let Some(old) = call.app.accounts.with_password(name, call.form.get("current"))? else {
        tracing::warn!("failed password change of user {name}");
        return Err(FormError::Rejected(
            StatusCode::FORBIDDEN,
            "the current password is incorrect".to_owned(),
        ));
    };
    call.app.logins.lock().succeeded(peer.0, name);
    let mut new = old.clone();
    set_secret(&mut new, LoginMethod::Password, &call.form)?;
    save(call, name, Change::SetSecret { old, new: new.clone() }, "password changed".to_owned())?;
    Ok(new)
}
