//! HTML fragments that several pages use.

use std::error::Error;

use maud::{Html, ToHtml, html};

use super::View;
use super::tone::Tone;
use crate::actions::{self, ActionScope};
use crate::auth::User;
use crate::site::ConnectionState;
use crate::units::Unit;
use crate::url::Url;

/// Stands for a value that is unknown or does not apply.
pub(crate) const DASH: &str = "–";

/// Renders a link to the page of a file system, target or server.
pub(crate) fn link(path: &str, name: &str) -> Html {
    html! { a.name href=(Url::of(path, name)) { (name) } }
}

pub(crate) fn badge(tone: Tone, text: impl ToHtml) -> Html {
    html! { span.badge.(tone.class()) { (text) } " " }
}

/// Renders a command line. The style sheet keeps each word on one line, also if it has a hyphen.
pub(crate) fn command(line: &str) -> Html {
    html! {
        code {
            @for (index, word) in line.split(' ').enumerate() {
                @if index > 0 { " " }
                span { (word) }
            }
        }
    }
}

/// Renders a message of one of our programs, with the parts between backticks as code. It is not for text
/// that users choose, such as job ids or reasons: they must not be able to make it look like our advice.
pub(crate) fn message(text: &str) -> Html {
    if !text.matches('`').count().is_multiple_of(2) {
        return html! { (text) };
    }
    html! {
        @for (index, part) in text.split('`').enumerate() {
            @if index.is_multiple_of(2) { (part) } @else { (command(part)) }
        }
    }
}

/// Renders a fraction from 0 to 1 as a bar and a percentage.
pub(crate) fn usage_bar(part: Option<f64>) -> Html {
    let Some(part) = part.filter(|part| part.is_finite()) else { return html! { (DASH) } };
    html! {
        span.name {
            progress.warning[part >= 0.9] value=(format!("{part:.3}")) aria-hidden="true" {}
            " " (Unit::Share.show(part as f32))
        }
    }
}

pub(crate) fn or_dash(text: Option<impl ToHtml>) -> Html {
    html! { @if let Some(text) = text { (text) } @else { (DASH) } }
}

/// Renders one entry of a definition list (`dl`).
pub(crate) fn fact(title: &str, value: impl ToHtml) -> Html {
    html! { div { dt { (title) } dd { (value) } } }
}

/// Renders a comma-separated list, or a dash if it is empty.
pub(crate) fn list(items: impl IntoIterator<Item = impl ToHtml>) -> Html {
    or_dash(
        items.into_iter().map(|item| item.to_html()).reduce(|before, item| html! { (before) ", " (item) }),
    )
}

/// Renders a selector: one link per `(value, label)` pair, each pointing to `url` with `parameter` set to
/// that value.
pub(crate) fn selector_links<'a>(
    url: &Url,
    parameter: &str,
    chosen: &str,
    all: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Html {
    html! {
        p.choice {
            @for (value, title) in all {
                a href=(url.with(parameter, value)) data-range=[(parameter == "span").then_some("own")]
                    aria-current=[(value == chosen).then_some("true")] {
                    @if value == chosen { b { (title) } } @else { (title) }
                } " "
            }
        }
    }
}

/// Renders a POST form that includes the user's CSRF token.
pub(crate) fn post_form(user: &User, url: &Url, fields: Html) -> Html {
    html! {
        form method="post" action=(url) {
            input type="hidden" name="token" value=[&user.form_token];
            (fields)
        }
    }
}

/// Renders a GET form that adds its fields to the parameters of `url`.
pub(crate) fn get_form(url: &Url, fields: Html) -> Html {
    html! {
        form.row action=(url.path()) {
            (hidden_fields(url))
            (fields)
        }
    }
}

pub(crate) fn hidden_fields(url: &Url) -> Html {
    html! { @for (name, value) in url.parameters() { input type="hidden" name=(name) value=(value); } }
}

/// Renders a warning that the data is outdated if the connection to its source is lost.
pub(crate) fn stale_warning(connection: &ConnectionState) -> Html {
    html! {
        @if matches!(connection, ConnectionState::Lost(_)) {
            p { (badge(Tone::Warning, "not responding")) "Showing the last known state." }
        }
    }
}

/// Renders the error of a failed manager query, with a retry button.
pub(crate) fn query_error(view: &View<'_>, error: &dyn Error) -> Html {
    html! {
        p.card role="alert" {
            (badge(Tone::Failed, "unavailable")) (error) " " a.button href=(view.url) { "Try again" }
        }
    }
}

/// Renders a file or program output. Line breaks become `<br>` elements, because the layout replaces all
/// control characters with symbols.
pub(crate) fn lines(text: &str) -> Html {
    html! { pre.printed { @for line in text.lines() { (line.replace('\t', "        ")) br; } } }
}

impl View<'_> {
    /// Renders buttons for the `wanted` verbs that the user's role permits. Each confirmation page links to
    /// the object's other verbs.
    pub(super) fn action_buttons(
        &self,
        address: &str,
        scope: ActionScope,
        name: &str,
        wanted: &[&str],
    ) -> Html {
        html! {
            @for verb in actions::verbs(scope, self.role).filter(|verb| wanted.contains(&verb.name)) {
                @let url = actions::url(address, scope, name, verb.name);
                a.button href=(url) aria-label={ (verb.title) " " (name) } { (verb.title) "…" } " "
            }
        }
    }

    /// Renders a selector for one file system or all, which sets the URL parameter `only`.
    pub(super) fn file_system_choice(&self) -> Html {
        let names = self.site.file_systems().into_keys().map(|name| (name, name));
        selector_links(self.url, "only", self.url.get("only"), [("", "All")].into_iter().chain(names))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_paired_backticks_become_code_and_all_text_is_escaped() {
        for (text, expected) in [
            ("run `a --b` <i>", "run <code><span>a</span> <span>--b</span></code> &lt;i&gt;"),
            ("`<i>`", "<code><span>&lt;i&gt;</span></code>"),
            ("it`s `a`", "it`s `a`"),
        ] {
            assert_eq!(message(text).into_string(), expected);
        }
    }
}
