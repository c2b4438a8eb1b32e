//! The list of a manager's file systems, the page with the targets of one file system, and the list of MGTs.

use std::collections::BTreeMap;

use coordinatool_ha_model::file_system::status::{FileSystemStatus, Listing, TargetState, TargetStatus};
use coordinatool_ha_model::file_system::{Role, migration};
use coordinatool_ha_model::ids::HostId;
use maud::{Markup, html};

use super::{Cluster, draft, incomplete_data_warnings, new_file_system, tabbed};
use crate::actions::Scope;
use crate::address::Address;
use crate::collect::Query;
use crate::pages::parts::{badge, link, list, or_dash};
use crate::pages::{Page, View};

pub fn queries(_: &Address) -> Vec<Query> {
    vec![Query::FileSystems]
}

pub fn all(view: &View<'_>) -> Option<Page> {
    tabbed(view, "Configure", |cluster| {
        let Listing { file_systems: systems, warnings } = view.parsed_reply(&Query::FileSystems)?;
        let columns = ["File system", "State", "Client mount source", "MGS", "#MDTs", "#OSTs", ""];
        let table = view.table("File systems", &columns).of(
            &systems,
            |system| system.name.clone(),
            |system| {
                let count = |role| system.targets.iter().filter(|target| target.role == role).count();
                html! {
                    th { (link_to(cluster, &system.name)) }
                    td { (state(system)) }
                    td.name { (source(system)) }
                    td.name { (or_dash(system.mgs.as_ref())) }
                    td.number { (count(Role::Mdt)) }
                    td.number { (count(Role::Ost)) }
                    td.actions { (file_system_actions(view, cluster, system, &[])) }
                }
            },
        );
        Ok(html! {
            (incomplete_data_warnings(&warnings))
            (table)
            p { (new_file_system::button(view, cluster)) }
        })
    })
}

pub fn one(view: &View<'_>) -> Option<Page> {
    let name = view.address.get("name");
    tabbed(view, &format!("Configure {name}"), |cluster| {
        let listing: Listing = view.parsed_reply(&Query::FileSystems)?;
        let system =
            listing.find(name).map_err(|why| [vec![why], listing.warnings.clone()].concat().join("; "))?;
        let mut targets: Vec<_> = system.targets.iter().collect();
        targets.sort_by_key(|target| target.state == TargetState::Running);
        let columns = ["Target", "State", "Server", "Failover partners", "Device", "Serial", ""];
        Ok(html! {
            (incomplete_data_warnings(&listing.warnings))
            section.card #system {
                header {
                    dl {
                        div { dt { "State" } dd { (state(system)) } }
                        div { dt { "Client mount source" } dd { (source(system)) } }
                        div { dt { "MGS" } dd { (or_dash(system.mgs.as_ref())) } }
                        @if view.site.file_systems().contains_key(name) {
                            div { dt { "Usage and performance" } dd { (link("/fs", name)) } }
                        }
                    }
                    div {
                        @if system.configured && !is_draft(system) {
                            a.button href=(cluster.page("/configure/parameters").with("name", name)) { "Parameters" } " "
                        }
                        (file_system_actions(view, cluster, system, &["nids"]))
                    }
                }
            }
            @for target in &system.targets { (retirement(view, cluster, target)) }
            (view.table("Targets", &columns).of(targets, |target| text(target), |target| row(view, cluster, system, target)))
        })
    })
}

/// Renders the remaining steps for removing a retired OST. They run on a Lustre client, because only a client
/// can verify that no files remain on the OST.
fn retirement(view: &View<'_>, cluster: &Cluster<'_>, target: &TargetStatus) -> Markup {
    let name = &target.name;
    html! {
        @if target.state == TargetState::Retiring {
            section.card.steps {
                h2 { (name) " receives no new objects. To remove it:" }
                ol {
                    li {
                        "Migrate its files. On a client that has the file system mounted at MOUNT, \
                             run: "
                        @let (line, old) = migration(name);
                        code { (line) }
                        div.note { "For Lustre versions before 2.17, end that command with " code { (old) } "." }
                    }
                    li {
                        "Then remove the OST. This command fails if any file remains on it: "
                        code { "ctool fs retire-ost " (name) " --remove --mount MOUNT" }
                        div.note { "If that client is not the manager's host, add " code { "--server " (cluster.at) " --certificate FILE" } "." }
                    }
                }
            }
        } @else if target.state == TargetState::Retired {
            p.card {
                (name) " is retired. Remove it from the file system's file in ha.d, then reload the \
                     configuration. "
                (view.action_buttons(cluster.at, Scope::Cluster, &cluster.status.cluster, &["reload"]))
            }
        }
    }
}

/// Renders each target that hosts an MGS once, with the file systems that it serves.
pub fn mgts(view: &View<'_>) -> Option<Page> {
    tabbed(view, "Configure", |cluster| {
        let Listing { file_systems: systems, warnings } = view.parsed_reply(&Query::FileSystems)?;
        let mut served: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for system in &systems {
            served.entry(system.mgs.as_ref()).or_default().push(&system.name);
        }
        let targets =
            systems.iter().flat_map(|system| system.targets.iter().map(move |target| (system, target)));
        let rows = targets
            .filter_map(|(system, target)| Some((system, target, served.remove(&Some(&target.name))?)));
        let columns =
            ["Target", "State", "Server", "Failover partners", "Device", "Serial", "File systems", ""];
        let table = view.table("MGTs", &columns).of(
            rows,
            |(_, target, _)| text(target),
            |(system, target, served)| {
                html! {
                    (facts(view, target))
                    td { (list(served.iter().map(|name| link_to(cluster, name)))) }
                    (target_actions(view, cluster, system, target))
                }
            },
        );
        Ok(html! { (incomplete_data_warnings(&warnings)) (table) })
    })
}

