//! Tests of resource failures: restart in place, failover, and finally a stop with a reason.

use std::time::Duration;

use coordinatool_alert::Severity;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, FailurePolicy, Resource};

use super::harness::{Harness, pair};
use crate::engine::LostState;

fn with_policy(failures: FailurePolicy) -> Config {
    let mut config = pair();
    for resource in config.resources.values_mut() {
        *resource = Resource { failures, ..(**resource).clone() }.into();
    }
    config
}

fn count(harness: &Harness, line: &str) -> usize {
    harness.log.iter().filter(|logged| *logged == line).count()
}

#[test]
fn every_code_of_a_start() {
    // A soft failure is retried on the same host before a failover. A hard failure fails over immediately. A
    // fatal failure is not retried.
    for (code, here, there) in [
        (1, 4, true),
        (7, 4, true),
        (137, 4, true),
        (2, 1, true),
        (3, 1, true),
        (4, 1, true),
        (5, 1, true),
        (6, 1, false),
    ] {
        let mut harness = Harness::new(pair());
        harness.host("h0").codes.insert(("start", "ost0".into()), code);
        harness.run(Duration::from_secs(120));
        assert_eq!(count(&harness, "start ost0 h0"), here, "{code}: {:?}", harness.log);
        assert_eq!(harness.is_on("pool0", "h1"), there, "{code}: {:?}", harness.log);
        assert!(harness.is_on("pool1", "h1") && harness.calls.is_empty());
        if !there {
            assert_eq!(harness.group("pool0").phase, Phase::Failed, "{code}");
            harness.host("h0").codes.clear();
            harness.run(Duration::from_secs(7200));
            assert_eq!(harness.group("pool0").phase, Phase::Failed, "a configuration error must not expire");
            harness.submit(Command::Clear { target: Some("ost0".to_owned()) }).unwrap();
            harness.runs_on("h0", "h1");
        }
    }
}

#[test]
fn every_code_of_a_monitor_of_a_running_resource() {
    for code in [1, 2, 3, 4, 5, 6, 7, 9, 137] {
        let mut harness = Harness::at_home(pair());
        harness.host("h0").monitor_codes.insert("ost0".into(), code);
        harness.until("the failure is recorded", |harness| {
            !harness.group("pool0").resources[1].failures.is_empty()
        });
        harness.until("pool0 is running again", |harness| {
            harness.is_on("pool0", "h0") || harness.is_on("pool0", "h1")
        });
        assert!(harness.is_on("pool1", "h1") && harness.calls.is_empty(), "{code}: {:?}", harness.calls);
    }
}

/// A single failed monitor is not a resource failure.
#[test]
fn a_failed_monitor_is_repeated_before_the_resource_is_stopped() {
    for code in [1, 7] {
        let mut harness = Harness::at_home(pair());
        harness.log.clear();
        for _ in 0..5 {
            harness.host("h0").codes.insert(("monitor", "pool0".into()), code);
            harness.until("the failed monitor is reported", |harness| {
                harness.group("pool0").resources[0].on["h0"].comment.is_some()
            });
            harness.host("h0").codes.clear();
            harness.run(Duration::from_secs(20));
        }
        assert!(harness.log.is_empty() && harness.is_on("pool0", "h0"), "{code}: {:?}", harness.log);
        assert!(harness.group("pool0").resources[0].failures.is_empty());
    }
    let mut config = pair();
    config.settings.monitor_failures = 1;
    let mut harness = Harness::at_home(config);
    harness.host("h0").codes.insert(("monitor", "pool0".into()), 1);
    harness
        .until("the failure is recorded", |harness| !harness.group("pool0").resources[0].failures.is_empty());
    harness.host("h0").codes.clear();
    harness.until("pool0 is stopped", |harness| harness.log.contains(&"stop pool0 h0".to_owned()));
}

