//! Tests that a pool stays stopped while an operator may be using it elsewhere.

use std::time::Duration;

use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, load};
use coordinatool_ha_model::jobs::order::JobOrder;

use super::harness::Harness;
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);
const TANK: &str = "{name: tank, kind: heartbeat/ZFS, parameters: {pool: tank}}";

fn config(resources: &str, roots: &[&str]) -> Config {
    let hosts =
        [0, 1].map(|n| format!("{{hostname: h{n}, fencing: [{{agent: fence_x, plug: {n}}}]}}")).join(",");
    let groups: Vec<_> =
        roots.iter().map(|root| format!("{{root: {root}, home_host: h0, failover_hosts: [h1]}}")).collect();
    let text = format!("hosts: [{hosts}]\nresources: [{resources}]\nresource_groups: [{}]", groups.join(","));
    load(&text, "test").unwrap().config
}

fn with_parent() -> Config {
    config(&format!("{{name: base, kind: test/Service, dependents: [tank]}}, {TANK}"), &["base"])
}

/// Returns a configuration with a single target.
fn target(name: &str, device: &str) -> Config {
    let parameters = format!("{{target: {device}, mountpoint: /mnt/{name}}}");
    config(&format!("{{name: {name}, kind: lustre/Lustre, parameters: {parameters}}}"), &[name])
}

/// `disk` names the device and the mount point.
fn lustre(name: &str, disk: &str, dependents: &str) -> String {
    let parameters = format!("{{target: /dev/{disk}, mountpoint: /mnt/{disk}}}");
    format!("{{name: {name}, kind: lustre/Lustre, parameters: {parameters}, dependents: [{dependents}]}}")
}

fn set_hosts(config: &mut Config, group: &str, home: &str, failover: &[&str]) {
    let group = std::sync::Arc::make_mut(config.groups.get_mut(group).unwrap());
    group.home = home.into();
    group.failover = failover.iter().map(|host| (*host).into()).collect();
}

fn reload(harness: &mut Harness, config: Config) {
    harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
    harness.run(10 * MINUTE);
}

fn maintenance(target: &str, time: Duration) -> Command {
    Command::Maintenance { target: Some(target.to_owned()), time }
}

/// Returns a cluster in which the operator has exported the pool after the `decision`.
fn after(config: Config, root: &str, decision: Command) -> Harness {
    let mut harness = Harness::new(config);
    harness.until("the pool runs", |harness| harness.is_on(root, "h0"));
    harness.submit(decision).unwrap();
    harness.host("h0").active.remove("tank");
    harness.run(MINUTE);
    harness.log.clear();
    harness
}

fn has_started_a_pool(harness: &Harness) -> bool {
    harness.log.iter().any(|line| line.starts_with("start") && !line.starts_with("start base"))
}

#[test]
fn the_maintenance_of_a_host_covers_a_group_that_has_left_it() {
    let mut harness = after(config(TANK, &["tank"]), "tank", maintenance("h0", 10 * MINUTE));
    harness.submit(maintenance("h0", 60 * MINUTE)).unwrap();
    harness.boot("h0");
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(30 * MINUTE);
    assert!(!harness.is_on("tank", "h1") && !has_started_a_pool(&harness), "{:?}", harness.log);

    harness.submit(maintenance("h0", Duration::ZERO)).unwrap();
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
}

#[test]
fn a_decision_follows_the_pool_through_reloads() {
    let named = |name: &str, kind: &str| {
        config(&format!("{{name: {name}, kind: {kind}, parameters: {{pool: tank}}}}"), &[name])
    };
    let split = config(&format!("{{name: base, kind: test/Service}}, {TANK}"), &["base", "tank"]);
    let changes = [
        ("tank", vec![with_parent()]),
        ("base", vec![split]),
        ("tank", vec![named("pool1", "llnl/zpool")]),
        ("tank", vec![named("pool1", "heartbeat/ZFS"), named("pool2", "heartbeat/ZFS")]),
    ];

    for (root, reloads) in changes {
        for decision in [
            maintenance(root, 60 * MINUTE),
            Command::Unmanage { group: root.into() },
            Command::Stop { target: root.into() },
        ] {
            let case = format!("{decision:?}, then {:?}", reloads[0].resources.keys());
            let first = if root == "base" { with_parent() } else { config(TANK, &["tank"]) };
            let mut harness = after(first, root, decision);
            for config in reloads.clone() {
                harness.submit(Command::Reload { config: Box::new(config) }).unwrap();
            }
            harness.run(MINUTE);
            assert!(!has_started_a_pool(&harness), "{case}: {:?}", harness.log);
        }
    }
}

