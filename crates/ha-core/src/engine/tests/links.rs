//! Tests of broken connections, agent restarts, and managers that stall or are replaced.

use std::time::Duration;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::ids::{Epoch, ManagerId, ManagerRun};
use coordinatool_ha_api::ocf::Outcome;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::Resource;
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::protocol::{Action, Finished, FromAgent};
use coordinatool_ha_model::state::State;

use super::harness::{Harness, finished, pair};
use crate::engine::LostState;

fn starts(harness: &Harness, of: &str) -> Vec<String> {
    harness.log.iter().filter(|line| line.starts_with(&format!("start {of} "))).cloned().collect()
}

/// Returns a cluster in which the start of ost1 hangs on h1.
fn hanging_start() -> Harness {
    let mut harness = Harness::new(pair());
    harness.host("h1").hung.insert(("start", "ost1".into()));
    harness.until("the start hangs", |harness| !harness.hosts["h1"].unfinished.is_empty());
    harness
}

#[test]
fn a_disconnect_during_a_start_is_harmless() {
    let mut harness = hanging_start();
    for _ in 0..3 {
        harness.cut("h1");
        harness.run(Duration::from_secs(60));
    }
    assert!(
        harness.calls.is_empty() && starts(&harness, "ost1") == ["start ost1 h1"],
        "{:?} {:?}",
        harness.log,
        harness.calls
    );
    harness.end("h1", 0);
    harness.run(Duration::from_secs(60));
    assert!(harness.is_on("pool1", "h1"), "{:#?}", harness.group("pool1"));
    assert!(harness.calls.is_empty() && starts(&harness, "ost1").len() == 1, "{:?}", harness.log);
}

#[test]
fn an_agent_restarted_in_the_middle_of_a_start() {
    let mut harness = hanging_start();
    harness.restart_agent("h1");
    harness.run(Duration::from_secs(30));
    assert_eq!(starts(&harness, "ost1"), ["start ost1 h1"]);
    // The processes exit with an unknown result, and the resource is active.
    let left = harness.host("h1").unfinished.remove(0);
    harness.host("h1").hung.clear();
    harness.host("h1").active.insert("ost1".into());
    harness.receive_from("h1", FromAgent::Emptied { order: left.order, resource: left.resource.id });
    harness.runs_on("h0", "h1");
    assert!(starts(&harness, "ost1").len() == 1 && harness.calls.is_empty());
}

#[test]
fn a_start_that_completes_after_its_timeout_is_not_repeated_elsewhere() {
    let mut harness = hanging_start();
    let left = harness.hosts["h1"].unfinished[0].clone();
    let late = Finished {
        order: left.order,
        resource: left.resource.id.clone(),
        action: Action::Start,
        outcome: Outcome::TimedOut,
        unfinished: true,
        reason: String::new(),
        took_ms: 1,
        advised_interval_ms: None,
        unique: Vec::new(),
        unstopped: false,
    };
    harness.receive_from("h1", FromAgent::Finished(late));
    harness.run(Duration::from_secs(50));
    assert_eq!(starts(&harness, "ost1"), ["start ost1 h1"]);
    assert!(harness.waits("pool1").iter().any(|wait| matches!(wait, WaitReason::UnfinishedOperation { .. })));
    harness.host("h1").unfinished.clear();
    harness.host("h1").hung.clear();
    harness.host("h1").active.insert("ost1".into());
    harness.receive_from("h1", FromAgent::Emptied { order: left.order, resource: left.resource.id });
    harness.run(Duration::from_secs(30));
    assert!(harness.is_on("pool1", "h1") && harness.calls.is_empty() && starts(&harness, "ost1").len() == 1);
}

/// Returns a cluster in which a start of ost1 with a 20 s timeout has had no result for two minutes, so the
/// manager has reconnected to h1.
fn overdue_start() -> Harness {
    let mut config = pair();
    let ost1 = config.resources["ost1"].clone();
    let start_timeout = Some(Duration::from_secs(20));
    config.resources.insert("ost1".into(), Resource { start_timeout, ..(*ost1).clone() }.into());
    let mut harness = Harness::new(config);
    harness.host("h1").hung.insert(("start", "ost1".into()));
    harness.run(Duration::from_secs(120));
    assert!(
        harness.calls.is_empty(),
        "h1 must not be fenced yet, because the start may have begun just before the reconnect: {:?}",
        harness.calls
    );
    harness
}

