//! Tests of fencing and power-on: accepted evidence, attempt limits, and mutually exclusive operations.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::events::{DetailedEvent, EventDetail, EventKind};
use coordinatool_ha_api::reasons::{FenceBlocker, FenceReason, FenceWait};
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_api::suggestion::SuggestedCommand;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{Config, FenceAttempts};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::state::log;

use super::configs::four;
use super::harness::{Harness, pair};
use super::shutdowns::shut_down;
use crate::engine::LostState;

fn count(harness: &Harness, call: &str) -> usize {
    harness.calls.iter().filter(|made| *made == call).count()
}

fn powered_on_again() -> Config {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    config
}

#[test]
fn a_fenced_host_is_powered_on_once_its_groups_run_elsewhere() {
    let mut harness = Harness::at_home(powered_on_again());
    harness.host("h1").silent = true;
    harness.until("h1 is powered on", |harness| count(harness, "on h1") == 1);
    assert!(
        harness.is_on("pool1", "h0"),
        "h1 must stay off until its group runs elsewhere: {:?}",
        harness.log
    );
    let attempts = &harness.engine.state().fences["h1"];
    assert_eq!(attempts.last().map(|attempt| attempt.action.as_str()), Some("on"));
    harness.run(Duration::from_secs(400));
    assert_eq!((count(&harness, "on h1"), count(&harness, "off h1")), (1, 1), "{:?}", harness.calls);
    harness.runs_on("h0", "h0");
}

#[test]
fn exit_code_2_without_output_is_a_proof_only_after_a_successful_power_off() {
    let broken = DeviceAnswer::Failed("exit code 2".to_owned());
    for (answer_to_off, fails_over) in [(DeviceAnswer::Done, true), (broken, false)] {
        let mut harness = Harness::at_home(pair());
        harness.run(Duration::from_secs(10));
        harness.hold.extend([DeviceAction::Status, DeviceAction::Off]);
        harness.crash("h1");

        let run_a_minute = |harness: &mut Harness| {
            for _ in 0..600 {
                harness.run(Duration::from_millis(100));
                match harness.held.first() {
                    Some((_, _, DeviceAction::Off)) => harness.answer(answer_to_off.clone()),
                    Some((_, host, _)) if host.as_str() == "h1" => {
                        harness.answer(DeviceAnswer::OffWithoutWord)
                    }
                    Some(_) => harness.answer(DeviceAnswer::On),
                    None => {}
                }
            }
        };
        run_a_minute(&mut harness);
        assert_eq!(harness.is_on("pool1", "h0"), fails_over, "{:?}", harness.log);

        // A later start needs a new reading of the power.
        if fails_over {
            harness.submit(Command::Stop { target: "pool1".to_owned() }).unwrap();
            run_a_minute(&mut harness);
            harness.submit(Command::Start { target: "pool1".to_owned() }).unwrap();
            run_a_minute(&mut harness);
            assert!(harness.is_on("pool1", "h0"), "{:?}", harness.log);
        }
    }
}

#[test]
fn a_host_that_is_fenced_during_a_site_shutdown_stays_off() {
    let mut harness = Harness::at_home(powered_on_again());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no route to the BMC".to_owned()));
    harness.host("h1").silent = true;
    harness.until("the first attempt has failed", |harness| count(harness, "off h1") == 1);

    // The retry succeeds during the shutdown.
    let order = Box::new(JobOrder::ShutDownSite { except: vec!["h0".into()] });
    let id = harness.submit(Command::Jobs { order, config: None }).unwrap().command.unwrap();
    harness.run(Duration::from_secs(1));
    harness.device_answers.clear();
    harness.until("the site is shut down", |harness| {
        matches!(harness.engine.command_status(id).unwrap().progress, Progress::Done { .. })
    });
    assert_eq!((count(&harness, "off h1"), count(&harness, "on h1")), (2, 0));

    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(Duration::from_secs(400));
    assert_eq!(count(&harness, "on h1"), 0);
}

#[test]
fn a_fenced_host_counts_as_connected_only_if_it_still_sends_messages() {
    for (is_device_lying, state, connections) in [(false, HostState::Off, 0), (true, HostState::Connected, 1)]
    {
        let mut harness = Harness::at_home(pair());
        if is_device_lying {
            harness.lying_devices.insert("h1".into());
        }
        let earlier_events = harness.stored.events.len();

        harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
        harness.run(Duration::from_secs(30));

        let events = harness.stored.events.iter().skip(earlier_events);
        assert_eq!(events.filter(|event| event.kind() == EventKind::Connected).count(), connections);
        assert_eq!(harness.host_status("h1").state, state);
    }
}

