//! The High availability page, for clusters run by the HA manager and by Pacemaker.

use coordinatool_ha_model::ids::HostId;
use coordinatool_ha_model::status::{GroupStatus, HostState, HostStatus, Phase, SeenState, Status};
use maud::{Markup, html};

use super::parts::{badge, link, list, or_dash, stale_warning};
use super::{Page, View, commands, failovers};
use crate::actions::Scope;
use crate::events::Subsystem;
use crate::natural_order::NaturalKey;
use crate::time::{format_time, now, seconds};

/// A new command is shown at the top of the page for this long, so that the user sees its result after the
/// redirect.
const RECENT_COMMAND_SECONDS: u64 = 120;

/// The address and status of each manager.
type Clusters<'a> = [(&'a str, &'a Status)];

pub fn page(view: &View<'_>) -> Option<Page> {
    let clusters: Vec<_> = view.site.clusters().collect();
    let has_pacemaker = !view.site.pacemakers().is_empty();
    let content = html! {
        (view.alerts_about(|alert| alert.part == Subsystem::Ha))
        @for (at, status) in &clusters { (summary(view, at, status)) }
        @if !clusters.is_empty() {
            (groups(view, &clusters))
            (hosts(view, &clusters))
            (failovers::table(view))
            (commands::table(view, view.table("Commands", &commands::COLUMNS).short()))
            (resources(view, &clusters))
        }
        @if has_pacemaker { (pacemaker(view)) } @else if view.site.managers.is_empty() {
            p.card { "No server reports a Pacemaker cluster, and no HA manager is configured. To add a \
                 manager, put this line in web.conf: " code { "ha: HOST" } }
        }
    };
    Some(Page::new("High availability", content))
}

/// Returns the API's name for a state, with spaces instead of underscores.
fn state_name(state: impl serde::Serialize) -> String {
    serde_json::json!(state).as_str().unwrap_or("").replace('_', " ")
}

fn maintenance(until: Option<i64>) -> Markup {
    html! {
        @if let Some(until) = until { (badge("warning", format!("maintenance until {}", format_time(seconds(until))))) }
    }
}

fn is_away_from_home(group: &GroupStatus) -> bool {
    group.location.as_ref().is_some_and(|host| *host != group.home)
}

fn summary(view: &View<'_>, at: &str, status: &Status) -> Markup {
    let running = status.groups.iter().filter(|group| group.phase == Phase::Running).count();
    let connected = status.hosts.iter().filter(|host| host.state == HostState::Connected).count();
    html! {
        section.card {
            header {
                h2 { (status.cluster) " " small { (at) } }
                div { (view.action_buttons(at, Scope::Cluster, &status.cluster, &["maintenance", "reload"])) }
            }
            (stale_warning(&view.site.managers[at].contact))
            p {
                @if !status.managed || status.superseded { (badge("warning", "monitoring only")) }
                (maintenance(status.maintenance_until))
                (running) " of " (status.groups.len()) " groups are running, "
                (status.groups.iter().filter(|group| is_away_from_home(group)).count()) " not on their home host. "
                (connected) " of " (status.hosts.len()) " hosts are connected."
                @for manager in &status.managers {
                    " " (manager.host) @if manager.leads { " is the leader." }
                    @else if manager.is_unready_standby(&status.alerts) { " is on standby, but not ready to lead." }
                    @else { " is on standby." }
                }
            }
            p role="status" {
                @if let Some(last) = status.commands.first().filter(|last| seconds(last.at) + RECENT_COMMAND_SECONDS > now()) {
                    b { (last.what) } " " (commands::progress(&last.progress))
                }
            }
        }
    }
}

/// Renders the resource groups. Groups that are not running or not on their home host come first.
fn groups(view: &View<'_>, clusters: &Clusters<'_>) -> Markup {
    let mut rows: Vec<_> = clusters
        .iter()
        .flat_map(|(at, status)| status.groups.iter().map(move |group| (*at, group)))
        .collect();
    rows.sort_by_cached_key(|(_, group)| {
        (group.phase == Phase::Running, !is_away_from_home(group), NaturalKey::of(group.id.as_str()))
    });
    let text = |(_, group): &(_, &GroupStatus)| {
        format!(
            "{} {} {} {}",
            group.id,
            state_name(group.phase),
            group.home,
            group.location.as_ref().unwrap_or(&group.home)
        )
    };
    view.table("Resource groups", &["Group", "State", "Host", "Home host", "Failover hosts", ""]).of(rows, text, |(at, group)| {
        let (tone, actions) = match group.phase {
            Phase::Running => ("ok", ["move", "stop"]),
            Phase::Planned | Phase::Starting | Phase::Stopping | Phase::Partial => ("warning", ["start", "stop"]),
            Phase::Stopped if group.stopped_by_operator => ("plain", ["start", "move"]),
            _ => ("critical", ["start", "clear"]),
        };
        html! {
            th { (group.id) }
            td {
                (badge(tone, state_name(group.phase))) (maintenance(group.maintenance_until))
                @if !group.managed { (badge("warning", "unmanaged")) }
                @for reason in &group.waits_for { div.note { (reason) } }
            }
            td.name {
                (or_dash(group.location.as_ref().map(HostId::as_str))) @if is_away_from_home(group) {
                    " " (badge("warning", "not on home host"))
                }
            }
            td.name { (group.home) }
            td { (list(group.failover.iter().map(HostId::as_str))) }
            td.actions {
                (view.action_buttons(at, Scope::Group, group.id.as_str(), if group.managed { &actions } else { &["manage"] }))
            }
        }
    })
}

