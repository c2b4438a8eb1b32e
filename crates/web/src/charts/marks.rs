//! Marks incidents above a chart that has a time axis.

use coordinatool_base::host_name::is_same_host;
use maud::{Html, html};

use super::percent;
use crate::alerts::{Fault, severity_name};
use crate::events::Subsystem;
use crate::history::Grid;
use crate::incidents::{IncidentRecord, Incidents};
use crate::metrics::ObjectKind;
use crate::site::target::split_name;
use crate::time::format_time;
use crate::widget::{Chart, MetricSet, Widget};

/// Maximum number of incidents that a chart marks. If its time range has more, the newest ones are marked.
const MAX_MARKS: usize = 20;
/// The smallest mark that can be clicked, as a fraction of the chart's width.
const MIN_WIDTH: f32 = 0.02;

/// Renders a bar for the duration of each incident, with a line at its beginning. The marks are hidden from
/// screen readers like the chart itself; the Incidents page has the same links.
pub(crate) fn draw(incidents: &Incidents, widget: &Widget, grid: &Grid) -> Html {
    if !matches!(widget.chart, Chart::Line | Chart::Area | Chart::Heat) {
        return Html::default();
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

/// Returns whether an incident concerns the widget's objects and metric, and overlaps its time range.
fn is_relevant(record: &IncidentRecord, widget: &Widget, grid: &Grid) -> bool {
    record.began <= grid.to()
        && record.ended.is_none_or(|ended| ended >= grid.from)
        && (widget.only.is_empty() || record.involves(&widget.only))
        && can_show_in(record, &widget.metrics)
}

/// Returns whether the incident can explain a change of these metrics.
fn can_show_in(record: &IncidentRecord, metrics: &MetricSet) -> bool {
    let cause = &record.cause;
    match metrics.kind {
        ObjectKind::Hsm => cause.subsystem == Subsystem::Hsm && !cause.fault.is_of_policy_engine(),
        ObjectKind::Server => {
            cause.server.as_ref().is_some_and(|server| is_same_host(server, &cause.subject))
        }
        kind @ (ObjectKind::Mdt | ObjectKind::Ost) => {
            let is_about_space = match cause.fault {
                Fault::TargetFull | Fault::TargetImbalance | Fault::ChangelogBacklog => true,
                // A quota concerns one user, group or project, which the charts of targets do not show.
                Fault::QuotaExceeded => return false,
                _ => false,
            };
            let is_chart_of_space = metrics.members().iter().any(|metric| metric.is_fill_level);
            is_about_space == is_chart_of_space && involves_target_of(kind, record)
        }
    }
}

/// Returns whether an incident involves a target of this `kind`. An incident of a whole file system involves
/// all its targets, although it names none.
fn involves_target_of(kind: ObjectKind, record: &IncidentRecord) -> bool {
    if record.targets.is_empty() {
        return record.cause.subsystem == Subsystem::Lustre
            && record.file_systems.contains(&record.cause.subject);
    }
    record.targets.iter().any(|name| split_name(name).is_some_and(|(of_target, _)| of_target == kind))
}

fn mark(record: &IncidentRecord, grid: &Grid) -> Html {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::Severity;
    use crate::incidents::tests::alert;
    use crate::incidents::{IncidentJournal, group};
    use crate::url::Url;

    #[test]
    fn an_incident_marks_only_the_charts_of_its_subject() {
        let grid = Grid::new(&(100..200), 10, 200);
        for (subject, fault, place, expected) in [
            ("a-OST0000", Fault::TargetStalled, "x/a-OST0000", "bandwidth"),
            ("a-OST0000", Fault::TargetFull, "x/a-OST0000", "space"),
            ("a-OST0000", Fault::TargetImbalance, "x/a-OST0000", "space"),
            ("a", Fault::QuotaExceeded, "x/", ""),
            ("a-MDT0000", Fault::JobStorm, "x/a-MDT0000", "operations"),
            ("x", Fault::ServerDown, "x/a-MDT0000", "operations cpu"),
            ("a", Fault::Evictions, "x/", "bandwidth operations"),
            ("certificate", Fault::Other, "x/", ""),
        ] {
            let alerts = vec![alert(subject, fault, Severity::Warning, place)];
            let incidents = IncidentJournal::default().update(group(alerts), true, 100);

            let mut marked = vec!["bandwidth", "space", "operations", "files", "cpu", "hsm_queue"];
            marked.retain(|figure| {
                let widget = Widget::from_url(&Url::default().with("figure", figure)).unwrap();
                is_relevant(&incidents.records[0], &widget, &grid)
            });
            assert_eq!(marked.join(" "), expected, "{fault:?}");
        }
    }
}
