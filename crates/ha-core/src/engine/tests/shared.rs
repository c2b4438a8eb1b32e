//! Tests of a resource that is a dependent of two groups.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::load;
use coordinatool_ha_model::protocol::FromAgent;

use super::harness::Harness;

const GATEWAYS: &str = "
hosts:
- {hostname: h0, fencing: [{agent: fence_x, plug: 0}]}
- {hostname: h1, fencing: [{agent: fence_x, plug: 1}]}
resources:
- {name: east, kind: heartbeat/IPaddr2, parameters: {ip: 10.9.0.1}, dependents: [data]}
- {name: west, kind: heartbeat/IPaddr2, parameters: {ip: 10.9.0.2}, dependents: [data]}
- {name: data, kind: site/mount, parameters: {device: 'nas:/d'}, dependents: [share]}
- {name: share, kind: site/share}
resource_groups:
- {root: east, home_host: h0, failover_hosts: [h1]}
- {root: west, home_host: h1, failover_hosts: [h0]}
";

const MINUTE: Duration = Duration::from_secs(60);

fn running() -> Harness {
    let mut harness = Harness::new(load(GATEWAYS, "f").unwrap().config);
    harness.until("both instances run", |harness| {
        harness.is_on("data@h0", "h0") && harness.is_on("data@h1", "h1")
    });
    harness
}

fn outcome(harness: &mut Harness, command: Command) -> Progress {
    harness.submit(command).unwrap();
    harness.until("the command has ended", |harness| {
        !matches!(harness.status().commands[0].progress, Progress::Running { .. })
    });
    harness.status().commands[0].progress.clone()
}

fn complete(harness: &mut Harness, command: Command) {
    let progress = outcome(harness, command);
    assert!(matches!(progress, Progress::Done { .. }), "{progress:?}");
}

fn move_west(harness: &mut Harness, host: &str) {
    complete(harness, Command::Move { group: "west".into(), to: Some(host.into()) });
}

/// Lets the cluster settle, and returns the starts and stops on a host since the previous call.
fn take_operations(harness: &mut Harness, host: &str) -> Vec<String> {
    harness.run(MINUTE);
    let suffix = format!(" {host}");
    let (on_host, others): (Vec<_>, _) = harness.log.drain(..).partition(|line| line.ends_with(&suffix));
    harness.log = others;

    let operations = on_host.iter().filter_map(|line| line.strip_suffix(&suffix));
    operations
        .filter(|line| line.starts_with("start ") || line.starts_with("stop "))
        .map(str::to_owned)
        .collect()
}

fn settled() -> Harness {
    let mut harness = running();
    harness.run(MINUTE);
    harness.log.clear();
    harness
}

#[test]
fn shared_resource_starts_after_the_first_parent_and_stops_before_the_last() {
    let mut harness = running();
    assert_eq!(take_operations(&mut harness, "h0"), ["start east", "start data@h0", "start share@h0"]);
    assert_eq!(take_operations(&mut harness, "h1"), ["start west", "start data@h1", "start share@h1"]);

    move_west(&mut harness, "h0");
    assert_eq!(take_operations(&mut harness, "h1"), ["stop share@h1", "stop data@h1", "stop west"]);
    assert_eq!(take_operations(&mut harness, "h0"), ["start west"]);
    assert_eq!(harness.group("data@h1").phase, Phase::Stopped);
    assert_eq!(harness.status().alerts, []);

    move_west(&mut harness, "h1");
    assert_eq!(take_operations(&mut harness, "h0"), ["stop west"]);
    assert_eq!(take_operations(&mut harness, "h1"), ["start west", "start data@h1", "start share@h1"]);
}

#[test]
fn parents_that_leave_together_stop_the_shared_resource_before_the_last_of_them() {
    let deactivate: fn(&mut Harness) =
        |harness| complete(harness, Command::Deactivate { host: "h0".into(), force: false });
    let shut_down: fn(&mut Harness) = |harness| harness.receive_from("h0", FromAgent::Leaving);
    for vacate in [deactivate, shut_down] {
        let mut harness = settled();
        move_west(&mut harness, "h0");
        take_operations(&mut harness, "h0");

        vacate(&mut harness);

        let operations = take_operations(&mut harness, "h0");
        assert_eq!(operations, ["stop east", "stop share@h0", "stop data@h0", "stop west"]);
        assert!(["east", "west", "data@h1"].iter().all(|group| harness.is_on(group, "h1")));
    }
}

#[test]
fn failover_leaves_the_surviving_instance_running() {
    let mut harness = settled();
    harness.crash("h1");
    harness.until("west has failed over", |harness| harness.is_on("west", "h0"));
    assert_eq!(take_operations(&mut harness, "h0"), ["start west"]);
}

#[test]
fn failed_parent_is_restarted_below_a_stopped_shared_resource() {
    let mut harness = settled();
    harness.host("h0").monitor_codes.insert("east".into(), 1);
    assert_eq!(
        take_operations(&mut harness, "h0"),
        ["stop share@h0", "stop data@h0", "stop east", "start east", "start data@h0", "start share@h0"]
    );
}

#[test]
fn parent_whose_state_is_being_probed_does_not_stop_the_shared_resource() {
    let mut harness = settled();
    harness.host("h0").hung.insert(("monitor", "east".into()));
    harness.restart_agent("h0");
    harness.run(Duration::from_secs(10));
    assert!(harness.is_on("data@h0", "h0"));
    assert!(!harness.log.iter().any(|line| line.starts_with("stop")), "{:?}", harness.log);
}

#[test]
fn last_parent_waits_for_a_shared_resource_that_does_not_stop() {
    let mut harness = settled();
    complete(&mut harness, Command::Unmanage { group: "data@h1".into() });
    harness.submit(Command::Move { group: "west".into(), to: None }).unwrap();
    assert_eq!(take_operations(&mut harness, "h1"), [""; 0]);
    assert!(harness.waits("west").iter().any(
        |wait| matches!(wait, WaitReason::SharedDependent { instance, .. } if instance.as_str() == "data@h1")
    ));

    harness.submit(Command::Manage { group: "data@h1".into() }).unwrap();
    assert_eq!(take_operations(&mut harness, "h1"), ["stop share@h1", "stop data@h1", "stop west"]);
}

#[test]
fn shared_resource_of_an_unmanaged_parent_is_left_alone() {
    let mut harness = settled();
    complete(&mut harness, Command::Unmanage { group: "east".into() });
    harness.host("h0").active.remove("share@h0");
    assert_eq!(take_operations(&mut harness, "h0"), [""; 0]);
}

#[test]
fn shared_resource_cannot_be_started_without_a_parent() {
    let mut harness = settled();
    complete(&mut harness, Command::Stop { target: "west".into() });
    assert_eq!(take_operations(&mut harness, "h1"), ["stop share@h1", "stop data@h1", "stop west"]);

    let progress = outcome(&mut harness, Command::Start { target: "data@h1".into() });
    assert!(matches!(progress, Progress::Failed { .. }), "{progress:?}");
    complete(&mut harness, Command::Start { target: "data".into() });
    assert_eq!(take_operations(&mut harness, "h1"), [""; 0]);
}
