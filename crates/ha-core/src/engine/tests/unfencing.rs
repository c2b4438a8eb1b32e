//! Tests of fence agents that must unfence a host when it joins.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::{AlertKind, HostState};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};

use super::harness::{Harness, pair};
use crate::engine::LostState;

fn unfences(harness: &Harness, host: &str) -> usize {
    harness.calls.iter().filter(|call| **call == format!("unfence {host}")).count()
}

#[test]
fn a_host_is_unfenced_before_its_first_start() {
    let mut harness = Harness::new(pair());
    for host in ["h0", "h1"] {
        harness.unfencing.insert(host.into(), DeviceAnswer::Done);
    }
    harness.hold.insert(DeviceAction::Unfence);
    harness.run(Duration::from_secs(10));
    assert!(harness.log.is_empty() && harness.held.len() == 1, "{:?} {:?}", harness.log, harness.held);
    assert!(
        matches!(harness.waits("pool0")[0], WaitReason::Unfencing { .. }),
        "{:?}",
        harness.group("pool0")
    );
    harness.hold.clear();
    harness.answer(DeviceAnswer::Done);
    harness.runs_on("h0", "h1");
    // A host is unfenced once per boot.
    harness.run(Duration::from_secs(60));
    assert_eq!((unfences(&harness, "h0"), unfences(&harness, "h1")), (1, 1), "{:?}", harness.calls);
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.until("h1 connected", |harness| harness.host_status("h1").state == HostState::Connected);
    assert_eq!(unfences(&harness, "h1"), 2);
}

/// A group must not start on its failover host just because its home host is unfenced a moment later.
#[test]
fn a_group_waits_for_the_unfencing_of_its_home_host() {
    let mut config = pair();
    let h1 = config.hosts.get_mut("h1").unwrap();
    Arc::make_mut(h1).fencing.clear();
    let mut harness = Harness::new(config);
    harness.hold.insert(DeviceAction::Unfence);
    harness.until("pool1 on h1", |harness| harness.is_on("pool1", "h1"));
    harness.run(Duration::from_secs(5));
    assert_eq!(harness.log, ["start pool1 h1", "start ost1 h1"]);
    harness.hold.clear();
    harness.answer(DeviceAnswer::Unsupported);
    harness.runs_on("h0", "h1");
}

#[test]
fn a_host_whose_unfencing_failed_gets_no_groups() {
    let mut harness = Harness::new(pair());
    for host in ["h0", "h1"] {
        harness.unfencing.insert(host.into(), DeviceAnswer::Done);
    }
    harness.runs_on("h0", "h1");
    harness.unfencing.insert("h1".into(), DeviceAnswer::Failed("no key".to_owned()));
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.until("h1 connected", |harness| harness.host_status("h1").state == HostState::Connected);
    let denied = harness.submit(Command::Failback { host: "h1".into() }).unwrap_err();
    assert!(denied.message.contains("no key"), "{denied}");
    let alerts = harness.status().alerts;
    let alert = alerts.iter().find(|alert| alert.kind == AlertKind::UnfencingFailed).unwrap();
    assert_eq!(alert.object, "h1");
    assert!(alert.text.contains("no key"), "{alert:?}");
    // The unfencing is retried.
    harness.unfencing.insert("h1".into(), DeviceAnswer::Done);
    harness.run(Duration::from_secs(60));
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn an_unfencing_that_was_interrupted_is_waited_out_before_a_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.unfencing.insert("h1".into(), DeviceAnswer::Done);
    harness.submit(Command::Reload { config: Box::new(pair()) }).unwrap();
    harness.hold.insert(DeviceAction::Unfence);
    harness.boot("h1");
    harness.until("h1 is being unfenced", |harness| !harness.held.is_empty());
    // The dead manager's fence agent may still be running, so fencing is refused until that call has expired.
    let state = harness.engine.state().clone();
    let open = state.fences["h1"].iter().find(|attempt| attempt.result.is_none()).unwrap();
    assert_eq!(open.action, "unfence");
    harness.restart(state, LostState::No);
    let denied = harness.submit(Command::Fence { host: "h1".into(), force: true }).unwrap_err();
    assert!(denied.message.contains("in progress"), "{denied}");
}