#[test]
fn an_operation_that_never_ends_has_its_host_fenced() {
    let mut harness = overdue_start();
    harness.until("h1 is fenced", |harness| harness.calls.contains(&"off h1".to_owned()));
    harness.runs_on("h0", "h0");
}

#[test]
fn the_time_limit_of_an_overdue_operation_restarts_on_reconnect() {
    let mut harness = overdue_start();
    harness.end("h1", 0);
    harness.run(Duration::from_secs(300));
    assert!(harness.is_on("pool1", "h1") && harness.calls.is_empty(), "{:?}", harness.calls);
}

#[test]
fn a_reconnecting_host_is_fenced_only_if_the_registration_times_out() {
    for stores_its_seal in [true, false] {
        let mut harness = Harness::at_home(pair());
        harness.host("h1").silent = true;
        harness.until("h1 is lost", |harness| harness.host_status("h1").state == HostState::Lost);
        (harness.host("h1").silent, harness.host("h1").holds_seals) = (false, true);
        harness.run(Duration::from_secs(4));
        assert!(harness.calls.is_empty(), "{:?}", harness.calls);
        if stores_its_seal {
            let epoch = harness.host("h1").sealed;
            harness
                .receive_from("h1", FromAgent::Sealed { epoch, unfinished: Vec::new(), started: Vec::new() });
        }
        harness.run(Duration::from_secs(10));
        assert_eq!(harness.hosts["h1"].alive, stores_its_seal, "{:?}", harness.calls);
    }
}

#[test]
fn required_fencing_is_lifted_when_the_operation_completes() {
    let mut harness = hanging_start();
    harness.submit(Command::Deactivate { host: "h0".into(), force: true }).unwrap();
    harness.run(Duration::from_secs(1500));
    assert!(
        harness.calls.is_empty(),
        "h1 must not be fenced while no other host can run its group: {:?}",
        harness.calls
    );
    assert!(harness.has_alert(AlertKind::HostMustBeFenced, "h1"));
    harness.end("h1", 0);
    harness.run(Duration::from_secs(10));
    assert!(!harness.has_alert(AlertKind::HostMustBeFenced, "h1"));
    assert!(harness.is_on("pool1", "h1"));
}

#[test]
fn answers_from_before_a_pause_prove_nothing() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Stop { target: "pool1".to_owned() }).unwrap();
    harness.until("stopped", |harness| harness.group("pool1").phase == Phase::Stopped);
    harness.run(Duration::from_secs(60));
    harness.log.clear();
    harness.host("h0").hung.insert(("monitor", "pool1".into()));
    harness.submit(Command::Start { target: "pool1".to_owned() }).unwrap();
    let probe = harness.hosts["h0"].unfinished[0].clone();
    // The probe result waits in the socket while the manager is stalled, and the resource is started manually
    // in the meantime.
    harness.log.push("by hand".to_owned());
    harness.host("h0").hung.clear();
    harness.host("h0").unfinished.clear();
    harness.host("h0").active.insert("pool1".into());
    harness.now.mono += Duration::from_secs(60);
    harness.receive_from("h0", finished(probe.order, "pool1".into(), Action::Probe, 7));
    harness.run(Duration::from_secs(30));
    assert!(!harness.log.contains(&"start pool1 h1".to_owned()), "{:?}", harness.log);
    assert!(harness.is_on("pool1", "h0"));
}

#[test]
fn a_manager_stall_marks_no_host_as_lost() {
    let mut harness = Harness::at_home(pair());
    for _ in 0..5 {
        harness.pause(Duration::from_secs(3600));
        harness.run(Duration::from_secs(20));
        assert!(harness.calls.is_empty() && harness.log.len() == 4, "{:?} {:?}", harness.calls, harness.log);
        harness.runs_on("h0", "h1");
    }
    let lost = harness.engine.state().events.iter().any(|event| event.kind() == EventKind::Lost);
    assert!(!lost, "{:?}", harness.engine.state().events);
}

#[test]
fn a_manager_stall_does_not_confirm_an_off_report() {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    harness.pause(Duration::from_secs(60));
    assert_ne!(harness.host_status("h1").state, HostState::Off);
    harness.run(Duration::from_secs(30));
    assert!(harness.is_on("pool1", "h1"));
}

