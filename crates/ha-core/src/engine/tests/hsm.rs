//! Tests of the drain of HSM work before planned stops, and of reconciliations after failovers.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::reasons::{DrainProgress, WaitReason};
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::load;
use coordinatool_ha_model::hsm::HsmErrorKind::{Rejected, Unavailable, Unsupported};
use coordinatool_ha_model::hsm::HsmRequest::{Drain, Reconcile, Undrain};
use coordinatool_ha_model::hsm::{HsmAnswer, HsmError, HsmErrorKind};
use coordinatool_ha_model::jobs::order::{JobOrder, Steering};
use coordinatool_ha_model::protocol::FromAgent;

use super::harness::Harness;
use crate::engine::LostState;

const MDT: &str = "fs-MDT0000";
const SECOND: Duration = Duration::from_secs(1);

/// Starts a cluster with MDT0000 on h0, and MDT0001 and an OST on h1. Three HSM requests are running. MDT0001
/// depends on the resource `pool`.
fn cluster() -> Harness {
    let text = "
cluster: {check_service_nodes: false}
hosts: [{hostname: h0, fencing: [{agent: fence_x}]}, {hostname: h1, fencing: [{agent: fence_x}]}]
resources:
- {name: pool, kind: x/y, dependents: [mdt1]}
- {name: mdt1, kind: lustre/Lustre, parameters: {target: /dev/mapper/n, mountpoint: /mnt/n}}
resource_groups: [{root: pool, home_host: h1, failover_hosts: [h0]}]
file_systems:
- name: fs
  hsm: [hsm1, hsm2]
  hsm_wait: 1m
  targets:
  - {name: MDT0000, mgs: true, device: /dev/mapper/m, hosts: [h0, h1]}
  - {name: MDT0001, resource: mdt1}
  - {name: OST0000, device: /dev/mapper/o, hosts: [h1, h0]}
";
    let mut harness = Harness::new(load(text, "ha.yaml").unwrap().config);
    harness.until("all targets run", |it| {
        it.is_on(MDT, "h0") && it.is_on("pool", "h1") && it.is_on("fs-OST0000", "h1")
    });
    harness.log.clear();
    harness.hsm_calls.clear();
    running(&mut harness, 3);
    harness
}

fn running(harness: &mut Harness, running: u64) {
    harness.hsm_answer = Some(Ok(HsmAnswer { running, is_held_for_stop: false }));
}

fn fail(harness: &mut Harness, kind: HsmErrorKind) {
    harness.hsm_answer = Some(Err(HsmError { kind, message: "hsm1 is down".to_owned() }));
}

fn begin(harness: &mut Harness, command: Command) -> CommandId {
    harness.submit(command).unwrap().command.unwrap()
}

fn move_mdt() -> Command {
    Command::Move { group: MDT.into(), to: None }
}

fn jobs(order: JobOrder) -> Command {
    Command::Jobs { order: Box::new(order), config: None }
}

fn progress(harness: &Harness, id: CommandId) -> Progress {
    harness.engine.command_status(id).unwrap().progress
}

/// Waits for the end of a command. Returns its progress and the seconds that it took.
fn await_end(harness: &mut Harness, id: CommandId) -> (Progress, u64) {
    let began = harness.now.mono;
    harness.until("the command has ended", |it| !matches!(progress(it, id), Progress::Running { .. }));
    (progress(harness, id), harness.now.mono.since(began).as_secs())
}

/// Waits for the success of a command. Returns its result for the operator and the seconds that it took.
#[track_caller]
fn finish(harness: &mut Harness, id: CommandId) -> (String, u64) {
    match await_end(harness, id) {
        (Progress::Done { result }, seconds) => (result, seconds),
        (other, _) => panic!("the command has not succeeded: {other:?}"),
    }
}

fn has_alert(harness: &Harness, kind: AlertKind) -> bool {
    harness.status().alerts.iter().any(|alert| alert.kind == kind)
}

/// Asserts that the manager has ended its hold exactly once, and does not set it again.
#[track_caller]
fn assert_resumed(harness: &mut Harness) {
    harness.run(10 * SECOND);
    let holds: Vec<_> = harness.hsm_calls.iter().filter(|call| **call != Reconcile).collect();
    assert_eq!(holds.iter().position(|call| **call == Undrain), Some(holds.len() - 1), "{holds:?}");
    assert!(!has_alert(harness, AlertKind::HsmHeld));
}