#[test]
fn a_group_that_a_reboot_has_stopped_fails_over_during_the_maintenance_of_its_host() {
    let mut harness = Harness::new(config(TANK, &["tank"]));
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
    harness.submit(maintenance("h0", 60 * MINUTE)).unwrap();
    harness.boot("h0");
    harness.cut("h0");
    harness.until("the pool runs again", |harness| harness.is_on("tank", "h1"));
}

#[test]
fn the_end_of_the_maintenance_of_a_host_leaves_that_of_its_group() {
    let mut harness = Harness::new(config(TANK, &["tank"]));
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
    harness.submit(maintenance("tank", 60 * MINUTE)).unwrap();
    harness.submit(maintenance("h0", 120 * MINUTE)).unwrap();
    harness.host("h0").active.remove("tank");
    harness.run(MINUTE);
    harness.log.clear();

    harness.submit(maintenance("h0", Duration::ZERO)).unwrap();
    harness.run(30 * MINUTE);
    assert!(!has_started_a_pool(&harness), "{:?}", harness.log);
}

#[test]
fn the_end_of_the_maintenance_of_a_group_leaves_that_of_its_host() {
    let mut harness = Harness::new(config(TANK, &["tank"]));
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
    harness.submit(maintenance("tank", 5 * MINUTE)).unwrap();
    harness.submit(maintenance("h0", 10 * MINUTE)).unwrap();
    harness.host("h0").active.remove("tank");
    harness.run(MINUTE);
    harness.log.clear();

    harness.submit(maintenance("h0", 30 * MINUTE)).unwrap();
    harness.run(29 * MINUTE);
    assert!(!has_started_a_pool(&harness), "{:?}", harness.log);
    harness.until("the pool runs again", has_started_a_pool);
}

/// The group stays out of management exactly until both maintenances have ended, whichever is changed.
#[test]
fn the_maintenances_of_a_group_and_of_its_former_host_are_independent() {
    for (of_group, of_host, change, expected) in [
        (5, 480, ("h0", 0), 10),
        (21, 20, ("h0", 120), 130),
        (60, 30, ("tank", 0), 30),
        (60, 30, ("h0", 0), 60),
    ] {
        let mut harness = Harness::new(config(TANK, &["tank"]));
        harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
        harness.submit(maintenance("tank", of_group * MINUTE)).unwrap();
        harness.submit(maintenance("h0", of_host * MINUTE)).unwrap();
        harness.host("h0").active.remove("tank");
        harness.log.clear();
        harness.run(10 * MINUTE);

        harness.submit(maintenance(change.0, change.1 * MINUTE)).unwrap();
        if expected > 10 {
            harness.run((expected - 11) * MINUTE);
            assert!(!has_started_a_pool(&harness), "{change:?}: {:?}", harness.log);
        }
        harness.run(2 * MINUTE);
        assert!(has_started_a_pool(&harness) && harness.stored.stopped.is_empty(), "{change:?}");
    }
}

#[test]
fn a_group_that_is_renamed_during_a_site_shutdown_starts_with_the_site() {
    let except = vec!["h0".into(), "h1".into()];
    let mut harness = Harness::new(config(TANK, &["tank"]));
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
    let order = Box::new(JobOrder::ShutDownSite { except: except.clone() });
    harness.submit(Command::Jobs { order, config: None }).unwrap();
    harness.run(MINUTE);

    let renamed = config("{name: pool, kind: heartbeat/ZFS, parameters: {pool: tank}}", &["pool"]);
    harness.submit(Command::Reload { config: Box::new(renamed) }).unwrap();
    harness.run(MINUTE);
    assert!(!harness.is_on("pool", "h0"));

    harness.submit(Command::Jobs { order: Box::new(JobOrder::StartSite { except }), config: None }).unwrap();
    harness.until("the pool runs again", |harness| harness.is_on("pool", "h0"));
}