fn hosts(view: &View<'_>, clusters: &Clusters<'_>) -> Markup {
    let mut rows: Vec<_> =
        clusters.iter().flat_map(|cluster| cluster.1.hosts.iter().map(move |host| (cluster, host))).collect();
    rows.sort_by_cached_key(|(_, host)| {
        (host.state == HostState::Connected, NaturalKey::of(host.id.as_str()))
    });
    let text = |(_, host): &(_, &HostStatus)| format!("{} {}", host.id, state_name(host.state));
    view.table("Hosts", &["Host", "State", "Since", "Power", "Fencing", "#Groups", ""]).of(rows, text, |((at, status), host)| {
        let has_displaced_groups = status.groups.iter().any(|group| group.home == host.id && is_away_from_home(group));
        let actions = match host.state {
            HostState::Connected if !host.active => ["activate", "power"],
            HostState::Connected => [if has_displaced_groups { "failback" } else { "deactivate" }, "fence"],
            HostState::Off => ["maintenance", "power"],
            _ => ["maintenance", "fence"],
        };
        html! {
            th { (link("/server", host.id.as_str())) }
            td { (host_state(host)) }
            td.name { (or_dash((host.since > 0).then(|| format_time(seconds(host.since))))) }
            td { (or_dash(host.power.as_ref().map(|power| &power.said))) }
            td { (host.fencing) }
            td.number { (status.groups.iter().filter(|group| group.location.as_ref() == Some(&host.id)).count()) }
            td.actions { (view.action_buttons(at, Scope::Host, host.id.as_str(), &actions)) }
        }
    })
}

pub fn host_state(host: &HostStatus) -> Markup {
    let tone = match host.state {
        HostState::Connected => "ok",
        HostState::Suspect | HostState::AgentDown => "warning",
        _ => "critical",
    };
    html! {
        (badge(tone, state_name(host.state))) (maintenance(host.maintenance_until))
        @if !host.active { (badge("warning", "deactivated")) }
        @if host.fenced { (badge("warning", "fenced")) }
        @if host.state != HostState::Connected { div.note { (host.detail) } }
    }
}

/// Renders the resources. Their parameters are omitted because they can contain secrets.
fn resources(view: &View<'_>, clusters: &Clusters<'_>) -> Markup {
    let groups = clusters.iter().flat_map(|(at, status)| status.groups.iter().map(move |group| (*at, group)));
    let mut rows: Vec<_> = groups
        .flat_map(|(at, group)| group.resources.iter().map(move |resource| (at, &group.id, resource)))
        .collect();
    rows.sort_by_key(|(.., resource)| resource.failures.is_empty());
    let table = view.table("Resources", &["Resource", "Group", "Agent", "State", "Last failure", ""]).short();
    table.of(rows, |(_, group, resource)| format!("{group} {} {}", resource.id, resource.kind), |(at, group, resource)| {
        let active = resource.on.iter().filter(|(_, seen)| seen.state != SeenState::Stopped);
        html! {
            th { (resource.id) }
            td.name { (group) }
            td { (resource.kind) }
            td.name { (list(active.map(|(host, seen)| format!("{} on {host}", state_name(seen.state))))) }
            td {
                (or_dash(resource.failures.last().map(|last| format!("{} on {}: {}", last.action, last.host, last.what))))
            }
            td.actions {
                (view.action_buttons(at, Scope::Resource, resource.id.as_str(), &[if resource.stopped_by_operator {
                    "start"
                } else {
                    "stop"
                }]))
            }
        }
    })
}

fn pacemaker(view: &View<'_>) -> Markup {
    let clusters = view.site.pacemakers();
    let mut nodes: Vec<_> = clusters.iter().flat_map(|cluster| &cluster.hosts).collect();
    nodes.sort_by_cached_key(|node| (node.online, NaturalKey::of(&node.name)));
    let mut resources: Vec<_> = clusters.iter().flat_map(|cluster| &cluster.resources).collect();
    resources.sort_by_key(|resource| !resource.failed && !resource.hosts.is_empty());
    let kept = view.table("Resources managed by Pacemaker", &["Resource", "Agent", "State", "Node"]).short();
    html! {
        (view.table("Pacemaker nodes", &["Node", "State"]).short().of(nodes, |node| node.name.clone(), |node| html! {
            th { (node.name) }
            td.text {
                (if node.online { badge("ok", "online") } else { badge("critical", "offline") })
                @for (is, what) in [(node.unclean, "unclean"), (node.standby, "standby"), (node.maintenance, "maintenance")] {
                    @if is { (badge("warning", what)) }
                }
            }
        }))
        (kept.of(resources, |one| format!("{} {}", one.id, one.hosts.join(" ")), |resource| html! {
            th { (resource.id) }
            td { (resource.agent) }
            td {
                @if resource.failed {
                    (badge("critical", "failed"))
                } @else {
                    (badge(if resource.hosts.is_empty() { "plain" } else { "ok" }, resource.role.to_lowercase()))
                }
                @if !resource.managed { (badge("warning", "unmanaged")) }
            }
            td { (list(&resource.hosts)) }
        }))
    }
}
