//! What needs attention, and what to do about it. Managers and daemons judge for themselves; servers and targets are judged here.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_base::host_name::is_same_host;
use coordinatool_ha_model::status::{AlertKind, Phase, Status};

use super::Severity::{self, Critical, Warning};
use super::{Alert, word};
use crate::address::Address;
use crate::events::Part;
use crate::figures::Kind;
use crate::site::daemon::Daemon;
use crate::site::manager::{mounting_resource, mounts};
use crate::site::report::Pacemaker;
use crate::site::storage::PLUGIN;
use crate::site::target::{State, Target};
use crate::site::{Contact, Server, Site};
use crate::time::seconds;
use crate::units::Unit;

/// From here on a target is nearly full, and as good as full.
const FULL: [f64; 2] = [0.9, 0.98];

/// All alerts, causes before their effects.
pub fn find(site: &Site) -> Vec<Alert> {
    let mut found: Vec<_> = mounted_twice(site).collect();
    for (at, manager) in &site.managers {
        let about = About { part: Part::Ha, subject: at, page: "/ha" };
        if let Contact::Lost(why) = &manager.contact {
            let alert = about.alert(Critical, "lost", format!("the manager does not answer: {why}"));
            let hosts = manager.status.iter().flat_map(|status| &status.hosts);
            let alert = alert.of(hosts.flat_map(|host| served_by(site, host.id.as_str())));
            found.push(alert.advise(
                "If it is down, nothing fails over. On its host:",
                "systemctl status coordinatool-ha",
            ));
        }
        manager.status.iter().for_each(|status| of_manager(site, at, status, &mut found));
    }
    site.pacemakers().into_iter().for_each(|cluster| of_pacemaker(site, cluster, &mut found));
    for (name, server) in &site.servers {
        found.extend(of_server(name, server).into_iter().map(|alert| alert.of(served_by(site, name))));
    }
    found.extend(super::storage::find(site));
    let is_complete = site.is_complete();
    for target in site.targets.values().filter(|target| is_complete || !target.server.is_empty()) {
        found.extend(of_target(site, target).into_iter().map(|alert| alert.of([&*target.file_system])));
    }
    site.daemons.iter().for_each(|(at, daemon)| of_daemon(at, daemon, &mut found));
    for (subject, text) in &site.troubles {
        let alert =
            About { part: Part::Page, subject, page: "/alerts" }.alert(Warning, "trouble", text.clone());
        found.push(alert.advise("See to that file on the page's host.", ""));
    }
    found
}

pub(super) struct About<'a> {
    pub part: Part,
    pub subject: &'a str,
    pub page: &'static str,
}

impl About<'_> {
    pub fn alert(&self, severity: Severity, kind: &str, text: String) -> Alert {
        let Self { part, subject, page } = *self;
        Alert {
            key: format!("{} {subject} {} {kind}", part.name(), word(severity)),
            former_key: None,
            severity,
            part,
            subject: subject.to_owned(),
            file_systems: BTreeSet::new(),
            text,
            advice: String::new(),
            command: None,
            order: None,
            page: if part == Part::Ha { page.to_owned() } else { Address::of(page, subject).to_string() },
            since: 0,
            silence: None,
        }
    }
}

impl Alert {
    pub(super) fn advise(self, advice: &str, command: &str) -> Self {
        Self { advice: advice.to_owned(), command: (!command.is_empty()).then(|| command.to_owned()), ..self }
    }

    pub(super) fn of<'a>(self, file_systems: impl IntoIterator<Item = &'a str>) -> Self {
        Self { file_systems: file_systems.into_iter().map(str::to_owned).collect(), ..self }
    }
}

/// The file systems of the targets that a server had last.
fn served_by<'a>(site: &'a Site, server: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    site.server(server)
        .into_iter()
        .flat_map(|(_, server)| server.targets.values())
        .map(|target| &*target.file_system)
}

/// Not after a move, when both servers tell of a target for a while: only if they have read it at the same time.
fn mounted_twice(site: &Site) -> impl Iterator<Item = Alert> {
    let told = site
        .servers
        .values()
        .filter(|server| server.is_fresh("targets"))
        .flat_map(|server| server.targets.values());
    told.filter_map(|one| {
        let other = site
            .targets
            .get(one.name())
            .filter(|other| other.server != one.server && other.state == State::Mounted)?;
        let overlap = one.read_at.min(other.read_at).saturating_sub(one.since.max(other.since));
        let about = About { part: Part::Lustre, subject: one.name(), page: "/target" };
        let alert =
            about.alert(Critical, "twice", format!("is mounted on {} and on {}", one.server, other.server));
        let advice =
            "Unless these are one server, or two file systems have one name, power one of them off at once.";
        (overlap >= crate::history::SLOT).then(|| alert.advise(advice, "").of([&*one.file_system]))
    })
}

