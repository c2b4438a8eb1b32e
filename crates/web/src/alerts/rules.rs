//! The alert rules. Managers and daemons report their own alerts. The rules for servers, targets and
//! Pacemaker are defined here.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_model::status::{AlertKind, Phase, Status};

use super::Severity::{self, Critical, Warning};
use super::{Alert, Fault, outage, severity_name};
use crate::address::Address;
use crate::events::Subsystem;
use crate::metrics::Kind;
use crate::site::daemon::Daemon;
use crate::site::manager::{self, mounting_resource, mounts};
use crate::site::report::Pacemaker;
use crate::site::storage::PLUGIN_PREFIX;
use crate::site::target::{State, Target};
use crate::site::{ConnectionState, Server, Site};
use crate::time::seconds;
use crate::units::Unit;

/// The fractions of used space or inodes at which a target raises a warning and a critical alert.
const USAGE_THRESHOLDS: [f64; 2] = [0.9, 0.98];

/// Returns all current alerts, with causes listed before their effects.
pub fn find(site: &Site) -> Vec<Alert> {
    let mut found: Vec<_> = mounted_twice(site).collect();
    found.extend(outage::find(site));
    for (at, manager) in &site.managers {
        let about = AlertSubject { part: Subsystem::Ha, subject: at, page: "/ha" };
        if let ConnectionState::Lost(why) = &manager.contact {
            let alert = about.alert(Critical, "lost", format!("the HA manager is not responding: {why}"));
            let hosts = manager.status.iter().flat_map(|status| &status.hosts);
            let alert = alert.of(hosts.flat_map(|host| served_by(site, host.id.as_str())));
            found.push(alert.advise(
                "Failover does not work while the manager is down. On the manager's host, run:",
                "systemctl status coordinatool-ha",
            ));
        }
        manager.status.iter().for_each(|status| add_manager_alerts(site, at, status, &mut found));
    }
    site.pacemakers().into_iter().for_each(|cluster| add_pacemaker_alerts(site, cluster, &mut found));
    for (name, server) in &site.servers {
        found.extend(
            server_alerts(site, name, server).into_iter().map(|alert| alert.of(served_by(site, name))),
        );
    }
    found.extend(super::storage::find(site));
    found.extend(super::health::find(site));
    found.extend(super::activity::find(site));
    let is_complete = site.is_complete();
    for target in site.targets.values().filter(|target| is_complete || !target.server.is_empty()) {
        found.extend(target_alerts(site, target).into_iter().map(|alert| alert.of([&*target.file_system])));
    }
    site.daemons.iter().for_each(|(at, daemon)| add_daemon_alerts(site, at, daemon, &mut found));
    found.extend(super::policy::find(site));
    for (subject, text) in &site.internal_problems {
        let alert = AlertSubject { part: Subsystem::Page, subject, page: "/alerts" }.alert(
            Warning,
            "trouble",
            text.clone(),
        );
        found.push(alert.advise("On the host that runs the web UI, run:", "journalctl -u coordinatool-web"));
    }
    found.iter_mut().for_each(|alert| add_involved_objects(site, alert));
    found
}

/// Fills in the target and the server that an alert's subject implies, so that the rules need not.
fn add_involved_objects(site: &Site, alert: &mut Alert) {
    if site.targets.contains_key(&alert.subject) {
        alert.targets.insert(alert.subject.clone());
    } else if let Some((name, _)) = site.server(&alert.subject).filter(|_| alert.part != Subsystem::Hsm) {
        alert.servers.insert(0, name.to_owned());
    }
    if alert.servers.is_empty() {
        let target = alert.targets.iter().find_map(|name| site.targets.get(name));
        alert.servers.extend(target.map(|target| target.server.clone()).filter(|server| !server.is_empty()));
    }
}

pub struct AlertSubject<'a> {
    pub part: Subsystem,
    pub subject: &'a str,
    pub page: &'static str,
}

