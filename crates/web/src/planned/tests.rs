//! Tests which alerts count as planned, from the responses of observers and managers.

use serde_json::{Value, json};

use super::*;
use crate::alerts::{AlertLedger, AlertSubject, Severity, rules};
use crate::site::manager::Manager;
use crate::site::{ConnectionState, Server};
use crate::time::{HOUR, nanoseconds};

const START: u64 = 1_000_000;
const OST: &str = "a-OST0000";

/// A pair of servers, `x` and `y`. At first, `x` has the only target.
#[derive(Default)]
struct Pair {
    site: Site,
    ledger: AlertLedger,
    schedule: Schedule,
    /// The seconds since [`START`].
    elapsed: u64,
    /// The status that both observers report, or null without Pacemaker.
    pacemaker: Value,
    events: Vec<Value>,
}

impl Pair {
    fn new(pacemaker: Value) -> Self {
        let mut pair = Self { pacemaker, ..Self::default() };
        pair.report("x", json!([{"name": OST}]));
        pair.report("y", json!([]));
        pair.elapsed = 1;
        pair
    }

    fn now(&self) -> u64 {
        START + self.elapsed
    }

    fn report(&mut self, server: &str, targets: Value) {
        self.elapsed += 1;
        let now = self.now();
        let source = |facts: Value| json!({"age_seconds": 0, "uptime_ms": now * 1000, "facts": facts});
        let mut sources = json!({"targets": source(json!({"targets": targets}))});
        if !self.pacemaker.is_null() {
            sources["cluster"] = source(self.pacemaker.clone());
        }

        let response = json!({"sources": sources}).to_string();
        let next = self.site.servers.entry(server.into()).or_default().next(server, response.as_bytes(), now);
        self.site.update_server(server, next.unwrap().into(), now);
    }

    fn unmount(&mut self) {
        self.report("x", json!([]));
        self.report("y", json!([]));
    }

    fn recover_on_y(&mut self) {
        self.report("y", json!([{"name": OST, "recovery": {"status": "RECOVERING"}}]));
    }

    fn serve_on_y(&mut self) {
        let recovery = json!({"status": "COMPLETE", "started_at": self.now() - 1, "duration": 1});
        self.report("y", json!([{"name": OST, "recovery": recovery}]));
    }

    fn power_off(&mut self, name: &str) {
        let mut server = (*self.site.servers[name]).clone();
        server.connection = ConnectionState::Lost("timeout".to_owned());
        self.site.update_server(name, server.into(), self.now());
    }

    /// Adds an event of the HA manager, written as `EVENT OBJECT BY [HOST]`.
    fn record(&mut self, event: &str) {
        let words: Vec<_> = event.split(' ').collect();
        self.elapsed += 1;
        self.events.push(json!({
            "at": nanoseconds(self.now()), "event": words[0], "object": words[1], "by": words[2],
            "host": words.get(3),
        }));
    }

    /// Sets the HA manager's status. `of_x` replaces fields of the host `x`.
    fn manage(&mut self, location: Option<&str>, of_x: Value) {
        let host = |id| {
            json!({"id": id, "address": "", "state": "connected", "detail": "", "since": 0, "active": true,
                "fenced": false, "fencing": "", "self_protected": false})
        };
        let mut x = host("x");
        x.as_object_mut().unwrap().extend(of_x.as_object().unwrap().clone());

        let resource = json!({"id": OST, "kind": "", "parameters": {}, "depth": 0, "on": {}, "failures": [],
            "stopped_by_operator": false});
        let group = json!({"id": OST, "managed": true, "phase": location.map_or("stopped", |_| "running"),
            "waits_for": [], "home": "x", "failover": ["y"], "location": location,
            "stopped_by_operator": false, "resources": [resource]});
        let status = json!({"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "commands": [],
            "hosts": [x, host("y")], "groups": [group], "alerts": []});

        let manager = Manager {
            connection: ConnectionState::Responding,
            status: serde_json::from_value(status).unwrap(),
            events: serde_json::from_value(self.events.clone().into()).unwrap(),
        };
        self.site.managers.insert("m".to_owned(), manager);
    }

    fn schedule(&mut self, objects: &str, start: &str, duration: &str) -> Result<u64, ScheduleError> {
        let form = WorkForm { objects, start, duration, note: "" };
        self.schedule.add(form, "anna", &self.site, START + self.elapsed).map(|work| work.id)
    }