/// Identifies an alert that has no kind by the first words of its text, without details, numbers and units of time.
fn first_words(text: &str) -> String {
    let gist = text.split('(').next().unwrap_or_default();
    let words: Vec<_> =
        gist.split(|c: char| !c.is_alphabetic()).filter(|word| word.len() > 3).take(8).collect();
    words.join(" ")
}

fn of_manager(site: &Site, at: &str, status: &Status, found: &mut Vec<Alert>) {
    let mut counts: BTreeMap<(&str, AlertKind), usize> = BTreeMap::new();
    for told in &status.alerts {
        let about = About { part: Part::Ha, subject: &told.object, page: "/ha" };
        let keyed =
            |name: &str| about.alert(told.severity, &format!("{} {name}", status.cluster), told.text.clone());
        let by_text = keyed(&first_words(&told.text));
        let alert = if told.kind == AlertKind::Unknown {
            by_text
        } else {
            // Alerts of one kind and object are numbered, so that muting one fence device does not hide a second one.
            let count = counts.entry((told.object.as_str(), told.kind)).or_default();
            *count += 1;
            Alert { former_key: Some(by_text.key), ..keyed(&format!("{} {count}", told.kind.as_str())) }
        };
        let order = told.command.as_ref().and_then(|command| crate::orders::of_command(at, status, command));
        let alert = Alert { command: told.command.clone(), order, since: seconds(told.since), ..alert };
        let group = status
            .groups
            .iter()
            .find(|group| group.resources.iter().any(|resource| resource.id.as_str() == told.object));
        found.push(match group {
            Some(group) => alert.of(site
                .targets
                .values()
                .filter(|target| mounts(group, target))
                .map(|target| &*target.file_system)),
            None if site.server(&told.object).is_some() => alert.of(served_by(site, &told.object)),
            None => alert.of(status.hosts.iter().flat_map(|host| served_by(site, host.id.as_str()))),
        });
    }
}

fn of_pacemaker(site: &Site, cluster: &Pacemaker, found: &mut Vec<Alert>) {
    let hosts = cluster.hosts.iter().filter_map(|host| match host {
        _ if host.unclean => Some((&host.name, Critical, "is lost, and Pacemaker has not fenced it yet")),
        _ => (!host.online).then_some((&host.name, Warning, "is offline in Pacemaker")),
    });
    let failed = cluster.resources.iter().filter(|resource| resource.failed);
    for (subject, severity, text) in
        hosts.chain(failed.map(|resource| (&resource.id, Critical, "has failed in Pacemaker")))
    {
        let alert =
            About { part: Part::Ha, subject, page: "/ha" }.alert(severity, "pacemaker", text.to_owned());
        let alert = alert.of(cluster.hosts.iter().flat_map(|host| served_by(site, &host.name)));
        found.push(alert.advise("A host of its cluster says why:", "pcs status --full"));
    }
}

