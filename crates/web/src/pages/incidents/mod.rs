//! The list of incidents, the page of one incident, and their summaries on the dashboard.

mod evidence;

use maud::{Markup, html};

use super::alerts::{advice, alert_details, headline, logs_button, silence_form};
use super::parts::badge;
use super::{Page, View};
use crate::alerts::{Fault, severity_name};
use crate::auth::{Role, User};
use crate::incidents::{Incident, IncidentId, Record};
use crate::time::{format_time, now, span, time_of_day};

const MAX_INCIDENTS_ON_DASHBOARD: usize = 4;
const MAX_EFFECTS_IN_SUMMARY: usize = 2;

/// Renders the incidents with the highest impact that are not muted.
pub fn most_urgent(view: &View<'_>) -> Markup {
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

pub fn all(view: &View<'_>) -> Option<Page> {
    let only = view.address.get("only");
    let is_selected = |record: &Record| only.is_empty() || record.involves(only);
    let open = view.incidents.open.iter().filter(|incident| is_selected(&incident.record));
    let past =
        view.incidents.records.iter().rev().filter(|record| record.ended.is_some() && is_selected(record));
    let content = html! {
        div.row { (view.file_system_choice()) }
        (view.table("Open incidents", &["Cause and recommended action", ""]).of(open, |incident| text(&incident.record), |incident| html! {
            td.text { (summary(view, incident)) }
            td.actions { (buttons(view, incident)) }
        }))
        (view.table("Incident history", &["Incident", "Began", "#Duration", "Cause"]).of(past, |record| text(record), |record| html! {
            th { a href=(record.address()) { "Incident " (record.id) } }
            td.name { (format_time(record.began)) }
            td.number { (duration(record)) }
            td.text { (past_cause(record)) }
        }))
    };
    Some(Page::new("Incidents", content))
}

pub fn one(view: &View<'_>) -> Option<Page> {
    let id = IncidentId(view.address.number("id")?);
    let record = view.incidents.records.iter().find(|record| record.id == id)?;
    let open = view.incidents.open_with_id(id);
    let content = html! {
        div.card.incident {
            @if let Some(incident) = open {
                div { (summary(view, incident)) }
                p.row { (acknowledge_button(view, incident)) }
            } @else {
                p {
                    @if record.ended.is_some() { (badge("ok", format!("ended after {}", duration(record)))) }
                    (past_cause(record))
                }
            }
        }
        section.card #timeline {
            h2 { "Timeline" }
            ol.timeline {
                @for step in &record.timeline { li { span.name.note { (format_time(step.at)) } " " span { (step.text) } } }
            }
        }
        (evidence::of(view, record))
        @if let Some(incident) = open.filter(|incident| !incident.alerts.effects.is_empty()) {
            (view.table("Related alerts", &["Alert and recommended action", "Since"]).short().of(&incident.alerts.effects, |alert| alert.headline(), |alert| html! {
                td.text { (alert_details(alert, view.role)) }
                td.name { (format_time(alert.since)) }
            }))
        }
    };
    Some(Page::new(format!("Incident {id}"), content))
}

/// Renders the form that acknowledges or mutes all alerts of an incident.
pub fn form(view: &View<'_>, user: &User) -> Option<Page> {
    let incident = view.incidents.open_with_id(IncidentId(view.address.number("id")?))?;
    let is_silenced = incident.alerts.iter().any(|alert| alert.silence.is_some());
    let form = silence_form(view, user, summary(view, incident), is_silenced);
    Some(Page::new(format!("Acknowledge incident {}", incident.record.id), form))
}

fn summary(view: &View<'_>, incident: &Incident) -> Markup {
    let alerts = &incident.alerts;
    let severity = severity_name(alerts.severity());
    // The text of a server outage already describes its effects.
    let shown = if alerts.cause.fault == Fault::ServerDown { 0 } else { MAX_EFFECTS_IN_SUMMARY };
    let effects = &alerts.effects[..shown.min(alerts.effects.len())];
    html! {
        p.cause { (badge(if alerts.is_muted() { "plain" } else { severity }, severity)) (headline(&alerts.cause)) }
        @for effect in effects {
            p { @if effect.fault == alerts.cause.fault { "Also " } @else { "Likely effect on " } (headline(effect)) }
        }
        (advice(&alerts.cause, view.role))
        p.note {
            "Since " (time_of_day(incident.record.began, view.site.recorded)) ", for " (duration(&incident.record)) "."
            @if alerts.effects.len() > effects.len() { " This incident has " (alerts.effects.len() + 1) " alerts." }
        }
    }
}

fn buttons(view: &View<'_>, incident: &Incident) -> Markup {
    html! {
        a.button.primary href=(incident.record.address()) { "Evidence" } " "
        (logs_button(&incident.alerts.cause))
        (acknowledge_button(view, incident))
    }
}

fn acknowledge_button(view: &View<'_>, incident: &Incident) -> Markup {
    html! {
        @if view.role >= Role::Operator {
            a.button href=(incident.record.address().at("/incident/silence")) {
                @if incident.alerts.is_new() { "Acknowledge…" } @else { "Mute or reopen…" }
            }
        }
    }
}

fn past_cause(record: &Record) -> Markup {
    html! {
        (badge("plain", severity_name(record.severity)))
        a href=(record.cause.page) { (record.cause.subject) } ": " (record.cause.text)
    }
}

fn duration(record: &Record) -> String {
    span(record.ended.unwrap_or_else(now).saturating_sub(record.began))
}

fn text(record: &Record) -> String {
    format!("{} {}", record.cause.subject, record.cause.text)
}