    /// Lets time pass, and returns the kinds of the alerts that would notify. There must be some alert.
    #[track_caller]
    fn unplanned_after(&mut self, seconds: u64) -> Vec<Fault> {
        let mut alerts = rules::find(&self.site);
        assert!(!alerts.is_empty());
        self.ledger.update(&mut alerts, true, START + self.elapsed);

        self.elapsed += seconds;
        mark(&mut alerts, &self.site, &self.schedule, self.now());
        let kinds: BTreeSet<_> =
            alerts.iter().filter(|alert| !alert.is_planned()).map(|one| one.kind).collect();
        kinds.into_iter().collect()
    }

    /// Returns whether an alert about the target would be planned if it were raised now.
    fn expects(&self, kind: Fault) -> bool {
        let alert = AlertSubject::target(OST).graded_alert(kind, Severity::Critical, "rule", "");
        self.expects_alert(alert.with_targets([OST]))
    }

    fn expects_alert(&self, alert: Alert) -> bool {
        let mut alerts = [alert.with_file_systems(["a"]).with_since(self.now())];
        mark(&mut alerts, &self.site, &self.schedule, self.now());
        alerts[0].is_planned()
    }
}

/// Returns the status of a healthy Pacemaker cluster. `of_x` replaces fields of the node `x`.
fn pacemaker(of_x: Value) -> Value {
    fn node(name: &str) -> serde_json::Value {
        json!({"name": name, "online": true, "standby": false, "maintenance": false, "unclean": false})
    }
    let mut x = node("x");
    x.as_object_mut().unwrap().extend(of_x.as_object().unwrap().clone());
    json!({"hosts": [x, node("y")]})
}

#[test]
fn a_move_is_planned_until_it_overruns() {
    let mut pair = Pair::new(Value::Null);
    pair.record("move a-OST0000 anna");
    pair.manage(None, json!({}));
    pair.unmount();
    assert_eq!(pair.unplanned_after(60), []);

    pair.manage(Some("y"), json!({}));
    pair.recover_on_y();
    assert_eq!(pair.unplanned_after(600), []);
    assert_eq!(pair.unplanned_after(300), [Fault::Recovery]);
}

#[test]
fn a_move_explains_neither_other_kinds_of_faults_nor_later_ones() {
    let mut pair = Pair::new(Value::Null);
    pair.record("move a-OST0000 anna");
    pair.manage(Some("y"), json!({}));
    pair.unmount();
    pair.serve_on_y();
    assert!(pair.expects(Fault::TargetStalled) && pair.expects(Fault::HsmDelayed));
    assert!(!pair.expects(Fault::TargetFailed) && !pair.expects(Fault::DoubleMount));

    pair.elapsed += CATCH_UP_SECONDS;
    assert!(!pair.expects(Fault::TargetStalled) && !pair.expects(Fault::HsmDelayed));
}

#[test]
fn a_move_does_not_explain_the_crash_of_the_new_server() {
    for (lost_host, is_planned) in [("y", false), ("x", true)] {
        let mut pair = Pair::new(Value::Null);
        pair.record("move a-OST0000 anna");
        pair.unmount();
        pair.record("running a-OST0000 manager y");
        pair.record(&format!("lost {lost_host} manager"));
        pair.manage(None, json!({}));
        pair.recover_on_y();
        assert_eq!(pair.expects(Fault::Recovery), is_planned, "{lost_host}");
    }
}

#[test]
fn a_move_does_not_explain_that_its_target_goes_down_later() {
    let mut pair = Pair::new(Value::Null);
    pair.record("move a-OST0000 anna");
    pair.manage(Some("y"), json!({}));
    pair.unmount();
    let served = json!([{"name": OST}]);
    for _ in 0..=CATCH_UP_SECONDS {
        pair.report("y", served.clone());
    }

    pair.unmount();
    assert!(!pair.expects(Fault::TargetDown));
}

#[test]
fn a_start_interrupts_only_the_targets_that_were_not_running() {
    for event in ["fs_extend a anna", "fs_start a anna", "start a-OST0000 anna", "site_start c anna"] {
        let mut running = Pair::new(Value::Null);
        running.record(event);
        running.manage(Some("x"), json!({}));
        assert!(!running.expects(Fault::TargetStalled) && !running.expects(Fault::ProbeFailed), "{event}");

        let mut stopped = Pair::new(Value::Null);
        stopped.unmount();
        stopped.record(event);
        stopped.manage(Some("y"), json!({}));
        assert!(stopped.expects(Fault::TargetDown), "{event}");
        stopped.recover_on_y();
        assert!(stopped.expects(Fault::Recovery), "{event}");
    }
}

