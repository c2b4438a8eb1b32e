//! Handles the forms that manage accounts and change passwords.

use std::io;

use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};

use super::guard::UserRequest;
use super::listen::Peer;
use super::live::static_page;
use super::{ErrorPage, HandlerResult, login, run_blocking};
use crate::auth::{Account, Change, LoginMethod, Role};
use crate::events::{Event, Subsystem};
use crate::pages::accounts as pages;
use crate::time::now;
use crate::url::Url;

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
pub(crate) async fn form(request: UserRequest) -> HandlerResult {
    show(request, None).await
}

async fn show(request: UserRequest, problem: Option<String>) -> HandlerResult {
    if request.url.path() != "/password" {
        request.require(Role::Administrator)?;
    }
    let app = request.app.clone();
    let accounts = app.accounts.all()?;
    let entered = request.form.clone();
    static_page(request, move |view, user| {
        let page = match view.url.path() {
            "/password" => pages::password(view, user),
            "/account" => {
                let account = accounts.iter().find(|account| account.name == view.url.get("name"))?;
                pages::one(user, account, app.proxy_role)
            }
            _ => pages::all(view, user, accounts, &entered, app.has_proxy),
        };
        Some(pages::with_result(page, view, problem.as_deref()))
    })
    .await
}

async fn show_error(request: UserRequest, error: FormError) -> HandlerResult {
    match error {
        FormError::Rejected(status, reason) => {
            Ok((status, show(request, Some(reason)).await?).into_response())
        }
        FormError::Internal(error) => Err(error.into()),
    }
}

/// Handles `POST /accounts` and `POST /account?name=`. The form field `do` selects the change.
pub(crate) async fn manage(request: UserRequest) -> HandlerResult {
    request.require(Role::Administrator)?;
    // A token must not change accounts. An attacker could use a leaked token to create accounts, which would
    // still work after the token was replaced.
    if request.user.is_script() {
        return Err(ErrorPage::forbidden(
            "Tokens cannot change accounts. Log in, or run `coordinatool-web user`.",
        ));
    }
    let (result, request) =
        run_blocking(request.app.hashing_permits.clone(), move || Ok((apply_form(&request), request)))
            .await?;
    match result {
        Ok(Some(token)) => {
            let page = pages::new_token(account_name(&request), &token);
            static_page(request, |_, _| Some(page)).await
        }
        // Administrators who changed their own account may no longer have access to the list.
        Ok(None) if account_name(&request) == request.user.name => Ok(Redirect::to("/").into_response()),
        Ok(None) => Ok(Redirect::to("/accounts?saved=yes").into_response()),
        Err(error) => show_error(request, error).await,
    }
}

fn account_name(request: &UserRequest) -> &str {
    if request.url.path() == "/account" { request.url.get("name") } else { request.form.get("name").trim() }
}

/// Carries out an administrator's change. Returns the token if one was generated.
fn apply_form(request: &UserRequest) -> Result<Option<String>, FormError> {
    let name = account_name(request);
    match request.form.get("do") {
        "add" => add_account(request, name),
        "role" => {
            let role = chosen_role(&request.form)?;
            save(request, name, Change::SetRole(role), format!("role set to {role}"))?;
            Ok(None)
        }
        "password" if name == request.user.name => Err(invalid(
            "to change your own password, use the page \"Change password\", which checks your current \
             password",
        )),
        "password" => replace_secret(request, name, LoginMethod::Password),
        "token" => replace_secret(request, name, LoginMethod::Token),
        "remove" => {
            if request.form.get("typed").trim() != name {
                return Err(invalid(format!("type {name} to confirm the removal")));
            }
            save(request, name, Change::Remove, "removed".to_owned())?;
            Ok(None)
        }
        _ => Err(invalid("the form field `do` must be add, role, password, token or remove")),
    }
}

fn chosen_role(form: &Url) -> Result<Role, FormError> {
    form.get("role").parse().map_err(invalid)
}

fn add_account(request: &UserRequest, name: &str) -> Result<Option<String>, FormError> {
    let role = chosen_role(&request.form)?;
    let mut account = Account::new(name, role).map_err(invalid)?;
    let method =
        LoginMethod::named(request.form.get("method")).ok_or_else(|| invalid("unknown login method"))?;
    let token = set_secret(&mut account, method, &request.form)?;

    save(request, name, Change::Add(account), format!("added with the role {role}"))?;
    Ok(token)
}

/// Replaces the password or the token of an account that already has one.
fn replace_secret(
    request: &UserRequest,
    name: &str,
    method: LoginMethod,
) -> Result<Option<String>, FormError> {
    let old = request.app.accounts.named(name)?.filter(|account| account.login_method() == method);
    let old = old.ok_or_else(|| invalid(format!("the account has no {}", method.name())))?;
    let mut new = old.clone();
    let token = set_secret(&mut new, method, &request.form)?;

    save(request, name, Change::SetSecret { old, new }, format!("{} replaced", method.name()))?;
    Ok(token)
}

/// Sets the password from the form, or generates a token and returns it.
fn set_secret(account: &mut Account, method: LoginMethod, form: &Url) -> Result<Option<String>, FormError> {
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
fn save(request: &UserRequest, name: &str, change: Change, description: String) -> Result<(), FormError> {
    let app = &request.app;
    app.accounts
        .change(name, change, app.has_proxy)?
        .map_err(|rejection| FormError::Rejected(StatusCode::CONFLICT, rejection.to_string()))?;
    app.sessions.lock().end_all_of(name);
    tracing::info!("account {name}: {description} by {}", request.user.name);
    app.state.add_events([
        Event::new(now(), Subsystem::WebUi, name, "account", description).by(&request.user.name)
    ]);
    Ok(())
}

/// Handles `POST /password`. The browser gets a new session, and all earlier sessions of the account end.
pub(crate) async fn change_password(Extension(peer): Extension<Peer>, request: UserRequest) -> HandlerResult {
    // The form could be used to guess the current password, so it shares the limits of the login form.
    if !request.app.login_limits.lock().try_count_attempt(peer.address(), &request.user.name, now()) {
        let reason = "too many attempts; try again in one minute".to_owned();
        return show_error(request, FormError::Rejected(StatusCode::TOO_MANY_REQUESTS, reason)).await;
    }
    let (result, request) = run_blocking(request.app.hashing_permits.clone(), move || {
        Ok((set_own_password(&request, &peer), request))
    })
    .await?;
    match result {
        Ok(account) => login::start_session(&request.app, account, "/password?changed=yes"),
        Err(error) => show_error(request, error).await,
    }
}

fn set_own_password(request: &UserRequest, peer: &Peer) -> Result<Account, FormError> {
    let name = &request.user.name;
    let Some(old) = request.app.accounts.with_password(name, request.form.get("current"))? else {
        tracing::warn!("failed password change of user {name}");
        return Err(FormError::Rejected(
            StatusCode::FORBIDDEN,
            "the current password is incorrect".to_owned(),
        ));
    };
    request.app.login_limits.lock().forget_attempts(peer.address(), name);
    let mut new = old.clone();
    set_secret(&mut new, LoginMethod::Password, &request.form)?;
    save(request, name, Change::SetSecret { old, new: new.clone() }, "password changed".to_owned())?;
    Ok(new)
}
