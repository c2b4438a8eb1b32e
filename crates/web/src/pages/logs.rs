//! The Logs page, which merges the logs of all servers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use coordinatool_observer_api::logs::{Line, MICROS_PER_SECOND, Severity};
use maud::{Html, html};

use super::parts::{badge, get_form, link, list, selector_links};
use super::tone::Tone;
use super::{Page, View};
use crate::activity::ActorKind;
use crate::auth::Role;
use crate::logs::explain;
use crate::logs::search::{Filter, Row, search};
use crate::logs::store::Store;
use crate::time::{self, format_time};
use crate::url::Url;

/// The role that may read the daemons' logs. These logs can contain file names, commands and failed logins.
const DAEMON_LOGS_ROLE: Role = Role::Operator;
/// The timestamp of each line is a link. The link shows the logs from this long before the line to this long
/// after it.
const CONTEXT_SECONDS: u64 = 60;
/// The number of servers that are named for one problem.
const MAX_NAMED_SERVERS: usize = 8;
const EXCERPT_ROWS: usize = 6;

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let url = view.url;
    let filter = filter(view, url);
    let store = view.logs.read();
    let found = search(&store, &filter);

    let content = html! {
        (controls(view))
        (problems(&store, &filter))
        section.card #lines {
            header { (heading(&filter.time_us)) (live_switch(url, &filter, found.rows.first())) }
            (filter_notes(&filter))
            @if found.rows.is_empty() {
                p.empty { "No messages match. " a.button data-range="" href="/logs" { "Clear the filters" } }
            } @else {
                ol.log { @for one in &found.rows { (row(view, url, one)) } }
            }
            @if let Some(end) = found.older_than_us {
                p { a.button href=(url.with("before", end)) { "Older messages" } }
            }
        }
    };
    Some(Page::new("Logs", content))
}

fn heading(time_us: &Range<u64>) -> Html {
    html! {
        h2 {
            "Messages"
            @if time_us.start > 0 { " from " (format_time(time_us.start / MICROS_PER_SECOND)) }
            @if time_us.end < u64::MAX {
                " until " (format_time(time_us.end.saturating_sub(1) / MICROS_PER_SECOND))
            }
            ", newest first"
        }
    }
}

/// Renders the button that pauses or resumes the page. To pause, the button sets the end of the time range to
/// just after the `newest` row.
fn live_switch(url: &Url, filter: &Filter<'_>, newest: Option<&Row<'_>>) -> Html {
    html! {
        @if filter.time_us.end < u64::MAX {
            a.button data-range="" href=(url.without(&["before", "to"])) { "Follow live" }
        } @else if let Some(newest) = newest {
            p {
                (badge(Tone::Ok, "live"))
                a.button href=(url.with("before", newest.latest.time_us + 1)) { "Pause" }
            }
        }
    }
}

/// Renders notes on the parts of the filter that apply automatically, without a choice by the user.
fn filter_notes(filter: &Filter<'_>) -> Html {
    html! {
        @if !filter.target.is_empty() && !filter.target_server.is_empty() {
            p.note {
                "Includes the kernel warnings and errors of " (filter.target_server) " that name no target."
            }
        }
        @if !filter.include_daemons {
            p.note { "Kernel messages only. The daemons' logs require the role " (DAEMON_LOGS_ROLE) "." }
        }
    }
}

/// Renders the most severe messages of a server in the time range of `view`, for use on another page.
pub(crate) fn excerpt(view: &View<'_>, server: &str) -> Html {
    let url = Url::new("/logs").with("server", server).with_parameters_from(time::RANGE_PARAMETERS, view.url);
    let filter = Filter { min_severity: Severity::Warning, ..filter(view, &url) };
    let store = view.logs.read();
    let mut rows = search(&store, &filter).rows;
    rows.sort_by_key(|row| Reverse(row.latest.severity));
    html! {
        section.card #log {
            header {
                h2 { "Errors and warnings in the log of " (server) } a.button href=(url) { "All messages" }
            }
            (problems(&store, &filter))
            @if rows.is_empty() {
                p.note { "None in this time range." }
            } @else {
                ol.log { @for one in rows.iter().take(EXCERPT_ROWS) { (row(view, &url, one)) } }
            }
        }
    }
}

fn filter<'a>(view: &View<'a>, url: &'a Url) -> Filter<'a> {
    let server = url.get("server").trim();
    let target = url.get("target").trim();
    let current_server = view.site.targets.get(target).map_or("", |target| &target.server);
    Filter {
        server,
        target,
        target_server: if server.is_empty() { current_server } else { server },
        min_severity: match url.get("severity") {
            "error" => Severity::Error,
            "warning" => Severity::Warning,
            _ => Severity::Info,
        },
        words: url.get("text").to_lowercase(),
        time_us: time_range_us(url, time::now()),
        include_daemons: view.role >= DAEMON_LOGS_ROLE,
        collapse_repeats: url.get("repeats") != "all",
    }
}

