//! Tests of the path from the site's state through alerts to incidents.

use serde_json::{Value, json};

use super::*;
use crate::alerts::Severity::{self, Critical, Warning};
use crate::alerts::rules;
use crate::alerts::{Alert, AlertLedger, AlertSubject, Fault, Silence};

use crate::site::manager::Manager;
use crate::site::tests::receive_targets;
use crate::site::{ConnectionState, Site};
use crate::time::time_of_day;

/// Returns an alert of the file system `a`. `name` is its subject, and `place` is `SERVER/TARGET`.
pub(crate) fn alert(name: &str, fault: Fault, severity: Severity, place: &str) -> Alert {
    let (server, target) = place.split_once('/').unwrap();
    let alert = AlertSubject::target(name)
        .graded_alert(fault, severity, "rule", "text")
        .with_targets(target.split_terminator(','))
        .with_file_systems(["a"])
        .with_since(100);
    Alert { servers: vec![server.to_owned()], ..alert }
}

pub(crate) fn muted(alert: Alert) -> Alert {
    Alert {
        silence: Some(Silence { by: "admin".into(), note: String::new(), muted_until: Some(999) }),
        ..alert
    }
}

fn subjects(groups: &[AlertGroup]) -> Vec<String> {
    groups
        .iter()
        .map(|group| group.iter().map(|alert| &*alert.subject).collect::<Vec<_>>().join(" "))
        .collect()
}

fn timeline(record: &IncidentRecord) -> Vec<String> {
    record.timeline.iter().map(|step| format!("{} {}", step.at, step.text)).collect()
}

#[test]
fn alerts_are_grouped_under_their_cause_and_ordered_by_impact_in_any_input_order() {
    let mut alerts = vec![
        alert("full", Fault::TargetFull, Critical, "x/0"),
        alert("filling", Fault::TargetFull, Warning, "z/3"),
        alert("no-objects", Fault::TargetAvoided, Warning, "x/0"),
        alert("disk", Fault::Storage, Warning, "x/0,1"),
        alert("stalled", Fault::TargetStalled, Critical, "x/1"),
        alert("blocked", Fault::ReadBlocked, Warning, "x/"),
        alert("slow-elsewhere", Fault::TargetSlow, Warning, "y/2"),
        alert("certificate", Fault::Other, Warning, "x/"),
    ];
    for _ in 0..alerts.len() {
        alerts.rotate_left(1);
        let expected = ["disk stalled blocked no-objects", "full filling", "slow-elsewhere", "certificate"];
        assert_eq!(subjects(&group(alerts.clone())), expected);
    }
}

#[test]
fn an_alert_does_not_inherit_the_cause_of_a_similar_one() {
    let mut alerts = vec![alert("down", Fault::ServerDown, Critical, "x/")];
    alerts
        .extend(["x", "y", "z"].map(|name| alert(name, Fault::ObserverSilent, Warning, &format!("{name}/"))));
    assert_eq!(subjects(&group(alerts)), ["down x", "y z"]);
}

#[test]
fn a_stored_journal_of_format_1_loads_completely() {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/web-incidents-1.json");
    let mut journal: IncidentJournal = crate::files::load(sample.as_ref()).unwrap();
    let incidents = journal.update(group(vec![alert("new", Fault::Other, Warning, "x/")]), false, 100);
    let crash = &incidents.records[2];
    assert_eq!((crash.cause.fault, &*crash.cause.subject, crash.ended), (Fault::ServerDown, "oss2", None));
    assert_eq!(crash.timeline.len(), 13);
    assert_eq!(incidents.records[1].ended, Some(1_798_346_289));
    assert_eq!(incidents.open[0].record.id, IncidentId(4));
}

#[test]
fn a_muted_cause_does_not_hide_a_new_effect() {
    let disk = muted(alert("disk", Fault::Storage, Warning, "x/0"));
    assert!(group(vec![disk.clone()])[0].is_muted());
    let groups = group(vec![disk, alert("down", Fault::TargetDown, Critical, "x/0")]);
    assert!(groups[0].needs_attention() && !groups[0].is_muted() && groups[0].severity() == Critical);
}

