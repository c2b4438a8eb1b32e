//! Small things that several pages have.

use maud::{Markup, Render, html};

use super::View;
use crate::address::Address;
use crate::auth::User;
use crate::orders::{self, Scope};
use crate::site::Contact;
use crate::units::Unit;

/// To the page of a file system, target or server.
pub fn link(path: &str, name: &str) -> Markup {
    html! { a.name href=(Address::of(path, name)) { (name) } }
}

/// A state in a word, in the colour of `well`, `warning`, `critical` or `plain`.
pub fn badge(tone: &str, text: impl Render) -> Markup {
    html! { span.badge.(tone) { (text) } " " }
}

/// A part of a whole, as a bar with its number.
pub fn share(part: Option<f64>) -> Markup {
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

/// With commas between them.
pub fn list(items: impl IntoIterator<Item = impl Render>) -> Markup {
    or_dash(items.into_iter().map(|item| item.render()).reduce(|before, item| html! { (before) ", " (item) }))
}

/// Links to the same address with other values of a parameter, each a value and its title.
pub fn choice<'a>(
    address: &Address,
    parameter: &str,
    chosen: &str,
    all: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Markup {
    html! {
        p.choice {
            @for (value, title) in all {
                a href=(address.with(parameter, value)) aria-current=[(value == chosen).then_some("true")] {
                    @if value == chosen { b { (title) } } @else { (title) }
                } " "
            }
        }
    }
}

/// A form that changes something.
pub fn post(user: &User, address: &Address, fields: Markup) -> Markup {
    html! {
        form method="post" action=(address) { input type="hidden" name="token" value=[&user.form_token]; (fields) }
    }
}

/// A form that adds its fields to an address.
pub fn ask(address: &Address, fields: Markup) -> Markup {
    html! {
        form.row action=(address.path()) {
            @for (name, value) in address.parameters() { input type="hidden" name=(name) value=(value); }
            (fields)
        }
    }
}

/// Says that what follows is old.
pub fn out_of_date(contact: &Contact) -> Markup {
    html! {
        @if matches!(contact, Contact::Lost(_)) {
            p { (badge("critical", "no contact")) "This is what was known last." }
        }
    }
}

/// Stands for what a manager has not told.
pub fn unanswered(view: &View<'_>, why: &str) -> Markup {
    html! { p.card role="alert" { (badge("critical", "not known")) (why) " " a.button href=(view.address) { "Ask again" } } }
}

/// A file, or what a program has printed. Breaks are markup, since a page shows all control characters as pictures.
pub fn lines(text: &str) -> Markup {
    html! { pre.printed { @for line in text.lines() { (line.replace('\t', "        ")) br; } } }
}

impl View<'_> {
    /// Links to some orders, for who may give them. The page of each has all the others.
    pub(super) fn orders(&self, at: &str, scope: Scope, name: &str, wanted: &[&str]) -> Markup {
        html! {
            @for verb in orders::verbs(scope, self.role).filter(|verb| wanted.contains(&verb.name)) {
                a.button href=(orders::address(at, scope, name, verb.name)) aria-label={ (verb.title) " " (name) } {
                    (verb.title) "…"
                } " "
            }
        }
    }

    /// A choice of one file system or all, as the parameter `only`.
    pub(super) fn file_system_choice(&self) -> Markup {
        let names = self.site.file_systems().into_keys().map(|name| (name, name));
        choice(self.address, "only", self.address.get("only"), [("", "All")].into_iter().chain(names))
    }
}
