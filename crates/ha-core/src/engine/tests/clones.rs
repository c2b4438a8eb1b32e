//! Tests of clones, and of groups that prefer hosts on which a clone is running.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::load;
use coordinatool_ha_model::protocol::FromAgent;

use super::harness::Harness;

const FILE: &str = "
hosts:
- {hostname: h0, fencing: [{agent: fence_x, plug: 0}]}
- {hostname: h1, fencing: [{agent: fence_x, plug: 1}]}
resources:
- {name: pool0, kind: heartbeat/ZFS, parameters: {pool: p0}}
- {name: pool1, kind: heartbeat/ZFS, parameters: {pool: p1}}
- {name: net, kind: lnet}
resource_groups:
- {root: pool0, home_host: h0, failover_hosts: [h1], prefers: [net], auto_failback: true}
- {root: pool1, home_host: h1, failover_hosts: [h0], prefers: [net]}
clones:
- {root: net}
";

fn harness() -> Harness {
    Harness::new(load(FILE, "f").unwrap().config)
}

fn running() -> Harness {
    let mut harness = harness();
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(60));
    harness
}

fn unplug(harness: &mut Harness, host: &str) {
    let name = format!("net@{host}");
    harness.host(host).active.remove(name.as_str());
    harness.host(host).codes.insert(("start", name.into()), 1);
}

fn at(harness: &Harness, line: &str) -> usize {
    harness
        .log
        .iter()
        .position(|logged| logged == line)
        .unwrap_or_else(|| panic!("{line}: {:?}", harness.log))
}

fn assert_no_pool_stopped(harness: &Harness) {
    assert!(!harness.log.iter().any(|line| line.starts_with("stop pool")), "{:?}", harness.log);
}

fn complete(harness: &mut Harness, command: Command) {
    harness.submit(command).unwrap();
    harness.until("the command is done", |harness| {
        matches!(harness.status().commands[0].progress, Progress::Done { .. })
    });
}

#[test]
fn clones_start_first_and_stop_last() {
    let mut harness = running();
    assert!(at(&harness, "start net@h0 h0") < at(&harness, "start pool0 h0"));
    assert_eq!(harness.status().alerts, []);
    harness.receive_from("h0", FromAgent::Leaving);
    harness.runs_on("h1", "h1");
    harness.until("the clone is stopped", |harness| harness.group("net@h0").location.is_none());
    assert!(at(&harness, "stop pool0 h0") < at(&harness, "stop net@h0 h0"));
}

#[test]
fn a_group_leaves_an_unhealthy_host_and_returns_when_that_stays_healthy() {
    let mut harness = running();
    harness.run(Duration::from_secs(600));
    unplug(&mut harness, "h0");
    harness.run(Duration::from_secs(29));
    assert_no_pool_stopped(&harness);
    harness.runs_on("h1", "h1");
    harness.host("h0").codes.clear();
    complete(&mut harness, Command::Clear { target: Some("net".into()) });
    harness.run(Duration::from_secs(590));
    assert!(harness.is_on("pool0", "h1"));
    harness.runs_on("h0", "h1");
}

#[test]
fn a_clone_failure_on_all_hosts_moves_no_group() {
    for seconds in [10, 45, 400, 520] {
        let mut harness = running();
        unplug(&mut harness, "h0");
        harness.run(Duration::from_secs(20));
        unplug(&mut harness, "h1");
        harness.run(Duration::from_secs(seconds));
        harness.host("h0").codes.clear();
        harness.host("h1").codes.clear();
        // One instance recovers long before the other's next retry.
        complete(&mut harness, Command::Clear { target: Some("net@h1".into()) });
        harness.run(Duration::from_secs(300));
        assert_no_pool_stopped(&harness);
        assert!(harness.is_on("net@h0", "h0") && harness.is_on("net@h1", "h1"));
    }
}

#[test]
fn an_unhealthy_host_is_the_last_resort() {
    let mut harness = harness();
    unplug(&mut harness, "h0");
    harness.runs_on("h1", "h1");
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    assert!(harness.status().alerts.iter().all(|alert| alert.object != "net@h1"));
}

#[test]
fn a_stopped_clone_does_not_make_its_host_unhealthy() {
    let mut harness = running();
    complete(&mut harness, Command::Stop { target: "net@h0".into() });
    harness.run(Duration::from_secs(100));
    assert_no_pool_stopped(&harness);
    complete(&mut harness, Command::Stop { target: "net".into() });
    assert_eq!(harness.group("net@h1").phase, Phase::Stopped);
    complete(&mut harness, Command::Start { target: "net".into() });
    assert!(harness.is_on("net@h0", "h0") && harness.is_on("net@h1", "h1"));
}

#[test]
fn a_clone_blocks_neither_deactivation_nor_fencing() {
    let mut harness = running();
    complete(&mut harness, Command::Deactivate { host: "h0".into(), force: false });
    assert!(harness.is_on("pool0", "h1") && harness.is_on("net@h0", "h0"));
    assert_eq!(harness.group("net@h0").waits_for, [""; 0]);
    complete(&mut harness, Command::Activate { host: "h0".into() });
    complete(&mut harness, Command::Unmanage { group: "net".into() });
    harness.crash("h1");
    harness.runs_on("h0", "h0");
}
