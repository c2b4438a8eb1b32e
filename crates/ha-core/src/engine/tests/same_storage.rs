//! Tests of renamed resources, and of storage names that repeat on unrelated server pairs.

use std::time::Duration;

use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, load};

use super::harness::Harness;
use crate::engine::LostState;

const TANK: &str = "kind: heartbeat/ZFS, parameters: {pool: tank}";
const MINUTE: Duration = Duration::from_secs(60);

/// Hosts h0 to h5, and one group per entry: its resource's name, definition and hosts.
fn cluster(groups: &[(&str, &str, &str)]) -> Config {
    let mut text = "hosts:\n".to_owned();
    for host in 0..6 {
        text += &format!("- {{hostname: h{host}, fencing: [{{agent: fence_x}}]}}\n");
    }
    text += "resources:\n";
    for (name, definition, _) in groups {
        text += &format!("- {{name: {name}, {definition}}}\n");
    }
    text += "resource_groups:\n";
    for (name, _, hosts) in groups {
        let (home, failover) = hosts.split_once(' ').unwrap_or((hosts, ""));
        text += &format!("- {{root: {name}, home_host: {home}, failover_hosts: [{failover}]}}\n");
    }
    load(&text, "test").unwrap().config
}

fn running(groups: &[(&str, &str, &str)]) -> Harness {
    let mut harness = Harness::new(cluster(groups));
    for (name, _, hosts) in groups {
        harness.until(name, |harness| harness.is_on(name, &hosts[..2]));
    }
    harness.log.clear();
    harness
}

fn two_pairs() -> Harness {
    running(&[("a", TANK, "h0 h1"), ("b", TANK, "h2 h3")])
}

/// Reloads with these groups, and returns the preview of the reload.
fn reload(harness: &mut Harness, groups: &[(&str, &str, &str)]) -> String {
    let command = || Command::Reload { config: Box::new(cluster(groups)) };
    let preview = harness.submit_with(command(), true).unwrap().consequences;
    assert_eq!(harness.submit(command()).unwrap().consequences, preview);
    preview.join("\n")
}

fn restart(harness: &mut Harness) {
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(MINUTE);
}

#[test]
fn a_renamed_and_moved_resource_is_stopped_first_as_the_preview_announces() {
    for (old, new) in [
        (
            "kind: site/vol, parameters: {target: v7}",
            "kind: site/vol, parameters: {target: v7, mountpoint: /n}",
        ),
        ("kind: site/vol, parameters: {device: v7, t: 1}", "kind: site/vol, parameters: {device: v7, t: 2}"),
        (
            "kind: site/vol, parameters: {target: /srv/i.img}",
            "kind: site/vol, parameters: {target: /srv/i.img, t: 2}",
        ),
        (
            "kind: heartbeat/Filesystem, parameters: {device: /dev/sdb, directory: /o, fstype: lustre}",
            "kind: lustre/Lustre, parameters: {target: /dev/sdb, mountpoint: /o}",
        ),
        (TANK, "kind: llnl/zpool, parameters: {pool: tank}"),
        (TANK, TANK),
    ] {
        let mut harness = running(&[("old", old, "h1")]);
        let preview = reload(&mut harness, &[("new", new, "h0")]);
        assert!(
            preview.contains("new is the same resource as old, which is running on h1"),
            "{new}: {preview}"
        );
        assert!(
            preview.contains("new will move away from h1") && !preview.contains("no longer be managed"),
            "{preview}"
        );
        harness.until(new, |harness| harness.is_on("new", "h0"));
        assert_eq!(harness.log, ["stop old h1", "start new h0"], "{new}");
    }
}

#[test]
fn removing_one_address_of_an_interface_does_not_affect_another() {
    let first = ("first", "kind: site/address, parameters: {device: eth0, ip: 10.0.0.1}", "h0 h1");
    let second = ("second", "kind: site/address, parameters: {device: eth0, ip: 10.0.0.2}", "h1 h0");
    let mut harness = running(&[first, second]);
    assert_eq!(reload(&mut harness, &[second]), "first will no longer be managed; it keeps running on h0");
    harness.run(MINUTE);
    assert!(harness.is_on("second", "h1") && harness.log.is_empty(), "{:?}", harness.log);
}

#[test]
fn pairs_with_equal_pool_names_fail_over_independently() {
    let mut harness = two_pairs();
    harness.host("h2").silent = true;
    harness.until("b fails over", |harness| harness.is_on("b", "h3"));
    assert!(harness.is_on("a", "h0"));
    assert_eq!(harness.log, ["start b h3"]);
}

#[test]
fn a_second_pair_with_the_same_pool_name_can_be_added() {
    let mut harness = running(&[("a", TANK, "h0 h1")]);
    let preview = reload(&mut harness, &[("a", TANK, "h0 h1"), ("b", TANK, "h2 h3")]);
    assert_eq!(preview, "b will be probed on all its hosts and started if it is not running anywhere");
    harness.until("b starts", |harness| harness.is_on("b", "h2"));
    assert_eq!(harness.log, ["start b h2"]);
}

