//! Tests of disks that refuse a start, and of disks that lack the multi-mount protection to do so.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::status::{AlertKind, Phase};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, Resource};
use coordinatool_ha_model::multi_mount::{Disk, Protection};
use coordinatool_ha_model::protocol::{Action, CHECKS_DISKS};

use super::harness::{Harness, pair};
use crate::engine::LostState;

pub(super) const DISK_IN_USE: i32 = 256;
const REFRESH_INTERVAL: Duration = Duration::from_secs(301);

/// Returns a pair as HALO configures it for ZFS: each group has a pool and a target in it.
fn zfs_pair() -> Config {
    let mut config = pair();
    for resource in config.resources.values_mut().map(Arc::make_mut) {
        let (kind, name, value) = match &resource.parent {
            None => ("heartbeat/ZFS", "pool", resource.spec.id.to_string()),
            Some(pool) => ("lustre/Lustre", "target", format!("{pool}/ost")),
        };
        resource.spec.kind = kind.to_owned();
        resource.spec.parameters = [(name.to_owned(), value)].into();
        resource.identity = Resource::identify(&resource.spec);
    }
    config
}

/// Starts a cluster whose agents support the check of the protection.
fn with_current_agents(config: Config) -> Harness {
    let mut harness = Harness::new(config);
    for (host, hostid) in harness.hosts.values_mut().zip(1..) {
        host.version = CHECKS_DISKS;
        host.protection.hostid = Some(hostid);
    }
    harness
}

fn set_protection(harness: &mut Harness, pool: &str, protection: Protection) {
    for host in harness.hosts.values_mut() {
        host.protection.disks = vec![(Disk::Pool(pool.to_owned()), protection)];
    }
}

fn objects_with(harness: &Harness, kind: AlertKind) -> Vec<String> {
    harness.status().alerts.into_iter().filter(|alert| alert.kind == kind).map(|alert| alert.object).collect()
}

fn starts_of(harness: &Harness, resource: &str) -> usize {
    harness.log.iter().filter(|line| line.starts_with(&format!("start {resource} "))).count()
}

#[test]
fn a_refused_start_is_not_repeated_until_an_operator_clears_it() {
    for resource in ["pool0", "ost0"] {
        let mut harness = Harness::new(pair());
        harness.host("h0").codes.insert(("start", resource.into()), DISK_IN_USE);
        harness.until("the group has failed", |harness| harness.group("pool0").phase == Phase::Failed);

        // Neither time nor a new manager process ends the block, even if the disk would now accept a start.
        harness.host("h0").codes.clear();
        harness.run(Duration::from_secs(700));
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(Duration::from_secs(30));
        assert_eq!(starts_of(&harness, resource), 1, "{:?}", harness.log);
        assert_eq!(objects_with(&harness, AlertKind::DiskInUse), ["pool0"]);
        assert_eq!(harness.status().alerts.len(), 1, "{:?}", harness.status().alerts);

        harness.submit(Command::Clear { target: Some(resource.to_owned()) }).unwrap();
        harness.runs_on("h0", "h1");
        assert!(harness.status().alerts.is_empty());
    }
}

#[test]
fn the_block_ends_when_the_user_of_the_disk_reconnects() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").codes.insert(("start", "pool0".into()), DISK_IN_USE);
    harness.lying_devices.insert("h0".into());
    harness.host("h0").silent = true;
    harness.until("the disk refuses", |harness| !objects_with(harness, AlertKind::DiskInUse).is_empty());

    harness.host("h0").silent = false;
    harness.runs_on("h0", "h1");
    assert!(objects_with(&harness, AlertKind::DiskInUse).is_empty());
    assert!(harness.stored.failures.is_empty(), "a later failover must not be blocked");
}

#[test]
fn a_refusal_counts_if_an_earlier_manager_sent_the_start() {
    let mut harness = Harness::new(pair());
    harness.host("h0").hung.insert(("start", "pool0".into()));
    harness.until("the start runs", |harness| starts_of(harness, "pool0") == 1);
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(Duration::from_secs(2));

    harness.end("h0", DISK_IN_USE);
    harness.run(Duration::from_secs(60));
    assert_eq!(starts_of(&harness, "pool0"), 1, "{:?}", harness.log);
    assert_eq!(objects_with(&harness, AlertKind::DiskInUse), ["pool0"]);
}

#[test]
fn an_unprotected_pool_has_one_alert_until_it_is_protected() {
    let mut harness = with_current_agents(zfs_pair());
    set_protection(&mut harness, "pool0", Protection::Off);
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(2));
    assert_eq!(objects_with(&harness, AlertKind::DiskUnprotected), ["pool0"]);

    // A pool that cannot be read keeps its alert.
    harness.host("h0").protection.disks.clear();
    harness.run(REFRESH_INTERVAL);
    assert_eq!(objects_with(&harness, AlertKind::DiskUnprotected), ["pool0"]);

    set_protection(&mut harness, "pool0", Protection::On);
    harness.run(REFRESH_INTERVAL);
    assert!(harness.status().alerts.is_empty());
}

#[test]
fn a_pool_without_a_failover_host_needs_no_protection() {
    let mut config = zfs_pair();
    Arc::make_mut(config.groups.get_mut("pool0").unwrap()).failover.clear();
    let mut harness = with_current_agents(config);
    set_protection(&mut harness, "pool0", Protection::Off);
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(2));
    assert!(objects_with(&harness, AlertKind::DiskUnprotected).is_empty());
}

#[test]
fn a_missing_or_duplicate_hostid_has_an_alert_even_on_an_idle_host() {
    for hostid in [0, 1] {
        let mut config = zfs_pair();
        let group = Arc::make_mut(config.groups.get_mut("pool1").unwrap());
        (group.home, group.failover) = ("h0".into(), vec!["h1".into()]);

        let mut harness = with_current_agents(config);
        harness.host("h1").protection.hostid = Some(hostid);
        harness.runs_on("h0", "h0");
        harness.run(Duration::from_secs(2));
        assert_eq!(objects_with(&harness, AlertKind::DiskUnprotected), ["h1"]);
    }
}

#[test]
fn an_older_agent_is_not_queried() {
    let mut harness = with_current_agents(zfs_pair());
    harness.host("h0").version = CHECKS_DISKS - 1;
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(2));

    for (host, is_queried) in [("h0", false), ("h1", true)] {
        let mut orders = harness.host(host).orders.iter();
        assert_eq!(orders.any(|order| order.operation.action == Action::Query), is_queried, "{host}");
    }
}
