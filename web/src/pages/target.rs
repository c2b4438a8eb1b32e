//! A file system with its targets, and one target with its history.

use maud::{Markup, html};

use super::dashboard::{charts, space};
use super::{View, bar, problem_list, spans};
use crate::charts::Span;
use crate::charts::line::{Line, chart};
use crate::problems::problems;
use crate::site::Target;
use crate::units::{Unit, bytes, span as duration};

/// Moments of a chart.
const POINTS: usize = 240;

/// A file system; `None` if there is none of that name.
pub fn file_system(view: &View<'_>, name: &str, span: Span) -> Option<Markup> {
    let mut systems = view.site.file_systems();
    let targets = systems.remove(name)?;
    let own = format!("{name}-");
    let found: Vec<_> =
        problems(view.site, view.now).into_iter().filter(|one| one.subject.starts_with(&own)).collect();
    Some(view.page(
        name,
        html! {
            p { "Space: " (space(&targets)) }
            (problem_list(&found))
            (spans(span, |span| format!("/fs/{name}?span={span}")))
            div.charts { (charts(view, name, &targets, span)) }
            p {
                "Heat-maps: "
                a href={ "/heat/read?fs=" (name) } { "read" } " "
                a href={ "/heat/write?fs=" (name) } { "written" } " "
                a href={ "/heat/operations?fs=" (name) } { "metadata" }
            }
            table {
                tr { th { "Target" } th { "Server" } th { "Device" } th { "Space" } th { "Inodes" } th { "Now" } th { "Recovery" } }
                @for (name, target) in &targets { (row(view, name, target)) }
            }
        },
    ))
}

fn row(view: &View<'_>, name: &str, target: &Target) -> Markup {
    let now = |figure| target.figure(figure, view.now);
    html! {
        tr {
            th { a href={ "/target/" (name) } { (name) } }
            td { @if target.is_fresh(view.now) { (target.server) } @else { span.error { "none; was on " (target.server) } } }
            td { (target.facts.device.as_deref().unwrap_or("–")) }
            td { (bar(now("space"))) }
            td { (bar(now("inodes"))) }
            td {
                @if now("operations").is_finite() { (Unit::PerSecond.show(now("operations"))) }
                @else { (Unit::BytesPerSecond.show(now("read"))) " read, " (Unit::BytesPerSecond.show(now("write"))) " written" }
            }
            td { (recovery(target)) }
        }
    }
}

fn recovery(target: &Target) -> Markup {
    let Some(recovery) = &target.facts.recovery else { return html! { "–" } };
    let there = recovery.completed_clients.or(recovery.connected_clients);
    html! {
        @if recovery.is_going_on() {
            @if let (Some(there), Some(all)) = (there, recovery.total_clients) {
                progress value=(there) max=(all) {} " " (there) " of " (all) " clients"
            } @else { (recovery.status.to_lowercase().replace('_', " ")) }
            @if let Some(left) = recovery.time_remaining { ", up to " (duration(left)) }
        } @else { "done" }
    }
}

/// A target; `None` if there is none of that name.
pub fn target(view: &View<'_>, name: &str, span: Span) -> Option<Markup> {
    let target = view.site.targets.get(name)?;
    let (from, to) = (view.now.saturating_sub(span.2), view.now);
    let found: Vec<_> = problems(view.site, view.now).into_iter().filter(|one| one.subject == name).collect();
    Some(view.page(
        name,
        html! {
            (problem_list(&found))
            dl {
                dt { "Server" } dd { (target.server) }
                dt { "Device" } dd { (target.facts.device.as_deref().unwrap_or("–")) " " (target.facts.backend.as_deref().unwrap_or("")) }
                dt { "Mounted on" } dd { (target.facts.mounted_on.as_deref().unwrap_or("–")) }
                dt { "Size" } dd { (bytes(target.facts.size_kilobytes.unwrap_or(0) as f64 * 1024.0)) }
                dt { "Recovery" } dd { (recovery(target)) }
            }
            (spans(span, |span| format!("/target/{name}?span={span}")))
            div.charts {
                @for figure in target.component.figures() {
                    @let line = Line { name: figure.title, values: view.values(name, figure.name, span, POINTS) };
                    (chart(figure.title, figure.unit, from, to, &[line]))
                }
            }
        },
    ))
}