#[test]
fn an_incident_keeps_its_id_and_its_deepest_cause() {
    let slow = |severity| alert("slow", Fault::TargetSlow, severity, "x/0");
    let disk = || alert("disk", Fault::Storage, Warning, "x/0").with_since(90);
    let mut journal = IncidentJournal::default();
    for (now, alerts, is_complete, expected) in [
        (100, vec![slow(Warning)], true, (1, "slow", None)),
        (110, vec![slow(Critical)], true, (1, "slow", None)),
        (120, vec![slow(Critical), disk()], true, (1, "disk", None)),
        (130, vec![], false, (1, "disk", None)),
        (140, vec![slow(Warning)], true, (1, "disk", None)),
        (150, vec![], true, (1, "disk", Some(150))),
        (160, vec![disk().with_since(160)], true, (1, "disk", None)),
        (170, vec![], true, (1, "disk", Some(170))),
        (900, vec![disk()], true, (2, "disk", None)),
    ] {
        journal = serde_json::from_str(&serde_json::to_string(&journal).unwrap()).unwrap();
        let incidents = journal.update(group(alerts), is_complete, now);
        let last = incidents.records.last().unwrap();
        assert_eq!((last.id.0, &*last.cause.subject, last.ended), expected, "{now}");
    }
    let first = &journal.update(Vec::new(), true, 910).records[0];
    assert_eq!((first.began, first.severity), (90, Critical));
    assert_eq!(
        timeline(first)[..4],
        ["90 disk: text", "100 slow: text", "140 Cleared: disk: text", "150 Cleared: slow: text"]
    );
}

#[test]
fn two_incidents_merge_when_their_common_cause_appears() {
    let mut alerts =
        vec![alert("a", Fault::TargetSlow, Warning, "x/0"), alert("b", Fault::TargetSlow, Warning, "y/1")];
    let mut journal = IncidentJournal::default();
    assert_eq!(journal.update(group(alerts.clone()), true, 100).open.len(), 2);
    alerts.push(alert("array", Fault::Storage, Warning, "x/0,1"));
    let merged = journal.update(group(alerts.clone()), true, 110);
    assert_eq!(timeline(&merged.records[1]), ["100 b: text", "110 Continued in incident 1"]);
    assert_eq!(journal.update(group(alerts), true, 120).open[0].record.id, IncidentId(1));
    assert!(!journal.has_new_steps(&merged));
}

#[test]
fn the_journal_is_bounded() {
    let many = |fault| (0..2000).map(|n| alert(&n.to_string(), fault, Warning, &format!("x/{n}"))).collect();
    let incidents = IncidentJournal::default().update(group(many(Fault::TargetFull)), true, 100);
    assert_eq!((incidents.open.len(), incidents.records[0].timeline.len()), (1, journal::MAX_STEPS));
    let mut journal = IncidentJournal::default();
    assert_eq!(journal.update(group(many(Fault::Other)), true, 100).records.len(), 2000);
    assert_eq!(journal.update(Vec::new(), true, 110).records.len(), 500);
}

/// A site with the state that the publisher keeps.
#[derive(Default)]
struct Monitor {
    site: Site,
    ledger: AlertLedger,
    journal: IncidentJournal,
}

impl Monitor {
    #[track_caller]
    fn only_incident(&mut self, now: u64) -> Incident {
        self.site.recorded = now;
        let mut alerts = rules::find(&self.site);
        self.ledger.update(&mut alerts, true, now);
        let mut open = self.journal.update(group(alerts), true, now).open;
        assert_eq!(open.len(), 1, "{open:#?}");
        open.remove(0)
    }

    fn lose_observer(&mut self, name: &str, now: u64) {
        let mut server = (*self.site.servers[name]).clone();
        server.connection = ConnectionState::Lost("timeout".to_owned());
        self.site.update_server(name, server.into(), now);
    }

