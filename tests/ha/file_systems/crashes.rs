//! Kills the manager, the agent or the server at every point of `ctool fs create`. The file system must still
//! be created.

use harness::ha::{Cluster, Disk};

use super::support::*;

const POINTS: [&str; 6] = [
    "before-format",
    "after-wipe",
    "after-label",
    "after-mountdata",
    "before-registration",
    "after-registration",
];

/// Creates a file system and calls `crash` three times: twice while the first MDT is created, and once while
/// an OST is paused at each of [`POINTS`]. `crash` receives the affected host and a function that resumes the
/// paused programs.
fn survives(crash: impl Fn(&mut Cluster, &str, &dyn Fn())) {
    let names = ["MDT0000", "OST0000", "OST0001", "OST0002", "OST0003", "OST0004", "OST0005"];
    let (mut cluster, disks) =
        planned(slow_detection(), names.map(|name| (name, if name < "O" { ON_H0 } else { ON_H1 })));
    let site = cluster.site().clone();
    let rounds: [Vec<(&Disk, &str)>; 3] = [
        vec![(&disks[0], "after-label")],
        vec![(&disks[0], "after-registration")],
        disks[1..].iter().zip(POINTS).collect(),
    ];
    rounds.iter().flatten().for_each(|(disk, point)| site.hold(&disk.serial, point));
    let command = begin(&cluster, "file-systems/fs/create");
    for round in &rounds {
        cluster.wait_until("all programs have reached their pause points", |_| {
            round.iter().all(|(disk, point)| site.reached(&disk.serial, point).is_some())
        });
        crash(&mut cluster, &round[0].0.hosts[0], &|| {
            round.iter().for_each(|(disk, point)| site.release(&disk.serial, point))
        });
    }
    finish(&mut cluster, command);
    assert_formatted_once(&cluster, &disks);
    cluster.mount_client("fs");
    assert_eq!(cluster.seen_by_client("fs"), names);
    for (name, disk) in names.iter().zip(&disks) {
        assert_eq!(site.run("h0", &format!("e2label {}", disk.path)), format!("fs-{name}\n"));
    }
    assert_eq!(cluster.fenced(), [""; 0]);
}

#[test]
fn the_manager_is_killed_and_is_back_before_the_steps_end() {
    survives(|cluster, _, release| {
        cluster.crash_manager();
        cluster.wait_connected();
        release();
    });
}

#[test]
fn the_manager_is_killed_and_the_steps_go_on_without_it() {
    survives(|cluster, _, release| {
        cluster.kill_manager();
        release();
        cluster.start_manager();
    });
}

#[test]
fn the_agent_is_killed() {
    survives(|cluster, host, release| {
        cluster.kill_agent(host);
        cluster.start_agent(host);
        cluster.wait_connected();
        release();
    });
}

#[test]
fn the_server_loses_its_power() {
    survives(|cluster, host, release| {
        cluster.power_off(host);
        release();
        cluster.start_agent(host);
    });
}
