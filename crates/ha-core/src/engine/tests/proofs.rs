//! Tests of the proofs that a start needs from other candidate hosts, and of the conditions that freeze a
//! group.

use std::time::Duration;

use coordinatool_ha_api::reasons::{FenceBlocker, WaitReason, WidespreadOutage};
use coordinatool_ha_api::status::{AlertKind, HostState, Phase, SeenState};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Config;

use super::configs::four;
use super::harness::{Harness, add_group, add_host, pair};

fn all_run(harness: &Harness) -> bool {
    (0..4).all(|number| harness.is_on(&format!("pool{number}"), &format!("h{number}")))
}

fn offs(harness: &Harness) -> Vec<&str> {
    harness.calls.iter().filter_map(|call| call.strip_prefix("off ")).collect()
}

#[test]
fn every_code_of_a_probe_on_the_other_candidate() {
    // With any result other than "not running" or "not installed", the resource may be active on that host.
    for (code, starts) in [
        (7, true),
        (5, true),
        (1, false),
        (2, false),
        (3, false),
        (4, false),
        (6, false),
        (9, false),
        (137, false),
    ] {
        let mut harness = Harness::new(pair());
        harness.host("h1").codes.insert(("monitor", "ost0".into()), code);
        harness.run(Duration::from_secs(30));
        assert_eq!(harness.is_on("pool0", "h0"), starts, "{code}: {:?}", harness.log);
        if !starts {
            assert_eq!(harness.group("pool0").phase, Phase::Frozen, "{code}");
            assert!(harness.has_alert(AlertKind::GroupFrozen, "pool0"), "{code}");
            let waits = harness.waits("pool0");
            let failed_probe = waits.iter().find_map(|wait| match wait {
                WaitReason::ProbeFailed { resource, host, .. } => Some((resource.as_str(), host.as_str())),
                _ => None,
            });
            assert_eq!(failed_probe, Some(("ost0", "h1")), "{waits:?}");
            assert!(harness.is_on("pool1", "h1") && harness.calls.is_empty());
            // Once the cause is fixed, the group starts without operator action.
            harness.host("h1").codes.clear();
            harness.runs_on("h0", "h1");
        }
    }
}

#[test]
fn a_probe_from_before_the_start_was_wanted_is_no_proof() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Stop { target: "pool0".into() }).unwrap();
    harness.run(Duration::from_secs(10));

    // Managing a group again probes it on all hosts.
    harness.submit(Command::Unmanage { group: "pool0".into() }).unwrap();
    harness.submit(Command::Manage { group: "pool0".into() }).unwrap();
    harness.run(Duration::from_secs(1));

    harness.host("h1").active.insert("pool0".into());
    harness.log.clear();
    harness.submit(Command::Start { target: "pool0".into() }).unwrap();
    harness.run(Duration::from_secs(10));
    assert!(harness.is_on("pool0", "h1"), "{:?}", harness.log);
    assert!(!harness.host("h0").active.contains("pool0"));
}

#[test]
fn promoted_and_degraded_run() {
    for (code, seen) in [(8, SeenState::Running), (190, SeenState::Degraded), (191, SeenState::Degraded)] {
        let mut harness = Harness::at_home(pair());
        harness.host("h0").codes.insert(("monitor", "ost0".into()), code);
        harness.run(Duration::from_secs(60));
        assert!(harness.is_on("pool0", "h0") && harness.log.len() == 4, "{code}: {:?}", harness.log);
        let group = harness.group("pool0");
        assert_eq!(group.resources[1].on["h0"].state, seen, "{code}");
        assert!(group.resources[1].failures.is_empty(), "{code}");
    }
}

#[test]
fn a_group_found_promoted_elsewhere_is_not_started() {
    let mut harness = Harness::new(pair());
    harness.host("h1").codes.insert(("monitor", "pool0".into()), 8);
    harness.host("h1").codes.insert(("monitor", "ost0".into()), 191);
    harness.run(Duration::from_secs(30));
    assert!(
        harness.is_on("pool0", "h1") && !harness.log.iter().any(|line| line.contains("0 h")),
        "{:?}",
        harness.log
    );
}

