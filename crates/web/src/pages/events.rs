//! The Events page, which lists the events of all subsystems.

use std::sync::Arc;

use maud::{Markup, html};

use super::parts::{badge, choice};
use super::{Page, View};
use crate::events::{self, Event, Subsystem};
use crate::time::{self, format_time};

/// Returns the events that match the filters in the URL, newest first.
pub fn filtered(view: &View<'_>) -> Vec<Arc<Event>> {
    let part = view.address.get("part");
    let since =
        if view.address.get("span").is_empty() { 0 } else { time::range(view.address, time::now()).start };
    let mut events = events::all(view.events, view.site);
    events.retain(|event| {
        event.at >= since
            && (part.is_empty() || event.part.name() == part)
            && view.matches_search("events", || text(event))
    });
    events
}

fn text(event: &Arc<Event>) -> String {
    format!("{} {} {} {}", event.subject, event.what, event.text, event.by)
}

pub fn part_choice(view: &View<'_>) -> Markup {
    let parts = Subsystem::ALL.map(|part| (part.name(), part.label()));
    choice(view.address, "part", view.address.get("part"), [("", "All subsystems")].into_iter().chain(parts))
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let tone = |what: &str| match what {
        "critical" | "lost" | "failed" | "frozen" | "gave_up" | "fence_failed" => "critical",
        "warning" | "fencing" | "fence" | "evicted" | "quarantined" | "away" => "warning",
        "cleared" | "running" | "connected" => "ok",
        _ => "plain",
    };
    let content = html! {
        div.row {
            (part_choice(view))
            (choice(view.address, "span", view.address.get("span"), [("", "Any time"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")]))
            a.button.end href=(view.address.at("/events.csv")) { "Export as CSV" }
        }
        (view.table("Latest events", &["Time", "Subsystem", "Object", "Event", "User"]).of(filtered(view), text, |event| html! {
            td.name { (format_time(event.at)) }
            td { (event.part.label()) }
            th { (event.subject) }
            td.text { (badge(tone(&event.what), &event.what)) (event.text) }
            td.name { (event.by) }
        }))
    };
    Some(Page::new("Events", content))
}