#[test]
fn a_host_that_accepts_connections_but_never_responds_is_lost_and_retried() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").mute = true;
    harness.until("h1 lost", |harness| {
        matches!(harness.host_status("h1").state, HostState::Lost | HostState::Fencing)
    });
    harness.run(Duration::from_secs(60));
    harness.host("h1").mute = false;
    harness.until("h1 is back", |harness| harness.host_status("h1").state == HostState::Connected);
    harness.device_answers.clear();
    harness.runs_on("h0", "h1");
}

#[test]
fn a_manager_with_a_damaged_state_exceeds_every_registered_epoch() {
    let mut harness = Harness::at_home(pair());
    let manager = harness.engine.state().manager;
    harness.host("h1").sealed = Epoch(40);
    let state = State { manager, epoch: Epoch(7), ..State::default() };
    harness.restart(state, LostState::Damaged("line 3".to_owned()));
    harness.runs_on("h0", "h1");
    assert!(harness.hosts.values().all(|host| host.sealed > Epoch(40)));
    assert_eq!(harness.log.len(), 4, "no resource may be started again: {:?}", harness.log);
}

#[test]
fn a_manager_without_its_state_waits_for_a_takeover() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").sealed = Epoch(40);
    harness.restart(State::default(), LostState::Absent);
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.host_status("h1").state, HostState::Refused);
    let alerts = harness.status().alerts;
    assert!(alerts.iter().any(|alert| {
        alert.object == "h1" && alert.common.suggested_action == Some(SuggestedCommand::Takeover)
    }));
    assert!(harness.calls.is_empty());
    harness.submit(Command::Takeover).unwrap();
    harness.runs_on("h0", "h1");
    assert!(harness.hosts.values().all(|host| host.sealed > Epoch(40)));
    assert_eq!(harness.log.len(), 4, "{:?}", harness.log);
}

/// Each manager start increases the epoch by one. Accepting a huge epoch from one agent would exhaust the
/// epochs for the whole cluster.
#[test]
fn an_implausible_epoch_is_rejected() {
    let mut harness = Harness::at_home(pair());
    let manager = harness.engine.state().manager;
    for claimed in [u64::MAX, u64::MAX - 1, 1 << 40] {
        harness.host("h1").sealed = Epoch(claimed);
        let state = State { manager, epoch: Epoch(7), ..State::default() };
        harness.restart(state, LostState::Damaged("line 3".to_owned()));
        harness.run(Duration::from_secs(5));
        assert_eq!(harness.host_status("h1").state, HostState::Refused);
        assert!(harness.status().epoch < Epoch(100));
    }
}

#[test]
fn a_superseded_manager_stops_acting() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Takeover).unwrap();
    harness.run(Duration::from_secs(10));
    harness.hold.insert(DeviceAction::Off);
    harness.host("h0").silent = true;
    harness.until("h0 is being fenced", |harness| !harness.held.is_empty());
    // Another manager takes over.
    let host = harness.host("h1");
    (host.sealed, host.obeys, host.sealed_by) = (Epoch(99), Some(ManagerId(4)), Some(ManagerRun(5)));
    harness.cut("h1");
    harness.run(Duration::from_secs(5));
    assert!(harness.status().superseded);
    harness.hold.clear();
    harness.answer(DeviceAnswer::Failed("busy".to_owned()));
    harness.host("h1").active.clear();
    (harness.calls, harness.log) = (Vec::new(), Vec::new());
    harness.run(Duration::from_secs(300));
    assert!(harness.calls.is_empty() && harness.log.is_empty(), "{:?} {:?}", harness.calls, harness.log);
    assert_eq!(harness.hosts["h1"].sealed, Epoch(99));
    assert!(harness.has_alert(AlertKind::Superseded, "cluster"));
}

#[test]
fn a_takeover_finds_resources_that_the_other_manager_started() {
    let with_third_group_on = |host| {
        let mut config = pair();
        super::configs::add_host(&mut config, 2);
        super::configs::add_group(&mut config, 2, host, &[]);
        config
    };
    let mut harness = Harness::new(with_third_group_on("h2"));
    harness.until("pool2 is running on h2", |harness| harness.is_on("pool2", "h2"));
    harness.config = with_third_group_on("h0");
    harness.restart(State::default(), LostState::Absent);
    harness.run(Duration::from_secs(60));
    // h2 is the last host to respond.
    harness.host("h2").refuses = true;
    harness.submit(Command::Takeover).unwrap();
    harness.run(Duration::from_secs(2));
    harness.host("h2").refuses = false;
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.hosts.values().filter(|host| host.active.contains("pool2")).count(), 1);
}