#[test]
fn the_maintenance_of_a_removed_host_can_be_ended() {
    let mut harness = Harness::new(config(TANK, &["tank"]));
    harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
    harness.submit(maintenance("h0", 600 * MINUTE)).unwrap();
    harness.host("h0").active.clear();
    harness.run(MINUTE);

    let mut without_h0 = config(TANK, &["tank"]);
    set_hosts(&mut without_h0, "tank", "h1", &[]);
    without_h0.hosts.remove("h0");
    harness.submit(Command::Reload { config: Box::new(without_h0) }).unwrap();
    harness.run(MINUTE);
    assert!(!harness.is_on("tank", "h1"));

    harness.submit(maintenance("h0", Duration::ZERO)).unwrap();
    harness.run(MINUTE);
    assert!(harness.is_on("tank", "h1"), "{:?}", harness.log);
}

#[test]
fn a_maintenance_covers_the_new_targets_if_its_own_loses_all_its_names() {
    let stop = || Command::Stop { target: "t".into() };
    for (commands, is_covered) in [
        (vec![maintenance("t", 60 * MINUTE)], true),
        (vec![maintenance("h0", 60 * MINUTE)], true),
        (vec![stop(), maintenance("t", 60 * MINUTE)], true),
        (vec![stop()], false),
    ] {
        let mut harness = Harness::new(target("t", "/dev/sdb"));
        harness.until("the target runs", |harness| harness.is_on("t", "h0"));
        for command in commands {
            harness.submit(command).unwrap();
            harness.run(MINUTE);
        }
        harness.host("h0").active.clear();
        harness.run(MINUTE);

        let config = Box::new(target("mgs", "/dev/disk/by-id/a"));
        harness.submit(Command::Reload { config }).unwrap();
        harness.run(10 * MINUTE);
        let is_mounted = harness.is_on("mgs", "h0") || harness.is_on("mgs", "h1");
        assert_eq!(is_mounted, !is_covered, "{:?}", harness.log);

        // The new target may be another one, so it inherits no stop.
        harness.run(60 * MINUTE);
        assert!(harness.is_on("mgs", "h0"), "{:?}", harness.log);
    }
}

/// The manager cannot tell whether the new target is the removed one, so the decision must cover both.
#[test]
fn a_decision_outlasts_a_reload_that_replaces_its_target_and_is_undone() {
    let decisions = [
        (Command::Unmanage { group: "t".into() }, Command::Manage { group: "other".into() }),
        (maintenance("t", 600 * MINUTE), maintenance("other", Duration::ZERO)),
    ];
    for (decision, end_for_new_target) in decisions {
        let mut harness = Harness::new(target("t", "/dev/sdb"));
        harness.until("the target runs", |harness| harness.is_on("t", "h0"));
        harness.submit(decision).unwrap();
        harness.host("h0").active.clear();
        harness.run(MINUTE);

        // The decision that stays with the old name does not return to the new target.
        let replaced = || Command::Reload { config: Box::new(target("other", "/dev/sdc")) };
        harness.submit(replaced()).unwrap();
        harness.run(MINUTE);
        harness.submit(end_for_new_target).unwrap();
        harness.submit(replaced()).unwrap();
        harness.until("the new target runs", |harness| harness.is_on("other", "h0"));

        harness.submit(Command::Reload { config: Box::new(target("t", "/dev/sdb")) }).unwrap();
        harness.run(10 * MINUTE);
        assert!(!harness.is_on("t", "h0") && !harness.is_on("t", "h1"), "{:?}", harness.log);
    }
}

