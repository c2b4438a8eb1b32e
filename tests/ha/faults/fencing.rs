//! Fence agents that fail, hang or report a false state.

use harness::ha::{Cluster, Fencing, Shape};
use harness::json;

use super::{NO_HOSTS, at_home};
use crate::problems::{
    AlertKind, Alerts, FenceBlocker, FenceWait, Problems, wait_alert, wait_fence_blocker, wait_fencing_retry,
    wait_problems,
};

/// Gives h1 one fencing level for each pair of fence agent and timeout.
fn levels(shape: Shape, directory: &str, agents: &[(&str, &str)]) -> Shape {
    let level = |(agent, timeout): &(&str, &str)| {
        format!(
            "    - agent: {agent}\n      parameters: {{dir: {directory}}}\n      timeout: {timeout}\n      attempts: 1\n"
        )
    };
    let yaml: String = agents.iter().map(level).collect();
    shape.fencing("h1", Fencing::Yaml(yaml.trim_end().to_owned()))
}

/// Starts a pair with both groups on their home hosts and these fencing levels for h1.
fn with_levels(agents: &[(&str, &str)]) -> Cluster {
    let mut cluster = Cluster::new(Shape::pair());
    cluster.install_fence_agent("fence_gone");
    let directory = cluster.directory().display().to_string();
    cluster.reshape(|shape| *shape = levels(shape.clone(), &directory, agents));
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster
}

/// Asserts that both groups stay on their home hosts and that g1 was never started on h0.
fn assert_nothing_moved(cluster: &Cluster) {
    cluster.settle();
    assert!(cluster.is_placed("g0", "h0") && cluster.is_placed("g1", "h1"), "{:?}", cluster.active());
    assert_eq!(cluster.count("start", "g1", "h0"), 0);
}

/// The group is not started elsewhere while its host may be alive. The failover proceeds once the fence
/// device works again.
#[test]
fn fencing_fails_until_the_device_is_repaired() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["code 1", "say the plug is stuck"]);
    cluster.kill_agent("h1");
    wait_fencing_retry(&cluster, "g1", "h1");
    assert_nothing_moved(&cluster);
    cluster.behave("fence.off.h1", &[]);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off", "h1 off"]);
    assert!(cluster.status().host("h1").fenced);
}

/// The operator need not wait for the next attempt. The group fails over after manual fencing as it does
/// after automatic fencing.
#[test]
fn fencing_fails_and_the_operator_fences_manually() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["code 1"]);
    cluster.kill_agent("h1");
    wait_fencing_retry(&cluster, "g1", "h1");
    assert_nothing_moved(&cluster);
    cluster.behave("fence.off.h1", &[]);
    cluster.command_with("hosts/h1/fence", &json!({"force": true})).unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    cluster.start_agent("h1");
    cluster.wait_host("h1", "connected");
    cluster.command("hosts/h1/failback").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(cluster.fenced(), ["h1 off", "h1 off"]);
}

/// A hanging fence agent is killed at its timeout, and the next level is tried. Other groups are still
/// managed meanwhile.
#[test]
fn a_fence_agent_hangs() {
    let mut cluster = with_levels(&[("fence_test", "1s"), ("fence_test", "5s")]);
    cluster.behave("fence.off.h1", &["hang", "once"]);
    cluster.kill_agent("h1");
    cluster.wait_until("the fence agent is called", |cluster| !cluster.fenced().is_empty());
    cluster.stop_by_hand("g0c");
    cluster.wait_until("g0c is restarted", |cluster| cluster.count("start", "g0c", "h0") >= 2);
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off", "h1 off"]);
}

#[test]
fn a_fence_agent_prints_too_much() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["flood"]);
    cluster.behave("fence.status.h1", &["flood"]);
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
}

/// If a fence agent is not installed, the next fencing level fences the host.
#[test]
fn a_fence_agent_is_not_installed() {
    let mut cluster = with_levels(&[("fence_gone", "5s"), ("fence_test", "5s")]);
    cluster.remove_fence_agent("fence_gone");
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

#[test]
fn the_only_fence_agent_is_not_installed() {
    let mut cluster = with_levels(&[("fence_gone", "5s")]);
    cluster.remove_fence_agent("fence_gone");
    cluster.kill_agent("h1");
    wait_fencing_retry(&cluster, "g1", "h1");
    let failure = cluster.wait_event("fence_failed", "h1");
    assert!(failure.contains("fence_gone is not installed"), "{failure}");
    assert_nothing_moved(&cluster);
}

/// The fence agent reports success for `off` without acting, and `status` still reports "on".
#[test]
fn a_fence_agent_does_nothing() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["idle"]);
    cluster.kill_agent("h1");
    wait_fencing_retry(&cluster, "g1", "h1");
    assert_nothing_moved(&cluster);
}

/// The fence agent keeps reporting that the host is off, but the host's agent still sends heartbeats.
#[test]
fn a_fence_agent_falsely_reports_off() {
    let cluster = at_home();
    cluster.behave("fence.off.h1", &["lie"]);
    let failure = cluster.command("hosts/h1/fence").unwrap_err();
    assert!(failure.contains("its agent sent a message afterwards"), "{failure}");
    assert_nothing_moved(&cluster);
    cluster.wait("an alert suggests a reset of h1", |status| {
        status
            .alerts
            .iter()
            .any(|alert| alert.object == "h1" && alert.command.as_deref() == Some("ctool ha reset h1"))
    });
}

