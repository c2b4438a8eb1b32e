//! Renders widgets, the time range selector and the widget builder page.

use std::time::Duration;

use maud::{Html, html};

use super::parts::{get_form, selector_links};
use super::{Page, View};
use crate::auth::Role;
use crate::charts;
use crate::history::{Grid, SLOT_SECONDS};
use crate::metrics::ObjectKind;
use crate::time::{self, RANGE_PARAMETERS};
use crate::url::Url;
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
    pub(crate) fn grid(&self, widget: &Widget) -> Grid {
        let points = if widget.chart == Chart::Heat { 180 } else { 360 };
        Grid::new(&time::range(self.url, self.site.recorded), points, self.site.recorded)
    }

    /// Renders the widget that `url` describes, for the time range of the current page.
    pub(super) fn widget(&self, url: &Url) -> Html {
        let widget = match Widget::from_url(url) {
            Ok(widget) => widget,
            Err(why) => return html! { p.card.critical { (why) } },
        };
        let grid = self.grid(&widget);
        let builder_page = Url::new("/widget")
            .with_parameters_from(PARAMETERS, url)
            .with_parameters_from(RANGE_PARAMETERS, self.url);

        html! {
            section.card.widget {
                h2 {
                    a href=(builder_page) { (widget.title()) }
                    @if widget.only != self.url.get("name") { " " small { (widget.only) } }
                }
                (charts::marks::draw(self.incidents, &widget, &grid))
                (self.cached_chart(&widget, grid))
            }
        }
    }

    fn cached_chart(&self, widget: &Widget, grid: Grid) -> Html {
        // Charts with longer steps stay cached for longer, because they change slowly. Until all servers have
        // been polled, charts may be incomplete and expire with the next history update.
        let lifetime_seconds =
            if self.site.is_complete() { (grid.step / 10).clamp(SLOT_SECONDS, 600) } else { 1 };
        let version = self.site.recorded / lifetime_seconds;

        let link = Url::new(widget.page()).with_parameters_from(RANGE_PARAMETERS, self.url);
        let key = (widget.clone(), grid, link.clone(), version);
        self.charts.get(key, Duration::from_secs(lifetime_seconds), || {
            let chart = charts::draw(widget, &widget.groups(self.site, self.history, &grid), &grid, &link)
                .into_string();
            let bytes = chart.len();
            (Html::from_already_escaped(chart), bytes)
        })
    }

    /// Renders the widgets of one file system, server or target. Each entry is a metric name, optionally
    /// followed by more URL parameters.
    pub(super) fn widgets(&self, only: &str, metrics: &[&str]) -> Html {
        html! {
            div.row { (self.range_choice()) }
            (self.causes_of_load(only))
            div.grid.wide[metrics.len() == 4] {
                @for metric in metrics {
                    (self.widget(&Url::new(&format!("?figure={metric}&by=site")).with("only", only)))
                }
            }
        }
    }

    /// Renders the time range selector. Its links are a keyboard-accessible alternative to dragging in a
    /// chart.
    pub(super) fn range_choice(&self) -> Html {
        let range = time::range(self.url, self.site.recorded);
        let plain = self.url.without(RANGE_PARAMETERS);
        let half = (range.end - range.start) / 2;
        let is_fixed = time::is_fixed(self.url);
        let span = match self.url.get("span") {
            _ if is_fixed => "fixed",
            "1h" => "",
            span => span,
        };
        let between = |from: u64, to: u64| plain.with("from", from).with("to", to);
        html! {
            (selector_links(&plain, "span", span, SPANS))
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
    pub(super) fn range_form(&self) -> Html {
        let problem = time::range_problem(self.url, time::now());
        let value = |name| match self.url.number(name) {
            Some(at) if problem.is_none() => time::show(at, "%Y-%m-%d %H:%M:%S"),
            _ => self.url.get(name).to_owned(),
        };
        html! {
            (get_form(&self.url.without(RANGE_PARAMETERS), html! {
                input.time name="from" value=(value("from")) aria-label="Start time"
                    placeholder="YYYY-MM-DD hh:mm";
                " to " input.time name="to" value=(value("to")) aria-label="End time" placeholder="now";
                " " button aria-label="Set range" { "Set" }
            }))
            @if let Some(problem) = &problem {
                @let range = time::range(self.url, self.site.recorded);
                p.critical role="alert" {
                    (problem) " Showing the " (time::span(range.end - range.start))
                    " before " (time::format_time(range.end)) "."
                }
            }
        }
    }
}

/// Renders the widget builder.
pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let widget = Url::new("/widget").with_parameters_from(PARAMETERS, view.url);
    let form_action = Url::new("/widget").with_parameters_from(RANGE_PARAMETERS, view.url);

    let content = html! {
        div.card { (get_form(&form_action, builder_fields(view))) }
        div.row { (view.range_choice()) }
        (view.widget(&widget))
        (view.causes_of_load(view.url.get("only")))
        p.row {
            @if view.role >= Role::Operator {
                a.button href=(Url::new("/dashboard").with("do", "add").with("widget", &widget)) {
                    "Add to a dashboard…"
                } " "
            }
            a.button href=(view.url.at("/widget.csv")) { "Export as CSV" } " "
            span.note { "To share this widget, copy " a href=(view.url) { "this link" } "." }
        }
    };
    Some(Page::new("Widget", content))
}

fn builder_fields(view: &View<'_>) -> Html {
    let url = view.url;
    let charts = html! { @for (value, title, _) in CHARTS { (option(url, "chart", value, title)) } };
    let groupings = html! { @for (value, title, _) in GROUPINGS { (option(url, "by", value, title)) } };
    html! {
        label { "Metric " select name="figure" { (metric_options(url)) } }
        label { "Chart type " select name="chart" { (charts) } }
        label { "Group by " select name="by" { (groupings) } }
        label {
            "Filter "
            input name="only" size="26" list="names" value=(url.get("only"))
                placeholder="file system, server or target";
        }
        datalist #names { @for name in view.site.file_systems().keys() { option value=(name) {} } }
        button.primary { "Show" }
    }
}

fn metric_options(url: &Url) -> Html {
    html! {
        @for kind in ObjectKind::ALL {
            optgroup label=(kind.name()) {
                @for set in MetricSet::all().filter(|set| set.kind == kind) {
                    (option(url, "figure", set.name, set.title))
                }
            }
        }
    }
}

/// Renders an option, which is selected if the URL has its value.
fn option(url: &Url, parameter: &str, value: &str, title: &str) -> Html {
    html! { option value=(value) selected[url.get(parameter) == value] { (title) } }
}
