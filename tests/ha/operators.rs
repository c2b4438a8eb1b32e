//! Operator commands, run through the command line against real agents.

use std::process::Output;

use harness::ha::{Cluster, GroupShape, Shape};

use crate::problems::{AlertKind, Alerts};

/// Returns three hosts. g0 may run on all of them; g1 has the home host h1 and fails over to h2.
fn three_hosts() -> Shape {
    Shape::hosts(3).group(GroupShape::new("g0", "h0", &["h1", "h2"])).group(GroupShape::new(
        "g1",
        "h1",
        &["h2"],
    ))
}

fn running() -> Cluster {
    let cluster = Cluster::start(three_hosts());
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster
}

fn text(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Runs a command that must succeed, and returns its output.
fn run_ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.client(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output));
    text(&output)
}

/// Runs a command that must fail with exit code 1, and returns its output.
fn refused(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.client(arguments);
    assert_eq!(output.status.code(), Some(1), "{arguments:?}: {}", text(&output));
    text(&output)
}

#[test]
fn a_group_is_moved() {
    let cluster = running();
    run_ok(&cluster, &["move", "g0", "--to", "h2", "--reason", "test"]);
    cluster.wait_placed(&[("g0", "h2"), ("g1", "h1")]);
    run_ok(&cluster, &["move", "g0"]);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let why = refused(&cluster, &["move", "g1", "--to", "h0"]);
    assert!(why.contains("h0"), "{why}");
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn a_stopped_resource_stays_stopped() {
    let mut cluster = running();
    run_ok(&cluster, &["stop", "g0"]);
    cluster.wait_phase(&["g0"], "stopped");
    assert!(!cluster.active().iter().any(|(name, _)| name.starts_with("g0")));
    run_ok(&cluster, &["stop", "g1c"]);
    cluster.wait_phase(&["g1"], "partial");
    assert!(cluster.is_active("g1", "h1") && !cluster.is_active("g1c", "h1"));
    // The stopped resource is started neither by a manager restart nor by a failover.
    cluster.crash_manager();
    cluster.wait_connected();
    cluster.kill_agent("h1");
    cluster.wait("the rest of g1 runs on h2", |status| {
        let group = status.group("g1");
        group.location.as_deref() == Some("h2") && group.phase == "partial"
    });
    cluster.settle();
    assert_eq!(cluster.active(), [("g1".to_owned(), "h2".to_owned())]);
    run_ok(&cluster, &["start", "g1c"]);
    run_ok(&cluster, &["start", "g0"]);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h2")]);
}

#[test]
fn nothing_is_done_during_maintenance() {
    let cluster = running();
    run_ok(&cluster, &["maintenance", "g0", "--for", "1h"]);
    cluster.stop_group_by_hand("g0");
    cluster.wait_phase(&["g0"], "stopped");
    cluster.settle();
    assert!(
        !cluster.active().iter().any(|(name, _)| name.starts_with("g0")),
        "the manager must not start a group in maintenance"
    );
    run_ok(&cluster, &["maintenance", "g0", "--end"]);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);

    // Maintenance also ends when its time expires.
    run_ok(&cluster, &["maintenance", "--for", "2s"]);
    cluster.stop_by_hand("g1c");
    cluster.wait_phase(&["g1"], "partial");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.count("stop", "g1", "h1"), 0);
}

#[test]
fn a_dry_run_changes_nothing() {
    let cluster = running();
    let before: Vec<_> = cluster.history().into_iter().filter(|record| record.code == "begin").collect();
    for arguments in [
        &["move", "g0", "--to", "h1", "--dry-run"] as &[&str],
        &["fence", "h0", "--dry-run"],
        &["deactivate", "h0", "--dry-run"],
        &["stop", "g0", "--dry-run"],
        &["unmanage", "g0", "--dry-run"],
        &["power", "off", "h0", "--dry-run"],
    ] {
        let printed = run_ok(&cluster, arguments);
        assert!(printed.contains("h0") || printed.contains("g0"), "{arguments:?}: {printed}");
    }
    cluster.settle();
    let status = cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert!(status.host("h0").active && status.group("g0").managed && status.commands.is_empty());
    let after: Vec<_> = cluster.history().into_iter().filter(|record| record.code == "begin").collect();
    assert_eq!((after, cluster.fenced()), (before, vec![]));
}

