//! Marks incidents above a chart that has a time axis.

use maud::{Markup, html};

use super::percent;
use crate::alerts::severity_name;
use crate::events::Subsystem;
use crate::history::Grid;
use crate::incidents::{IncidentRecord, Incidents};
use crate::metrics::ObjectKind;
use crate::time::format_time;
use crate::widget::{Chart, Widget};

/// If more incidents fall into a chart's time range, the newest are marked.
const MAX_MARKS: usize = 20;
/// The smallest mark that can be clicked, as a fraction of the chart's width.
const MIN_WIDTH: f32 = 0.02;

/// Renders a bar for the duration of each incident, with a line at its beginning. The marks are hidden from
/// screen readers like the chart itself; the Incidents page has the same links.
pub(crate) fn draw(incidents: &Incidents, widget: &Widget, grid: &Grid) -> Markup {
    if !matches!(widget.chart, Chart::Line | Chart::Area | Chart::Heat) {
        return Markup::default();
    }

    let relevant = incidents.records.iter().rev().filter(|record| is_relevant(record, widget, grid));
    html! {
        div.marks.of-heat[widget.chart == Chart::Heat] {
            svg width="100%" height="6" aria-hidden="true" {
                @for record in relevant.take(MAX_MARKS) { (mark(record, grid)) }
            }
        }
    }
}

/// Returns whether an incident concerns the widget's objects, and overlaps its time range.
fn is_relevant(record: &IncidentRecord, widget: &Widget, grid: &Grid) -> bool {
    (record.cause.subsystem == Subsystem::Hsm) == (widget.metrics.kind == ObjectKind::Hsm)
        && record.cause.subsystem != Subsystem::WebUi
        && (widget.only.is_empty() || record.involves(&widget.only))
        && record.began <= grid.to()
        && record.ended.is_none_or(|ended| ended >= grid.from)
}

fn mark(record: &IncidentRecord, grid: &Grid) -> Markup {
    let left = position(record.began, grid);
    let right = record.ended.map_or(1.0, |ended| position(ended, grid));
    let width = (right - left).max(MIN_WIDTH);
    html! {
        a.(severity_name(record.severity)) href=(record.url()) tabindex="-1" {
            title { (format_time(record.began)) " " (record.cause.subject) ": " (record.cause.text) }
            rect x=(percent(left)) width=(percent(width)) height="6" rx="2" {}
            @if record.began >= grid.from { line x1=(percent(left)) x2=(percent(left)) y2="164" {} }
        }
    }
}

/// Returns the position of a time in the chart, from 0 to 1.
fn position(at: u64, grid: &Grid) -> f32 {
    (at.clamp(grid.from, grid.to()) - grid.from) as f32 / (grid.to() - grid.from) as f32
}