    /// Sets the manager's state of the host `x`, and the location of the group that normally runs there.
    fn set_manager(&mut self, state: &str, location: Option<&str>, alerts: Value, events: &[Value]) {
        let host = |id: &str, state: &str| {
            json!({"id": id, "address": "", "state": state, "detail": "", "since": 0, "active": true,
                "fenced": false, "fencing": "", "self_protected": false})
        };
        let resource = json!({"id": MDT, "kind": "", "parameters": {}, "depth": 0, "on": {}, "failures": [],
            "stopped_by_operator": false});
        let group = json!({"id": MDT, "managed": true, "phase": location.map_or("unknown", |_| "running"),
            "waits_for": [], "home": "x", "failover": ["y"], "location": location,
                "stopped_by_operator": false,
            "resources": [resource]});
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "commands": [],
            "hosts": [host("x", state), host("y", "connected")], "groups": [group], "alerts": alerts});
        let manager = Manager {
            connection: ConnectionState::Responding,
            status: serde_json::from_value(status).unwrap(),
            events: serde_json::from_value(events.into()).unwrap(),
        };
        self.site.managers.insert("m".to_owned(), manager);
    }
}

const MDT: &str = "a-MDT0000";

#[test]
fn a_silent_observer_is_one_alert_and_critical_only_without_a_cluster_manager() {
    let mut monitor = Monitor::default();
    let targets = (0..30).map(|index| json!({"name": format!("a-OST{index:04x}")})).collect();
    receive_targets(&mut monitor.site, "x", 100, 100, targets);
    monitor.lose_observer("x", 118);
    let alerts = monitor.only_incident(118).alerts;
    assert_eq!((alerts.effects.len(), alerts.severity(), alerts.cause.since()), (0, Critical, 100));
    assert!(alerts.cause.text.contains("a-OST0002 and 27 more"), "{}", alerts.cause.text);

    monitor.set_manager("connected", Some("x"), json!([]), &[]);
    let alerts = monitor.only_incident(120).alerts;
    assert!(alerts.severity() == Warning && alerts.cause.text.contains("only monitoring is affected"));
}

#[test]
fn a_target_is_down_while_its_rebooted_server_has_no_observer() {
    let mut monitor = Monitor::default();
    receive_targets(&mut monitor.site, "x", 100, 100, json!([{"name": MDT}]));
    monitor.lose_observer("x", 118);
    monitor.set_manager("connected", None, json!([]), &[]);

    let groups = group(rules::find(&monitor.site));
    let causes: Vec<_> = groups.iter().map(|group| (group.cause.kind, group.severity())).collect();
    assert_eq!(causes, [(Fault::TargetDown, Critical), (Fault::ObserverSilent, Warning)]);
}