#[test]
fn a_maintenance_that_began_after_a_reload_outlasts_its_undoing() {
    let mut harness = Harness::new(target("t", "/dev/sdb"));
    harness.until("the target runs", |harness| harness.is_on("t", "h0"));
    // The manager keeps tracking the first definition, which is still mounted.
    reload(&mut harness, target("mgs", "/dev/disk/by-id/a"));
    harness.submit(maintenance("mgs", 600 * MINUTE)).unwrap();

    harness.submit(Command::Reload { config: Box::new(target("t", "/dev/sdb")) }).unwrap();
    harness.host("h0").active.clear();
    harness.run(10 * MINUTE);
    assert!(!harness.is_on("t", "h0") && !harness.is_on("t", "h1"), "{:?}", harness.log);
}

#[test]
fn a_maintenance_covers_a_target_that_gets_a_new_name_and_new_hosts() {
    let on_host = |name: &str, device: &str, host: &str| {
        let parameters = format!("{{target: {device}, mountpoint: /mnt/t}}");
        let mut config =
            config(&format!("{{name: {name}, kind: lustre/Lustre, parameters: {parameters}}}"), &[name]);
        set_hosts(&mut config, name, host, &[]);
        config
    };

    for device in ["/dev/sdb", "/dev/disk/by-id/a"] {
        let mut harness = Harness::new(on_host("t", "/dev/sdb", "h0"));
        harness.until("the target runs", |harness| harness.is_on("t", "h0"));
        harness.submit(maintenance("t", 600 * MINUTE)).unwrap();
        harness.log.clear();

        reload(&mut harness, on_host("mgs", device, "h1"));
        assert_eq!(harness.log, [""; 0], "{device}");
    }
}

#[test]
fn a_maintenance_follows_a_device_that_goes_to_a_target_on_other_hosts() {
    let with_disks = |of_a: &str, of_b: &str| {
        let mut config =
            config(&format!("{}, {}", lustre("a", of_a, ""), lustre("b", of_b, "")), &["a", "b"]);
        for (name, host) in [("a", "h0"), ("b", "h1")] {
            set_hosts(&mut config, name, host, &[]);
        }
        config
    };
    let mut harness = Harness::new(with_disks("sda", "sdb"));
    harness.hosts.values_mut().for_each(|host| host.tracks_devices = true);
    harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
    harness.submit(maintenance("a", 600 * MINUTE)).unwrap();
    harness.hosts.values_mut().for_each(|host| host.active.clear());
    harness.submit(Command::Reload { config: Box::new(with_disks("sdb", "sda")) }).unwrap();

    harness.run(10 * MINUTE);
    assert!(!harness.host("h1").active.contains("/dev/sda"), "{:?}", harness.log);
}

#[test]
fn a_reload_that_extends_a_stop_to_a_mounted_target_raises_an_alert() {
    let two = |a: String, b: String, roots: &[&str]| config(&format!("{a}, {b}"), roots);
    let original = || two(lustre("a", "sda", ""), lustre("b", "sdb", ""), &["a", "b"]);
    let swapped = two(lustre("a", "sdb", ""), lustre("b", "sda", ""), &["a", "b"]);
    let dependent = two(lustre("a", "sda", "b"), lustre("b", "sdb", ""), &["a"]);
    let shifted = two(lustre("a", "sdc", ""), lustre("b", "sda", ""), &["a", "b"]);

    for (mistake, group_with_alert) in [(swapped, "a"), (dependent, "a"), (shifted, "b")] {
        let mut harness = Harness::new(original());
        harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h0"));
        harness.submit(Command::Stop { target: "a".into() }).unwrap();
        harness.run(MINUTE);
        reload(&mut harness, original());
        assert!(!harness.has_alert(AlertKind::GroupDown, "a"));

        reload(&mut harness, mistake);
        assert!(harness.has_alert(AlertKind::GroupDown, group_with_alert), "{:?}", harness.log);

        reload(&mut harness, original());
        assert!(harness.has_alert(AlertKind::GroupDown, "b"), "{:?}", harness.log);
        assert!(!harness.is_on("a", "h0"));
    }
}

