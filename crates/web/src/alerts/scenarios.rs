//! Tests the first incident that each fault of a small site causes, in simulated time.

use std::sync::Arc;

use serde_json::{Value, json};

use super::Severity::{Critical, Warning};
use super::recurring_errors::{self, RecurringErrors};
use super::{Fault, Severity, rules};
use crate::incidents::group;
use crate::site::checks::{CheckKind, CheckState};
use crate::site::slowdowns::SlowOperation;
use crate::site::{ConnectionState, Site, quotas};

const MDT: &str = "a-MDT0000";
const OST0: &str = "a-OST0000";
const OST1: &str = "a-OST0001";

/// Changes the facts of one reading, by host and source.
type Change = fn(&mut Value);
/// The kind and the subject of an incident's cause, and the incident's severity.
type Incident = (Fault, String, Severity);

/// The server `s1` has the MDT and an OST, `s2` has another OST on ZFS, and the client `c` probes them.
struct Simulation {
    site: Site,
    now: u64,
    /// The current counters of all hosts, nested in the same way as the result of `healthy_facts`.
    totals: Value,
    /// When the current phase of the test began.
    phase_start: u64,
}

/// Returns the readings of a site without faults, by host and source. A key that ends with `+` has the
/// increase of a counter within one reading.
fn healthy_facts() -> Value {
    let target = |name, operation: &str| {
        json!({"name": name, "size_kilobytes": 100, "available_kilobytes": 70, "backend": "zfs",
            "device": "p/t", "operations": {format!("{operation}+"): [500, 500 * 4000]}})
    };
    let probe = |name| {
        json!({"target": name, "attempts+": 1, "age_seconds": 0,
            "timing": {"request_seconds": 0.001, "write_seconds": 0.1}})
    };
    let server = |targets| {
        json!({"targets": {"targets": targets}, "host": {}, "network": {}, "usage": {}, "storage": {},
            "kernel": {}})
    };

    let mut facts = json!({
        "s1": server(json!([target(MDT, "open"), target(OST0, "read")])),
        "s2": server(json!([target(OST1, "read")])),
        "c": {"probe": {"targets": [probe(MDT), probe(OST0), probe(OST1)]}, "network": {}, "kernel": {}},
    });
    facts["s1"]["targets"]["mgs_of"] = json!(["a"]);
    facts["s2"]["storage"]["components"] = json!([
        {"id": "zfs:p", "kind": "pool", "name": "p", "depends_on": ["v"]},
        {"id": "v", "kind": "vdev", "depends_on": ["vdb"]},
        {"id": "vdb", "kind": "disk"},
    ]);
    facts["s2"]["disks"] = json!({"pools": {OST1: {"name": "p", "state": "ONLINE"}},
        "devices": {"vdb": {"completed+": 100, "busy_ms+": 200, "wait_ms": 0, "in_flight": 1}}});
    facts
}

/// Adds each increase in `facts` (a key that ends with `+`) to its counter in `totals`. Returns a copy of
/// `facts` that has the counters in place of the increases.
fn accumulate(facts: &Value, totals: &mut Value) -> Value {
    fn add(increase: &Value, total: &Value) -> Value {
        match increase.as_array() {
            Some(all) => all.iter().enumerate().map(|(index, one)| add(one, &total[index])).collect(),
            None => json!(increase.as_u64().unwrap() + total.as_u64().unwrap_or(0)),
        }
    }

    let mut result = facts.clone();
    for (index, item) in facts.as_array().into_iter().flatten().enumerate() {
        result[index] = accumulate(item, &mut totals[index.to_string()]);
    }
    for (key, value) in facts.as_object().into_iter().flatten() {
        if let Some(counter) = key.strip_suffix('+') {
            totals[key] = add(value, &totals[key]);
            result.as_object_mut().unwrap().remove(key);
            result[counter] = totals[key].clone();
        } else {
            result[key] = accumulate(value, &mut totals[key]);
        }
    }
    result
}

