//! Tests of operator commands and their effects.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_model::command::{Command, DeniedKind};
use coordinatool_ha_model::fencing::DeviceAnswer;

use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

fn stop(target: &str) -> Command {
    Command::Stop { target: target.to_owned() }
}

fn start(target: &str) -> Command {
    Command::Start { target: target.to_owned() }
}

fn done(harness: &mut Harness) {
    harness.until("the last command is done", |harness| {
        matches!(harness.status().commands[0].progress, Progress::Done { .. })
    });
}

#[test]
fn a_stopped_child_leaves_its_group_partial() {
    let mut harness = Harness::at_home(pair());
    harness.submit(stop("ost0")).unwrap();
    done(&mut harness);
    harness.run(Duration::from_secs(20));
    assert_eq!(harness.group("pool0").phase, Phase::Partial);
    assert!(harness.hosts["h0"].active.contains("pool0") && !harness.hosts["h0"].active.contains("ost0"));
    assert!(harness.group("pool0").resources[1].stopped_by_operator);
    // The partial group can be moved, and the child stays stopped.
    harness.submit(Command::Move { group: "pool0".into(), to: Some("h1".into()) }).unwrap();
    done(&mut harness);
    assert!(harness.hosts["h1"].active.contains("pool0") && !harness.hosts["h1"].active.contains("ost0"));
    harness.submit(start("ost0")).unwrap();
    done(&mut harness);
    harness.runs_on("h1", "h1");
}

#[test]
fn a_stop_is_not_done_while_an_unreached_host_may_have_the_resource() {
    let mut harness = Harness::at_home(pair());
    // h0 does not respond, but keeps its resources.
    harness.host("h0").alive = false;
    harness.device_answers.insert("h0".into(), DeviceAnswer::TimedOut);
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(4));
    harness.submit(stop("pool0")).unwrap();
    harness.run(Duration::from_secs(30));
    assert!(harness.hosts["h0"].active.contains("pool0"));
    assert!(matches!(harness.status().commands[0].progress, Progress::Running { .. }));

    harness.crash("h0");
    harness.submit(Command::ConfirmOff { host: "h0".into() }).unwrap();
    harness.until("all commands are done", |harness| {
        harness.status().commands.iter().all(|command| matches!(command.progress, Progress::Done { .. }))
    });
}

#[test]
fn stopping_a_root_stops_its_children_first() {
    let mut harness = Harness::at_home(pair());
    harness.log.clear();
    harness.submit(stop("pool0")).unwrap();
    done(&mut harness);
    assert_eq!(harness.log, ["stop ost0 h0", "stop pool0 h0"]);
    harness.run(Duration::from_secs(30));
    assert_eq!((harness.log.len(), harness.group("pool0").phase), (2, Phase::Stopped));
    assert!(harness.group("pool0").stopped_by_operator && harness.status().alerts.is_empty());
    // The group stays stopped after a manager restart.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(30));
    assert_eq!(harness.log.len(), 2);
    harness.submit(start("pool0")).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn starting_one_resource_of_a_stopped_group_starts_only_what_it_needs() {
    let mut harness = Harness::at_home(pair());
    harness.submit(stop("pool0")).unwrap();
    done(&mut harness);
    harness.submit(start("pool0")).unwrap();
    harness.runs_on("h0", "h1");
    harness.submit(stop("ost0")).unwrap();
    harness.submit(stop("pool0")).unwrap();
    done(&mut harness);
    harness.log.clear();
    harness.submit(start("ost0")).unwrap();
    done(&mut harness);
    assert_eq!(harness.log, ["start pool0 h0", "start ost0 h0"]);
}

#[test]
fn a_stop_that_does_not_succeed_ends_in_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.host("h0").codes.insert(("stop", "ost0".into()), 1);
    harness.submit(stop("ost0")).unwrap();
    harness.until("h0 is fenced", |harness| harness.calls.contains(&"off h0".to_owned()));
    harness.until("pool0 is on h1", |harness| harness.group("pool0").phase == Phase::Partial);
    harness.run(Duration::from_secs(20));
    assert!(!harness.hosts["h1"].active.contains("ost0"));
}

#[test]
fn a_fencing_promises_no_failover_for_a_group_that_an_operator_is_stopping() {
    let mut harness = Harness::at_home(pair());
    let preview = |harness: &mut Harness| {
        let fence = Command::Fence { host: "h0".into(), force: false };
        harness.submit_with(fence, true).unwrap().consequences.remove(1)
    };
    assert_eq!(preview(&mut harness), "pool0 will be started on another host once h0 is proven to be off");

    harness.host("h0").hung.insert(("stop", "ost0".into()));
    harness.submit(stop("pool0")).unwrap();
    assert_eq!(
        preview(&mut harness),
        "pool0 will not be started elsewhere, because an operator has stopped it"
    );
}

