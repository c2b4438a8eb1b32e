//! The page of one job, user or client: its rates, history, operations and targets.

use maud::{Markup, html};

use super::parts::link;
use super::rankings::{Timing, chart, rate_cells, rate_columns};
use super::{Page, View};
use crate::activity::ranking::{Details, Ranking, Rates, Row, Selection};
use crate::activity::scope::{Past, Scope};
use crate::activity::{Actor, ActorKind};
use crate::units::Unit;

const MAX_CHART_OPERATIONS: usize = 8;

pub fn page(view: &View<'_>, kind: ActorKind) -> Option<Page> {
    let name = Some(view.address.get("name")).filter(|name| !name.is_empty())?;
    let actor = kind.actor(view.site.names.id_of(kind, name).as_deref().unwrap_or(name));
    let scope = Scope::new(view.site, "");
    let past = view.past(&scope, kind, Selection::Only(&actor.id));
    let current = scope.current(kind, Selection::Only(&actor.id)).unwrap_or_default();
    let timing = view.timing(if current.rows.is_empty() { Timing::Average } else { Timing::Current });
    let ranking = if timing == Timing::Current { current } else { past.average().unwrap_or_default() };
    let row = ranking.rows.first();
    let own_page = actor.page().to_string();
    let content = html! {
        (view.alerts_about(|alert| alert.page == own_page))
        div.row { (view.range_choice()) (view.timing_choice(&scope, timing)) }
        @if let Some(row) = row { (summary(view, row, ranking.total)) } @else {
            p.card {
                "This " (kind.title().to_lowercase()) " was idle or not among the busiest at this time. "
                a href=(actor.page().with("span", "8d")) { "Show the whole history" }
            }
        }
        div.grid.wide {
            (charts(view, &past))
            @if let Some(row) = row { (operations_table(view, row)) }
            (targets_table(view, &scope, &actor, row, timing))
            @if kind == ActorKind::User { (jobs_table(view, &scope, &actor, timing)) }
        }
        p.note { "Only the busiest jobs, users and clients are recorded, so a small load can appear as zero." }
    };
    // Arbitrary text from the URL must not cause a name lookup.
    let label = if row.is_some() { view.site.names.label(&actor) } else { actor.id.clone() };
    Some(Page::new(format!("{} {label}", kind.title()), content))
}

fn summary(view: &View<'_>, row: &Row, total: Rates) -> Markup {
    html! {
        dl.card {
            @if let Some(user) = row.user { div { dt { "User" } dd { (view.actor_link(&ActorKind::User.actor(user))) } } }
            div { dt { "Operations" } dd { (Unit::PerSecond.show(row.rates.operations)) } }
            div { dt { "Share of the site's operations" } dd { (Unit::Share.show(row.rates.operations / total.operations)) } }
            div { dt { "Read" } dd { (Unit::BytesPerSecond.show(row.rates.read_bytes)) } }
            div { dt { "Write" } dd { (Unit::BytesPerSecond.show(row.rates.write_bytes)) } }
            div { dt { "Share of the site's bytes" } dd { (Unit::Share.show(row.rates.bytes() / total.bytes())) } }
        }
    }
}

fn details(row: &Row) -> &Details {
    static NONE: Details = Details { operations: Vec::new(), targets: Vec::new() };
    row.details.as_deref().unwrap_or(&NONE)
}

fn charts(view: &View<'_>, past: &Past) -> Markup {
    let grid = view.activity_grid();
    let series = |name: &str, value: &dyn Fn(&Row) -> f32| {
        (name.to_owned(), past.series(&grid, |ranking| ranking.rows.first().map_or(0.0, value)))
    };
    let calls = |row: &Row, name: &str| {
        details(row).operations.iter().find(|(known, _)| **known == *name).map_or(0.0, |(_, rate)| *rate)
    };
    let average = past.average().and_then(|mut ranking| ranking.rows.pop()).unwrap_or_default();
    let names = details(&average).operations.iter().map(|(name, _)| &**name);
    let names: Vec<_> = names.filter(|name| *name != "other").take(MAX_CHART_OPERATIONS).collect();
    let mut operations: Vec<_> = names.iter().map(|name| series(name, &|row| calls(row, name))).collect();
    let rest =
        |row: &Row| (row.rates.operations - names.iter().map(|name| calls(row, name)).sum::<f32>()).max(0.0);
    // Older observers do not report the types of operations.
    if names.is_empty() || rest(&average) > average.rates.operations / 1000.0 {
        operations.push(series(if names.is_empty() { "all" } else { "other" }, &rest));
    }
    let bytes = [series("read", &|row| row.rates.read_bytes), series("write", &|row| row.rates.write_bytes)];
    html! {
        (chart(view, "Operations by type", &operations, Unit::PerSecond, &grid))
        (chart(view, "Throughput", &bytes, Unit::BytesPerSecond, &grid))
    }
}

fn operations_table(view: &View<'_>, row: &Row) -> Markup {
    view.table("Operations", &["Operation", "#Rate", "#Share"]).short().of(
        &details(row).operations,
        |(name, _)| name.to_string(),
        |(name, rate)| {
            html! {
                th { (name) }
                td.number { (Unit::PerSecond.show(*rate)) }
                td.number { (Unit::Share.show(rate / row.rates.operations)) }
            }
        },
    )
}

/// Renders the actor's rates on each target, and its share of that target's load.
fn targets_table(
    view: &View<'_>,
    scope: &Scope<'_>,
    actor: &Actor,
    row: Option<&Row>,
    timing: Timing,
) -> Markup {
    let mut rows = Vec::new();
    if timing == Timing::Current {
        for (name, ranking) in scope.current_by_target(actor.kind) {
            rows.extend(ranking.row(&actor.id).map(|row| (name, row.rates, ranking.total)));
        }
    } else {
        for (name, stored) in row.iter().flat_map(|row| &details(row).targets) {
            let past = view.past(&Scope::new(view.site, name), actor.kind, Selection::Only(&actor.id));
            let Ranking { total, rows: own } = past.average().unwrap_or_default();
            // Each of the two histories omits the minutes in which its list was too short.
            let own = own.first().map(|row| row.rates).filter(|own| own.operations > stored.operations);
            rows.push((&**name, own.unwrap_or(*stored), total));
        }
    }
    let overall = row.map(|row| row.rates).unwrap_or_default();
    rows.sort_by(|a, b| b.1.largest_share(overall).total_cmp(&a.1.largest_share(overall)));
    view.table("Busiest targets", &rate_columns("Target")).short().of(
        rows,
        |(name, ..)| (*name).to_owned(),
        |(name, rates, total)| html! { th { (link("/target", name)) } (rate_cells(*rates, *total)) },
    )
}

fn jobs_table(view: &View<'_>, scope: &Scope<'_>, user: &Actor, timing: Timing) -> Markup {
    let mut jobs = view.ranking(scope, ActorKind::Job, timing);
    if let Some(jobs) = &mut jobs {
        jobs.rows.retain(|job| job.user.is_some_and(|uid| user.id.parse() == Ok(uid)));
    }
    view.ranking_table(ActorKind::Job, jobs)
}
