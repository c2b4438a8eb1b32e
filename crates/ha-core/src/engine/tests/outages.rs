//! Groups stay up, and hosts keep their power, when several things go wrong at once.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::reasons::{FenceBlocker, FenceWait};
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{FenceDevice, FenceLevel, Resource};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::protocol::FromAgent;

use super::configs::four;
use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

fn four_at_home() -> Harness {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", |harness| {
        (0..4).all(|number| harness.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    harness
}

/// Makes a pool fail its monitors and its stops, as after a fault of its enclosure.
fn suspend(harness: &mut Harness, pool: &str, host: &str) {
    for action in ["monitor", "stop"] {
        harness.host(host).codes.insert((action, pool.into()), 1);
    }
}

fn count(lines: &[String], line: &str) -> usize {
    lines.iter().filter(|other| *other == line).count()
}

fn has_distrust(harness: &Harness) -> bool {
    harness.status().alerts.iter().any(|alert| alert.kind == AlertKind::FenceDeviceDistrusted)
}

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
fn outlets_that_are_on_do_not_refute_the_off_report_of_a_bmc() {
    let mut config = pair();
    let levels = &mut Arc::make_mut(config.hosts.get_mut("h1").unwrap()).fencing;
    let mut outlets = levels[0].clone();
    let outlet = Arc::make_mut(&mut outlets.devices[0]);
    (outlet.name, outlet.agent) = ("outlet".to_owned(), "fence_apc".to_owned());
    levels.push(outlets);
    let mut harness = Harness::at_home(config);

    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");

    harness.hold.insert(DeviceAction::Status);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    harness.answer(DeviceAnswer::TimedOut);
    harness.answer(DeviceAnswer::On);
    assert_eq!(harness.host_status("h1").state, HostState::Off);

    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    harness.answer(DeviceAnswer::On);
    assert_ne!(harness.host_status("h1").state, HostState::Off, "the BMC itself must be believed");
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
fn a_pair_without_power_does_not_block_the_fencing_in_another_pair() {
    let mut config = pair();
    for (number, partner) in [(2, "h3"), (3, "h2")] {
        add_host(&mut config, number);
        add_group(&mut config, number, &format!("h{number}"), &[partner]);
    }
    let mut harness = Harness::at_home(config);
    harness.run(MINUTE);

    harness.crash("h2");
    harness.crash("h3");
    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");
}

#[test]
fn a_new_manager_powers_on_a_host_whose_fencing_had_no_result_yet() {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    let mut harness = Harness::at_home(config);
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device was called", |harness| !harness.held.is_empty());

    harness.crash("h1");
    harness.restart(harness.stored.clone(), LostState::No);
    harness.until("h1 is powered on", |harness| count(&harness.calls, "on h1") == 1);
}

#[test]
fn a_failed_power_on_is_repeated() {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    let mut harness = Harness::at_home(config);
    harness.hold.insert(DeviceAction::On);
    harness.crash("h1");

    for _ in 0..3 {
        harness.until("the power-on", |harness| !harness.held.is_empty());
        harness.answer(DeviceAnswer::TimedOut);
    }
    harness.run(10 * MINUTE);
    assert_eq!(count(&harness.calls, "on h1"), 3);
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
fn a_failing_probe_on_the_standby_has_an_alert_and_does_not_block_the_failover() {
    for (stop_code, phase) in [(0, Phase::Running), (1, Phase::Frozen)] {
        let mut harness = Harness::at_home(pair());
        harness.host("h1").failing_probes.extend(["pool0".into(), "ost0".into()]);
        harness.host("h1").codes.insert(("stop", "pool0".into()), stop_code);
        harness.until("the alert", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));

        harness.crash("h0");
        harness.run(2 * MINUTE);
        assert_eq!(harness.group("pool0").phase, phase);
        assert_eq!(count(&harness.log, "stop pool0 h1"), 1);
        let first_stop = harness.log.iter().find(|line| line.starts_with("stop"));
        assert_eq!(first_stop.map(String::as_str), Some("stop ost0 h1"), "dependents must stop first");
        assert!(!harness.has_alert(AlertKind::HostMustBeFenced, "h1"));
    }
}

#[test]
fn a_stop_repairs_the_failing_probe_that_blocks_a_restart_on_the_other_host() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").failing_probes.insert("ost0".into());
    harness.until("the alert", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));

    harness.host("h0").active.remove("ost0");
    harness.until("the stop", |harness| count(&harness.log, "stop ost0 h1") == 1);
    harness.run(MINUTE);
    assert_eq!(count(&harness.log, "stop ost0 h1"), 1);
    assert!(!harness.hosts["h0"].active.contains("ost0"), "the stop itself is no proof");

    harness.host("h1").failing_probes.clear();
    harness.runs_on("h0", "h1");
}

