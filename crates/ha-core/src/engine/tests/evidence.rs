//! Evidence against fence devices and off-proofs reaches every decision, and stays until it is refuted.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::receiver::Parameter;
use coordinatool_ha_api::reasons::FenceWait;
use coordinatool_ha_api::status::{AlertKind, HostState};
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{Config, FenceDevice, FenceLevel};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};

use super::configs::four;
use super::harness::{Harness, add_group, pair};
use super::multi_mount::DISK_IN_USE;
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

fn has_switched_anything(harness: &Harness) -> bool {
    harness.calls.iter().any(|call| call.starts_with("off"))
}

/// Returns four hosts, of which h1 and h3 have the same outlet.
fn with_shared_device() -> Config {
    let mut config = four();
    let mut device = (*config.hosts["h1"].fencing[0].devices[0]).clone();
    device.parameters.insert("plug".to_owned(), Parameter::Plain("7".to_owned()));
    for host in ["h1", "h3"] {
        let host = Arc::make_mut(config.hosts.get_mut(host).unwrap());
        host.fencing = vec![FenceLevel { devices: vec![Arc::new(device.clone())] }];
    }
    config
}

#[test]
fn a_shared_device_is_used_for_neither_host() {
    for host in ["h1", "h3"] {
        let mut harness = Harness::at_home(with_shared_device());
        harness.crash(host);
        harness.run(2 * MINUTE);

        assert!(harness.submit(Command::Fence { host: host.into(), force: true }).is_err());
        assert!(harness.submit(Command::Power { host: host.into(), action: PowerCommand::Off }).is_err());
        assert_eq!(harness.host_status(host).state, HostState::Lost);
        assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, host));
        assert!(!has_switched_anything(&harness));
    }
}

#[test]
fn a_reload_that_shares_a_device_withdraws_its_proof_and_a_correction_restores_it() {
    let mut harness = Harness::at_home(four());
    harness.crash("h1");
    harness.until("h1 is off", |harness| harness.host_status("h1").state == HostState::Off);

    harness.submit(Command::Reload { config: Box::new(with_shared_device()) }).unwrap();
    assert_eq!(harness.host_status("h1").state, HostState::Lost);

    harness.submit(Command::Reload { config: Box::new(four()) }).unwrap();
    assert!(!harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
}

/// Returns a pair in which the device of h1 controls h0, which the UUIDs have shown.
fn with_wrong_bmc() -> Harness {
    let mut harness = Harness::new(pair());
    harness.give_uuids();
    harness.plugs.insert("h1".into(), "h0".into());
    harness.runs_on("h0", "h1");
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
    harness
}

#[test]
fn a_reset_does_not_trust_the_bmc_of_another_machine() {
    for is_manager_restarted in [false, true] {
        let mut harness = with_wrong_bmc();
        harness.crash("h1");
        if is_manager_restarted {
            harness.restart(harness.stored.clone(), LostState::No);
        }

        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.run(10 * MINUTE);
        assert!(harness.submit(Command::Fence { host: "h1".into(), force: true }).is_err());
        assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
        assert!(!has_switched_anything(&harness));

        // The check can be repeated although the host is down.
        harness.plugs.clear();
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.runs_on("h0", "h0");
    }
}

#[test]
fn either_record_of_a_wrong_bmc_is_enough_after_the_state_was_damaged() {
    for lost in [0, 1] {
        let mut harness = with_wrong_bmc();
        let mut state = harness.stored.clone();
        let entries = state.distrusted_devices.get_mut("h1").unwrap();
        let key = entries.keys().nth(lost).unwrap().clone();
        entries.remove(&key);

        harness.restart(state, LostState::No);
        harness.run(MINUTE);
        assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
        assert!(harness.submit(Command::Fence { host: "h1".into(), force: true }).is_err());
    }
}

#[test]
fn a_corrected_bmc_is_trusted_after_its_next_check() {
    let mut harness = with_wrong_bmc();
    harness.plugs.clear();
    harness.run(6 * MINUTE);
    assert!(harness.status().alerts.is_empty(), "{:?}", harness.status().alerts);
}

/// Returns a pair in which a regular check has found that the device of h1 always reports "off".
fn with_lying_device() -> Harness {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.run(6 * MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
    harness
}

/// The harness panics if pool1 is started on h0 while h1 is running.
#[test]
fn a_reset_does_not_trust_a_lying_device_until_it_reports_on() {
    for is_manager_restarted in [false, true] {
        let mut harness = with_lying_device();
        harness.host("h1").silent = true;
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        if is_manager_restarted {
            harness.restart(harness.stored.clone(), LostState::No);
        }
        harness.run(10 * MINUTE);
        assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));

        // The repaired device reports the hung host as on, and can then fence it.
        harness.lying_devices.clear();
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.runs_on("h0", "h0");
    }
}