#[test]
fn observe_mode_does_not_unfence() {
    let mut harness = Harness::with(pair(), false, Default::default(), LostState::Absent);
    harness.unfencing.insert("h0".into(), DeviceAnswer::Done);
    harness.run(Duration::from_secs(20));
    assert!(harness.calls.is_empty());
    let mut config = pair();
    config.settings.manage = Some(true);
    harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
    harness.runs_on("h0", "h1");
    assert_eq!(unfences(&harness, "h0"), 1);
}

#[test]
fn an_interrupted_query_of_a_power_switch_delays_only_a_fencing() {
    let mut harness = Harness::new(pair());
    harness.hold.insert(DeviceAction::Unfence);
    harness.until("a host is being unfenced", |harness| !harness.held.is_empty());
    let (_, host, _) = harness.held[0].clone();
    let state = harness.engine.state().clone();
    assert!(state.fences[&host].iter().any(|attempt| attempt.is_open()), "{:?}", state.fences);

    harness.hold.clear();
    harness.held.clear();
    for host in ["h0", "h1"] {
        harness.unfencing.insert(host.into(), DeviceAnswer::Unsupported);
    }
    harness.restart(state, LostState::No);
    harness.run(Duration::from_secs(10));
    assert!(harness.is_on("pool0", "h0") && harness.is_on("pool1", "h1"), "{:?}", harness.log);
    assert_eq!(harness.host_status(host.as_str()).state, HostState::Connected);

    let denied = harness.submit(Command::Fence { host, force: true }).unwrap_err();
    assert!(denied.message.contains("in progress"), "{denied}");
}

#[test]
fn an_interrupted_power_on_delays_no_start() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.hold.insert(DeviceAction::On);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    harness.until("the device is called", |harness| !harness.held.is_empty());

    let state = harness.engine.state().clone();
    harness.hold.clear();
    harness.held.clear();
    harness.crash("h0");
    harness.boot("h0");
    harness.boot("h1");
    harness.restart(state, LostState::No);
    harness.run(Duration::from_secs(10));
    assert!(harness.is_on("pool0", "h0"), "{:?}", harness.log);
    assert!(harness.is_on("pool1", "h0") || harness.is_on("pool1", "h1"), "{:?}", harness.waits("pool1"));
    assert!(harness.status().alerts.is_empty(), "{:?}", harness.status().alerts);
}

#[test]
fn an_interrupted_power_on_is_not_shown_as_a_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.hold.insert(DeviceAction::On);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    harness.until("the device is called", |harness| !harness.held.is_empty());

    let state = harness.engine.state().clone();
    harness.held.clear();
    harness.restart(state, LostState::No);
    harness.run(Duration::from_secs(10));
    assert_ne!(harness.host_status("h1").state, HostState::Fencing);
    assert!(harness.status().alerts.iter().any(|alert| alert.text.contains("was fenced")));
}

#[test]
fn a_joining_host_waits_for_a_power_query_but_not_for_a_power_on() {
    for (action, starts) in [(PowerCommand::Status, false), (PowerCommand::On, true)] {
        let mut harness = Harness::at_home(pair());
        harness.crash("h1");
        harness.runs_on("h0", "h0");
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.hold.insert(DeviceAction::Status);
        harness.submit(Command::Power { host: "h1".into(), action }).unwrap();
        harness.until("the device is called", |harness| !harness.held.is_empty());

        harness.boot("h1");
        harness.until("h1 is connected", |harness| harness.host_status("h1").state == HostState::Connected);
        let moved = harness.submit(Command::Move { group: "pool1".into(), to: Some("h1".into()) });
        assert_eq!(moved.is_ok(), starts, "{action:?}");
        harness.run(Duration::from_secs(5));
        assert_eq!(harness.is_on("pool1", "h1"), starts, "{action:?}: {:?}", harness.waits("pool1"));
    }
}
