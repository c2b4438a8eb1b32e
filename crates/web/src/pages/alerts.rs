//! The alert list, and the form for acknowledging or muting an alert.

use maud::{Html, html};

use super::cell::Cell;
use super::events::subsystem_choice;
use super::parts::{self, badge, message, post_form};
use super::tone::Tone;
use super::{Page, View};
use crate::alerts::{Alert, Silence, SuggestedAction, severity_name};
use crate::auth::{Role, User};
use crate::events::Subsystem;
use crate::planned::Planned;
use crate::time::{DAY, HOUR, format_time};
use crate::url::Url;

/// Maximum number of alerts shown at the top of other pages.
const MAX_ALERTS_SHOWN: usize = 4;

/// An alert links to the log lines from this long before its beginning until this long after it.
const LOG_MARGIN_SECONDS: u64 = 300;

/// Returns the alerts that match the filters in the URL.
pub(crate) fn filtered<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a Alert> {
    let [subsystem, only] = ["part", "only"].map(|name| view.url.get(name));
    let of_subsystem =
        view.alerts.iter().filter(move |alert| subsystem.is_empty() || alert.subsystem.name() == subsystem);
    of_subsystem.filter(move |alert| {
        (only.is_empty() || alert.file_systems.contains(only))
            && view.matches_search("alerts", || text(alert))
    })
}

fn text(alert: &&Alert) -> String {
    format!("{} {} {}", severity_name(alert.severity), alert.subject, alert.text)
}

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let table =
        view.table("alerts", "Open alerts", &["Alert and recommended action", "Subsystem", "Since", ""]);
    let content = html! {
        div.row {
            (subsystem_choice(view))
            (view.file_system_choice())
            a.button.end href=(view.url.at("/alerts.csv")) { "Export as CSV" }
        }
        (table.render(filtered(view), text, |alert| alert_cells(alert, view.role)))
    };
    Some(Page::new("Alerts", content))
}

fn alert_cells(alert: &Alert, role: Role) -> Vec<Cell> {
    let buttons = html! {
        (logs_button(alert))
        @if role >= Role::Operator {
            a.button href=(Url::new("/alert").with("key", &alert.key)) {
                @if alert.silence.is_some() { "Change…" } @else { "Acknowledge or mute…" }
            }
        }
    };
    vec![
        Cell::text(alert_details(alert, role)),
        Cell::plain(alert.subsystem.label()),
        Cell::time(alert.since()),
        Cell::actions(buttons),
    ]
}

pub(crate) fn form(view: &View<'_>, user: &User) -> Option<Page> {
    let alert = view.alerts.iter().find(|alert| alert.key == view.url.get("key"))?;
    Some(Page::new(
        "Alert",
        silence_form(view, user, alert_details(alert, view.role), alert.silence.is_some()),
    ))
}

/// Renders the form that acknowledges, mutes or reopens the alerts that `summary` describes.
pub(crate) fn silence_form(view: &View<'_>, user: &User, summary: Html, is_silenced: bool) -> Html {
    let fields = html! {
        div.card.stack {
            div { (summary) }
            label { "Note for other users " input name="note" maxlength="250" autofocus; }
            p.row {
                button.primary name="do" value="acknowledge" { "Acknowledge" }
                @for (seconds, title) in [(HOUR, "1 hour"), (DAY, "1 day"), (7 * DAY, "1 week")] {
                    button name="do" value=(seconds) { "Mute for " (title) }
                }
                @if is_silenced { button name="do" value="undo" { "Reopen" } }
            }
            p.note {
                "An acknowledged alert no longer counts as new. A muted alert is also hidden on \
                     the other pages, even if it clears and is raised again. "
                "The web UI sends no new notification for an acknowledged or muted alert. An HA manager \
                 still sends its own notifications."
            }
        }
    };
    post_form(user, view.url, fields)
}

/// Returns the URL of a server's log lines around the time `at`.
pub(crate) fn logs_around(server: &str, at: u64) -> Url {
    Url::new("/logs")
        .with("server", server)
        .with("from", at.saturating_sub(LOG_MARGIN_SECONDS))
        .with("to", at.saturating_add(LOG_MARGIN_SECONDS))
}

