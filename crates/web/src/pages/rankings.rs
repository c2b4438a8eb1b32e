//! The tables and charts of jobs, users and clients that several pages use.

use maud::{Markup, html};

use super::View;
use super::parts::{badge, choice, link, list};
use crate::activity::history::{MINUTE, RETENTION_SECONDS};
use crate::activity::ranking::{Ranking, Rates, Selection};
use crate::activity::scope::{Past, Scope};
use crate::activity::{Actor, ActorKind};
use crate::address::Address;
use crate::charts;
use crate::history::Grid;
use crate::time::{self, DAY, RANGE_PARAMETERS, format_time};
use crate::units::Unit;
use crate::widget::Widget;

const MAX_TABLE_ROWS: usize = 500;
const MAX_SUMMARY_ROWS: usize = 3;
const MAX_CHART_POINTS: u64 = 180;

/// A quantity by which actors are ranked.
pub struct Measure {
    pub title: &'static str,
    pub unit: Unit,
    pub of: fn(Rates) -> f32,
}

pub const OPERATIONS: Measure =
    Measure { title: "Operations", unit: Unit::PerSecond, of: |rates| rates.operations };
pub const THROUGHPUT: Measure = Measure { title: "Throughput", unit: Unit::BytesPerSecond, of: Rates::bytes };

/// The time that the tables of a page describe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Timing {
    Current,
    Average,
}

/// Returns the titles of a first column and of the columns of [`rate_cells`].
pub fn rate_columns(first: &str) -> [&str; 6] {
    [first, "#Operations", "#% ops", "#Read", "#Write", "#% bytes"]
}

pub fn rate_cells(rates: Rates, total: Rates) -> Markup {
    html! {
        td.number { (Unit::PerSecond.show(rates.operations)) }
        td.number { (Unit::Share.show(rates.operations / total.operations)) }
        td.number { (Unit::BytesPerSecond.show(rates.read_bytes)) }
        td.number { (Unit::BytesPerSecond.show(rates.write_bytes)) }
        td.number { (Unit::Share.show(rates.bytes() / total.bytes())) }
    }
}

/// Renders a stacked chart of named series in a card.
pub fn chart(view: &View<'_>, title: &str, series: &[(String, Vec<f32>)], unit: Unit, grid: &Grid) -> Markup {
    let same_scope = Widget::of(&Address::default().with_parameters_from(&["only"], view.address));
    html! {
        section.card.widget {
            h2 { (title) }
            @if let Ok(widget) = same_scope { (charts::marks::draw(view.incidents, &widget, grid)) }
            (charts::stacked(series, unit, grid))
        }
    }
}

fn top_title(kind: ActorKind) -> String {
    format!("Top {}s", kind.title().to_lowercase())
}