/// Renders a link to the Configure page of a file system.
pub(super) fn link_to(cluster: &Cluster<'_>, name: &str) -> Markup {
    html! { a.name href=(cluster.page("/configure/fs").with("name", name)) { (name) } }
}

fn source(system: &FileSystemStatus) -> Markup {
    or_dash(system.source.as_ref().map(|source| html! { code { (source) } }))
}

fn count(system: &FileSystemStatus, states: &[TargetState]) -> usize {
    system.targets.iter().filter(|target| states.contains(&target.state)).count()
}

/// Returns whether no target except possibly the MGT is in service yet. The manager accepts only `create` for
/// such a file system.
fn is_draft(system: &FileSystemStatus) -> bool {
    system.targets.iter().all(|target| target.state == TargetState::New || target.role == Role::Mgt)
}

fn state(system: &FileSystemStatus) -> Markup {
    use TargetState::{New, Retiring, Running, Stopped, Unknown};
    let [new, running, stopped, unknown] =
        [&[New][..], &[Running, Retiring], &[Stopped], &[Unknown]].map(|states| count(system, states));
    html! {
        @if system.found { (badge("warning", "not imported")) }
        @else if is_draft(system) { (badge("plain", "draft")) }
        @else if !system.configured { (badge("warning", "configuration not loaded")) }
        @else {
            @match (running, stopped + unknown) {
                (_, 0) => (badge("ok", "running")),
                (0, _) if unknown == 0 => (badge("plain", "stopped")),
                (_, others) => (badge("warning", format!("{running} of {} targets running", running + others))),
            }
            @if new > 0 { (badge("plain", format!("{new} new"))) }
        }
    }
}

/// Renders the actions that apply to a file system in its current state. The verbs in `more` are added if it
/// is in service.
fn file_system_actions(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    system: &FileSystemStatus,
    more: &[&str],
) -> Markup {
    use TargetState::{New, Retiring, Running, Stopped, Unknown};
    if system.found {
        let import = cluster.page("/configure/draft").with("name", &system.name).with("from", "mounted");
        return html! {
            @if view.role >= draft::REQUIRED_ROLE { a.button href=(import) aria-label={ "Import " (system.name) } { "Import…" } }
        };
    }
    if is_draft(system) {
        return view.action_buttons(cluster.at, Scope::FileSystem, &system.name, &["create"]);
    }
    if !system.configured {
        return view.action_buttons(cluster.at, Scope::Cluster, &cluster.status.cluster, &["reload"]);
    }
    let verbs =
        [("extend", &[New][..]), ("start", &[Stopped, Unknown]), ("stop", &[Running, Retiring, Unknown])];
    let verbs = verbs.into_iter().filter(|(_, states)| count(system, states) > 0).map(|(verb, _)| verb);
    view.action_buttons(
        cluster.at,
        Scope::FileSystem,
        &system.name,
        &verbs.chain(more.iter().copied()).collect::<Vec<_>>(),
    )
}

fn text(target: &TargetStatus) -> String {
    let hosts: Vec<_> = target.location.iter().chain(&target.hosts).map(HostId::as_str).collect();
    let serial = target.serial.as_deref().unwrap_or("");
    format!("{} {} {} {} {serial}", target.name, target.state, hosts.join(" "), target.device)
}

fn row(view: &View<'_>, cluster: &Cluster<'_>, system: &FileSystemStatus, target: &TargetStatus) -> Markup {
    html! { (facts(view, target)) (target_actions(view, cluster, system, target)) }
}

/// Renders a target's cells from the name to the serial number. An unmounted target is shown with its home
/// host.
fn facts(view: &View<'_>, target: &TargetStatus) -> Markup {
    let tone = match target.state {
        TargetState::Running => "ok",
        TargetState::Retiring | TargetState::Unknown => "warning",
        TargetState::New | TargetState::Stopped | TargetState::Retired => "plain",
    };
    let home = target.hosts.first();
    let server = target.location.as_ref().or(target.hosts.first());
    html! {
        th { @if view.site.targets.contains_key(&target.name) { (link("/target", &target.name)) } @else { (target.name) } }
        td { (badge(tone, target.state.to_string())) }
        td.name {
            (or_dash(server.map(HostId::as_str))) @if home.is_some() && server != home { " " (badge("warning", "not on home host")) }
        }
        td { (list(target.hosts.iter().filter(|host| Some(*host) != server).map(HostId::as_str))) }
        td.name { (target.device) }
        td.name { (or_dash(target.serial.as_ref())) }
    }
}

fn target_actions(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    system: &FileSystemStatus,
    target: &TargetStatus,
) -> Markup {
    let verbs: &[&str] = match (target.state, target.role) {
        _ if !system.configured => &[],
        (TargetState::Running, Role::Ost) => &["retire"],
        (TargetState::Stopped, _) => &["check"],
        _ => &[],
    };
    html! { td.actions { (view.action_buttons(cluster.at, Scope::Target, &target.name, verbs)) } }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    #[test]
    fn a_file_system_with_only_its_mgt_running_is_a_draft() {
        let target = |role, state| json!({"name": "", "role": role, "state": state, "hosts": [], "device": "", "mountpoint": ""});
        for (mgt, mdt, wanted) in
            [("new", "new", true), ("running", "new", true), ("running", "running", false)]
        {
            let targets = [target("mgt", mgt), target("mdt", mdt), target("ost", "new")];
            let system = from_value(json!({"name": "fs", "configured": true, "targets": targets})).unwrap();
            assert_eq!(super::is_draft(&system), wanted, "{mgt} {mdt}");
        }
    }
}