impl AlertSubject<'_> {
    pub fn alert(&self, severity: Severity, kind: &str, text: String) -> Alert {
        let Self { part, subject, page } = *self;
        Alert {
            key: format!("{} {subject} {} {kind}", part.name(), severity_name(severity)),
            former_key: None,
            identity: format!("{} {subject} {kind}", part.name()),
            fault: Fault::Other,
            severity,
            part,
            subject: subject.to_owned(),
            file_systems: BTreeSet::new(),
            servers: Vec::new(),
            targets: BTreeSet::new(),
            text,
            steps: Vec::new(),
            advice: String::new(),
            command: None,
            action: None,
            page: if part == Subsystem::Ha {
                page.to_owned()
            } else {
                Address::of(page, subject).to_string()
            },
            since: 0,
            silence: None,
        }
    }
}

impl Alert {
    pub(super) fn reporting(self, fault: Fault) -> Self {
        Self { fault, ..self }
    }

    pub(super) fn advise(self, advice: &str, command: &str) -> Self {
        Self { advice: advice.to_owned(), command: (!command.is_empty()).then(|| command.to_owned()), ..self }
    }

    pub(super) fn of<'a>(self, file_systems: impl IntoIterator<Item = &'a str>) -> Self {
        Self { file_systems: file_systems.into_iter().map(str::to_owned).collect(), ..self }
    }
}

/// Returns the file systems of the targets that a server last reported.
fn served_by<'a>(site: &'a Site, server: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    site.server(server)
        .into_iter()
        .flat_map(|(_, server)| server.targets.values())
        .map(|target| &*target.file_system)
}

/// Detects double mounts. After a move both servers report the target for a short time, so an alert is raised
/// only if their readings overlap in time.
fn mounted_twice(site: &Site) -> impl Iterator<Item = Alert> {
    let reported = site
        .servers
        .values()
        .filter(|server| server.is_fresh("targets"))
        .flat_map(|server| server.targets.values());
    reported.filter_map(|one| {
        let other = site
            .targets
            .get(one.name())
            .filter(|other| other.server != one.server && other.state == State::Mounted)?;
        let overlap = one.read_at.min(other.read_at).saturating_sub(one.since.max(other.since));
        let about = AlertSubject { part: Subsystem::Lustre, subject: one.name(), page: "/target" };
        let alert = about
            .alert(
                Critical,
                "twice",
                format!("double mount: the target is mounted on both {} and {}", one.server, other.server),
            )
            .reporting(Fault::DoubleMount);
        let advice = "Power off one of the two servers immediately, unless both names refer to the same \
                 server or two file systems have the same name.";
        (overlap >= crate::history::SLOT_SECONDS).then(|| alert.advise(advice, "").of([&*one.file_system]))
    })
}

/// Identifies an alert that has no kind by the first words of its text, without details, numbers and units of time.
fn first_words(text: &str) -> String {
    let gist = text.split('(').next().unwrap_or_default();
    let words: Vec<_> =
        gist.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 3).take(8).collect();
    words.join(" ")
}

fn add_manager_alerts(site: &Site, at: &str, status: &Status, found: &mut Vec<Alert>) {
    let mut counts: BTreeMap<(&str, AlertKind), usize> = BTreeMap::new();
    for reported in &status.alerts {
        let about = AlertSubject { part: Subsystem::Ha, subject: &reported.object, page: "/ha" };
        let keyed = |name: &str| {
            about.alert(reported.severity, &format!("{} {name}", status.cluster), reported.text.clone())
        };
        let by_text = keyed(&first_words(&reported.text));
        let alert = if reported.kind == AlertKind::Unknown {
            by_text
        } else {
            // Alerts of one kind and object are numbered, so that muting one fence device does not hide a second one.
            let count = counts.entry((reported.object.as_str(), reported.kind)).or_default();
            *count += 1;
            Alert { former_key: Some(by_text.key), ..keyed(&format!("{} {count}", reported.kind.as_str())) }
        };
        let action = reported
            .command
            .as_ref()
            .and_then(|command| crate::actions::from_alert_command(at, status, command));
        let mut alert = Alert {
            fault: manager_fault(reported.kind),
            command: reported.command.clone(),
            action,
            since: seconds(reported.since),
            ..alert
        };
        if alert.fault == Fault::NoFailoverHost {
            // The alert is about the surviving host, and its cause is on one of that host's partners.
            let running = status
                .groups
                .iter()
                .filter(|group| group.location.as_ref().is_some_and(|host| host.as_str() == reported.object));
            let partners: BTreeSet<_> = running.flat_map(manager::hosts).collect();
            alert.servers.extend(partners.iter().filter_map(|host| Some(site.server(host)?.0.to_owned())));
        }
        let group = status
            .groups
            .iter()
            .find(|group| group.resources.iter().any(|resource| resource.id.as_str() == reported.object));
        found.push(match group {
            Some(group) => {
                let targets: Vec<_> = site.targets.values().filter(|target| mounts(group, target)).collect();
                let names = targets.iter().map(|target| target.name()).chain([group.id.as_str()]);
                alert.targets.extend(names.map(str::to_owned));
                alert.of(targets.iter().map(|target| &*target.file_system))
            }
            None if site.server(&reported.object).is_some() => alert.of(served_by(site, &reported.object)),
            None => alert.of(status.hosts.iter().flat_map(|host| served_by(site, host.id.as_str()))),
        });
    }
}

