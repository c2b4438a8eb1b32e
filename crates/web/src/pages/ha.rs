//! The High availability page, for clusters run by the HA manager and by Pacemaker.

use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::ids::HostId;
use coordinatool_ha_api::status::{GroupStatus, HostState, HostStatus, Phase, ResourceStatus, SeenState};
use coordinatool_observer_api::cluster::{PacemakerHost, PacemakerResource};
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, link, list, message, or_dash, stale_warning};
use super::tone::Tone;
use super::{Page, View, commands, failovers};
use crate::actions::ActionScope;
use crate::events::Subsystem;
use crate::natural_order::NaturalKey;
use crate::time::{format_time, now, seconds};

/// A new command is shown at the top of the page for this long, so that the user sees its result after the
/// redirect.
const RECENT_COMMAND_SECONDS: u64 = 120;

/// The address and status of each manager.
type Clusters<'a> = [(&'a str, &'a DetailedStatus)];

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let clusters: Vec<_> = view.site.clusters().collect();
    let has_pacemaker = !view.site.pacemakers().is_empty();
    let content = html! {
        (view.alerts_about(|alert| alert.subsystem == Subsystem::Ha))
        @for (address, status) in &clusters { (summary(view, address, status)) }
        @if !clusters.is_empty() {
            (groups(view, &clusters))
            (hosts(view, &clusters))
            (failovers::table(view))
            (commands::table(view, view.table("commands", "Commands", &commands::COLUMNS).with_short_pages()))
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

fn maintenance_badge(until: Option<i64>) -> Html {
    html! {
        @if let Some(until) = until {
            (badge(Tone::Warning, format!("maintenance until {}", format_time(seconds(until)))))
        }
    }
}

fn is_away_from_home(group: &GroupStatus) -> bool {
    group.location.as_ref().is_some_and(|host| *host != group.home)
}

/// Renders the card of the cluster whose manager is at `address`: the counts of groups and hosts, the
/// managers' roles, and the latest command if it is recent.
fn summary(view: &View<'_>, address: &str, status: &DetailedStatus) -> Html {
    let running = status.groups.iter().filter(|group| group.phase == Phase::Running).count();
    let away = status.groups.iter().filter(|group| is_away_from_home(group)).count();
    let connected = status.hosts.iter().filter(|host| host.state == HostState::Connected).count();
    // The newest command is the first.
    let recent_command =
        status.commands.first().filter(|command| seconds(command.at) + RECENT_COMMAND_SECONDS > now());
    // The manager is in observe mode, or another manager has taken over.
    let only_monitors = !status.managed || status.superseded;
    let buttons =
        view.action_buttons(address, ActionScope::Cluster, &status.cluster, &["maintenance", "reload"]);

    html! {
        section.card {
            header {
                h2 { (status.cluster) " " small { (address) } }
                div { (buttons) }
            }
            (stale_warning(&view.site.managers[address].connection))
            p {
                @if only_monitors { (badge(Tone::Warning, "monitoring only")) }
                (maintenance_badge(status.maintenance_until))
                (running) " of " (status.groups.len()) " groups are running, "
                (away) " not on their home host. "
                (connected) " of " (status.hosts.len()) " hosts are connected."
                (manager_roles(status))
            }
            p role="status" {
                @if let Some(command) = recent_command {
                    b { (command.what) } " " (commands::progress(&command.progress))
                }
            }
        }
    }
}

fn manager_roles(status: &DetailedStatus) -> Html {
    let alerts: Vec<_> = status.alerts.iter().cloned().map(Into::into).collect();
    html! {
        @for manager in &status.managers {
            " " (manager.host)
            @if manager.leads { " is the leader." }
            @else if manager.is_unready_standby(&alerts) { " is on standby, but not ready to lead." }
            @else { " is on standby." }
        }
    }
}

/// Renders the resource groups. Groups that are not running or not on their home host come first.
fn groups(view: &View<'_>, clusters: &Clusters<'_>) -> Html {
    let mut rows = Vec::new();
    for (address, status) in clusters {
        rows.extend(status.groups.iter().map(|group| (*address, group)));
    }
    rows.sort_by_cached_key(|(_, group)| {
        (group.phase == Phase::Running, !is_away_from_home(group), NaturalKey::of(group.id.as_str()))
    });

    view.table("groups", "Resource groups", &["Group", "State", "Host", "Home host", "Failover hosts", ""])
        .render(
            rows,
            |(_, group)| {
                let host = group.location.as_ref().unwrap_or(&group.home);
                format!("{} {} {} {host}", group.id, state_name(group.phase), group.home)
            },
            |(address, group)| group_cells(view, address, group),
        )
}

/// Returns the cells of one resource group, with the two actions that suit its phase. An unmanaged group
/// offers only `manage`.
fn group_cells(view: &View<'_>, address: &str, group: &GroupStatus) -> Vec<Cell> {
    let (tone, verbs) = match group.phase {
        Phase::Running => (Tone::Ok, ["move", "stop"]),
        Phase::Planned | Phase::Starting | Phase::Stopping | Phase::Partial => {
            (Tone::Warning, ["start", "stop"])
        }
        Phase::Stopped if group.stopped_by_operator => (Tone::Plain, ["start", "move"]),
        // The group is down although it should run. Recorded failures may keep it from starting.
        _ => (view.fault_tone(group.id.as_str()), ["start", "clear"]),
    };
    let verbs: &[&str] = if group.managed { &verbs } else { &["manage"] };

    vec![
        Cell::header(group.id.as_str()),
        Cell::plain(html! {
            (badge(tone, state_name(group.phase))) (maintenance_badge(group.maintenance_until))
            @if !group.managed { (badge(Tone::Warning, "unmanaged")) }
            @for reason in &group.waits_for { div.note { (message(reason)) } }
        }),
        Cell::unbroken(html! {
            (or_dash(group.location.as_ref().map(HostId::as_str)))
            @if is_away_from_home(group) { " " (badge(Tone::Warning, "not on home host")) }
        }),
        Cell::unbroken(group.home.as_str()),
        Cell::plain(list(group.failover.iter().map(HostId::as_str))),
        Cell::actions(view.action_buttons(address, ActionScope::Group, group.id.as_str(), verbs)),
    ]
}

/// Renders the hosts. Those that are not connected come first.
fn hosts(view: &View<'_>, clusters: &Clusters<'_>) -> Html {
    let mut rows = Vec::new();
    for (address, status) in clusters {
        rows.extend(status.hosts.iter().map(|host| (*address, *status, host)));
    }
    rows.sort_by_cached_key(|(_, _, host)| {
        (host.state == HostState::Connected, NaturalKey::of(host.id.as_str()))
    });

    view.table("hosts", "Hosts", &["Host", "State", "Since", "Power", "Fencing", "#Groups", ""]).render(
        rows,
        |(_, _, host)| format!("{} {}", host.id, state_name(host.state)),
        |(address, status, host)| host_cells(view, address, status, host),
    )
}

fn host_cells(view: &View<'_>, address: &str, status: &DetailedStatus, host: &HostStatus) -> Vec<Cell> {
    let has_groups_elsewhere =
        status.groups.iter().any(|group| group.home == host.id && is_away_from_home(group));
    let verbs = match host.state {
        HostState::Connected if !host.active => ["activate", "power"],
        HostState::Connected if has_groups_elsewhere => ["failback", "fence"],
        HostState::Connected => ["deactivate", "fence"],
        HostState::Off => ["maintenance", "power"],
        _ => ["maintenance", "fence"],
    };
    let since = if host.since > 0 { Some(seconds(host.since)) } else { None };

    vec![
        Cell::header(link("/server", host.id.as_str())),
        Cell::plain(host_state(view, host)),
        Cell::time(since),
        Cell::plain(or_dash(host.power.as_ref().map(|power| &power.said))),
        Cell::plain(&host.fencing),
        Cell::count(status.groups.iter().filter(|group| group.location.as_ref() == Some(&host.id)).count()),
        Cell::actions(view.action_buttons(address, ActionScope::Host, host.id.as_str(), &verbs)),
    ]
}

pub(crate) fn host_state(view: &View<'_>, host: &HostStatus) -> Html {
    let tone = match host.state {
        HostState::Connected => Tone::Ok,
        HostState::Suspect | HostState::AgentDown => Tone::Warning,
        _ => view.fault_tone(host.id.as_str()),
    };
    html! {
        (badge(tone, state_name(host.state))) (maintenance_badge(host.maintenance_until))
        @if !host.active { (badge(Tone::Warning, "deactivated")) }
        @if host.fenced { (badge(Tone::Warning, "fenced")) }
        @if host.state != HostState::Connected { div.note { (host.detail) } }
    }
}

/// Renders the resources, those with failures first. Their parameters are omitted because they can contain
/// secrets.
fn resources(view: &View<'_>, clusters: &Clusters<'_>) -> Html {
    let mut rows = Vec::new();
    for (address, status) in clusters {
        for group in &status.groups {
            rows.extend(group.resources.iter().map(|resource| (*address, group.id.as_str(), resource)));
        }
    }
    rows.sort_by_key(|(_, _, resource)| resource.failures.is_empty());

    view.table("resources", "Resources", &["Resource", "Group", "Agent", "State", "Last failure", ""])
        .with_short_pages()
        .render(
            rows,
            |(_, group, resource)| format!("{group} {} {}", resource.id, resource.kind),
            |(address, group, resource)| resource_cells(view, address, group, resource),
        )
}

fn resource_cells(view: &View<'_>, address: &str, group: &str, resource: &ResourceStatus) -> Vec<Cell> {
    let active = resource.on.iter().filter(|(_, seen)| seen.state != SeenState::Stopped);
    let last_failure =
        resource.failures.last().map(|last| format!("{} on {}: {}", last.action, last.host, last.what));
    let verb = if resource.stopped_by_operator { "start" } else { "stop" };
    vec![
        Cell::header(resource.id.as_str()),
        Cell::unbroken(group),
        Cell::plain(resource.kind.to_string()),
        Cell::unbroken(list(active.map(|(host, seen)| format!("{} on {host}", state_name(seen.state))))),
        Cell::plain(or_dash(last_failure)),
        Cell::actions(view.action_buttons(address, ActionScope::Resource, resource.id.as_str(), &[verb])),
    ]
}

/// Renders the nodes and resources of all Pacemaker clusters. Those that need attention come first.
fn pacemaker(view: &View<'_>) -> Html {
    let clusters = view.site.pacemakers();

    let mut nodes: Vec<_> = clusters.iter().flat_map(|cluster| &cluster.hosts).collect();
    nodes.sort_by_cached_key(|node| (node.online, NaturalKey::of(&node.name)));
    let nodes = view.table("nodes", "Pacemaker nodes", &["Node", "State"]).with_short_pages().render(
        nodes,
        |node| node.name.clone(),
        |node| pacemaker_node_cells(view, node),
    );

    let mut resources: Vec<_> = clusters.iter().flat_map(|cluster| &cluster.resources).collect();
    resources.sort_by_key(|resource| !resource.failed && !resource.hosts.is_empty());
    let columns = ["Resource", "Agent", "State", "Node"];
    let resources =
        view.table("pacemaker", "Resources managed by Pacemaker", &columns).with_short_pages().render(
            resources,
            |resource| format!("{} {}", resource.id, resource.hosts.join(" ")),
            |resource| pacemaker_resource_cells(view, resource),
        );

    html! { (nodes) (resources) }
}

fn pacemaker_node_cells(view: &View<'_>, node: &PacemakerHost) -> Vec<Cell> {
    let state = html! {
        @if node.online { (badge(Tone::Ok, "online")) } @else { (badge(view.fault_tone(&node.name), "offline")) }
        @if node.unclean { (badge(Tone::Warning, "unclean")) }
        @if node.standby { (badge(Tone::Warning, "standby")) }
        @if node.maintenance { (badge(Tone::Warning, "maintenance")) }
    };
    vec![Cell::header(&node.name), Cell::text(state)]
}

fn pacemaker_resource_cells(view: &View<'_>, resource: &PacemakerResource) -> Vec<Cell> {
    let state = if resource.failed {
        badge(view.fault_tone(&resource.id), "failed")
    } else {
        badge(if resource.hosts.is_empty() { Tone::Plain } else { Tone::Ok }, resource.role.to_lowercase())
    };
    vec![
        Cell::header(&resource.id),
        Cell::plain(&resource.agent),
        Cell::plain(html! { (state) @if !resource.managed { (badge(Tone::Warning, "unmanaged")) } }),
        Cell::plain(list(&resource.hosts)),
    ]
}