#[test]
fn the_preview_of_manage_announces_a_stop_that_is_still_in_force() {
    for (stopped, keeps_group) in [("pool0", false), ("ost0", true)] {
        let mut harness = Harness::at_home(pair());
        harness.submit(stop(stopped)).unwrap();
        done(&mut harness);
        harness.submit(Command::Unmanage { group: "pool0".into() }).unwrap();

        let manage = Command::Manage { group: "pool0".into() };
        let preview = harness.submit_with(manage, true).unwrap().consequences.join("\n");
        assert!(preview.contains(&format!("{stopped} will be stopped if it is running")), "{preview}");
        assert_eq!(preview.contains("it stays where it is"), keeps_group, "{preview}");
    }
}

#[test]
fn previews_and_progress_describe_the_command() {
    let mut harness = Harness::at_home(pair());
    for (command, expected) in [
        (Command::Move { group: "pool0".into(), to: Some("h0".into()) }, "pool0 is already on h0"),
        (
            Command::Maintenance { target: None, time: Duration::from_secs(5400) },
            "the manager will not act on cluster for 1h30m, and will then probe its resources again",
        ),
    ] {
        assert_eq!(harness.submit_with(command, true).unwrap().consequences, [expected]);
    }
    harness.submit(Command::Deactivate { host: "h0".into(), force: false }).unwrap();
    harness.runs_on("h1", "h1");
    let accepted =
        harness.submit_with(Command::Deactivate { host: "h0".into(), force: false }, true).unwrap();
    assert_eq!(accepted.consequences, ["no group will be placed on h0; no group is running there now"]);
    harness.submit(Command::Activate { host: "h0".into() }).unwrap();
    harness.submit(stop("ost0")).unwrap();
    let progress = harness.status().commands[0].progress.clone();
    assert!(matches!(progress, Progress::Done { .. }), "{progress:?}");

    // The group's phase is `Starting` while one member changes, but the command is about a stop.
    harness.host("h1").hung.insert(("stop", "ost1".into()));
    harness.submit(stop("ost1")).unwrap();
    assert_eq!(
        harness.status().commands[0].progress,
        Progress::Running { doing: "ost1 is stopping".to_owned() }
    );
}

/// Two of three hosts are deactivated in quick succession, before any group has moved.
#[test]
fn the_last_destination_of_a_moving_group_cannot_be_deactivated() {
    let mut config = pair();
    add_host(&mut config, 2);
    add_group(&mut config, 2, "h2", &["h0"]);
    let mut harness = Harness::new(config);
    harness.until("pool2 on h2", |harness| harness.is_on("pool2", "h2"));
    harness.runs_on("h0", "h1");
    harness.host("h2").hung.insert(("stop", "ost2".into()));
    harness.submit(Command::Deactivate { host: "h2".into(), force: false }).unwrap();
    let refused = harness.submit(Command::Deactivate { host: "h0".into(), force: false }).unwrap_err();
    assert!(refused.message.contains("pool2 is about to start on this host"), "{refused:?}");
    harness.submit(Command::Deactivate { host: "h0".into(), force: true }).unwrap();
}

#[test]
fn a_deactivation_fails_if_its_group_cannot_start_elsewhere() {
    for start_fails in [false, true] {
        let mut harness = Harness::at_home(pair());
        if start_fails {
            harness.host("h1").codes.insert(("start", "ost0".into()), 6);
        }
        let accepted = harness.submit(Command::Deactivate { host: "h0".into(), force: false }).unwrap();
        harness.run(Duration::from_secs(120));

        let progress = harness.engine.command_status(accepted.command.unwrap()).unwrap().progress;
        assert_eq!(matches!(progress, Progress::Failed { .. }), start_fails, "{progress:?}");
        assert_eq!(matches!(progress, Progress::Done { .. }), harness.is_on("pool0", "h1"));
    }
}

/// A move that a manager restart interrupted continues, and ends when the group arrives. It must not pull the
/// group back later.
#[test]
fn an_interrupted_move_ends_when_it_is_fulfilled() {
    let mut harness = Harness::at_home(pair());
    let mut state = harness.engine.state().clone();
    state.groups.entry("pool0".into()).or_default().wanted_on = Some("h1".into());
    harness.restart(state, LostState::No);
    harness.runs_on("h1", "h1");
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.run(Duration::from_secs(60));
    harness.runs_on("h0", "h0");
    assert!(!harness.engine.state().groups.contains_key("pool0"));
}

#[test]
fn a_move_waits_for_a_late_heartbeat_but_not_for_a_lost_host() {
    for does_recover in [true, false] {
        let mut harness = Harness::at_home(pair());
        harness.host("h1").silent = true;
        harness.submit(Command::Move { group: "pool0".into(), to: Some("h1".into()) }).unwrap();
        harness.until("h1 is late", |harness| harness.host_status("h1").state == HostState::Suspect);
        harness.run(Duration::from_millis(500));
        assert!(matches!(harness.status().commands[0].progress, Progress::Running { .. }));

        if does_recover {
            harness.host("h1").silent = false;
            harness.cut("h1");
            done(&mut harness);
            harness.runs_on("h1", "h1");
        } else {
            harness.runs_on("h0", "h0");
            assert!(matches!(harness.status().commands[0].progress, Progress::Failed { .. }));
        }
    }
}

