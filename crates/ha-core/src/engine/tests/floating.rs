//! Tests of `hosts: any`, `apart_from`, `together_with`, `test` and `leave`.

use coordinatool_ha_api::reasons::{Obstacle, WaitReason};
use coordinatool_ha_model::config::Config;

use super::configs::with_processes;
use super::*;

/// Returns a configuration with floating groups a, b, ..., each with the given extra YAML keys.
fn config(hosts: usize, keys: &[&str]) -> Config {
    let groups: Vec<String> = ('a'..)
        .zip(keys)
        .map(|(name, keys)| format!("name: {name}, hosts: any, processes: [], {keys}"))
        .collect();
    with_processes(hosts, &groups.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Runs for two minutes and returns the host of each group, or `-` for a group that has none.
fn places(harness: &mut Harness) -> String {
    harness.run(Duration::from_secs(120));
    let groups = harness.status().groups;
    groups
        .iter()
        .map(|group| group.location.as_ref().map_or("-", |host| host.as_str()))
        .collect::<Vec<_>>()
        .join(" ")
}

fn fail_test(harness: &mut Harness, host: &str) {
    harness.host(host).codes.insert(("monitor", "a (test)".into()), 1);
}

#[test]
fn groups_are_spread_and_only_their_own_host_is_fenced() {
    let mut harness = Harness::new(config(5, &[""; 6]));
    harness.host("h4").silent = true;
    assert_eq!(places(&mut harness), "h0 h1 h2 h3 h0 h1");
    harness.host("h0").silent = true;
    assert_eq!(places(&mut harness), "h2 h1 h2 h3 h3 h1");
    assert!(!harness.host("h0").alive && harness.host("h4").alive);
    assert!(harness.engine.state().candidates.values().all(|hosts| hosts.len() == 1));
}

#[test]
fn a_successor_needs_a_proof_from_the_previous_host() {
    let mut harness = Harness::new(config(3, &[""]));
    assert_eq!(places(&mut harness), "h0");
    harness.host("h0").silent = true;
    harness.restart(harness.engine.state().clone(), LostState::No);
    assert_eq!((places(&mut harness), harness.log.len()), ("-".to_owned(), 1));
}

#[test]
fn a_successor_probes_the_previous_host_before_choosing_one() {
    let mut harness = Harness::new(config(2, &["test: 'true'"]));
    fail_test(&mut harness, "h0");
    assert_eq!(places(&mut harness), "h1");
    harness.host("h0").codes.clear();
    harness.host("h1").hung.insert(("monitor", "a".into()));
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(2));
    assert!(harness.engine.state().candidates.values().all(|hosts| hosts.len() == 1));
    harness.end("h1", 0);
    assert_eq!((places(&mut harness), harness.log.len()), ("h1".to_owned(), 1));
}

#[test]
fn groups_keep_apart_and_together() {
    let mut harness = Harness::new(config(2, &["together_with: b", "apart_from: c", ""]));
    assert_eq!(places(&mut harness), "h0 h0 h1");
    harness.crash("h0");
    assert_eq!(places(&mut harness), "- - h1");
    let occupied = Obstacle::OccupiedBy { other: "c".into(), host: "h1".into() };
    let waits = harness.waits("b");
    let WaitReason::NoHost { obstacles, .. } = &waits[0] else { panic!("{waits:?}") };
    assert!(obstacles.contains(&occupied), "{obstacles:?}");
    harness.submit(Command::Stop { target: "c".into() }).unwrap();
    assert_eq!(places(&mut harness), "h1 h1 -");
    harness.boot("h0");
    places(&mut harness);
    harness.submit(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
    assert_eq!(places(&mut harness), "h0 h0 -");
    harness.submit(Command::Activate { host: "h1".into() }).unwrap();
    harness.submit(Command::Reload { config: Box::new(config(2, &["apart_from: [b]", ""])) }).unwrap();
    assert_eq!(places(&mut harness), "h0 h1");
}

#[test]
fn a_group_leaves_a_host_that_fails_its_test_only_for_one_that_passes() {
    let mut harness = Harness::new(config(3, &["test: 'true'"]));
    fail_test(&mut harness, "h0");
    assert_eq!(places(&mut harness), "h1");
    ["h1", "h2"].iter().for_each(|host| fail_test(&mut harness, host));
    assert_eq!((places(&mut harness), harness.log.len()), ("h1".to_owned(), 1));
    assert_eq!(harness.group("a").init.unwrap().passed_over.len(), 3);
    harness.host("h0").codes.clear();
    assert_eq!(places(&mut harness), "h0");
}

#[test]
fn leave_also_stops_groups_without_another_host() {
    let mut harness = Harness::new(config(2, &["apart_from: b", "", ""]));
    assert_eq!(places(&mut harness), "h0 h1 h0");
    harness.submit(Command::Leave { host: "h0".into() }).unwrap();
    assert_eq!(places(&mut harness), "- h1 h1");
    assert!(matches!(
        harness.status().commands[0].progress,
        coordinatool_ha_api::command::Progress::Done { .. }
    ));
    harness.submit(Command::Activate { host: "h0".into() }).unwrap();
    assert_eq!(places(&mut harness), "h0 h1 h1");
}

#[test]
fn a_host_without_the_resource_agent_is_passed_over_unless_it_ran_there() {
    for keys in ["", "test: 'true'"] {
        let mut harness = Harness::new(config(3, &[keys]));
        harness.host("h0").lacks_resource_agents = true;
        assert_eq!(places(&mut harness), "h1", "{keys}");
        harness.host("h1").lacks_resource_agents = true;
        places(&mut harness);
        assert!(harness.host("h0").alive);
        assert!(harness.host("h2").active.is_empty() || !harness.host("h1").alive, "{:?}", harness.log);
    }
}