#[test]
fn each_group_of_a_host_uses_its_own_failover_host() {
    let mut config = Config::default();
    for number in 0..3 {
        add_host(&mut config, number);
    }
    add_group(&mut config, 0, "h0", &["h1"]);
    add_group(&mut config, 1, "h0", &["h2", "h1"]);
    let mut harness = Harness::new(config);
    harness.runs_on("h0", "h0");
    harness.host("h0").silent = true;
    harness.runs_on("h1", "h2");
    assert_eq!(offs(&harness), ["h0"], "one fencing must serve both groups");
}

#[test]
fn a_group_that_may_run_nowhere_else_does_not_have_its_host_fenced() {
    let mut config = pair();
    add_group(&mut config, 2, "h1", &[]);
    let mut harness = Harness::at_home(config);
    harness.submit(Command::Unmanage { group: "pool1".into() }).unwrap();
    harness.submit(Command::Manage { group: "pool1".into() }).unwrap();
    harness.submit(Command::Deactivate { host: "h0".into(), force: true }).unwrap();
    harness.runs_on("h1", "h1");
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(120));
    assert!(offs(&harness).is_empty(), "{:?}", harness.calls);
    for group in ["pool0", "pool1", "pool2"] {
        let alerts = harness.status().alerts;
        let alert = alerts.iter().find(|alert| alert.object == group);
        assert!(alert.is_some_and(|alert| alert.text.contains("h1")), "{group}: {alert:?}");
    }
    harness.host("h1").silent = false;
    harness.runs_on("h1", "h1");
}

#[test]
fn simultaneous_losses_suspend_fencing_until_enough_hosts_are_off() {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", all_run);
    harness.host("h1").silent = true;
    harness.host("h3").silent = true;
    harness.run(Duration::from_secs(120));
    assert!(offs(&harness).is_empty(), "{:?}", harness.calls);
    let blocker = harness.fence_blocker("pool1");
    assert!(
        matches!(
            blocker,
            Some(FenceBlocker::WidespreadOutage { outage: WidespreadOutage::LostTogether { .. } })
        ),
        "{blocker:?}"
    );
    // h3 loses power. A host that is already off needs no fencing.
    harness.crash("h3");
    harness.until("pool3 is on h0", |harness| harness.is_on("pool3", "h0"));
    // Only h1 is still lost, which is within the limit.
    harness.until("pool1 is on h2", |harness| harness.is_on("pool1", "h2"));
    assert_eq!(offs(&harness), ["h1"]);
}

#[test]
fn consecutive_losses_do_not_suspend_fencing() {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", all_run);
    harness.host("h1").silent = true;
    harness.until("pool1 is on h2", |harness| harness.is_on("pool1", "h2"));
    harness.host("h3").silent = true;
    harness.until("pool3 is on h0", |harness| harness.is_on("pool3", "h0"));
    assert_eq!(offs(&harness), ["h1", "h3"]);
}

#[test]
fn a_manager_that_loses_all_hosts_fences_none() {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", all_run);
    for number in 0..4 {
        harness.host(&format!("h{number}")).silent = true;
    }
    harness.run(Duration::from_secs(600));
    assert!(offs(&harness).is_empty());
    // The hosts return one by one, several seconds apart.
    for number in 0..4 {
        harness.host(&format!("h{number}")).silent = false;
        harness.run(Duration::from_secs(6));
    }
    harness.until("all groups are running", all_run);
    assert!(offs(&harness).is_empty() && harness.log.len() == 8, "{:?} {:?}", harness.calls, harness.log);
}

#[test]
fn a_dead_agent_on_a_running_host_gets_a_grace_period() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.run(Duration::from_secs(25));
    assert_eq!(harness.host_status("h1").state, HostState::AgentDown);
    assert!(offs(&harness).is_empty());
    // The agent restarts within the grace period.
    harness.host("h1").refuses = false;
    harness.runs_on("h0", "h1");
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.runs_on("h0", "h0");
    assert_eq!(offs(&harness), ["h1"]);
}