/// A flapping host must not get its groups back each time it returns.
#[test]
fn a_group_fails_back_to_a_host_that_stays_healthy() {
    let mut config = pair();
    let group = config.groups.get_mut("pool1").unwrap();
    std::sync::Arc::make_mut(group).auto_failback = true;
    let mut harness = Harness::at_home(config);
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.run(Duration::from_secs(500));
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(30));
    harness.boot("h1");
    harness.run(Duration::from_secs(590));
    assert!(harness.is_on("pool1", "h0"));
    harness.runs_on("h0", "h1");
}

#[test]
fn every_code_of_a_stop_leads_to_fencing() {
    for code in [1, 2, 3, 4, 5, 6, 7, 8, 9, 137, 190] {
        let mut harness = Harness::at_home(pair());
        harness.host("h1").codes.insert(("stop", "ost1".into()), code);
        harness.submit(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
        harness.runs_on("h0", "h0");
        assert!(harness.calls.contains(&"off h1".to_owned()), "{code}");
    }
}

#[test]
fn probe_errors_after_a_stop_lead_to_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("monitor", "ost1".into()), 1);
    harness.runs_on("h0", "h0");
    assert!(harness.log.iter().filter(|line| *line == "stop ost1 h1").count() == 2, "{:?}", harness.log);
}

#[test]
fn a_successful_stop_is_verified_by_a_probe() {
    let mut harness = Harness::at_home(pair());
    // The stop exits with 0 but leaves the resource running.
    harness.host("h1").codes.insert(("stop", "ost1".into()), 0);
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.run(Duration::from_secs(60));
    assert!(
        !harness.log.contains(&"start pool1 h0".to_owned()) || !harness.hosts["h1"].alive,
        "{:?}",
        harness.log
    );
    assert!(
        harness.calls.contains(&"off h1".to_owned()),
        "the host must eventually be fenced: {:?}",
        harness.log
    );
    harness.runs_on("h0", "h0");
}

#[test]
fn a_resource_at_its_threshold_stays_stopped_until_cleared_or_the_window_passes() {
    let window = Duration::from_secs(600);
    for clear in [true, false] {
        let mut harness = Harness::new(with_policy(FailurePolicy { retries: 1, threshold: Some(4), window }));
        for host in ["h0", "h1"] {
            harness.host(host).codes.insert(("start", "ost0".into()), 1);
        }
        harness.until("pool0 has failed", |harness| harness.group("pool0").phase == Phase::Failed);
        assert_eq!(
            (count(&harness, "start ost0 h0"), count(&harness, "start ost0 h1")),
            (2, 2),
            "{:?}",
            harness.log
        );
        let alert = harness.status().alerts.into_iter().find(|alert| alert.object == "pool0").unwrap();
        assert_eq!(alert.command.as_deref(), Some("ctool ha clear pool0"));
        let tried = harness.log.len();
        harness.run(Duration::from_secs(60));
        assert_eq!(harness.log.len(), tried);
        for host in ["h0", "h1"] {
            harness.host(host).codes.clear();
        }
        // The failed state survives a manager restart.
        harness.restart(harness.engine.state().clone(), LostState::No);
        harness.run(Duration::from_secs(60));
        assert_eq!(harness.group("pool0").phase, Phase::Failed);
        if clear {
            harness.submit(Command::Clear { target: None }).unwrap();
        } else {
            harness.run(window);
        }
        harness.until("pool0 is running", |harness| {
            harness.is_on("pool0", "h0") || harness.is_on("pool0", "h1")
        });
    }
}