#[test]
fn targets_that_swap_their_names_keep_running_and_can_fail_over() {
    let named = |on_h0: &str, on_h1: &str| {
        let resources = format!("{}, {}", lustre(on_h0, "sda", ""), lustre(on_h1, "sdb", ""));
        let mut config = config(&resources, &[on_h0, on_h1]);
        set_hosts(&mut config, on_h1, "h1", &["h0"]);
        config
    };

    for is_undone in [false, true] {
        let mut harness = Harness::new(named("a", "b"));
        harness.hosts.values_mut().for_each(|host| host.tracks_devices = true);
        harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        harness.log.clear();

        reload(&mut harness, named("b", "a"));
        if is_undone {
            reload(&mut harness, named("a", "b"));
        }
        assert_eq!(harness.log, [""; 0]);
        assert_eq!(harness.status().alerts.len(), 0, "{:?}", harness.status().alerts);

        harness.crash("h1");
        harness
            .until("both targets run on h0", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h0"));
    }
}

#[test]
fn a_mounted_target_that_returns_under_a_stop_raises_an_alert() {
    let with_b = |a: String, roots: &[&str]| config(&format!("{a}, {}", lustre("b", "sdb", "")), roots);
    let mut harness = Harness::new(with_b(lustre("a", "sda", ""), &["a", "b"]));
    harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h0"));
    harness.submit(Command::Stop { target: "a".into() }).unwrap();
    harness.run(MINUTE);

    reload(&mut harness, config(&lustre("a", "sda", ""), &["a"]));
    reload(&mut harness, with_b(lustre("a", "sda", "b"), &["a"]));
    assert!(harness.has_alert(AlertKind::GroupDown, "a"), "{:?}", harness.log);
}

#[test]
fn a_stopped_name_that_gets_the_device_of_other_hosts_raises_an_alert() {
    let apart = |resources: &str, roots: &[&str]| {
        let mut config = config(resources, roots);
        for (name, host) in roots.iter().zip(["h0", "h1"]) {
            set_hosts(&mut config, name, host, &[]);
        }
        config
    };

    for has_crashed in [false, true] {
        let mut harness = Harness::new(apart(
            &format!("{}, {}", lustre("a", "sda", ""), lustre("b", "sdb", "")),
            &["a", "b"],
        ));
        harness.hosts.values_mut().for_each(|host| host.tracks_devices = true);
        harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        harness.submit(Command::Stop { target: "a".into() }).unwrap();
        harness.run(MINUTE);

        if has_crashed {
            reload(&mut harness, apart(&lustre("a", "sda", ""), &["a"]));
            harness.crash("h1");
            harness.run(10 * MINUTE);
        }
        reload(&mut harness, apart(&lustre("a", "sdb", ""), &["a"]));
        assert!(harness.has_alert(AlertKind::GroupDown, "a"), "{has_crashed}: {:?}", harness.log);
    }
}

#[test]
fn a_lost_target_that_returns_with_the_stop_of_another_one_raises_an_alert() {
    let single = |name: &str, disk: &str| config(&lustre(name, disk, ""), &[name]);

    // In the first case, the manager has forgotten the lost target's device.
    for (is_unmounted, mistake) in [(true, single("a", "sdb")), (false, single("b", "sda"))] {
        let both = config(&format!("{}, {}", lustre("a", "sda", ""), lustre("b", "sdb", "")), &["a", "b"]);
        let mut harness = Harness::new(both);
        harness.hosts.values_mut().for_each(|host| host.tracks_devices = true);
        harness.until("both targets run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h0"));
        harness.submit(Command::Stop { target: "a".into() }).unwrap();
        harness.run(MINUTE);

        reload(&mut harness, single("a", "sda"));
        if is_unmounted {
            harness.host("h0").active.clear();
            harness.run(10 * MINUTE);
        }
        reload(&mut harness, mistake);
        reload(&mut harness, single("b", "sdb"));
        assert!(harness.has_alert(AlertKind::GroupDown, "b"), "{is_unmounted}: {:?}", harness.log);
    }
}

