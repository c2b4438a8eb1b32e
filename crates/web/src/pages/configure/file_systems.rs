//! The list of a manager's file systems, the page with the targets of one file system, and the list of MGTs.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::status::TargetState::{New, Retiring, Running, Stopped, Unknown};
use coordinatool_ha_api::file_system::status::{FileSystemStatus, Listing, TargetState, TargetStatus};
use coordinatool_ha_api::file_system::{Role, migration};
use coordinatool_ha_api::ids::HostId;
use maud::{Html, html};

use super::{Cluster, PageError, draft, incomplete_data_warnings, new_file_system, page_with_tabs};
use crate::actions::ActionScope;
use crate::collect::Query;
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, command, fact, link, list, or_dash};
use crate::pages::tone::Tone;
use crate::pages::{Page, View};
use crate::url::Url;

pub(crate) fn queries(_: &Url) -> Vec<Query> {
    vec![Query::FileSystems]
}

/// Renders the list of file systems.
pub(crate) fn all(view: &View<'_>) -> Option<Page> {
    page_with_tabs(view, "Configure", |cluster| {
        let Listing { file_systems, warnings } = view.parsed_reply(&Query::FileSystems)?;
        let columns = ["File system", "State", "Client mount source", "MGS", "#MDTs", "#OSTs", ""];
        let table = view.table("systems", "File systems", &columns).render(
            &file_systems,
            |system| system.name.clone(),
            |system| file_system_cells(view, cluster, system),
        );
        Ok(html! {
            (incomplete_data_warnings(&warnings))
            (table)
            p { (new_file_system::button(view, cluster)) }
        })
    })
}

fn file_system_cells(view: &View<'_>, cluster: &Cluster<'_>, system: &FileSystemStatus) -> Vec<Cell> {
    vec![
        Cell::header(link_to(cluster, &system.name)),
        Cell::plain(state(system)),
        Cell::unbroken(source(system)),
        Cell::unbroken(or_dash(system.mgs.as_ref())),
        Cell::count(system.targets.iter().filter(|target| target.role == Role::Mdt).count()),
        Cell::count(system.targets.iter().filter(|target| target.role == Role::Ost).count()),
        Cell::actions(file_system_actions(view, cluster, system, &[])),
    ]
}

/// Renders the page of one file system. Targets that are not running come first.
pub(crate) fn one(view: &View<'_>) -> Option<Page> {
    let name = view.url.get("name");
    page_with_tabs(view, &format!("Configure {name}"), |cluster| {
        let listing: Listing = view.parsed_reply(&Query::FileSystems)?;
        // The warnings may explain why the file system is missing, for example an error in its file.
        let system = listing.find(name).map_err(|why| PageError::UnknownFileSystem {
            reasons: [vec![why.to_string()], listing.warnings.clone()].concat(),
        })?;

        let mut targets: Vec<_> = system.targets.iter().collect();
        targets.sort_by_key(|target| target.state == TargetState::Running);
        let columns = ["Target", "State", "Server", "Failover partners", "Device", "Serial", ""];
        let table = view.table("targets", "Targets", &columns).render(
            targets,
            |target| search_text(target),
            |target| row(view, cluster, system, target),
        );

        Ok(html! {
            (incomplete_data_warnings(&listing.warnings))
            (summary(view, cluster, system))
            @for target in &system.targets { (retirement_steps(view, cluster, target)) }
            (table)
        })
    })
}

fn summary(view: &View<'_>, cluster: &Cluster<'_>, system: &FileSystemStatus) -> Html {
    let name = system.name.as_str();
    let is_observed = view.site.file_systems().contains_key(name);
    let parameters_page = cluster.page("/configure/parameters").with("name", name);

    html! {
        section.card #system {
            header {
                dl {
                    (fact("State", state(system)))
                    (fact("Client mount source", source(system)))
                    (fact("MGS", or_dash(system.mgs.as_ref())))
                    @if is_observed { (fact("Usage and performance", link("/fs", name))) }
                }
                div {
                    @if system.configured && !is_draft(system) {
                        a.button href=(parameters_page) { "Parameters" } " "
                    }
                    (file_system_actions(view, cluster, system, &["nids"]))
                }
            }
        }
    }
}

/// Renders what remains to be done for an OST that is being retired. Renders nothing for other targets.
fn retirement_steps(view: &View<'_>, cluster: &Cluster<'_>, target: &TargetStatus) -> Html {
    match target.state {
        TargetState::Retiring => removal_steps(cluster, &target.name),
        TargetState::Retired => html! {
            p.card {
                (target.name) " is retired. Remove it from the file system's file in ha.d, then reload the \
                     configuration. "
                (reload_button(view, cluster))
            }
        },
        _ => Html::default(),
    }
}

