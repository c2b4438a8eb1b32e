//! The tables and charts of jobs, users and clients that several pages use.

use maud::{Html, html};

use super::View;
use super::cell::Cell;
use super::parts::{badge, link, list, selector_links};
use super::tone::Tone;
use crate::activity::history::{MINUTE, RETENTION_SECONDS};
use crate::activity::ranking::{Ranking, Rates, Selection};
use crate::activity::scope::{ActivityScope, PastRankings};
use crate::activity::{Actor, ActorKind};
use crate::charts;
use crate::history::Grid;
use crate::time::{self, DAY, RANGE_PARAMETERS, format_time};
use crate::units::Unit;
use crate::url::Url;
use crate::widget::Widget;

const MAX_TABLE_ROWS: usize = 500;
const MAX_SUMMARY_ROWS: usize = 3;
const MAX_CHART_POINTS: u64 = 180;
const RATE_PERIODS: [(&str, &str); 2] =
    [("current", "Current rates"), ("average", "Averages over the time range")];

/// A quantity by which actors are ranked.
pub(crate) struct Measure {
    pub title: &'static str,
    pub unit: Unit,
    pub of: fn(Rates) -> f32,
}

pub(crate) const OPERATIONS: Measure =
    Measure { title: "Operations", unit: Unit::PerSecond, of: |rates| rates.operations };
pub(crate) const THROUGHPUT: Measure =
    Measure { title: "Throughput", unit: Unit::BytesPerSecond, of: Rates::bytes };

/// The time that the tables of a page describe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RatePeriod {
    Current,
    Average,
}

/// Returns the column titles for [`rate_cells`].
pub(crate) fn rate_columns(first: &str) -> [&str; 6] {
    [first, "#Operations", "#% ops", "#Read", "#Write", "#% bytes"]
}

/// Returns the row of an actor or target: its `name`, its rates and their shares of `total`.
pub(crate) fn rate_cells(name: Html, rates: Rates, total: Rates) -> Vec<Cell> {
    vec![
        Cell::header(name),
        Cell::quantity(Unit::PerSecond, rates.operations),
        Cell::quantity(Unit::Share, rates.operations / total.operations),
        Cell::quantity(Unit::BytesPerSecond, rates.read_bytes),
        Cell::quantity(Unit::BytesPerSecond, rates.write_bytes),
        Cell::quantity(Unit::Share, rates.bytes() / total.bytes()),
    ]
}

/// Renders a stacked chart of named series in a card.
pub(crate) fn chart(
    view: &View<'_>,
    title: &str,
    series: &[(String, Vec<f32>)],
    unit: Unit,
    grid: &Grid,
) -> Html {
    // Mark the same incidents as on the widget that shows the total of these series.
    let figure = if unit == Unit::BytesPerSecond { "bandwidth" } else { "operations" };
    let total = Url::default().with("figure", figure).with_parameters_from(&["only"], view.url);
    html! {
        section.card.widget {
            h2 { (title) }
            @if let Ok(widget) = Widget::from_url(&total) {
                (charts::marks::draw(view.incidents, &widget, grid))
            }
            (charts::stacked(series, unit, grid))
        }
    }
}

/// Returns the id of the table for a kind of actor, such as `jobs`. The table's title ends with this id.
fn table_id(kind: ActorKind) -> String {
    format!("{}s", kind.title().to_lowercase())
}

/// An actor with its rate and its share of the total, both by one measure.
struct Busiest {
    actor: Actor,
    rate: f32,
    share: f32,
}

/// Returns the busiest actors of each ranking according to `measure`. Actors without load are left out.
fn busiest(rankings: &[(ActorKind, Option<Ranking>)], measure: &Measure) -> Vec<Busiest> {
    let mut found = Vec::new();
    for (kind, ranking) in rankings {
        let mut ranking = ranking.clone().unwrap_or_default();
        ranking.sort_by(measure.of);
        let total = (measure.of)(ranking.total);
        let max_rows = if *kind == ActorKind::Job { MAX_SUMMARY_ROWS } else { 1 };

        for row in ranking.rows.iter().take(max_rows) {
            let rate = (measure.of)(row.rates);
            if rate > 0.0 {
                found.push(Busiest { actor: kind.actor(&row.id), rate, share: rate / total });
            }
        }
    }
    found
}