impl Simulation {
    fn new() -> Self {
        let mut simulation =
            Self { site: Site::default(), now: 1_000_000, totals: json!({}), phase_start: 0 };
        assert_eq!(simulation.run(100, |_| {}), []);
        simulation
    }

    /// Returns the incidents after `seconds`.
    fn run(&mut self, seconds: u64, change: impl Fn(&mut Value)) -> Vec<Incident> {
        self.phase_start = self.now;
        for _ in 0..seconds / 10 {
            self.now += 10;
            let mut facts = healthy_facts();
            change(&mut facts);
            self.receive(&facts);
        }

        let groups = group(rules::find(&self.site)).into_iter();
        groups.map(|group| (group.cause.kind, group.cause.subject.clone(), group.severity())).collect()
    }

    fn receive(&mut self, facts: &Value) {
        let facts = accumulate(facts, &mut self.totals);
        for (host, sources) in facts.as_object().unwrap() {
            let mut response = json!({});
            for (source, facts) in sources.as_object().unwrap() {
                response["sources"][source] =
                    json!({"age_seconds": 0, "uptime_ms": self.now * 1000, "facts": facts});
            }
            let server = self.site.servers.entry(host.clone()).or_default();
            let next = server.next(host, response.to_string().as_bytes(), self.now).unwrap();
            self.site.update_server(host, next.into(), self.now);
        }
        Arc::make_mut(&mut self.site.health).assess(&self.site.servers, self.now);
        self.site.exceeded_quotas = quotas::find_exceeded(&self.site, self.now).into();
    }

    fn check(&self, kind: CheckKind) -> CheckState {
        self.site.checks("a").into_iter().find(|check| check.kind == kind).unwrap().state
    }
}

/// `index` is 0 for the MDT, and 1 or 2 for the OSTs.
fn target(facts: &mut Value, index: usize) -> &mut Value {
    let (host, index) = if index < 2 { ("s1", index) } else { ("s2", 0) };
    &mut facts[host]["targets"]["targets"][index]
}

fn fail_probe(facts: &mut Value, index: usize, step: &str) {
    let result = &mut facts["c"]["probe"]["targets"][index];
    result["timing"] = Value::Null;
    result["failure"] = json!({"step": step, "error": "no response", "lasted_seconds": 60});
}

fn set_probe_time(facts: &mut Value, index: usize, step: &str, seconds: f64) {
    facts["c"]["probe"]["targets"][index]["timing"][step] = json!(seconds);
}

fn set_ost_load(facts: &mut Value, requests: u64, latency_ms: u64) {
    for index in [1, 2] {
        target(facts, index)["operations"]["read+"] = json!([requests, requests * latency_ms * 1000]);
        target(facts, index)["operations"]["read_bytes+"] = json!([requests, requests << 20]);
    }
}

fn disconnect(facts: &mut Value, host: &str, state: &str, targets: &[&str]) {
    let connections =
        targets.iter().map(|target| json!({"target": target, "owner": "client", "state": state}));
    facts[host]["network"]["disconnected"] = connections.collect();
}

fn log(facts: &mut Value, host: &str, kind: &str, device: Option<&str>) {
    facts[host]["kernel"]["faults"] =
        json!([{"kind": kind, "device": device, "age_seconds": 0, "quiet_seconds": 0}]);
}

fn set_routes(facts: &mut Value, states: &[&str]) {
    let routes = (1..)
        .zip(states)
        .map(|(n, state)| json!({"net": "o2ib7", "gateway": format!("{n}@tcp"), "state": state}));
    facts["s1"]["network"]["routes"] = routes.collect();
}

fn set_quota(facts: &mut Value, used_kilobytes: u64, is_enforced: bool) {
    facts["s1"]["usage"]["quotas"] = json!([{"file_system": "a", "kind": "user", "targets": [OST0],
        "usage": [[7, [used_kilobytes, 1]]], "is_space_enforced": is_enforced,
        "space_limits": [[7, [50_000, 100_000, 0]]], "file_limits": []}]);
}

