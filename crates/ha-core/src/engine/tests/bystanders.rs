//! A host that goes silent during the fencing of another one is evidence only if the fencing can have hit it.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::status::{AlertKind, HostState};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};

use super::configs::four;
use super::harness::Harness;
use super::outages::{count, four_at_home, has_distrust, suspend};
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

#[test]
fn two_fencings_at_once_are_no_evidence_against_each_other() {
    for second_device_delay in [Duration::ZERO, Duration::from_secs(9)] {
        let mut harness = four_at_home();
        harness.hold.insert(DeviceAction::Off);
        suspend(&mut harness, "pool1", "h1");
        suspend(&mut harness, "pool3", "h3");
        harness.until("both devices were called", |harness| harness.held.len() == 2);

        harness.crash("h1");
        harness.crash("h3");
        harness.answer(DeviceAnswer::Done);
        harness.run(second_device_delay);
        harness.answer(DeviceAnswer::Done);

        harness.until("both have failed over", |harness| {
            harness.is_on("pool1", "h2") && harness.is_on("pool3", "h0")
        });
        assert!(!has_distrust(&harness));
    }
}

#[test]
fn a_fenced_host_that_is_booting_again_is_no_evidence_against_a_slower_fencing() {
    let mut config = four();
    config.settings.power_on_after_fence = true;
    let mut harness = Harness::new(config);
    harness.until("both groups run", |harness| harness.is_on("pool1", "h1") && harness.is_on("pool3", "h3"));

    harness.hold.extend([DeviceAction::Off, DeviceAction::On]);
    suspend(&mut harness, "pool1", "h1");
    suspend(&mut harness, "pool3", "h3");
    harness.until("both devices were called", |harness| harness.held.len() == 2);
    harness.held.sort_by_key(|(_, host, _)| host.clone());
    harness.crash("h1");
    harness.answer(DeviceAnswer::Done);
    harness.until("h1 is being powered on", |harness| count(&harness.calls, "on h1") == 1);

    harness.crash("h3");
    harness.answer(DeviceAnswer::Done);
    harness.run(Duration::from_secs(15));
    assert!(harness.is_on("pool3", "h0") && !has_distrust(&harness));
}

#[test]
fn an_operator_can_power_off_two_hosts_at_once() {
    let mut harness = four_at_home();
    harness.hold.insert(DeviceAction::Off);
    for host in ["h1", "h3"] {
        harness.submit(Command::Power { host: host.into(), action: PowerCommand::Off }).unwrap();
    }
    for host in ["h1", "h3"] {
        harness.crash(host);
        harness.answer(DeviceAnswer::Done);
    }

    harness.until("both have failed over", |harness| {
        harness.is_on("pool1", "h2") && harness.is_on("pool3", "h0")
    });
    assert!(!has_distrust(&harness));
}

#[test]
fn only_a_unique_uuid_clears_a_device_when_another_host_dies_during_its_fencing() {
    for is_unique in [true, false] {
        let mut harness = Harness::new(four());
        harness.give_uuids();
        if !is_unique {
            harness.host("h3").uuid = harness.hosts["h1"].uuid.clone();
        }
        harness.until("pool1 is running", |harness| harness.is_on("pool1", "h1"));

        harness.hold.insert(DeviceAction::Off);
        harness.host("h1").silent = true;
        harness.until("the device was called", |harness| !harness.held.is_empty());
        harness.crash("h1");
        harness.crash("h3");
        harness.answer(DeviceAnswer::Done);

        harness.run(MINUTE);
        assert_eq!(harness.is_on("pool1", "h2"), is_unique);
        assert_eq!(has_distrust(&harness), !is_unique);
    }
}

#[test]
fn a_host_that_outlives_the_off_report_of_a_regular_check_is_no_evidence() {
    for (check_result, is_cleared) in [(DeviceAnswer::Off, true), (DeviceAnswer::On, false)] {
        let mut harness = four_at_home();
        harness.hold.insert(DeviceAction::Status);
        while !harness.held.iter().any(|(_, host, _)| host.as_str() == "h1") {
            harness.run(Duration::from_secs(1));
        }
        harness.held.retain(|(_, host, _)| host.as_str() == "h1");

        // The fencing overtakes the check, and then waits for the answer to its last query.
        harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Off }).unwrap();
        harness.held.swap(0, 1);
        harness.answer(DeviceAnswer::On);
        harness.answer(check_result);
        harness.run(Duration::from_secs(2));

        harness.crash("h3");
        harness.held.retain(|(_, host, _)| host.as_str() == "h1");
        harness.hold.clear();
        harness.answer(DeviceAnswer::Off);
        harness.run(MINUTE);
        assert_eq!(harness.is_on("pool1", "h2"), is_cleared);
    }
}

