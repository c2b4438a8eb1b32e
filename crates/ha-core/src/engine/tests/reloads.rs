//! Tests of reloads while resources are running. The engine must keep track of every resource that may still
//! be active.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, Group, Resource};

use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

fn reload(harness: &mut Harness, config: Config) {
    harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
}

/// Returns the pair configuration with different parameters for ost1.
fn with_device(device: &str) -> Config {
    let mut config = pair();
    let ost1 = config.resources["ost1"].clone();
    let mut spec = ost1.spec.clone();
    spec.parameters.insert("name".to_owned(), device.to_owned());
    let identity = Resource::identify(&spec);
    config.resources.insert("ost1".into(), Resource { spec, identity, ..(*ost1).clone() }.into());
    config
}

/// Returns the pair configuration with ost1 renamed to data1.
fn renamed() -> Config {
    let mut config = pair();
    let ost1 = config.resources.remove("ost1").unwrap();
    let mut spec = ost1.spec.clone();
    spec.id = "data1".into();
    config.resources.insert("data1".into(), Resource { spec, ..(*ost1).clone() }.into());
    let pool1 = config.resources["pool1"].clone();
    let children = vec!["data1".into()];
    config.resources.insert("pool1".into(), Resource { children, ..(*pool1).clone() }.into());
    let group = config.groups["pool1"].clone();
    let members = vec!["pool1".into(), "data1".into()];
    config.groups.insert("pool1".into(), Group { members, ..(*group).clone() }.into());
    config
}

/// Changes the resource `id` into a dataset for LLNL's resource agent, mounted on `directory`.
fn with_dataset(mut config: Config, id: &str, directory: &str) -> Config {
    let resource = config.resources[id].clone();
    let mut spec = resource.spec.clone();
    spec.kind = "llnl/lustre".to_owned();
    spec.parameters = [("dataset", "tank/ost1"), ("mountpoint", directory)]
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .into();
    let identity = Resource::identify(&spec);
    config.resources.insert(id.into(), Resource { spec, identity, ..(*resource).clone() }.into());
    config
}

/// Moves pool1 to h0, and asserts that the resource is stopped under its old name before it starts under the
/// new one.
fn moves_after_its_old_name_has_stopped(harness: &mut Harness) {
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.until("pool1 is running on h0", |harness| harness.is_on("pool1", "h0"));
    let at = |what: &str| harness.log.iter().position(|line| line == what);
    let old = at("stop ost1 h1");
    let new = at("start data1 h0");
    assert!(
        old.is_some() && old < new,
        "the resource was still active under its old name: {:?}",
        harness.log
    );
}

/// Definitions of the same device are one resource, regardless of resource agent, name and other parameters.
#[test]
fn a_device_under_another_name_and_directory_starts_nothing_twice() {
    let mut harness = Harness::at_home(with_dataset(pair(), "ost1", "/a"));
    harness.host("h1").active.insert("data1".into());
    reload(&mut harness, with_dataset(renamed(), "data1", "/b"));
    harness.until("the resource is found under its new name", |harness| harness.is_on("pool1", "h1"));
    moves_after_its_old_name_has_stopped(&mut harness);
}

/// For a resource kind that it did not recognize, an older version stored all parameters as the identity.
#[test]
fn identities_from_an_older_version_are_migrated() {
    let config = with_dataset(pair(), "ost1", "/a");
    let mut state = Harness::new(config.clone()).engine.state().clone();
    let identity = config.resources["ost1"].identity.clone();
    let old = coordinatool_ha_api::ids::Identity::from("llnl/lustre dataset=tank/ost1 mountpoint=/a");
    let hosts = state.candidates.remove(&identity).unwrap();
    state.candidates.insert(old.clone(), hosts.clone());
    let harness = Harness::with(config, true, state, LostState::No);
    let candidates = &harness.engine.state().candidates;
    assert!(!candidates.contains_key(&old) && candidates[&identity] == hosts, "{candidates:?}");
}

#[test]
fn reloading_the_same_configuration_changes_nothing() {
    let mut harness = Harness::at_home(pair());
    let log = harness.log.len();
    let seen = harness.engine.state().clone();
    reload(&mut harness, pair());
    harness.run(Duration::from_secs(60));
    harness.runs_on("h0", "h1");
    assert_eq!(harness.log.len(), log);
    assert_eq!(harness.engine.state().candidates, seen.candidates);
}