/// The user 7 has no limit in the file system, and the default limit in the pool `flash`.
fn set_pool_quota(facts: &mut Value, granted_kilobytes: u64, is_enforced: bool) {
    set_quota(facts, granted_kilobytes, is_enforced);
    let table = &mut facts["s1"]["usage"]["quotas"][0];
    table["space_limits"] = json!([]);
    table["pools"] = json!([{"name": "flash", "granted": [[0, 900_000], [7, granted_kilobytes]],
        "limits": [[0, [0, 100_000, 604_800]], [7, [0, 0, 1_u64 << 48]]]}]);
}

#[test]
fn each_fault_is_one_incident_within_90_seconds() {
    // Each case is a change to the healthy readings, and the kind, subject and severity of its incident.
    let cases: &[(Change, Fault, &str, Severity)] = &[
        (|facts| fail_probe(facts, 2, "write"), Fault::ProbeFailed, OST1, Critical),
        (
            |facts| (0..3).for_each(|index| fail_probe(facts, index, "open")),
            Fault::ProbeFailed,
            MDT,
            Critical,
        ),
        (
            |facts| (1..3).for_each(|index| fail_probe(facts, index, "open")),
            Fault::ProbeFailed,
            "a",
            Critical,
        ),
        (|facts| set_probe_time(facts, 2, "request_seconds", 2.0), Fault::ProbeSlow, OST1, Warning),
        (|facts| set_probe_time(facts, 2, "write_seconds", 4.0), Fault::ProbeSlow, OST1, Warning),
        (|facts| set_probe_time(facts, 2, "open_seconds", 25.0), Fault::ProbeSlow, "a", Warning),
        (
            |facts| (0..3).for_each(|index| set_probe_time(facts, index, "open_seconds", 25.0)),
            Fault::ProbeSlow,
            MDT,
            Warning,
        ),
        (
            |facts| {
                disconnect(facts, "c", "DISCONN", &[OST1]);
                fail_probe(facts, 2, "request");
            },
            Fault::TargetUnreachable,
            OST1,
            Critical,
        ),
        (|facts| disconnect(facts, "c", "CONNECTING", &[MDT, OST0, OST1]), Fault::Network, "c", Critical),
        (|facts| disconnect(facts, "c", "DEACTIVATED", &[OST1]), Fault::TargetAvoided, OST1, Warning),
        (
            |facts| {
                facts["s1"]["targets"]["restrictions"] = json!([{"target": OST1, "reason": "deactivated"}])
            },
            Fault::TargetAvoided,
            OST1,
            Warning,
        ),
        (|facts| set_routes(facts, &["down"]), Fault::Network, "1@tcp", Critical),
        (|facts| set_routes(facts, &["up", "down"]), Fault::Network, "2@tcp", Warning),
        (
            |facts| {
                facts["s2"]["disks"]["pools"][OST1]["state"] = json!("SUSPENDED");
                fail_probe(facts, 2, "write");
            },
            Fault::Storage,
            "s2",
            Critical,
        ),
        (
            |facts| facts["s2"]["disks"]["pools"][OST1]["syncing_txg"] = json!(9),
            Fault::TargetStalled,
            OST1,
            Critical,
        ),
        (
            |facts| facts["s2"]["disks"]["devices"]["vdb"]["completed+"] = json!(0),
            Fault::TargetStalled,
            OST1,
            Critical,
        ),
        (
            |facts| {
                facts["s2"]["disks"]["devices"]["vdb"]["completed+"] = json!(20);
                facts["s2"]["disks"]["devices"]["vdb"]["busy_ms+"] = json!(9000);
            },
            Fault::TargetSlow,
            OST1,
            Warning,
        ),
        (
            |facts| {
                facts["s2"]["storage"]["pools"] = json!([{"name": "p", "health": "ONLINE"}]);
                facts["s2"]["storage"]["components"][0]["statistics"] = json!({"data_errors": 7});
            },
            Fault::Storage,
            "s2",
            Critical,
        ),
        (
            |facts| {
                log(facts, "s2", "lbug", None);
                fail_probe(facts, 2, "write");
            },
            Fault::Kernel,
            "s2",
            Critical,
        ),
        (|facts| log(facts, "s2", "disk_error", Some("vdb")), Fault::IoErrors, "s2", Warning),
        (
            |facts| {
                log(facts, "s2", "disk_error", Some("vdb"));
                fail_probe(facts, 2, "write");
            },
            Fault::IoErrors,
            "s2",
            Critical,
        ),
        (|facts| log(facts, "s2", "bad_checksum", None), Fault::BadChecksums, "s2", Warning),
        (|facts| log(facts, "s1", "hung_threads", None), Fault::HungThreads, "s1", Warning),
        (|facts| log(facts, "s1", "a_future_kind", None), Fault::Kernel, "s1", Warning),
        (
            |facts| facts["s1"]["host"]["queue_waits"]["mdt+"] = json!([10, 50_000_000]),
            Fault::ServerOverloaded,
            "s1",
            Warning,
        ),
        (
            |facts| target(facts, 0)["recovery"] = json!({"status": "WAITING", "time_waited": 7200}),
            Fault::Recovery,
            MDT,
            Critical,
        ),
        (
            |facts| {
                facts["s1"]["host"]["queue_waits"]["mdt+"] = json!([5000, 9_000_000]);
                facts["s1"]["host"]["rate_limited"] = json!(["mdt"]);
            },
            Fault::ServerOverloaded,
            "s1",
            Warning,
        ),
        (
            |facts| {
                facts["s2"]["network"]["tcp_segments+"] = json!([1000, 150]);
                target(facts, 2)["operations"]["read+"] = json!([10, 12_000_000]);
            },
            Fault::Network,
            "s2",
            Warning,
        ),
        (|facts| facts["s1"]["targets"]["mgs_of"] = json!([]), Fault::MgsDown, "a", Warning),
        (|facts| target(facts, 2)["available_kilobytes"] = json!(25), Fault::TargetImbalance, OST1, Warning),
        (
            |facts| {
                facts["s1"]["usage"]["quotas"] = json!([{"file_system": "a", "kind": "project",
                    "is_usage_unavailable": true, "granted": [[77, [100_000, 0]]],
                    "space_limits": [[77, [0, 100_000, 0]]], "file_limits": []}]);
            },
            Fault::QuotaExceeded,
            "a",
            Warning,
        ),
        (|facts| set_quota(facts, 99_000, true), Fault::QuotaExceeded, "a", Warning),
        (|facts| set_pool_quota(facts, 99_000, true), Fault::QuotaExceeded, "a", Warning),
    ];

    for (number, (change, kind, subject, severity)) in cases.iter().enumerate() {
        let mut simulation = Simulation::new();
        assert_eq!(simulation.run(90, change), [(*kind, (*subject).to_owned(), *severity)], "case {number}");
        assert_eq!(simulation.run(150, |_| {}), [], "after case {number}");
    }
}