impl View<'_> {
    /// Returns the timing that the URL selects. A range with fixed ends implies its average.
    pub(super) fn timing(&self, default: Timing) -> Timing {
        match self.address.get("rates") {
            _ if time::is_fixed(self.address) => Timing::Average,
            "average" => Timing::Average,
            "current" => Timing::Current,
            _ => default,
        }
    }

    /// Renders the selector for the timing, and a warning if current rates are incomplete.
    pub(super) fn timing_choice(&self, scope: &Scope<'_>, timing: Timing) -> Markup {
        let missing = scope.missing_servers();
        let chosen = if timing == Timing::Current { "current" } else { "average" };
        html! {
            @if time::is_fixed(self.address) {
                p.note { "Averages over the selected time range." }
            } @else {
                (choice(self.address, "rates", chosen, [("current", "Current rates"), ("average", "Averages over the time range")]))
            }
            @if timing == Timing::Current && !missing.is_empty() {
                p { (badge("warning", "partial")) "No current data from " (list(missing.iter().map(|name| link("/server", name)))) "." }
            }
        }
    }

    pub(super) fn past(&self, scope: &Scope<'_>, kind: ActorKind, selection: Selection<'_>) -> Past {
        scope.past(&self.history.activity, kind, &time::range(self.address, self.site.recorded), selection)
    }

    pub(super) fn ranking(&self, scope: &Scope<'_>, kind: ActorKind, timing: Timing) -> Option<Ranking> {
        match timing {
            Timing::Current => scope.current(kind, Selection::WithoutDetails),
            Timing::Average => self.past(scope, kind, Selection::WithoutDetails).average(),
        }
    }

    pub(super) fn activity_grid(&self) -> Grid {
        let range = time::range(self.address, self.site.recorded);
        Grid::new(&range, ((range.end - range.start) / MINUTE).clamp(6, MAX_CHART_POINTS), self.site.recorded)
    }

    pub(super) fn actor_link(&self, actor: &Actor) -> Markup {
        html! {
            a.name href=(actor.page().with_parameters_from(RANGE_PARAMETERS, self.address)) { (self.site.names.label(actor)) }
        }
    }

    pub(super) fn ranking_table(&self, kind: ActorKind, ranking: Option<Ranking>) -> Markup {
        let title = top_title(kind);
        let id = title.trim_start_matches("Top ");
        let Some(mut ranking) = ranking else {
            return html! { section.card id=(id) { h2 { (title) } p.note { "No data for this time." } } };
        };
        match self.address.get("sort") {
            "operations" => ranking.sort_by(OPERATIONS.of),
            "bytes" => ranking.sort_by(THROUGHPUT.of),
            _ => {}
        }
        let rows = ranking.rows.iter().map(|row| (kind.actor(&row.id), row.rates));
        let text = |(actor, _): &(Actor, Rates)| self.site.names.label(actor);
        self.table(&title, &rate_columns(kind.title())).short().of(
            rows.filter(|row| self.matches_search(id, || text(row))).take(MAX_TABLE_ROWS),
            text,
            |(actor, rates)| html! { th { (self.actor_link(actor)) } (rate_cells(*rates, ranking.total)) },
        )
    }

    /// Renders the top jobs and clients for the page of a target.
    pub(super) fn top_of_target(&self, name: &str) -> Markup {
        let scope = Scope::new(self.site, name);
        let timing = self.timing(Timing::Current);
        html! {
            div.row { (self.timing_choice(&scope, timing)) (self.rankings_link(name)) }
            div.grid.wide {
                @for kind in [ActorKind::Job, ActorKind::Client] { (self.ranking_table(kind, self.ranking(&scope, kind, timing))) }
            }
        }
    }

    fn rankings_link(&self, only: &str) -> Markup {
        let address =
            Address::new("/jobs").with("only", only).with_parameters_from(RANGE_PARAMETERS, self.address);
        html! { a href=(address) { "All jobs, users and clients" } }
    }

    /// Renders the actors that caused the load on `only` in the range that was selected in a chart. Renders
    /// nothing if no range is selected.
    pub(super) fn load_in_range(&self, only: &str) -> Markup {
        if !time::is_fixed(self.address) {
            return html! {};
        }
        let range = time::range(self.address, self.site.recorded);
        let scope = Scope::new(self.site, only);
        let rankings = ActorKind::ALL.map(|kind| (kind, self.ranking(&scope, kind, Timing::Average)));
        html! {
            section.card.causes {
                header {
                    h2 { "Who caused the load " small { (only) " " (format_time(range.start)) " to " (format_time(range.end)) } }
                    (self.rankings_link(only))
                }
                @if rankings.iter().all(|(_, ranking)| ranking.is_none()) {
                    p.note { "No job or client statistics were recorded in this time range. They are kept for " (RETENTION_SECONDS / DAY) " days." }
                } @else {
                    div.grid.wide { @for measure in [OPERATIONS, THROUGHPUT] { (self.summary(&rankings, &measure)) } }
                    @if range.end + MINUTE > self.site.recorded {
                        p.note { "Load that started within the last minute may not be attributed yet." }
                    }
                }
            }
        }
    }

    /// Renders the first actors of each ranking by one measure, unless its load is zero.
    fn summary(&self, rankings: &[(ActorKind, Option<Ranking>)], measure: &Measure) -> Markup {
        let mut rows = Vec::new();
        for (kind, ranking) in rankings {
            let mut ranking = ranking.clone().unwrap_or_default();
            ranking.sort_by(measure.of);
            for row in ranking.rows.iter().take(if *kind == ActorKind::Job { MAX_SUMMARY_ROWS } else { 1 }) {
                let rate = (measure.of)(row.rates);
                rows.extend(
                    (rate > 0.0).then(|| (kind.actor(&row.id), rate, rate / (measure.of)(ranking.total))),
                );
            }
        }
        html! {
            @if rows.is_empty() { p.note { (measure.title) ": none in this time range." } } @else {
                div.scroll { table {
                    thead { tr { th { "Busiest" } th.number { (measure.title) } th.number { "Share" } } }
                    tbody {
                        @for (actor, rate, share) in rows {
                            tr {
                                th { small { (actor.kind.title()) } " " (self.actor_link(&actor)) }
                                td.number { (measure.unit.show(rate)) }
                                td.number { (Unit::Share.show(share)) }
                            }
                        }
                    }
                } }
            }
        }
    }
}