#[test]
fn only_the_downtime_of_an_mdt_explains_that_files_cannot_be_opened() {
    const MDT: &str = "a-MDT0000";
    for (event, is_planned) in [("move a-OST0000 anna", false), ("fs_stop a anna", true)] {
        let mut pair = Pair::new(Value::Null);
        // A report with the time of the previous one would count as the same reading.
        pair.elapsed += 1;
        pair.report("y", json!([{"name": MDT}]));
        pair.record(event);
        pair.manage(None, json!({}));

        let alert =
            AlertSubject::target("a").graded_alert(Fault::ProbeFailed, Severity::Critical, "probe", "");
        assert_eq!(pair.expects_alert(alert.with_targets([MDT])), is_planned, "{event}");
    }
}

#[test]
fn a_dead_router_is_planned_only_if_all_servers_that_report_it_are_out_of_service() {
    let standby = Pair::new(pacemaker(json!({"standby": true})));
    let mut scheduled = Pair::new(Value::Null);
    scheduled.schedule("x", "", "1h").unwrap();

    for pair in [standby, scheduled] {
        for (servers, is_planned) in [(&["x"][..], true), (&["x", "y"], false)] {
            let mut alert =
                AlertSubject::server("1@tcp").graded_alert(Fault::Network, Severity::Critical, "router", "");
            alert.servers = servers.iter().map(ToString::to_string).collect();
            assert_eq!(pair.expects_alert(alert), is_planned, "{servers:?}");
        }
    }
}

#[test]
fn a_target_that_hangs_on_a_server_without_an_observer_is_not_taken_for_a_failover() {
    let mut pair = Pair::new(Value::Null);
    pair.site.servers.remove("y");
    pair.report("x", json!([]));
    pair.manage(Some("y"), json!({}));

    for (seconds, expected) in [(30, false), (60, true)] {
        let failure = json!({"step": "write", "error": "no response", "lasted_seconds": seconds});
        let facts = json!({"targets": [{"target": OST, "attempts": 1, "failure": failure}]});
        let response = json!({"sources": {"probe": {"age_seconds": 0, "uptime_ms": 1, "facts": facts}}});
        let client = Server::default().next("c", response.to_string().as_bytes(), START + seconds);
        pair.site.update_server("c", client.unwrap().into(), START + seconds);

        let alerts = rules::find(&pair.site);
        assert_eq!(alerts.iter().any(|alert| alert.kind == Fault::ProbeFailed), expected, "{seconds}");
    }
}

#[test]
fn a_move_that_fails_or_follows_a_fault_is_not_planned() {
    let mut failing = Pair::new(Value::Null);
    failing.record("move a-OST0000 anna");
    failing.record("failed a-OST0000 manager y");
    failing.manage(None, json!({}));
    failing.unmount();
    assert_eq!(failing.unplanned_after(0), [Fault::TargetDown]);

    let mut late = Pair::new(Value::Null);
    late.unmount();
    late.unplanned_after(300);
    late.record("move a-OST0000 anna");
    late.manage(None, json!({}));
    assert_eq!(late.unplanned_after(0), [Fault::TargetDown]);
}

#[test]
fn a_deactivated_host_may_be_off_for_a_day_and_its_failback_is_planned() {
    let mut pair = Pair::new(Value::Null);
    for event in ["deactivate x anna", "stop a-OST0000 manager x", "running a-OST0000 manager y"] {
        pair.record(event);
    }
    pair.manage(Some("y"), json!({"active": false}));
    pair.unmount();
    pair.recover_on_y();
    assert_eq!(pair.unplanned_after(60), []);

    pair.serve_on_y();
    pair.record("lost x manager");
    pair.manage(Some("y"), json!({"active": false, "state": "off"}));
    pair.power_off("x");
    assert_eq!(pair.unplanned_after(23 * HOUR), []);
    assert_eq!(pair.unplanned_after(2 * HOUR), [Fault::ServerDown, Fault::ObserverSilent]);

    assert!(!pair.expects(Fault::Recovery));
    pair.record("failback x anna");
    pair.manage(Some("y"), json!({}));
    assert!(pair.expects(Fault::Recovery));
}

#[test]
fn a_reboot_is_planned_and_a_crash_is_not() {
    for (event, unplanned) in [
        ("leaving x manager", &[][..]),
        ("lost x manager", &[Fault::ServerDown, Fault::ObserverSilent, Fault::Recovery]),
    ] {
        let mut pair = Pair::new(Value::Null);
        pair.record(event);
        pair.record("stop a-OST0000 manager x");
        pair.power_off("x");
        pair.recover_on_y();
        pair.manage(Some("y"), json!({"state": "off", "since": nanoseconds(pair.now())}));
        assert_eq!(pair.unplanned_after(60), unplanned, "{event}");
    }
}

#[test]
fn maintenance_is_planned_until_its_end() {
    let mut pair = Pair::new(Value::Null);
    pair.manage(None, json!({"maintenance_until": nanoseconds(START + 4 * HOUR)}));
    pair.unmount();
    assert_eq!(pair.unplanned_after(3 * HOUR), []);
    assert_eq!(pair.unplanned_after(HOUR), [Fault::TargetDown]);
}