#[test]
fn a_pool_removed_from_one_pair_is_not_taken_for_that_of_the_other() {
    let mut harness = two_pairs();
    assert_eq!(
        reload(&mut harness, &[("b", TANK, "h2 h3")]),
        "a will no longer be managed; it keeps running on h0"
    );
    harness.run(MINUTE);
    restart(&mut harness);
    harness.crash("h2");
    harness.until("b fails over", |harness| harness.is_on("b", "h3"));
    assert_eq!(harness.log, ["start b h3"]);
    harness.host("h0").active.clear();
    harness.until("the scopes are dropped", |harness| harness.engine.state().storage_scopes.is_empty());
}

#[test]
fn a_reused_pool_name_that_is_renamed_and_moved_waits_for_its_old_host_across_a_restart() {
    for hosts in ["h4 h5", "h1 h4"] {
        let mut harness = two_pairs();
        harness.host("h0").hung.insert(("stop", "a".into()));
        let preview = reload(&mut harness, &[("c", TANK, hosts), ("b", TANK, "h2 h3")]);
        assert!(preview.contains("c is the same resource as a, which is running on h0"), "{preview}");
        harness.run(Duration::from_secs(10));
        harness.restart(harness.engine.state().clone(), LostState::No);
        harness.run(Duration::from_secs(10));
        assert_eq!(harness.log, ["stop a h0"]);
        assert!(harness.is_on("b", "h2"));
        harness.end("h0", 0);
        harness.until("c starts", |harness| harness.is_on("c", &hosts[..2]));
    }
}

#[test]
fn two_pairs_that_are_renamed_at_once_each_keep_their_own_pool() {
    let mut harness = two_pairs();
    reload(&mut harness, &[("c", TANK, "h1 h4"), ("d", TANK, "h3 h5")]);
    harness.until("both have moved", |harness| harness.is_on("c", "h1") && harness.is_on("d", "h3"));
    let position = |line: &str| harness.log.iter().position(|logged| logged == line).unwrap();
    assert!(position("stop a h0") < position("start c h1") && position("stop b h2") < position("start d h3"));
}

#[test]
fn a_reload_that_separates_two_pools_again_ends_their_freeze() {
    let mut harness = two_pairs();
    reload(&mut harness, &[("c", TANK, "h4 h5")]);
    harness.run(MINUTE);

    // The old b stays linked to its own pair only, although c had joined the scopes of both pairs.
    reload(&mut harness, &[("a", TANK, "h0 h1"), ("d", TANK, "h2 h3")]);
    harness.run(MINUTE);
    assert!(harness.is_on("a", "h0"), "{:?}", harness.waits("a"));
    assert!(harness.log.is_empty(), "{:?}", harness.log);
}

#[test]
fn the_preview_announces_a_freeze() {
    let mut harness = two_pairs();
    let preview = reload(&mut harness, &[("c", TANK, "h4 h5")]);
    assert_eq!(
        preview,
        "c will be frozen: its resources are active on more than one host (h0, h2), so the manager will \
         take no action on the group"
    );
    harness.run(MINUTE);
    assert_eq!(harness.group("c").phase, coordinatool_ha_api::status::Phase::Frozen);
    assert!(harness.log.is_empty(), "{:?}", harness.log);
}

#[test]
fn the_preview_does_not_announce_a_move_of_an_unmanaged_group() {
    let mut harness = running(&[("a", TANK, "h0 h1")]);
    harness.submit(Command::Unmanage { group: "a".into() }).unwrap();
    let preview = reload(&mut harness, &[("a", TANK, "h2 h3")]);
    assert!(preview.starts_with("a stays on h0"), "{preview}");
    harness.run(MINUTE);
    assert!(harness.log.is_empty(), "{:?}", harness.log);
}

#[test]
fn a_renamed_resource_stays_stopped_or_unmanaged() {
    let commands = || [Command::Stop { target: "a".into() }, Command::Unmanage { group: "a".into() }];
    for has_restart in [false, true] {
        let mut harness = two_pairs();
        for command in commands() {
            harness.submit(command).unwrap();
            harness.run(MINUTE);
        }
        harness.log.clear();

        let renamed = [("c", TANK, "h0 h1"), ("b", TANK, "h2 h3")];
        if has_restart {
            harness.config = cluster(&renamed);
            restart(&mut harness);
        } else {
            assert!(!reload(&mut harness, &renamed).contains("will be started"));
            harness.run(MINUTE);
        }
        assert_eq!(harness.log, [""; 0]);
        assert!(!harness.group("c").managed && harness.group("c").stopped_by_operator);
        assert!(harness.group("b").managed);
    }
}

#[test]
fn a_mounted_target_that_the_configuration_has_lost_raises_an_alert() {
    let target = "kind: lustre/Lustre, parameters: {target: /dev/mapper/ost0, mountpoint: /o}";
    let mut harness = running(&[("a", target, "h0 h1"), ("b", TANK, "h2 h3")]);
    harness.config = cluster(&[("b", TANK, "h2 h3")]);
    restart(&mut harness);
    assert!(harness.has_alert(AlertKind::TargetNotInService, "a"));

    reload(&mut harness, &[("renamed", target, "h0 h1"), ("b", TANK, "h2 h3")]);
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::TargetNotInService, "a"));
}
