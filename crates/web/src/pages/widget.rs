//! Renders widgets, the time range selector and the widget builder page.

use maud::{Markup, html};

use super::parts::{choice, get_form};
use super::{Page, View};
use crate::address::Address;
use crate::auth::Role;
use crate::charts;
use crate::history::{Grid, SLOT_SECONDS};
use crate::metrics::Kind;
use crate::time::{self, RANGE_PARAMETERS};
use crate::widget::{CHARTS, Chart, GROUPINGS, MetricSet, PARAMETERS, Widget};

const SPANS: [(&str, &str); 7] = [
    ("10m", "10 min"),
    ("", "Hour"),
    ("6h", "6 h"),
    ("1d", "Day"),
    ("7d", "Week"),
    ("30d", "Month"),
    ("365d", "Year"),
];

impl View<'_> {
    pub fn grid(&self, widget: &Widget) -> Grid {
        let points = if widget.chart == Chart::Heat { 180 } else { 360 };
        Grid::new(&time::range(self.address, self.site.recorded), points, self.site.recorded)
    }

    /// Renders the widget that `address` describes, for the time range of the current page.
    pub(super) fn widget(&self, address: &Address) -> Markup {
        let widget = match Widget::of(address) {
            Ok(widget) => widget,
            Err(why) => return html! { p.card.critical { (why) } },
        };
        let grid = self.grid(&widget);
        let page = Address::new(widget.page()).with_parameters_from(RANGE_PARAMETERS, self.address);
        // Charts with longer steps stay cached for longer, because they change slowly. Until all servers have
        // been polled, charts may be incomplete and expire with the next history update.
        let state = self.site.recorded
            / if self.site.is_complete() { (grid.step / 10).clamp(SLOT_SECONDS, 600) } else { 1 };
        let chart = self.charts.get((widget.clone(), grid, page.clone(), state), || {
            let chart = charts::draw(&widget, &widget.groups(self.site, self.history, &grid), &grid, &page);
            let size = chart.0.len();
            (chart, size)
        });
        html! {
            section.card.widget {
                h2 {
                    a href=(Address::new("/widget").with_parameters_from(PARAMETERS, address).with_parameters_from(RANGE_PARAMETERS, self.address)) {
                        (widget.title())
                    }
                    @if widget.only != self.address.get("name") { " " small { (widget.only) } }
                }
                (charts::marks::draw(self.incidents, &widget, &grid))
                (chart)
            }
        }
    }

    /// Renders the widgets of one file system, server or target. Each entry is a metric name, optionally
    /// followed by more URL parameters.
    pub(super) fn widgets(&self, only: &str, metrics: &[&str]) -> Markup {
        html! {
            div.row { (self.range_choice()) }
            (self.load_in_range(only))
            div.grid.wide[metrics.len() == 4] {
                @for metric in metrics {
                    (self.widget(&Address::new(&format!("?figure={metric}&by=site")).with("only", only)))
                }
            }
        }
    }

    /// Renders the time range selector. Its links are a keyboard-accessible alternative to dragging in a
    /// chart.
    pub(super) fn range_choice(&self) -> Markup {
        let range = time::range(self.address, self.site.recorded);
        let plain = self.address.without(RANGE_PARAMETERS);
        let half = (range.end - range.start) / 2;
        let is_fixed = time::is_fixed(self.address);
        let span = match self.address.get("span") {
            _ if is_fixed => "fixed",
            "1h" => "",
            span => span,
        };
        let between = |from: u64, to: u64| plain.with("from", from).with("to", to);
        html! {
            (choice(&plain, "span", span, SPANS))
            p.choice {
                a href=(between(range.start.saturating_sub(half), range.end - half)) { "Earlier" } " "
                @if is_fixed {
                    a href=(between(range.start + half, range.end + half)) { "Later" } " "
                    a href=(between(range.start + half / 2, range.end - half / 2)) { "Zoom in" } " "
                    a href=(between(range.start.saturating_sub(half), range.end + half)) { "Zoom out" }
                }
            }
            (self.range_form())
        }
    }

    /// Renders the fields in which the start and end of the time range can be typed.
    pub(super) fn range_form(&self) -> Markup {
        let problem = time::range_problem(self.address, time::now());
        let value = |name| match self.address.number(name) {
            Some(at) if problem.is_none() => time::show(at, "%Y-%m-%d %H:%M:%S"),
            _ => self.address.get(name).to_owned(),
        };
        html! {
            (get_form(&self.address.without(RANGE_PARAMETERS), html! {
                input.time name="from" value=(value("from")) aria-label="Start time" placeholder="YYYY-MM-DD hh:mm";
                " to " input.time name="to" value=(value("to")) aria-label="End time" placeholder="now";
                " " button aria-label="Set range" { "Set" }
            }))
            @if let Some(problem) = &problem {
                @let range = time::range(self.address, self.site.recorded);
                p.critical role="alert" {
                    (problem) " Showing the " (time::span(range.end - range.start)) " before " (time::format_time(range.end)) "."
                }
            }
        }
    }
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let option = |parameter, value: &str, title: &str| {
        html! {
            option value=(value) selected[view.address.get(parameter) == value] { (title) }
        }
    };
    let own = Address::new("/widget").with_parameters_from(PARAMETERS, view.address);
    let fields = html! {
        label {
            "Metric "
            select name="figure" {
                @for kind in Kind::ALL {
                    optgroup label=(kind.name()) {
                        @for one in MetricSet::all().filter(|one| one.kind == kind) {
                            (option("figure", one.name, one.title))
                        }
                    }
                }
            }
        }
        label {
            "Chart type " select name="chart" { @for (value, title, _) in CHARTS { (option("chart", value, title)) } }
        }
        label { "Group by " select name="by" { @for (value, title, _) in GROUPINGS { (option("by", value, title)) } } }
        label {
            "Filter " input name="only" size="26" list="names" value=(view.address.get("only")) placeholder="file system, server or target";
        }
        datalist #names { @for name in view.site.file_systems().keys() { option value=(name) {} } }
        button.primary { "Show" }
    };
    let content = html! {
        div.card { (get_form(&Address::new("/widget").with_parameters_from(RANGE_PARAMETERS, view.address), fields)) }
        div.row { (view.range_choice()) }
        (view.widget(&own))
        (view.load_in_range(view.address.get("only")))
        p.row {
            @if view.role >= Role::Operator {
                a.button href=(Address::new("/dashboard").with("do", "add").with("widget", &own)) {
                    "Add to a dashboard…"
                } " "
            }
            a.button href=(view.address.at("/widget.csv")) { "Export as CSV" } " "
            span.note { "To share this widget, copy " a href=(view.address) { "this link" } "." }
        }
    };
    Some(Page::new("Widget", content))
}
