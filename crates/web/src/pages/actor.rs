//! The page of one job, user or client: its rates, history, operations and targets.

use maud::{Html, html};

use super::cell::Cell;
use super::parts::{fact, link};
use super::rankings::{RatePeriod, chart, rate_cells, rate_columns};
use super::{Page, View};
use crate::activity::ranking::{Details, Ranking, Rates, Row, Selection};
use crate::activity::scope::{ActivityScope, PastRankings};
use crate::activity::{Actor, ActorKind};
use crate::history::Grid;
use crate::units::Unit;

const MAX_CHART_OPERATIONS: usize = 8;

/// Renders the page of the actor (a job, user or client) that `name` in the URL selects. Returns `None` only
/// if `name` is empty: an unknown actor is shown as idle.
pub(crate) fn page(view: &View<'_>, kind: ActorKind) -> Option<Page> {
    // The URL can have an id, or the name of a user or client.
    let name = view.url.get("name");
    if name.is_empty() {
        return None;
    }
    let actor = kind.actor(view.site.names.id_of(kind, name).as_deref().unwrap_or(name));

    // By default, show the current rates, or the averages if the actor is idle now.
    let scope = ActivityScope::new(view.site, "");
    let past = view.past_rankings(&scope, kind, Selection::Only(&actor.id));
    let current = scope.current(kind, Selection::Only(&actor.id)).unwrap_or_default();
    let period = view.chosen_rate_period(if current.rows.is_empty() {
        RatePeriod::Average
    } else {
        RatePeriod::Current
    });
    let ranking = if period == RatePeriod::Current { current } else { past.average().unwrap_or_default() };
    // The ranking was limited to this actor, so it has at most one row.
    let row = ranking.rows.first();

    let own_page = actor.page();
    let content = html! {
        (view.alerts_about(|alert| alert.page == own_page))
        div.row { (view.range_choice()) (view.rate_period_choice(&scope, period)) }
        @if let Some(row) = row { (summary(view, row, ranking.total)) } @else { (idle_note(&actor)) }
        div.grid.wide {
            (charts(view, &past))
            @if let Some(row) = row { (operations_table(view, row)) }
            (targets_table(view, &scope, &actor, row, period))
            @if kind == ActorKind::User { (jobs_table(view, &scope, &actor, period)) }
        }
        p.note {
            "Only the busiest jobs, users and clients are recorded, so a small load can appear as zero."
        }
    };

    // Arbitrary text from the URL must not cause a name lookup.
    let label = if row.is_some() { view.site.names.label(&actor) } else { actor.id.clone() };
    Some(Page::new(format!("{} {label}", kind.title()), content))
}

fn idle_note(actor: &Actor) -> Html {
    html! {
        p.card {
            "This " (actor.kind.title().to_lowercase()) " was idle or not among the busiest at this time. "
            a href=(actor.page().with("span", "8d")) { "Show the whole history" }
        }
    }
}

fn summary(view: &View<'_>, row: &Row, total: Rates) -> Html {
    let rates = row.rates;
    html! {
        dl.card {
            @if let Some(user) = row.user { (fact("User", view.actor_link(&ActorKind::User.actor(user)))) }
            (fact("Operations", Unit::PerSecond.show(rates.operations)))
            (fact("Share of the site's operations", Unit::Share.show(rates.operations / total.operations)))
            (fact("Read", Unit::BytesPerSecond.show(rates.read_bytes)))
            (fact("Write", Unit::BytesPerSecond.show(rates.write_bytes)))
            (fact("Share of the site's bytes", Unit::Share.show(rates.bytes() / total.bytes())))
        }
    }
}

fn details(row: &Row) -> &Details {
    static NONE: Details = Details { operations: Vec::new(), targets: Vec::new() };
    row.details.as_deref().unwrap_or(&NONE)
}

fn charts(view: &View<'_>, past: &PastRankings) -> Html {
    let grid = view.activity_grid();
    let bytes = [
        series(past, &grid, "read", |row| row.rates.read_bytes),
        series(past, &grid, "write", |row| row.rates.write_bytes),
    ];
    html! {
        (chart(view, "Operations by type", &operation_series(past, &grid), Unit::PerSecond, &grid))
        (chart(view, "Throughput", &bytes, Unit::BytesPerSecond, &grid))
    }
}

/// Returns a named series of `value`. It is 0 where the actor was not among the busiest.
fn series(past: &PastRankings, grid: &Grid, name: &str, value: impl Fn(&Row) -> f32) -> (String, Vec<f32>) {
    (name.to_owned(), past.series(grid, |ranking| ranking.rows.first().map_or(0.0, &value)))
}

