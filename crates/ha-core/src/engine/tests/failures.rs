//! Tests of resource failures: restart in place, failover, and finally a stop with a reason.

use std::time::Duration;

use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, FailurePolicy, Resource};
use coordinatool_ha_model::status::{HostState, Phase};

use super::play::{Play, pair};
use crate::engine::LostState;

fn with_policy(failures: FailurePolicy) -> Config {
    let mut config = pair();
    for resource in config.resources.values_mut() {
        *resource = Resource { failures, ..(**resource).clone() }.into();
    }
    config
}

fn count(play: &Play, line: &str) -> usize {
    play.log.iter().filter(|logged| *logged == line).count()
}

#[test]
fn every_code_of_a_start() {
    // A soft failure is retried on the same host before a failover. A hard failure fails over immediately. A
    // fatal failure is not retried.
    for (code, here, there) in [
        (1, 4, true),
        (7, 4, true),
        (137, 4, true),
        (2, 1, true),
        (3, 1, true),
        (4, 1, true),
        (5, 1, true),
        (6, 1, false),
    ] {
        let mut play = Play::new(pair());
        play.host("h0").codes.insert(("start", "ost0".into()), code);
        play.run(Duration::from_secs(120));
        assert_eq!(count(&play, "start ost0 h0"), here, "{code}: {:?}", play.log);
        assert_eq!(play.is_on("pool0", "h1"), there, "{code}: {:?}", play.log);
        assert!(play.is_on("pool1", "h1") && play.calls.is_empty());
        if !there {
            assert_eq!(play.group("pool0").phase, Phase::Failed, "{code}");
            play.host("h0").codes.clear();
            play.run(Duration::from_secs(7200));
            assert_eq!(play.group("pool0").phase, Phase::Failed, "a configuration error must not expire");
            play.ask(Command::Clear { target: Some("ost0".to_owned()) }).unwrap();
            play.runs_on("h0", "h1");
        }
    }
}

#[test]
fn every_code_of_a_monitor_of_what_runs() {
    for code in [1, 2, 3, 4, 5, 6, 7, 9, 137] {
        let mut play = Play::at_home(pair());
        play.host("h0").sick.insert("ost0".into(), code);
        play.until("the failure is recorded", |play| !play.group("pool0").resources[1].failures.is_empty());
        play.until("pool0 is running again", |play| play.is_on("pool0", "h0") || play.is_on("pool0", "h1"));
        assert!(play.is_on("pool1", "h1") && play.calls.is_empty(), "{code}: {:?}", play.calls);
    }
}

/// A single failed monitor is not a resource failure.
#[test]
fn what_runs_is_looked_at_again_before_it_is_stopped() {
    for code in [1, 7] {
        let mut play = Play::at_home(pair());
        play.log.clear();
        for _ in 0..5 {
            play.host("h0").codes.insert(("monitor", "pool0".into()), code);
            play.until("the failed monitor is reported", |play| {
                play.group("pool0").resources[0].on["h0"].comment.is_some()
            });
            play.host("h0").codes.clear();
            play.run(Duration::from_secs(20));
        }
        assert!(play.log.is_empty() && play.is_on("pool0", "h0"), "{code}: {:?}", play.log);
        assert!(play.group("pool0").resources[0].failures.is_empty());
    }
    let mut config = pair();
    config.settings.monitor_failures = 1;
    let mut play = Play::at_home(config);
    play.host("h0").codes.insert(("monitor", "pool0".into()), 1);
    play.until("the failure is recorded", |play| !play.group("pool0").resources[0].failures.is_empty());
    play.host("h0").codes.clear();
    play.until("pool0 is stopped", |play| play.log.contains(&"stop pool0 h0".to_owned()));
}

