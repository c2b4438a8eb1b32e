//! Tests of clones, and of groups that prefer hosts on which a clone is running.

use std::time::Duration;

use coordinatool_ha_model::command::{Command, Progress};
use coordinatool_ha_model::config::load;
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::status::Phase;

use super::play::Play;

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

fn play() -> Play {
    Play::new(load(FILE, "f").unwrap().config)
}

fn running() -> Play {
    let mut play = play();
    play.runs_on("h0", "h1");
    play.run(Duration::from_secs(60));
    play
}

fn unplug(play: &mut Play, host: &str) {
    let name = format!("net@{host}");
    play.host(host).active.remove(name.as_str());
    play.host(host).codes.insert(("start", name.into()), 1);
}

fn at(play: &Play, line: &str) -> usize {
    play.log.iter().position(|logged| logged == line).unwrap_or_else(|| panic!("{line}: {:?}", play.log))
}

fn assert_no_pool_stopped(play: &Play) {
    assert!(!play.log.iter().any(|line| line.starts_with("stop pool")), "{:?}", play.log);
}

fn complete(play: &mut Play, command: Command) {
    play.ask(command).unwrap();
    play.until("the command is done", |play| {
        matches!(play.status().commands[0].progress, Progress::Done { .. })
    });
}

#[test]
fn clones_start_first_and_stop_last() {
    let mut play = running();
    assert!(at(&play, "start net@h0 h0") < at(&play, "start pool0 h0"));
    assert_eq!(play.status().alerts, []);
    play.says("h0", FromAgent::Leaving);
    play.runs_on("h1", "h1");
    play.until("the clone is stopped", |play| play.group("net@h0").location.is_none());
    assert!(at(&play, "stop pool0 h0") < at(&play, "stop net@h0 h0"));
}

#[test]
fn a_group_leaves_an_unhealthy_host_and_returns_when_that_stays_healthy() {
    let mut play = running();
    play.run(Duration::from_secs(600));
    unplug(&mut play, "h0");
    play.run(Duration::from_secs(29));
    assert_no_pool_stopped(&play);
    play.runs_on("h1", "h1");
    play.host("h0").codes.clear();
    complete(&mut play, Command::Clear { target: Some("net".into()) });
    play.run(Duration::from_secs(590));
    assert!(play.is_on("pool0", "h1"));
    play.runs_on("h0", "h1");
}

#[test]
fn a_trouble_of_all_hosts_moves_nothing() {
    for seconds in [10, 45, 400, 520] {
        let mut play = running();
        unplug(&mut play, "h0");
        play.run(Duration::from_secs(20));
        unplug(&mut play, "h1");
        play.run(Duration::from_secs(seconds));
        play.host("h0").codes.clear();
        play.host("h1").codes.clear();
        // One instance recovers long before the other's next retry.
        complete(&mut play, Command::Clear { target: Some("net@h1".into()) });
        play.run(Duration::from_secs(300));
        assert_no_pool_stopped(&play);
        assert!(play.is_on("net@h0", "h0") && play.is_on("net@h1", "h1"));
    }
}

#[test]
fn an_unhealthy_host_is_the_last_resort() {
    let mut play = play();
    unplug(&mut play, "h0");
    play.runs_on("h1", "h1");
    play.crash("h1");
    play.runs_on("h0", "h0");
    assert!(play.status().alerts.iter().all(|alert| alert.object != "net@h1"));
}

#[test]
fn a_clone_that_is_stopped_says_nothing() {
    let mut play = running();
    complete(&mut play, Command::Stop { target: "net@h0".into() });
    play.run(Duration::from_secs(100));
    assert_no_pool_stopped(&play);
    complete(&mut play, Command::Stop { target: "net".into() });
    assert_eq!(play.group("net@h1").phase, Phase::Stopped);
    complete(&mut play, Command::Start { target: "net".into() });
    assert!(play.is_on("net@h0", "h0") && play.is_on("net@h1", "h1"));
}

#[test]
fn a_clone_holds_up_neither_deactivation_nor_fencing() {
    let mut play = running();
    complete(&mut play, Command::Deactivate { host: "h0".into(), force: false });
    assert!(play.is_on("pool0", "h1") && play.is_on("net@h0", "h0"));
    assert_eq!(play.group("net@h0").waits_for, [""; 0]);
    complete(&mut play, Command::Activate { host: "h0".into() });
    complete(&mut play, Command::Unmanage { group: "net".into() });
    play.crash("h1");
    play.runs_on("h0", "h0");
}
