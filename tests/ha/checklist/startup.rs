//! A manager starts and finds resources in various places.

use harness::ha::{Cluster, Shape, Status};

/// Asserts that the groups stay in the phase `unknown` and that no host is fenced.
fn assert_unknown(cluster: &Cluster, groups: &[&str]) -> Status {
    cluster.wait_phase(groups, "unknown");
    cluster.settle();
    assert!(cluster.fenced().is_empty(), "no host may be fenced");
    cluster.wait_phase(groups, "unknown")
}

#[test]
fn startup1() {
    let cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.count("start", "g0", "h1") + cluster.count("start", "g1", "h0"), 0);
}

#[test]
fn startup2() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_agent("h0");
    cluster.start_manager();
    cluster.wait("all resources are reported as stopped on h0", |status| {
        ["g0", "g0c", "g1", "g1c"].iter().all(|resource| status.seen(resource, "h0") == "stopped")
    });
    let status = assert_unknown(&cluster, &["g0", "g1"]);
    assert_eq!(cluster.active(), []);
    assert!(
        status.group("g0").waits_for.iter().any(|what| what.contains("h1")),
        "the status must name the missing host"
    );
}

/// If a group's root runs, HALO starts its child without probing an unreachable host, on which the child may
/// be active. This manager waits for that host.
#[test]
fn startup3() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_by_hand("g0", "h0");
    cluster.start_agent("h0");
    cluster.start_manager();
    cluster.wait("the root is found", |status| status.group("g0").location.as_deref() == Some("h0"));
    assert_unknown(&cluster, &["g1"]);
    assert_eq!(cluster.active(), [("g0".to_owned(), "h0".to_owned())]);
    let status = cluster.status();
    assert!(
        status.group("g0").waits_for.iter().any(|what| what.contains("h1")),
        "the status must name the missing host"
    );
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.count("start", "g0", "h0"), 0, "the root must not be restarted");
}

#[test]
fn startup4() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_group_by_hand("g0", "h0");
    cluster.start_group_by_hand("g1", "h0");
    cluster.start_agent("h0");
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.settle();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.count("stop", "g1", "h0"), 0, "the group must not fail back automatically");
}

#[test]
fn startup5() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_manager();
    assert_unknown(&cluster, &["g0", "g1"]);
    cluster.start_agents();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
}

#[test]
fn startup6() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_group_by_hand("g0", "h0");
    cluster.start_group_by_hand("g1", "h0");
    cluster.start_agent("h1");
    cluster.start_manager();
    cluster.wait_host("h1", "connected");
    assert_unknown(&cluster, &["g0", "g1"]);
    cluster.start_agent("h0");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    let started = cluster.history().iter().filter(|record| record.what == "start").count();
    assert_eq!(started, 0, "all resources were already running");
}
