//! Tests of fencing and power-on: accepted evidence, attempt limits, and mutually exclusive operations.

use std::time::Duration;

use coordinatool_ha_model::command::{Command, PowerCommand, Progress};
use coordinatool_ha_model::config::{Config, FenceAttempts};
use coordinatool_ha_model::fencing::{DeviceAction, DeviceAnswer};
use coordinatool_ha_model::status::{HostState, Phase};

use super::configs::four;
use super::play::{Play, pair};
use crate::engine::LostState;

fn count(play: &Play, call: &str) -> usize {
    play.calls.iter().filter(|made| *made == call).count()
}

fn powered_on_again() -> Config {
    let mut config = pair();
    config.settings.power_on_after_fence = true;
    config
}

#[test]
fn a_fenced_host_is_powered_on_once_its_groups_run_elsewhere() {
    let mut play = Play::at_home(powered_on_again());
    play.host("h1").silent = true;
    play.until("h1 is powered on", |play| count(play, "on h1") == 1);
    assert!(play.is_on("pool1", "h0"), "h1 must stay off until its group runs elsewhere: {:?}", play.log);
    let attempts = &play.engine.state().fences["h1"];
    assert_eq!(attempts.last().map(|attempt| attempt.action.as_str()), Some("on"));
    play.run(Duration::from_secs(400));
    assert_eq!((count(&play, "on h1"), count(&play, "off h1")), (1, 1), "{:?}", play.calls);
    play.runs_on("h0", "h0");
}

#[test]
fn what_an_operator_fences_stays_off() {
    let mut play = Play::at_home(powered_on_again());
    play.ask(Command::Fence { host: "h1".into(), force: false }).unwrap();
    play.runs_on("h0", "h0");
    play.run(Duration::from_secs(60));
    assert_eq!(count(&play, "on h1"), 0);
}

#[test]
fn a_restarted_manager_powers_on_what_the_last_one_had_fenced() {
    let mut play = Play::at_home(powered_on_again());
    play.hold.insert(DeviceAction::On);
    play.crash("h1");
    play.until("the fencing of h1 has begun", |play| count(play, "status h1") > 0);
    let state = play.engine.state().clone();
    play.restart(state, LostState::No);
    play.hold.clear();
    play.runs_on("h0", "h0");
    play.until("h1 is powered on", |play| play.hosts["h1"].alive);
    play.run(Duration::from_secs(30));
    assert_eq!(
        count(&play, "on h1"),
        2,
        "the first call was lost with the manager and must be repeated: {:?}",
        play.calls
    );
}

#[test]
fn powering_on_ends_every_proof_that_it_is_off() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.runs_on("h0", "h0");
    play.run(Duration::from_secs(20));
    play.hold.insert(DeviceAction::On);
    play.ask(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    assert_eq!(play.host_status("h1").state, HostState::Unseen);
    // h1 may come up at any moment. Resources that could run on it must not start elsewhere, and it must not
    // be fenced while it boots.
    play.host("h0").active.remove("ost1");
    play.log.clear();
    play.run(Duration::from_secs(120));
    assert!(!play.log.iter().any(|line| line.starts_with("start")), "{:?}", play.log);
    assert_eq!(count(&play, "off h1"), 0, "h1 was already off at the first status query: {:?}", play.calls);
    // Both `fence` and `confirm-off` are refused during the power-on.
    for command in
        [Command::Fence { host: "h1".into(), force: true }, Command::ConfirmOff { host: "h1".into() }]
    {
        assert!(play.ask(command).is_err());
    }
    play.boot("h1");
    play.runs_on("h0", "h0");
}