/// Returns one series for each of the most frequent operations, and one for the rest.
fn operation_series(past: &PastRankings, grid: &Grid) -> Vec<(String, Vec<f32>)> {
    let average = past.average().and_then(|mut ranking| ranking.rows.pop()).unwrap_or_default();
    let names = details(&average).operations.iter().map(|(name, _)| &**name);
    let names: Vec<_> = names.filter(|name| *name != "other").take(MAX_CHART_OPERATIONS).collect();
    // Older observers do not report the types of operations.
    if names.is_empty() {
        return vec![series(past, grid, "all", |row| rate_of_other_operations(row, &[]))];
    }

    let mut all: Vec<_> =
        names.iter().map(|name| series(past, grid, name, |row| rate_of_operation(row, name))).collect();
    if rate_of_other_operations(&average, &names) > average.rates.operations / 1000.0 {
        all.push(series(past, grid, "other", |row| rate_of_other_operations(row, &names)));
    }
    all
}

fn rate_of_operation(row: &Row, name: &str) -> f32 {
    details(row).operations.iter().find(|(known, _)| **known == *name).map_or(0.0, |(_, rate)| *rate)
}

fn rate_of_other_operations(row: &Row, names: &[&str]) -> f32 {
    let rate_of_named: f32 = names.iter().map(|name| rate_of_operation(row, name)).sum();
    (row.rates.operations - rate_of_named).max(0.0)
}

fn operations_table(view: &View<'_>, row: &Row) -> Html {
    view.table("operations", "Operations", &["Operation", "#Rate", "#Share"]).with_short_pages().render(
        &details(row).operations,
        |(name, _)| name.to_string(),
        |(name, rate)| {
            vec![
                Cell::header(name),
                Cell::quantity(Unit::PerSecond, *rate),
                Cell::quantity(Unit::Share, rate / row.rates.operations),
            ]
        },
    )
}

/// Renders the actor's rates on each target, and its share of that target's load.
fn targets_table(
    view: &View<'_>,
    scope: &ActivityScope<'_>,
    actor: &Actor,
    row: Option<&Row>,
    period: RatePeriod,
) -> Html {
    let mut loads = match (period, row) {
        (RatePeriod::Current, _) => current_loads(scope, actor),
        (RatePeriod::Average, Some(row)) => average_loads(view, actor, row),
        (RatePeriod::Average, None) => Vec::new(),
    };
    let overall = row.map(|row| row.rates).unwrap_or_default();
    loads.sort_by(|a, b| b.of_actor.largest_share(overall).total_cmp(&a.of_actor.largest_share(overall)));

    view.table("targets", "Busiest targets", &rate_columns("Target")).with_short_pages().render(
        loads,
        |load| load.target.to_owned(),
        |load| rate_cells(link("/target", load.target), load.of_actor, load.total),
    )
}

/// The load of an actor on a target, and the load of all actors there.
struct TargetLoad<'a> {
    target: &'a str,
    of_actor: Rates,
    total: Rates,
}

fn current_loads<'a>(scope: &ActivityScope<'a>, actor: &Actor) -> Vec<TargetLoad<'a>> {
    let loads = scope.current_by_target(actor.kind).filter_map(|(target, ranking)| {
        Some(TargetLoad { target, of_actor: ranking.row(&actor.id)?.rates, total: ranking.total })
    });
    loads.collect()
}

/// Returns the actor's average load on each of its busiest targets. `row` is the actor's average from the
/// history of the file systems, and lists those targets.
fn average_loads<'a>(view: &View<'_>, actor: &Actor, row: &'a Row) -> Vec<TargetLoad<'a>> {
    let mut loads = Vec::new();
    for (target, listed_rates) in &details(row).targets {
        let past = view.past_rankings(
            &ActivityScope::new(view.site, target),
            actor.kind,
            Selection::Only(&actor.id),
        );
        let Ranking { total, rows } = past.average().unwrap_or_default();

        // Two histories have the actor's rates: the target's and the file system's. Each stores only the
        // busiest actors of a minute, so either can lack this actor in some minutes. Use the higher rates.
        let of_actor = match rows.first() {
            Some(own) if own.rates.operations > listed_rates.operations => own.rates,
            _ => *listed_rates,
        };
        loads.push(TargetLoad { target, of_actor, total });
    }
    loads
}

fn jobs_table(view: &View<'_>, scope: &ActivityScope<'_>, user: &Actor, period: RatePeriod) -> Html {
    let mut jobs = view.ranking(scope, ActorKind::Job, period);
    if let Some(jobs) = &mut jobs {
        jobs.rows.retain(|job| job.user.is_some_and(|uid| user.id.parse() == Ok(uid)));
    }
    view.ranking_table(ActorKind::Job, jobs)
}