#[test]
fn hosts_are_deactivated_one_after_another() {
    let cluster = running();
    run_ok(&cluster, &["deactivate", "h[0-1]", "--reason", "new kernel"]);
    let status = cluster.wait_placed(&[("g0", "h2"), ("g1", "h2")]);
    assert!(!status.host("h0").active && !status.host("h1").active);
    let why = refused(&cluster, &["deactivate", "h2"]);
    assert!(why.contains("h2"), "{why}");
    run_ok(&cluster, &["activate", "h[0-1]"]);
    run_ok(&cluster, &["failback", "--onto", "h0"]);
    run_ok(&cluster, &["failback", "--onto", "h1"]);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn a_failure_is_cleared() {
    let cluster = running();
    for host in ["h0", "h1", "h2"] {
        cluster.behave(&format!("g0c.start.{host}"), &["code 6", "reason no such disk"]);
    }
    cluster.stop_by_hand("g0c");
    let status = cluster.wait("g0 has failed and has an alert", |status| {
        status.group("g0").phase == "failed" && status.has_alert("g0", AlertKind::GroupFailed)
    });
    assert!(status.alert_texts("g0").contains("g0c"), "{:?}", status.alerts);
    let shown = text(&cluster.client(&["history", "g0c"]));
    assert!(shown.contains("no such disk"), "{shown}");
    for host in ["h0", "h1", "h2"] {
        cluster.behave(&format!("g0c.start.{host}"), &[]);
    }
    run_ok(&cluster, &["clear", "g0c"]);
    cluster.wait_phase(&["g0"], "running");
}

/// Adds a host and a group, and removes a group, while the other groups keep running.
#[test]
fn a_configuration_is_changed_while_everything_runs() {
    let mut cluster = running();
    let before = cluster.history().iter().filter(|record| record.what == "stop").count();
    cluster.reshape(|shape| {
        shape.hosts.push(("h3".to_owned(), harness::ha::Fencing::Test));
        shape.groups.push(GroupShape::new("g2", "h3", &["h2"]));
    });
    run_ok(&cluster, &["reload", "--yes"]);
    cluster.wait("the new group waits for the new host", |status| status.group("g2").phase == "unknown");
    cluster.start_agent("h3");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h3")]);
    cluster.kill_agent("h3");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h2")]);
    cluster.reshape(|shape| shape.groups.retain(|group| group.root != "g1"));
    run_ok(&cluster, &["reload", "--yes"]);
    assert!(cluster.status().groups.iter().all(|group| group.id != "g1"));
    assert!(cluster.is_placed("g0", "h0"));
    assert!(
        cluster.is_active("g1", "h1") && cluster.is_active("g1c", "h1"),
        "a removed group must stay active"
    );
    assert_eq!(cluster.history().iter().filter(|record| record.what == "stop").count(), before);
}

/// `halo status` shows the same cluster in HALO's format.
#[test]
fn halo_status_uses_halos_format() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.wait_connected();
    let shown = |cluster: &Cluster| text(&cluster.halo(&["status"]));
    assert!(shown(&cluster).contains("Running on h1"), "{}", shown(&cluster));
    assert!(shown(&cluster).contains("Connected hosts:\th[0-1]"), "{}", shown(&cluster));
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    let text = shown(&cluster);
    assert!(text.contains("Running (Failed Over) on h0"), "{text}");
    assert!(text.contains("Disconnected hosts:\th1") && text.contains("event=fence object=h1"), "{text}");
    assert!(cluster.halo(&["unmanage", "g0", "--reason", "x"]).status.success());
    assert!(shown(&cluster).contains("(Unmanaged)"));
    let again = cluster.halo(&["fence", "h1"]);
    assert_eq!(again.status.code(), Some(1));
}
