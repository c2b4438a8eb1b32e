//! Tests of `hosts: any`, `apart_from`, `together_with`, `test` and `leave`.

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
fn places(play: &mut Play) -> String {
    play.run(Duration::from_secs(120));
    let groups = play.status().groups;
    groups
        .iter()
        .map(|group| group.location.as_ref().map_or("-", |host| host.as_str()))
        .collect::<Vec<_>>()
        .join(" ")
}

fn fail_test(play: &mut Play, host: &str) {
    play.host(host).codes.insert(("monitor", "a (test)".into()), 1);
}

#[test]
fn groups_are_spread_and_only_their_own_host_is_fenced() {
    let mut play = Play::new(config(5, &[""; 6]));
    play.host("h4").silent = true;
    assert_eq!(places(&mut play), "h0 h1 h2 h3 h0 h1");
    play.host("h0").silent = true;
    assert_eq!(places(&mut play), "h2 h1 h2 h3 h3 h1");
    assert!(!play.host("h0").alive && play.host("h4").alive);
    assert!(play.engine.state().candidates.values().all(|hosts| hosts.len() == 1));
}

#[test]
fn a_successor_needs_a_proof_for_the_host_that_had_it() {
    let mut play = Play::new(config(3, &[""]));
    assert_eq!(places(&mut play), "h0");
    play.host("h0").silent = true;
    play.restart(play.engine.state().clone(), LostState::No);
    assert_eq!((places(&mut play), play.log.len()), ("-".to_owned(), 1));
}

#[test]
fn a_successor_looks_for_a_group_where_it_was_before_it_chooses_a_host() {
    let mut play = Play::new(config(2, &["test: 'true'"]));
    fail_test(&mut play, "h0");
    assert_eq!(places(&mut play), "h1");
    play.host("h0").codes.clear();
    play.host("h1").hung.insert(("monitor", "a".into()));
    play.restart(play.engine.state().clone(), LostState::No);
    play.run(Duration::from_secs(2));
    assert!(play.engine.state().candidates.values().all(|hosts| hosts.len() == 1));
    play.end("h1", 0);
    assert_eq!((places(&mut play), play.log.len()), ("h1".to_owned(), 1));
}

#[test]
fn groups_keep_apart_and_together() {
    let mut play = Play::new(config(2, &["together_with: b", "apart_from: c", ""]));
    assert_eq!(places(&mut play), "h0 h0 h1");
    play.crash("h0");
    assert_eq!(places(&mut play), "- - h1");
    assert!(play.group("b").waits_for[0].contains("apart from c, which is on h1"), "{:?}", play.group("b"));
    play.ask(Command::Stop { target: "c".into() }).unwrap();
    assert_eq!(places(&mut play), "h1 h1 -");
    play.boot("h0");
    places(&mut play);
    play.ask(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
    assert_eq!(places(&mut play), "h0 h0 -");
    play.ask(Command::Activate { host: "h1".into() }).unwrap();
    play.ask(Command::Reload { config: Box::new(config(2, &["apart_from: [b]", ""])) }).unwrap();
    assert_eq!(places(&mut play), "h0 h1");
}

#[test]
fn a_group_leaves_a_host_that_fails_its_test_only_for_one_that_passes() {
    let mut play = Play::new(config(3, &["test: 'true'"]));
    fail_test(&mut play, "h0");
    assert_eq!(places(&mut play), "h1");
    ["h1", "h2"].iter().for_each(|host| fail_test(&mut play, host));
    assert_eq!((places(&mut play), play.log.len()), ("h1".to_owned(), 1));
    assert_eq!(play.group("a").init.unwrap().passed_over.len(), 3);
    play.host("h0").codes.clear();
    assert_eq!(places(&mut play), "h0");
}

#[test]
fn a_host_that_leaves_stops_also_what_has_nowhere_to_go() {
    let mut play = Play::new(config(2, &["apart_from: b", "", ""]));
    assert_eq!(places(&mut play), "h0 h1 h0");
    play.ask(Command::Leave { host: "h0".into() }).unwrap();
    assert_eq!(places(&mut play), "- h1 h1");
    assert!(matches!(
        play.status().commands[0].progress,
        coordinatool_ha_model::command::Progress::Done { .. }
    ));
    play.ask(Command::Activate { host: "h0".into() }).unwrap();
    assert_eq!(places(&mut play), "h0 h1 h1");
}

#[test]
fn a_host_without_the_resource_agent_is_passed_over_unless_it_ran_there() {
    for keys in ["", "test: 'true'"] {
        let mut play = Play::new(config(3, &[keys]));
        play.host("h0").bare = true;
        assert_eq!(places(&mut play), "h1", "{keys}");
        play.host("h1").bare = true;
        places(&mut play);
        assert!(play.host("h0").alive);
        assert!(play.host("h2").active.is_empty() || !play.host("h1").alive, "{:?}", play.log);
    }
}
