//! The Users and jobs page: the busiest jobs, users and clients, and client evictions.

use std::collections::HashMap;

use maud::{Html, html};

use super::cell::Cell;
use super::parts::{link, selector_links};
use super::rankings::{Measure, OPERATIONS, RatePeriod, THROUGHPUT, chart};
use super::{Page, View};
use crate::activity::ActorKind;
use crate::activity::ranking::{Ranking, Selection};
use crate::activity::scope::{ActivityScope, PastRankings};
use crate::alerts::Fault;
use crate::site::target::EVICTED_EVENT;

const MAX_CHART_JOBS: usize = 9;
const ORDERS: [(&str, &str); 3] =
    [("", "Rank by largest share"), ("operations", "By operations"), ("bytes", "By throughput")];

/// Renders the page for the whole site, or for the part of it that `only` in the URL names. The charts show
/// the selected time range. The tables show the current rates by default.
pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let only = view.url.get("only");
    let scope = ActivityScope::new(view.site, only);
    let period = view.chosen_rate_period(RatePeriod::Current);
    let past = view.past_rankings(&scope, ActorKind::Job, Selection::WithoutDetails);
    let storms = view.alerts_about(|alert| {
        alert.kind == Fault::JobStorm && scope.targets.iter().any(|target| target.name() == alert.subject)
    });

    let content = html! {
        (storms)
        div.row { (view.file_system_choice()) (view.range_choice()) }
        div.grid.wide { @for measure in [OPERATIONS, THROUGHPUT] { (chart_by_job(view, &past, &measure)) } }
        div.row {
            (selector_links(view.url, "sort", view.url.get("sort"), ORDERS))
            (view.rate_period_choice(&scope, period))
        }
        div.grid.wide {
            @for kind in ActorKind::ALL { (view.ranking_table(kind, view.ranking(&scope, kind, period))) }
            (evictions(view, &scope))
        }
        p.note {
            "Current rates are averages over each server's last reported minute. Lustre collects job \
             statistics only if " code { "jobid_var" } " is set. Users can be identified only if job ids \
             contain " code { "%u" } ", as they do with " code { "procname_uid" } "."
        }
    };

    let title =
        if only.is_empty() { "Users and jobs".to_owned() } else { format!("Users and jobs on {only}") };
    Some(Page::new(title, content))
}

fn chart_by_job(view: &View<'_>, past: &PastRankings, measure: &Measure) -> Html {
    let grid = view.activity_grid();
    // Both charts show the same jobs, so that a job has one color.
    let mut jobs = past.ids_by_peak();
    jobs.truncate(MAX_CHART_JOBS);
    let rate = |ranking: &Ranking, job: &str| ranking.row(job).map_or(0.0, |row| (measure.of)(row.rates));
    let mut series: Vec<_> = jobs
        .iter()
        .map(|job| ((*job).to_owned(), past.series(&grid, |ranking| rate(ranking, job))))
        .collect();
    let others = past.series(&grid, |ranking| {
        let total = (measure.of)(ranking.total);
        let rest = total - jobs.iter().map(|job| rate(ranking, job)).sum::<f32>();
        // Treat a remainder below 1/10,000 of the total as a rounding error.
        if rest > total / 10_000.0 { rest } else { 0.0 }
    });
    series.push(("other jobs".to_owned(), others));
    chart(view, &format!("{} by job", measure.title), &series, measure.unit, &grid)
}

/// Renders the targets in `scope` that have evicted clients since they were mounted. The target with the most
/// recent eviction comes first.
fn evictions(view: &View<'_>, scope: &ActivityScope<'_>) -> Html {
    // The events are in order of time, so the latest one of each target replaces the others.
    let last_eviction: HashMap<_, _> = view
        .events
        .iter()
        .filter(|event| event.what == EVICTED_EVENT)
        .map(|event| (&*event.subject, event.at))
        .collect();
    let mut rows: Vec<_> = scope.targets.iter().filter(|target| target.facts.evictions > Some(0)).collect();
    rows.sort_by_key(|target| std::cmp::Reverse((last_eviction.get(target.name()), target.facts.evictions)));

    view.table("evictions", "Evictions", &["Target", "Server", "#Evictions since mount", "Last eviction"])
        .with_short_pages()
        .render(
            rows,
            |target| target.name().to_owned(),
            |target| {
                vec![
                    Cell::header(link("/target", target.name())),
                    Cell::plain(link("/server", &target.server)),
                    Cell::optional_count(target.facts.evictions),
                    Cell::time(last_eviction.get(target.name()).copied()),
                ]
            },
        )
}