#[test]
fn every_command_that_stops_an_mdt_drains_first_and_resumes_afterwards() {
    for command in [
        move_mdt(),
        Command::Deactivate { host: "h0".into(), force: false },
        Command::Leave { host: "h1".into() },
        Command::Stop { target: MDT.into() },
        Command::Stop { target: "pool".into() },
        Command::Stop { target: "mdt1".into() },
        jobs(JobOrder::Stop("fs".into())),
        jobs(JobOrder::ShutDownSite { except: vec!["h0".into(), "h1".into()] }),
    ] {
        let mut harness = cluster();
        let planned = harness.submit_with(command.clone(), true).unwrap();
        assert!(planned.consequences[0].contains("drain the HSM work of fs"), "{planned:?}");
        assert!(harness.hsm_calls.is_empty());
        let id = begin(&mut harness, command.clone());
        harness.run(30 * SECOND);
        assert!(harness.log.iter().all(|line| line.contains("OST")), "{command:?}: {:?}", harness.log);
        let Progress::Running { doing } = progress(&harness, id) else { panic!("{command:?} has ended") };
        let wait = WaitReason::DrainingHsm {
            file_system: "fs".to_owned(),
            progress: DrainProgress::RequestsRunning { count: 3 },
        };
        assert!(doing.contains(&wait.to_string()), "{command:?}: {doing}");
        assert!(has_alert(&harness, AlertKind::HsmHeld));
        running(&mut harness, 0);
        let (result, seconds) = finish(&mut harness, id);
        assert!(result.contains("was drained in 3"), "{command:?}: {result}");
        assert!(seconds < 5 && !has_alert(&harness, AlertKind::HsmNotDrained));
        assert_resumed(&mut harness);
    }
}

#[test]
fn a_failback_drains_but_the_move_of_an_ost_does_not() {
    let mut harness = cluster();
    let id = begin(&mut harness, Command::Move { group: "fs-OST0000".into(), to: None });
    assert_eq!(finish(&mut harness, id).1, 0);
    assert!(harness.hsm_calls.is_empty());
    for command in [move_mdt(), Command::Failback { host: "h0".into() }] {
        harness.hsm_calls.clear();
        let id = begin(&mut harness, command);
        let (result, seconds) = finish(&mut harness, id);
        assert!(result.contains("the time ran out after 60 s, with 3 running requests"), "{result}");
        assert!(seconds == 60 && has_alert(&harness, AlertKind::HsmNotDrained));
        assert_resumed(&mut harness);
    }
    harness.run(900 * SECOND);
    assert!(!has_alert(&harness, AlertKind::HsmNotDrained));
}

#[test]
fn a_daemon_that_cannot_drain_delays_a_move_only_briefly() {
    for (kind, expected) in [(Some(Unavailable), 15), (Some(Rejected), 0), (Some(Unsupported), 0), (None, 15)]
    {
        let mut harness = cluster();
        harness.hsm_answer = kind.map(|kind| Err(HsmError { kind, message: "hsm1 is down".to_owned() }));
        let id = begin(&mut harness, move_mdt());
        let (result, seconds) = finish(&mut harness, id);
        let why = if kind.is_some() { "hsm1 is down" } else { "the HSM daemon did not respond" };
        assert!(result.contains(&format!("not drained: {why}")), "{result}");
        assert!(seconds == expected && has_alert(&harness, AlertKind::HsmNotDrained), "{kind:?}: {seconds}");
    }
}

#[test]
fn a_drain_outlasts_a_takeover_of_the_hsm_daemon_and_a_restart_of_the_manager() {
    let mut harness = cluster();
    begin(&mut harness, move_mdt());
    fail(&mut harness, Unavailable);
    harness.run(10 * SECOND);
    running(&mut harness, 1);
    harness.run(20 * SECOND);
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(20 * SECOND);
    assert!(harness.log.is_empty(), "{:?}", harness.log);
    running(&mut harness, 0);
    harness.until("the MDT has moved", |it| it.is_on(MDT, "h1"));
    assert_resumed(&mut harness);
}