#[test]
fn a_failed_disk_is_the_cause_of_the_io_errors_that_were_logged_before() {
    let mut simulation = Simulation::new();
    simulation.run(10, |facts| {
        log(facts, "s2", "disk_error", Some("vdb"));
        facts["s2"]["kernel"]["faults"][0]["age_seconds"] = json!(60);
        facts["s2"]["storage"]["components"][2]["state"] = json!("failed");
    });

    let groups = group(rules::find(&simulation.site));
    let kinds: Vec<Vec<_>> =
        groups.iter().map(|group| group.iter().map(|alert| alert.kind).collect()).collect();
    assert_eq!(kinds, [[Fault::Storage, Fault::IoErrors]]);
}

#[test]
fn harmless_states_raise_nothing() {
    let cases: &[Change] = &[
        |facts| {
            set_ost_load(facts, 5000, 400);
            set_probe_time(facts, 2, "write_seconds", 9.0);
            set_probe_time(facts, 0, "request_seconds", 0.8);
            facts["s2"]["host"]["queue_waits"]["ost_io+"] = json!([10, 50_000_000]);
            facts["s2"]["disks"]["pools"][OST1]["syncing_txg+"] = json!(1);
        },
        |facts| log(facts, "s2", "disk_error", Some("sr0")),
        |facts| facts["s2"]["network"]["tcp_segments+"] = json!([100_000, 900]),
        |facts| facts["s2"]["network"]["tcp_segments+"] = json!([20, 10]),
        |facts| log(facts, "c", "hung_threads", None),
        |facts| set_routes(facts, &["up"]),
        |facts| set_quota(facts, 60_000, true),
        |facts| set_quota(facts, 200_000, false),
        |facts| set_pool_quota(facts, 90_000, true),
        |facts| set_pool_quota(facts, 200_000, false),
        |facts| target(facts, 2)["available_kilobytes"] = json!(35),
    ];
    for (number, change) in cases.iter().enumerate() {
        let mut simulation = Simulation::new();
        for _ in 0..20 {
            assert_eq!(simulation.run(10, change), [], "case {number}");
        }
    }
}