/// This models targets whose MGS is down: they must start when it returns, however long that takes.
#[test]
fn a_resource_that_fails_everywhere_is_retried_with_backoff() {
    let mut harness = Harness::new(pair());
    for host in ["h0", "h1"] {
        harness.host(host).codes.insert(("start", "pool0".into()), 1);
    }
    harness.until("pool0 has failed on every host", |harness| harness.group("pool0").phase == Phase::Failed);
    let alert = harness.status().alerts.into_iter().find(|alert| alert.object == "pool0").unwrap();
    assert_eq!(alert.kind, AlertKind::GroupFailed);
    let waits = harness.waits("pool0");
    let last_action = waits.iter().find_map(|wait| match wait {
        WaitReason::Retrying { on_every_host: true, last_failure: Some(last), .. } => {
            Some(last.action.as_str())
        }
        _ => None,
    });
    assert_eq!(last_action, Some("start"), "{waits:?}");
    assert_eq!(alert.command.as_deref(), Some("ctool ha clear pool0"));
    let tries = |harness: &Harness| count(harness, "start pool0 h0") + count(harness, "start pool0 h1");
    harness.run(Duration::from_secs(300));
    let first = tries(&harness);
    assert!((16..40).contains(&first), "{first}");
    harness.run(Duration::from_secs(3600));
    let later = tries(&harness) - first;
    assert!((20..80).contains(&later), "{later}");
    harness.host("h0").codes.clear();
    harness.run(Duration::from_secs(2 * 260));
    assert!(harness.is_on("pool0", "h0"), "{:?}", harness.group("pool0"));
    // The expiry of old failures must not move the group.
    let log = harness.log.clone();
    harness.run(Duration::from_secs(3700));
    assert_eq!(harness.log, log);
}

/// This models a pool whose disks the surviving host does not see.
#[test]
fn a_failover_that_keeps_failing_is_a_critical_alert() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("start", "pool0".into()), 1);
    harness.crash("h0");
    harness.until("pool0 has failed too often", |harness| count(harness, "start pool0 h1") > 4);

    let has_alert = |harness: &Harness| {
        let alerts = harness.status().alerts;
        alerts.iter().any(|alert| alert.object == "pool0" && alert.severity == Severity::Critical)
    };
    for _ in 0..60 {
        assert!(has_alert(&harness), "{:?}", harness.status().alerts);
        harness.run(Duration::from_secs(1));
    }

    harness.host("h1").codes.clear();
    harness.submit(Command::Clear { target: None }).unwrap();
    harness.runs_on("h1", "h1");
    assert!(!has_alert(&harness));
}

/// Earlier failures on one host must not turn a crash of the other host into an outage.
#[test]
fn a_host_that_failed_is_the_last_resort() {
    let mut harness = Harness::new(pair());
    harness.host("h0").codes.insert(("start", "ost1".into()), 1);
    harness.runs_on("h0", "h1");
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.until("ost1 has failed on h0", |harness| count(harness, "start ost1 h0") == 4);
    harness.runs_on("h0", "h1");
    let alert = harness.status().alerts.into_iter().find(|alert| alert.kind == AlertKind::NoFailoverHost);
    let alert = alert.unwrap();
    assert_eq!((alert.object.as_str(), alert.command.as_deref()), ("h1", Some("ctool ha clear ost1")));
    harness.host("h0").codes.clear();
    harness.crash("h1");
    harness.runs_on("h0", "h0");
}

#[test]
fn after_a_clear_a_group_begins_at_home() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Move { group: "pool0".into(), to: Some("h1".into()) }).unwrap();
    harness.runs_on("h1", "h1");
    for host in ["h0", "h1"] {
        harness.host(host).codes.insert(("start", "pool0".into()), 1);
    }
    harness.host("h1").active.remove("pool0");
    harness.host("h1").active.remove("ost0");
    harness.until("pool0 has failed on every host", |harness| harness.group("pool0").phase == Phase::Failed);
    harness.run(Duration::from_secs(200));
    for host in ["h0", "h1"] {
        harness.host(host).codes.clear();
    }
    harness.submit(Command::Clear { target: Some("pool0".to_owned()) }).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn the_threshold_counts_failures_on_all_hosts() {
    let window = Duration::from_secs(3600);
    let mut harness =
        Harness::at_home(with_policy(FailurePolicy { retries: 50, threshold: Some(3), window }));
    for _ in 0..3 {
        assert!(harness.is_on("pool0", "h0"));
        harness.host("h0").active.remove("ost0");
        harness.run(Duration::from_secs(30));
    }
    assert_eq!(harness.group("pool0").phase, Phase::Failed);
    assert_eq!(count(&harness, "start ost0 h0"), 3, "{:?}", harness.log);
}

