//! Managers that die, run twice, or cannot store their state.

use std::fs;
use std::process::Command;

use harness::ha::{Cluster, Shape};
use harness::{Signal, poll, skip, wait_limit};
use serde_json::json;

use super::{NO_HOSTS, at_home, root_only, starts_and_stops};
use crate::problems::{AlertKind, Alerts, FenceWait, wait_problems};

/// Kills the agent of h1, crashes the manager as soon as `now` is true, and checks that the restarted manager
/// completes the failover.
fn killed_when(
    what: &str,
    shape: Shape,
    prepare: impl Fn(&Cluster),
    now: impl Fn(&Cluster) -> bool,
) -> Cluster {
    let mut cluster = Cluster::start_at_home(shape);
    prepare(&cluster);
    cluster.kill_agent("h1");
    cluster.wait_until(what, now);
    cluster.crash_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.count("start", "g0", "h0"), 1, "g0 must not be restarted");
    cluster
}

/// The restarted manager has never seen h1. With `startup_fencing`, it fences the host without waiting for an
/// operator.
#[test]
fn a_manager_is_killed_when_a_host_is_found_lost() {
    let lost = |cluster: &Cluster| cluster.happened("lost", "h1") > 0;
    killed_when("h1 is lost", Shape::pair().set("startup_fencing", "true"), |_| (), lost);
}

/// The orphaned fence agent may run until its timeout. The restarted manager waits for that, unless an
/// operator confirms that the host is off.
#[test]
fn a_manager_is_killed_while_it_fences() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["hang"]);
    cluster.kill_agent("h1");
    cluster.wait_until("h1 is being fenced", |cluster| !cluster.fenced().is_empty());
    cluster.crash_manager();
    wait_problems(&cluster, "an alert explains the wait", |problems| {
        problems.awaits_fencing("g1", "h1", |wait| *wait == FenceWait::AwaitingEarlierAttempt)
            // Only the agent is dead, and the host's kernel refuses connections.
            && !problems.suggests_confirm_off("g1", "h1")
    });
    cluster.settle();
    assert!(cluster.is_placed("g0", "h0") && cluster.is_placed("g1", "h1"));
    cluster.power_off("h1");
    cluster.command("hosts/h1/confirm_off").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"], "the host must be fenced only once");
}

