//! Agents and hosts that die, hang, or are absent.

use harness::ha::{Cluster, GroupShape, Shape};

use super::{NO_HOSTS, at_home, root_only, starts_and_stops};
use crate::problems::{
    AlertKind, Alerts, FenceBlocker, FenceWait, Problems, WaitReason, wait_fence_blocker, wait_problems,
};

#[test]
fn an_agent_that_is_restarted_in_time_changes_nothing() {
    let mut cluster = Cluster::start_at_home(Shape::pair().set("agent_grace", "30s"));
    let before = starts_and_stops(&cluster);
    cluster.kill_agent("h1");
    cluster.wait_host("h1", "agent_down");
    cluster.start_agent("h1");
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.settle();
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// Automatic fencing would take down the unmanaged group. An alert explains this and suggests manual fencing.
#[test]
fn a_host_with_an_unmanaged_group_is_left_to_the_operator() {
    let mut cluster = Cluster::start_at_home(Shape::pair().group(root_only("g2", "h1", &["h0"])));
    cluster.command("groups/g2/unmanage").unwrap();
    cluster.kill_agent("h1");
    let blocker = FenceBlocker::UnmanagedGroup { group: "g2".into() };
    wait_fence_blocker(&cluster, "g1", "h1", &blocker);
    cluster.settle();
    assert!(Problems::of(&cluster).is_fencing_blocked("g1", "h1", &blocker), "the alert must persist");
    assert_eq!(cluster.fenced(), NO_HOSTS);

    cluster.command("hosts/h1/fence").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.settle();
    assert!(
        !cluster.active().iter().any(|(name, _)| name == "g2"),
        "the unmanaged group must not be started"
    );
}

/// While both hosts are lost, neither is fenced. When one returns, the other is fenced.
#[test]
fn when_both_agents_are_lost_the_first_to_return_runs_all() {
    let mut cluster = at_home();
    cluster.kill_agent("h0");
    cluster.kill_agent("h1");
    cluster.wait("both hosts are lost", |status| status.hosts.iter().all(|host| host.state == "lost"));
    wait_problems(&cluster, "alerts explain why the groups cannot start", |problems| {
        ["g0", "g1"]
            .iter()
            .all(|group| problems.is_waiting(group, |reason| matches!(reason, WaitReason::NoHost { .. })))
    });
    cluster.settle();
    assert_eq!(cluster.fenced(), NO_HOSTS);
    cluster.start_agent("h0");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
    assert_eq!(cluster.count("start", "g0", "h0"), 1, "g0 must not be restarted");
}

#[test]
fn when_both_hosts_die_the_first_to_return_runs_all() {
    let mut cluster = at_home();
    cluster.power_off("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.power_off("h0");
    cluster.wait_host("h0", "lost");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS, "both hosts were already off");
}

#[test]
fn a_host_that_returned_takes_over_in_its_turn() {
    let mut cluster = at_home();
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.start_agent("h1");
    cluster.wait_host("h1", "connected");
    cluster.kill_agent("h0");
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), ["h1 off", "h0 off"]);
}

/// `fence_attempts` allows repeated automatic fencing without `ctool ha reset`, up to a limit.
#[test]
fn a_host_may_be_fenced_again_without_a_reset_where_that_is_configured() {
    let mut cluster = Cluster::start_at_home(Shape::pair().set("fence_attempts", "{count: 2, window: 1h}"));
    for _ in 0..2 {
        cluster.kill_agent("h1");
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
        cluster.start_agent("h1");
        cluster.wait_host("h1", "connected");
        cluster.command("hosts/h1/failback").unwrap();
        cluster.wait_placed(&[("g1", "h1")]);
    }
    cluster.kill_agent("h1");
    wait_fence_blocker(&cluster, "g1", "h1", &FenceBlocker::AttemptLimit { limit: 2 });
    assert_eq!(cluster.fenced(), ["h1 off", "h1 off"]);
}

/// The manager cannot know whether a host that it has never seen is dead, so an operator must fence it.
#[test]
fn a_cold_start_with_a_missing_host_waits_for_the_operator() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_agent("h0");
    cluster.start_manager();
    wait_problems(&cluster, "alerts suggest fencing h1", |problems| {
        ["g0", "g1"].iter().all(|group| {
            problems.awaits_fencing(group, "h1", |wait| {
                matches!(wait, FenceWait::HostUnseen { last_fence_error: None, .. })
            })
        })
    });
    cluster.settle();
    assert_eq!((cluster.active(), cluster.fenced()), (vec![], vec![]));
    cluster.command("hosts/h1/fence").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
}

/// This is HALO's mode without failover hosts.
#[test]
fn a_group_with_one_host_waits_for_it() {
    let shape = Shape::hosts(2).group(GroupShape::new("g0", "h0", &[])).group(root_only("g1", "h1", &[]));
    let mut cluster = Cluster::start_at_home(shape);
    cluster.kill_agent("h1");
    cluster.wait_host("h1", "lost");
    cluster.settle();
    assert_eq!(cluster.fenced(), NO_HOSTS);
    cluster.power_off("h1");
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.count("start", "g0", "h0"), 1);
}

/// Each host is the failover host of the previous one.
#[test]
fn a_ring_of_hosts() {
    let shape = Shape::hosts(3)
        .group(root_only("g0", "h0", &["h1"]))
        .group(root_only("g1", "h1", &["h2"]))
        .group(root_only("g2", "h2", &["h0"]));
    let mut cluster = Cluster::start_at_home(shape);
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h2"), ("g2", "h2")]);
    cluster.power_off("h2");
    cluster.wait_placed(&[("g0", "h0"), ("g2", "h0")]);
    cluster.start_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// The manager has never seen the host, so it queries the fence device, which reports "off".
#[test]
fn a_host_is_off_when_the_manager_starts_for_the_first_time() {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.start_agents();
    cluster.power_off("h1");
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
    cluster.start_agent("h1");
    cluster.wait_connected();
    assert!(cluster.status().runs_on("g1", "h0"));
}

#[test]
fn an_agent_that_restarts_with_a_full_disk_keeps_its_host_running() {
    let mut cluster = Cluster::new(Shape::pair().set("agent_grace", "60s"));
    let state = cluster.directory().join("state/h1");
    std::fs::create_dir_all(&state).unwrap();
    let Some(_mount) = super::managers::SmallFileSystem::mount(&state) else {
        return harness::skip("needs root, to mount a small file system");
    };
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);

    let filler = state.join("filler");
    cluster.stop_agent("h1");
    assert!(std::fs::write(&filler, vec![0; 2 << 20]).is_err(), "the disk must be full");
    cluster.start_agent("h1");
    let status = cluster.wait("an alert reports h1", |status| status.has_alert("h1", AlertKind::HostRefused));
    assert!(status.alert_texts("h1").contains("No space left"), "{:?}", status.alerts);

    std::fs::remove_file(filler).unwrap();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
    assert_eq!(cluster.count("start", "g1", "h1"), 1);
}