/// An interrupted move to a host that is down is abandoned with an alert. The group must not move when the
/// host returns.
#[test]
fn an_interrupted_move_ends_when_its_host_is_down() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");
    let mut state = harness.engine.state().clone();
    state.groups.entry("pool0".into()).or_default().wanted_on = Some("h1".into());
    harness.restart(state, LostState::No);
    harness.run(Duration::from_secs(50));
    harness.runs_on("h0", "h0");
    let given_up = |harness: &Harness| {
        let alerts = harness.status().alerts;
        alerts.into_iter().find(|alert| alert.object == "pool0" && alert.kind == AlertKind::MoveAbandoned)
    };
    harness.until("the move is abandoned", |harness| given_up(harness).is_some());
    assert_eq!(given_up(&harness).unwrap().command.as_deref(), Some("ctool ha move pool0 --to h1"));
    assert!(harness.engine.state().groups.get("pool0").is_none_or(|flags| flags.wanted_on.is_none()));
    harness.boot("h1");
    harness.run(Duration::from_secs(60));
    harness.runs_on("h0", "h0");
    assert!(given_up(&harness).is_some(), "the alert must remain until an operator acts");
    harness.submit(Command::Move { group: "pool0".into(), to: Some("h1".into()) }).unwrap();
    harness.runs_on("h1", "h0");
    assert_eq!(given_up(&harness), None);
}

#[test]
fn unmanaged_resources_cannot_be_started_or_stopped() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Unmanage { group: "pool0".into() }).unwrap();
    harness
        .submit(Command::Maintenance { target: Some("pool1".to_owned()), time: Duration::from_secs(60) })
        .unwrap();
    for target in ["pool0", "ost0", "pool1", "ost1"] {
        assert_eq!(harness.submit(stop(target)).unwrap_err().kind, DeniedKind::Conflict, "{target}");
        assert_eq!(harness.submit(start(target)).unwrap_err().kind, DeniedKind::Conflict, "{target}");
    }
    assert_eq!(harness.submit(stop("nothing")).unwrap_err().kind, DeniedKind::NotFound);
}

#[test]
fn a_host_that_is_lost_during_a_maintenance_is_fenced_only_afterwards() {
    for target in [Some("pool1"), Some("h1"), None] {
        let mut harness = Harness::at_home(pair());
        let time = Duration::from_secs(600);
        harness.submit(Command::Maintenance { target: target.map(str::to_owned), time }).unwrap();
        harness.log.clear();

        harness.crash("h1");
        harness.run(Duration::from_secs(500));
        assert!(harness.log.is_empty(), "{target:?}: {:?}", harness.log);

        harness.run(Duration::from_secs(100));
        harness.runs_on("h0", "h0");
    }
}

#[test]
fn resources_are_probed_again_when_maintenance_expires() {
    for target in [Some("pool0"), Some("h0"), None] {
        let mut harness = Harness::at_home(pair());
        let time = Duration::from_secs(600);
        harness.submit(Command::Maintenance { target: target.map(str::to_owned), time }).unwrap();
        // The group is moved manually, and the wall clock jumps forward.
        harness.host("h0").active.clear();
        harness.run(Duration::from_secs(60));
        harness.now.wall.0 += 3_600_000_000_000;
        harness.host("h1").active.extend(["pool0".into(), "ost0".into()]);
        harness.log.clear();
        harness.run(Duration::from_secs(500));
        assert!(harness.log.is_empty(), "{target:?}: {:?}", harness.log);
        harness.run(Duration::from_secs(60));
        assert!(
            harness.log.is_empty(),
            "{target:?}: the group must stay on the host where it was found: {:?}",
            harness.log
        );
        assert!(harness.is_on("pool0", "h1"));
        harness.host("h1").active.remove("ost0");
        harness.runs_on("h1", "h1");
    }
}

#[test]
fn ending_maintenance_manually_resumes_management_immediately() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Maintenance { target: None, time: Duration::from_secs(6000) }).unwrap();
    harness.host("h0").active.clear();
    harness.run(Duration::from_secs(60));
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(60));
    assert_eq!(harness.log.len(), 4, "{:?}", harness.log);
    harness.submit(Command::Maintenance { target: None, time: Duration::ZERO }).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn a_stop_is_not_done_while_a_start_is_under_way() {
    let mut harness = Harness::new(pair());
    harness.host("h0").hung.insert(("start", "pool0".into()));
    harness.until("pool0 is starting", |harness| harness.log.contains(&"start pool0 h0".to_owned()));
    harness.submit(Command::Stop { target: "pool0".into() }).unwrap();
    let is_done = |harness: &Harness| matches!(harness.status().commands[0].progress, Progress::Done { .. });
    assert!(!is_done(&harness));
    harness.end("h0", 0);
    harness.until("the command is done", is_done);
    assert!(harness.log.contains(&"stop pool0 h0".to_owned()));
}
