//! Tests of a reload that replaces fence devices while they are in use.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{FenceDevice, FenceLevel, Host};
use coordinatool_ha_model::fencing::DeviceAnswer;

use super::harness::{Harness, pair};

#[test]
fn answers_of_a_replaced_fence_device_are_ignored() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::On);
    harness.host("h1").silent = true;
    harness.until("h1 is being fenced", |harness| harness.calls.contains(&"off h1".to_owned()));
    let mut config = pair();
    let old = config.hosts["h1"].clone();
    let device = FenceDevice { name: "new".to_owned(), ..(*old.fencing[0].devices[0]).clone() };
    let fencing = vec![FenceLevel { devices: vec![Arc::new(device)] }];
    config.hosts.insert("h1".into(), Arc::new(Host { fencing, ..(*old).clone() }));
    harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
    harness.calls.clear();
    // The next answer still comes from the old device and must be ignored.
    harness.device_answers.clear();
    harness.run(Duration::from_secs(20));
    let state = harness.engine.state();
    let results = state.fences["h1"].iter().filter_map(|attempt| attempt.result.as_ref());
    let failures: Vec<_> = results.filter(|(success, _)| !success).map(|(_, text)| text).collect();
    // The first attempt failed because the old device kept reporting the host as on.
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert_eq!(failures[1], "the host's fence devices were reconfigured during the attempt");
    harness.runs_on("h0", "h0");
    assert_eq!(
        harness.calls.first().map(String::as_str),
        Some("status h1"),
        "fencing must restart with a status query: {:?}",
        harness.calls
    );
}