pub(crate) fn logs_button(alert: &Alert) -> Html {
    html! {
        @if let Some(server) = alert.servers.first() {
            a.button href=(logs_around(server, alert.since())) aria-label={ "Log of " (server) } { "Log" } " "
        }
    }
}

pub(crate) fn headline(alert: &Alert) -> Html {
    html! {
        @if alert.kind.is_of_policy_engine() { "Policy of " }
        @else if alert.subsystem == Subsystem::Hsm { "HSM of " }
        a href=(alert.page) { (alert.subject) } ": " (alert_text(alert.subsystem, &alert.text))
    }
}

/// Renders the text of an alert. An alert about Lustre can contain job ids and kernel messages, so its text
/// is shown without any formatting.
pub(crate) fn alert_text(subsystem: Subsystem, text: &str) -> Html {
    if subsystem == Subsystem::Lustre {
        html! { (text) }
    } else {
        message(text)
    }
}

/// Renders the recommended action, and who has acknowledged or muted the alert.
pub(crate) fn advice(alert: &Alert, role: Role) -> Html {
    // The advice assumes a fault. During planned work it could be harmful: for example, it may say to power a
    // server on.
    let has_advice = !alert.is_planned();
    html! {
        @if has_advice { (recommended_action(alert, role)) }
        @if let Some(silence) = &alert.silence { (silence_note(silence)) }
        @if let Some(planned) = &alert.planned { (planned_note(planned)) }
    }
}

fn recommended_action(alert: &Alert, role: Role) -> Html {
    html! {
        div.note {
            (alert.advice) " "
            @if let Some(action) = &alert.suggested_action {
                @if alert.advice.is_empty() { "Suggested command: " }
                (parts::command(&action.to_string())) " "
            }
            @if let Some(SuggestedAction::Web { command, url, required_role }) = &alert.suggested_action {
                @if role >= *required_role { a.button href=(url) aria-label={ "Run " (command) } { "Run…" } }
            }
        }
    }
}

fn planned_note(Planned { description, until, has_overrun }: &Planned) -> Html {
    html! {
        div.note {
            @if *has_overrun {
                span.warning { "Planned work should have ended at " (format_time(*until)) }
                ": " (description) "."
            } @else {
                "Planned: " (description) ". No notification is sent before " (format_time(*until)) "."
            }
        }
    }
}

fn silence_note(silence: &Silence) -> Html {
    html! {
        div.note {
            @match silence.muted_until {
                Some(until) => { "Muted until " (format_time(until)) }
                None => "Acknowledged",
            }
            " by " (silence.by) @if !silence.note.is_empty() { ": " (silence.note) }
        }
    }
}

pub(crate) fn alert_details(alert: &Alert, role: Role) -> Html {
    let severity = severity_name(alert.severity);
    let tone = if alert.is_muted() { Tone::Plain } else { Tone::of_alert(alert.severity) };
    let state = if alert.is_planned() { badge(Tone::Plain, "planned") } else { badge(tone, severity) };
    html! { (state) (headline(alert)) (advice(alert, role)) }
}

impl View<'_> {
    /// Renders the most urgent alerts that match the filter and are not muted, with causes before their
    /// effects.
    pub(super) fn alerts_about(&self, is_selected: impl Fn(&Alert) -> bool) -> Html {
        let all = self.incidents.open.iter().flat_map(|incident| incident.alerts.iter());
        let alerts: Vec<_> = all.filter(|alert| !alert.is_muted() && is_selected(alert)).collect();
        html! {
            ul.card.alerts {
                @for alert in alerts.iter().take(MAX_ALERTS_SHOWN) {
                    li { (alert_details(alert, self.role)) }
                }
                @if alerts.len() > MAX_ALERTS_SHOWN {
                    li { a href="/alerts" { (alerts.len() - MAX_ALERTS_SHOWN) " more" } }
                }
            }
        }
    }
}
