//! Servers that are shut down or rebooted by an administrator.

use std::time::Duration;

use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::status::{HostState, Phase};

use super::play::{Play, pair};

/// Types `reboot` on a host: its agent ends when it may, then the kernel.
fn shut_down(play: &mut Play, host: &str) {
    play.says(host, FromAgent::Leaving);
    let id = host.to_owned();
    play.until("its agent may go", |play| play.hosts[&*id].refuses);
    play.crash(host);
    play.host(host).refuses = false;
}

fn fencings(play: &Play) -> usize {
    play.calls.iter().filter(|call| call.starts_with("off")).count()
}

#[test]
fn a_server_is_emptied_before_it_goes_and_not_fenced() {
    let mut play = Play::at_home(pair());
    play.log.clear();
    shut_down(&mut play, "h1");
    play.runs_on("h0", "h0");
    assert_eq!(play.log, ["stop ost1 h1", "stop pool1 h1", "start pool1 h0", "start ost1 h0"]);
    assert_eq!(play.host_status("h1").state, HostState::Off);
    play.run(Duration::from_secs(200));
    // What was seen stopped there needs no other proof for the next start.
    play.host("h0").active.remove("ost1");
    play.until("it is restarted", |play| play.hosts["h0"].active.contains("ost1"));
    assert_eq!((fencings(&play), play.calls.len()), (0, 0), "{:?}", play.calls);
    play.boot("h1");
    play.until("it is back", |play| play.host_status("h1").state == HostState::Connected);
    play.ask(Command::Failback { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h1");
}

#[test]
fn groups_wait_for_their_server_where_that_is_wanted() {
    let mut config = pair();
    config.settings.shutdown_wait = Duration::from_secs(600);
    let mut play = Play::at_home(config);
    shut_down(&mut play, "h1");
    play.run(Duration::from_secs(300));
    assert_eq!(play.group("pool1").phase, Phase::Planned);
    assert!(play.group("pool1").waits_for[0].contains("waits for h1"), "{:?}", play.group("pool1"));
    play.boot("h1");
    play.runs_on("h0", "h1");
    // Not for ever.
    shut_down(&mut play, "h1");
    play.run(Duration::from_secs(590));
    assert_eq!(play.group("pool1").phase, Phase::Planned);
    play.runs_on("h0", "h0");
    assert_eq!(fencings(&play), 0);
}

/// Its kernel answers again, so that anything may run there; its agent has time to start.
#[test]
fn a_server_that_boots_proves_nothing_more() {
    let mut play = Play::at_home(pair());
    shut_down(&mut play, "h1");
    play.runs_on("h0", "h0");
    play.run(Duration::from_secs(30));
    play.host("h1").alive = true;
    play.host("h1").refuses = true;
    play.run(Duration::from_secs(30));
    play.log.clear();
    play.host("h0").active.remove("ost1");
    play.run(Duration::from_secs(60));
    assert!(!play.log.contains(&"start ost1 h0".to_owned()), "{:?}", play.log);
    assert_eq!(fencings(&play), 0);
    play.boot("h1");
    play.runs_on("h0", "h0");
}

/// What is stuck does not end with the agent.
#[test]
fn a_server_that_cannot_be_emptied_may_not_go() {
    let mut play = Play::at_home(pair());
    play.host("h1").hung.insert(("stop", "ost1".into()));
    play.says("h1", FromAgent::Leaving);
    play.run(Duration::from_secs(60));
    assert!(!play.hosts["h1"].refuses && !play.log.contains(&"start pool1 h0".to_owned()), "{:?}", play.log);
    // In the end the service manager kills the agent, and the machine goes down.
    play.crash("h1");
    play.run(Duration::from_secs(40));
    assert_eq!(fencings(&play), 0, "it is left alone for a while");
    play.runs_on("h0", "h0");
}

#[test]
fn what_follows_when_an_agent_is_stopped_is_said_at_once() {
    let mut play = Play::at_home(pair());
    play.host("h1").refuses = true;
    play.cut("h1");
    play.run(Duration::from_secs(1));
    let alert = play.status().alerts.into_iter().find(|alert| alert.object == "h1").unwrap();
    assert!(alert.text.contains("unless it is back after 30 s, the host is powered off"), "{alert:?}");
    assert!(alert.text.contains("pool1"), "{alert:?}");
}