#[test]
fn a_host_fenced_by_an_operator_stays_off() {
    let mut harness = Harness::at_home(powered_on_again());
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    harness.runs_on("h0", "h0");
    harness.run(Duration::from_secs(60));
    assert_eq!(count(&harness, "on h1"), 0);
}

#[test]
fn a_restarted_manager_powers_on_previously_fenced_hosts() {
    let mut harness = Harness::at_home(powered_on_again());
    harness.hold.insert(DeviceAction::On);
    harness.crash("h1");
    harness.until("the fencing of h1 has begun", |harness| count(harness, "status h1") > 0);
    let state = harness.engine.state().clone();
    harness.restart(state, LostState::No);
    harness.hold.clear();
    harness.runs_on("h0", "h0");
    harness.until("h1 is powered on", |harness| harness.hosts["h1"].alive);
    harness.run(Duration::from_secs(30));
    assert_eq!(
        count(&harness, "on h1"),
        2,
        "the first call was lost with the manager and must be repeated: {:?}",
        harness.calls
    );
}

#[test]
fn powering_on_revokes_the_off_proof() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.run(Duration::from_secs(20));
    harness.hold.insert(DeviceAction::On);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    assert_eq!(harness.host_status("h1").state, HostState::Unseen);
    // h1 may come up at any moment. Resources that could run on it must not start elsewhere, and it must not
    // be fenced while it boots.
    harness.host("h0").active.remove("ost1");
    harness.log.clear();
    harness.run(Duration::from_secs(120));
    assert!(!harness.log.iter().any(|line| line.starts_with("start")), "{:?}", harness.log);
    assert_eq!(
        count(&harness, "off h1"),
        0,
        "h1 was already off at the first status query: {:?}",
        harness.calls
    );
    // Both `fence` and `confirm-off` are refused during the power-on.
    for command in
        [Command::Fence { host: "h1".into(), force: true }, Command::ConfirmOff { host: "h1".into() }]
    {
        assert!(harness.submit(command).is_err());
    }
    harness.boot("h1");
    harness.runs_on("h0", "h0");
}

#[test]
fn powering_on_revokes_a_confirmation() {
    let mut config = pair();
    config.settings.fence_attempts = FenceAttempts::Within { count: 1, window: Duration::from_secs(3600) };
    let mut harness = Harness::at_home(config);
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    harness.crash("h1");
    harness.run(Duration::from_secs(300));
    assert_eq!(harness.group("pool1").phase, Phase::Unknown);
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");
    harness.device_answers.clear();
    harness.hold.insert(DeviceAction::On);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    let state = harness.engine.state().clone();
    assert!(state.fences["h1"].iter().all(|attempt| attempt.action != "confirm"));
    harness.restart(state, LostState::No);
    assert_ne!(harness.host_status("h1").state, HostState::Off);
}

#[test]
fn a_host_that_came_back_is_not_fenced_by_the_next_attempt() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    harness.host("h1").silent = true;
    harness.until("a fencing retry is pending", |harness| {
        matches!(harness.fence_wait("pool1"), Some(FenceWait::AwaitingRetry { .. }))
    });
    let before = count(&harness, "off h1");
    harness.device_answers.clear();
    harness.host("h1").silent = false;
    harness.run(Duration::from_secs(300));
    assert_eq!(count(&harness, "off h1"), before, "{:?}", harness.calls);
    assert_eq!(harness.host_status("h1").state, HostState::Connected);
    harness.runs_on("h0", "h1");
}

#[test]
fn an_operator_need_not_wait_for_the_next_attempt() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    harness.crash("h1");
    harness.until("a fencing retry is pending", |harness| {
        matches!(harness.fence_wait("pool1"), Some(FenceWait::AwaitingRetry { .. }))
    });
    harness.device_answers.clear();
    assert!(
        harness.submit(Command::Fence { host: "h1".into(), force: false }).is_err(),
        "fencing again after a failed attempt must require force"
    );
    harness.submit(Command::Fence { host: "h1".into(), force: true }).unwrap();
    harness.runs_on("h0", "h0");
    let open = |attempt: &coordinatool_ha_model::state::record::FenceAttempt| attempt.result.is_none();
    assert!(!harness.engine.state().fences["h1"].iter().any(open));
}