/// Returns a cluster in which h1 is cut off, and the first `off` for it has just powered off h3.
fn with_switched_wrong_plug() -> Harness {
    let mut harness = four_at_home();
    harness.plugs.insert("h1".into(), "h3".into());
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device was called", |harness| !harness.held.is_empty());

    harness.crash("h3");
    harness.hold.clear();
    harness
}

#[test]
fn a_wrong_plug_is_found_even_if_only_a_retry_sees_it_off() {
    let restart = |harness: &mut Harness| harness.restart(harness.stored.clone(), LostState::No);
    let raise_timeout = |harness: &mut Harness| {
        let mut config = four();
        let host = Arc::make_mut(config.hosts.get_mut("h1").unwrap());
        Arc::make_mut(&mut host.fencing[0].devices[0]).timeout *= 2;
        harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
    };

    for before_retry in [|_: &mut Harness| {}, restart, raise_timeout] {
        let mut harness = with_switched_wrong_plug();
        harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
        harness.answer(DeviceAnswer::TimedOut);
        harness.run(Duration::from_secs(3));
        before_retry(&mut harness);
        harness.device_answers.clear();

        harness.run(10 * MINUTE);
        assert!(has_distrust(&harness) && !harness.is_on("pool1", "h2"));
    }
}

#[test]
fn a_host_that_was_never_connected_is_no_evidence_against_an_interrupted_fencing() {
    let mut harness = four_at_home();
    harness.crash("h3");
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(Duration::from_secs(20));

    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device was called", |harness| !harness.held.is_empty());
    harness.crash("h1");
    harness.hold.clear();
    harness.restart(harness.stored.clone(), LostState::No);

    harness.until("pool1 has failed over", |harness| harness.is_on("pool1", "h2"));
}

#[test]
fn a_host_that_answers_a_new_manager_is_no_evidence_against_an_interrupted_fencing() {
    for has_outlet in [false, true] {
        let mut config = four();
        let levels = &mut Arc::make_mut(config.hosts.get_mut("h1").unwrap()).fencing;
        if has_outlet {
            let outlet = FenceDevice { name: "outlet".to_owned(), ..(*levels[0].devices[0]).clone() };
            levels.push(FenceLevel { devices: vec![Arc::new(outlet)] });
        }
        let mut harness = Harness::at_home(config);
        harness.run(MINUTE);
        harness.hold.insert(DeviceAction::Off);
        harness.host("h1").silent = true;
        harness.until("the device was called", |harness| !harness.held.is_empty());
        harness.crash("h1");

        harness.held.clear();
        harness.hold = [DeviceAction::Status].into();
        harness.restart(harness.stored.clone(), LostState::No);
        harness.hold.clear();
        harness.answer(DeviceAnswer::Off);
        if has_outlet {
            harness.answer(DeviceAnswer::On);
        }

        harness.run(Duration::from_secs(3));
        harness.crash("h3");
        harness.until("pool1 has failed over", |harness| harness.is_on("pool1", "h2"));
        assert!(!has_distrust(&harness));
    }
}

#[test]
fn a_power_command_does_not_enable_the_device_checks() {
    let mut harness = with_switched_wrong_plug();
    harness.config.settings.fence_monitor_interval = Duration::ZERO;
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(MINUTE);
    harness.crash("h1");
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.run(10 * MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceFailing, "h1"));

    harness.device_answers.clear();
    harness.hold.insert(DeviceAction::Monitor);
    harness.held.clear();
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    harness.run(Duration::from_millis(1001));
    assert!(harness.held.len() <= 1, "{} checks", harness.held.len());
}

#[test]
fn a_wrong_plug_is_found_even_after_a_reset_and_a_restart() {
    let mut harness = with_switched_wrong_plug();
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.answer(DeviceAnswer::TimedOut);
    harness.run(Duration::from_secs(10));
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.restart(harness.stored.clone(), LostState::No);
    harness.device_answers.clear();

    harness.run(10 * MINUTE);
    assert!(has_distrust(&harness) && !harness.is_on("pool1", "h2"));
}

