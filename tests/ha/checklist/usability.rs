//! Errors about options and files name the invalid value.

use std::process::{Command, Output};

use harness::Programs;
use harness::ha::{Cluster, GroupShape, Shape};

fn run(program: &str, arguments: &[&str]) -> (bool, String) {
    result_of(Command::new(Programs::find_ha().path(program)).args(arguments).output().unwrap())
}

fn result_of(output: Output) -> (bool, String) {
    (output.status.success(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn remote() {
    let directory = harness::TestDirectory::new("remote");
    let state = directory.join("state");
    let arguments =
        ["--network", "203.0.113.0/24", "--state-dir", state.to_str().unwrap(), "--insecure-loopback"];
    let (succeeded, text) = run("coordinatool-agent", &arguments);
    assert!(!succeeded && text.contains("203.0.113.0/24"), "{text}");
}

#[test]
fn manager_config() {
    let (succeeded, text) =
        run("coordinatool", &["ha-manager", "--config", "/nowhere/ha.yaml", "--insecure-loopback"]);
    assert!(!succeeded && text.contains("/nowhere/ha.yaml"), "{text}");
}

/// Runs a manager with the value of one option replaced. Returns whether it succeeded, and its standard
/// error.
fn manager_with(option: &str, value: &str) -> (bool, String) {
    let cluster = Cluster::new(Shape::pair());
    let mut replaced = Command::new(Programs::find_ha().path("coordinatool"));
    let mut next = false;
    for argument in cluster.manager_command("manager").get_args() {
        replaced.arg(if next { value.as_ref() } else { argument });
        next = argument == option;
    }
    result_of(replaced.output().unwrap())
}

#[test]
fn manager_socket() {
    let (succeeded, text) = manager_with("--socket", "/proc/nowhere/ha.sock");
    assert!(!succeeded && text.contains("/proc/nowhere/ha.sock"), "{text}");
}

#[test]
fn manager_statefile() {
    let (succeeded, text) = manager_with("--state-dir", "/proc/nowhere");
    assert!(!succeeded && text.contains("/proc/nowhere"), "{text}");
    let (succeeded, text) = manager_with("--statefile", "/proc");
    assert!(!succeeded && text.contains("/proc"), "{text}");
}

/// HALO rejects a host with several partners. This manager accepts that, but rejects a group that lists a
/// failover host twice or lists its home host as one.
#[test]
fn failover_partners() {
    for (failover, culprit) in [(["h1", "h1"], "h1"), (["h1", "h0"], "h0")] {
        let cluster = Cluster::new(Shape::hosts(3).group(GroupShape::new("g0", "h0", &failover)));
        let (succeeded, text) = result_of(cluster.manager_command("manager").output().unwrap());
        assert!(!succeeded && text.contains(culprit) && text.contains("failover_hosts"), "{text}");
    }
    let ring = Shape::hosts(3)
        .group(GroupShape::new("g0", "h0", &["h1", "h2"]))
        .group(GroupShape::new("g1", "h1", &["h2"]))
        .group(GroupShape::new("g2", "h2", &["h0"]));
    let cluster = Cluster::start(ring);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h2")]);
}

/// A resource may not belong to two groups.
#[test]
fn shared_resource() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.reshape(|shape| shape.groups[1].children = vec!["g0c".to_owned()]);
    let (succeeded, text) = result_of(cluster.manager_command("manager").output().unwrap());
    assert!(!succeeded && text.contains("g0c"), "{text}");
}

#[test]
fn discover_nodeset() {
    for nodeset in ["h[1-", "h]", "h[1-2", "h[a-b]"] {
        let (succeeded, text) = run("halo", &["discover", nodeset]);
        assert!(!succeeded && text.contains("nodeset syntax error: unable to parse"), "{nodeset}: {text}");
    }
}