#[test]
fn a_target_that_load_slows_down_is_named_without_an_alert() {
    let cases: &[(Change, Option<SlowOperation>)] = &[
        (|facts| set_ost_load(facts, 5000, 100), Some(SlowOperation::Read)),
        (|facts| set_probe_time(facts, 2, "write_seconds", 1.3), Some(SlowOperation::ProbeWrite)),
        (|facts| set_probe_time(facts, 2, "request_seconds", 0.2), Some(SlowOperation::ProbeRequest)),
        // These latencies are much higher than usual, but still too low for users to notice.
        (|facts| set_ost_load(facts, 5000, 30), None),
        (|facts| set_probe_time(facts, 2, "write_seconds", 0.8), None),
    ];

    for (number, (change, expected)) in cases.iter().enumerate() {
        let mut simulation = Simulation::new();
        simulation.run(600, |_| {});
        assert_eq!(simulation.run(60, change), [], "case {number}");
        let slowdown = simulation.site.slowdowns("a").into_iter().find(|slowdown| slowdown.target == OST1);
        assert_eq!(slowdown.map(|slowdown| slowdown.operation), *expected, "case {number}");

        simulation.run(60, |_| {});
        assert_eq!(simulation.site.slowdowns("a"), [], "after case {number}");
    }
}

#[test]
fn one_stalled_probe_is_a_slowdown_and_one_deactivated_connection_is_an_alert() {
    let mut simulation = Simulation::new();
    simulation.run(10, |facts| set_probe_time(facts, 2, "write_seconds", 9.0));
    assert_eq!(simulation.run(10, |_| {}), []);
    assert_eq!(simulation.site.slowdowns("a")[0].target, OST1);

    let incidents = simulation.run(10, |facts| disconnect(facts, "c", "DEACTIVATED", &[OST1]));
    assert_eq!(incidents, [(Fault::TargetAvoided, OST1.to_owned(), Warning)]);
}

