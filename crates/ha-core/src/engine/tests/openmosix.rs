//! Compares the engine with 111 decisions recorded from OpenMosix::HA (`tests/data/openmosix-vectors.txt`).
//! Each case brings h0 into the recorded node state and applies the level from `hactl`. The operations that
//! the engine then sends to h0 are compared with the command that the original sent to its init.

use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::protocol::Action;

use super::configs::with_processes;
use super::*;

const TEST: &str = "g (test)";

/// Returns a configuration with one group that has a process for each level, named after that level.
fn config(level: &str) -> Config {
    let processes = "[{name: start, command: x}, {name: '3', levels: 3, command: x}]";
    let group = format!(
        "name: g, home_host: h0, failover_hosts: [h1], level: {level}, test: x, processes: {processes}"
    );
    with_processes(2, &[group.as_str()][..usize::from(level != "(none)")])
}

fn set_level(harness: &mut Harness, level: &str) {
    harness.submit(Command::Reload { config: Box::new(config(level)) }).unwrap();
}

/// Brings h0 into the state `local`. An incomplete level is modeled as a hanging operation, and `plan` and
/// `test` are a single operation.
fn reach(local: &str) -> Harness {
    let (levels, hangs): (&[&str], _) = match local {
        // The exit codes of the level `stop` are ignored.
        "-" | "plan/DONE" | "stop/FAILED" => (&[], None),
        "start/STARTING" => (&["start"], Some(("start", "start"))),
        "start/DONE" | "start/FAILED" => (&["start"], None),
        "start/STOPPING" => (&["start", "stop"], Some(("stop", "start"))),
        "stop/STOPPING" => (&["start", "stop"], Some(("stop", "g"))),
        "3/DONE" => (&["3"], None),
        _ => (&["start"], Some(("monitor", TEST))),
    };
    let mut harness = Harness::new(config("stop"));
    harness.host("h0").hung.extend(hangs.map(|(action, name)| (action, name.into())));
    for level in ["stop"].iter().chain(levels) {
        set_level(&mut harness, level);
        harness.run(Duration::from_secs(1));
    }
    if local == "start/FAILED" {
        harness.host("h0").monitor_codes.insert("start".into(), 190);
    }
    harness
}

/// Returns the levels that h0 enters, and whether the group is still running on h1.
fn decide(hactl: &str, local: &str, remote: bool) -> (Vec<String>, bool) {
    let mut harness = reach(local);
    if remote {
        harness.log.push("by hand".to_owned());
        harness.host("h1").active.insert("g".into());
    }
    // Probe the group before the level changes, unless the old level would stop it on h1.
    if remote && !matches!(local, "-" | "plan/DONE" | "stop/FAILED" | "start/STOPPING" | "stop/STOPPING") {
        harness.submit(Command::Manage { group: "g".into() }).unwrap();
    }
    let before = harness.host("h0").orders.len();
    set_level(&mut harness, hactl);
    // The original interrupts a level in progress. This engine lets the level finish first.
    let ends = matches!(local, "test/DONE" | "test/PASSED" | "test/FAILED") || hactl == "(none)";
    if ends && !harness.host("h0").unfinished.is_empty() {
        harness.end("h0", i32::from(local == "test/FAILED"));
    }
    harness.run(Duration::from_secs(40));
    let operations = harness.host("h0").orders.split_off(before).into_iter().map(|order| order.operation);
    let mut levels: Vec<String> = operations
        .filter_map(|operation| match (operation.action, operation.resource.id.as_str()) {
            (Action::Probe, TEST) => Some("test".to_owned()),
            (Action::Start, level) if level != "g" => Some(level.to_owned()),
            _ => None,
        })
        .collect();
    if harness.host("h0").active.is_empty() && harness.host("h0").unfinished.is_empty() {
        levels.push("stop".to_owned());
    }
    (levels, !harness.host("h1").active.is_empty())
}

#[test]
fn decisions_are_those_of_the_original() {
    let vectors = include_str!("../../../../../tests/data/openmosix-vectors.txt");
    let mut same = 0;
    let mut conflicts = 0;
    let mut wrong = Vec::new();
    for line in vectors.lines().filter(|line| line.starts_with("hactl=")) {
        let field = |name| line.split_whitespace().find_map(|word| word.strip_prefix(name)).unwrap();
        let [hactl, local, remote, has_alert] = ["hactl=", "local=", "remote=", "tell="].map(field);
        let (levels, runs_elsewhere) = decide(hactl, local, remote == "1");
        if remote == "1" && local != "-" && hactl != "(none)" {
            // In the original, both hosts stop the group. Here h0 starts nothing, and the group keeps running
            // on h1 unless it should stop.
            if levels.iter().any(|level| level != "stop") || !(runs_elsewhere || hactl == "stop") {
                wrong.push(format!("{line}: {levels:?}, on h1: {runs_elsewhere}"));
            }
            conflicts += 1;
            continue;
        }
        let expected = match (has_alert, local) {
            // The engine skips the test, because the group would be stopped afterwards anyway.
            ("test", _) if hactl == "stop" => vec!["stop"],
            ("plan" | "test", _) | ("start" | "3", "stop/FAILED") => vec!["test", hactl],
            ("-", "-" | "stop/FAILED") => vec!["stop"],
            ("-", _) => vec![],
            (level, _) => vec![level],
        };
        if levels != expected {
            wrong.push(format!("{line}: {levels:?}, not {expected:?}"));
        }
        same += 1;
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    assert_eq!((same, conflicts), (72, 39));
}