#[test]
fn a_host_that_died_before_a_late_switch_is_no_evidence_against_an_interrupted_fencing() {
    let mut harness = four_at_home();
    harness.hold.extend([DeviceAction::Status, DeviceAction::Off]);
    harness.host("h1").silent = true;
    harness.until("h1 is being fenced", |harness| harness.host_status("h1").state == HostState::Fencing);
    harness.held.retain(|(call, ..)| !harness.engine.is_device_check(*call));
    harness.crash("h3");
    harness.run(Duration::from_secs(12));

    harness.answer(DeviceAnswer::On);
    assert_eq!(count(&harness.calls, "off h1"), 1);
    harness.crash("h1");
    harness.hold.clear();
    harness.restart(harness.stored.clone(), LostState::No);
    harness.until("pool1 has failed over", |harness| harness.is_on("pool1", "h2"));
}

#[test]
fn a_wrong_plug_is_found_even_if_the_manager_restarts() {
    let mut harness = with_switched_wrong_plug();
    harness.restart(harness.stored.clone(), LostState::No);

    harness.run(10 * MINUTE);
    assert!(has_distrust(&harness) && !harness.is_on("pool1", "h2"));
}

#[test]
fn an_interrupted_fencing_that_has_switched_nothing_suspects_no_other_host() {
    let mut harness = four_at_home();
    harness.crash("h1");
    harness.hold.insert(DeviceAction::Status);
    harness.until("h1 is being fenced", |harness| harness.host_status("h1").state == HostState::Fencing);
    harness.crash("h3");
    harness.hold.clear();

    // The new manager adds the time without a manager to the stored deadlines.
    harness.now.wall.0 += 2_000_000_000;
    harness.restart(harness.stored.clone(), LostState::No);
    harness.until("pool1 has failed over", |harness| harness.is_on("pool1", "h2"));
}

#[test]
fn a_reset_does_not_blame_a_device_for_a_host_that_has_its_own_fencing() {
    let mut harness = four_at_home();
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device was called", |harness| !harness.held.is_empty());
    harness.answer(DeviceAnswer::TimedOut);
    harness.hold.clear();
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);

    harness.run(Duration::from_secs(20));
    harness.crash("h3");
    harness.run(Duration::from_secs(30));
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    assert!(!has_distrust(&harness));
}

#[test]
fn a_wrong_plug_is_found_if_its_host_reconnects_before_the_retry() {
    let mut harness = with_switched_wrong_plug();
    harness.answer(DeviceAnswer::TimedOut);
    harness.host("h1").silent = false;
    harness.hold.insert(DeviceAction::Status);
    harness.until("h1 is connected", |harness| harness.host_status("h1").state == HostState::Connected);
    harness.stop_holding(&DeviceAnswer::TimedOut);

    harness.run(Duration::from_secs(10));
    assert!(has_distrust(&harness));
}

#[test]
fn a_rejected_call_for_a_running_host_is_no_evidence_after_a_later_outage() {
    for is_reset in [false, true] {
        let mut harness = four_at_home();
        harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
        harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
        harness.run(MINUTE);
        harness.device_answers.clear();
        if is_reset {
            harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        }
        harness.run(6 * MINUTE);

        harness.crash("h1");
        harness.crash("h3");
        harness.restart(harness.stored.clone(), LostState::No);
        harness.until("pool1 has failed over", |harness| harness.is_on("pool1", "h2"));
    }
}

/// The harness panics if pool1 is started on h2.
#[test]
fn a_failed_call_stays_evidence_while_its_host_is_connected() {
    for check_result in [DeviceAnswer::On, DeviceAnswer::TimedOut] {
        let mut harness = four_at_home();
        harness.run(MINUTE);
        harness.plugs.insert("h1".into(), "h3".into());
        harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
        harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
        harness.run(Duration::from_secs(5));

        harness.device_answers.insert("h1".into(), check_result);
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.restart_agent("h1");
        harness.run(Duration::from_secs(5));

        // The device switches only now.
        harness.device_answers.clear();
        harness.crash("h3");
        harness.run(Duration::from_secs(20));
        harness.host("h1").silent = true;
        harness.run(MINUTE);
        assert!(has_distrust(&harness));
    }
}