#[test]
fn a_flapping_resource_is_restarted_ever_more_slowly() {
    let window = Duration::from_secs(3600);
    let mut harness =
        Harness::at_home(with_policy(FailurePolicy { retries: 50, threshold: Some(100), window }));
    let begin = harness.now.mono;
    for _ in 0..12 {
        harness.host("h0").active.remove("ost0");
        harness.until("ost0 is running again", |harness| {
            harness.is_on("pool0", "h0") && harness.hosts["h0"].active.contains("ost0")
        });
    }
    assert!(harness.now.mono.since(begin) > Duration::from_secs(120), "{:?}", harness.now.mono.since(begin));
    assert!(count(&harness, "start ost0 h0") == 13);
}

#[test]
fn old_failures_expire() {
    let window = Duration::from_secs(30);
    let mut harness = Harness::at_home(with_policy(FailurePolicy { retries: 3, threshold: Some(4), window }));
    for _ in 0..120 {
        harness.host("h0").active.remove("ost0");
        harness.run(Duration::from_secs(40));
    }
    assert!(harness.is_on("pool0", "h0"), "isolated failures must expire");
    for _ in 0..4 {
        harness.host("h0").active.remove("ost0");
        harness.host("h1").active.remove("ost0");
        harness.run(Duration::from_secs(6));
    }
    assert!(!harness.is_on("pool0", "h0"), "a burst of failures must count: {:?}", harness.group("pool0"));
}

#[test]
fn a_failed_group_still_moves_when_its_host_dies() {
    let window = Duration::from_secs(3600);
    let mut harness = Harness::at_home(with_policy(FailurePolicy { retries: 1, threshold: Some(2), window }));
    harness.host("h1").codes.insert(("start", "ost1".into()), 1);
    harness.host("h1").active.remove("ost1");
    harness.until("pool1 has failed", |harness| harness.group("pool1").phase == Phase::Failed);
    assert!(harness.hosts["h1"].active.contains("pool1"), "the rest of the group must keep running");
    harness.host("h1").silent = true;
    harness.until("the rest of the group has moved", |harness| harness.hosts["h0"].active.contains("pool1"));
    assert!(!harness.hosts["h0"].active.contains("ost1"));
    harness.submit(Command::Clear { target: Some("pool1".to_owned()) }).unwrap();
    harness.runs_on("h0", "h0");
}

#[test]
fn failback_and_moves_to_a_dead_host_are_refused() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    let commands = || {
        [
            Command::Failback { host: "h1".into() },
            Command::Move { group: "pool1".into(), to: Some("h1".into()) },
            Command::Move { group: "pool1".into(), to: None },
        ]
    };
    for command in commands() {
        assert!(harness.submit(command).is_err());
    }
    // The commands are also refused after a manager restart.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.runs_on("h0", "h0");
    for command in commands() {
        assert!(harness.submit(command).is_err());
    }
    let log = harness.log.clone();
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.log, log, "a refused command must not stop any resource");
}

#[test]
fn a_target_that_dies_while_a_group_moves_to_it() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").hung.insert(("stop", "ost1".into()));
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.run(Duration::from_secs(3));
    harness.crash("h0");
    harness.run(Duration::from_secs(5));
    harness.end("h1", 0);
    harness.until("pool1 is on h1 again", |harness| harness.is_on("pool1", "h1"));
    harness.until("pool0 is on h1 too", |harness| harness.is_on("pool0", "h1"));
    assert_eq!(harness.host_status("h0").state, HostState::Off);
}