#[test]
fn recurring_errors_are_named_without_an_alert_unless_a_failover_explains_them() {
    let log_errors = |facts: &mut Value| {
        let message = |target, age| json!({"target": target, "age_seconds": age, "quiet_seconds": 0});
        facts["c"]["kernel"]["recurring"] = json!([message(Some(OST1), 20), message(Some("b-OST0000"), 90)]);
        facts["s2"]["kernel"]["recurring"] = json!([message(None, 30)]);
    };

    let mut simulation = Simulation::new();
    assert_eq!(simulation.run(10, log_errors), []);
    let errors = |host: &str, targets, age| RecurringErrors {
        host: host.to_owned(),
        targets,
        since: simulation.now - age,
    };
    let expected = [errors("s2", [].into(), 30), errors("c", [OST1.to_owned()].into(), 20)];
    assert_eq!(recurring_errors::find(&simulation.site, "a"), expected);

    simulation.run(10, |facts| {
        log_errors(facts);
        target(facts, 2)["recovery"] = json!({"status": "RECOVERING"});
    });
    assert_eq!(recurring_errors::find(&simulation.site, "a"), []);
}

#[test]
fn only_a_local_error_that_lasts_raises_an_alert() {
    for (age, is_local_error, expected) in [
        (4200, true, vec![(Fault::RecurringErrors, "s1".to_owned(), Warning)]),
        (60, true, vec![]),
        (3000, false, vec![]),
    ] {
        let message =
            json!({"target": MDT, "age_seconds": age, "quiet_seconds": 0, "is_local_error": is_local_error});
        assert_eq!(
            Simulation::new().run(10, |facts| facts["s1"]["kernel"]["recurring"] = json!([message])),
            expected
        );
    }
}

#[test]
fn failing_creations_are_critical_if_no_ost_is_left() {
    let restrict = |facts: &mut Value, reasons: &[&str]| {
        let restrictions =
            [OST0, OST1].iter().zip(reasons).map(|(ost, reason)| json!({"target": ost, "reason": reason}));
        facts["s1"]["targets"]["restrictions"] = restrictions.collect();
    };
    let kinds = |simulation: &Simulation| {
        Vec::from_iter(rules::find(&simulation.site).iter().map(|alert| (alert.kind, alert.severity)))
    };
    let avoided = (Fault::TargetAvoided, Warning);

    let mut simulation = Simulation::new();
    simulation.run(10, |facts| restrict(facts, &["create_fails"]));
    assert_eq!(kinds(&simulation), []);
    simulation.run(20, |facts| restrict(facts, &["create_fails"]));
    assert_eq!(kinds(&simulation), [avoided]);
    simulation.run(10, |_| {});
    assert_eq!(kinds(&simulation), [avoided], "a reply to statfs clears the error for a moment");

    simulation.run(10, |facts| restrict(facts, &["create_fails", "no_space"]));
    assert_eq!(kinds(&simulation), [avoided, avoided, (Fault::NoNewFiles, Critical)]);
    simulation.run(40, |_| {});
    assert_eq!(kinds(&simulation), []);
}

#[test]
fn a_file_system_is_slow_only_if_its_load_falls() {
    for (requests, expected) in [(5000, vec![]), (50, vec![(Fault::FileSystemSlow, "a".to_owned(), Warning)])]
    {
        let mut simulation = Simulation::new();
        simulation.run(100, |facts| set_ost_load(facts, 2000, 4));
        for seconds in [30, 600] {
            assert_eq!(simulation.run(seconds, |facts| set_ost_load(facts, requests, 900)), expected);
        }
    }
}

#[test]
fn the_symptoms_of_a_failover_raise_no_alerts_of_their_own() {
    let symptoms = |facts: &mut Value| {
        disconnect(facts, "c", "CONNECTING", &[OST1]);
        fail_probe(facts, 2, "request");
        log(facts, "s1", "hung_threads", None);
    };
    let kinds = |simulation: &Simulation| {
        rules::find(&simulation.site).iter().map(|alert| alert.kind).collect::<Vec<_>>()
    };

    let mut simulation = Simulation::new();
    simulation.run(60, |facts| {
        symptoms(facts);
        facts["s2"]["targets"]["targets"] = json!([]);
    });
    assert_eq!(kinds(&simulation), [Fault::TargetDown]);

    let incidents = simulation.run(120, |facts| {
        symptoms(facts);
        target(facts, 2)["recovery"] = json!({"status": "RECOVERING"});
    });
    assert_eq!((kinds(&simulation), incidents[0].2), (vec![Fault::Recovery], Warning));

    let recovery = json!({"status": "COMPLETE", "started_at": simulation.phase_start, "duration": 120});
    for is_expected in [true, false] {
        let incidents = simulation.run(30, |facts| {
            symptoms(facts);
            target(facts, 2)["recovery"] = recovery.clone();
        });
        assert_eq!(incidents.is_empty(), is_expected);
    }
}