/// A flapping host must not get its groups back each time it returns.
#[test]
fn a_group_returns_to_a_host_that_stays_well() {
    let mut config = pair();
    let group = config.groups.get_mut("pool1").unwrap();
    std::sync::Arc::make_mut(group).auto_failback = true;
    let mut play = Play::at_home(config);
    play.crash("h1");
    play.runs_on("h0", "h0");
    play.boot("h1");
    play.run(Duration::from_secs(500));
    play.runs_on("h0", "h0");
    play.boot("h1");
    play.host("h1").silent = true;
    play.run(Duration::from_secs(30));
    play.boot("h1");
    play.run(Duration::from_secs(590));
    assert!(play.is_on("pool1", "h0"));
    play.runs_on("h0", "h1");
}

#[test]
fn every_code_of_a_stop_leads_to_fencing() {
    for code in [1, 2, 3, 4, 5, 6, 7, 8, 9, 137, 190] {
        let mut play = Play::at_home(pair());
        play.host("h1").codes.insert(("stop", "ost1".into()), code);
        play.ask(Command::Deactivate { host: "h1".into(), force: false }).unwrap();
        play.runs_on("h0", "h0");
        assert!(play.calls.contains(&"off h1".to_owned()), "{code}");
    }
}

#[test]
fn what_reports_errors_even_when_it_was_stopped_is_fenced() {
    let mut play = Play::at_home(pair());
    play.host("h1").codes.insert(("monitor", "ost1".into()), 1);
    play.runs_on("h0", "h0");
    assert!(play.log.iter().filter(|line| *line == "stop ost1 h1").count() == 2, "{:?}", play.log);
}

