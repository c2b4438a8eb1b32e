//! HTML fragments that several pages use.

use maud::{Markup, Render, html};

use super::View;
use crate::actions::{self, Scope};
use crate::address::Address;
use crate::auth::User;
use crate::site::ConnectionState;
use crate::units::Unit;

/// Renders a link to the page of a file system, target or server.
pub fn link(path: &str, name: &str) -> Markup {
    html! { a.name href=(Address::of(path, name)) { (name) } }
}

/// Renders a status badge. `tone` is the CSS class that sets its color: `ok`, `warning`, `critical` or
/// `plain`.
pub fn badge(tone: &str, text: impl Render) -> Markup {
    html! { span.badge.(tone) { (text) } " " }
}

/// Renders a fraction from 0 to 1 as a bar and a percentage.
pub fn usage_bar(part: Option<f64>) -> Markup {
    let Some(part) = part.filter(|part| part.is_finite()) else { return html! { "–" } };
    html! {
        span.name {
            progress.warning[part >= 0.9] value=(format!("{part:.3}")) aria-hidden="true" {}
            " " (Unit::Share.show(part as f32))
        }
    }
}

pub fn or_dash(text: Option<impl Render>) -> Markup {
    html! { @if let Some(text) = text { (text) } @else { "–" } }
}

/// Renders a comma-separated list, or a dash if it is empty.
pub fn list(items: impl IntoIterator<Item = impl Render>) -> Markup {
    or_dash(items.into_iter().map(|item| item.render()).reduce(|before, item| html! { (before) ", " (item) }))
}

/// Renders a selector: one link per `(value, label)` pair, each pointing to `address` with `parameter` set to
/// that value.
pub fn choice<'a>(
    address: &Address,
    parameter: &str,
    chosen: &str,
    all: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Markup {
    html! {
        p.choice {
            @for (value, title) in all {
                a href=(address.with(parameter, value)) data-range=[(parameter == "span").then_some("own")]
                    aria-current=[(value == chosen).then_some("true")] {
                    @if value == chosen { b { (title) } } @else { (title) }
                } " "
            }
        }
    }
}

/// Renders a POST form that includes the user's CSRF token.
pub fn post(user: &User, address: &Address, fields: Markup) -> Markup {
    html! {
        form method="post" action=(address) { input type="hidden" name="token" value=[&user.form_token]; (fields) }
    }
}

/// Renders a GET form that adds its fields to the parameters of `address`.
pub fn get_form(address: &Address, fields: Markup) -> Markup {
    html! {
        form.row action=(address.path()) {
            (hidden_fields(address))
            (fields)
        }
    }
}

pub fn hidden_fields(address: &Address) -> Markup {
    html! { @for (name, value) in address.parameters() { input type="hidden" name=(name) value=(value); } }
}

/// Renders a warning that the data is outdated if the connection to its source is lost.
pub fn stale_warning(contact: &ConnectionState) -> Markup {
    html! {
        @if matches!(contact, ConnectionState::Lost(_)) {
            p { (badge("critical", "not responding")) "Showing the last known state." }
        }
    }
}

/// Renders the error of a failed manager query, with a retry button.
pub fn query_error(view: &View<'_>, why: &str) -> Markup {
    html! { p.card role="alert" { (badge("critical", "unavailable")) (why) " " a.button href=(view.address) { "Try again" } } }
}

/// Renders a file or program output. Line breaks become `<br>` elements, because the layout replaces all
/// control characters with symbols.
pub fn lines(text: &str) -> Markup {
    html! { pre.printed { @for line in text.lines() { (line.replace('\t', "        ")) br; } } }
}

impl View<'_> {
    /// Renders buttons for the `wanted` verbs that the user's role permits. Each confirmation page links to
    /// the object's other verbs.
    pub(super) fn action_buttons(&self, at: &str, scope: Scope, name: &str, wanted: &[&str]) -> Markup {
        html! {
            @for verb in actions::verbs(scope, self.role).filter(|verb| wanted.contains(&verb.name)) {
                a.button href=(actions::address(at, scope, name, verb.name)) aria-label={ (verb.title) " " (name) } {
                    (verb.title) "…"
                } " "
            }
        }
    }

    /// Renders a selector for one file system or all, which sets the URL parameter `only`.
    pub(super) fn file_system_choice(&self) -> Markup {
        let names = self.site.file_systems().into_keys().map(|name| (name, name));
        choice(self.address, "only", self.address.get("only"), [("", "All")].into_iter().chain(names))
    }
}