#[test]
fn a_device_that_has_lied_needs_a_reset_although_it_reports_on() {
    let mut harness = with_lying_device();
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.run(MINUTE);

    harness.lying_devices.clear();
    harness.run(10 * MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
}

#[test]
fn a_reset_device_is_used_again_when_its_confirmed_host_returns() {
    let mut harness = with_lying_device();
    harness.crash("h1");
    harness.run(MINUTE);
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");

    // A power-on would make any unused outlet report "on".
    harness.lying_devices.clear();
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    assert!(harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).is_err());

    // The device reports "on" long before the agent responds.
    harness.boot("h1");
    harness.host("h1").silent = true;
    harness.run(6 * MINUTE);
    harness.host("h1").silent = false;
    harness.until("the device is used again", |harness| harness.status().alerts.is_empty());
}

/// The harness panics if pool1 is started on h0 while h1 is running.
#[test]
fn a_device_that_replaces_a_lying_one_must_report_on() {
    let mut harness = with_lying_device();
    harness.host("h1").silent = true;
    for name in ["second", "third"] {
        let mut config = pair();
        let host = Arc::make_mut(config.hosts.get_mut("h1").unwrap());
        Arc::make_mut(&mut host.fencing[0].devices[0]).name = name.to_owned();
        harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
        harness.run(MINUTE);
        assert!(harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).is_err());
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.run(MINUTE);
    }

    harness.lying_devices.clear();
    harness.submit(Command::Reset { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");
}

/// The harness panics if pool1 is started on h0.
#[test]
fn a_kernel_that_keeps_refusing_connections_refutes_an_off_report() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.lying_devices.insert("h1".into());

    harness.run(2 * MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
}

/// The harness panics if pool1 is started on h0.
#[test]
fn the_kernel_of_a_hung_agent_refutes_an_off_report() {
    let mut harness = Harness::at_home(pair());
    harness.run(MINUTE);
    harness.host("h1").mute = true;
    harness.lying_devices.insert("h1".into());

    harness.run(2 * MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
}

#[test]
fn a_new_manager_notices_that_a_fenced_host_has_not_rebooted() {
    for (has_rebooted, is_reset) in [(false, false), (true, false), (false, true), (true, true)] {
        let mut harness = Harness::at_home(pair());
        harness.host("h1").silent = true;
        harness.runs_on("h0", "h0");
        if is_reset {
            harness.submit(Command::Reset { host: "h1".into() }).unwrap();
            assert!(harness.submit(Command::Reset { host: "h1".into() }).is_err());
        }
        harness.restart(harness.stored.clone(), LostState::No);

        let boot = harness.host("h1").boot;
        harness.boot("h1");
        if !has_rebooted {
            harness.host("h1").boot = boot;
        }
        harness.run(MINUTE);
        assert_eq!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"), !has_rebooted);

        // The evidence is used once, so that a repaired device needs no reboot of its host.
        harness.submit(Command::Reset { host: "h1".into() }).ok();
        harness.restart_agent("h1");
        harness.run(MINUTE);
        assert!(!harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
    }
}

#[test]
fn a_manager_that_has_never_reached_a_host_notices_that_its_fencing_has_not_rebooted_it() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").silent = true;
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(5 * MINUTE);
    harness.runs_on("h0", "h0");

    let boot = harness.host("h1").boot;
    harness.boot("h1");
    harness.host("h1").boot = boot;
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
}

#[test]
fn a_reset_after_a_failed_fencing_test_checks_the_device_and_forgets_the_test() {
    for is_repaired in [false, true] {
        let mut harness = Harness::at_home(pair());
        harness.run(MINUTE);
        harness.lying_devices.insert("h1".into());
        harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
        harness.until("the device is distrusted", |harness| {
            harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1")
        });
        harness.run(Duration::from_secs(10));

        if is_repaired {
            harness.lying_devices.clear();
        }
        harness.submit(Command::Reset { host: "h1".into() }).unwrap();
        harness.run(Duration::from_secs(5));
        harness.restart_agent("h1");
        harness.run(Duration::from_secs(5));
        assert_eq!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"), !is_repaired);
    }
}

#[test]
fn one_outlet_that_is_off_has_an_alert() {
    let mut config = pair();
    let level = &mut Arc::make_mut(config.hosts.get_mut("h1").unwrap()).fencing[0];
    level.devices.push(Arc::new(FenceDevice { name: "second".to_owned(), ..(*level.devices[0]).clone() }));
    let mut harness = Harness::new(config);
    harness.hold.insert(DeviceAction::Status);
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(15));

    harness.hold.clear();
    harness.held.retain(|(_, host, _)| host.as_str() == "h1");
    harness.answer(DeviceAnswer::On);
    harness.answer(DeviceAnswer::Off);
    harness.run(Duration::from_secs(5));
    assert!(harness.has_alert(AlertKind::FenceDeviceFailing, "h1"));
    assert!(!harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));

    harness.run(6 * MINUTE);
    assert!(!harness.has_alert(AlertKind::FenceDeviceFailing, "h1"));
}