#[test]
fn a_reload_that_extends_a_stop_to_a_pool_raises_an_alert() {
    let pool = |name: &str, pool: &str| {
        format!("{{name: {name}, kind: heartbeat/ZFS, parameters: {{pool: {pool}}}}}")
    };
    let both = || config(&format!("{TANK}, {}", pool("other", "other")), &["tank", "other"]);
    let mut harness = after(both(), "tank", Command::Stop { target: "tank".into() });

    reload(&mut harness, config(&pool("other", "tank"), &["other"]));
    reload(&mut harness, both());
    assert!(harness.has_alert(AlertKind::GroupDown, "other"), "{:?}", harness.log);
}

#[test]
fn a_maintenance_covers_a_pool_that_loses_both_of_its_names() {
    let mut harness = after(config(TANK, &["tank"]), "tank", maintenance("tank", 600 * MINUTE));
    reload(&mut harness, config("{name: new, kind: heartbeat/ZFS, parameters: {pool: new}}", &["new"]));
    assert!(!has_started_a_pool(&harness), "{:?}", harness.log);
}

#[test]
fn a_stop_outlasts_a_reload_that_removes_only_the_root_of_its_group() {
    let both = || config(&format!("{}, {}", lustre("a", "sda", "b"), lustre("b", "sdb", "")), &["a"]);
    let mut harness = Harness::new(both());
    harness.until("the group runs", |harness| harness.is_on("a", "h0"));
    harness.submit(Command::Stop { target: "a".into() }).unwrap();
    harness.run(MINUTE);
    harness.log.clear();

    reload(&mut harness, config(&lustre("b", "sdb", ""), &["b"]));
    reload(&mut harness, both());
    assert_eq!(harness.log, [""; 0]);
}

#[test]
fn a_stop_holds_if_a_restarted_manager_finds_the_resource_started() {
    // A floating group can have no pool or device, but a plain word in `target` counts as storage too.
    let hosts = "[{hostname: h0, fencing: [{agent: fence_x}]}, {hostname: h1, fencing: [{agent: fence_y}]}]";
    let resources = "[{name: tank, kind: test/Service, parameters: {target: tank}}]";
    for place in ["home_host: h0, failover_hosts: [h1]", "hosts: any"] {
        let text =
            format!("hosts: {hosts}\nresources: {resources}\nresource_groups: [{{root: tank, {place}}}]");
        let config = load(&text, "test").unwrap().config;
        let mut harness = after(config, "tank", Command::Stop { target: "tank".into() });

        harness.host("h0").active.insert("tank".into());
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(MINUTE);

        assert!(!harness.host("h0").active.contains("tank"), "{place}; {:?}", harness.log);
    }
}

#[test]
fn a_stop_from_before_a_removal_holds_unless_the_pool_returns_imported() {
    for (is_imported, is_stopped_again) in [(false, false), (true, false), (true, true)] {
        let stop = || Command::Stop { target: "tank".into() };
        let mut harness = after(config(TANK, &["tank"]), "tank", stop());
        let without_pool = config("{name: base, kind: test/Service}", &["base"]);
        harness.submit(Command::Reload { config: Box::new(without_pool) }).unwrap();
        harness.run(MINUTE);

        if is_imported {
            harness.host("h0").active.insert("tank".into());
        }
        harness.submit(Command::Reload { config: Box::new(config(TANK, &["tank"])) }).unwrap();
        if is_stopped_again {
            harness.submit(stop()).unwrap();
        }
        harness.run(MINUTE);

        assert_eq!(harness.is_on("tank", "h0"), is_imported && !is_stopped_again, "{:?}", harness.log);
        assert!(!has_started_a_pool(&harness) && harness.stored.stopped.is_empty(), "{:?}", harness.log);
    }
}

