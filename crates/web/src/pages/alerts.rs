//! All that needs attention, and the form that acknowledges or mutes it.

use maud::{Markup, html};

use super::events::part_choice;
use super::parts::{badge, post};
use super::{Page, View};
use crate::address::Address;
use crate::alerts::{Alert, word};
use crate::auth::{Role, User};
use crate::time::{DAY, HOUR, moment};

/// Alerts at the top of another page.
const FIRST: usize = 4;

/// Those that the address asks for.
pub fn chosen<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a Alert> {
    let [part, only] = ["part", "only"].map(|name| view.address.get(name));
    let of_part = view.alerts.iter().filter(move |alert| part.is_empty() || alert.part.name() == part);
    of_part.filter(move |alert| {
        (only.is_empty() || alert.file_systems.contains(only)) && view.finds("alerts", || text(alert))
    })
}

fn text(alert: &&Alert) -> String {
    format!("{} {} {}", word(alert.severity), alert.subject, alert.text)
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let content = html! {
        div.row {
            (part_choice(view)) (view.file_system_choice()) a.button.end href=(view.address.at("/alerts.csv")) {
                "Export as CSV"
            }
        }
        (view.table("Open alerts", &["What, and what to do", "Part", "Since", ""]).of(chosen(view), text, |alert| html! {
            td.text { (whole(alert, view.role)) }
            td { (alert.part.name()) }
            td.name { (moment(alert.since)) }
            td.orders {
                @if view.role >= Role::Operator {
                    a.button href=(Address::new("/alert").with("key", &alert.key)) {
                        @if alert.silence.is_some() { "Change…" } @else { "Acknowledge or mute…" }
                    }
                }
            }
        }))
    };
    Some(Page::new("Alerts", content))
}

pub fn form(view: &View<'_>, user: &User) -> Option<Page> {
    let alert = view.alerts.iter().find(|alert| alert.key == view.address.get("key"))?;
    let fields = html! {
        div.card.stack {
            div { (whole(alert, view.role)) }
            label { "Note for the others " input name="note" maxlength="250" autofocus; }
            p.row {
                button.primary name="do" value="acknowledge" { "Acknowledge" }
                @for (seconds, title) in [(HOUR, "an hour"), (DAY, "a day"), (7 * DAY, "a week")] {
                    button name="do" value=(seconds) { "Mute for " (title) }
                }
                @if alert.silence.is_some() { button name="do" value="undo" { "Reopen" } }
            }
            p.note {
                "Acknowledged, it is no longer counted as new. Muted, it also leaves the other pages, even if it goes and comes back. "
                "Neither stops the manager's mails."
            }
        }
    };
    Some(Page::new("Alert", post(user, view.address, fields)))
}

pub fn headline(alert: &Alert) -> Markup {
    html! { a href=(alert.page) { (alert.subject) } ": " (alert.text) }
}

pub fn advice(alert: &Alert, role: Role) -> Markup {
    html! {
        div.note {
            (alert.advice) " "
            @if let Some(command) = &alert.command { code { (command) } " " }
            @if let Some((order, _)) = alert.order.as_ref().filter(|(_, needs)| role >= *needs) {
                a.button href=(order) aria-label=[&alert.command] { "Do it…" }
            }
        }
        @if let Some(silence) = &alert.silence {
            div.note {
                @if let Some(until) = silence.muted_until { "Muted until " (moment(until)) } @else { "Acknowledged" }
                " by " (silence.by) @if !silence.note.is_empty() { ": " (silence.note) }
            }
        }
    }
}

fn whole(alert: &Alert, role: Role) -> Markup {
    let severity = word(alert.severity);
    html! {
        (badge(if alert.is_muted() { "plain" } else { severity }, severity)) (headline(alert)) (advice(alert, role))
    }
}

impl View<'_> {
    /// The most urgent of some alerts.
    pub(super) fn alerts_about(&self, is_meant: impl Fn(&Alert) -> bool) -> Markup {
        let alerts: Vec<_> =
            self.alerts.iter().filter(|alert| !alert.is_muted() && is_meant(alert)).collect();
        html! {
            ul.card.alerts {
                @for alert in alerts.iter().take(FIRST) { li { (whole(alert, self.role)) } }
                @if alerts.len() > FIRST { li { a href="/alerts" { (alerts.len() - FIRST) " more" } } }
            }
        }
    }
}
