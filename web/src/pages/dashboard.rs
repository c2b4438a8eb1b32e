//! One line for each file system: is it well, and what to do if not. Then what they do.

use maud::{Markup, html};

use super::{View, bar, problem_list, spans};
use crate::charts::Span;
use crate::charts::line::{Line, chart};
use crate::figures::Component;
use crate::problems::{Severity, problems};
use crate::site::Target;
use crate::units::{Unit, bytes};

/// Moments of a chart.
const POINTS: usize = 120;

/// The first page.
pub fn page(view: &View<'_>, span: Span) -> Markup {
    let found = problems(view.site, view.now);
    let systems = view.site.file_systems();
    let of = |name: &str| {
        let own = format!("{name}-");
        found.iter().filter(move |problem| problem.subject.starts_with(&own)).min()
    };
    view.page(
        "Dashboard",
        html! {
            table.systems {
                tr { th { "File system" } th { "State" } th { "Space" } th { "Read" } th { "Written" } th { "Metadata" } }
                @for (name, targets) in &systems {
                    tr {
                        th { a href={ "/fs/" (name) } { (name) } }
                        td {
                            @match of(name) {
                                None => span.well { "well" },
                                Some(problem) => {
                                    span.error[problem.severity == Severity::Error].warning[problem.severity == Severity::Warning] {
                                        (problem.subject) " " (problem.text)
                                    }
                                }
                            }
                        }
                        td { (space(targets)) }
                        td { (total(view, targets, "read", Unit::BytesPerSecond)) }
                        td { (total(view, targets, "write", Unit::BytesPerSecond)) }
                        td { (total(view, targets, "operations", Unit::PerSecond)) }
                    }
                }
            }
            @if systems.is_empty() {
                p { "No target is known yet. Observers are asked every ten seconds; " a href="/servers" { "Servers" } " tells how they answer." }
            }
            h2 #problems { @if found.is_empty() { "Nothing needs attention" } @else { "Needs attention" } }
            (problem_list(&found))
            (spans(span, |name| format!("/?span={name}")))
            div.charts {
                @for (name, targets) in &systems {
                    (charts(view, name, targets, span))
                }
            }
        },
    )
}

/// What a file system does.
pub fn charts(view: &View<'_>, name: &str, targets: &[(&str, &Target)], span: Span) -> Markup {
    let (from, to) = (view.now.saturating_sub(span.2), view.now);
    let sum = |figure| view.sum(targets.iter().map(|(name, _)| *name), figure, span, POINTS);
    let bandwidth =
        [Line { name: "read", values: sum("read") }, Line { name: "written", values: sum("write") }];
    let operations = [Line { name: "operations", values: sum("operations") }];
    html! {
        (chart(&format!("{name}: bandwidth"), Unit::BytesPerSecond, from, to, &bandwidth))
        (chart(&format!("{name}: metadata operations"), Unit::PerSecond, from, to, &operations))
    }
}

fn total(view: &View<'_>, targets: &[(&str, &Target)], figure: &str, unit: Unit) -> String {
    let known: Vec<f32> = targets
        .iter()
        .map(|(_, target)| target.figure(figure, view.now))
        .filter(|value| value.is_finite())
        .collect();
    unit.show(if known.is_empty() { f32::NAN } else { known.iter().sum() })
}

/// How full the OSTs are together.
pub fn space(targets: &[(&str, &Target)]) -> Markup {
    let osts = targets
        .iter()
        .filter(|(_, target)| target.component == Component::Ost)
        .map(|(_, target)| &target.facts);
    let sum = |of: fn(&crate::site::Facts) -> Option<u64>| osts.clone().filter_map(of).sum::<u64>() as f64;
    let (size, free) = (sum(|facts| facts.size_kilobytes), sum(|facts| facts.available_kilobytes));
    html! {
        (bar(if size > 0.0 { (1.0 - free / size) as f32 } else { f32::NAN }))
        " of " (bytes(size * 1024.0))
    }
}
