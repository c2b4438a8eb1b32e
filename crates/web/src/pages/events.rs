//! The Events page, which lists the events of all subsystems.

use std::sync::Arc;

use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, selector_links};
use super::table::Table;
use super::tone::Tone;
use super::{Page, View};
use crate::events::{self, Event, Subsystem};
use crate::site::daemon::HsmFile;
use crate::time::{self, RANGE_PARAMETERS};

/// Returns the events that match the filters in the URL, newest first.
pub(crate) fn filtered(view: &View<'_>) -> Vec<Arc<Event>> {
    let subsystem = view.url.get("part");
    let has_range = time::is_fixed(view.url) || !view.url.get("span").is_empty();
    let mut range = if has_range { time::range(view.url, time::now()) } else { 0..u64::MAX };
    if view.url.get("to").is_empty() {
        // Leave the range open at its end, because the clock of a manager can be ahead of this host's clock.
        range.end = u64::MAX;
    }
    let mut events = events::all(view.events, view.site);
    events.retain(|event| {
        (range.start..=range.end).contains(&event.at)
            && (subsystem.is_empty() || event.subsystem.name() == subsystem)
            && view.matches_search("events", || text(event))
    });
    events
}

fn text(event: &Arc<Event>) -> String {
    format!("{} {} {} {}", event.subject, event.what, event.text, event.by)
}

pub(crate) fn subsystem_choice(view: &View<'_>) -> Html {
    let parts = Subsystem::ALL.map(|subsystem| (subsystem.name(), subsystem.label()));
    selector_links(view.url, "part", view.url.get("part"), [("", "All subsystems")].into_iter().chain(parts))
}

fn span_choice(view: &View<'_>) -> Html {
    let mut spans = vec![("", "Any time"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")];
    let is_fixed = time::is_fixed(view.url);
    let chosen = if is_fixed { "fixed" } else { view.url.get("span") };
    // The span may have been chosen on another page. Add it to the choices if it is not among them.
    let title = format!("Last {chosen}");
    if !is_fixed && spans.iter().all(|(span, _)| *span != chosen) {
        spans.push((chosen, &title));
    }
    selector_links(&view.url.without(RANGE_PARAMETERS), "span", chosen, spans)
}

fn table<'a>(view: &'a View<'a>) -> Table<'a> {
    view.table("events", "Latest events", &["Time", "Subsystem", "Object", "Event", "User"])
}

/// Returns the files of the HSM requests that [`page`] shows.
pub(crate) fn visible_files(view: &View<'_>) -> Vec<HsmFile> {
    if view.site.daemons.is_empty() {
        return Vec::new();
    }
    let visible = table(view).visible_rows(filtered(view), text, |event| event_cells(view, event));
    visible.iter().filter_map(|event| event.file.clone()).collect()
}

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let content = html! {
        div.row {
            (subsystem_choice(view))
            (span_choice(view))
            (view.range_form())
            a.button.end href=(view.url.at("/events.csv")) { "Export as CSV" }
        }
        (table(view).render(filtered(view), text, |event| event_cells(view, event)))
        (view.missing_names_note())
    };
    Some(Page::new("Events", content))
}

fn event_cells(view: &View<'_>, event: &Event) -> Vec<Cell> {
    let tone = match event.what.as_str() {
        "critical" | "lost" | "failed" | "frozen" | "gave_up" | "disk_in_use" | "fence_failed" => {
            Tone::Failed
        }
        "warning" | "fencing" | "fence" | "evicted" | "quarantined" | "away" => Tone::Warning,
        "cleared" | "running" | "connected" => Tone::Ok,
        _ => Tone::Plain,
    };
    vec![
        Cell::time(event.at),
        Cell::plain(event.subsystem.label()),
        Cell::header(html! {
            (event.subject)
            @if let Some(file) = &event.file { (view.path_and_owner(file)) }
        }),
        Cell::text(html! { (badge(tone, &event.what)) (event.text) }),
        Cell::unbroken(&event.by),
    ]
}
