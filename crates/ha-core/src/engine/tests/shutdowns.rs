//! Tests of hosts that an administrator shuts down or reboots.

use std::time::Duration;

use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::protocol::FromAgent;
use coordinatool_ha_model::status::{HostState, Phase};

use super::play::{Play, pair};

/// Simulates an orderly shutdown: the agent exits once the manager allows it, and then the kernel stops.
fn shut_down(play: &mut Play, host: &str) {
    play.says(host, FromAgent::Leaving);
    let id = host.to_owned();
    play.until("the agent is allowed to exit", |play| play.hosts[&*id].refuses);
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
    // Resources seen stopped during the shutdown need no further proof from h1 for the next start.
    play.host("h0").active.remove("ost1");
    play.until("ost1 is restarted", |play| play.hosts["h0"].active.contains("ost1"));
    assert_eq!((fencings(&play), play.calls.len()), (0, 0), "{:?}", play.calls);
    play.boot("h1");
    play.until("h1 is connected again", |play| play.host_status("h1").state == HostState::Connected);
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
    assert!(play.group("pool1").waits_for[0].contains("for h1 to return"), "{:?}", play.group("pool1"));
    play.boot("h1");
    play.runs_on("h0", "h1");
    // The group fails over once `shutdown_wait` has expired.
    shut_down(&mut play, "h1");
    play.run(Duration::from_secs(590));
    assert_eq!(play.group("pool1").phase, Phase::Planned);
    play.runs_on("h0", "h0");
    assert_eq!(fencings(&play), 0);
}

/// Once the kernel responds again, any resource could be running on the host. Its agent gets time to start.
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

/// A hanging stop does not end when the agent exits.
#[test]
fn a_server_that_cannot_be_emptied_may_not_go() {
    let mut play = Play::at_home(pair());
    play.host("h1").hung.insert(("stop", "ost1".into()));
    play.says("h1", FromAgent::Leaving);
    play.run(Duration::from_secs(60));
    assert!(!play.hosts["h1"].refuses && !play.log.contains(&"start pool1 h0".to_owned()), "{:?}", play.log);
    // Eventually the service manager kills the agent, and the host goes down.
    play.crash("h1");
    play.run(Duration::from_secs(40));
    assert_eq!(fencings(&play), 0, "h1 must not be fenced during the shutdown grace period");
    play.runs_on("h0", "h0");
}

#[test]
fn what_follows_when_an_agent_is_stopped_is_said_at_once() {
    let mut play = Play::at_home(pair());
    play.host("h1").refuses = true;
    play.cut("h1");
    play.run(Duration::from_secs(1));
    let alert = play.status().alerts.into_iter().find(|alert| alert.object == "h1").unwrap();
    assert!(
        alert.text.contains("unless the agent is back within 30 s, the host will be powered off"),
        "{alert:?}"
    );
    assert!(alert.text.contains("pool1"), "{alert:?}");
}
