//! The alerts of the HA managers, those for managers that do not respond, and those for Pacemaker clusters.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_alert::AlertId;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_observer_api::cluster::Pacemaker;
use coordinatool_web_api::AlertingService;

use super::Severity::{self, Critical, Warning};
use super::{Alert, AlertSubject, Fault, SuggestedAction};
use crate::actions;
use crate::site::manager::{self, Manager, mounts};
use crate::site::{ConnectionState, Site};
use crate::time::seconds;

pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    for (at, manager) in &site.managers {
        if let ConnectionState::Lost(why) = &manager.connection {
            found.push(not_responding(site, at, manager, why));
        }
        if let Some(status) = &manager.status {
            found.extend(reported_alerts(site, at, status));
        }
    }

    for cluster in site.pacemakers() {
        found.extend(pacemaker_alerts(site, cluster));
    }
    found
}

fn not_responding(site: &Site, at: &str, manager: &Manager, why: &str) -> Alert {
    let hosts = manager.status.iter().flat_map(|status| &status.hosts);
    AlertSubject::ha(at)
        .graded_alert(Fault::Other, Critical, "lost", format!("the HA manager is not responding: {why}"))
        .with_file_systems(site.file_systems_on(hosts.map(|host| host.id.as_str())))
        .with_advice("Failover does not work while the manager is down. On the manager's host, run:")
        .with_command("systemctl status coordinatool-ha")
        .about_outage_of(AlertingService::HaManager, at)
}

/// Converts the alerts in the status of the manager at the address `at`.
pub(super) fn reported_alerts(site: &Site, at: &str, status: &DetailedStatus) -> Vec<Alert> {
    // An older manager's alert has an id that consists only of its kind and its object, so two alerts can
    // have the same id.
    let mut all_reported = status.alerts.clone();
    DetailedAlert::make_ids_unique(&mut all_reported);

    let mut found = Vec::new();
    let mut counts: BTreeMap<(&str, AlertKind), usize> = BTreeMap::new();
    for reported in &all_reported {
        // Number the alerts that have the same kind and object. Otherwise, muting the alert for one fence
        // device would also hide the alert for a second device.
        let number = counts.entry((reported.object.as_str(), reported.kind)).or_default();
        *number += 1;

        let mut alert = with_stored_keys(&status.cluster, reported, *number)
            .with_since(start_time(reported))
            // The manager's text has its own advice.
            .with_advice("")
            .with_action(suggested_action(at, status, reported))
            .reported_by(AlertingService::HaManager, &status.cluster, &reported.id);
        // Build the id from the id that the manager gave the alert. `number` is not suitable, because it
        // changes when another alert clears.
        let id = AlertId::new(alert.kind.name(), &alert.subject);
        alert.common.id = id.with_detail(&status.cluster).with_detail(reported.id.as_str());
        alert.is_deliberate = reported.kind == AlertKind::HsmHeld;
        found.push(with_involved_objects(alert, site, status));
    }
    found
}

/// Returns when the fault began. A result of 0 means that the time of detection is used instead.
fn start_time(reported: &DetailedAlert) -> u64 {
    // For `NoFailoverHost`, the manager gives only the last time at which a host connected or was lost. If an
    // operator has just deactivated the host, that time would make the alert look older than the planned
    // work.
    if reported.kind == AlertKind::NoFailoverHost { 0 } else { seconds(reported.since) }
}

/// Converts an alert of a manager, and gives it the keys that identify it in `alerts.json` and
/// `incidents.json`.
fn with_stored_keys(cluster: &str, reported: &DetailedAlert, number: usize) -> Alert {
    let about = AlertSubject::ha(&reported.object);
    let kind = fault(reported.kind);
    let severity = reported.common.severity;

    // A newer manager can send a kind of alert that this version does not know. Such a manager also sends an
    // id with each alert, so build the key from that id.
    let has_own_id = !reported.id.as_str().starts_with(AlertKind::Unknown.name());
    if reported.kind == AlertKind::Unknown && has_own_id {
        return about.graded_alert(
            kind,
            severity,
            &format!("{cluster} {}", reported.id.as_str()),
            &reported.text,
        );
    }

    let rule_without_kind = format!("{cluster} {}", key_of_kindless_alert(&reported.text));
    let without_kind = about.graded_alert(kind, severity, &rule_without_kind, &reported.text);
    if reported.kind == AlertKind::Unknown {
        return without_kind;
    }

    let rule = format!("{cluster} {} {number}", reported.kind.name());
    Alert { former_key: Some(without_kind.key), ..about.graded_alert(kind, severity, &rule, &reported.text) }
}

/// Returns the key in `alerts.json` for an alert of the oldest managers, which send neither a kind nor an id.
/// The key is the first words of the text, without details, numbers and units of time. The texts of those
/// managers no longer change.
fn key_of_kindless_alert(text: &str) -> String {
    let without_details = text.split('(').next().unwrap_or_default();
    let words = without_details.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 3);
    words.take(8).collect::<Vec<_>>().join(" ")
}