#[test]
fn a_device_that_switches_another_host_is_distrusted() {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", |harness| {
        (0..4).all(|number| harness.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    harness.plugs.insert("h1".into(), "h3".into());
    harness.host("h1").silent = true;
    harness.until("h3 is powered off instead of h1", |harness| count(harness, "off h1") == 1);
    harness.run(Duration::from_secs(120));
    // h1 is still running, so its group must not start on another host.
    assert!(harness.hosts["h1"].active.contains("ost1") && !harness.hosts["h2"].active.contains("ost1"));
    assert!(harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1"));
    assert_eq!(count(&harness, "off h1"), 1, "{:?}", harness.calls);
    // The distrust of the fence device survives a manager restart.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(900));
    assert!(!harness.hosts["h2"].active.contains("ost1"));
}

#[test]
fn two_hosts_that_die_at_once_are_no_evidence_of_a_wrong_plug() {
    let mut harness = Harness::new(four());
    harness.until("all groups are running", |harness| {
        (0..4).all(|number| harness.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    harness.crash("h1");
    harness.run(Duration::from_secs(4));
    harness.hold.insert(DeviceAction::Off);
    harness.run(Duration::from_secs(4));
    harness.crash("h3");
    harness.hold.clear();
    harness.until("pool1 is on h2", |harness| harness.is_on("pool1", "h2"));
    assert!(harness.status().alerts.iter().all(|alert| alert.kind != AlertKind::FenceDeviceDistrusted));
}

#[test]
fn a_fencing_interrupted_by_a_restart_is_repeated() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the fence call is pending", |harness| !harness.held.is_empty());
    // The manager dies, and its fence call is lost.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.hold.clear();
    harness.runs_on("h0", "h0");
    assert_eq!(count(&harness, "off h1"), 2);
}

#[test]
fn a_host_that_died_while_the_manager_was_down_is_found_off() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.runs_on("h0", "h0");
    assert_eq!(
        count(&harness, "off h1"),
        0,
        "the fence device already reports h1 as off: {:?}",
        harness.calls
    );
    assert!(!harness.host_status("h1").fenced);
}

#[test]
fn a_silent_host_of_an_earlier_run_is_given_time_to_boot_then_fenced() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").silent = true;
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(240));
    assert_eq!(count(&harness, "off h1"), 0);
    assert_eq!(
        harness.suggestion("pool1"),
        Some(SuggestedCommand::Fence { host: "h1".into(), force: false })
    );
    harness.runs_on("h0", "h0");
}

#[test]
fn the_fence_limit_of_a_window() {
    let mut config = pair();
    config.settings.fence_attempts = FenceAttempts::Within { count: 2, window: Duration::from_secs(3600) };
    let mut harness = Harness::at_home(config);
    for death in 1..=3 {
        harness.host("h1").silent = true;
        if death < 3 {
            harness.runs_on("h0", "h0");
            harness.boot("h1");
            harness.until("h1 connected", |harness| harness.host_status("h1").state == HostState::Connected);
            harness.submit(Command::Failback { host: "h1".into() }).unwrap();
            harness.runs_on("h0", "h1");
        }
    }
    harness.run(Duration::from_secs(120));
    assert_eq!(count(&harness, "off h1"), 2, "{:?}", harness.calls);
    assert_eq!(harness.fence_blocker("pool1"), Some(FenceBlocker::AttemptLimit { limit: 2 }));
    assert_eq!(harness.suggestion("pool1"), Some(SuggestedCommand::Reset { host: "h1".into() }));
    // Once the window has passed, the host is fenced again.
    harness.run(Duration::from_secs(3600));
    harness.runs_on("h0", "h0");
}

#[test]
fn a_fence_command_fails_if_the_host_keeps_running() {
    let mut harness = Harness::at_home(pair());
    harness.lying_devices.insert("h1".into());
    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    harness.run(Duration::from_secs(10));
    let progress = harness.status().commands[0].progress.clone();
    assert!(matches!(progress, Progress::Failed { .. }), "{progress:?}");
    // The fence device is still distrusted after a manager restart.
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.host("h1").silent = true;
    harness.run(Duration::from_secs(900));
    assert!(!harness.hosts["h0"].active.contains("ost1"));
    harness.crash("h1");
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");
}

#[test]
fn a_response_from_the_host_revokes_its_off_proof() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.until("h1 counts as off", |harness| harness.host_status("h1").state == HostState::Off);
    harness.host("h1").refuses = true;
    harness.until("h1 no longer counts as off", |harness| harness.host_status("h1").state != HostState::Off);
}

