//! The table of failovers, with the duration of each phase.

use maud::{Markup, html};

use super::View;
use crate::charts::percent;
use crate::site::manager::Failover;
use crate::time::{format_time, seconds};
use crate::units::Unit;

const MAX_FAILOVERS_PER_MANAGER: usize = 200;

pub fn table(view: &View<'_>) -> Markup {
    let mut rows: Vec<_> = view
        .site
        .managers
        .values()
        .flat_map(|manager| manager.failovers().take(MAX_FAILOVERS_PER_MANAGER))
        .collect();
    rows.sort_by_key(|failover| std::cmp::Reverse(failover.steps.first().map(|step| step.at)));
    let text = |failover: &Failover<'_>| format!("{} {} {}", failover.group, failover.from, failover.to);
    view.table("Failovers", &["Time", "Group", "From → to", "Cause", "#Duration", "Phases"]).short().of(
        rows,
        text,
        |failover| row(failover).unwrap_or_default(),
    )
}

fn row(failover: &Failover<'_>) -> Option<Markup> {
    let first = failover.steps.first()?;
    let last = failover.steps.last()?;
    let whole = last.at.abs_diff(first.at).max(1) as f32;
    let took = |nanoseconds: f32| Unit::Microseconds.show(nanoseconds / 1000.0);
    let phases = failover.steps.windows(2).map(|steps| {
        let (color, name) = match steps[1].event.as_str() {
            "fence" => ("c3", "fencing"),
            "running" => ("c4", "starting dependent resources"),
            "stop" => ("c1", "stopping"),
            "start" => ("c2", "starting"),
            _ => ("c0", "deciding"),
        };
        (color, name, steps[0].at.abs_diff(first.at) as f32, steps[1].at.abs_diff(steps[0].at) as f32)
    });
    let phases: Vec<_> = phases.filter(|(.., length)| *length > 0.0).collect();
    Some(html! {
        td.name { (format_time(seconds(first.at))) }
        th { (failover.group) }
        td.name { (failover.from) " → " (failover.to) }
        td.name { (first.event) @if first.by != "manager" { " by " (first.by) } }
        td.number { (took(whole)) }
        td.text {
            svg.phases width="100%" height="8" aria-hidden="true" {
                @for (color, _, begin, length) in &phases {
                    rect.(color) x=(percent(begin / whole)) width=(percent(length / whole)) height="8" {}
                }
            }
            ul.legend {
                @for (color, name, _, length) in &phases { li.(color) { (name) " " b { (took(*length)) } } }
            }
        }
    })
}
