//! Badly timed commands and manual intervention.

use harness::ha::{Cluster, GroupShape, Shape};
use harness::json;

use super::{NO_HOSTS, at_home, root_only, starts_and_stops};
use crate::problems::{AlertKind, Alerts, WaitReason, wait_problems};

/// Starts a pair, powers h1 off, and waits until both groups run on h0.
fn without_h1() -> Cluster {
    let mut cluster = at_home();
    cluster.power_off("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster
}

/// Asserts that both groups are still on h0 and were never stopped there.
fn assert_not_disturbed(cluster: &Cluster) {
    cluster.settle();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!((cluster.count("stop", "g0", "h0"), cluster.count("stop", "g1", "h0")), (0, 0));
    assert!(!cluster.fenced().contains(&"h0 off".to_owned()));
}

/// Manual fencing powers the host off even if its agent reconnects in the meantime.
#[test]
fn an_agent_returns_while_its_host_is_fenced() {
    let mut cluster = Cluster::start_at_home(Shape::pair().set("agent_grace", "30s"));
    cluster.behave("fence.off.h1", &["delay 2"]);
    cluster.kill_agent("h1");
    cluster.wait_host("h1", "agent_down");
    cluster.order("hosts/h1/fence", &json!({})).unwrap();
    cluster.wait_until("the fence agent is called", |cluster| !cluster.fenced().is_empty());
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert!(cluster.manager_ended().is_none());
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

#[test]
fn failback_onto_a_dead_host_is_refused() {
    let mut cluster = without_h1();
    for _ in 0..2 {
        let why = cluster.command("hosts/h1/failback").unwrap_err();
        assert!(why.contains("not connected"), "{why}");
        let why = cluster.command_with("groups/g1/move", &json!({"to": "h1"})).unwrap_err();
        assert!(why.contains("not connected"), "{why}");
        assert_not_disturbed(&cluster);
        // The restarted manager must also refuse.
        cluster.crash_manager();
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    }
}

/// No command may deactivate or fence the last connected host.
#[test]
fn the_last_host_is_not_taken_away() {
    let cluster = without_h1();
    for command in ["hosts/h0/deactivate", "hosts/h0/fence"] {
        let why = cluster.command(command).unwrap_err();
        assert!(why.contains("connected"), "{command}: {why}");
    }
    assert_not_disturbed(&cluster);
}

/// A host without resources is monitored too.
#[test]
fn an_idle_hosts_agent_is_dead() {
    let mut cluster = Cluster::start_at_home(
        Shape::hosts(2).group(root_only("g0", "h0", &["h1"])).set("agent_grace", "30s"),
    );
    cluster.kill_agent("h1");
    cluster.wait_host("h1", "agent_down");
    for command in ["hosts/h0/deactivate", "hosts/h0/fence"] {
        assert!(cluster.command(command).is_err(), "{command}");
    }
    cluster.settle();
    assert!(cluster.is_placed("g0", "h0"));
    assert_eq!((cluster.count("stop", "g0", "h0"), cluster.fenced()), (0, vec![]));
}

/// An operator manually moves the groups of an unreachable host. The manager accepts the new placement, both
/// when it manages and when it observes.
#[test]
fn unmanaged_groups_are_moved_by_hand_while_their_host_is_away() {
    for shape in [Shape::pair(), Shape::pair().observing()] {
        let managed = shape.manage;
        let mut cluster = Cluster::new(shape.group(root_only("g2", "h1", &["h0"])));
        for (group, host) in [("g0", "h0"), ("g1", "h1"), ("g2", "h1")] {
            cluster.start_group_by_hand(group, host);
        }
        cluster.start_agents();
        cluster.start_manager();
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h1")]);
        for group in ["g1", "g2"] {
            if managed {
                cluster.command(&format!("groups/{group}/unmanage")).unwrap();
            }
        }
        cluster.kill_agent("h1");
        cluster.wait_host("h1", "lost");
        for group in ["g1", "g2"] {
            cluster.stop_group_by_hand(group);
            cluster.start_group_by_hand(group, "h0");
        }
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0"), ("g2", "h0")]);
        cluster.start_agent("h1");
        cluster.wait_connected();
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0"), ("g2", "h0")]);
        assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (0, vec![]));
    }
}

/// While a host reboots, its group is started manually elsewhere. When the host returns, the manager must not
/// start the group there too.
#[test]
fn a_group_is_started_by_hand_while_its_host_boots() {
    let mut cluster =
        Cluster::start_at_home(Shape::pair().set("agent_grace", "30s").set("fence_attempts", "once"));
    cluster.behave("fence.off.h1", &["code 1"]);
    cluster.power_off("h1");
    cluster.start_group_by_hand("g1", "h0");
    // The manager cannot detect a manual start within `proof_age`, so wait until it has seen the resource.
    cluster.wait("g1 is reported as running on h0", |status| status.seen("g1", "h0") == "running");
    cluster.start_agent("h1");
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.settle();
    assert_eq!(cluster.count("start", "g1", "h1"), 1, "g1 must not be started on h1 again");
}

/// If a group was started manually on two hosts, the manager freezes it and raises an alert until one copy is
/// stopped.
#[test]
fn a_group_is_active_on_both_hosts() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_group_by_hand("g0", "h0");
    cluster.start_group_by_hand("g0", "h1");
    cluster.start_group_by_hand("g1", "h1");
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_phase(&["g0"], "frozen");
    wait_problems(&cluster, "an alert reports that g0 is active twice", |problems| {
        problems.is_waiting("g0", |reason| matches!(reason, WaitReason::ActiveOnSeveralHosts { .. }))
    });
    cluster.wait_placed(&[("g1", "h1")]);
    cluster.settle();
    assert_eq!(starts_and_stops(&cluster), 0);
    for member in ["g0c", "g0"] {
        cluster.stop_by_hand_on(member, "h0");
    }
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    // The same applies to a double start while the manager is running.
    cluster.start_by_hand("g1", "h0");
    cluster.wait_phase(&["g1"], "frozen");
    cluster.stop_by_hand_on("g1", "h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (0, vec![]));
}

/// Only the root of an unmanaged group was moved manually. The group is now split across hosts, so the
/// manager starts nothing.
#[test]
fn half_of_an_unmanaged_group_was_moved() {
    let cluster = at_home();
    cluster.command("groups/g0/unmanage").unwrap();
    cluster.stop_by_hand("g0");
    cluster.start_by_hand("g0", "h1");
    cluster.command("groups/g0/manage").unwrap();
    let status = cluster.wait("g0 is frozen", |status| {
        status.group("g0").phase == "frozen" && status.has_alert("g0", AlertKind::GroupFrozen)
    });
    let shown = status.alert_texts("g0");
    assert!(shown.contains("g0 on h1") && shown.contains("g0c on h0"), "{shown}");
    cluster.settle();
    assert_eq!(cluster.count("start", "g0c", "h1"), 0);
    cluster.stop_by_hand("g0c");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

#[test]
fn a_whole_unmanaged_group_was_moved() {
    let cluster = at_home();
    let before = starts_and_stops(&cluster);
    cluster.command("groups/g0/unmanage").unwrap();
    cluster.stop_group_by_hand("g0");
    cluster.start_group_by_hand("g0", "h1");
    cluster.command("groups/g0/manage").unwrap();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// An operator manually restarts a child on the old host during a move.
#[test]
fn a_manual_start_interferes_with_a_move() {
    let cluster = Cluster::start_at_home(Shape::hosts(2).group(GroupShape::new("g0", "h0", &["h1"])));
    cluster.behave("g0.stop", &["delay 1"]);
    cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_until("the root is being stopped", |cluster| cluster.count("stop", "g0", "h0") >= 1);
    cluster.start_by_hand("g0c", "h0");
    cluster.wait_placed(&[("g0", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

#[test]
fn a_server_is_rebooted_while_its_systemd_is_slow() {
    let mut cluster = at_home();
    std::fs::write(cluster.directory().join("h1.system-delay"), "4").unwrap();
    cluster.shut_down("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// On `reboot`, the host's resources are stopped in order and started elsewhere, without fencing.
#[test]
fn a_server_is_rebooted() {
    let mut cluster = at_home();
    cluster.shut_down("h1");
    assert!(!cluster.active().iter().any(|(_, host)| host == "h1"), "{:?}", cluster.active());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.count("stop", "g1c", "h1"), 1);
    cluster.wait_host("h1", "off");
    // Later starts also need no further proof from h1.
    cluster.stop_by_hand("g1c");
    cluster.wait_until("g1c is restarted", |cluster| cluster.count("start", "g1c", "h0") >= 2);
    cluster.start_agent("h1");
    cluster.wait_connected();
    cluster.settle();
    assert_eq!(cluster.fenced(), NO_HOSTS);
    assert!(cluster.status().runs_on("g1", "h0"));
}

/// When the agent of a healthy server is stopped, an alert immediately warns that the server will be fenced.
#[test]
fn an_agent_is_stopped() {
    let mut cluster = Cluster::start_at_home(Shape::pair().set("agent_grace", "30s"));
    cluster.stop_agent("h1");
    let status =
        cluster.wait("an alert warns about fencing", |status| status.has_alert("h1", AlertKind::AgentDown));
    assert!(
        status
            .alert_texts("h1")
            .contains("within 30 s, the host will be powered off and g1 will be started elsewhere"),
        "{:?}",
        status.alerts
    );
    cluster.start_agent("h1");
    cluster.wait_connected();
    assert_eq!(cluster.fenced(), NO_HOSTS);
}
