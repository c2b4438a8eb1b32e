//! The Users and jobs page: the busiest jobs, users and clients, and client evictions.

use std::collections::HashMap;

use maud::{Markup, html};

use super::parts::{choice, link, or_dash};
use super::{Page, View};
use crate::site::activity::{Rates, user_of};
use crate::time::format_time;
use crate::units::Unit;

pub fn page(view: &View<'_>) -> Option<Page> {
    let content = html! {
        div.row {
            (view.file_system_choice())
            (choice(view.address, "sort", view.address.get("sort"), [("", "Sort by throughput"), ("operations", "Sort by operations")]))
            p.note { "Rates over the last minute, from the 100 busiest jobs and clients on each target." }
        }
        div.grid.wide {
            (top(view, ["Top jobs", "Job"], "jobs", |job| Some(job)))
            (top(view, ["Top users", "UID"], "jobs", user_of))
            (top(view, ["Top clients", "NID"], "clients", |nid| Some(nid)))
            (evictions(view))
        }
        p.note {
            "Lustre collects job statistics only if " code { "jobid_var" }
            " is set. Users can be identified only if job ids end with " code { ".%u" } ", as they do with " code { "procname_uid" } "."
        }
    };
    Some(Page::new("Users and jobs", content))
}

/// Renders a ranking of `source`, summed over all servers. `key` maps each job id or NID to the row that it
/// counts for.
fn top(view: &View<'_>, [title, column]: [&str; 2], source: &str, key: fn(&str) -> Option<&str>) -> Markup {
    let only = view.address.get("only");
    let mut sums = HashMap::<&str, Rates>::new();
    for server in view.site.servers.values().filter(|server| server.is_fresh(source)) {
        for ((file_system, id), rates) in
            if source == "jobs" { &server.jobs.rates } else { &server.clients.rates }
        {
            if let Some(key) = key(id).filter(|_| only.is_empty() || only == file_system) {
                sums.entry(key).or_default().iter_mut().zip(rates).for_each(|(sum, rate)| *sum += rate);
            }
        }
    }
    let by_operations = view.address.get("sort") == "operations";
    let weight = |[operations, read, written]: Rates| if by_operations { operations } else { read + written };
    let mut rows: Vec<_> = sums.into_iter().collect();
    rows.sort_unstable_by(|one, other| weight(other.1).total_cmp(&weight(one.1)).then(one.0.cmp(other.0)));
    view.table(title, &[column, "#Operations", "#Read", "#Write"]).short().of(
        rows,
        |(id, _)| (*id).to_owned(),
        |(id, [operations, read, written])| {
            html! {
                th { (id) }
                td.number { (Unit::PerSecond.show(*operations)) }
                td.number { (Unit::BytesPerSecond.show(*read)) }
                td.number { (Unit::BytesPerSecond.show(*written)) }
            }
        },
    )
}

fn evictions(view: &View<'_>) -> Markup {
    let only = view.address.get("only");
    let last: HashMap<_, _> = view
        .events
        .iter()
        .filter(|event| event.what == "evicted")
        .map(|event| (&*event.subject, event.at))
        .collect();
    let targets = view.site.targets.values().filter(|target| only.is_empty() || target.file_system == only);
    let mut rows: Vec<_> = targets.filter(|target| target.facts.evictions > Some(0)).collect();
    rows.sort_by_key(|target| std::cmp::Reverse((last.get(target.name()), target.facts.evictions)));
    view.table("Evictions", &["Target", "Server", "#Evictions since mount", "Last eviction"]).short().of(
        rows,
        |target| target.name().to_owned(),
        |target| {
            html! {
                th { (link("/target", target.name())) }
                td { (link("/server", &target.server)) }
                td.number { (or_dash(target.facts.evictions)) }
                td.name { (or_dash(last.get(target.name()).copied().map(format_time))) }
            }
        },
    )
}