#[test]
fn hsm_work_resumes_when_the_command_is_cancelled_or_fails() {
    for steering in [Steering::Cancel, Steering::Pause] {
        let mut harness = cluster();
        let command = begin(&mut harness, jobs(JobOrder::Stop("fs".into())));
        harness.run(5 * SECOND);
        begin(&mut harness, Command::Steer { command, steering });
        assert_resumed(&mut harness);
        harness.run(120 * SECOND);
        assert!(harness.log.is_empty(), "{steering:?}: {:?}", harness.log);
    }
    let mut harness = cluster();
    let id = begin(&mut harness, move_mdt());
    harness.run(5 * SECOND);
    begin(&mut harness, Command::Maintenance { target: Some("h1".into()), time: 600 * SECOND });
    assert!(matches!(await_end(&mut harness, id), (Progress::Failed { .. }, _)));
    assert_resumed(&mut harness);
}

#[test]
fn the_hold_ends_although_a_move_is_stuck() {
    let mut harness = cluster();
    running(&mut harness, 0);
    harness.host("h0").disk_full = true;
    begin(&mut harness, move_mdt());
    harness.run(590 * SECOND);
    assert!(!harness.hsm_calls.contains(&Undrain) && harness.hsm_calls.len() > 100);
    harness.run(100 * SECOND);
    assert_resumed(&mut harness);
}

#[test]
fn an_operator_or_the_clients_own_drain_ends_the_wait() {
    let skip = Command::SkipDrain { file_system: "fs".into() };
    let mut harness = cluster();
    assert!(harness.submit(skip.clone()).is_err());
    harness.hsm_answer = Some(Ok(HsmAnswer { running: 3, is_held_for_stop: true }));
    let id = begin(&mut harness, move_mdt());
    harness.run(5 * SECOND);
    begin(&mut harness, skip);
    let (result, seconds) = finish(&mut harness, id);
    assert!(seconds == 0 && result.contains("an operator skipped the drain"), "{result}");
    let id = begin(&mut harness, jobs(JobOrder::Stop("fs".into())));
    let (result, seconds) = finish(&mut harness, id);
    assert!(seconds < 5 && result.contains("`ctool` or the web UI had already stopped waiting"), "{result}");
}

/// Each fault is measured without HSM work, with a busy daemon, and during the drain for a move.
#[test]
fn hsm_never_delays_a_failover() {
    let faults: [fn(&mut Harness); 3] = [
        |harness| harness.crash("h0"),
        |harness| harness.receive_from("h0", FromAgent::Leaving),
        |harness| {
            harness.host("h0").active.remove(MDT);
            harness.host("h0").codes.insert(("start", MDT.into()), 1);
        },
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let seconds = |requests, is_moving| {
            let mut harness = cluster();
            running(&mut harness, requests);
            if is_moving {
                begin(&mut harness, move_mdt());
            }
            fault(&mut harness);
            let began = harness.now.mono;
            harness.until("the MDT has failed over", |it| it.is_on(MDT, "h1"));
            assert_eq!(harness.hsm_calls.contains(&Drain), is_moving);
            assert_eq!(harness.hsm_calls.iter().filter(|call| **call == Reconcile).count(), 1);
            harness.now.mono.since(began).as_secs()
        };
        let idle = seconds(0, false);
        assert!(idle < 50 && seconds(3, false) == idle && seconds(3, true) <= idle, "fault {number}");
    }
}

#[test]
fn a_reconciliation_is_retried_until_a_daemon_accepts_it() {
    for (kind, is_retried) in [(Unavailable, true), (Unsupported, false)] {
        let mut harness = cluster();
        fail(&mut harness, kind);
        harness.crash("h0");
        harness.until("the MDT has failed over", |it| it.is_on(MDT, "h1"));
        harness.run(25 * SECOND);
        assert_eq!(has_alert(&harness, AlertKind::HsmNotReconciled), is_retried);
        running(&mut harness, 0);
        harness.run(60 * SECOND);
        assert_eq!(harness.hsm_calls, vec![Reconcile; if is_retried { 4 } else { 1 }]);
        assert!(!has_alert(&harness, AlertKind::HsmNotReconciled));
    }
}
