//! Widgets on any page, the choice of their time, and the page on which one is built.

use maud::{Markup, html};

use super::parts::{ask, choice};
use super::{Page, View};
use crate::address::Address;
use crate::auth::Role;
use crate::charts;
use crate::figures::Kind;
use crate::history::{Grid, SLOT};
use crate::time::{self, RANGE};
use crate::widget::{CHARTS, Chart, Figures, GROUPINGS, PARAMETERS, Widget};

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

    /// The widget of an address, over the time that this page shows.
    pub(super) fn widget(&self, address: &Address) -> Markup {
        let widget = match Widget::of(address) {
            Ok(widget) => widget,
            Err(why) => return html! { p.card.critical { (why) } },
        };
        let grid = self.grid(&widget);
        let page = Address::new(widget.page()).taking(RANGE, self.address);
        // The chart of a year does not change in ten seconds. One that was drawn before all had answered lacks some.
        let state =
            self.site.recorded / if self.site.is_complete() { (grid.step / 10).clamp(SLOT, 600) } else { 1 };
        let chart = self.charts.get((widget.clone(), grid, page.clone(), state), || {
            let chart = charts::draw(&widget, &widget.groups(self.site, self.history, &grid), &grid, &page);
            let size = chart.0.len();
            (chart, size)
        });
        html! {
            section.card.widget {
                h2 {
                    a href=(Address::new("/widget").taking(PARAMETERS, address).taking(RANGE, self.address)) {
                        (widget.title())
                    }
                    @if widget.only != self.address.get("name") { " " small { (widget.only) } }
                }
                (chart)
            }
        }
    }

    /// Widgets of one file system, server or target; each is a figure, and more parameters if it needs any.
    pub(super) fn widgets(&self, only: &str, figures: &[&str]) -> Markup {
        html! {
            div.row { (self.range_choice()) }
            div.grid.wide[figures.len() == 4] {
                @for figure in figures {
                    (self.widget(&Address::new(&format!("?figure={figure}&by=site")).with("only", only)))
                }
            }
        }
    }

    /// All that dragging does can be done with these links too.
    pub(super) fn range_choice(&self) -> Markup {
        let range = time::range(self.address, self.site.recorded);
        let plain = self.address.taking(RANGE, &Address::default());
        let half = (range.end - range.start) / 2;
        let is_fixed = !self.address.get("to").is_empty();
        let between = |from: u64, to: u64| plain.with("from", from).with("to", to);
        html! {
            (choice(&plain, "span", if is_fixed { "fixed" } else { self.address.get("span") }, SPANS))
            p.choice {
                a href=(between(range.start.saturating_sub(half), range.end - half)) { "Earlier" } " "
                @if is_fixed {
                    a href=(between(range.start + half, range.end + half)) { "Later" } " "
                    a href=(between(range.start + half / 2, range.end - half / 2)) { "Zoom in" } " "
                    a href=(between(range.start.saturating_sub(half), range.end + half)) { "Zoom out" }
                }
            }
            @if is_fixed { p.note { (time::moment(range.start)) " to " (time::moment(range.end)) } }
        }
    }
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let option = |parameter, value: &str, title: &str| {
        html! {
            option value=(value) selected[view.address.get(parameter) == value] { (title) }
        }
    };
    let own = Address::new("/widget").taking(PARAMETERS, view.address);
    let fields = html! {
        label {
            "Figure "
            select name="figure" {
                @for kind in Kind::ALL {
                    optgroup label=(kind.name()) {
                        @for one in Figures::all().filter(|one| one.kind == kind) {
                            (option("figure", one.name, one.title))
                        }
                    }
                }
            }
        }
        label {
            "Chart " select name="chart" { @for (value, title, _) in CHARTS { (option("chart", value, title)) } }
        }
        label { "By " select name="by" { @for (value, title, _) in GROUPINGS { (option("by", value, title)) } } }
        label {
            "Only " input name="only" size="26" list="names" value=(view.address.get("only")) placeholder="file system, server or target";
        }
        datalist #names { @for name in view.site.file_systems().keys() { option value=(name) {} } }
        button.primary { "Show" }
    };
    let content = html! {
        div.card { (ask(&Address::new("/widget").taking(RANGE, view.address), fields)) }
        div.row { (view.range_choice()) }
        (view.widget(&own))
        p.row {
            @if view.role >= Role::Operator {
                a.button href=(Address::new("/dashboard").with("do", "add").with("widget", &own)) {
                    "Add to a dashboard…"
                } " "
            }
            a.button href=(view.address.at("/widget.csv")) { "Export as CSV" } " "
            span.note { "To share it, pass " a href=(view.address) { "this address" } " on." }
        }
    };
    Some(Page::new("Widget", content))
}
