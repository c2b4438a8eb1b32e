//! Marks incidents above a chart that has a time axis.

use maud::{Markup, html};

use super::percent;
use crate::alerts::severity_name;
use crate::events::Subsystem;
use crate::history::Grid;
use crate::incidents::{Incidents, Record};
use crate::metrics::Kind;
use crate::time::format_time;
use crate::widget::{Chart, Widget};

/// If more incidents fall into a chart's time range, the newest are marked.
const MAX_MARKS: usize = 20;
/// The smallest mark that can be clicked, as a fraction of the chart's width.
const MIN_WIDTH: f32 = 0.02;

/// Renders a bar for the duration of each incident, with a line at its beginning. The marks are hidden from
/// screen readers like the chart itself; the Incidents page has the same links.
pub fn draw(incidents: &Incidents, widget: &Widget, grid: &Grid) -> Markup {
    let is_relevant = |record: &Record| {
        (record.cause.part == Subsystem::Hsm) == (widget.metrics.kind == Kind::Hsm)
            && record.cause.part != Subsystem::Page
            && (widget.only.is_empty() || record.involves(&widget.only))
            && record.began <= grid.to()
            && record.ended.is_none_or(|ended| ended >= grid.from)
    };
    let position =
        |at: u64| (at.clamp(grid.from, grid.to()) - grid.from) as f32 / (grid.to() - grid.from) as f32;
    html! {
        @if matches!(widget.chart, Chart::Line | Chart::Area | Chart::Heat) {
            div.marks.of-heat[widget.chart == Chart::Heat] {
                svg width="100%" height="6" aria-hidden="true" {
                    @for record in incidents.records.iter().rev().filter(|record| is_relevant(record)).take(MAX_MARKS) {
                        @let left = position(record.began);
                        @let width = (record.ended.map_or(1.0, position) - left).max(MIN_WIDTH);
                        a.(severity_name(record.severity)) href=(record.address()) tabindex="-1" {
                            title { (format_time(record.began)) " " (record.cause.subject) ": " (record.cause.text) }
                            rect x=(percent(left)) width=(percent(width)) height="6" rx="2" {}
                            @if record.began >= grid.from { line x1=(percent(left)) x2=(percent(left)) y2="164" {} }
                        }
                    }
                }
            }
        }
    }
}