fn of_server(name: &str, server: &Server) -> Vec<Alert> {
    let about = About { part: Part::Lustre, subject: name, page: "/server" };
    if let Contact::Lost(why) = &server.contact {
        let alert = about.alert(Warning, "lost", format!("does not answer: {why}"));
        return vec![
            alert.advise("See whether it runs, and there:", "systemctl status coordinatool-observer"),
        ];
    }
    let mut found = Vec::new();
    if let Some(health) = server.host.health.as_ref().filter(|health| health.state != "healthy") {
        let alert = about.alert(Critical, "health", format!("Lustre says {}", health.state));
        found.push(alert.advise("It has met a bug of its own or a failing disk. There:", "journalctl -k"));
    }
    for (part, why) in server.sources.iter().filter_map(|(part, source)| Some((part, source.stuck.as_ref()?)))
    {
        found.push(match part.strip_prefix(PLUGIN) {
            Some(plugin) => about
                .alert(Warning, part, format!("its storage plugin {plugin} fails: {why}"))
                .advise("What it said last is shown. Try it there:", "coordinatool-observer plugin NAME"),
            None => about
                .alert(Warning, part, format!("its {part} cannot be read: {why}"))
                .advise("Look for a disk or target that hangs. There:", "journalctl -k"),
        });
    }
    for (part, source) in server.sources.iter().filter(|(_, source)| source.stuck.is_none()) {
        if let Some(problem) = source.lasting_problem() {
            let text = format!("{part} metrics are missing: {problem}");
            let alert = about.alert(Warning, &format!("{part} incomplete"), text);
            found.push(alert.advise(
                "The observer logs the cause. On that server:",
                "journalctl -u coordinatool-observer",
            ));
        }
    }
    for interface in server.network.interfaces.iter().filter(|interface| interface.status == "down") {
        let alert = about.alert(Critical, &interface.nid, format!("the interface {} is down", interface.nid));
        found.push(alert.advise("See to its cable and driver. There:", "lnetctl net show -v"));
    }
    for pool in server.storage.pools.iter().filter(|pool| pool.health != "ONLINE") {
        let severity = if pool.health == "DEGRADED" { Warning } else { Critical };
        let alert = about.alert(severity, &pool.name, format!("the pool {} is {}", pool.name, pool.health));
        found.push(alert.advise("Find the disk. There:", "zpool status -x"));
    }
    found
}

/// A manager knows of a failover before the observers do, and of a target whose observer is down.
fn is_said_to_run(site: &Site, target: &Target) -> bool {
    let Some(group) = site.group_of(target).filter(|group| group.phase == Phase::Running) else {
        return false;
    };
    let Some(host) = &group.location else { return false };
    // The manager also knows first of a restart on the same server.
    let started_at = mounting_resource(group, target).and_then(|resource| resource.on.get(host));
    let read_at = site.servers.get(&target.server).map(|server| server.targets_read_at);
    let is_reading_older =
        started_at.zip(read_at).is_some_and(|(seen, read_at)| read_at <= seconds(seen.since) + 1);
    site.managers.values().all(|manager| manager.contact == Contact::Answers)
        && (target.state == State::Unknown
            || !is_same_host(host.as_str(), &target.server)
            || is_reading_older)
}

fn of_target(site: &Site, target: &Target) -> Vec<Alert> {
    let about = About { part: Part::Lustre, subject: target.name(), page: "/target" };
    let mut found = Vec::new();
    if target.state != State::Mounted
        && !site.is_stopped_deliberately(target)
        && !is_said_to_run(site, target)
    {
        let text = match target.state {
            State::Unmounted => format!("is not mounted; it was on {}", target.server),
            _ if target.server.is_empty() => "is on no server that answers".to_owned(),
            _ => format!("may be down: {} tells nothing of it", target.server),
        };
        // Never "mount it": that is how a target comes to be on two servers.
        let advice =
            "See under High availability why it has not failed over. A client tells whether it answers:";
        found.push(about.alert(Critical, "gone", text).advise(advice, "lfs check servers"));
    }
    if target.recovery().is_some() {
        let alert = about.alert(Warning, "recovery", "is in recovery".to_owned());
        found.push(alert.advise("Wait: it ends when all clients are back, or their time is over.", ""));
    }
    for (what, used) in [("space is", target.space_used()), ("inodes are", target.inodes_used())] {
        let Some(used) = used.filter(|used| *used >= FULL[0]) else { continue };
        let severity = if used >= FULL[1] { Critical } else { Warning };
        let alert =
            about.alert(severity, what, format!("{} of its {what} used", Unit::Share.show(used as f32)));
        let command = format!(
            "lfs find MOUNT --{} {}_UUID",
            if target.kind == Kind::Ost { "ost" } else { "mdt" },
            target.name()
        );
        found.push(alert.advise("Have files deleted or migrated:", &command));
    }
    found
}