#[test]
fn a_failover_is_one_incident_with_a_timeline() {
    let event = |at: i64, event: &str, comment: &str| {
        json!({"at": at * 1_000_000_000, "event": event,
        "object": "x", "by": "manager", "comment": comment})
    };
    let reported = |kind: &str, severity: &str, object: &str| {
        json!({"kind": kind, "severity": severity,
        "object": object, "text": kind, "since": 0})
    };
    let events = [
        event(10, "lost", "no response for 8.0 s"),
        event(20, "connected", ""),
        event(110, "lost", "no response for 8.0 s"),
        event(113, "fence", "off"),
    ];
    let mut monitor = Monitor::default();
    receive_targets(&mut monitor.site, "x", 100, 100, json!([{"name": MDT}]));
    let alerts = json!([reported("host_lost", "critical", "x"), reported("group_down", "critical", MDT)]);
    monitor.set_manager("lost", None, alerts, &events[..3]);
    let cause = monitor.only_incident(110).alerts.cause;
    assert_eq!((cause.severity, cause.since()), (Critical, 102));
    assert!(
        cause.text.ends_with("not been fenced yet. Unavailable until failover: a-MDT0000."),
        "{}",
        cause.text
    );

    monitor.lose_observer("x", 118);
    let alerts =
        json!([reported("host_fenced", "warning", "x"), reported("no_failover_host", "warning", "y")]);
    monitor.set_manager("off", Some("y"), alerts, &events);
    let recovery =
        json!({"status": "RECOVERING", "connected_clients": 3, "total_clients": 5, "time_remaining": 20});
    receive_targets(&mut monitor.site, "y", 120, 120, json!([{"name": MDT, "recovery": recovery}]));
    let alerts = monitor.only_incident(120).alerts;
    assert_eq!((alerts.severity(), alerts.effects.len()), (Warning, 4));
    let [crashed, fenced] = [102, 113].map(|at| time_of_day(at, 120));
    let expected = format!(
        "the server stopped responding at {crashed} and was fenced (powered off) at {fenced}. \
         Failover succeeded: a-MDT0000 is in recovery on y, 3 of 5 clients, about 20 s left. \
         Clients wait until recovery ends."
    );
    assert_eq!(alerts.cause.text, expected);

    let recovery = json!({"status": "COMPLETE", "started_at": 116, "duration": 11});
    let events =
        receive_targets(&mut monitor.site, "y", 130, 130, json!([{"name": MDT, "recovery": recovery}]));
    assert_eq!((&*events[0].what, events[0].at), ("recovered", 127));
    let record = monitor.only_incident(130).record;
    assert_eq!(record.id, IncidentId(1));
    let expected = [
        "102 x stopped responding",
        "113 x was fenced (powered off)",
        "120 a-MDT0000 is mounted on y",
        "127 a-MDT0000 completed recovery and serves clients",
    ];
    assert_eq!(timeline(&record), expected);

    monitor.site.managers.get_mut("m").unwrap().connection = ConnectionState::Lost("timeout".to_owned());
    assert_eq!(monitor.site.outages()[0].since, Some(102), "the outage must outlast the manager");
}

#[test]
fn only_a_server_that_was_lost_has_stopped_responding() {
    let event = |at: i64, event: &str, by: &str| json!({"at": at * 1_000_000_000, "event": event, "object": "x", "by": by});
    let fenced = [event(112, "fencing", "anna"), event(113, "fence", "manager")];
    for (earlier, expected) in [
        (event(20, "connected", "manager"), "112 x was taken down by an operator"),
        (event(110, "lost", "manager"), "110 x stopped responding"),
    ] {
        let mut monitor = Monitor::default();
        receive_targets(&mut monitor.site, "x", 100, 100, json!([{"name": MDT}]));
        monitor.set_manager("off", None, json!([]), &[&[earlier], &fenced[..]].concat());

        assert_eq!(
            timeline(&monitor.only_incident(114).record),
            [expected, "113 x was fenced (powered off)"]
        );
    }
}

#[test]
fn a_failover_by_pacemaker_is_one_incident() {
    let mut monitor = Monitor::default();
    receive_targets(&mut monitor.site, "x", 100, 100, json!([{"name": MDT}]));
    monitor.lose_observer("x", 110);
    for (now, unclean, targets, severity, expected) in [
        (120, true, json!([]), Critical, "has not been fenced yet. Unavailable until failover: a-MDT0000."),
        (
            130,
            false,
            json!([{"name": MDT}]),
            Warning,
            "Failover succeeded: a-MDT0000 is serving clients on y.",
        ),
    ] {
        let host =
            json!({"name": "x", "online": false, "standby": false, "maintenance": false, "unclean": unclean});
        let source = |facts| json!({"age_seconds": 0, "uptime_ms": now, "facts": facts});
        let sources = json!({"cluster": source(json!({"hosts": [host]})),
            "targets": source(json!({"targets": targets}))});
        let response = json!({"sources": sources}).to_string();
        let server = crate::site::Server::default().next("y", response.as_bytes(), now).unwrap();
        monitor.site.update_server("y", server.into(), now);
        let alerts = monitor.only_incident(now).alerts;
        assert!(alerts.severity() == severity && alerts.cause.text.ends_with(expected), "{alerts:#?}");
    }
}