#[test]
fn a_manager_is_killed_after_fencing() {
    // The stored proof that h1 is off is enough to continue.
    let slow = |cluster: &Cluster| cluster.behave("g1.probe.h0", &["delay 1"]);
    let off = |cluster: &Cluster| cluster.happened("fence", "h1") > 0;
    let cluster = killed_when("h1 is off", Shape::pair(), slow, off);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// The start continues while the manager is down, and is not repeated.
#[test]
fn a_manager_is_killed_while_the_root_starts() {
    let slow = |cluster: &Cluster| cluster.behave("g1.start.h0", &["delay 1"]);
    let starting = |cluster: &Cluster| cluster.count("start", "g1", "h0") > 0;
    let cluster = killed_when("the root is being started", Shape::pair(), slow, starting);
    assert_eq!(cluster.count("start", "g1", "h0"), 1);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

#[test]
fn a_manager_is_killed_while_a_child_starts() {
    let slow = |cluster: &Cluster| cluster.behave("g1c.start.h0", &["delay 1"]);
    let starting = |cluster: &Cluster| cluster.count("start", "g1c", "h0") > 0;
    let cluster = killed_when("the child is being started", Shape::pair(), slow, starting);
    assert_eq!((cluster.count("start", "g1", "h0"), cluster.count("start", "g1c", "h0")), (1, 1));
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// The restarted manager completes the operator's move.
#[test]
fn a_manager_is_killed_while_a_group_is_moved() {
    let mut cluster = at_home();
    cluster.behave("g0.stop", &["delay 1"]);
    cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_until("g0 is being stopped", |cluster| cluster.count("stop", "g0", "h0") >= 1);
    cluster.crash_manager();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

#[test]
fn a_manager_is_killed_again_and_again() {
    let mut cluster = at_home();
    let before = starts_and_stops(&cluster);
    for _ in 0..5 {
        cluster.crash_manager();
    }
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// When a paused manager resumes, all heartbeats are old. It must not blame the hosts for that.
#[test]
fn a_paused_manager_does_not_blame_the_hosts() {
    let mut cluster = at_home();
    let before = starts_and_stops(&cluster);
    for _ in 0..2 {
        cluster.signal_manager(Signal::STOP);
        // This is longer than the time after which an unresponsive host is lost.
        std::thread::sleep(std::time::Duration::from_millis(2500));
        cluster.signal_manager(Signal::CONT);
        cluster.wait_connected();
    }
    cluster.settle();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// Both the agent and the manager restart during a slow start.
#[test]
fn a_slow_start_outlives_its_agent_and_its_manager() {
    let mut cluster = Cluster::start_at_home(
        Shape::hosts(2).group(root_only("g0", "h0", &["h1"])).set("agent_grace", "30s"),
    );
    cluster.behave("g0.start.h1", &["delay 4"]);
    cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_until("g0 is being started on h1", |cluster| cluster.count("start", "g0", "h1") >= 1);
    cluster.kill_agent("h1");
    cluster.kill_manager();
    cluster.start_agent("h1");
    cluster.start_manager();
    cluster.wait_host("h1", "connected");
    cluster.wait_placed(&[("g0", "h1")]);
    assert_eq!(cluster.count("start", "g0", "h0"), 1, "g0 must not be started again on h0");
}

#[test]
fn a_second_manager_with_the_same_state_exits() {
    let cluster = at_home();
    let mut command: Command = cluster.manager_command("manager");
    let output = command.output().unwrap();
    assert!(!output.status.success());
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(text.contains("another manager"), "{text}");
    cluster.settle();
    assert!(cluster.is_placed("g0", "h0") && cluster.is_placed("g1", "h1"));
}

/// Agents accept only one manager until an operator confirms a takeover. The previous manager then only
/// observes.
#[test]
fn two_managers() {
    let mut cluster = at_home();
    let before = starts_and_stops(&cluster);
    cluster.start_manager_as("other");
    let refused = |status: &harness::ha::Status| {
        status.alerts.iter().any(|alert| {
            alert.kind == "host_has_other_manager" && alert.command.as_deref() == Some("ctool ha takeover")
        })
    };
    cluster.wait_as("other", "the second manager is refused and suggests a takeover", refused);
    cluster.settle();
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
    // The second manager does not undo the first one's move.
    cluster.command_with("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    cluster.settle();
    assert_eq!(cluster.count("start", "g0", "h0"), 1);

    let answer = cluster.ask_as("other", "POST", "/api/v1/ha/takeover", "{}").unwrap();
    assert_eq!(answer.code, 202, "{}", answer.body);
    cluster.wait_as("other", "the second manager has taken over", |status| {
        ["g0", "g1"].iter().all(|group| status.runs_on(group, "h1"))
    });
    cluster.wait("the first manager is superseded", |status| status.superseded);
    let why = cluster.command_with("groups/g0/move", &json!({"to": "h0"})).unwrap_err();
    assert!(!why.is_empty());
    cluster.settle();
    assert!(cluster.is_placed("g0", "h1") && cluster.is_placed("g1", "h1"));
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// A paused manager must not act if another manager has taken over in the meantime.
#[test]
fn a_manager_wakes_up_after_another_took_over() {
    let mut cluster = at_home();
    let before = starts_and_stops(&cluster);
    cluster.signal_manager(Signal::STOP);
    cluster.start_manager_as("other");
    cluster.ask_as("other", "POST", "/api/v1/ha/takeover", "{}").unwrap();
    cluster.wait_as("other", "the second manager has taken over", |status| {
        status.runs_on("g0", "h0") && status.runs_on("g1", "h1")
    });
    cluster.signal_manager(Signal::CONT);
    cluster.wait("the first manager is superseded", |status| status.superseded);
    cluster.settle();
    assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (before, vec![]));
}

/// A manager that has lost its state queries all agents before it acts.
#[test]
fn the_state_is_lost() {
    let mut cluster = at_home();
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.kill_manager();
    fs::remove_dir_all(cluster.manager_state("manager")).unwrap();
    cluster.start_manager();
    let takes_over =
        poll(wait_limit(), || cluster.status().alerts.into_iter().find_map(|alert| alert.command));
    assert_eq!(takes_over.as_deref(), Some("ctool ha takeover"));
    cluster.command("takeover").unwrap();
    cluster.wait_placed(&[("g0", "h0")]);
    cluster.settle();
    assert!(cluster.is_placed("g1", "h0"));
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// The manager does not act unless it can store the intent first. It raises an alert, and continues when
/// there is free space.
#[test]
fn the_state_directory_is_full() {
    let mut cluster = Cluster::new(Shape::pair());
    let state = cluster.manager_state("manager");
    fs::create_dir_all(&state).unwrap();
    let Some(_mount) = SmallFileSystem::mount(&state) else {
        return skip("needs root, to mount a small file system");
    };
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.wait_connected();
    let fill = || {
        let mut size = 1 << 20;
        let mut number = 0;
        while size > 0 {
            number += 1;
            if fs::write(state.join(format!("fill.{number}")), vec![0_u8; size]).is_err() {
                size /= 2;
            }
        }
    };
    let full = |cluster: &Cluster| cluster.status().has_alert("cluster", AlertKind::StateNotStored);
    fill();
    // Fill the free space in the state file's last block.
    let reason = "x".repeat(500);
    for _ in 0..20 {
        if full(&cluster) {
            break;
        }
        let mut client =
            cluster.client_command(&["power", "status", "h0", "--reason", &reason]).spawn().unwrap();
        let answered = poll(wait_limit(), || {
            let ended = client.try_wait().unwrap().map(|status| status.success());
            ended.or_else(|| full(&cluster).then_some(false))
        });
        let _ = client.kill();
        client.wait().unwrap();
        assert!(answered.is_some(), "the command did not finish and no alert was raised");
    }
    assert!(full(&cluster));
    cluster.kill_agent("h1");
    // The state `lost` is brief. The host then stays `fencing`, while the manager cannot store its intent.
    cluster.wait("h1 is lost", |status| matches!(status.host("h1").state.as_str(), "lost" | "fencing"));
    cluster.settle();
    assert_eq!(cluster.fenced(), NO_HOSTS, "no host may be fenced without a stored intent");
    assert_eq!(cluster.count("start", "g1", "h0"), 0);
    for entry in fs::read_dir(&state).unwrap().flatten() {
        if entry.file_name().to_string_lossy().starts_with("fill.") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.crash_manager();
    let status = cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert!(status.host("h1").fenced, "the fencing must have been stored");
    cluster.stop_manager();
}

/// A mounted tmpfs of 1 MiB, unmounted on drop.
pub(super) struct SmallFileSystem(std::path::PathBuf);

impl SmallFileSystem {
    pub(super) fn mount(at: &std::path::Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=1m,mode=0700", "none"]).arg(at);
        mount.output().is_ok_and(|output| output.status.success()).then(|| Self(at.to_owned()))
    }
}

impl Drop for SmallFileSystem {
    fn drop(&mut self) {
        // Unmount lazily, because the manager may still use the directory if the test fails.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
