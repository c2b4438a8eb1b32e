//! A host keeps its power unless a fencing is needed to move a group.

use std::time::Duration;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::reasons::{FenceBlocker, FenceWait};
use coordinatool_ha_api::status::{AlertKind, HostState};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};

use super::harness::{Harness, pair};
use super::outages::count;
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn a_host_in_maintenance_is_not_fenced_for_a_group_of_its_partner() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
    harness.runs_on("h0", "h0");
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: 10 * MINUTE }).unwrap();

    harness.host("h1").silent = true;
    harness.host("h0").active.remove("ost0");
    harness.run(9 * MINUTE);
    assert_eq!(harness.fence_blocker("pool0"), Some(FenceBlocker::Maintenance));
    assert_eq!(count(&harness.calls, "off h1"), 0);

    harness.runs_on("h0", "h0");
    assert_eq!(count(&harness.calls, "off h1"), 1);
}

#[test]
fn the_end_of_a_maintenance_fences_no_idle_host() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
    harness.runs_on("h0", "h0");
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: MINUTE }).unwrap();

    harness.host("h1").silent = true;
    harness.run(2 * MINUTE);
    assert_eq!(count(&harness.calls, "off h1"), 0);
}

#[test]
fn a_fencing_that_was_called_off_is_repeated_after_a_restart_of_the_manager() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Status);
    harness.host("h1").silent = true;
    harness.until("the fencing has begun", |harness| {
        harness.engine.state().fence_attempts(&"h1".into()).iter().any(|attempt| attempt.is_open())
    });
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: MINUTE }).unwrap();
    harness.stop_holding(&DeviceAnswer::On);
    harness.run(MINUTE / 6);
    let state = harness.engine.state().clone();
    assert!(state.fences["h1"].last().unwrap().is_fencing_without_call(), "{:?}", state.fences);

    harness.restart(state, LostState::No);
    harness.run(20 * MINUTE);
    assert_eq!(count(&harness.calls, "off h1"), 1);
}

#[test]
fn a_maintenance_ends_the_retries_of_a_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").silent = true;
    harness.until("the fencing has failed", |harness| {
        matches!(harness.fence_wait("pool1"), Some(FenceWait::AwaitingRetry { .. }))
    });

    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: 10 * MINUTE }).unwrap();
    harness.device_answers.clear();
    harness.run(5 * MINUTE);
    assert!(harness.hosts["h1"].alive);
}

#[test]
fn a_busy_pool_gets_time_to_stop() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("stop", "pool1".into()), 1);
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.run(Duration::from_secs(10));

    harness.host("h1").codes.clear();
    harness.runs_on("h0", "h0");
    assert_eq!(count(&harness.calls, "off h1"), 0);
}

#[test]
fn a_retry_spares_a_host_whose_groups_cannot_be_moved() {
    let changes: [fn(&mut Harness); 3] = [
        |harness| drop(harness.submit(Command::Unmanage { group: "pool1".into() }).unwrap()),
        |harness| {
            drop(
                harness
                    .submit(Command::Maintenance { target: Some("pool1".to_owned()), time: 60 * MINUTE })
                    .unwrap(),
            )
        },
        |harness| harness.crash("h0"),
    ];
    for change in changes {
        let mut harness = Harness::at_home(pair());
        harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
        harness.host("h1").silent = true;
        harness.until("the first retry has failed", |harness| count(&harness.calls, "off h1") > 1);
        harness.run(Duration::from_secs(1));

        change(&mut harness);
        harness.run(Duration::from_secs(10));
        harness.device_answers.clear();
        harness.run(5 * MINUTE);
        assert!(harness.host("h1").alive, "{:?}", harness.calls);

        // The fencing continues once the groups can move again.
        if !harness.host("h0").alive {
            harness.boot("h0");
        }
        harness.submit(Command::Manage { group: "pool1".into() }).unwrap();
        harness.submit(Command::Maintenance { target: Some("pool1".to_owned()), time: Duration::ZERO }).ok();
        harness.runs_on("h0", "h0");
    }
}

#[test]
fn a_stop_that_has_failed_before_a_maintenance_is_repeated_after_it() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("stop", "ost1".into()), 1);
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.run(Duration::from_secs(8));
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: MINUTE }).unwrap();
    harness.host("h1").codes.clear();

    harness.run(2 * MINUTE);
    assert_eq!(count(&harness.calls, "off h1"), 0);
}

#[test]
fn a_fencing_that_a_maintenance_has_interrupted_is_repeated() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").silent = true;
    harness.hold.insert(DeviceAction::Status);
    harness.until("h1 is being fenced", |harness| harness.host_status("h1").state == HostState::Fencing);
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: MINUTE }).unwrap();
    harness.stop_holding(&DeviceAnswer::On);

    harness.run(MINUTE / 2);
    assert_eq!(count(&harness.calls, "off h1"), 0);
    harness.runs_on("h0", "h0");
}

#[test]
fn a_silent_connection_is_replaced_before_its_host_is_lost() {
    let mut harness = Harness::at_home(pair());
    // Only the agent's side of the connection ends.
    harness.host("h1").link = None;

    harness.run(MINUTE);
    let events = &harness.engine.state().events;
    assert!(!events.iter().any(|event| event.kind() == EventKind::Lost), "{events:?}");
    assert_eq!(harness.host_status("h1").state, HostState::Connected);
}

#[test]
fn a_host_that_reconnects_before_its_device_is_switched_keeps_its_power() {
    let mut harness = Harness::at_home(pair());
    harness.reconnect_during(DeviceAction::Status, &DeviceAnswer::On);

    harness.runs_on("h0", "h1");
    assert_eq!(count(&harness.calls, "off h1"), 0);

    // The host can still be fenced without a reset.
    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");
}

#[test]
fn a_stall_of_the_manager_does_not_end_the_handshake_of_a_lost_host() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: MINUTE }).unwrap();
    harness.host("h1").silent = true;
    harness.run(MINUTE - Duration::from_secs(7));
    harness.host("h1").silent = false;
    harness.host("h1").holds_seals = true;
    harness.run(Duration::from_secs(6));

    harness.pause(MINUTE);
    harness.run(Duration::from_secs(2));
    assert_eq!(harness.fence_wait("pool1"), Some(FenceWait::Reconnecting));
    assert_eq!(count(&harness.calls, "off h1"), 0);
}

#[test]
fn a_retry_that_waits_for_the_partner_has_an_alert_and_yields_to_the_operator() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").silent = true;
    harness.until("the first retry has failed", |harness| count(&harness.calls, "off h1") > 1);
    harness.crash("h0");
    harness.run(5 * MINUTE);

    assert!(harness.has_alert(AlertKind::FencingFailed, "h1"));
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Off }).unwrap();
}

#[test]
fn a_failed_call_is_not_repeated_for_a_host_that_has_reconnected() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device was called", |harness| !harness.held.is_empty());
    harness.host("h1").silent = false;
    harness.run(Duration::from_secs(4));
    harness.answer(DeviceAnswer::Failed("busy".to_owned()));

    harness.run(MINUTE);
    assert_eq!(count(&harness.calls, "off h1"), 1);
}

#[test]
fn a_connection_that_is_lost_silently_in_its_handshake_is_replaced_before_the_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").loses_hello = true;
    harness.cut("h1");
    harness.run(MINUTE);
    assert!(!harness.host("h1").loses_hello);
    assert_eq!(count(&harness.calls, "off h1"), 0);
}
