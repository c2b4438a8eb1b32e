//! The Logs page, which merges the logs of all servers.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use maud::{Markup, html};

use super::parts::{badge, choice, get_form, link, list};
use super::{Page, View};
use crate::activity::ActorKind;
use crate::address::Address;
use crate::auth::Role;
use crate::logs::search::{Filter, Row, search};
use crate::logs::store::Store;
use crate::logs::{MICROS_PER_SECOND, Severity, explain};
use crate::time::{self, format_time};

/// The daemons' logs can contain file names, commands and failed logins.
const DAEMON_LOGS_ROLE: Role = Role::Operator;
/// The time before and after a line that the link on its time shows.
const CONTEXT_SECONDS: u64 = 60;
/// The number of servers that are named for one problem.
const MAX_NAMED_SERVERS: usize = 8;
const EXCERPT_ROWS: usize = 6;

pub fn page(view: &View<'_>) -> Option<Page> {
    let address = view.address;
    let filter = filter(view, address);
    let store = view.logs.read();
    let found = search(&store, &filter);
    let content = html! {
        (controls(view))
        (problems(&store, &filter))
        section.card #lines {
            header {
                h2 {
                    "Messages"
                    @if filter.time_us.start > 0 { " from " (format_time(filter.time_us.start / MICROS_PER_SECOND)) }
                    @if filter.time_us.end < u64::MAX {
                        " until " (format_time(filter.time_us.end.saturating_sub(1) / MICROS_PER_SECOND))
                    }
                    ", newest first"
                }
                @if filter.time_us.end < u64::MAX {
                    a.button data-range="" href=(address.with("before", "").with("to", "")) { "Follow live" }
                } @else if let Some(newest) = found.rows.first() {
                    p { (badge("ok", "live")) a.button href=(address.with("before", newest.latest.time_us + 1)) { "Pause" } }
                }
            }
            @if !filter.target.is_empty() && !filter.target_server.is_empty() {
                p.note { "Includes the kernel warnings and errors of " (filter.target_server) " that name no target." }
            }
            @if !filter.include_daemons {
                p.note { "Kernel messages only. The daemons' logs require the role " (DAEMON_LOGS_ROLE) "." }
            }
            @if found.rows.is_empty() {
                p.empty { "No messages match. " a.button data-range="" href="/logs" { "Clear the filters" } }
            } @else {
                ol.log { @for one in &found.rows { (row(view, address, one)) } }
            }
            @if let Some(end) = found.older_than_us {
                p { a.button href=(address.with("before", end)) { "Older messages" } }
            }
        }
    };
    Some(Page::new("Logs", content))
}

/// Renders the most severe messages of a server in the time range of `view`, for use on another page.
pub fn excerpt(view: &View<'_>, server: &str) -> Markup {
    let address = Address::new("/logs")
        .with("server", server)
        .with_parameters_from(time::RANGE_PARAMETERS, view.address);
    let filter = Filter { min_severity: Severity::Warning, ..filter(view, &address) };
    let store = view.logs.read();
    let mut rows = search(&store, &filter).rows;
    rows.sort_by_key(|row| Reverse(row.latest.severity));
    html! {
        section.card #log {
            header { h2 { "Errors and warnings in the log of " (server) } a.button href=(address) { "All messages" } }
            (problems(&store, &filter))
            @if rows.is_empty() {
                p.note { "None in this time range." }
            } @else {
                ol.log { @for one in rows.iter().take(EXCERPT_ROWS) { (row(view, &address, one)) } }
            }
        }
    }
}

fn filter<'a>(view: &View<'a>, address: &'a Address) -> Filter<'a> {
    let server = address.get("server").trim();
    let target = address.get("target").trim();
    let current_server = view.site.targets.get(target).map_or("", |target| &target.server);
    Filter {
        server,
        target,
        target_server: if server.is_empty() { current_server } else { server },
        min_severity: match address.get("severity") {
            "error" => Severity::Error,
            "warning" => Severity::Warning,
            _ => Severity::Info,
        },
        words: address.get("text").to_lowercase(),
        time_us: time_range_us(address, time::now()),
        include_daemons: view.role >= DAEMON_LOGS_ROLE,
        collapse_repeats: address.get("repeats") != "all",
    }
}