/// The kernel responds before the agent does, both with and without a reboot.
#[test]
fn returning_without_a_reboot_refutes_the_off_proof() {
    for rebooted in [false, true] {
        let mut harness = Harness::at_home(pair());
        harness.crash("h1");
        harness.until("h1 counts as off", |harness| harness.host_status("h1").state == HostState::Off);
        harness.host("h1").refuses = true;
        harness
            .until("h1 no longer counts as off", |harness| harness.host_status("h1").state != HostState::Off);
        if rebooted {
            harness.boot("h1");
        } else {
            harness.host("h1").refuses = false;
            harness.host("h1").alive = true;
        }
        harness.until("h1 is connected", |harness| harness.host_status("h1").state == HostState::Connected);
        let has_alert = harness.has_alert(AlertKind::FenceDeviceDistrusted, "h1");
        assert_eq!(has_alert, !rebooted, "{:?}", harness.status().alerts);
    }
}

/// An operator who has repaired a device queries it, and expects its alert to clear.
#[test]
fn a_successful_power_query_triggers_a_device_check() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no password".to_owned()));
    let wrong = |harness: &Harness| harness.has_alert(AlertKind::FenceDeviceFailing, "h1");
    harness.until("the device failure is detected", wrong);
    harness.device_answers.clear();
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    harness.run(Duration::from_secs(2));
    assert!(!wrong(&harness), "{:?}", harness.status().alerts);
}

#[test]
fn an_old_report_of_an_unreachable_device_is_no_proof() {
    let mut harness = Harness::at_home(pair());
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.run(Duration::from_secs(60));
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h0").active.clear();
    harness.log.clear();
    harness.run(Duration::from_secs(60));
    assert!(!harness.log.iter().any(|line| line.starts_with("start")), "{:?}", harness.log);
    assert!(count(&harness, "status h1") < 30, "failed power queries must be retried with a delay");
    harness.device_answers.clear();
    harness.runs_on("h0", "h0");
}

#[test]
fn a_confirmation_allows_failover_but_not_power_on_during_an_interrupted_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the device is called", |harness| !harness.held.is_empty());
    harness.crash("h1");
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");
    let on = Command::Power { host: "h1".into(), action: PowerCommand::On };
    let denied = harness.submit(on.clone()).unwrap_err();
    assert!(denied.message.contains("already in progress"), "{denied}");
    harness.until("the interrupted attempt has expired", |harness| {
        harness.engine.state().fences["h1"][0].result.is_some()
    });
    harness.submit(on).unwrap();
}

#[test]
fn a_confirmation_cancels_the_running_fence_call() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Off);
    harness.host("h1").silent = true;
    harness.until("the fence agent runs", |harness| !harness.held.is_empty());
    harness.crash("h1");
    let accepted = harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    assert!(accepted.consequences[1].contains("will be cancelled"), "{accepted:?}");
    assert!(harness.held.is_empty(), "{:?}", harness.held);
    harness.runs_on("h0", "h0");
}

#[test]
fn the_alert_of_a_fenced_host_shows_whether_automatic_fencing_is_disabled() {
    let window = Duration::from_secs(3600);
    for (attempts, expected) in [
        (
            FenceAttempts::OnceUntilReset,
            "automatic fencing of this host is disabled until you run `ctool ha reset h1`",
        ),
        (FenceAttempts::Within { count: 3, window }, "automatic fencing stays enabled (1 of 3 attempts used"),
        (
            FenceAttempts::Within { count: 1, window },
            "automatic fencing of this host is suspended (1 of 1 attempts used",
        ),
    ] {
        let mut config = pair();
        config.settings.fence_attempts = attempts;
        let mut harness = Harness::at_home(config);
        harness.host("h1").silent = true;
        harness.runs_on("h0", "h0");
        let alerts = harness.status().alerts;
        let fenced = alerts.iter().find(|alert| alert.kind == AlertKind::HostFenced && alert.object == "h1");
        assert!(fenced.unwrap().text.contains(expected), "{alerts:#?}");
    }
}