#[test]
fn an_unmanaged_group_protects_its_host_from_fencing() {
    let mut config = pair();
    add_group(&mut config, 2, "h1", &["h0"]);
    let mut harness = Harness::at_home(config);
    harness.submit(Command::Unmanage { group: "pool2".into() }).unwrap();
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(120));
    assert!(offs(&harness).is_empty());
    assert_eq!(harness.fence_blocker("pool1"), Some(FenceBlocker::UnmanagedGroup { group: "pool2".into() }));
    assert_eq!(
        harness.suggestion("pool1"),
        Some(SuggestedCommand::Fence { host: "h1".into(), force: false })
    );
}

#[test]
fn a_host_without_a_device_needs_an_operator() {
    let mut config = pair();
    let h1 = config.hosts["h1"].clone();
    config.hosts.insert(
        "h1".into(),
        coordinatool_ha_model::config::Host { fencing: Vec::new(), ..(*h1).clone() }.into(),
    );
    let mut harness = Harness::at_home(config);
    harness.crash("h1");
    harness.run(Duration::from_secs(120));
    assert_eq!(harness.suggestion("pool1"), Some(SuggestedCommand::ConfirmOff { host: "h1".into() }));
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");
    // The confirmation survives a manager restart, and ends when the host responds.
    harness.restart(harness.engine.state().clone(), crate::engine::LostState::No);
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.until("h1 is back", |harness| harness.host_status("h1").state == HostState::Connected);
    assert!(harness.engine.state().fences.is_empty());
}

#[test]
fn an_expired_watchdog_is_an_off_proof() {
    let mut config = pair();
    let h1 = config.hosts["h1"].clone();
    let lease = Some(Duration::from_secs(10));
    let host =
        coordinatool_ha_model::config::Host { fencing: Vec::new(), self_protection: lease, ..(*h1).clone() };
    config.hosts.insert("h1".into(), host.into());
    for watchdog_ms in [None, Some(15_000)] {
        let mut harness = Harness::at_home(config.clone());
        harness.host("h1").watchdog_ms = watchdog_ms;
        harness.cut("h1");
        harness.runs_on("h0", "h1");
        harness.run(Duration::from_secs(5));
        // The host counts as reset (10 + 2 * 15) * 1.001 + 1 s after its last heartbeat was acknowledged.
        harness.host("h1").silent = true;
        harness.run(Duration::from_secs(40));
        assert!(!harness.is_on("pool1", "h0"));
        harness.host("h1").active.clear();
        harness.run(Duration::from_secs(20));
        assert_eq!(harness.is_on("pool1", "h0"), watchdog_ms.is_some());
    }
}

#[test]
fn a_reload_sends_the_new_lease_but_the_longer_one_counts() {
    let with = |lease| {
        let mut config = pair();
        let h1 = config.hosts["h1"].clone();
        let host = coordinatool_ha_model::config::Host {
            fencing: Vec::new(),
            self_protection: lease,
            ..(*h1).clone()
        };
        config.hosts.insert("h1".into(), host.into());
        config
    };
    let short = Duration::from_secs(10);
    let long = Duration::from_secs(600);
    for before in [None, Some(long)] {
        let mut harness = Harness::new(with(before));
        harness.host("h1").watchdog_ms = Some(15_000);
        harness.runs_on("h0", "h1");
        harness.run(Duration::from_secs(5));
        assert_eq!(harness.hosts["h1"].lease_ms, before.map(|_| 600_000));
        harness.submit(Command::Reload { config: Box::new(with(Some(short))) }).unwrap();
        harness.run(Duration::from_secs(5));
        assert_eq!(
            harness.hosts["h1"].lease_ms,
            Some(10_000),
            "the agent must receive the new lease immediately"
        );
        if before.is_some() {
            // The host is running but cut off. The earlier, longer lease may still apply.
            harness.host("h1").silent = true;
            harness.run(Duration::from_secs(300));
            assert!(!harness.hosts["h0"].active.contains("ost1"), "{before:?}");
        }
    }
}
