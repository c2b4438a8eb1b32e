//! The list of incidents, the page of one incident, and their summaries on the dashboard.

mod evidence;

use maud::{Html, html};

use super::alerts::{advice, alert_details, alert_text, headline, logs_button, silence_form};
use super::cell::Cell;
use super::parts::badge;
use super::{Page, View};
use crate::alerts::{Alert, Fault, severity_name};
use crate::auth::{Role, User};
use crate::incidents::{Incident, IncidentId, IncidentRecord};
use crate::pages::tone::Tone;
use crate::time::{format_time, now, span, time_of_day};

const MAX_INCIDENTS_ON_DASHBOARD: usize = 4;
const MAX_EFFECTS_IN_SUMMARY: usize = 2;

/// Renders the incidents with the highest impact that are not muted.
pub(crate) fn most_urgent(view: &View<'_>) -> Html {
    let open: Vec<_> = view.incidents.open.iter().filter(|incident| !incident.alerts.is_muted()).collect();
    html! {
        ul.card.alerts #incidents aria-label="Open incidents" {
            @for incident in open.iter().take(MAX_INCIDENTS_ON_DASHBOARD) {
                li.incident { div { (summary(view, incident)) } p.row { (buttons(view, incident)) } }
            }
            @if open.len() > MAX_INCIDENTS_ON_DASHBOARD {
                li { a href="/incidents" { "Show all " (open.len()) " incidents" } }
            }
        }
    }
}

/// Renders the list of open and past incidents.
pub(crate) fn all(view: &View<'_>) -> Option<Page> {
    let only = view.url.get("only");

    let open =
        view.incidents.open.iter().filter(|incident| only.is_empty() || incident.record.involves(only));
    let open = view.table("incidents", "Open incidents", &["Cause and recommended action", ""]).render(
        open,
        |incident| text(&incident.record),
        |incident| vec![Cell::text(summary(view, incident)), Cell::actions(buttons(view, incident))],
    );

    let past = view.incidents.records.iter().rev().filter(|record| record.ended.is_some());
    let past =
        view.table("history", "Incident history", &["Incident", "Began", "#Duration", "Cause"]).render(
            past.filter(|record| only.is_empty() || record.involves(only)),
            |record| text(record),
            |record| past_incident_cells(record),
        );

    Some(Page::new("Incidents", html! { div.row { (view.file_system_choice()) } (open) (past) }))
}

fn past_incident_cells(record: &IncidentRecord) -> Vec<Cell> {
    vec![
        Cell::header(html! { a href=(record.url()) { "Incident " (record.id) } }),
        Cell::time(record.began),
        Cell::duration(duration_seconds(record)),
        Cell::text(past_cause(record)),
    ]
}

/// Renders the page of one incident, which may have ended.
pub(crate) fn one(view: &View<'_>) -> Option<Page> {
    let id = IncidentId(view.url.number("id")?);
    let record = view.incidents.records.iter().find(|record| record.id == id)?;
    let open = view.incidents.open_with_id(id);
    let effects = open.map_or(&[][..], |incident| &incident.alerts.effects);

    let content = html! {
        div.card.incident {
            @if let Some(incident) = open {
                div { (summary(view, incident)) }
                p.row { (acknowledge_button(view, incident)) }
            } @else {
                p {
                    @if record.ended.is_some() { (badge(Tone::Ok, format!("ended after {}", duration(record)))) }
                    (past_cause(record))
                }
            }
        }
        (timeline(record))
        (evidence::of(view, record))
        @if !effects.is_empty() { (related_alerts(view, effects)) }
    };
    Some(Page::new(format!("Incident {id}"), content))
}

fn timeline(record: &IncidentRecord) -> Html {
    html! {
        section.card #timeline {
            h2 { "Timeline" }
            ol.timeline {
                @for step in &record.timeline {
                    li {
                        span.name.note { (format_time(step.at)) } " "
                        span { (alert_text(record.cause.subsystem, &step.text)) }
                    }
                }
            }
        }
    }
}

fn related_alerts(view: &View<'_>, alerts: &[Alert]) -> Html {
    view.table("alerts", "Related alerts", &["Alert and recommended action", "Since"])
        .with_short_pages()
        .render(
            alerts,
            |alert| alert.headline(),
            |alert| vec![Cell::text(alert_details(alert, view.role)), Cell::time(alert.since())],
        )
}

/// Renders the form that acknowledges or mutes all alerts of an incident.
pub(crate) fn form(view: &View<'_>, user: &User) -> Option<Page> {
    let incident = view.incidents.open_with_id(IncidentId(view.url.number("id")?))?;
    let is_silenced = incident.alerts.iter().any(|alert| alert.silence.is_some());
    let form = silence_form(view, user, summary(view, incident), is_silenced);
    Some(Page::new(format!("Acknowledge incident {}", incident.record.id), form))
}

/// Renders an open incident in a few lines: its cause, its first effects, the advice and its duration.
fn summary(view: &View<'_>, incident: &Incident) -> Html {
    let Incident { record, alerts } = incident;
    let severity = severity_name(alerts.severity());
    let tone = if alerts.is_muted() { Tone::Plain } else { Tone::of_alert(alerts.severity()) };
    let state = if alerts.is_planned() { badge(Tone::Plain, "planned") } else { badge(tone, severity) };
    // The alert text for a server outage already describes the effects, so do not list them. For a planned
    // outage, list them, because the text does not say what has gone wrong.
    let max_effects = if alerts.cause.kind == Fault::ServerDown && !alerts.cause.is_planned() {
        0
    } else {
        MAX_EFFECTS_IN_SUMMARY
    };

    html! {
        p.cause { (state) (headline(&alerts.cause)) }
        @for effect in alerts.effects.iter().take(max_effects) {
            p {
                @if effect.kind == alerts.cause.kind { "Also " } @else { "Likely effect on " }
                (headline(effect))
            }
        }
        (advice(&alerts.cause, view.role))
        p.note {
            "Since " (time_of_day(record.began, view.site.recorded)) ", for " (duration(record)) "."
            @if alerts.effects.len() > max_effects {
                " This incident has " (alerts.effects.len() + 1) " alerts."
            }
        }
    }
}

fn buttons(view: &View<'_>, incident: &Incident) -> Html {
    html! {
        a.button.primary href=(incident.record.url()) { "Evidence" } " "
        (logs_button(&incident.alerts.cause))
        (acknowledge_button(view, incident))
    }
}

fn acknowledge_button(view: &View<'_>, incident: &Incident) -> Html {
    let is_silenced = incident.alerts.iter().all(|alert| alert.silence.is_some());
    html! {
        @if view.role >= Role::Operator {
            a.button href=(incident.record.url().at("/incident/silence")) {
                @if is_silenced { "Mute or reopen…" } @else { "Acknowledge…" }
            }
        }
    }
}

fn past_cause(record: &IncidentRecord) -> Html {
    html! {
        (badge(Tone::Plain, severity_name(record.severity)))
        a href=(record.cause.page) { (record.cause.subject) } ": "
        (alert_text(record.cause.subsystem, &record.cause.text))
    }
}

fn duration_seconds(record: &IncidentRecord) -> u64 {
    record.ended.unwrap_or_else(now).saturating_sub(record.began)
}

fn duration(record: &IncidentRecord) -> String {
    span(duration_seconds(record))
}

fn text(record: &IncidentRecord) -> String {
    format!("{} {}", record.cause.subject, record.cause.text)
}