#[test]
fn the_alert_of_a_fenced_host_clears_after_the_window_only_if_the_host_is_back() {
    let window = Duration::from_secs(600);
    for (attempts, returns, is_cleared) in [
        (FenceAttempts::Within { count: 3, window }, true, true),
        (FenceAttempts::Within { count: 3, window }, false, false),
        (FenceAttempts::OnceUntilReset, true, false),
    ] {
        let mut config = pair();
        config.settings.fence_attempts = attempts;
        let mut harness = Harness::at_home(config);
        harness.crash("h1");
        harness.runs_on("h0", "h0");
        if returns {
            harness.boot("h1");
        }

        harness.run(window / 2);
        assert!(harness.has_alert(AlertKind::HostFenced, "h1"));
        harness.run(window);
        assert_eq!(harness.has_alert(AlertKind::HostFenced, "h1"), !is_cleared, "{attempts:?} {returns}");
    }
}

const WINDOW: Duration = Duration::from_secs(600);

fn pair_with_window() -> Harness {
    let mut config = pair();
    config.settings.fence_attempts = FenceAttempts::Within { count: 3, window: WINDOW };
    Harness::at_home(config)
}

fn has_fencing_alert(harness: &Harness) -> bool {
    harness.has_alert(AlertKind::HostFenced, "h1") || harness.has_alert(AlertKind::FencingFailed, "h1")
}

#[test]
fn the_alert_of_a_fencing_that_was_called_off_clears_after_the_window() {
    for restarts_manager in [false, true] {
        let mut harness = pair_with_window();
        harness.reconnect_during(DeviceAction::Status, &DeviceAnswer::On);
        harness.run(WINDOW / 4);
        if restarts_manager {
            harness.restart(harness.engine.state().clone(), LostState::No);
        }

        harness.run(WINDOW / 4);
        assert!(has_fencing_alert(&harness));
        harness.run(WINDOW);
        assert!(!has_fencing_alert(&harness), "{:#?}", harness.status().alerts);
        assert_eq!(count(&harness, "off h1"), 0);
    }
}

#[test]
fn the_alert_of_a_fencing_that_needed_a_retry_clears_after_the_window() {
    let mut harness = pair_with_window();
    harness.device_answers.insert("h1".into(), DeviceAnswer::TimedOut);
    harness.host("h1").silent = true;
    harness.until("a retry is due", |harness| {
        matches!(harness.fence_wait("pool1"), Some(FenceWait::AwaitingRetry { .. }))
    });
    harness.device_answers.clear();
    harness.runs_on("h0", "h0");
    harness.boot("h1");

    harness.run(WINDOW / 2);
    assert!(has_fencing_alert(&harness));
    harness.run(WINDOW);
    assert!(!has_fencing_alert(&harness), "{:#?}", harness.status().alerts);
}

#[test]
fn the_alert_of_a_failed_power_off_stays_after_the_window() {
    let mut harness = pair_with_window();
    // Neither an earlier success nor a later fencing that is called off may hide the failure.
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");
    harness.run(2 * WINDOW);
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
    harness.reconnect_during(DeviceAction::Off, &DeviceAnswer::Failed("busy".to_owned()));
    harness.run(WINDOW / 2);
    harness.reconnect_during(DeviceAction::Status, &DeviceAnswer::On);

    harness.run(2 * WINDOW);
    let alerts = harness.status().alerts;
    let fenced = alerts.iter().find(|alert| alert.kind == AlertKind::HostFenced && alert.object == "h1");
    assert!(fenced.is_some_and(|alert| alert.text.contains("check its fence devices")), "{alerts:#?}");
}

#[test]
fn a_host_that_is_found_off_does_not_clear_the_alert_of_a_failed_power_off() {
    let mut harness = pair_with_window();
    harness.reconnect_during(DeviceAction::Off, &DeviceAnswer::Failed("not permitted".to_owned()));
    harness.run(WINDOW / 2);
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.boot("h1");

    harness.run(2 * WINDOW);
    assert_eq!(count(&harness, "off h1"), 1);
    assert!(has_fencing_alert(&harness));
}

