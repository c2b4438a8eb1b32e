//! Fault injection with real agents and a real manager. Under these faults, HALO (commit a0fa0b9) aborted,
//! hung, lost track of groups, powered off healthy servers or started resources twice. These tests require
//! that none of that happens, and that no command causes an outage. Every cluster checks for double starts
//! when it is dropped.
//!
//! - [`silence`]: agents and hosts that die, hang or are absent
//! - [`partitions`]: running hosts that are unreachable (needs root)
//! - [`operations`]: resource agents that fail or hang
//! - [`fencing`]: fence agents that fail, hang or report a false state
//! - [`managers`]: managers that die or run twice
//! - [`operators`]: badly timed commands and manual intervention

mod fencing;
mod managers;
mod operations;
mod operators;
mod partitions;
mod silence;

use harness::ha::{Cluster, GroupShape, Shape};

use crate::problems::{AlertKind, Alerts};

/// The value of `Cluster::fenced` if no host was fenced.
const NO_HOSTS: [&str; 0] = [];

/// Starts a pair of hosts and waits until both groups run on their home hosts.
fn at_home() -> Cluster {
    Cluster::start_at_home(Shape::pair())
}

/// Returns a group without children.
fn root_only(root: &str, home: &str, failover: &[&str]) -> GroupShape {
    let mut group = GroupShape::new(root, home, failover);
    group.children.clear();
    group
}

/// Returns the number of start and stop records in the resource agents' history.
fn starts_and_stops(cluster: &Cluster) -> usize {
    cluster.history().iter().filter(|record| matches!(record.what.as_str(), "start" | "stop")).count()
}

/// Waits until a group has failed, and asserts that its alert contains `text`.
#[track_caller]
fn assert_fails_with_alert(cluster: &Cluster, group: &str, text: &str) {
    let status = cluster.wait(&format!("{group} has failed and has an alert"), |status| {
        status.group(group).phase == "failed" && status.has_alert(group, AlertKind::GroupFailed)
    });
    assert!(status.alert_texts(group).contains(text), "{:?}", status.alerts);
}
