//! Tests that following the commands suggested by alerts restores service.

use std::time::Duration;

use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::status::Severity;

use super::play::{Play, pair};

/// Parses a suggested command line. Returns `None` if it is not a `ctool ha` command.
fn typed(text: &str) -> Option<Command> {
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
fn follow(play: &mut Play, first: &str, second: &str) {
    for _ in 0..12 {
        play.run(Duration::from_secs(100));
        if play.is_on("pool0", first) && play.is_on("pool1", second) {
            return;
        }
        let alerts = play.status().alerts;
        let severe = alerts.iter().filter(|alert| alert.severity == Severity::Critical);
        let command = severe.filter_map(|alert| alert.command.as_deref()).find_map(typed);
        let command = command.unwrap_or_else(|| panic!("no critical alert suggests a command: {alerts:#?}"));
        play.log.push(format!("operator: {command:?}"));
        let _ = play.ask(command);
    }
    panic!("the suggested commands did not restore service: {:#?}\n{:#?}", play.status().alerts, play.log);
}

#[test]
fn a_server_and_its_bmc_without_power() {
    let mut play = Play::at_home(pair());
    play.device_says.insert("h1".into(), DeviceAnswer::TimedOut);
    play.crash("h1");
    play.run(Duration::from_secs(20));
    let waits = play.group("pool1").waits_for.join("; ");
    assert!(
        waits.contains("ha confirm-off h1"),
        "confirm-off must be suggested after the first failure: {waits}"
    );
    follow(&mut play, "h0", "h0");
}

#[test]
fn a_second_crash() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.runs_on("h0", "h0");
    play.boot("h1");
    play.run(Duration::from_secs(20));
    play.ask(Command::Failback { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h1");
    play.host("h1").silent = true;
    follow(&mut play, "h0", "h0");
}

#[test]
fn a_device_that_lied() {
    let mut play = Play::at_home(pair());
    play.liars.insert("h1".into());
    play.ask(Command::Fence { host: "h1".into(), force: false }).unwrap();
    play.run(Duration::from_secs(30));
    play.crash("h1");
    follow(&mut play, "h0", "h0");
}

#[test]
fn the_other_server_is_deactivated() {
    let mut play = Play::at_home(pair());
    play.ask(Command::Deactivate { host: "h0".into(), force: false }).unwrap();
    play.runs_on("h1", "h1");
    play.crash("h1");
    follow(&mut play, "h0", "h0");
}

#[test]
fn what_fails_everywhere() {
    let mut play = Play::new(pair());
    for host in ["h0", "h1"] {
        play.host(host).codes.insert(("start", "ost0".into()), 6);
    }
    play.run(Duration::from_secs(60));
    for host in ["h0", "h1"] {
        play.host(host).codes.clear();
    }
    follow(&mut play, "h0", "h1");
}