/// Unlike the range of a chart, this one is open at each end that the URL does not set.
fn time_range_us(url: &Url, now: u64) -> Range<u64> {
    let has = |name| !url.get(name).is_empty();
    let range = time::range(url, now);
    let start = if has("from") || has("span") { range.start * MICROS_PER_SECOND } else { 0 };
    let end = if range.end < now { (range.end + 1) * MICROS_PER_SECOND } else { u64::MAX };
    start..end.min(url.number("before").unwrap_or(u64::MAX))
}

/// Renders the filters. A new search or time span drops the URL parameter `before`, which sets the end of the
/// time range while the page is paused or shows older lines.
fn controls(view: &View<'_>) -> Html {
    const FIELDS: [(&str, &str); 3] = [("server", "Server"), ("target", "Target"), ("text", "Text")];
    const SEVERITIES: [(&str, &str); 3] =
        [("", "All severities"), ("warning", "Warnings and errors"), ("error", "Errors")];
    const SPANS: [(&str, &str); 4] =
        [("", "Any time"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")];
    const REPEATS: [(&str, &str); 2] = [("", "Collapse repeats"), ("all", "Every line")];

    let url = view.url;
    let fields = html! {
        @for (name, title) in FIELDS {
            label {
                (title) " " input type="search" name=(name) value=(url.get(name)) autocapitalize="none";
            }
        }
        button { "Filter" }
    };

    // While the URL has a start or an end, no span is marked as chosen. The value "custom" achieves that,
    // because it is not in `SPANS`.
    let without_ends = url.without(&["from", "to", "before"]);
    let span = if without_ends == *url { url.get("span") } else { "custom" };

    html! {
        (get_form(&url.without(&["before", "server", "target", "text"]), fields))
        div.row {
            (selector_links(url, "severity", url.get("severity"), SEVERITIES))
            (selector_links(&without_ends, "span", span, SPANS))
            (view.range_form())
            (selector_links(url, "repeats", url.get("repeats"), REPEATS))
        }
    }
}

/// Lists the servers whose logs are incomplete, so that a missing log is not mistaken for a quiet one.
fn problems(store: &Store, filter: &Filter<'_>) -> Html {
    let mut servers_by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (server, log) in store.servers().filter(|(server, _)| filter.matches_server(server)) {
        for problem in &log.problems {
            servers_by_problem.entry(problem).or_default().push(server);
        }
    }
    html! {
        @for (problem, servers) in servers_by_problem {
            p {
                (badge(Tone::Warning, "incomplete")) (list(servers.iter().take(MAX_NAMED_SERVERS)))
                @if servers.len() > MAX_NAMED_SERVERS { " and " (servers.len() - MAX_NAMED_SERVERS) " more" }
                ": " (problem)
            }
        }
    }
}

fn row(view: &View<'_>, url: &Url, row: &Row<'_>) -> Html {
    let line = row.latest;
    let at = line.seconds();
    let context =
        Url::new("/logs").with("from", at.saturating_sub(CONTEXT_SECONDS)).with("to", at + CONTEXT_SECONDS);
    let explanations = explanations(view, line);

    html! {
        li {
            div.row {
                a.name href=(context) title="Show all messages around this time" { (format_time(at)) } " "
                (link("/server", row.server)) " "
                (severity_badge(line.severity))
                small { (line.source) }
            }
            div {
                samp { (line.text) }
                @if !explanations.is_empty() { p.explanation { (explanations.join(" ")) } }
                @if row.count > 1 { (repeats_link(url, row)) }
            }
        }
    }
}

fn severity_badge(severity: Severity) -> Html {
    match severity {
        Severity::Error => badge(Tone::Failed, "error"),
        Severity::Warning => badge(Tone::Warning, "warning"),
        Severity::Info => badge(Tone::Plain, "info"),
    }
}

/// Returns up to two explanations of a line. The first is the meaning of a known kernel message, with the
/// peer's host name added to its NID. The second is the meaning of an error number, which any line can have.
fn explanations(view: &View<'_>, line: &Line) -> Vec<String> {
    let mut explanations = Vec::new();
    if line.is_from_kernel()
        && let Some(meaning) = explain::message(&line.text)
    {
        explanations.push(match explain::first_nid(&line.text) {
            Some(nid) => meaning.replace(nid, &view.site.names.label(&ActorKind::Client.actor(nid))),
            None => meaning,
        });
    }
    explanations.extend(explain::errno(&line.text));
    explanations
}

/// Renders a link that shows each repeat of the row's message as a separate line.
fn repeats_link(url: &Url, row: &Row<'_>) -> Html {
    let url = url
        .with("server", row.server)
        .with("from", row.first.seconds())
        .with("to", row.latest.seconds())
        .with("repeats", "all");
    html! { p.note { a href=(url) { (row.count) " times since " (format_time(row.first.seconds())) } } }
}