/// Returns a cluster in which h0 is cut off with pool0 and pool2, and the disk of pool0 has refused a start.
/// `deceive` makes the manager take h0 for off.
fn with_refused_disk(deceive: impl FnOnce(&mut Harness)) -> Harness {
    let mut config = pair();
    add_group(&mut config, 2, "h0", &["h1"]);
    Arc::make_mut(config.resources.get_mut("pool2").unwrap()).after = vec!["pool0".into()];

    let mut harness = Harness::at_home(config);
    harness.until("pool2 is running", |harness| harness.is_on("pool2", "h0"));
    harness.host("h1").codes.insert(("start", "pool0".into()), DISK_IN_USE);
    harness.host("h0").silent = true;
    deceive(&mut harness);
    harness.until("the disk refuses", |harness| harness.has_alert(AlertKind::DiskInUse, "pool0"));
    harness
}

fn lie(harness: &mut Harness) {
    harness.lying_devices.insert("h0".into());
}

fn confirm_wrongly(harness: &mut Harness) {
    harness.cut("h0");
    harness.submit(Command::ConfirmOff { host: "h0".into() }).unwrap();
}

/// The harness panics if pool2 is started.
#[test]
fn a_refusal_by_one_disk_protects_the_other_disks_of_the_host() {
    for deceive in [lie, confirm_wrongly] {
        let mut harness = with_refused_disk(deceive);
        harness.run(10 * MINUTE);
        assert_eq!(harness.fence_wait("pool2"), Some(FenceWait::DiskInUse { resource: "pool0".into() }));

        // Commands that do not name the disk change nothing, and neither does a new manager.
        harness.submit(Command::Clear { target: None }).unwrap();
        harness.submit(Command::Clear { target: Some("h1".to_owned()) }).unwrap();
        harness.submit(Command::Reset { host: "h0".into() }).ok();
        harness.run(MINUTE);
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(10 * MINUTE);
        assert!(harness.has_alert(AlertKind::DiskInUse, "pool0"));

        harness.host("h0").silent = false;
        harness
            .until("all groups run", |harness| harness.is_on("pool0", "h0") && harness.is_on("pool2", "h0"));
    }
}

#[test]
fn a_confirmation_after_a_refusal_counts() {
    let mut harness = with_refused_disk(lie);
    harness.crash("h0");
    harness.submit(Command::ConfirmOff { host: "h0".into() }).unwrap();
    harness.until("pool2 has failed over", |harness| harness.is_on("pool2", "h1"));
}

#[test]
fn a_refusal_follows_a_renamed_resource() {
    for is_restarted in [false, true] {
        let mut harness = Harness::new(pair());
        harness.host("h0").codes.insert(("start", "ost0".into()), DISK_IN_USE);
        harness.until("the disk refuses", |harness| harness.has_alert(AlertKind::DiskInUse, "pool0"));

        let mut config = pair();
        let mut renamed = config.resources.remove("ost0").unwrap();
        Arc::make_mut(&mut renamed).spec.id = "first".into();
        config.resources.insert("first".into(), renamed);
        Arc::make_mut(config.resources.get_mut("pool0").unwrap()).children = vec!["first".into()];
        Arc::make_mut(config.groups.get_mut("pool0").unwrap()).members = vec!["pool0".into(), "first".into()];

        if is_restarted {
            harness.config = config;
            harness.restart(harness.stored.clone(), LostState::No);
        } else {
            harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
        }
        harness.run(MINUTE);
        assert!(harness.has_alert(AlertKind::DiskInUse, "pool0"));
        assert!(!harness.log.iter().any(|line| line.starts_with("start first")), "{:?}", harness.log);
    }
}

/// The harness panics if pool2 is started.
#[test]
fn a_refusal_outlives_the_removal_of_its_resource() {
    let mut harness = with_refused_disk(lie);
    let mut config = harness.config.clone();
    config.groups.remove("pool0");
    config.resources.retain(|_, resource| resource.group.as_str() != "pool0");
    Arc::make_mut(config.resources.get_mut("pool2").unwrap()).after.clear();

    harness.submit(Command::Reload { config: Box::new(config.clone()) }).unwrap();
    harness.run(MINUTE);
    harness.config = config;
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(10 * MINUTE);
    assert!(harness.has_alert(AlertKind::DiskInUse, "pool0"));

    harness.crash("h0");
    harness.submit(Command::Clear { target: Some("pool0".to_owned()) }).unwrap();
    harness.until("pool2 has failed over", |harness| harness.is_on("pool2", "h1"));
}
