//! Tests that following the commands suggested by alerts restores service.

use std::time::Duration;

use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::status::Severity;

use super::harness::{Harness, pair};

/// Parses a suggested command line. Returns `None` if it is not a `ctool ha` command.
fn parse_command(text: &str) -> Option<Command> {
    let words: Vec<&str> = text.strip_prefix("ctool ha ")?.split(' ').collect();
    let host = |at: usize| words.get(at).map(|name| (*name).into());
    let force = words.contains(&"--force");
    Some(match *words.first()? {
        "confirm-off" => Command::ConfirmOff { host: host(1)? },
        "reset" => Command::Reset { host: host(1)? },
        "fence" => Command::Fence { host: host(1)?, force },
        "activate" => Command::Activate { host: host(1)? },
        "clear" => Command::Clear { target: words.get(1).map(|name| (*name).to_owned()) },
        "power" => Command::Power {
            host: host(2)?,
            action: if words.get(1) == Some(&"on") { PowerCommand::On } else { PowerCommand::Status },
        },
        "takeover" => Command::Takeover,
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
        let command = severe.filter_map(|alert| alert.command.as_deref()).find_map(parse_command);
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
    let waits = harness.group("pool1").waits_for.join("; ");
    assert!(
        waits.contains("ha confirm-off h1"),
        "confirm-off must be suggested after the first failure: {waits}"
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