#[test]
fn an_observer_with_other_tls_settings_is_not_restarted() {
    for has_tls_mismatch in [false, true] {
        let mut simulation = Simulation::new();
        let mut silent = (*simulation.site.servers["s2"]).clone();
        silent.connection = ConnectionState::Lost("failed".to_owned());
        silent.has_tls_mismatch = has_tls_mismatch;
        simulation.site.update_server("s2", silent.into(), simulation.now);

        let alerts = rules::find(&simulation.site);
        let alert = alerts.iter().find(|alert| alert.kind == Fault::ObserverSilent).unwrap();
        assert_eq!(alert.command().is_none(), has_tls_mismatch);
    }
}

#[test]
fn neither_a_gap_in_the_readings_nor_a_restart_counts_as_a_mount() {
    let mut after_gap = Simulation::new();
    after_gap.run(10, |facts| log(facts, "s1", "hung_threads", None));
    let mut silent = (*after_gap.site.servers["s2"]).clone();
    silent.connection = ConnectionState::Lost("timeout".to_owned());
    after_gap.site.update_server("s2", silent.into(), after_gap.now);
    assert!(rules::find(&after_gap.site).iter().any(|alert| alert.kind == Fault::HungThreads));
    let restarted = Simulation { site: Site::default(), ..Simulation::new() };

    for mut simulation in [after_gap, restarted] {
        simulation.run(10, |facts| {
            fail_probe(facts, 2, "write");
            log(facts, "s1", "hung_threads", None);
        });
        let kinds: Vec<_> = rules::find(&simulation.site).iter().map(|alert| alert.kind).collect();
        assert_eq!(kinds, [Fault::HungThreads, Fault::ProbeFailed]);
    }
}

#[test]
fn probes_that_alternately_fail_and_succeed_are_one_lasting_incident() {
    let mut simulation = Simulation::new();
    for round in 1..10 {
        let after_failure = simulation.run(10, |facts| {
            fail_probe(facts, 2, "write");
            facts["c"]["probe"]["targets"][2]["failure"]["lasted_seconds"] = json!(0);
        });
        let expected = if round < 3 { vec![] } else { vec![(Fault::ProbeFailed, OST1.to_owned(), Critical)] };
        assert_eq!(after_failure, expected, "round {round}");
        assert_eq!(simulation.run(10, |_| {}), expected, "round {round}");
    }
    assert_eq!(simulation.run(100, |_| {}), []);
}

#[test]
fn an_mdt_gets_time_to_connect_to_the_osts() {
    for (status, expected) in [("RECOVERING", Fault::Recovery), ("INACTIVE", Fault::TargetUnreachable)] {
        let incidents = Simulation::new().run(60, |facts| {
            target(facts, 0)["recovery"] = json!({"status": status});
            facts["s1"]["network"]["disconnected"] =
                json!([{"target": OST1, "owner": "mdt", "state": "NEW"}]);
        });
        assert_eq!(incidents.iter().map(|(kind, ..)| *kind).collect::<Vec<_>>(), [expected]);
    }
}