#[test]
fn a_host_that_is_fenced_while_connected_is_powered_on_again() {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    let mut harness = Harness::at_home(config);

    suspend(&mut harness, "pool1", "h1");
    harness.runs_on("h0", "h0");
    harness.until("h1 is powered on", |harness| count(&harness.calls, "on h1") == 1);
}

#[test]
fn a_suspended_pool_fails_over_three_heartbeats_after_its_monitor_has_failed() {
    let mut harness = Harness::at_home(pair());
    suspend(&mut harness, "pool1", "h1");
    harness.until("a stop has failed", |harness| count(&harness.log, "stop pool1 h1") > 0);

    harness.run(Duration::from_millis(3100));
    assert!(harness.is_on("pool1", "h0"), "{:?}", harness.waits("pool1"));
}

#[test]
fn a_new_manager_fences_a_host_with_a_suspended_pool() {
    let mut harness = Harness::at_home(pair());
    suspend(&mut harness, "pool1", "h1");
    harness.host("h1").codes.insert(("monitor", "ost1".into()), 1);
    harness.host("h1").started.extend(["pool1".into(), "ost1".into()]);
    harness.restart(harness.stored.clone(), LostState::No);
    harness.runs_on("h0", "h0");
}

#[test]
fn a_new_manager_repeats_the_interrupted_fencing_of_a_connected_host() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Off);
    suspend(&mut harness, "pool1", "h1");
    harness.host("h1").started.insert("pool1".into());
    harness.until("the device was called", |harness| !harness.held.is_empty());

    harness.hold.clear();
    harness.restart(harness.stored.clone(), LostState::No);
    harness.runs_on("h0", "h0");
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
fn a_probe_that_is_under_way_does_not_void_a_clean_shutdown() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").holds_exit = true;
    harness.receive_from("h1", FromAgent::Leaving);
    harness.runs_on("h0", "h0");

    // The restart of ost0 probes h1 just as its agent exits.
    harness.host("h1").hung.insert(("monitor", "ost0".into()));
    harness.host("h0").active.remove("ost0");
    harness.until("the probe is under way", |harness| !harness.hosts["h1"].unfinished.is_empty());
    harness.host("h1").silent = true;
    harness.receive_from("h1", FromAgent::Left);

    harness.until("ost0 runs again", |harness| harness.hosts["h0"].active.contains("ost0"));
}

#[test]
fn a_group_shows_that_an_off_proof_cannot_be_renewed() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");

    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h0").active.remove("ost0");
    harness.run(MINUTE);
    assert!(matches!(harness.fence_wait("pool0"), Some(FenceWait::PowerUnknown { .. })));
}

