//! Tests of the start order between groups.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::Phase;
use coordinatool_ha_model::config::Config;

use super::harness::{Harness, pair};

/// Returns a pair in which pool1 starts after ost0.
fn ordered() -> Config {
    let mut config = pair();
    let pool = config.resources.get_mut("pool1").unwrap();
    Arc::make_mut(pool).after = vec!["ost0".into()];
    config
}

fn at(harness: &Harness, line: &str) -> Option<usize> {
    harness.log.iter().position(|logged| logged == line)
}

#[test]
fn a_group_waits_for_its_predecessor_on_another_host() {
    let mut harness = Harness::new(ordered());
    harness.host("h0").hung.insert(("start", "ost0".into()));
    harness.until("ost0 is starting", |harness| at(harness, "start ost0 h0").is_some());
    harness.run(Duration::from_secs(20));
    assert_eq!((at(&harness, "start pool1 h1"), harness.group("pool1").phase), (None, Phase::Planned));
    let waits = harness.waits("pool1");
    let [WaitReason::Predecessor { resource, predecessor, .. }] = &waits[..] else { panic!("{waits:?}") };
    assert_eq!((resource.as_str(), predecessor.as_str()), ("pool1", "ost0"));
    harness.end("h0", 0);
    harness.runs_on("h0", "h1");
}

#[test]
fn a_running_predecessor_does_not_delay_a_failover() {
    let mut harness = Harness::at_home(ordered());
    harness.crash("h1");
    let before = harness.now.mono;
    harness.runs_on("h0", "h0");
    assert!(harness.now.mono.since(before) < Duration::from_secs(15));
}

#[test]
fn a_predecessor_that_cannot_start_is_not_waited_for() {
    // The predecessor fails on every host.
    let mut harness = Harness::new(ordered());
    for host in ["h0", "h1"] {
        harness.host(host).codes.insert(("start", "ost0".into()), 1);
    }
    harness.until("pool1 is running", |harness| harness.is_on("pool1", "h1"));
    assert_eq!(harness.group("pool0").phase, Phase::Failed);
    // The predecessor's start hangs.
    let mut harness = Harness::new(ordered());
    harness.host("h0").hung.insert(("start", "ost0".into()));
    harness.run(Duration::from_secs(290));
    assert_eq!(at(&harness, "start pool1 h1"), None);
    harness.until("pool1 is running", |harness| harness.is_on("pool1", "h1"));
}