#[test]
fn an_agent_that_cannot_store_its_intents_is_not_fenced_for_it() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").disk_full = true;
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.run(Duration::from_secs(300));
    assert!(harness.calls.is_empty() && harness.hosts["h1"].active.len() == 2, "{:?}", harness.calls);
    assert!(
        harness
            .waits("pool1")
            .iter()
            .any(|wait| matches!(wait, WaitReason::StopRefused { error, .. } if error.contains("no space"))),
        "{:?}",
        harness.group("pool1").waits_for
    );
    assert!(harness.engine.state().events.len() < 300, "refused stops must be retried with a delay");
    harness.host("h1").disk_full = false;
    harness.runs_on("h0", "h0");
    // If a resource fails on that host, the host is eventually fenced.
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
    harness.host("h1").disk_full = true;
    harness.host("h1").monitor_codes.insert("ost1".into(), 1);
    harness.run(Duration::from_secs(30));
    assert!(harness.calls.is_empty(), "{:?}", harness.calls);
    harness.runs_on("h0", "h0");
    assert!(harness.calls.contains(&"off h1".to_owned()));
}

#[test]
fn a_start_that_cannot_be_stored_is_tried_elsewhere_and_forgiven() {
    let mut harness = Harness::new(pair());
    harness.host("h1").disk_full = true;
    harness.runs_on("h0", "h0");
    harness.host("h1").disk_full = false;
    harness.run(Duration::from_secs(3600));
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn a_completely_crashed_group_restarts_on_the_same_host() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.runs_on("h0", "h0");
    harness.log.clear();
    harness.host("h0").active.remove("pool1");
    harness.host("h0").active.remove("ost1");
    harness.until("both resources are restarted", |harness| harness.log.len() == 4);
    harness.runs_on("h0", "h0");
    assert_eq!(harness.log, ["stop ost1 h0", "stop pool1 h0", "start pool1 h0", "start ost1 h0"]);
}

/// `heartbeat/ZFS` reports "not running" for a pool that is imported but faulted. The pool must therefore be
/// stopped before it starts anywhere.
#[test]
fn a_resource_reported_as_not_running_is_stopped_before_a_failover() {
    let mut harness = Harness::at_home(pair());
    harness.log.clear();
    harness.host("h1").codes.insert(("monitor", "pool1".into()), 7);
    harness.runs_on("h0", "h0");
    let at = |line: &str| harness.log.iter().rposition(|logged| logged == line);
    assert!(at("stop pool1 h1") > at("start pool1 h1"), "{:?}", harness.log);
    assert!(at("start pool1 h0") > at("stop pool1 h1"), "{:?}", harness.log);
    // If the stop fails, only fencing proves that the resource is inactive.
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("monitor", "pool1".into()), 7);
    harness.host("h1").codes.insert(("stop", "pool1".into()), 1);
    harness.runs_on("h0", "h0");
    assert!(harness.calls.contains(&"off h1".to_owned()), "{:?}", harness.log);
}

/// A restarted manager learns from the agent which resources were started.
#[test]
fn a_resource_that_the_agent_started_is_stopped_even_if_not_running() {
    let mut harness = Harness::new(pair());
    harness.host("h1").started.insert("ost0".into());
    harness.until("pool0 is running", |harness| harness.group("pool0").phase == Phase::Running);
    let at = |what: &str| harness.log.iter().position(|logged| logged.starts_with(what));
    assert!(at("stop ost0 h1").is_some() && at("stop ost0 h1") < at("start ost0"), "{:?}", harness.log);
}

/// If they were started, the grandchildren would start and stop in turn forever, and their parent could never
/// stop.
#[test]
fn grandchildren_of_a_failed_resource_stay_stopped_until_it_recovers() {
    let file = "
hosts: [{hostname: h0}]
resources:
- {name: pool, kind: test/A, dependents: [mgs]}
- {name: mgs, kind: test/B, dependents: [quick, slow]}
- {name: quick, kind: test/C}
- {name: slow, kind: test/D}
resource_groups: [{root: pool, home_host: h0}]
";
    let mut harness = Harness::new(coordinatool_ha_model::config::load(file, "f").unwrap().config);
    harness.until("the pool is running", |harness| harness.is_on("pool", "h0"));
    harness.log.clear();
    harness.host("h0").hung.insert(("stop", "slow".into()));
    harness.host("h0").monitor_codes.insert("pool".into(), 1);
    harness.run(Duration::from_secs(30));
    assert_eq!(harness.log, ["stop slow h0", "stop quick h0"]);
}
