//! The pages on which administrators manage accounts and users change their password.

use clap::ValueEnum;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::post_form;
use super::{Page, View};
use crate::auth::{Account, LoginMethod, MIN_PASSWORD_CHARS, Role, User};
use crate::natural_order::NaturalKey;
use crate::url::Url;

/// Renders the list of accounts and the form that adds one. `entered` holds the fields of a rejected form.
pub(crate) fn all(
    view: &View<'_>,
    user: &User,
    mut accounts: Vec<Account>,
    entered: &Url,
    has_proxy: bool,
) -> Page {
    accounts.sort_by_cached_key(|account| NaturalKey::of(&account.name));
    let table = view.table("accounts", "All accounts", &["Name", "Role", "Logs in with", ""]).render(
        accounts,
        |account| format!("{} {} {}", account.name, account.role, account.login_method().name()),
        |account| account_cells(account, user),
    );
    let form = post_form(user, &Url::new("/accounts"), new_account_fields(entered, has_proxy));
    Page::new("Accounts", html! { div.grid.wide { div { (table) } (form) } })
}

fn account_cells(account: &Account, user: &User) -> Vec<Cell> {
    let edit_page = Url::of("/account", &account.name);
    vec![
        Cell::header(html! { (account.name) @if account.name == user.name { " " small { "(you)" } } }),
        Cell::plain(account.role.to_string()),
        Cell::plain(account.login_method().name()),
        Cell::actions(html! { a.button href=(edit_page) aria-label={ "Edit " (account.name) } { "Edit…" } }),
    ]
}

/// Renders the fields of the form that adds an account. The name, the role and the login method are filled in
/// from `entered`, the fields of a rejected form. The password is not, so that it never appears in a page.
fn new_account_fields(entered: &Url, has_proxy: bool) -> Html {
    let mut methods = vec![(LoginMethod::Password, "Password"), (LoginMethod::Token, "Token, for a script")];
    if has_proxy {
        methods.push((LoginMethod::Proxy, "Reverse proxy"));
    }

    html! {
        div.card.stack {
            h2 { "Add an account" }
            label {
                "Name "
                input name="name" value=(entered.get("name")) autocomplete="off" autocapitalize="none"
                    required;
            }
            (role_field(entered.get("role").parse().unwrap_or(Role::Viewer)))
            label {
                "Logs in with "
                select name="method" {
                    @for (method, title) in methods {
                        @let is_selected = entered.get("method") == method.name();
                        option value=(method.name()) selected[is_selected] { (title) }
                    }
                }
            }
            (new_password_fields())
            button.primary name="do" value="add" { "Add account" }
        }
    }
}

/// Renders the forms that change one account. `proxy_role` is the role of proxy users without an account.
pub(crate) fn one(user: &User, account: &Account, proxy_role: Option<Role>) -> Page {
    let role_fields = html! { (role_field(account.role)) button name="do" value="role" { "Change role" } };
    let content = html! {
        p.note { "Any change ends the login sessions of this account." }
        (account_form(user, account, role_fields))
        (secret_form(user, account))
        (account_form(user, account, removal_fields(account, proxy_role)))
    };
    Page::new(format!("Account {}", account.name), content)
}

fn account_form(user: &User, account: &Account, fields: Html) -> Html {
    post_form(user, &Url::of("/account", &account.name), html! { div.card.stack { (fields) } })
}

/// Renders the form that replaces the account's password or token.
fn secret_form(user: &User, account: &Account) -> Html {
    let fields = match account.login_method() {
        // Users change their own password on the page "Change password", which checks the current password.
        LoginMethod::Password if account.name == user.name => {
            return html! { p.card.stack { a.button href="/password" { "Change your password…" } } };
        }
        LoginMethod::Proxy => return html! { p.card.stack { "The reverse proxy authenticates this user." } },
        LoginMethod::Password => html! {
            (new_password_fields())
            button name="do" value="password" { "Set password" }
        },
        LoginMethod::Token => html! {
            p { "The current token stops working when you replace it." }
            button name="do" value="token" { "Replace token" }
        },
    };
    account_form(user, account, fields)
}

fn removal_fields(account: &Account, proxy_role: Option<Role>) -> Html {
    html! {
        label {
            "To remove the account, type " b { (account.name) } " "
            input name="typed" autocomplete="off" autocapitalize="none" required;
        }
        @if let Some(role) = proxy_role {
            p.warning {
                "If the reverse proxy still accepts this user, the user keeps access with the role "
                (role) "."
            }
        }
        button.primary.danger name="do" value="remove" { "Remove account" }
    }
}

pub(crate) fn new_token(name: &str, token: &str) -> Page {
    let content = html! {
        div.card.stack {
            p { "Copy the token now. It is not stored and cannot be shown again." }
            code #token { (token) }
            a.button href="/accounts" { "Done" }
        }
    };
    Page::new(format!("Token of {name}"), content)
}

pub(crate) fn password(view: &View<'_>, user: &User) -> Page {
    let content = html! {
        @if !user.has_password {
            p.card {
                "Your account has no password in the web UI. A token or the reverse proxy authenticates you."
            }
        } @else if view.url.get("changed") == "yes" {
            p.card role="status" { "Your password was changed, and your other login sessions have ended." }
        } @else {
            (post_form(user, &Url::new("/password"), html! {
                div.card.stack {
                    label {
                        "Current password "
                        input name="current" type="password" autocomplete="current-password" required;
                    }
                    (new_password_fields())
                    button.primary { "Set password" }
                }
            }))
        }
    };
    Page::new("Change password", content)
}

/// Puts the result of a submitted form at the top of a page.
pub(crate) fn with_result(page: Page, view: &View<'_>, problem: Option<&str>) -> Page {
    let content = html! {
        @if let Some(problem) = problem {
            p.card.critical role="alert" { "No changes were made: " (problem) "." }
        } @else if view.url.get("saved") == "yes" {
            p.card.ok role="status" { "The change was saved." }
        }
        (page.content)
    };
    Page::new(page.title, content)
}

fn role_field(chosen: Role) -> Html {
    html! {
        label {
            "Role " select name="role" {
                @for role in Role::value_variants() { option selected[*role == chosen] { (role) } }
            }
        }
    }
}

fn new_password_fields() -> Html {
    html! {
        label {
            "New password (at least " (MIN_PASSWORD_CHARS) " characters) "
            input name="password" type="password" autocomplete="new-password";
        }
        label { "Repeat the password " input name="repeated" type="password" autocomplete="new-password"; }
    }
}