#[test]
fn the_alert_of_an_operators_fencing_stays_after_the_window() {
    let mut harness = pair_with_window();
    harness.reconnect_during(DeviceAction::Status, &DeviceAnswer::On);
    harness.run(WINDOW / 2);
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::Off }).unwrap();
    harness.runs_on("h0", "h0");
    harness.boot("h1");

    harness.run(2 * WINDOW);
    assert!(harness.has_alert(AlertKind::HostFenced, "h1"));
}

#[test]
fn a_new_manager_raises_the_alert_of_an_expired_fencing_if_the_host_is_still_off() {
    let mut harness = pair_with_window();
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.run(2 * WINDOW);

    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(WINDOW / 10);
    assert!(harness.has_alert(AlertKind::HostFenced, "h1"), "{:#?}", harness.status().alerts);
}

#[test]
fn the_alert_of_an_expired_fencing_stays_while_the_host_does_not_boot() {
    let mut harness = pair_with_window();
    harness.crash("h1");
    harness.runs_on("h0", "h0");
    harness.run(2 * WINDOW);

    harness.host("h1").silent = true;
    harness.submit(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    harness.until("h1 counts as booting", |harness| harness.host_status("h1").state == HostState::Unseen);
    assert!(harness.has_alert(AlertKind::HostFenced, "h1"), "{:#?}", harness.status().alerts);
}

#[test]
fn a_reboot_does_not_raise_the_alert_of_an_expired_fencing_again() {
    let mut harness = pair_with_window();
    harness.reconnect_during(DeviceAction::Status, &DeviceAnswer::On);
    harness.run(2 * WINDOW);
    let run_without_alert = |harness: &mut Harness| {
        for _ in 0..200 {
            harness.run(Duration::from_millis(100));
            assert!(!has_fencing_alert(harness), "{:#?}", harness.host_status("h1"));
        }
    };

    shut_down(&mut harness, "h1");
    run_without_alert(&mut harness);
    // The new kernel refuses connections until the agent runs.
    harness.boot("h1");
    harness.host("h1").refuses = true;
    run_without_alert(&mut harness);
    harness.host("h1").refuses = false;
    run_without_alert(&mut harness);
    assert_eq!(harness.host_status("h1").state, HostState::Connected);
}

#[test]
fn the_events_of_a_failover_have_the_silence_and_the_reason_for_the_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").silent = true;
    harness.runs_on("h0", "h0");

    let events = &harness.engine.state().events;
    let [lost, fencing, fence] = [EventKind::Lost, EventKind::Fencing, EventKind::Fence]
        .map(|kind| harness.engine.detailed_event(events.iter().find(|event| event.kind() == kind).unwrap()));

    let silence = lost.silence().unwrap();
    assert!(lost.detail.is_some() && silence >= harness.engine.config().settings.detection_time, "{lost:?}");
    assert!(matches!(fencing.detail, Some(EventDetail::Fence { reason: FenceReason::HostLost { .. } })));
    assert_eq!(fence.detail, fencing.detail);

    // The next manager process reads the details from the state file.
    let file = log::file_with_details(harness.engine.state(), harness.engine.event_details()).unwrap();
    harness.restart(log::read(&file).unwrap().state, crate::engine::LostState::No);
    harness.engine.restore_event_details(log::read_details(&file));
    assert_eq!(harness.engine.detailed_event(&lost), lost);
    assert_eq!(harness.engine.detailed_event(&fence), fence);

    // After a downgrade, only the event is left.
    let stored = DetailedEvent::from(lost.stored).silence().unwrap();
    assert!(stored.abs_diff(silence) < Duration::from_millis(100), "{stored:?} {silence:?}");
}

#[test]
fn a_periodic_status_call_is_a_check_but_that_of_a_fencing_is_not() {
    let mut harness = Harness::at_home(pair());
    harness.hold.insert(DeviceAction::Status);
    harness.until("a device is checked", |harness| !harness.held.is_empty());
    let (check, ..) = harness.held.remove(0);
    assert!(harness.engine.is_device_check(check));

    harness.submit(Command::Fence { host: "h1".into(), force: false }).unwrap();
    let (fencing, ..) = harness.held.pop().unwrap();
    assert!(!harness.engine.is_device_check(fencing));
}