#[test]
fn a_confirmation_ends_when_it_is_powered_on() {
    let mut config = pair();
    config.settings.fence_attempts = FenceAttempts::Within { count: 1, window: Duration::from_secs(3600) };
    let mut play = Play::at_home(config);
    play.device_says.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    play.crash("h1");
    play.run(Duration::from_secs(300));
    assert_eq!(play.group("pool1").phase, Phase::Unknown);
    play.ask(Command::ConfirmOff { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h0");
    play.device_says.clear();
    play.hold.insert(DeviceAction::On);
    play.ask(Command::Power { host: "h1".into(), action: PowerCommand::On }).unwrap();
    let state = play.engine.state().clone();
    assert!(state.fences["h1"].iter().all(|attempt| attempt.action != "confirm"));
    play.restart(state, LostState::No);
    assert_ne!(play.host_status("h1").state, HostState::Off);
}

#[test]
fn a_host_that_came_back_is_not_fenced_by_the_next_attempt() {
    let mut play = Play::at_home(pair());
    play.device_says.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    play.host("h1").silent = true;
    play.until("a fencing retry is pending", |play| {
        play.group("pool1").waits_for.iter().any(|what| what.contains("will be retried: "))
    });
    let before = count(&play, "off h1");
    play.device_says.clear();
    play.host("h1").silent = false;
    play.run(Duration::from_secs(300));
    assert_eq!(count(&play, "off h1"), before, "{:?}", play.calls);
    assert_eq!(play.host_status("h1").state, HostState::Connected);
    play.runs_on("h0", "h1");
}

#[test]
fn an_operator_need_not_wait_for_the_next_attempt() {
    let mut play = Play::at_home(pair());
    play.device_says.insert("h1".into(), DeviceAnswer::Failed("broken".to_owned()));
    play.crash("h1");
    play.until("a fencing retry is pending", |play| {
        play.group("pool1").waits_for.iter().any(|what| what.contains("will be retried: "))
    });
    play.device_says.clear();
    assert!(
        play.ask(Command::Fence { host: "h1".into(), force: false }).is_err(),
        "fencing again after a failed attempt must require force"
    );
    play.ask(Command::Fence { host: "h1".into(), force: true }).unwrap();
    play.runs_on("h0", "h0");
    let open = |attempt: &coordinatool_ha_model::state::record::FenceAttempt| attempt.result.is_none();
    assert!(!play.engine.state().fences["h1"].iter().any(open));
}

#[test]
fn a_plug_of_another_host_is_not_believed() {
    let mut play = Play::new(four());
    play.until("all groups are running", |play| {
        (0..4).all(|number| play.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    play.plugs.insert("h1".into(), "h3".into());
    play.host("h1").silent = true;
    play.until("h3 is powered off instead of h1", |play| count(play, "off h1") == 1);
    play.run(Duration::from_secs(120));
    // h1 is still running, so its group must not start on another host.
    assert!(play.hosts["h1"].active.contains("ost1") && !play.hosts["h2"].active.contains("ost1"));
    assert!(
        play.status().alerts.iter().any(|alert| alert.object == "h1" && alert.text.contains("right plug"))
    );
    assert_eq!(count(&play, "off h1"), 1, "{:?}", play.calls);
    // The distrust of the fence device survives a manager restart.
    play.restart(play.engine.state().clone(), LostState::No);
    play.run(Duration::from_secs(900));
    assert!(!play.hosts["h2"].active.contains("ost1"));
}

#[test]
fn two_hosts_that_die_at_once_are_no_evidence_of_a_wrong_plug() {
    let mut play = Play::new(four());
    play.until("all groups are running", |play| {
        (0..4).all(|number| play.is_on(&format!("pool{number}"), &format!("h{number}")))
    });
    play.crash("h1");
    play.run(Duration::from_secs(4));
    play.hold.insert(DeviceAction::Off);
    play.run(Duration::from_secs(4));
    play.crash("h3");
    play.hold.clear();
    play.until("pool1 is on h2", |play| play.is_on("pool1", "h2"));
    assert!(play.status().alerts.iter().all(|alert| !alert.text.contains("plug")));
}

#[test]
fn an_attempt_that_a_restart_interrupted_is_taken_up_again() {
    let mut play = Play::at_home(pair());
    play.hold.insert(DeviceAction::Off);
    play.host("h1").silent = true;
    play.until("the fence call is pending", |play| !play.held.is_empty());
    // The manager dies, and its fence call is lost.
    play.restart(play.engine.state().clone(), LostState::No);
    play.hold.clear();
    play.runs_on("h0", "h0");
    assert_eq!(count(&play, "off h1"), 2);
}

#[test]
fn a_host_that_died_while_the_manager_was_down_is_found_off() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.restart(play.engine.state().clone(), LostState::No);
    play.runs_on("h0", "h0");
    assert_eq!(count(&play, "off h1"), 0, "the fence device already reports h1 as off: {:?}", play.calls);
    assert!(!play.host_status("h1").fenced);
}

#[test]
fn a_silent_host_of_an_earlier_run_is_given_time_to_boot_then_fenced() {
    let mut play = Play::at_home(pair());
    play.host("h1").silent = true;
    play.restart(play.engine.state().clone(), LostState::No);
    play.run(Duration::from_secs(240));
    assert_eq!(count(&play, "off h1"), 0);
    let waits = play.group("pool1").waits_for.join("; ");
    assert!(waits.contains("ha fence h1"), "{waits}");
    play.runs_on("h0", "h0");
}

#[test]
fn the_fence_limit_of_a_window() {
    let mut config = pair();
    config.settings.fence_attempts = FenceAttempts::Within { count: 2, window: Duration::from_secs(3600) };
    let mut play = Play::at_home(config);
    for death in 1..=3 {
        play.host("h1").silent = true;
        if death < 3 {
            play.runs_on("h0", "h0");
            play.boot("h1");
            play.until("h1 connected", |play| play.host_status("h1").state == HostState::Connected);
            play.ask(Command::Failback { host: "h1".into() }).unwrap();
            play.runs_on("h0", "h1");
        }
    }
    play.run(Duration::from_secs(120));
    assert_eq!(count(&play, "off h1"), 2, "{:?}", play.calls);
    assert!(play.group("pool1").waits_for[0].contains("ha reset h1"), "{:?}", play.group("pool1"));
    // Once the window has passed, the host is fenced again.
    play.run(Duration::from_secs(3600));
    play.runs_on("h0", "h0");
}

#[test]
fn a_command_to_fence_a_host_that_lives_on_fails() {
    let mut play = Play::at_home(pair());
    play.liars.insert("h1".into());
    play.ask(Command::Fence { host: "h1".into(), force: false }).unwrap();
    play.run(Duration::from_secs(10));
    let progress = play.status().commands[0].progress.clone();
    assert!(matches!(progress, Progress::Failed { .. }), "{progress:?}");
    // The fence device is still distrusted after a manager restart.
    play.restart(play.engine.state().clone(), LostState::No);
    play.host("h1").silent = true;
    play.run(Duration::from_secs(900));
    assert!(!play.hosts["h0"].active.contains("ost1"));
    play.crash("h1");
    play.ask(Command::ConfirmOff { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h0");
}

#[test]
fn who_answers_at_its_address_is_not_off() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.until("h1 counts as off", |play| play.host_status("h1").state == HostState::Off);
    play.host("h1").refuses = true;
    play.until("h1 no longer counts as off", |play| play.host_status("h1").state != HostState::Off);
}

/// The kernel responds before the agent does, both with and without a reboot.
#[test]
fn who_was_called_off_and_comes_back_in_the_same_boot_was_never_off() {
    for rebooted in [false, true] {
        let mut play = Play::at_home(pair());
        play.crash("h1");
        play.until("h1 counts as off", |play| play.host_status("h1").state == HostState::Off);
        play.host("h1").refuses = true;
        play.until("h1 no longer counts as off", |play| play.host_status("h1").state != HostState::Off);
        if rebooted {
            play.boot("h1");
        } else {
            play.host("h1").refuses = false;
            play.host("h1").alive = true;
        }
        play.until("h1 is connected", |play| play.host_status("h1").state == HostState::Connected);
        let told = play.status().alerts.iter().any(|alert| alert.text.contains("without having rebooted"));
        assert_eq!(told, !rebooted, "{:?}", play.status().alerts);
    }
}

/// An operator who has repaired a device queries it, and expects its alert to clear.
#[test]
fn a_device_that_answers_an_operator_is_checked_again_at_once() {
    let mut play = Play::at_home(pair());
    play.device_says.insert("h1".into(), DeviceAnswer::Failed("no password".to_owned()));
    let wrong =
        |play: &Play| play.status().alerts.iter().any(|alert| alert.text.contains("failed its check"));
    play.until("the device failure is detected", wrong);
    play.device_says.clear();
    play.ask(Command::Power { host: "h1".into(), action: PowerCommand::Status }).unwrap();
    play.run(Duration::from_secs(2));
    assert!(!wrong(&play), "{:?}", play.status().alerts);
}

#[test]
fn a_device_that_cannot_be_asked_leaves_what_it_said_but_it_is_no_proof() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.runs_on("h0", "h0");
    play.run(Duration::from_secs(60));
    play.device_says.insert("h1".into(), DeviceAnswer::TimedOut);
    play.host("h0").active.clear();
    play.log.clear();
    play.run(Duration::from_secs(60));
    assert!(!play.log.iter().any(|line| line.starts_with("start")), "{:?}", play.log);
    assert!(count(&play, "status h1") < 30, "failed power queries must be retried with a delay");
    play.device_says.clear();
    play.runs_on("h0", "h0");
}

#[test]
fn a_confirmation_fails_over_at_once_but_an_interrupted_fencing_is_still_waited_out() {
    let mut play = Play::at_home(pair());
    play.hold.insert(DeviceAction::Off);
    play.host("h1").silent = true;
    play.until("the device is called", |play| !play.held.is_empty());
    play.crash("h1");
    play.restart(play.engine.state().clone(), LostState::No);
    play.ask(Command::ConfirmOff { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h0");
    let on = Command::Power { host: "h1".into(), action: PowerCommand::On };
    let denied = play.ask(on.clone()).unwrap_err();
    assert!(denied.message.contains("already in progress"), "{denied}");
    play.until("the interrupted attempt has expired", |play| {
        play.engine.state().fences["h1"][0].result.is_some()
    });
    play.ask(on).unwrap();
}

#[test]
fn a_confirmation_cancels_the_running_fence_call() {
    let mut play = Play::at_home(pair());
    play.hold.insert(DeviceAction::Off);
    play.host("h1").silent = true;
    play.until("the fence agent runs", |play| !play.held.is_empty());
    play.crash("h1");
    let accepted = play.ask(Command::ConfirmOff { host: "h1".into() }).unwrap();
    assert!(accepted.consequences.iter().any(|line| line.contains("will be cancelled")), "{accepted:?}");
    assert!(play.held.is_empty(), "{:?}", play.held);
    play.runs_on("h0", "h0");
}

#[test]
fn the_alert_of_a_fenced_host_tells_whether_automatic_fencing_is_disabled() {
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
        let mut play = Play::at_home(config);
        play.host("h1").silent = true;
        play.runs_on("h0", "h0");
        let alerts = play.status().alerts;
        assert!(
            alerts.iter().any(|alert| alert.object == "h1" && alert.text.contains(expected)),
            "{alerts:#?}"
        );
    }
}
