//! A manager that only observes, while some agents are unreachable.

use harness::ha::{Cluster, Shape};

use super::observe::assert_untouched;

/// Starts a cluster in which g0 runs on h0, the agent of h1 is down, and the state of g1 is unknown.
fn without_h1() -> Cluster {
    let mut cluster = Cluster::new(Shape::pair().observing());
    cluster.start_group_by_hand("g0", "h0");
    cluster.start_agent("h0");
    cluster.start_manager();
    cluster
}

/// Starts a cluster with both agents up and both groups on their home hosts.
fn with_both_agents() -> Cluster {
    let mut cluster = Cluster::new(Shape::pair().observing());
    cluster.start_group_by_hand("g0", "h0");
    cluster.start_group_by_hand("g1", "h1");
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster
}

#[test]
fn observe_missing_agent1() {
    let cluster = without_h1();
    cluster.start_group_by_hand("g1", "h0");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_untouched(&cluster);
}

#[test]
fn observe_missing_agent2() {
    let cluster = without_h1();
    cluster.wait_placed(&[("g0", "h0")]);
    cluster.wait("g1 is reported as stopped on h0", |status| status.seen("g1", "h0") == "stopped");
    cluster.wait_phase(&["g1"], "unknown");
    cluster.start_group_by_hand("g1", "h0");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_untouched(&cluster);
}

#[test]
fn observe_missing_agent3() {
    let mut cluster = without_h1();
    cluster.wait_placed(&[("g0", "h0")]);
    cluster.wait_phase(&["g1"], "unknown");
    cluster.start_group_by_hand("g1", "h1");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_untouched(&cluster);
}

#[test]
fn observe_missing_agent4() {
    let mut cluster = with_both_agents();
    cluster.power_off("h1");
    cluster.wait_phase(&["g1"], "unknown");
    cluster.start_group_by_hand("g1", "h0");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_untouched(&cluster);
}

#[test]
fn observe_missing_agent5() {
    let mut cluster = with_both_agents();
    cluster.kill_agent("h0");
    cluster.kill_agent("h1");
    cluster.wait_phase(&["g0", "g1"], "unknown");
    cluster.start_agent("h0");
    let status = cluster.wait_placed(&[("g0", "h0")]);
    assert_eq!(status.group("g1").phase, "unknown");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_untouched(&cluster);
}

#[test]
fn observe_missing_agent6() {
    let mut cluster = with_both_agents();
    cluster.kill_agent("h1");
    cluster.wait_phase(&["g1"], "unknown");
    cluster.stop_group_by_hand("g0");
    cluster.wait_phase(&["g0", "g1"], "unknown");
    cluster.start_group_by_hand("g0", "h1");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_untouched(&cluster);
}