fn manager_fault(kind: AlertKind) -> Fault {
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

fn add_pacemaker_alerts(site: &Site, cluster: &Pacemaker, found: &mut Vec<Alert>) {
    let hosts = cluster.hosts.iter().filter_map(|host| match host {
        _ if host.unclean => Some((
            &host.name,
            Fault::HostState,
            Critical,
            "node is unresponsive, and Pacemaker has not fenced it yet",
        )),
        _ => {
            (!host.online).then_some((&host.name, Fault::HostState, Warning, "node is offline in Pacemaker"))
        }
    });
    let failed = cluster.resources.iter().filter(|resource| resource.failed);
    for (subject, fault, severity, text) in hosts.chain(
        failed.map(|resource| (&resource.id, Fault::TargetDown, Critical, "Pacemaker resource has failed")),
    ) {
        let alert = AlertSubject { part: Subsystem::Ha, subject, page: "/ha" }.alert(
            severity,
            "pacemaker",
            text.to_owned(),
        );
        let alert =
            alert.reporting(fault).of(cluster.hosts.iter().flat_map(|host| served_by(site, &host.name)));
        found.push(alert.advise("For details, run on a node of that cluster:", "pcs status --full"));
    }
}

fn server_alerts(site: &Site, name: &str, server: &Server) -> Vec<Alert> {
    let about = AlertSubject { part: Subsystem::Lustre, subject: name, page: "/server" };
    if let ConnectionState::Lost(why) = &server.contact {
        return vec![outage::observer_silent(site, name, server, why)];
    }
    let mut found = Vec::new();
    if let Some(health) = server.host.health.as_ref().filter(|health| health.state != "healthy") {
        let alert = about
            .alert(Critical, "health", format!("Lustre's health check reports {}", health.state))
            .reporting(Fault::ServerUnhealthy);
        found.push(
            alert
                .advise("The cause is a Lustre bug or a failing disk. On that server, run:", "journalctl -k"),
        );
    }
    for (part, why) in server.sources.iter().filter_map(|(part, source)| Some((part, source.stuck.as_ref()?)))
    {
        found.push(match part.strip_prefix(PLUGIN_PREFIX) {
            Some(plugin) => {
                about.alert(Warning, part, format!("storage plugin {plugin} failed: {why}")).advise(
                    "The web UI shows the plugin's last successful result. To test the plugin, run on \
                     that server:",
                    "coordinatool-observer plugin NAME",
                )
            }
            None => about
                .alert(Warning, part, format!("the observer cannot read its `{part}` source: {why}"))
                .reporting(Fault::ReadBlocked)
                .advise("Check for a hung disk or target. On that server, run:", "journalctl -k"),
        });
    }
    for (part, source) in server.sources.iter().filter(|(_, source)| source.stuck.is_none()) {
        if let Some(problem) = source.lasting_problem() {
            let text = format!("{part} metrics are missing: {problem}");
            let alert = about.alert(Warning, &format!("{part} incomplete"), text);
            found.push(alert.advise(
                "The observer logs the cause. On that server, run:",
                "journalctl -u coordinatool-observer",
            ));
        }
    }
    for interface in server.network.interfaces.iter().filter(|interface| interface.status == "down") {
        let alert = about
            .alert(Critical, &interface.nid, format!("LNet interface {} is down", interface.nid))
            .reporting(Fault::Network);
        found.push(
            alert.advise("Check the cable and the driver. On that server, run:", "lnetctl net show -v"),
        );
    }
    for pool in server.storage.pools.iter().filter(|pool| pool.health != "ONLINE") {
        let severity = if pool.health == "DEGRADED" { Warning } else { Critical };
        let alert = about.alert(severity, &pool.name, format!("ZFS pool {} is {}", pool.name, pool.health));
        let is_in_pool = |device: &String| device.split('/').next() == Some(&pool.name);
        let in_pool =
            server.targets.values().filter(|target| target.facts.device.as_ref().is_some_and(is_in_pool));
        let targets = in_pool.map(|target| target.name().to_owned()).collect();
        let alert = Alert { targets, ..alert.reporting(Fault::Storage) };
        found.push(alert.advise("To find the faulty disk, run on that server:", "zpool status -x"));
    }
    found
}

/// Returns whether a manager reports the target as running and has newer information than the observers. That
/// is the case just after a failover, and while the target's observer is down.
fn manager_reports_running(site: &Site, target: &Target) -> bool {
    let Some(group) = site.group_of(target).filter(|group| group.phase == Phase::Running) else {
        return false;
    };
    let Some(host) = &group.location else { return false };
    // After a restart on the same server, the observer's last reading can also be older than the start.
    let started_at = mounting_resource(group, target).and_then(|resource| resource.on.get(host));
    let read_at = site.servers.get(&target.server).map(|server| server.targets_read_at);
    let is_reading_older =
        started_at.zip(read_at).is_some_and(|(seen, read_at)| read_at <= seconds(seen.since) + 1);
    site.managers.values().all(|manager| manager.contact == ConnectionState::Responding)
        && (target.state == State::Unknown
            || !is_same_host(host.as_str(), &target.server)
            || is_reading_older)
}

fn target_alerts(site: &Site, target: &Target) -> Vec<Alert> {
    let about = AlertSubject { part: Subsystem::Lustre, subject: target.name(), page: "/target" };
    let mut found = Vec::new();
    // The alert for a silent observer covers all targets of its server.
    let is_covered = || {
        site.servers
            .get(&target.server)
            .is_some_and(|server| matches!(server.contact, ConnectionState::Lost(_)))
    };
    if target.state != State::Mounted
        && !is_covered()
        && !site.is_stopped_deliberately(target)
        && !manager_reports_running(site, target)
    {
        let text = match target.state {
            State::Unmounted => format!("target is not mounted; it was last mounted on {}", target.server),
            _ if target.server.is_empty() => "target is not mounted on any responding server".to_owned(),
            _ => format!("target state unknown: no current data from the observer on {}", target.server),
        };
        // Never advise mounting the target manually, because that can cause a double mount.
        let advice = if target.state == State::Unknown && !target.server.is_empty() {
            "The server may be overloaded, or a disk may hang. To test whether the target responds, run on a \
             Lustre client:"
        } else {
            "The High availability page shows why the target has not failed over. To test whether it \
             responds, run on a Lustre client:"
        };
        let fault = if target.state == State::Unmounted { Fault::TargetDown } else { Fault::TargetUnknown };
        let alert = about.alert(Critical, "gone", text).reporting(fault).advise(advice, "lfs check servers");
        found.push(Alert { since: target.read_at, ..alert });
    }
    if let Some(recovery) = target.recovery() {
        let text = format!("target is in recovery{}", outage::recovery_progress(recovery));
        let alert = Alert {
            since: target.since,
            ..about.alert(Warning, "recovery", text).reporting(Fault::Recovery)
        };
        found.push(alert.advise(
            "No action is needed. Recovery ends when all clients have reconnected or the recovery \
             timeout expires.",
            "",
        ));
    }
    // `kind` is part of the stored alert key and must not change.
    for (kind, label, used) in
        [("space is", "space", target.space_used()), ("inodes are", "inode", target.inodes_used())]
    {
        let Some(used) = used.filter(|used| *used >= USAGE_THRESHOLDS[0]) else { continue };
        let severity = if used >= USAGE_THRESHOLDS[1] { Critical } else { Warning };
        let alert = about
            .alert(severity, kind, format!("{label} usage is {}", Unit::Share.show(used as f32)))
            .reporting(Fault::TargetFull);
        let command = format!(
            "lfs find MOUNT --{} {}_UUID",
            if target.kind == Kind::Ost { "ost" } else { "mdt" },
            target.name()
        );
        found.push(alert.advise(
            "Writes fail when this target is full, even if others have free space. Delete files or move them \
             with lfs migrate. To list the files on this target, run on a Lustre client:",
            &command,
        ));
    }
    found
}

fn add_daemon_alerts(site: &Site, at: &str, daemon: &Daemon, found: &mut Vec<Alert>) {
    let subject = daemon.status.as_ref().map_or(at, |status| &status.fsname);
    let about = AlertSubject { part: Subsystem::Hsm, subject, page: "/hsm" };
    if let ConnectionState::Lost(why) = &daemon.contact {
        let alert =
            about.alert(Critical, "lost", format!("the HSM daemon is not responding: {why}")).of([subject]);
        found.push(alert.reporting(Fault::HsmDaemonDown).advise(
            "Files cannot be restored while the daemon is down. On the daemon's host, run:",
            "systemctl status 'coordinatool@*'",
        ));
    }
    let Some(status) = &daemon.status else { return };
    for reported in &status.alerts {
        let severity = if reported.severity == coordinatool_hsm_core::ops::Severity::Critical {
            Critical
        } else {
            Warning
        };
        let alert =
            about.alert(severity, &format!("{} {}", reported.kind, reported.about), reported.text.clone());
        let alert = Alert { command: reported.command.clone(), ..alert.of([subject]) };
        found.push(match reported.kind.as_str() {
            "archive_paused" => {
                let pause = status.paused.iter().find(|pause| pause.archive_id.to_string() == reported.about);
                let advice = "On the movers' hosts, check that the HSM archive is mounted and has free space. \
                              Archiving then resumes automatically, or at once with:";
                Alert {
                    since: pause.map_or(0, |pause| seconds(pause.since)),
                    advice: advice.to_owned(),
                    ..alert.reporting(Fault::ArchivePaused)
                }
            }
            "archive_unavailable" => alert.reporting(Fault::ArchiveUnavailable),
            "mover_away" | "mover_unresponsive" | "quarantined" | "drained" => alert.reporting(Fault::MoverUnavailable),
            "no_mover" | "stranded" => alert.reporting(Fault::NoMover),
            "doubtful" | "pending_ends" => {
                let mdts = site.targets.values().filter(|target| target.kind == Kind::Mdt && target.file_system == subject);
                Alert { targets: mdts.map(|mdt| mdt.name().to_owned()).collect(), ..alert.reporting(Fault::HsmDelayed) }
            }
            _ => alert,
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::alerts::{Ledger, Silence};

    #[test]
    fn a_double_mount_is_distinguished_from_a_move() {
        let mut site = Site::default();
        for (server, now, alerts) in [("x", 100, 0), ("y", 105, 0), ("y", 115, 0), ("x", 120, 1)] {
            crate::site::tests::receive_targets(&mut site, server, now, now, json!([{"name": "a-MDT0000"}]));
            assert_eq!(find(&site).len(), alerts, "{now}");
        }
    }

    fn manager_alerts(alerts: serde_json::Value) -> Vec<Alert> {
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [],
            "groups": [], "commands": [], "alerts": alerts});
        let mut found = Vec::new();
        add_manager_alerts(&Site::default(), "m", &serde_json::from_value(status).unwrap(), &mut found);
        found
    }

    #[test]
    fn a_muted_manager_alert_stays_muted_when_it_gains_a_kind_and_its_text_changes() {
        let alert = |kind: &str, text: &str| json!({"kind": kind, "severity": "warning", "object": "oss1", "text": text, "since": 0});
        let mut ledger = Ledger::default();
        let mut old = manager_alerts(json!([alert("unknown", "ipmi does not work")]));
        assert_eq!(ledger.update(&mut old, true, 100).len(), 1);
        ledger.silence(
            &old[0].key,
            Some(Silence { by: "anna".into(), note: String::new(), muted_until: Some(900) }),
        );
        for text in ["ipmi does not work", "the check of ipmi failed"] {
            let mut new = manager_alerts(json!([alert("fence_device_failing", text)]));
            assert_eq!(ledger.update(&mut new, true, 200), [], "{text}");
            assert!(new[0].is_muted() && new[0].since == 100, "{text}");
        }
        let mut two = manager_alerts(json!([
            alert("fence_device_failing", "ipmi"),
            alert("fence_device_failing", "pdu")
        ]));
        ledger.update(&mut two, true, 300);
        assert_eq!(two.iter().filter(|alert| alert.is_muted()).count(), 1);
    }

    #[test]
    fn a_source_that_keeps_failing_is_an_alert() {
        let mut site = Site::default();
        let failed = json!(["lnetctl: Operation not permitted"]);
        for (reading, problems, expected) in [
            (1, &failed, ""),
            (1, &failed, ""),
            (2, &failed, "network metrics are missing: lnetctl: Operation not permitted"),
            (3, &json!([]), ""),
            (4, &failed, ""),
        ] {
            let source = json!({"age_seconds": 0, "uptime_ms": reading, "facts": {"problems": problems}});
            let answer = json!({"sources": {"network": source}}).to_string();
            let next =
                site.servers.entry("x".to_owned()).or_default().next("x", answer.as_bytes(), 1).unwrap();
            site.update_server("x", next.into(), 1);
            assert_eq!(
                find(&site).into_iter().map(|alert| alert.text).collect::<String>(),
                expected,
                "{reading}"
            );
        }
    }

    #[test]
    fn server_alerts_are_attributed_to_its_file_systems() {
        let unclean =
            json!({"name": "x", "online": false, "standby": false, "maintenance": false, "unclean": true});
        let in_full = json!({"name": "x.example", "online": false, "standby": false, "maintenance": false, "unclean": false});
        for (source, facts, wanted) in [
            ("cluster", json!({"hosts": [in_full]}), "warning: node is offline in Pacemaker"),
            ("host", json!({"health": {"state": "healthy"}}), ""),
            ("host", json!({"health": {"state": "LBUG"}}), "critical: Lustre's health check reports LBUG"),
            (
                "network",
                json!({"interfaces": [{"nid": "1@tcp", "status": "down"}]}),
                "critical: LNet interface 1@tcp is down",
            ),
            (
                "storage",
                json!({"pools": [{"name": "p", "health": "DEGRADED"}]}),
                "warning: ZFS pool p is DEGRADED",
            ),
            (
                "cluster",
                json!({"hosts": [unclean]}),
                "critical: node is unresponsive, and Pacemaker has not fenced it yet",
            ),
            ("targets", json!({"targets": []}), "critical: target is not mounted; it was last mounted on x"),
            (
                "targets",
                json!({"targets": [{"name": "a-MDT0000", "inodes": 100, "free_inodes": 1}]}),
                "critical: inode usage is 99 %",
            ),
        ] {
            let mut site = Site::default();
            crate::site::tests::receive_targets(&mut site, "x", 1, 1, json!([{"name": "a-MDT0000"}]));
            let mut answer = json!({"sources": {"targets": {"age_seconds": 1}}});
            answer["sources"][source] = json!({"age_seconds": 0, "uptime_ms": 2000, "facts": facts});
            let next = site.servers["x"].next("x", answer.to_string().as_bytes(), 2).unwrap();
            site.update_server("x", next.into(), 2);
            let found = find(&site);
            assert!(found.iter().all(|alert| alert.file_systems.contains("a") && !alert.advice.is_empty()));
            let message: Vec<_> = found
                .iter()
                .map(|alert| format!("{}: {}", severity_name(alert.severity), alert.text))
                .collect();
            assert_eq!(message.concat(), wanted);
        }
    }
}
