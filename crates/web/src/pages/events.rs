//! The Events page, which lists the events of all subsystems.

use std::sync::Arc;

use maud::{Markup, html};

use super::parts::{badge, choice};
use super::{Page, View};
use crate::events::{self, Event, Subsystem};
use crate::time::{self, RANGE_PARAMETERS, format_time};

/// Returns the events that match the filters in the URL, newest first.
pub fn filtered(view: &View<'_>) -> Vec<Arc<Event>> {
    let part = view.address.get("part");
    let has_range = time::is_fixed(view.address) || !view.address.get("span").is_empty();
    let mut range = if has_range { time::range(view.address, time::now()) } else { 0..u64::MAX };
    if view.address.get("to").is_empty() {
        // The clock of a manager can be ahead of this host's.
        range.end = u64::MAX;
    }
    let mut events = events::all(view.events, view.site);
    events.retain(|event| {
        (range.start..=range.end).contains(&event.at)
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

fn span_choice(view: &View<'_>) -> Markup {
    let mut spans = vec![("", "Any time"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")];
    let is_fixed = time::is_fixed(view.address);
    let chosen = if is_fixed { "fixed" } else { view.address.get("span") };
    // The span may have been chosen on another page.
    let title = format!("Last {chosen}");
    if !is_fixed && spans.iter().all(|(span, _)| *span != chosen) {
        spans.push((chosen, &title));
    }
    choice(&view.address.without(RANGE_PARAMETERS), "span", chosen, spans)
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let tone = |what: &str| match what {
        "critical" | "lost" | "failed" | "frozen" | "gave_up" | "disk_in_use" | "fence_failed" => "critical",
        "warning" | "fencing" | "fence" | "evicted" | "quarantined" | "away" => "warning",
        "cleared" | "running" | "connected" => "ok",
        _ => "plain",
    };
    let content = html! {
        div.row {
            (part_choice(view))
            (span_choice(view))
            (view.range_form())
            a.button.end href=(view.address.at("/events.csv")) { "Export as CSV" }
        }
        (view.table("Latest events", &["Time", "Subsystem", "Object", "Event", "User"]).of(filtered(view), text, |event| html! {
            td.name data-sort=(event.at) { (format_time(event.at)) }
            td { (event.part.label()) }
            th { (event.subject) }
            td.text { (badge(tone(&event.what), &event.what)) (event.text) }
            td.name { (event.by) }
        }))
    };
    Some(Page::new("Events", content))
}
