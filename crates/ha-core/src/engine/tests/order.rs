//! Tests of the start order between groups.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::config::Config;
use coordinatool_ha_model::status::Phase;

use super::play::{Play, pair};

/// Returns a pair in which pool1 starts after ost0.
fn ordered() -> Config {
    let mut config = pair();
    let pool = config.resources.get_mut("pool1").unwrap();
    Arc::make_mut(pool).after = vec!["ost0".into()];
    config
}

fn at(play: &Play, line: &str) -> Option<usize> {
    play.log.iter().position(|logged| logged == line)
}

#[test]
fn a_group_waits_for_its_predecessor_on_another_host() {
    let mut play = Play::new(ordered());
    play.host("h0").hung.insert(("start", "ost0".into()));
    play.until("ost0 is starting", |play| at(play, "start ost0 h0").is_some());
    play.run(Duration::from_secs(20));
    assert_eq!((at(&play, "start pool1 h1"), play.group("pool1").phase), (None, Phase::Planned));
    let waits = play.group("pool1").waits_for.join("; ");
    assert!(waits.contains("pool1 is waiting for ost0 to start"), "{waits}");
    play.end("h0", 0);
    play.runs_on("h0", "h1");
}

#[test]
fn a_predecessor_that_runs_elsewhere_holds_up_no_failover() {
    let mut play = Play::at_home(ordered());
    play.crash("h1");
    let before = play.now.mono;
    play.runs_on("h0", "h0");
    assert!(play.now.mono.since(before) < Duration::from_secs(15));
}

#[test]
fn a_predecessor_that_cannot_start_is_not_waited_for() {
    // The predecessor fails on every host.
    let mut play = Play::new(ordered());
    for host in ["h0", "h1"] {
        play.host(host).codes.insert(("start", "ost0".into()), 1);
    }
    play.until("pool1 is running", |play| play.is_on("pool1", "h1"));
    assert_eq!(play.group("pool0").phase, Phase::Failed);
    // The predecessor's start hangs.
    let mut play = Play::new(ordered());
    play.host("h0").hung.insert(("start", "ost0".into()));
    play.run(Duration::from_secs(290));
    assert_eq!(at(&play, "start pool1 h1"), None);
    play.until("pool1 is running", |play| play.is_on("pool1", "h1"));
}