/// A wrong name or plug, or a broken device, reports a live host as off. The manager detects this while the
/// host is alive, and does not trust the device when the host dies.
#[test]
fn a_device_reports_a_live_host_as_off() {
    let mut cluster = Cluster::start_at_home(Shape::pair().set("fence_monitor_interval", "1s"));
    std::fs::write(cluster.directory().join("says/h1"), "off\n").unwrap();
    wait_alert(&cluster, "h1", AlertKind::FenceDeviceDistrusted);
    cluster.kill_agent("h1");
    wait_problems(&cluster, "an alert reports the untrusted fence devices", |problems| {
        problems.awaits_fencing("g1", "h1", |wait| matches!(wait, FenceWait::DevicesDistrusted { .. }))
    });
    assert_nothing_moved(&cluster);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// If one fence device reports a live host as off, the device of the other level is still trusted.
#[test]
fn one_of_two_devices_reports_a_live_host_as_off() {
    let mut cluster = Cluster::new(Shape::pair().set("fence_monitor_interval", "1s"));
    cluster.install_fence_agent("fence_liar");
    let liar = "#!/bin/sh\ncat >/dev/null\necho Status: OFF\nexit 2\n";
    harness::write_program(&cluster.directory().join("agents/fence_liar"), liar);
    let directory = cluster.directory().display().to_string();
    let agents = [("fence_liar", "5s"), ("fence_test", "5s")];
    cluster.reshape(|shape| *shape = levels(shape.clone(), &directory, &agents));
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let status = cluster.wait("an alert reports the false power status", |status| {
        status.has_alert("h1", AlertKind::FenceDeviceDistrusted)
    });
    assert!(
        status.alert_texts("h1").contains("fence_liar reports the host as off although it is running"),
        "{:?}",
        status.alerts
    );
    cluster.kill_agent("h1");
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// Exit code 2 means "off" only if the fence agent's output confirms it.
#[test]
fn exit_code_2_with_an_error_does_not_mean_off() {
    let mut cluster = at_home();
    cluster.behave("fence.status.h1", &["code 2", "say cannot open the key file"]);
    cluster.behave("fence.off.h1", &["code 2", "say cannot open the key file"]);
    cluster.kill_agent("h1");
    wait_problems(&cluster, "the fence agent's error is reported", |problems| {
        problems.awaits_fencing("g1", "h1", |wait| match wait {
            FenceWait::AwaitingRetry { error }
            | FenceWait::Blocked { blocker: FenceBlocker::LastAttemptFailed { error }, .. } => {
                error.contains("cannot open the key file")
            }
            _ => false,
        })
    });
    assert_nothing_moved(&cluster);
}

/// The plugs are swapped, so fencing h1 silences h0, the host that should take over. The manager must not
/// start any resource in this state.
#[test]
fn the_wrong_plug() {
    let mut cluster = Cluster::start_at_home(Shape::pair().group(super::root_only("g2", "h0", &["h1"])));
    // h0 must become unresponsive before the fence agent finishes.
    cluster.behave("fence.off.h1", &["lie", "delay 0.7"]);
    cluster.behave("fence.off.h0", &["idle"]);
    cluster.pause_agent("h1");
    cluster.wait_until("the fence agent is called", |cluster| !cluster.fenced().is_empty());
    cluster.pause_agent("h0");
    let status = cluster.wait("an alert suspects the wrong plug", |status| {
        status.has_alert("h1", AlertKind::FenceDeviceDistrusted)
    });
    assert!(status.alert_texts("h1").contains("controls the right plug"), "{:?}", status.alerts);
    cluster.resume_agent("h0");
    cluster.resume_agent("h1");
    cluster.wait_connected();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1"), ("g2", "h0")]);
    assert_nothing_moved(&cluster);
}

/// Without a fence device, only an operator can confirm that the host is off.
#[test]
fn a_host_has_no_fence_device() {
    let mut cluster = Cluster::start_at_home(Shape::pair().fencing("h1", Fencing::None));
    wait_alert(&cluster, "h1", AlertKind::NoFenceDevice);
    cluster.power_off("h1");
    wait_fence_blocker(&cluster, "g1", "h1", &FenceBlocker::NoFenceDevice);
    // The alert withholds this advice while the host's last response is a refused connection.
    wait_problems(&cluster, "the alert suggests confirm-off", |problems| {
        problems.suggests_confirm_off("g1", "h1")
    });
    cluster.settle();
    assert!(cluster.manager_ended().is_none());
    assert_eq!(cluster.count("start", "g1", "h0"), 0);
    cluster.command("hosts/h1/confirm_off").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), NO_HOSTS);
}

/// If an operator fences a host that is already being fenced, the host is fenced only once.
#[test]
fn an_operator_fences_a_host_that_is_being_fenced() {
    let mut cluster = at_home();
    cluster.behave("fence.off.h1", &["delay 2"]);
    cluster.kill_agent("h1");
    cluster.wait_until("the fence agent is called", |cluster| !cluster.fenced().is_empty());
    let (code, why) = cluster.order("hosts/h1/fence", &json!({"force": true})).unwrap_err();
    assert_eq!(code, 409);
    assert!(why.contains("already in progress"), "{why}");
    assert!(Problems::of(&cluster).awaits_fencing("g1", "h1", |wait| *wait == FenceWait::PoweringOff));
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
    assert_eq!(cluster.fenced(), ["h1 off"]);
}

/// Both power cords are unplugged, so only an operator can confirm that the host is off. The alert suggests
/// this from the first failure on.
#[test]
fn a_server_and_its_bmc_lose_power() {
    let mut cluster = at_home();
    for action in ["status", "off"] {
        cluster.behave(&format!("fence.{action}.h1"), &["code 1", "say Connection timed out"]);
    }
    cluster.power_off("h1");
    wait_problems(&cluster, "an alert suggests confirm-off", |problems| {
        problems.suggests_confirm_off("g1", "h1")
    });
    cluster.settle();
    assert_eq!(cluster.count("start", "g1", "h0"), 0);
    cluster.command("hosts/h1/confirm_off").unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
}