/// These steps run on a Lustre client, because only a client can verify that no files remain on the OST.
fn removal_steps(cluster: &Cluster<'_>, ost: &str) -> Html {
    let (migrate_command, old_ending) = migration(ost);
    let migrate = html! {
        "Migrate its files. On a client that has the file system mounted at MOUNT, run: "
        (command(&migrate_command))
        div.note { "For Lustre versions before 2.17, end that command with " code { (old_ending) } "." }
    };
    let remove = html! {
        "Then remove the OST. This command fails if any file remains on it: "
        (command(&format!("ctool fs retire-ost {ost} --remove --mount MOUNT")))
        div.note {
            "If that client is not the manager's host, add "
            (command(&format!("--server {} --certificate FILE", cluster.manager_address))) "."
        }
    };

    html! {
        section.card.steps {
            h2 { (ost) " receives no new objects. To remove it:" }
            ol { li { (migrate) } li { (remove) } }
        }
    }
}

/// Renders each target that hosts an MGS once, with the file systems that it serves.
pub(crate) fn mgts(view: &View<'_>) -> Option<Page> {
    page_with_tabs(view, "Configure", |cluster| {
        let Listing { file_systems, warnings } = view.parsed_reply(&Query::FileSystems)?;
        let columns =
            ["Target", "State", "Server", "Failover partners", "Device", "Serial", "File systems", ""];
        let table = view.table("mgts", "MGTs", &columns).render(
            find_mgts(&file_systems),
            |mgt| search_text(mgt.target),
            |mgt| {
                let mut cells = facts(view, mgt.target);
                cells.push(Cell::plain(list(mgt.serves.iter().map(|name| link_to(cluster, name)))));
                cells.push(target_actions(view, cluster, mgt.listed_in, mgt.target));
                cells
            },
        );
        Ok(html! { (incomplete_data_warnings(&warnings)) (table) })
    })
}

/// A target that hosts an MGS.
struct Mgt<'a> {
    target: &'a TargetStatus,
    /// The first file system that lists the target.
    listed_in: &'a FileSystemStatus,
    /// The names of all file systems that use this MGS.
    serves: Vec<&'a str>,
}

fn find_mgts(file_systems: &[FileSystemStatus]) -> Vec<Mgt<'_>> {
    let mut served_by_target: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for system in file_systems {
        if let Some(mgs) = &system.mgs {
            served_by_target.entry(mgs).or_default().push(&system.name);
        }
    }

    let mut mgts = Vec::new();
    for system in file_systems {
        for target in &system.targets {
            if let Some(serves) = served_by_target.remove(target.name.as_str()) {
                mgts.push(Mgt { target, listed_in: system, serves });
            }
        }
    }
    mgts
}

/// Renders a link to the Configure page of a file system.
pub(super) fn link_to(cluster: &Cluster<'_>, name: &str) -> Html {
    html! { a.name href=(cluster.page("/configure/fs").with("name", name)) { (name) } }
}

fn source(system: &FileSystemStatus) -> Html {
    or_dash(system.source.as_ref().map(|source| html! { code { (source) } }))
}

fn targets_in_states(system: &FileSystemStatus, states: &[TargetState]) -> usize {
    system.targets.iter().filter(|target| states.contains(&target.state)).count()
}

/// Returns whether no target except possibly the MGT is in service yet. The manager accepts only `create` for
/// such a file system.
fn is_draft(system: &FileSystemStatus) -> bool {
    system.targets.iter().all(|target| target.state == TargetState::New || target.role == Role::Mgt)
}

fn state(system: &FileSystemStatus) -> Html {
    if system.found {
        return badge(Tone::Warning, "not imported");
    }
    if is_draft(system) {
        return badge(Tone::Plain, "draft");
    }
    if !system.configured {
        return badge(Tone::Warning, "configuration not loaded");
    }

    let running = targets_in_states(system, &[Running, Retiring]);
    let in_service = targets_in_states(system, &[Running, Retiring, Stopped, Unknown]);
    let state = if running == in_service {
        badge(Tone::Ok, "running")
    } else if targets_in_states(system, &[Stopped]) == in_service {
        badge(Tone::Plain, "stopped")
    } else {
        badge(Tone::Warning, format!("{running} of {in_service} targets running"))
    };

    let new = targets_in_states(system, &[New]);
    html! { (state) @if new > 0 { (badge(Tone::Plain, format!("{new} new"))) } }
}

