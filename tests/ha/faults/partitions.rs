//! Network partitions. Each host runs in its own network namespace, whose link can be cut. These tests use
//! TLS.

use harness::ha::{Cluster, Shape};
use harness::skip;

use super::{NO_HOSTS, starts_and_stops};
use crate::problems::wait_fencing_retry;

/// Starts a pair with both groups on their home hosts. Returns `None` and skips the test if network
/// namespaces are not available.
fn isolated(shape: Shape) -> Option<Cluster> {
    let mut cluster = match Cluster::isolated(shape) {
        Ok(cluster) => cluster,
        Err(reason) => {
            skip(&reason);
            return None;
        }
    };
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    Some(cluster)
}

/// The lost host's resources are still active, so it must be fenced before the failover.
#[test]
fn a_host_is_cut_off() {
    let Some(mut cluster) = isolated(Shape::pair()) else { return };
    cluster.link("h1").cut();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
    assert!(!cluster.agent_runs("h1"));
    cluster.link("h1").mend();
    cluster.start_agent("h1");
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.command("hosts/h1/failback").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
}

/// Without fencing there is no failover. When the link is restored, the placement is unchanged.
#[test]
fn a_host_is_cut_off_and_cannot_be_fenced() {
    let Some(mut cluster) = isolated(Shape::pair()) else { return };
    let before = starts_and_stops(&cluster);
    cluster.behave("fence.off.h1", &["code 1"]);
    cluster.link("h1").cut();
    wait_fencing_retry(&cluster, "g1", "h1");
    cluster.settle();
    cluster.link("h1").mend();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.settle();
    assert_eq!(starts_and_stops(&cluster), before, "no resource may be started or stopped");
    assert!(cluster.agent_runs("h1"));
}

/// The manager is cut off from all hosts. It fences none, and changes nothing when the network returns.
#[test]
fn the_management_network_fails() {
    let Some(cluster) = isolated(Shape::pair()) else { return };
    let before = starts_and_stops(&cluster);
    cluster.link("h0").cut();
    cluster.link("h1").cut();
    cluster.wait("both hosts are lost", |status| status.hosts.iter().all(|host| host.state == "lost"));
    cluster.settle();
    for host in ["h0", "h1"] {
        cluster.link(host).mend();
    }
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.settle();
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// The host's kernel still responds, so the host is alive and only its agent counts as down.
#[test]
fn a_firewall_rejects_the_manager() {
    let Some(cluster) = isolated(Shape::pair().set("agent_grace", "30s")) else { return };
    let before = starts_and_stops(&cluster);
    if let Err(reason) = cluster.link("h1").reject(true) {
        return skip(&format!("cannot create firewall rules: {reason}"));
    }
    cluster.wait_host("h1", "agent_down");
    cluster.settle();
    cluster.link("h1").reject(false).unwrap();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

#[test]
fn a_link_fails_for_a_moment() {
    let Some(cluster) = isolated(Shape::pair().set("detection_time", "20s")) else { return };
    let before = starts_and_stops(&cluster);
    cluster.link("h1").cut();
    cluster.wait_host("h1", "suspect");
    cluster.link("h1").mend();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// Commands cannot make a partition worse: an unreachable host is no failback target, and the last connected
/// host cannot be deactivated or fenced.
#[test]
fn commands_during_a_partition() {
    let shape = Shape::pair().set("fence_attempts", "once");
    let Some(cluster) = isolated(shape) else { return };
    cluster.behave("fence.off", &["code 1"]);
    cluster.link("h1").cut();
    cluster.wait_host("h1", "fencing");
    for refused in ["hosts/h1/failback", "hosts/h0/deactivate", "hosts/h0/fence"] {
        let why = cluster.command(refused).unwrap_err();
        assert!(why.contains("connected") || why.contains("disconnected"), "{refused}: {why}");
    }
    cluster.settle();
    assert!(cluster.is_placed("g0", "h0") && cluster.is_placed("g1", "h1"));
    assert!(!cluster.fenced().contains(&"h0 off".to_owned()), "{:?}", cluster.fenced());
    assert_ne!(cluster.fenced(), NO_HOSTS);
}