fn fault(kind: AlertKind) -> Fault {
    match kind {
        AlertKind::HostLost
        | AlertKind::HostMustBeFenced
        | AlertKind::HostFenced
        | AlertKind::FencingFailed
        | AlertKind::AgentDown => Fault::HostState,
        AlertKind::NoFailoverHost => Fault::NoFailoverHost,
        AlertKind::GroupFrozen | AlertKind::DiskInUse => Fault::DoubleMount,
        AlertKind::GroupDown | AlertKind::GroupFailed | AlertKind::GroupWaiting => Fault::TargetDown,
        _ => Fault::Other,
    }
}

/// Adds the servers, targets and file systems of an alert, whose subject is a resource, a host or anything
/// else in the cluster.
fn with_involved_objects(mut alert: Alert, site: &Site, status: &DetailedStatus) -> Alert {
    let subject = alert.subject.clone();
    // This alert is about the surviving host, and its cause is on one of that host's partners.
    if alert.kind == Fault::NoFailoverHost {
        alert.servers = partners(site, status, &subject);
    }

    let mut groups = status.groups.iter();
    if let Some(group) =
        groups.find(|group| group.resources.iter().any(|resource| resource.id.as_str() == subject))
    {
        let targets: Vec<_> = site.targets.values().filter(|target| mounts(group, target)).collect();
        // Also list the group's name as a target. The alert for a server outage uses that name for a group
        // whose targets are unknown.
        let names = targets.iter().map(|target| target.name()).chain([group.id.as_str()]);
        alert.with_targets(names).with_file_systems(targets.iter().map(|target| &*target.file_system))
    } else if let Some((_, server)) = site.server(&subject) {
        alert.with_file_systems(server.file_systems())
    } else {
        alert.with_file_systems(site.file_systems_on(status.hosts.iter().map(|host| host.id.as_str())))
    }
}

/// Returns the servers that may run the groups that are now on `host`, including that host.
fn partners(site: &Site, status: &DetailedStatus, host: &str) -> Vec<String> {
    let groups = status.groups.iter();
    let on_host = groups.filter(|group| group.location.as_ref().is_some_and(|now| now.as_str() == host));
    let hosts: BTreeSet<_> = on_host.flat_map(manager::hosts).collect();
    hosts.into_iter().filter_map(|host| site.server(host)).map(|(name, _)| name.to_owned()).collect()
}

/// Returns the action that an alert of the manager at the address `at` suggests.
pub(super) fn suggested_action(
    at: &str,
    status: &DetailedStatus,
    reported: &DetailedAlert,
) -> Option<SuggestedAction> {
    // The command line is shown as the manager has sent it, also if this version does not know the command.
    Some(with_button(at, status, reported.command.clone()?, reported.suggested_action.as_ref()))
}

pub(super) fn power_on(at: &str, status: &DetailedStatus, host: &str) -> SuggestedAction {
    let command = SuggestedCommand::PowerOn { host: host.into() };
    with_button(at, status, command.to_string(), Some(&command))
}

/// Returns the command `line` together with the equivalent action of the web UI, if there is one.
fn with_button(
    at: &str,
    status: &DetailedStatus,
    line: String,
    command: Option<&SuggestedCommand>,
) -> SuggestedAction {
    match command.and_then(|command| actions::equivalent_of(at, status, command)) {
        Some((url, required_role)) => SuggestedAction::Web { command: line, url, required_role },
        None => SuggestedAction::Shell { command: line },
    }
}

/// Returns an alert for each unclean or offline node and for each failed resource. Every alert names all file
/// systems on the cluster's nodes.
fn pacemaker_alerts(site: &Site, cluster: &Pacemaker) -> Vec<Alert> {
    let mut found = Vec::new();
    for host in &cluster.hosts {
        // Pacemaker calls a node unclean while it does not know whether the node is still running.
        if host.unclean {
            let text = "node is unresponsive, and Pacemaker has not fenced it yet";
            found.push(pacemaker_alert(&host.name, Fault::HostState, Critical, text));
        } else if !host.online {
            found.push(pacemaker_alert(
                &host.name,
                Fault::HostState,
                Warning,
                "node is offline in Pacemaker",
            ));
        }
    }

    for resource in cluster.resources.iter().filter(|resource| resource.failed) {
        found.push(pacemaker_alert(
            &resource.id,
            Fault::TargetDown,
            Critical,
            "Pacemaker resource has failed",
        ));
    }

    let file_systems = site.file_systems_on(cluster.hosts.iter().map(|host| host.name.as_str()));
    found.into_iter().map(|alert| alert.with_file_systems(file_systems.iter().copied())).collect()
}

fn pacemaker_alert(subject: &str, kind: Fault, severity: Severity, text: &str) -> Alert {
    AlertSubject::ha(subject)
        .graded_alert(kind, severity, "pacemaker", text)
        .with_advice("For details, run on a node of that cluster:")
        .with_command("pcs status --full")
}
