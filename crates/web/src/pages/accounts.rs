//! The pages on which administrators manage accounts and users change their password.

use clap::ValueEnum;
use maud::{Markup, html};

use super::parts::post;
use super::{Page, View};
use crate::address::Address;
use crate::auth::{Account, LoginMethod, MIN_PASSWORD_CHARS, Role, User};
use crate::natural_order::NaturalKey;

/// Renders the list of accounts and the form that adds one. `entered` holds the fields of a rejected form.
pub fn all(
    view: &View<'_>,
    user: &User,
    mut accounts: Vec<Account>,
    entered: &Address,
    has_proxy: bool,
) -> Page {
    accounts.sort_by_cached_key(|account| NaturalKey::of(&account.name));
    let text =
        |account: &Account| format!("{} {} {}", account.name, account.role, account.login_method().name());
    let table = view.table("All accounts", &["Name", "Role", "Logs in with", ""]).of(accounts, text, |account| {
        html! {
            th { (account.name) @if account.name == user.name { " " small { "(you)" } } }
            td { (account.role) }
            td { (account.login_method().name()) }
            td.actions {
                a.button href=(Address::of("/account", &account.name)) aria-label={ "Edit " (account.name) } { "Edit…" }
            }
        }
    });
    let method = |method: LoginMethod, title: &str| {
        html! { option value=(method.name()) selected[entered.get("method") == method.name()] { (title) } }
    };
    let fields = html! {
        div.card.stack {
            h2 { "Add an account" }
            label { "Name " input name="name" value=(entered.get("name")) autocomplete="off" autocapitalize="none" required; }
            (role_field(entered.get("role").parse().unwrap_or(Role::Viewer)))
            label {
                "Logs in with "
                select name="method" {
                    (method(LoginMethod::Password, "Password"))
                    (method(LoginMethod::Token, "Token, for a script"))
                    @if has_proxy { (method(LoginMethod::Proxy, "Reverse proxy")) }
                }
            }
            (new_password_fields())
            button.primary name="do" value="add" { "Add account" }
        }
    };
    Page::new(
        "Accounts",
        html! { div.grid.wide { div { (table) } (post(user, &Address::new("/accounts"), fields)) } },
    )
}

/// Renders the forms that change one account. `proxy_role` is the role of proxy users without an account.
pub fn one(user: &User, account: &Account, proxy_role: Option<Role>) -> Page {
    let form =
        |fields| post(user, &Address::of("/account", &account.name), html! { div.card.stack { (fields) } });
    let content = html! {
        p.note { "Any change ends the login sessions of this account." }
        (form(html! { (role_field(account.role)) button name="do" value="role" { "Change role" } }))
        @match account.login_method() {
            LoginMethod::Password if account.name == user.name => {
                p.card.stack { a.button href="/password" { "Change your password…" } }
            }
            LoginMethod::Password => (form(html! {
                (new_password_fields()) button name="do" value="password" { "Set password" }
            })),
            LoginMethod::Token => (form(html! {
                p { "The current token stops working when you replace it." }
                button name="do" value="token" { "Replace token" }
            })),
            LoginMethod::Proxy => { p.card.stack { "The reverse proxy authenticates this user." } }
        }
        (form(html! {
            label { "To remove the account, type " b { (account.name) } " " input name="typed" autocomplete="off" autocapitalize="none" required; }
            @if let Some(role) = proxy_role {
                p.warning { "If the reverse proxy still accepts this user, they keep access with the role " (role) "." }
            }
            button.primary.danger name="do" value="remove" { "Remove account" }
        }))
    };
    Page::new(format!("Account {}", account.name), content)
}

pub fn new_token(name: &str, token: &str) -> Page {
    let content = html! {
        div.card.stack {
            p { "Copy the token now. It is not stored and cannot be shown again." }
            code #token { (token) }
            a.button href="/accounts" { "Done" }
        }
    };
    Page::new(format!("Token of {name}"), content)
}

pub fn password(view: &View<'_>, user: &User) -> Page {
    let content = html! {
        @if !user.has_password {
            p.card { "Your account has no password in the web UI. A token or the reverse proxy authenticates you." }
        } @else if view.address.get("changed") == "yes" {
            p.card role="status" { "Your password was changed, and your other login sessions have ended." }
        } @else {
            (post(user, &Address::new("/password"), html! {
                div.card.stack {
                    label { "Current password " input name="current" type="password" autocomplete="current-password" required; }
                    (new_password_fields())
                    button.primary { "Set password" }
                }
            }))
        }
    };
    Page::new("Change password", content)
}

/// Puts the result of a submitted form at the top of a page.
pub fn with_result(page: Page, view: &View<'_>, problem: Option<&str>) -> Page {
    let content = html! {
        @if let Some(problem) = problem {
            p.card.critical role="alert" { "No changes were made: " (problem) "." }
        } @else if view.address.get("saved") == "yes" {
            p.card.ok role="status" { "The change was saved." }
        }
        (page.content)
    };
    Page::new(page.title, content)
}

fn role_field(chosen: Role) -> Markup {
    html! {
        label {
            "Role " select name="role" { @for role in Role::value_variants() { option selected[*role == chosen] { (role) } } }
        }
    }
}

fn new_password_fields() -> Markup {
    html! {
        label {
            "New password (at least " (MIN_PASSWORD_CHARS) " characters) "
            input name="password" type="password" autocomplete="new-password";
        }
        label { "Repeat the password " input name="repeated" type="password" autocomplete="new-password"; }
    }
}
