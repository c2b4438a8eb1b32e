//! Ports of HALO's tests (commit a0fa0b9), with the same names and meaning, using real agents and a real
//! manager. There are two hosts, h0 and h1, which are the home hosts of the groups g0 and g1. Where HALO's
//! behavior is unsafe, the test's comment describes the difference.
//!
//! Three of HALO's tests are unit tests, and so are their counterparts: `parse_zpools` and `parse_lustre` are
//! the client's `pools_are_found` and `mounted_targets_are_found`, and `test_get_worst` is
//! `one_status_of_many`.

mod deactivate;
mod failover;
mod fence;
mod observe;
mod observe_missing_agent;
mod startup;
mod state;
mod unmanage;
mod usability;

use harness::ha::{Cluster, Shape};

/// The test harness detects a resource that is started while it is active on another host.
#[test]
fn double_started_resource() {
    let outcome = std::thread::Builder::new().name("double".to_owned()).spawn(|| {
        let cluster = Cluster::start(Shape::pair());
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
        // The resource agent on h1 reports "not running", so the manager cannot know that g0 is active there.
        cluster.behave("g0.probe.h1", &["code 7"]);
        cluster.behave("g0.monitor.h1", &["code 7"]);
        cluster.start_by_hand("g0", "h1");
        cluster.stop_by_hand_on("g0", "h0");
        cluster.wait_until("g0 is started on h0 again", |cluster| !cluster.doubles().is_empty());
    });
    let failure = outcome.unwrap().join().unwrap_err();
    let text = failure.downcast_ref::<String>().unwrap();
    assert!(text.contains("started twice"), "{text}");
}