#[test]
fn a_stop_that_claims_success_is_not_believed() {
    let mut play = Play::at_home(pair());
    // The stop exits with 0 but leaves the resource running.
    play.host("h1").codes.insert(("stop", "ost1".into()), 0);
    play.ask(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    play.run(Duration::from_secs(60));
    assert!(!play.log.contains(&"start pool1 h0".to_owned()) || !play.hosts["h1"].alive, "{:?}", play.log);
    assert!(play.calls.contains(&"off h1".to_owned()), "the host must eventually be fenced: {:?}", play.log);
    play.runs_on("h0", "h0");
}

#[test]
fn what_fails_everywhere_stays_stopped_until_cleared_or_the_window_passes() {
    let window = Duration::from_secs(600);
    for clear in [true, false] {
        let mut play = Play::new(with_policy(FailurePolicy { retries: 1, threshold: Some(4), window }));
        for host in ["h0", "h1"] {
            play.host(host).codes.insert(("start", "ost0".into()), 1);
        }
        play.until("pool0 has failed", |play| play.group("pool0").phase == Phase::Failed);
        assert_eq!((count(&play, "start ost0 h0"), count(&play, "start ost0 h1")), (2, 2), "{:?}", play.log);
        let alert = play.status().alerts.into_iter().find(|alert| alert.object == "pool0").unwrap();
        assert_eq!(alert.command.as_deref(), Some("ctool ha clear pool0"));
        let tried = play.log.len();
        play.run(Duration::from_secs(60));
        assert_eq!(play.log.len(), tried);
        for host in ["h0", "h1"] {
            play.host(host).codes.clear();
        }
        // The failed state survives a manager restart.
        play.restart(play.engine.state().clone(), LostState::No);
        play.run(Duration::from_secs(60));
        assert_eq!(play.group("pool0").phase, Phase::Failed);
        if clear {
            play.ask(Command::Clear { target: None }).unwrap();
        } else {
            play.run(window);
        }
        play.until("pool0 is running", |play| play.is_on("pool0", "h0") || play.is_on("pool0", "h1"));
    }
}

/// This models targets whose MGS is down: they must start when it returns, however long that takes.
#[test]
fn what_fails_everywhere_is_tried_for_ever_after_growing_pauses() {
    let mut play = Play::new(pair());
    for host in ["h0", "h1"] {
        play.host(host).codes.insert(("start", "pool0".into()), 1);
    }
    play.until("pool0 has failed on every host", |play| play.group("pool0").phase == Phase::Failed);
    let alert = play.status().alerts.into_iter().find(|alert| alert.object == "pool0").unwrap();
    assert!(alert.text.contains("failed on every host (last failure: start on h"), "{alert:?}");
    assert_eq!(alert.command.as_deref(), Some("ctool ha clear pool0"));
    let tries = |play: &Play| count(play, "start pool0 h0") + count(play, "start pool0 h1");
    play.run(Duration::from_secs(300));
    let first = tries(&play);
    assert!((16..40).contains(&first), "{first}");
    play.run(Duration::from_secs(3600));
    let later = tries(&play) - first;
    assert!((20..80).contains(&later), "{later}");
    play.host("h0").codes.clear();
    play.run(Duration::from_secs(2 * 260));
    assert!(play.is_on("pool0", "h0"), "{:?}", play.group("pool0"));
    // The expiry of old failures must not move the group.
    let log = play.log.clone();
    play.run(Duration::from_secs(3700));
    assert_eq!(play.log, log);
}

/// Earlier failures on one host must not turn a crash of the other host into an outage.
#[test]
fn a_host_that_failed_is_the_last_resort() {
    let mut play = Play::new(pair());
    play.host("h0").codes.insert(("start", "ost1".into()), 1);
    play.runs_on("h0", "h1");
    play.ask(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    play.until("ost1 has failed on h0", |play| count(play, "start ost1 h0") == 4);
    play.runs_on("h0", "h1");
    let alert =
        play.status().alerts.into_iter().find(|alert| alert.text.contains("no failover host is available"));
    let alert = alert.unwrap();
    assert_eq!((alert.object.as_str(), alert.command.as_deref()), ("h1", Some("ctool ha clear ost1")));
    play.host("h0").codes.clear();
    play.crash("h1");
    play.runs_on("h0", "h0");
}

#[test]
fn after_a_clear_a_group_begins_at_home() {
    let mut play = Play::at_home(pair());
    play.ask(Command::Move { group: "pool0".into(), to: Some("h1".into()) }).unwrap();
    play.runs_on("h1", "h1");
    for host in ["h0", "h1"] {
        play.host(host).codes.insert(("start", "pool0".into()), 1);
    }
    play.host("h1").active.remove("pool0");
    play.host("h1").active.remove("ost0");
    play.until("pool0 has failed on every host", |play| play.group("pool0").phase == Phase::Failed);
    play.run(Duration::from_secs(200));
    for host in ["h0", "h1"] {
        play.host(host).codes.clear();
    }
    play.ask(Command::Clear { target: Some("pool0".to_owned()) }).unwrap();
    play.runs_on("h0", "h1");
}

#[test]
fn the_threshold_counts_failures_on_all_hosts() {
    let window = Duration::from_secs(3600);
    let mut play = Play::at_home(with_policy(FailurePolicy { retries: 50, threshold: Some(3), window }));
    for _ in 0..3 {
        assert!(play.is_on("pool0", "h0"));
        play.host("h0").active.remove("ost0");
        play.run(Duration::from_secs(30));
    }
    assert_eq!(play.group("pool0").phase, Phase::Failed);
    assert_eq!(count(&play, "start ost0 h0"), 3, "{:?}", play.log);
}

#[test]
fn a_flapping_resource_is_restarted_ever_more_slowly() {
    let window = Duration::from_secs(3600);
    let mut play = Play::at_home(with_policy(FailurePolicy { retries: 50, threshold: Some(100), window }));
    let begin = play.now.mono;
    for _ in 0..12 {
        play.host("h0").active.remove("ost0");
        play.until("ost0 is running again", |play| {
            play.is_on("pool0", "h0") && play.hosts["h0"].active.contains("ost0")
        });
    }
    assert!(play.now.mono.since(begin) > Duration::from_secs(120), "{:?}", play.now.mono.since(begin));
    assert!(count(&play, "start ost0 h0") == 13);
}

#[test]
fn old_failures_make_room_for_new_ones() {
    let window = Duration::from_secs(30);
    let mut play = Play::at_home(with_policy(FailurePolicy { retries: 3, threshold: Some(4), window }));
    for _ in 0..120 {
        play.host("h0").active.remove("ost0");
        play.run(Duration::from_secs(40));
    }
    assert!(play.is_on("pool0", "h0"), "isolated failures must expire");
    for _ in 0..4 {
        play.host("h0").active.remove("ost0");
        play.host("h1").active.remove("ost0");
        play.run(Duration::from_secs(6));
    }
    assert!(!play.is_on("pool0", "h0"), "a burst of failures must count: {:?}", play.group("pool0"));
}

#[test]
fn a_failed_group_still_moves_when_its_host_dies() {
    let window = Duration::from_secs(3600);
    let mut play = Play::at_home(with_policy(FailurePolicy { retries: 1, threshold: Some(2), window }));
    play.host("h1").codes.insert(("start", "ost1".into()), 1);
    play.host("h1").active.remove("ost1");
    play.until("pool1 has failed", |play| play.group("pool1").phase == Phase::Failed);
    assert!(play.hosts["h1"].active.contains("pool1"), "the rest of the group must keep running");
    play.host("h1").silent = true;
    play.until("the rest of the group has moved", |play| play.hosts["h0"].active.contains("pool1"));
    assert!(!play.hosts["h0"].active.contains("ost1"));
    play.ask(Command::Clear { target: Some("pool1".to_owned()) }).unwrap();
    play.runs_on("h0", "h0");
}

#[test]
fn failback_and_moves_onto_what_is_dead_are_refused() {
    let mut play = Play::at_home(pair());
    play.crash("h1");
    play.runs_on("h0", "h0");
    let commands = || {
        [
            Command::Failback { host: "h1".into() },
            Command::Move { group: "pool1".into(), to: Some("h1".into()) },
            Command::Move { group: "pool1".into(), to: None },
        ]
    };
    for command in commands() {
        assert!(play.ask(command).is_err());
    }
    // The commands are also refused after a manager restart.
    play.restart(play.engine.state().clone(), LostState::No);
    play.runs_on("h0", "h0");
    for command in commands() {
        assert!(play.ask(command).is_err());
    }
    let log = play.log.clone();
    play.run(Duration::from_secs(60));
    assert_eq!(play.log, log, "a refused command must not stop any resource");
}

#[test]
fn a_target_that_dies_while_a_group_moves_to_it() {
    let mut play = Play::at_home(pair());
    play.host("h1").hung.insert(("stop", "ost1".into()));
    play.ask(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    play.run(Duration::from_secs(3));
    play.crash("h0");
    play.run(Duration::from_secs(5));
    play.end("h1", 0);
    play.until("pool1 is on h1 again", |play| play.is_on("pool1", "h1"));
    play.until("pool0 is on h1 too", |play| play.is_on("pool0", "h1"));
    assert_eq!(play.host_status("h0").state, HostState::Off);
}

#[test]
fn an_agent_that_cannot_store_its_intents_is_not_fenced_for_it() {
    let mut play = Play::at_home(pair());
    play.host("h1").full = true;
    play.ask(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    play.run(Duration::from_secs(300));
    assert!(play.calls.is_empty() && play.hosts["h1"].active.len() == 2, "{:?}", play.calls);
    assert!(
        play.group("pool1").waits_for.join("; ").contains("no space"),
        "{:?}",
        play.group("pool1").waits_for
    );
    assert!(play.engine.state().events.len() < 300, "refused stops must be retried with a delay");
    play.host("h1").full = false;
    play.runs_on("h0", "h0");
    // If a resource fails on that host, the host is eventually fenced.
    play.ask(Command::Failback { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h1");
    play.host("h1").full = true;
    play.host("h1").sick.insert("ost1".into(), 1);
    play.run(Duration::from_secs(30));
    assert!(play.calls.is_empty(), "{:?}", play.calls);
    play.runs_on("h0", "h0");
    assert!(play.calls.contains(&"off h1".to_owned()));
}

#[test]
fn a_start_that_cannot_be_stored_is_tried_elsewhere_and_forgiven() {
    let mut play = Play::new(pair());
    play.host("h1").full = true;
    play.runs_on("h0", "h0");
    play.host("h1").full = false;
    play.run(Duration::from_secs(3600));
    play.ask(Command::Failback { host: "h1".into() }).unwrap();
    play.runs_on("h0", "h1");
}

#[test]
fn what_crashes_altogether_is_restarted_where_it_was() {
    let mut play = Play::at_home(pair());
    play.ask(Command::Move { group: "pool1".into(), to: Some("h0".into()) }).unwrap();
    play.runs_on("h0", "h0");
    play.log.clear();
    play.host("h0").active.remove("pool1");
    play.host("h0").active.remove("ost1");
    play.until("both resources are restarted", |play| play.log.len() == 4);
    play.runs_on("h0", "h0");
    assert_eq!(play.log, ["stop ost1 h0", "stop pool1 h0", "start pool1 h0", "start ost1 h0"]);
}

/// `heartbeat/ZFS` reports "not running" for a pool that is imported but faulted. The pool must therefore be
/// stopped before it starts anywhere.
#[test]
fn what_does_not_run_by_its_agents_word_is_stopped_first() {
    let mut play = Play::at_home(pair());
    play.log.clear();
    play.host("h1").codes.insert(("monitor", "pool1".into()), 7);
    play.runs_on("h0", "h0");
    let at = |line: &str| play.log.iter().rposition(|logged| logged == line);
    assert!(at("stop pool1 h1") > at("start pool1 h1"), "{:?}", play.log);
    assert!(at("start pool1 h0") > at("stop pool1 h1"), "{:?}", play.log);
    // If the stop fails, only fencing proves that the resource is inactive.
    let mut play = Play::at_home(pair());
    play.host("h1").codes.insert(("monitor", "pool1".into()), 7);
    play.host("h1").codes.insert(("stop", "pool1".into()), 1);
    play.runs_on("h0", "h0");
    assert!(play.calls.contains(&"off h1".to_owned()), "{:?}", play.log);
}

/// A restarted manager learns from the agent which resources were started.
#[test]
fn what_an_agent_has_started_is_stopped_although_it_does_not_run() {
    let mut play = Play::new(pair());
    play.host("h1").started.insert("ost0".into());
    play.until("pool0 is running", |play| play.group("pool0").phase == Phase::Running);
    let at = |what: &str| play.log.iter().position(|logged| logged.starts_with(what));
    assert!(at("stop ost0 h1").is_some() && at("stop ost0 h1") < at("start ost0"), "{:?}", play.log);
}

/// Otherwise the grandchildren would start and stop in turn forever, and their parent could never stop.
#[test]
fn grandchildren_of_what_failed_stay_stopped_until_it_is_back() {
    let file = "
hosts: [{hostname: h0}]
resources:
- {name: pool, kind: test/A, dependents: [mgs]}
- {name: mgs, kind: test/B, dependents: [quick, slow]}
- {name: quick, kind: test/C}
- {name: slow, kind: test/D}
resource_groups: [{root: pool, home_host: h0}]
";
    let mut play = Play::new(coordinatool_ha_model::config::load(file, "f").unwrap().config);
    play.until("the pool is running", |play| play.is_on("pool", "h0"));
    play.log.clear();
    play.host("h0").hung.insert(("stop", "slow".into()));
    play.host("h0").sick.insert("pool".into(), 1);
    play.run(Duration::from_secs(30));
    assert_eq!(play.log, ["stop slow h0", "stop quick h0"]);
}