#[test]
fn an_inherited_maintenance_survives_a_new_device_name_and_new_hosts() {
    let other_pool = config("{name: tank, kind: heartbeat/ZFS, parameters: {pool: other}}", &["tank"]);
    let mut other_hosts = config(TANK, &["tank"]);
    set_hosts(&mut other_hosts, "tank", "h1", &[]);

    let renamed = config("{name: pool, kind: heartbeat/ZFS, parameters: {pool: tank}}", &["pool"]);

    for new in [other_pool, other_hosts, renamed] {
        for is_exported_first in [true, false] {
            let mut harness = Harness::new(config(TANK, &["tank"]));
            harness.until("the pool runs", |harness| harness.is_on("tank", "h0"));
            harness.submit(maintenance("h0", 10 * MINUTE)).unwrap();
            harness.log.clear();
            for exports in [is_exported_first, !is_exported_first] {
                if exports {
                    harness.host("h0").active.clear();
                } else {
                    harness.submit(Command::Reload { config: Box::new(new.clone()) }).unwrap();
                }
                harness.run(MINUTE);
            }

            harness.submit(maintenance("h0", 60 * MINUTE)).unwrap();
            harness.run(20 * MINUTE);
            assert!(!has_started_a_pool(&harness), "{is_exported_first}: {:?}", harness.log);
            harness.submit(maintenance("h0", Duration::ZERO)).unwrap();
            harness.until("the pool runs again", has_started_a_pool);
        }
    }
}

/// Runs `common`, and then `missed`. A manager that has missed the latter runs `later`, and both states are merged.
fn after_merge(common: Option<Command>, missed: Command, later: Option<Command>) -> Harness {
    let submit = |harness: &mut Harness, command: Option<Command>| {
        harness.run(MINUTE);
        if let Some(command) = command {
            harness.submit(command).unwrap();
            harness.run(MINUTE);
        }
        harness.engine.state().clone()
    };

    let mut harness = Harness::new(with_parent());
    let outdated = submit(&mut harness, common);
    let in_etcd = submit(&mut harness, Some(missed));
    harness.restart(outdated, LostState::No);
    let mut merged = submit(&mut harness, later);

    crate::engine::merge_decisions(&mut merged, &in_etcd);
    harness.crash("h0");
    harness.restart(merged, LostState::No);
    harness.run(5 * MINUTE);
    harness
}

#[test]
fn a_command_that_changes_nothing_wins_a_merge_against_a_missed_one() {
    let stop = |name: &str| Command::Stop { target: name.to_owned() };
    let start = |name: &str| Command::Start { target: name.to_owned() };
    let unmanage = || Command::Unmanage { group: "base".into() };
    let deactivate = || Command::Deactivate { host: "h1".into(), force: true };

    for (common, missed, later, running) in [
        (None, stop("base"), start("base"), 2),
        (None, stop("tank"), start("tank"), 2),
        (None, stop("tank"), start("base"), 2),
        (Some(stop("base")), start("base"), stop("base"), 0),
        (Some(stop("tank")), start("tank"), stop("tank"), 1),
        (Some(unmanage()), Command::Manage { group: "base".into() }, unmanage(), 0),
        (Some(deactivate()), Command::Activate { host: "h1".into() }, deactivate(), 0),
    ] {
        let case = format!("{missed:?}, then {later:?}");
        let mut harness = after_merge(common, missed, Some(later));
        assert_eq!(harness.host("h1").active.len(), running, "{case}: {:?}", harness.log);
    }
}

#[test]
fn a_missed_stop_that_a_merge_applies_raises_an_alert() {
    let harness = after_merge(None, Command::Stop { target: "tank".to_owned() }, None);
    let alerts = format!("{:?}", harness.status().alerts);
    assert!(alerts.contains("tank is stopped, because an earlier stop"), "{alerts}");
}

#[test]
fn a_site_shutdown_does_not_renew_a_stop_whose_end_the_manager_has_missed() {
    let (stop, start) =
        (Command::Stop { target: "base".to_owned() }, Command::Start { target: "base".to_owned() });
    let order = Box::new(JobOrder::ShutDownSite { except: vec!["h0".into(), "h1".into()] });
    let harness = after_merge(Some(stop), start, Some(Command::Jobs { order, config: None }));
    assert!(!harness.engine.state().groups.get("base").is_some_and(|flags| flags.stopped));
}