#[test]
fn a_standby_in_pacemaker_is_planned_but_a_crash_of_the_partner_is_not() {
    let mut pair = Pair::new(pacemaker(json!({"standby": true})));
    pair.unmount();
    assert_eq!(pair.unplanned_after(600), []);
    pair.recover_on_y();
    assert_eq!(pair.unplanned_after(60), []);

    pair.pacemaker = pacemaker(json!({"standby": true, "online": false}));
    pair.power_off("x");
    pair.serve_on_y();
    assert_eq!(pair.unplanned_after(8 * HOUR), []);

    pair.power_off("y");
    assert!(pair.unplanned_after(0).contains(&Fault::ObserverSilent));
}

#[test]
fn a_move_by_pacemaker_is_planned_only_without_a_failure() {
    let mut with_failed_action = pacemaker(json!({}));
    with_failed_action["failed_actions"] = 1.into();
    for (status, is_planned) in [
        (pacemaker(json!({})), true),
        (pacemaker(json!({"online": false})), false),
        (pacemaker(json!({"standby": true, "unclean": true})), false),
        (with_failed_action, false),
        (Value::Null, false),
    ] {
        let mut pair = Pair::new(status.clone());
        assert!(!pair.expects(Fault::TargetStalled), "{status}");
        pair.unmount();
        assert_eq!(!pair.unplanned_after(60).contains(&Fault::TargetDown), is_planned, "{status}");
        assert!(pair.unplanned_after(300).contains(&Fault::TargetDown), "{status}");
        pair.recover_on_y();
        assert_eq!(!pair.unplanned_after(60).contains(&Fault::Recovery), is_planned, "{status}");
    }
}

#[test]
fn scheduled_work_applies_from_its_start_to_its_end_also_after_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("planned.json");
    for objects in ["x", "a", "x,y", OST, "*"] {
        let mut pair = Pair::new(Value::Null);
        pair.schedule(objects, &(START + HOUR).to_string(), "2h").unwrap();
        crate::files::save(&path, &pair.schedule).unwrap();
        pair.schedule = crate::files::load(&path).unwrap();
        assert!(!pair.expects(Fault::TargetDown), "{objects}");

        pair.elapsed = HOUR;
        pair.report("x", json!([{"name": OST}]));
        pair.unmount();
        assert_eq!(pair.unplanned_after(60), [], "{objects}");
        pair.recover_on_y();
        assert_eq!(pair.unplanned_after(HOUR), [], "{objects}");
        assert!(!pair.expects(Fault::DoubleMount));
        assert_eq!(pair.unplanned_after(HOUR), [Fault::Recovery], "{objects}");
    }
}

#[test]
fn scheduled_work_covers_no_other_server_and_can_be_cancelled() {
    let mut pair = Pair::new(Value::Null);
    pair.schedule("y", "", "1h").unwrap();
    pair.unmount();
    assert_eq!(pair.unplanned_after(0), [Fault::TargetDown]);

    let id = pair.schedule("x", "", "1h").unwrap();
    assert_eq!(pair.unplanned_after(0), []);
    pair.schedule.remove(id).unwrap();
    assert_eq!(pair.unplanned_after(0), [Fault::TargetDown]);
    assert_eq!(pair.schedule.remove(id), Err(ScheduleError::NoSuchWork));
}

#[test]
fn typing_errors_are_rejected() {
    use ScheduleError::*;
    let mut pair = Pair::new(Value::Null);
    for (objects, start, duration, error) in [
        (" , ", "", "1h", NoObjects),
        ("x z", "", "1h", UnknownObject("z".into())),
        ("x[1-", "", "1h", UnknownObject("x[1-".into())),
        ("x", "tomorrow", "1h", InvalidStart("tomorrow".into())),
        ("x", "", "", InvalidDuration("".into())),
        ("x", "", "32d", InvalidDuration("32d".into())),
        ("x", "1000", "1h", InThePast),
    ] {
        assert_eq!(pair.schedule(objects, start, duration), Err(error));
    }
    assert_eq!(pair.schedule, Schedule::default());
}

#[test]
fn a_stored_schedule_of_format_1_loads_completely() {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/web-planned-1.json");
    let mut pair = Pair::new(Value::Null);
    pair.schedule = crate::files::load(sample.as_ref()).unwrap();

    pair.unmount();
    pair.recover_on_y();
    assert_eq!(pair.unplanned_after(HOUR), []);
    assert_eq!(pair.schedule("y", "", "1h"), Ok(8));
}