/// Unlike the range of a chart, this one is open at each end that the URL does not set.
fn time_range_us(address: &Address, now: u64) -> Range<u64> {
    let has = |name| !address.get(name).is_empty();
    let range = time::range(address, now);
    let start = if has("from") || has("span") { range.start * MICROS_PER_SECOND } else { 0 };
    let end = if range.end < now { (range.end + 1) * MICROS_PER_SECOND } else { u64::MAX };
    start..end.min(address.number("before").unwrap_or(u64::MAX))
}

fn controls(view: &View<'_>) -> Markup {
    const FIELDS: [(&str, &str); 3] = [("server", "Server"), ("target", "Target"), ("text", "Text")];
    let address = view.address;
    let without_fields =
        FIELDS.iter().fold(address.with("before", ""), |rest, (name, _)| rest.with(name, ""));
    let any_time = address.with("from", "").with("to", "").with("before", "");
    let span = if any_time == *address { address.get("span") } else { "custom" };
    html! {
        (get_form(&without_fields, html! {
            @for (name, title) in FIELDS {
                label { (title) " " input type="search" name=(name) value=(address.get(name)) autocapitalize="none"; }
            }
            button { "Filter" }
        }))
        div.row {
            (choice(address, "severity", address.get("severity"), [("", "All severities"), ("warning", "Warnings and errors"), ("error", "Errors")]))
            (choice(&any_time, "span", span, [("", "Any time"), ("1h", "Last hour"), ("1d", "Last day"), ("7d", "Last week")]))
            (view.range_form())
            (choice(address, "repeats", address.get("repeats"), [("", "Collapse repeats"), ("all", "Every line")]))
        }
    }
}

/// Lists the servers whose logs are incomplete, so that a missing log is not mistaken for a quiet one.
fn problems(store: &Store, filter: &Filter<'_>) -> Markup {
    let mut servers_by_problem: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (server, log) in store.servers().filter(|(server, _)| filter.matches_server(server)) {
        for problem in &log.problems {
            servers_by_problem.entry(problem).or_default().push(server);
        }
    }
    html! {
        @for (problem, servers) in servers_by_problem {
            p {
                (badge("warning", "incomplete")) (list(servers.iter().take(MAX_NAMED_SERVERS)))
                @if servers.len() > MAX_NAMED_SERVERS { " and " (servers.len() - MAX_NAMED_SERVERS) " more" }
                ": " (problem)
            }
        }
    }
}

fn row(view: &View<'_>, address: &Address, row: &Row<'_>) -> Markup {
    let line = row.latest;
    let at = line.seconds();
    let context = Address::new("/logs")
        .with("from", at.saturating_sub(CONTEXT_SECONDS))
        .with("to", at + CONTEXT_SECONDS);
    let repeats = address
        .with("server", row.server)
        .with("from", row.first.seconds())
        .with("to", at)
        .with("repeats", "all");
    let meaning = explain::message(&line.text).filter(|_| line.is_from_kernel());
    let meaning = meaning.map(|text| match explain::first_nid(&line.text) {
        Some(nid) => text.replace(nid, &view.site.names.label(&ActorKind::Client.actor(nid))),
        None => text,
    });
    let explanations: Vec<_> = meaning.into_iter().chain(explain::errno(&line.text)).collect();
    html! {
        li {
            div.row {
                a.name href=(context) title="Show all messages around this time" { (format_time(at)) } " "
                (link("/server", row.server)) " "
                @match line.severity {
                    Severity::Error => (badge("critical", "error")),
                    Severity::Warning => (badge("warning", "warning")),
                    Severity::Info => (badge("plain", "info")),
                }
                small { (line.source) }
            }
            div {
                samp { (line.text) }
                @if !explanations.is_empty() { p.explanation { (explanations.join(" ")) } }
                @if row.count > 1 {
                    p.note { a href=(repeats) { (row.count) " times since " (format_time(row.first.seconds())) } }
                }
            }
        }
    }
}
