//! The layout that all pages share, and the login and error pages, which need no account.

use maud::{DOCTYPE, Html, html};

use super::parts::post_form;
use super::{Page, View, keep_range, navigation, search};
use crate::auth::User;
use crate::time;
use crate::url::Url;

/// Renders a complete page for one user. If `revision` is given, the page receives live updates.
pub(crate) fn full_page(view: &View<'_>, user: &User, page: &Page, revision: Option<u64>) -> String {
    let body = html! {
        a.skip href="#main" { "Skip to content" }
        p #offline role="alert" {}
        (shared(view, page, revision))
        footer {
            (post_form(user, &Url::new("/logout"), html! {
                (user.name) ", " (user.role) " "
                @if user.has_password { a.button href="/password" { "Change password" } " " }
                button { "Log out" }
            }))
            p {
                "coordinatool " (coordinatool_base::VERSION) ". Times are in " (time::show(time::now(), "%Z"))
                "."
            }
        }
    };
    document(&page.title, keep_range::in_page(body, &chosen_range(view)))
}

/// Renders the HTML that replaces the content of a live page.
pub(crate) fn update(view: &View<'_>, page: &Page, revision: u64) -> String {
    printable(keep_range::in_page(shared(view, page, Some(revision)), &chosen_range(view)).into_string())
}

fn chosen_range(view: &View<'_>) -> Url {
    time::chosen_range(view.url, time::now())
}

fn shared(view: &View<'_>, page: &Page, revision: Option<u64>) -> Html {
    html! {
        div #live data-revision=[revision] data-assets=(env!("ASSETS")) {
            (navigation::menu(view))
            main #main {
                header { h1 { (page.title) } (past_range_note(view)) (search::form(view)) }
                (page.content)
            }
        }
    }
}

/// A time range with a fixed end stays selected when the user opens another page. This note keeps old charts
/// from being read as live.
fn past_range_note(view: &View<'_>) -> Html {
    html! {
        @if let Some(end) = chosen_range(view).number("to").filter(|end| *end < time::now()) {
            p.note {
                span.warning { "Charts and history end at " (time::format_time(end)) ". " }
                a.button href=(view.url.without(time::RANGE_PARAMETERS)) data-range="own" { "Back to now" }
            }
        }
    }
}

pub(crate) fn login(url: &Url, problem: Option<&str>) -> String {
    let body = html! {
        main.alone {
            h1 { "coordinatool" }
            form.card.stack method="post" action=(url) {
                @if let Some(problem) = problem { p.critical role="alert" { (problem) } }
                label {
                    "User name "
                    input name="name" autocomplete="username" autocapitalize="none" required autofocus;
                }
                label {
                    "Password "
                    input name="password" type="password" autocomplete="current-password" required;
                }
                button.primary { "Log in" }
            }
        }
    };
    document("Log in", body)
}

pub(crate) fn problem(text: &str) -> String {
    document(
        "Error",
        html! {
            main.alone {
                h1 { "Error" } div.card { p { (text) } p { a href="/" { "Back to the dashboard" } } }
            }
        },
    )
}

fn document(title: &str, body: Html) -> String {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) " · coordinatool" }
                link rel="icon" href={ (env!("ASSETS")) "/icon.svg" };
                link rel="stylesheet" href={ (env!("ASSETS")) "/style.css" };
                script src={ (env!("ASSETS")) "/live.js" } defer {}
            }
            body { (body) }
        }
    };
    printable(document.into_string())
}

/// Replaces control characters and bidirectional overrides with visible symbols, so that untrusted text
/// cannot control a terminal or reverse the text direction. The web UI's own markup contains no such
/// characters.
pub(crate) fn printable(text: String) -> String {
    if !text.contains(is_hidden) {
        return text;
    }
    text.chars().map(|c| if is_hidden(c) { visible_symbol(c) } else { c }).collect()
}

fn is_hidden(c: char) -> bool {
    c.is_control() || matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Unicode has a picture for each control character below the space, in the same order.
fn visible_symbol(hidden: char) -> char {
    if hidden >= ' ' {
        return char::REPLACEMENT_CHARACTER;
    }
    char::from_u32(u32::from('␀') + u32::from(hidden)).unwrap_or(char::REPLACEMENT_CHARACTER)
}