/// Renders the actions that apply to a file system in its current state. The verbs in `extra_verbs` are added
/// if it is in service.
fn file_system_actions(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    system: &FileSystemStatus,
    extra_verbs: &[&str],
) -> Html {
    // If the manager does not run the file system yet, offer only the next step: import, create or reload.
    let is_mounted_but_not_imported = system.found;
    if is_mounted_but_not_imported {
        return import_button(view, cluster, &system.name);
    }
    if is_draft(system) {
        return view.action_buttons(
            cluster.manager_address,
            ActionScope::FileSystem,
            &system.name,
            &["create"],
        );
    }
    // The file system has a file in ha.d, but the manager has not loaded that file.
    if !system.configured {
        return reload_button(view, cluster);
    }

    // Offer each action that has a target to act on. A target in an unknown state may need either a start or
    // a stop.
    let mut verbs = extra_verbs.to_vec();
    if targets_in_states(system, &[New]) > 0 {
        verbs.push("extend");
    }
    if targets_in_states(system, &[Stopped, Unknown]) > 0 {
        verbs.push("start");
    }
    if targets_in_states(system, &[Running, Retiring, Unknown]) > 0 {
        verbs.push("stop");
    }
    view.action_buttons(cluster.manager_address, ActionScope::FileSystem, &system.name, &verbs)
}

fn reload_button(view: &View<'_>, cluster: &Cluster<'_>) -> Html {
    view.action_buttons(cluster.manager_address, ActionScope::Cluster, &cluster.status.cluster, &["reload"])
}

fn import_button(view: &View<'_>, cluster: &Cluster<'_>, name: &str) -> Html {
    let url = cluster.page("/configure/draft").with("name", name).with("from", "mounted");
    html! {
        @if view.role >= draft::REQUIRED_ROLE {
            a.button href=(url) aria-label={ "Import " (name) } { "Import…" }
        }
    }
}

fn search_text(target: &TargetStatus) -> String {
    let hosts: Vec<_> = target.location.iter().chain(&target.hosts).map(HostId::as_str).collect();
    let serial = target.serial.as_deref().unwrap_or("");
    format!("{} {} {} {} {serial}", target.name, target.state, hosts.join(" "), target.device)
}

fn row(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    system: &FileSystemStatus,
    target: &TargetStatus,
) -> Vec<Cell> {
    let mut cells = facts(view, target);
    cells.push(target_actions(view, cluster, system, target));
    cells
}

/// Returns the cells of a target: its name, state, server, other hosts, device and serial number. An
/// unmounted target is shown with its home host.
fn facts(view: &View<'_>, target: &TargetStatus) -> Vec<Cell> {
    let tone = match target.state {
        TargetState::Running => Tone::Ok,
        TargetState::Retiring | TargetState::Unknown => Tone::Warning,
        TargetState::New | TargetState::Stopped | TargetState::Retired => Tone::Plain,
    };
    let is_observed = view.site.targets.contains_key(&target.name);
    let home = target.hosts.first();
    let server = target.location.as_ref().or(home);

    vec![
        Cell::header(html! { @if is_observed { (link("/target", &target.name)) } @else { (target.name) } }),
        Cell::plain(badge(tone, target.state.to_string())),
        Cell::unbroken(html! {
            (or_dash(server.map(HostId::as_str)))
            @if home.is_some() && server != home { " " (badge(Tone::Warning, "not on home host")) }
        }),
        Cell::plain(list(target.hosts.iter().filter(|host| Some(*host) != server).map(HostId::as_str))),
        Cell::unbroken(&target.device),
        Cell::unbroken(or_dash(target.serial.as_ref())),
    ]
}

fn target_actions(
    view: &View<'_>,
    cluster: &Cluster<'_>,
    system: &FileSystemStatus,
    target: &TargetStatus,
) -> Cell {
    let verbs: &[&str] = match (target.state, target.role) {
        _ if !system.configured => &[],
        (TargetState::Running, Role::Ost) => &["retire"],
        (TargetState::Stopped, _) => &["check"],
        _ => &[],
    };
    Cell::actions(view.action_buttons(cluster.manager_address, ActionScope::Target, &target.name, verbs))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    #[test]
    fn a_file_system_with_only_its_mgt_running_is_a_draft() {
        let target = |role, state| {
            json!({"name": "", "role": role, "state": state, "hosts": [], "device": "",
            "mountpoint": ""})
        };
        for (mgt, mdt, wanted) in
            [("new", "new", true), ("running", "new", true), ("running", "running", false)]
        {
            let targets = [target("mgt", mgt), target("mdt", mdt), target("ost", "new")];
            let system = from_value(json!({"name": "fs", "configured": true, "targets": targets})).unwrap();
            assert_eq!(super::is_draft(&system), wanted, "{mgt} {mdt}");
        }
    }
}
