//! Tests of the facts about absent hosts that outlive a manager process.

use std::time::Duration;

use coordinatool_ha_api::ids::{Epoch, ManagerId, ManagerRun};
use coordinatool_ha_api::status::HostState;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::state::{Position, Record, State};

use super::harness::{Harness, pair};
use super::shutdowns::shut_down;
use crate::engine::LostState;
use crate::engine::parts::hosts::Liveness;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a pair in which h1 was shut down and unplugged, together with its BMC.
fn with_h1_unplugged() -> Harness {
    let mut harness = Harness::at_home(pair());
    shut_down(&mut harness, "h1");
    harness.runs_on("h0", "h0");
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no route".to_owned()));
    harness.run(MINUTE);
    harness
}

fn restart(harness: &mut Harness) {
    harness.restart(harness.stored.clone(), LostState::No);
}

/// Restarts the manager as `ctool ha etcd detach` does.
fn detach(harness: &mut Harness) {
    let mut copy: State = harness.stored.clone();
    let position = Position { batch: copy.lineage.highest() + 1, run: ManagerRun(99) };
    copy.apply(&Record::Batch { position, detached: false });
    harness.restart(copy, LostState::No);
    harness.submit(Command::Takeover).unwrap();
}

fn until_state(harness: &mut Harness, host: &str, state: HostState) {
    harness.until(&format!("{host} is {state:?}"), |harness| harness.host_status(host).state == state);
}

fn assert_waits_for_confirmation(harness: &mut Harness) {
    harness.log.clear();
    harness.run(10 * MINUTE);
    assert!(!harness.log.iter().any(|line| line.starts_with("start ost1")), "{:?}", harness.log);
    let alerts = harness.status().alerts;
    assert!(
        alerts
            .iter()
            .any(|alert| alert.common.suggested_action
                == Some(SuggestedCommand::ConfirmOff { host: "h1".into() })),
        "{alerts:?}"
    );
}

#[test]
fn a_shutdown_survives_restarts_and_detaching() {
    let mut harness = with_h1_unplugged();
    for replace_manager in [restart, restart, detach] {
        replace_manager(&mut harness);
        harness.run(10 * MINUTE);
        let liveness = harness.engine.view().assess(&"h1".into(), harness.now.mono).unwrap().liveness;
        assert_eq!((harness.host_status("h1").state, liveness), (HostState::Off, Liveness::ShutDown));
        harness.host("h0").active.remove("ost1");
        harness.until("ost1 is restarted", |harness| harness.hosts["h0"].active.contains("ost1"));
    }
    harness.boot("h1");
    until_state(&mut harness, "h1", HostState::Connected);
    assert!(harness.stored.absent_hosts.is_empty(), "{:?}", harness.stored.absent_hosts);
}

#[test]
fn a_shutdown_in_an_outdated_state_is_no_proof() {
    let mut harness = with_h1_unplugged();
    let backup = harness.stored.clone();
    harness.boot("h1");
    until_state(&mut harness, "h1", HostState::Connected);
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
    harness.host("h1").silent = true;
    harness.restart(backup, LostState::No);
    assert_waits_for_confirmation(&mut harness);

    // A fence device that reports the host as on ends the shutdown, so the host is fenced as usual.
    harness.device_answers.clear();
    harness.runs_on("h0", "h0");
    assert!(harness.calls.contains(&"off h1".to_owned()), "{:?}", harness.calls);
}

#[test]
fn a_response_from_the_kernel_ends_a_stored_shutdown() {
    let mut harness = with_h1_unplugged();
    harness.host("h1").refuses = true;
    restart(&mut harness);
    harness.run(MINUTE);
    harness.host("h1").refuses = false;
    harness.host("h0").active.remove("ost1");
    assert_waits_for_confirmation(&mut harness);
}

#[test]
fn a_detached_manager_does_not_rely_on_a_shutdown_after_the_partner_reboots() {
    let mut harness = with_h1_unplugged();
    detach(&mut harness);
    harness.run(MINUTE);
    harness.boot("h0");
    harness.cut("h0");
    assert_waits_for_confirmation(&mut harness);
}

#[test]
fn a_host_that_missed_two_detachments_and_a_restart_is_taken_over() {
    let mut harness = with_h1_unplugged();
    for replace_manager in [detach, detach, restart] {
        replace_manager(&mut harness);
        harness.run(MINUTE);
    }
    harness.boot("h1");
    until_state(&mut harness, "h1", HostState::Connected);
}

#[test]
fn a_stored_takeover_covers_only_the_replaced_manager_before_the_takeover() {
    for (other_manager, later_epoch, expected) in [
        (false, false, HostState::Connected),
        (true, false, HostState::Refused),
        (false, true, HostState::Refused),
    ] {
        let mut harness = with_h1_unplugged();
        harness.restart(State::default(), LostState::Absent);
        harness.submit(Command::Takeover).unwrap();
        until_state(&mut harness, "h0", HostState::Connected);
        restart(&mut harness);
        harness.run(MINUTE);
        if other_manager {
            harness.host("h1").obeys = Some(ManagerId(1));
        }
        if later_epoch {
            harness.host("h1").sealed = Epoch(2);
        }
        harness.boot("h1");
        until_state(&mut harness, "h1", expected);
    }
}
