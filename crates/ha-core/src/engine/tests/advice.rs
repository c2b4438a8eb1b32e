//! Tests that following the commands suggested by alerts restores service.

use std::time::Duration;

use coordinatool_alert::Severity;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::status::{AlertKind, Status};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::DeviceAnswer;

use super::harness::{Harness, pair};

/// Returns the command for the manager that a suggestion stands for, unless it must be run on a host.
fn to_command(suggestion: SuggestedCommand) -> Option<Command> {
    Some(match suggestion {
        SuggestedCommand::ConfirmOff { host } => Command::ConfirmOff { host },
        SuggestedCommand::Reset { host } => Command::Reset { host },
        SuggestedCommand::Fence { host, force } => Command::Fence { host, force },
        SuggestedCommand::Activate { host } => Command::Activate { host },
        SuggestedCommand::Clear { target } => Command::Clear { target: Some(target) },
        SuggestedCommand::PowerOn { host } => Command::Power { host, action: PowerCommand::On },
        SuggestedCommand::PowerStatus { host } => Command::Power { host, action: PowerCommand::Status },
        SuggestedCommand::Takeover => Command::Takeover,
        SuggestedCommand::StartAgent => return None,
        other => panic!("an alert suggests the command {other}, which this test does not support"),
    })
}

/// Repeatedly runs the first command that a critical alert suggests, until pool0 is on `first` and pool1 is
/// on `second`.
fn follow(harness: &mut Harness, first: &str, second: &str) {
    for _ in 0..12 {
        harness.run(Duration::from_secs(100));
        if harness.is_on("pool0", first) && harness.is_on("pool1", second) {
            return;
        }
        let alerts = harness.status().alerts;
        let severe = alerts.iter().filter(|alert| alert.severity == Severity::Critical);
        let command = severe.filter_map(|alert| alert.suggested_action.clone()).find_map(to_command);
        let command = command.unwrap_or_else(|| panic!("no critical alert suggests a command: {alerts:#?}"));
        harness.log.push(format!("operator: {command:?}"));
        let _ = harness.submit(command);
    }
    panic!(
        "the suggested commands did not restore service: {:#?}\n{:#?}",
        harness.status().alerts,
        harness.log
    );
}

#[test]
fn a_server_and_its_bmc_without_power() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.crash("h1");
    harness.run(Duration::from_secs(20));
    assert_eq!(
        harness.suggestion("pool1"),
        Some(SuggestedCommand::ConfirmOff { host: "h1".into() }),
        "confirm-off must be suggested after the first failure"
    );
    follow(&mut harness, "h0", "h0");
}

#[test]
fn a_second_crash() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.run(Duration::from_secs(20));
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
    harness.host("h1").silent = true;
    follow(&mut harness, "h0", "h0");
}

#[test]
fn a_device_that_falsely_reported_off() {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    harness.run(Duration::from_secs(30));
    harness.crash("h1");
    follow(&mut harness, "h0", "h0");
}

#[test]
fn the_other_server_is_deactivated() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Deactivate { host: "h0".into(), force: false }).unwrap();
    harness.runs_on("h1", "h1");
    harness.crash("h1");
    follow(&mut harness, "h0", "h0");
}

#[test]
fn a_resource_that_fails_on_every_host() {
    let mut harness = Harness::new(pair());
    for host in ["h0", "h1"] {
        harness.host(host).codes.insert(("start", "ost0".into()), 6);
    }
    harness.run(Duration::from_secs(60));
    for host in ["h0", "h1"] {
        harness.host(host).codes.clear();
    }
    follow(&mut harness, "h0", "h1");
}

#[test]
fn an_alert_keeps_its_id_while_its_text_changes() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.crash("h1");

    let mut seen = Vec::new();
    for _ in 0..200 {
        harness.run(Duration::from_secs(1));
        seen.extend(harness.status().alerts.into_iter().filter(|alert| alert.object == "pool1"));
    }

    let down: Vec<_> = seen.iter().filter(|alert| alert.kind == AlertKind::GroupDown).collect();
    assert!(down.iter().any(|alert| alert.text != down[0].text), "{down:?}");
    assert!(down.iter().all(|alert| alert.id.as_str() == "group_down/pool1"), "{down:?}");
}

#[test]
fn clients_of_any_version_can_read_the_status() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.crash("h1");
    harness.run(Duration::from_secs(20));

    let detailed = harness.status();
    let released = harness.engine.status(harness.now);
    assert!(!detailed.wait_reasons.is_empty() && !detailed.alerts.is_empty());

    let json = serde_json::to_string(&detailed).unwrap();
    assert_eq!(serde_json::from_str::<DetailedStatus>(&json).unwrap(), detailed);
    assert_eq!(serde_json::from_str::<Status>(&json).unwrap(), released);

    let released_json = serde_json::to_string(&released).unwrap();
    assert_eq!(Status::from(serde_json::from_str::<DetailedStatus>(&released_json).unwrap()), released);
}
