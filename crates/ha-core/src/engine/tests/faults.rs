//! Fault scenarios that HALO a0fa0b9 handled incorrectly. Each test asserts the correct outcome.

use std::time::Duration;

use coordinatool_ha_api::status::{HostState, Phase};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::protocol::Action;

use super::harness::{Harness, pair};
use crate::engine::LostState;

fn offs(harness: &Harness) -> usize {
    harness.calls.iter().filter(|call| call.starts_with("off")).count()
}

#[test]
fn a_manager_killed_while_a_failover_starts_the_group() {
    let mut harness = Harness::at_home(pair());
    harness.host("h0").hung.insert(("start", "ost1".into()));
    harness.crash("h1");
    harness.until("the start hangs", |harness| {
        harness.hosts["h0"].unfinished.first().is_some_and(|left| left.action == Action::Start)
    });
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(20));
    harness.end("h0", 0);
    harness.runs_on("h0", "h0");
    assert_eq!(harness.log.iter().filter(|line| *line == "start ost1 h0").count(), 1, "{:?}", harness.log);
}

#[test]
fn a_fencing_that_fails_is_repeated_then_left_to_an_operator() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no route".to_owned()));
    harness.crash("h1");
    harness.run(Duration::from_secs(600));
    assert_eq!(harness.group("pool1").phase, Phase::Unknown);
    assert!((2..=8).contains(&offs(&harness)), "{:?}", harness.calls);
    assert!(harness.status().alerts.iter().any(|alert| alert.object == "pool1"));
    // Once the device works again, it reports the host as off and the group fails over.
    harness.device_answers.clear();
    harness.runs_on("h0", "h0");
}

#[test]
fn a_fencing_that_hangs_ends_and_a_forced_one_moves_the_group() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(900));
    assert_eq!(harness.group("pool1").phase, Phase::Unknown);
    harness.device_answers.clear();
    harness.submit(Command::Fence { host: "h1".into(), force: true }).unwrap();
    harness.runs_on("h0", "h0");
}

#[test]
fn one_host_is_off_and_the_other_dies() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    let before = offs(&harness);
    harness.host("h0").silent = true;
    harness.run(Duration::from_secs(120));
    assert_eq!(
        offs(&harness),
        before,
        "h0 must not be fenced while no other host can run its groups: {:?}",
        harness.calls
    );
    // The first host to return runs both groups.
    harness.boot("h1");
    harness.runs_on("h1", "h1");
    assert!(harness.calls.contains(&"off h0".to_owned()));
}

#[test]
fn both_agents_are_killed() {
    let mut harness = Harness::at_home(pair());
    for host in ["h0", "h1"] {
        harness.host(host).refuses = true;
        harness.cut(host);
    }
    harness.run(Duration::from_secs(300));
    assert_eq!(offs(&harness), 0);
    for host in ["h0", "h1"] {
        harness.host(host).refuses = false;
    }
    harness.runs_on("h0", "h1");
    assert_eq!((offs(&harness), harness.log.len()), (0, 4));
}

#[test]
fn an_agent_returns_while_an_operator_fences_its_host() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.run(Duration::from_secs(3));
    harness.hold.insert(DeviceAction::Off);
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    assert_eq!(harness.held.len(), 1);
    harness.host("h1").refuses = false;
    harness.run(Duration::from_secs(5));
    let again = harness.submit(Command::Fence { host: "h1".into(), force: true }).unwrap_err();
    assert!(again.message.contains("in progress"), "{again}");
    harness.hold.clear();
    harness.crash("h1");
    harness.answer(DeviceAnswer::Done);
    harness.runs_on("h0", "h0");
}

#[test]
fn a_group_that_is_active_on_both_from_the_beginning_is_frozen() {
    let mut harness = Harness::new(pair());
    harness.log.push("by hand".to_owned());
    for host in ["h0", "h1"] {
        harness.host(host).active.extend(["pool1".into(), "ost1".into()]);
    }
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.group("pool1").phase, Phase::Frozen);
    assert!(harness.status().alerts.iter().any(|alert| alert.object == "pool1"));
    assert!(harness.is_on("pool0", "h0"));
    assert!(!harness.log.iter().any(|line| line.contains("1 h")), "{:?}", harness.log);
}

#[test]
fn only_the_root_of_an_unmanaged_group_is_moved_by_hand() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Unmanage { group: "pool1".into() }).unwrap();
    harness.host("h1").active.remove("pool1");
    harness.host("h0").active.insert("pool1".into());
    harness.log.push("by hand".to_owned());
    harness.run(Duration::from_secs(60));
    harness.submit(Command::Manage { group: "pool1".into() }).unwrap();
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.group("pool1").phase, Phase::Frozen);
    assert!(!harness.log.contains(&"start ost1 h0".to_owned()), "{:?}", harness.log);
}

#[test]
fn a_group_that_was_mounted_by_hand_while_its_host_rebooted() {
    let mut harness = Harness::at_home(pair());
    harness
        .submit(Command::Maintenance { target: Some("pool1".to_owned()), time: Duration::from_secs(30) })
        .unwrap();
    harness.crash("h1");
    harness.host("h0").active.extend(["pool1".into(), "ost1".into()]);
    harness.run(Duration::from_secs(10));
    harness.boot("h1");
    harness.run(Duration::from_secs(60));
    harness.runs_on("h0", "h0");
    assert_eq!(harness.log.len(), 4, "{:?}", harness.log);
}

#[test]
fn a_reset_and_a_restart_while_failed_over_then_the_other_host_dies() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.runs_on("h0", "h0");
    harness.crash("h0");
    harness.run(Duration::from_secs(60));
    // The first host to be powered on runs both groups.
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    harness.runs_on("h1", "h1");
}

#[test]
fn the_loss_of_an_idle_partner_is_detected() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
    harness.runs_on("h0", "h0");
    harness.submit(Command::Activate { host: "h1".into() }).unwrap();
    // The crash of h1 is detected although no group is running on it.
    harness.crash("h1");
    harness.until("h1 is lost", |harness| harness.host_status("h1").state == HostState::Lost);
    for command in [
        Command::Deactivate { host: "h0".into(), force: false },
        Command::Fence { host: "h0".into(), force: false },
        Command::Failback { host: "h1".into() },
    ] {
        assert!(harness.submit(command).is_err());
    }
    harness.runs_on("h0", "h0");
    assert_eq!(offs(&harness), 0, "h1 must not be fenced, because no group needs it to be off");
}