#[test]
fn a_parallel_job_is_added_up_over_its_nodes() {
    let mut simulation = Simulation::new();
    simulation.run(30, |facts| {
        let top = json!([{"id": "77.500.n1", "user": "500", "rates": [1000, 0, 0]}]);
        let rates = json!({"seconds": 10, "total": [200_000, 0, 0], "top": top,
            "whole_jobs": [{"id": "77.500", "rates": [200_000, 0, 0]}]});
        facts["s1"]["jobs"] =
            json!({"targets": [{"target": MDT, "current": rates}], "file_systems": {"a": rates}});
        target(facts, 0)["operations"]["open+"] = json!([2_000_000, 8_000_000]);
    });
    let (_, storm) = simulation.site.storms.all().next().unwrap();
    assert_eq!((&*storm.job, storm.user), ("77.500", Some(500)));
}

#[test]
fn advice_fits_the_kind_of_target_and_of_fault() {
    // Each case is a change to the healthy readings, and a phrase that the first alert must contain.
    let cases: &[(Change, &str)] = &[
        (|facts| target(facts, 0)["available_kilobytes"] = json!(1), "changelog"),
        (|facts| target(facts, 1)["available_kilobytes"] = json!(1), "Snapshots"),
        (|facts| fail_probe(facts, 0, "write"), "lctl barrier_stat a"),
        (
            |facts| {
                target(facts, 0)["recovery"] = json!({"status": "WAITING", "awaited_mdts": ["0000", "0002"]})
            },
            "waiting for a-MDT0002",
        ),
        (
            |facts| {
                facts["s2"]["storage"]["pools"] = json!([{"name": "p", "health": "SUSPENDED"}]);
                facts["s2"]["storage"]["components"][0]["attributes"] = json!({"suspended_by": "multihost"});
            },
            "Another server may have imported",
        ),
    ];

    for (change, expected) in cases {
        let mut simulation = Simulation::new();
        simulation.run(10, change);
        let alert = rules::find(&simulation.site).remove(0);
        assert!(format!("{} {}", alert.text, alert.advice).contains(expected), "{alert:?}");
    }
}

#[test]
fn a_slow_target_with_healthy_disks_names_another_slow_server() {
    let mut simulation = Simulation::new();
    simulation.run(60, |facts| {
        target(facts, 2)["operations"]["read+"] = json!([10, 12_000_000]);
        set_probe_time(facts, 1, "request_seconds", 0.2);
    });

    let alert = rules::find(&simulation.site).remove(0);
    assert!(alert.kind == Fault::TargetSlow && alert.advice.contains("s1"), "{alert:?}");
}

#[test]
fn missing_data_is_unknown_or_not_set_up() {
    assert!(Simulation::new().site.checks("a").iter().all(|check| check.state == CheckState::Checked));

    // The last column is false for a check that is not set up.
    let cases: &[(Change, CheckKind, bool)] = &[
        (|facts| target(facts, 2)["operations"] = Value::Null, CheckKind::Speed, true),
        (|facts| facts["s2"]["targets"]["targets"] = json!([]), CheckKind::Targets, true),
        (|facts| facts["s2"]["network"]["problems"] = json!(["denied"]), CheckKind::Network, true),
        (|facts| facts["s2"]["kernel"]["problems"] = json!(["killed"]), CheckKind::Kernel, true),
        (|facts| fail_probe(facts, 2, "create"), CheckKind::Probe, true),
        (|facts| facts["c"]["probe"]["targets"] = json!([]), CheckKind::Probe, true),
        (|facts| facts["c"] = json!({"network": {}}), CheckKind::Probe, false),
        (|facts| facts["s2"]["kernel"]["unavailable"] = json!("no journal"), CheckKind::Kernel, false),
    ];
    for (change, kind, is_unknown) in cases {
        let mut simulation = Simulation::new();
        simulation.run(60, change);
        match simulation.check(*kind) {
            CheckState::Unknown { .. } if *is_unknown => {}
            CheckState::NotSetUp { .. } if !is_unknown => {}
            state => panic!("{kind:?} is {state:?}"),
        }
    }
}
