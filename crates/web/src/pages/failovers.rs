//! The table of failovers, with the duration of each phase from the failure to the end of recovery.

use std::collections::HashMap;

use coordinatool_base::host_name::is_same_host;
use maud::{Markup, html};

use super::View;
use crate::charts::percent;
use crate::site::manager::{Failover, Manager, cause_time, mounts};
use crate::site::target::RECOVERED_EVENT;
use crate::time::{format_time, nanoseconds, seconds};
use crate::units::Unit;

const MAX_FAILOVERS_PER_MANAGER: usize = 200;

/// For each target, the times at which it completed a recovery, oldest first.
type Recoveries<'a> = HashMap<&'a str, Vec<u64>>;

/// A phase of a failover. It begins when the previous one ends.
struct Phase {
    color: &'static str,
    name: &'static str,
    /// Nanoseconds since the Unix epoch.
    end: i64,
}

pub fn table(view: &View<'_>) -> Markup {
    filtered_table(view, |_| true)
}

/// Renders the failovers away from a server, if an HA manager controls it.
pub fn of_server(view: &View<'_>, server: &str) -> Markup {
    html! {
        @if view.site.managed_host(server).is_some() {
            (filtered_table(view, |failover| is_same_host(failover.from.as_str(), server)))
        }
    }
}

fn filtered_table(view: &View<'_>, is_selected: impl Fn(&Failover<'_>) -> bool) -> Markup {
    let mut rows = Vec::new();
    for manager in view.site.managers.values() {
        let failovers = manager.failovers().take(MAX_FAILOVERS_PER_MANAGER).filter(&is_selected);
        rows.extend(failovers.map(|failover| (manager, failover)));
    }
    rows.sort_by_key(|(_, failover)| std::cmp::Reverse(failover.steps.first().map(|step| step.at)));
    let mut recoveries = Recoveries::new();
    for event in view.events.iter().filter(|event| event.what == RECOVERED_EVENT) {
        recoveries.entry(&event.subject).or_default().push(event.at);
    }
    view.table("Failovers", &["Time", "Group", "From → to", "Cause", "#Duration", "Phases"]).short().of(
        rows,
        |(_, failover)| format!("{} {} {}", failover.group, failover.from, failover.to),
        |(manager, failover)| {
            row(failover, recovery(view, manager, failover, &recoveries)).unwrap_or_default()
        },
    )
}

/// Returns the phase in which clients reconnected to the group's targets, if an observer has reported it.
fn recovery(
    view: &View<'_>,
    manager: &Manager,
    failover: &Failover<'_>,
    recoveries: &Recoveries<'_>,
) -> Option<Phase> {
    let group = manager.status.as_ref()?.groups.iter().find(|group| group.id.as_str() == failover.group)?;
    let targets = view.site.targets.values().filter(|target| mounts(group, target));
    let running_at = failover.steps.last()?.at;
    let next_start = manager
        .events
        .iter()
        .find(|event| event.at > running_at && event.event == "start" && event.object == failover.group);
    if next_start.is_none() && targets.clone().any(|target| target.recovery().is_some()) {
        return Some(Phase { color: "c5", name: "recovery so far", end: nanoseconds(view.site.recorded) });
    }
    let mounted = seconds(running_at)..next_start.map_or(u64::MAX, |event| seconds(event.at));
    let ends =
        targets.filter_map(|target| recoveries.get(target.name())?.iter().find(|at| mounted.contains(at)));
    Some(Phase { color: "c5", name: "recovery", end: nanoseconds(*ends.max()?) })
}

fn row(failover: &Failover<'_>, recovery: Option<Phase>) -> Option<Markup> {
    let first = failover.steps.first()?;
    let steps = failover.steps.iter().map(|step| {
        let (color, name) = match step.event.as_str() {
            "lost" => ("c9", "detection"),
            "fence" => ("c3", "fencing"),
            "running" => ("c4", "starting dependent resources"),
            "stop" => ("c1", "stopping"),
            "start" => ("c2", "starting"),
            _ => ("c0", "deciding"),
        };
        Phase { color, name, end: step.at }
    });
    let began = cause_time(first);
    let mut end = began;
    let mut bars = Vec::new();
    for phase in steps.chain(recovery) {
        if phase.end > end {
            bars.push((phase.color, phase.name, end.abs_diff(began) as f32, phase.end.abs_diff(end) as f32));
            end = phase.end;
        }
    }
    let whole = end.abs_diff(began).max(1) as f32;
    let took = |nanoseconds: f32| Unit::Microseconds.show(nanoseconds / 1000.0);
    Some(html! {
        td.name { (format_time(seconds(began))) }
        th { (failover.group) }
        td.name { (failover.from) " → " (failover.to) }
        td.name {
            @match first.event.as_str() {
                "lost" => { (failover.from) " stopped responding" },
                "failed" => { "failure on " (failover.from) },
                other => (other),
            }
            @if first.by != "manager" { " by " (first.by) }
        }
        td.number { (took(whole)) }
        td.text {
            svg.phases width="100%" height="8" aria-hidden="true" {
                @for (color, _, begin, length) in &bars {
                    rect.(color) x=(percent(begin / whole)) width=(percent(length / whole)) height="8" {}
                }
            }
            ul.legend {
                @for (color, name, _, length) in &bars { li.(color) { (name) " " b { (took(*length)) } } }
            }
        }
    })
}