#[test]
fn the_manager_adds_little_to_the_detection_time_or_to_a_failed_monitor() {
    let mut harness = four_at_home();
    harness.run(MINUTE);

    harness.host("h0").active.remove("ost0");
    harness.until("a monitor has failed", |harness| {
        harness.stored.events.iter().any(|it| it.event == "doubted")
    });
    harness.run(Duration::from_millis(150));
    assert!(harness.hosts["h0"].active.contains("ost0"));

    harness.host("h1").silent = true;
    harness.until("h1 is lost", |harness| {
        !matches!(harness.host_status("h1").state, HostState::Connected | HostState::Suspect)
    });
    harness.run(Duration::from_millis(150));
    assert!(harness.is_on("pool1", "h2"), "{:?}", harness.waits("pool1"));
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
fn a_host_that_was_not_switched_refutes_an_off_report_at_once() {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();

    // The harness panics if pool1 is started on h0.
    harness.host("h1").silent = true;
    harness.run(MINUTE);
    assert!(has_distrust(&harness));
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
fn a_reset_does_not_hide_a_device_that_still_lies() {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.run(6 * MINUTE);
    assert!(has_distrust(&harness));

    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.run(Duration::from_secs(5));
    assert!(has_distrust(&harness));
}

#[test]
fn a_confirmation_survives_a_reset_and_a_restart() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.crash("h1");
    harness.run(MINUTE);
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();

    harness.restart(harness.stored.clone(), LostState::No);
    harness.host("h0").active.clear();
    harness.runs_on("h0", "h0");
}

#[test]
fn no_alert_suggests_a_confirmation_for_a_host_that_refuses_connections() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.run(5 * MINUTE);

    assert!(harness.has_alert(AlertKind::FencingFailed, "h1"));
    for alert in harness.status().alerts {
        assert_ne!(alert.command.as_deref(), Some("ctool ha confirm-off h1"), "{alert:?}");
    }
}

/// The harness panics if pool1 is started on h0.
#[test]
fn a_power_query_gives_no_proof_for_a_host_whose_agent_is_restarting() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.until("the agent is down", |harness| harness.host_status("h1").state == HostState::AgentDown);

    harness.lying_devices.insert("h1".into());
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    harness.run(Duration::from_secs(5));
    assert_eq!(harness.host_status("h1").state, HostState::AgentDown);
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
    harness.hold.clear();
    while !harness.held.is_empty() {
        harness.answer(DeviceAnswer::On);
    }

    harness.run(MINUTE / 2);
    assert_eq!(count(&harness.calls, "off h1"), 0);
    harness.runs_on("h0", "h0");
}

#[test]
fn a_group_does_not_count_as_running_while_a_new_member_cannot_start() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Maintenance { target: Some("h1".to_owned()), time: 10 * MINUTE }).unwrap();

    let mut config = pair();
    let mut added = Resource::clone(&config.resources["ost0"]);
    added.spec.id = "new".into();
    added.spec.parameters.values_mut().for_each(|value| value.push_str("-new"));
    added.identity = Resource::identify(&added.spec);
    config.resources.insert("new".into(), Arc::new(added));
    Arc::make_mut(config.resources.get_mut("pool0").unwrap()).children.push("new".into());
    let group = Arc::make_mut(config.groups.get_mut("pool0").unwrap());
    group.members.push("new".into());
    (group.home, group.failover) = ("h1".into(), Vec::new());

    harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
    harness.run(MINUTE);
    assert_eq!(harness.group("pool0").phase, Phase::Partial);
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
    harness.host("h1").silent = true;
    harness.hold.insert(DeviceAction::Status);
    harness.until("h1 is being fenced", |harness| harness.host_status("h1").state == HostState::Fencing);
    harness.host("h1").silent = false;
    harness.run(Duration::from_secs(4));
    harness.hold.clear();
    while !harness.held.is_empty() {
        harness.answer(DeviceAnswer::On);
    }

    harness.runs_on("h0", "h1");
    assert_eq!(count(&harness.calls, "off h1"), 0);

    // The host can still be fenced without a reset.
    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");
}

#[test]
fn a_standby_that_lacks_a_program_has_an_alert() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("monitor", "ost0".into()), 5);
    harness.until("the alert", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}
