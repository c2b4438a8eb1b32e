//! The table of failovers, with the duration of each phase from the failure to the end of recovery.

use std::collections::HashMap;

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_api::events::{DetailedEvent, EventKind};
use maud::{Html, html};

use super::View;
use super::cell::Cell;
use crate::charts::percent;
use crate::site::manager::{Failover, Manager, cause_time, mounts};
use crate::site::target::RECOVERED_EVENT;
use crate::time::{nanoseconds, seconds};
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

pub(crate) fn table(view: &View<'_>) -> Html {
    filtered_table(view, |_| true)
}

/// Renders the failovers away from a server, if an HA manager controls it.
pub(crate) fn of_server(view: &View<'_>, server: &str) -> Html {
    html! {
        @if view.site.managed_host(server).is_some() {
            (filtered_table(view, |failover| is_same_host(failover.from.as_str(), server)))
        }
    }
}

fn filtered_table(view: &View<'_>, is_selected: impl Fn(&Failover<'_>) -> bool) -> Html {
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

    view.table("failovers", "Failovers", &["Time", "Group", "From → to", "Cause", "#Duration", "Phases"])
        .with_short_pages()
        .render(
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

    // A recovery belongs to this failover only until the group is started again.
    let next_start = manager.events.iter().find(|event| {
        event.at > running_at && event.kind() == EventKind::Start && event.object == failover.group
    });
    if next_start.is_none() && targets.clone().any(|target| target.recovery().is_some()) {
        return Some(Phase { color: "c5", name: "recovery so far", end: nanoseconds(view.site.recorded) });
    }

    let mounted = seconds(running_at)..next_start.map_or(u64::MAX, |event| seconds(event.at));
    let ends =
        targets.filter_map(|target| recoveries.get(target.name())?.iter().find(|at| mounted.contains(at)));
    Some(Phase { color: "c5", name: "recovery", end: nanoseconds(*ends.max()?) })
}

fn row(failover: &Failover<'_>, recovery: Option<Phase>) -> Option<Vec<Cell>> {
    let cause = failover.steps.first()?;
    let began = cause_time(cause);
    let phases = failover.steps.iter().map(|step| Phase::ended_by(step)).chain(recovery);
    let timeline = Timeline::new(began, phases);

    Some(vec![
        Cell::time(seconds(began)),
        Cell::header(failover.group),
        Cell::unbroken(format!("{} → {}", failover.from, failover.to)),
        Cell::unbroken(describe_cause(failover, cause)),
        Cell::quantity(Unit::Microseconds, timeline.nanoseconds / 1000.0),
        Cell::text(timeline.render()),
    ])
}

fn describe_cause(failover: &Failover<'_>, cause: &DetailedEvent) -> Html {
    html! {
        @match cause.kind() {
            EventKind::Lost => { (failover.from) " stopped responding" },
            EventKind::Failed => { "failure on " (failover.from) },
            _ => (cause.event),
        }
        @if !cause.is_by_manager() { " by " (cause.by) }
    }
}

impl Phase {
    fn ended_by(event: &DetailedEvent) -> Self {
        let (color, name) = match event.kind() {
            EventKind::Lost => ("c9", "detection"),
            EventKind::Fence => ("c3", "fencing"),
            EventKind::Running => ("c4", "starting dependent resources"),
            EventKind::Stop => ("c1", "stopping"),
            EventKind::Start => ("c2", "starting"),
            _ => ("c0", "deciding"),
        };
        Self { color, name, end: event.at }
    }
}

/// The phases of a failover. Phases that took no time are left out.
struct Timeline {
    bars: Vec<Bar>,
    /// The total duration, which is never 0.
    nanoseconds: f32,
}

/// A phase with its position in a [`Timeline`], in nanoseconds.
struct Bar {
    phase: Phase,
    offset: f32,
    length: f32,
}

impl Timeline {
    fn new(began: i64, phases: impl Iterator<Item = Phase>) -> Self {
        let mut bars = Vec::new();
        let mut end = began;
        for phase in phases {
            if phase.end > end {
                let offset = end.abs_diff(began) as f32;
                let length = phase.end.abs_diff(end) as f32;
                end = phase.end;
                bars.push(Bar { phase, offset, length });
            }
        }
        Self { bars, nanoseconds: end.abs_diff(began).max(1) as f32 }
    }

    fn render(&self) -> Html {
        let total = self.nanoseconds;
        html! {
            svg.phases width="100%" height="8" aria-hidden="true" {
                @for Bar { phase, offset, length } in &self.bars {
                    rect.(phase.color) x=(percent(offset / total)) width=(percent(length / total))
                        height="8" {}
                }
            }
            ul.legend {
                @for Bar { phase, length, .. } in &self.bars {
                    li.(phase.color) { (phase.name) " " b { (Unit::Microseconds.show(length / 1000.0)) } }
                }
            }
        }
    }
}