#[test]
fn a_new_definition_waits_until_the_old_one_is_stopped() {
    let mut harness = Harness::at_home(pair());
    // The mock host identifies resources by name only. A hanging probe keeps it from reporting the new
    // definition as running.
    harness.host("h1").hung.insert(("monitor", "ost1".into()));
    reload(&mut harness, with_device("other"));
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.log.len(), 4, "the new definition must not be started: {:?}", harness.log);
    assert_eq!(
        harness.engine.state().candidates.values().filter(|hosts| hosts.contains_key("h1")).count(),
        5
    );
}

#[test]
fn a_rename_starts_nothing_twice() {
    let mut harness = Harness::at_home(pair());
    // A resource agent checks the device, so the new name appears active wherever the old one is.
    harness.host("h1").active.insert("data1".into());
    reload(&mut harness, renamed());
    harness.until("the resource is found under its new name", |harness| harness.is_on("pool1", "h1"));
    assert_eq!(harness.log.len(), 4, "{:?}", harness.log);
    moves_after_its_old_name_has_stopped(&mut harness);
}

#[test]
fn a_removed_group_keeps_running_and_its_host_stays_a_candidate() {
    let mut harness = Harness::at_home(pair());
    let mut config = pair();
    config.groups.remove("pool1");
    config.resources.remove("pool1");
    config.resources.remove("ost1");
    reload(&mut harness, config);
    harness.run(Duration::from_secs(60));
    assert!(harness.hosts["h1"].active.contains("ost1") && harness.log.len() == 4);
    // The group is added again with a different home host, and stays where it is running.
    let mut config = pair();
    let group = config.groups["pool1"].clone();
    let home = "h0".into();
    let failover = vec!["h1".into()];
    config.groups.insert("pool1".into(), Group { home, failover, ..(*group).clone() }.into());
    reload(&mut harness, config);
    harness.runs_on("h0", "h1");
    assert_eq!(harness.log.len(), 4, "{:?}", harness.log);
}

#[test]
fn a_removed_host_is_vacated_and_then_forgotten() {
    let mut config = pair();
    add_host(&mut config, 2);
    let group = config.groups["pool1"].clone();
    let failover = vec!["h2".into()];
    config.groups.insert("pool1".into(), Group { failover, ..(*group).clone() }.into());
    let mut harness = Harness::at_home(config.clone());
    // Remove h1. Its group gets h2 as its home host and h0 as its failover host.
    config.hosts.remove("h1");
    let home = "h2".into();
    let failover = vec!["h0".into()];
    config.groups.insert("pool1".into(), Group { home, failover, ..(*group).clone() }.into());
    let group = config.groups["pool0"].clone();
    config.groups.insert("pool0".into(), Group { failover: vec!["h2".into()], ..(*group).clone() }.into());
    reload(&mut harness, config);
    harness.runs_on("h0", "h2");
    harness.until("h1 is forgotten", |harness| {
        harness.status().hosts.iter().all(|host| host.id.as_str() != "h1")
    });
    assert!(harness.engine.state().candidates.values().all(|hosts| !hosts.contains_key("h1")));
}

#[test]
fn a_removed_host_that_is_silent_needs_a_confirmation() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    let mut config = pair();
    config.hosts.remove("h1");
    for number in ["pool0", "pool1"] {
        let group = config.groups[number].clone();
        let home = "h0".into();
        let failover = Vec::new();
        config.groups.insert(number.into(), Group { home, failover, ..(*group).clone() }.into());
    }
    reload(&mut harness, config);
    harness.run(Duration::from_secs(120));
    assert!(harness.calls.is_empty() && harness.log.len() == 4);
    assert_eq!(harness.suggestion("pool1"), Some(SuggestedCommand::ConfirmOff { host: "h1".into() }));
    // The removed host is still a candidate after a manager restart.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.log.len(), 4);
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.until("pool1 is on h0", |harness| harness.is_on("pool1", "h0"));
}

