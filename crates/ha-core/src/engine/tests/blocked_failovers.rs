//! Tests that whatever would block a failover raises an alert before a host fails.

use std::time::Duration;

use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::fencing::DeviceAnswer;

use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);

fn with_third_host() -> Config {
    let mut config = pair();
    add_host(&mut config, 2);
    add_group(&mut config, 0, "h0", &["h1", "h2"]);
    config
}

#[test]
fn a_host_that_was_never_reached() {
    let mut harness = Harness::at_home(with_third_host());
    harness.crash("h2");
    harness.device_answers.insert("h2".into(), DeviceAnswer::TimedOut);
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(5));
    assert!(!harness.has_alert(AlertKind::AgentDown, "h2"));
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::AgentDown, "h2"));
}

#[test]
fn a_host_that_was_removed_while_it_was_off() {
    let mut harness = Harness::at_home(with_third_host());
    harness.submit(Command::Deactivate { host: "h2".into(), force: true }).unwrap();
    harness.submit(Command::Power { host: "h2".into(), action: PowerCommand::Off }).unwrap();
    harness.run(MINUTE);
    harness.submit(Command::Reload { config: Box::new(pair()) }).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));

    harness.submit(Command::ConfirmOff { host: "h2".into() }).unwrap();
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::NoFailoverHost, "h0"));
    harness.crash("h0");
    harness.until("pool0 has failed over", |harness| harness.is_on("pool0", "h1"));
}

#[test]
fn a_deactivated_partner_of_a_group_with_a_stopped_member() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Stop { target: "ost0".into() }).unwrap();
    harness.submit(Command::Stop { target: "pool1".into() }).unwrap();
    harness.submit(Command::Deactivate { host: "h1".into(), force: true }).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}
