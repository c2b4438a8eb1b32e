//! Groups stay up when several things go wrong at once.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::events::EventKind;
use coordinatool_ha_api::reasons::{FenceWait, WaitReason};
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{FenceAttempts, Resource};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::protocol::FromAgent;

use super::configs::four;
use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

pub(super) fn four_at_home() -> Harness {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", |harness| {
        (0..4).all(|number| harness.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    harness
}

/// Makes a pool fail its monitors and its stops, as after a fault of its enclosure.
pub(super) fn suspend(harness: &mut Harness, pool: &str, host: &str) {
    for action in ["monitor", "stop"] {
        harness.host(host).codes.insert((action, pool.into()), 1);
    }
}

pub(super) fn count(lines: &[String], line: &str) -> usize {
    lines.iter().filter(|other| *other == line).count()
}

pub(super) fn has_distrust(harness: &Harness) -> bool {
    harness.status().alerts.iter().any(|alert| alert.kind == AlertKind::FenceDeviceDistrusted)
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
fn a_restarted_manager_makes_the_remaining_attempts_to_power_a_host_on() {
    for failures_before_restart in 1..=3 {
        let mut config = pair();
        config.settings.power_on_after_fence = true;
        let mut harness = Harness::at_home(config);
        harness.hold.insert(DeviceAction::On);
        harness.crash("h1");

        for attempt in 1..=3 {
            harness.until("the power-on", |harness| !harness.held.is_empty());
            harness.answer(DeviceAnswer::TimedOut);
            if attempt == failures_before_restart {
                harness.restart(harness.stored.clone(), LostState::No);
            }
        }
        harness.run(30 * MINUTE);
        assert!(harness.held.is_empty(), "a fourth attempt after {failures_before_restart} failures");
    }
}

#[test]
fn a_restarted_manager_leaves_a_host_off_that_has_booted_despite_a_failed_power_on() {
    // The host connects after or before the failure is reported.
    for delay in [Duration::ZERO, Duration::from_secs(15)] {
        let mut config = pair();
        config.settings.power_on_after_fence = true;
        let mut harness = Harness::at_home(config);
        harness.hold.insert(DeviceAction::On);
        harness.crash("h1");
        harness.until("the power-on", |harness| !harness.held.is_empty());
        harness.boot("h1");
        harness.run(delay);
        harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
        harness.answer(DeviceAnswer::TimedOut);
        harness.run(10 * MINUTE);
        harness.device_answers.clear();
        assert!(harness.stored.fences["h1"].last().is_some_and(|power_on| !power_on.has_succeeded()));

        // An operator stops the manager, and then the host.
        harness.crash("h1");
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(30 * MINUTE);
        assert!(harness.held.is_empty(), "{delay:?}: {:?}", harness.calls);
    }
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
fn a_standby_that_lacks_a_program_has_an_alert() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("monitor", "ost0".into()), 5);
    harness.until("the alert", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}

#[test]
fn a_member_that_has_failed_everywhere_and_cannot_be_stopped_shows_its_failure() {
    let mut harness = Harness::new(pair());
    for host in ["h0", "h1"] {
        harness.host(host).codes.insert(("start", "ost0".into()), 1);
    }
    harness.until("the group has failed", |harness| harness.group("pool0").phase == Phase::Failed);
    suspend(&mut harness, "ost0", "h1");
    harness.host("h1").started.insert("ost0".into());

    harness.hold.insert(DeviceAction::Off);
    for _ in 0..600 {
        harness.run(Duration::from_secs(1));
        let shows_failure =
            harness.waits("pool0").iter().any(|wait| matches!(wait, WaitReason::Retrying { .. }));
        assert!(
            shows_failure || harness.group("pool0").phase != Phase::Failed,
            "{:?}",
            harness.waits("pool0")
        );
    }
    assert!(harness.stored.events.iter().any(|event| event.kind() == EventKind::MustFence));
}

#[test]
fn a_host_that_is_fenced_after_a_failed_boot_is_powered_on_again() {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    config.settings.fence_attempts = FenceAttempts::Within { count: 9, window: MINUTE };
    let mut harness = Harness::at_home(config);
    harness.hold.insert(DeviceAction::On);
    harness.crash("h1");
    harness.until("the power-on", |harness| !harness.held.is_empty());
    harness.boot("h1");
    harness.host("h1").refuses = true;
    harness.hold.clear();
    harness.answer(DeviceAnswer::Done);
    harness.run(11 * MINUTE);

    harness.host("h0").active.remove("ost0");
    harness.until("the second fencing", |harness| count(&harness.calls, "off h1") == 1);
    harness.until("h1 is powered on", |harness| count(&harness.calls, "on h1") == 2);
}