fn of_daemon(at: &str, daemon: &Daemon, found: &mut Vec<Alert>) {
    let subject = daemon.status.as_ref().map_or(at, |status| &status.fsname);
    let about = About { part: Part::Hsm, subject, page: "/hsm" };
    if let Contact::Lost(why) = &daemon.contact {
        let alert =
            about.alert(Critical, "lost", format!("the HSM daemon does not answer: {why}")).of([subject]);
        found.push(
            alert.advise(
                "If it is down, nothing is restored. On its host:",
                "systemctl status 'coordinatool@*'",
            ),
        );
    }
    for told in daemon.status.iter().flat_map(|status| &status.alerts) {
        let severity =
            if told.severity == coordinatool_hsm_core::ops::Severity::Critical { Critical } else { Warning };
        let alert = about.alert(severity, &format!("{} {}", told.kind, told.about), told.text.clone());
        found.push(Alert { command: told.command.clone(), ..alert.of([subject]) });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::alerts::{Ledger, Silence};

    #[test]
    fn a_target_on_two_servers_is_told_from_one_that_moves() {
        let mut site = Site::default();
        for (server, now, alerts) in [("x", 100, 0), ("y", 105, 0), ("y", 115, 0), ("x", 120, 1)] {
            crate::site::tests::hear(&mut site, server, now, now, json!([{"name": "a-MDT0000"}]));
            assert_eq!(find(&site).len(), alerts, "{now}");
        }
    }

    fn manager_alerts(alerts: serde_json::Value) -> Vec<Alert> {
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [],
            "groups": [], "commands": [], "alerts": alerts});
        let mut found = Vec::new();
        of_manager(&Site::default(), "m", &serde_json::from_value(status).unwrap(), &mut found);
        found
    }

    #[test]
    fn a_muted_manager_alert_stays_muted_when_it_gains_a_kind_and_its_text_changes() {
        let alert = |kind: &str, text: &str| json!({"kind": kind, "severity": "warning", "object": "oss1", "text": text, "since": 0});
        let mut ledger = Ledger::default();
        let mut old = manager_alerts(json!([alert("unknown", "ipmi does not work")]));
        assert_eq!(ledger.follow(&mut old, true, 100).len(), 1);
        ledger.silence(
            &old[0].key,
            Some(Silence { by: "anna".into(), note: String::new(), muted_until: Some(900) }),
        );
        for text in ["ipmi does not work", "the check of ipmi failed"] {
            let mut new = manager_alerts(json!([alert("fence_device_failing", text)]));
            assert_eq!(ledger.follow(&mut new, true, 200), [], "{text}");
            assert!(new[0].is_muted() && new[0].since == 100, "{text}");
        }
        let mut two = manager_alerts(json!([
            alert("fence_device_failing", "ipmi"),
            alert("fence_device_failing", "pdu")
        ]));
        ledger.follow(&mut two, true, 300);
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
    fn what_a_server_says_concerns_its_file_systems() {
        let unclean =
            json!({"name": "x", "online": false, "standby": false, "maintenance": false, "unclean": true});
        let in_full = json!({"name": "x.example", "online": false, "standby": false, "maintenance": false, "unclean": false});
        for (source, facts, wanted) in [
            ("cluster", json!({"hosts": [in_full]}), "warning: is offline in Pacemaker"),
            ("host", json!({"health": {"state": "healthy"}}), ""),
            ("host", json!({"health": {"state": "LBUG"}}), "critical: Lustre says LBUG"),
            (
                "network",
                json!({"interfaces": [{"nid": "1@tcp", "status": "down"}]}),
                "critical: the interface 1@tcp is down",
            ),
            (
                "storage",
                json!({"pools": [{"name": "p", "health": "DEGRADED"}]}),
                "warning: the pool p is DEGRADED",
            ),
            (
                "cluster",
                json!({"hosts": [unclean]}),
                "critical: is lost, and Pacemaker has not fenced it yet",
            ),
            ("targets", json!({"targets": []}), "critical: is not mounted; it was on x"),
            (
                "targets",
                json!({"targets": [{"name": "a-MDT0000", "inodes": 100, "free_inodes": 1}]}),
                "critical: 99 % of its inodes are used",
            ),
        ] {
            let mut site = Site::default();
            crate::site::tests::hear(&mut site, "x", 1, 1, json!([{"name": "a-MDT0000"}]));
            let mut answer = json!({"sources": {"targets": {"age_seconds": 1}}});
            answer["sources"][source] = json!({"age_seconds": 0, "uptime_ms": 2000, "facts": facts});
            let next = site.servers["x"].next("x", answer.to_string().as_bytes(), 2).unwrap();
            site.update_server("x", next.into(), 2);
            let found = find(&site);
            assert!(found.iter().all(|alert| alert.file_systems.contains("a") && !alert.advice.is_empty()));
            let said: Vec<_> =
                found.iter().map(|alert| format!("{}: {}", word(alert.severity), alert.text)).collect();
            assert_eq!(said.concat(), wanted);
        }
    }
}