#[test]
fn a_group_leaves_a_host_that_was_removed_from_its_hosts() {
    let mut config = pair();
    add_host(&mut config, 2);
    let mut harness = Harness::at_home(config.clone());
    let group = config.groups["pool1"].clone();
    let home = "h2".into();
    let failover = vec!["h0".into()];
    config.groups.insert("pool1".into(), Group { home, failover, ..(*group).clone() }.into());
    reload(&mut harness, config);
    harness.runs_on("h0", "h2");
    let stop = harness.log.iter().position(|line| line == "stop pool1 h1").unwrap();
    let start = harness.log.iter().position(|line| line == "start pool1 h2").unwrap();
    assert!(stop < start);
}

#[test]
fn commands_on_removed_resources_finish() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").hung.insert(("stop", "ost1".into()));
    harness.submit(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    harness.submit(Command::Stop { target: "ost1".to_owned() }).unwrap();
    let mut config = pair();
    config.groups.remove("pool1");
    config.resources.remove("pool1");
    config.resources.remove("ost1");
    reload(&mut harness, config);
    harness.run(Duration::from_secs(5));
    for command in &harness.status().commands {
        assert!(!matches!(command.progress, Progress::Running { .. }), "{command:?}");
    }
}

#[test]
fn managing_is_switched_off_and_on() {
    let mut harness = Harness::at_home(pair());
    let mut config = pair();
    config.settings.manage = Some(false);
    reload(&mut harness, config);
    harness.host("h0").active.clear();
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(60));
    assert!(harness.log.len() == 4 && harness.calls.is_empty());
    harness.host("h1").silent = false;
    harness.run(Duration::from_secs(20));
    reload(&mut harness, pair());
    harness.runs_on("h0", "h1");
}

#[test]
fn a_dry_run_changes_nothing() {
    let mut harness = Harness::at_home(pair());
    let before = harness.engine.state().clone();
    let mut config = pair();
    config.groups.remove("pool1");
    add_group(&mut config, 2, "h0", &["h1"]);
    for (command, expected) in [
        (
            Command::Reload { config: Box::new(config) },
            "pool1 will no longer be managed; it keeps running on h1",
        ),
        (Command::Fence { host: "h1".into(), force: false }, "h1 will be powered off"),
        (Command::Deactivate { host: "h1".into(), force: false }, "pool1 will move from h1 to h0"),
        (Command::Move { group: "pool0".into(), to: None }, "pool0 will be stopped on h0 and started on h1"),
        (Command::Stop { target: "pool0".to_owned() }, "pool0 and its dependents will be stopped"),
    ] {
        let accepted = harness.submit_with(command, true).unwrap();
        assert!(accepted.consequences.join("; ").contains(expected), "{accepted:?}");
        assert_eq!(accepted.command, None);
    }
    assert_eq!(*harness.engine.state(), before);
    assert!(harness.calls.is_empty());
    assert_eq!(harness.group("pool1").phase, Phase::Running);
}

#[test]
fn a_new_member_with_the_name_of_a_stopped_and_removed_group_does_not_stop_its_own_group() {
    let mut harness = Harness::at_home(pair());
    let mut state = harness.engine.state().clone();
    state.groups.entry("ost1".into()).or_default().stopped = true;
    harness.restart(state, LostState::No);
    harness.run(Duration::from_secs(30));
    assert!(harness.is_on("pool1", "h1") && !harness.group("pool1").stopped_by_operator);
}

#[test]
fn a_target_gets_a_new_mount_point_without_a_fencing() {
    let mounted_on = |point: &str| {
        let mut config = super::configs::two_targets();
        let target = std::sync::Arc::make_mut(config.resources.get_mut("a").unwrap());
        target.spec.parameters.insert("mountpoint".to_owned(), point.to_owned());
        config
    };
    let mut harness = Harness::new(mounted_on("/mnt/old"));
    harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
    harness.log.clear();

    harness.host("h0").mounted_on = Some("/mnt/old".to_owned());
    harness.host("h0").started.insert("a".into());
    harness.submit(Command::Reload { config: Box::new(mounted_on("/mnt/new")) }).unwrap();
    harness.run(Duration::from_secs(120));

    assert!(harness.is_on("a", "h0") && harness.host("h0").alive, "{:?}", harness.waits("a"));
    assert_eq!(harness.log.last().unwrap(), "start a h0");
}