impl View<'_> {
    /// Returns the period that the URL selects. If the URL has a fixed time range, the result is always
    /// `Average`.
    pub(super) fn chosen_rate_period(&self, default: RatePeriod) -> RatePeriod {
        match self.url.get("rates") {
            _ if time::is_fixed(self.url) => RatePeriod::Average,
            "average" => RatePeriod::Average,
            "current" => RatePeriod::Current,
            _ => default,
        }
    }

    /// Renders the selector for the period, and a warning if current rates are incomplete.
    pub(super) fn rate_period_choice(&self, scope: &ActivityScope<'_>, period: RatePeriod) -> Html {
        let missing = scope.missing_servers();
        let chosen = if period == RatePeriod::Current { "current" } else { "average" };
        html! {
            @if time::is_fixed(self.url) {
                p.note { "Averages over the selected time range." }
            } @else {
                (selector_links(self.url, "rates", chosen, RATE_PERIODS))
            }
            @if period == RatePeriod::Current && !missing.is_empty() {
                p {
                    (badge(Tone::Warning, "partial"))
                    "No current data from " (list(missing.iter().map(|name| link("/server", name)))) "."
                }
            }
        }
    }

    pub(super) fn past_rankings(
        &self,
        scope: &ActivityScope<'_>,
        kind: ActorKind,
        selection: Selection<'_>,
    ) -> PastRankings {
        scope.past(&self.history.activity, kind, &time::range(self.url, self.site.recorded), selection)
    }

    pub(super) fn ranking(
        &self,
        scope: &ActivityScope<'_>,
        kind: ActorKind,
        period: RatePeriod,
    ) -> Option<Ranking> {
        match period {
            RatePeriod::Current => scope.current(kind, Selection::WithoutDetails),
            RatePeriod::Average => self.past_rankings(scope, kind, Selection::WithoutDetails).average(),
        }
    }

    pub(super) fn activity_grid(&self) -> Grid {
        let range = time::range(self.url, self.site.recorded);
        Grid::new(&range, ((range.end - range.start) / MINUTE).clamp(6, MAX_CHART_POINTS), self.site.recorded)
    }

    pub(super) fn actor_link(&self, actor: &Actor) -> Html {
        html! {
            a.name href=(actor.page().with_parameters_from(RANGE_PARAMETERS, self.url)) {
                (self.site.names.label(actor))
            }
        }
    }

    pub(super) fn ranking_table(&self, kind: ActorKind, ranking: Option<Ranking>) -> Html {
        let id = table_id(kind);
        let title = format!("Top {id}");
        let Some(mut ranking) = ranking else {
            return html! { section.card id=(id) { h2 { (title) } p.note { "No data for this time." } } };
        };
        match self.url.get("sort") {
            "operations" => ranking.sort_by(OPERATIONS.of),
            "bytes" => ranking.sort_by(THROUGHPUT.of),
            _ => {}
        }

        // Search before shortening the list, so that a search also finds the less busy actors.
        let rows = ranking.rows.iter().map(|row| (kind.actor(&row.id), row.rates));
        let matching = rows.filter(|(actor, _)| self.matches_search(&id, || self.site.names.label(actor)));
        self.table(&id, &title, &rate_columns(kind.title())).with_short_pages().render(
            matching.take(MAX_TABLE_ROWS),
            |(actor, _)| self.site.names.label(actor),
            |(actor, rates)| rate_cells(self.actor_link(actor), *rates, ranking.total),
        )
    }

    /// Renders the top jobs and clients for the page of a target.
    pub(super) fn top_of_target(&self, name: &str) -> Html {
        let scope = ActivityScope::new(self.site, name);
        let period = self.chosen_rate_period(RatePeriod::Current);
        html! {
            div.row { (self.rate_period_choice(&scope, period)) (self.rankings_link(name)) }
            div.grid.wide {
                @for kind in [ActorKind::Job, ActorKind::Client] {
                    (self.ranking_table(kind, self.ranking(&scope, kind, period)))
                }
            }
        }
    }

    fn rankings_link(&self, only: &str) -> Html {
        let url = Url::new("/jobs").with("only", only).with_parameters_from(RANGE_PARAMETERS, self.url);
        html! { a href=(url) { "All jobs, users and clients" } }
    }

    /// Renders the jobs, users and clients that caused the load in the time range that was selected in a
    /// chart. Renders nothing if no range is selected. `only` is a file system, server or target, or empty
    /// for the site.
    pub(super) fn causes_of_load(&self, only: &str) -> Html {
        if !time::is_fixed(self.url) {
            return html! {};
        }
        let range = time::range(self.url, self.site.recorded);
        let scope = ActivityScope::new(self.site, only);
        let rankings = ActorKind::ALL.map(|kind| (kind, self.ranking(&scope, kind, RatePeriod::Average)));

        html! {
            section.card.causes {
                header {
                    h2 {
                        "Who caused the load "
                        small { (only) " " (format_time(range.start)) " to " (format_time(range.end)) }
                    }
                    (self.rankings_link(only))
                }
                @if rankings.iter().all(|(_, ranking)| ranking.is_none()) {
                    p.note {
                        "No job or client statistics were recorded in this time range. They are kept for "
                        (RETENTION_SECONDS / DAY) " days."
                    }
                } @else {
                    div.grid.wide {
                        (self.summary(&rankings, &OPERATIONS))
                        (self.summary(&rankings, &THROUGHPUT))
                    }
                    // The observers read the statistics of jobs and clients once a minute.
                    @if range.end + MINUTE > self.site.recorded {
                        p.note { "If a load started within the last minute, its cause may not be listed \
                                  yet." }
                    }
                }
            }
        }
    }

    /// Renders the busiest actors by one measure.
    fn summary(&self, rankings: &[(ActorKind, Option<Ranking>)], measure: &Measure) -> Html {
        let rows = busiest(rankings, measure);
        if rows.is_empty() {
            return html! { p.note { (measure.title) ": none in this time range." } };
        }

        html! {
            div.scroll {
                table {
                    thead { tr { th { "Busiest" } th.number { (measure.title) } th.number { "Share" } } }
                    tbody {
                        @for Busiest { actor, rate, share } in rows {
                            tr {
                                th { small { (actor.kind.title()) } " " (self.actor_link(&actor)) }
                                td.number { (measure.unit.show(rate)) }
                                td.number { (Unit::Share.show(share)) }
                            }
                        }
                    }
                }
            }
        }
    }
}
