//! Tests that whatever would block a failover raises an alert before a host fails.

use std::sync::Arc;
use std::time::Duration;

use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::{Command, PowerCommand};
use coordinatool_ha_model::config::{Config, Rules, load};
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::protocol::{FromAgent, ProbeFact};
use coordinatool_ha_model::state::State;

use super::configs::two_targets;
use super::harness::{Harness, add_group, add_host, pair};
use crate::engine::LostState;

const MINUTE: Duration = Duration::from_secs(60);
const TWO_HOSTS: &str = "hosts:
- {hostname: h0, fencing: [{agent: fence_x, plug: 0}]}
- {hostname: h1, fencing: [{agent: fence_x, plug: 1}]}";

/// Adds pool1, which has its home on h0 and runs together with pool0. Returns its rules.
fn add_follower<'a>(config: &'a mut Config, failover_hosts: &[&str]) -> &'a mut Rules {
    add_group(config, 1, "h0", failover_hosts);
    let rules = &mut Arc::make_mut(config.groups.get_mut("pool1").unwrap()).rules;
    rules.together_with = Some("pool0".into());
    rules
}

fn with_third_host() -> Config {
    let mut config = pair();
    add_host(&mut config, 2);
    add_group(&mut config, 0, "h0", &["h1", "h2"]);
    config
}

#[test]
fn a_host_that_was_never_reached() {
    let mut harness = Harness::at_home(with_third_host());
    harness.crash("h2");
    harness.device_answers.insert("h2".into(), DeviceAnswer::TimedOut);
    harness.restart(harness.engine.state().clone(), LostState::No);
    harness.run(Duration::from_secs(5));
    assert!(!harness.has_alert(AlertKind::AgentDown, "h2"));
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::AgentDown, "h2"));
}

#[test]
fn a_host_that_was_removed_while_it_was_off() {
    let mut harness = Harness::at_home(with_third_host());
    harness.submit(Command::Deactivate { host: "h2".into(), force: true }).unwrap();
    harness.submit(Command::Power { host: "h2".into(), action: PowerCommand::Off }).unwrap();
    harness.run(MINUTE);
    harness.submit(Command::Reload { config: Box::new(pair()) }).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));

    harness.submit(Command::ConfirmOff { host: "h2".into() }).unwrap();
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::NoFailoverHost, "h0"));
    harness.crash("h0");
    harness.until("pool0 has failed over", |harness| harness.is_on("pool0", "h1"));
}

#[test]
fn a_deactivated_partner_of_a_group_with_a_stopped_member() {
    let mut harness = Harness::at_home(pair());
    harness.submit(Command::Stop { target: "ost0".into() }).unwrap();
    harness.submit(Command::Stop { target: "pool1".into() }).unwrap();
    harness.submit(Command::Deactivate { host: "h1".into(), force: true }).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}

#[test]
fn a_host_whose_only_fence_agent_has_no_status() {
    let mut harness = Harness::new(pair());
    harness.device_answers.insert("h0".into(), DeviceAnswer::Unsupported);
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFenceDevice, "h0"));
    assert!(!harness.has_alert(AlertKind::NoFenceDevice, "h1"));
}

#[test]
fn a_target_that_is_down_in_observe_mode() {
    let mut harness = Harness::with(two_targets(), false, State::default(), LostState::Absent);
    harness.host("h0").active.insert("a".into());
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::GroupDown, "a"));
    assert!(harness.has_alert(AlertKind::GroupDown, "b"));
}

fn observed_pool() -> Harness {
    let text = format!(
        "{TWO_HOSTS}
resources:
- {{name: tank, kind: heartbeat/ZFS, parameters: {{pool: tank}}, dependents: [ost]}}
- {{name: ost, kind: lustre/Lustre, parameters: {{target: tank/ost, mountpoint: /mnt/ost}}}}
resource_groups: [{{root: tank, home_host: h0, failover_hosts: [h1]}}]"
    );
    Harness::with(load(&text, "test").unwrap().config, false, State::default(), LostState::Absent)
}

#[test]
fn a_target_that_stays_down_has_an_alert_whatever_the_cause() {
    fn unmount(harness: &mut Harness) {
        harness.host("h0").active.clear();
    }
    fn observe(harness: &mut Harness) {
        harness.config.settings.manage = Some(false);
        harness.restart(harness.stored.clone(), LostState::No);
    }

    type Cause = fn(&mut Harness);
    let cases: [(&str, Cause); 6] = [
        ("a host that was never reached", |harness| {
            harness.crash("h0");
            observe(harness);
        }),
        ("an orderly shutdown", |harness| {
            observe(harness);
            harness.run(MINUTE);
            harness.receive_from("h0", FromAgent::Leaving);
            harness.run(MINUTE / 60);
            harness.crash("h0");
        }),
        ("a maintenance", |harness| {
            harness
                .submit(Command::Maintenance { target: Some("h0".to_owned()), time: 60 * MINUTE })
                .unwrap();
            unmount(harness);
        }),
        ("an unmanaged group", |harness| {
            harness.submit(Command::Unmanage { group: "a".into() }).unwrap();
            unmount(harness);
        }),
        ("an unmanaged target that is mounted without its service", |harness| {
            harness.submit(Command::Unmanage { group: "a".into() }).unwrap();
            harness.host("h0").out_of_service.insert("a".into());
        }),
        ("a start that hangs", |harness| {
            for host in ["h0", "h1"] {
                harness.host(host).hung.insert(("start", "a".into()));
            }
            unmount(harness);
        }),
    ];

    for (name, cause) in cases {
        let mut harness = Harness::new(two_targets());
        harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        cause(&mut harness);
        harness.run(2 * MINUTE);

        let is_reported = |group| {
            [AlertKind::GroupDown, AlertKind::GroupWaiting]
                .into_iter()
                .any(|kind| harness.has_alert(kind, group))
        };
        assert!(is_reported("a") && !is_reported("b"), "{name}: {:#?}", harness.status().alerts);
    }
}

#[test]
fn a_resource_that_has_failed_before_the_observe_mode_began() {
    for (active, failed) in [(Some("ost"), "tank"), (Some("tank"), "ost"), (None, "tank")] {
        let mut harness = observed_pool();
        harness.host("h0").active.extend(active.map(Into::into));
        harness.host("h0").failing_probes.insert(failed.into());
        harness.run(2 * MINUTE);
        assert!(harness.has_alert(AlertKind::GroupDown, "tank"), "{active:?} {:#?}", harness.status().alerts);

        // A failure on the standby is no outage.
        harness.host("h0").active.extend(["tank".into(), "ost".into()]);
        harness.host("h1").failing_probes.insert(failed.into());
        harness.run(10 * MINUTE);
        assert!(!harness.has_alert(AlertKind::GroupDown, "tank"), "{active:?}");
    }
}

#[test]
fn a_target_that_is_down_in_an_imported_pool_in_observe_mode() {
    let mut harness = observed_pool();

    // The agent remembers that it has mounted the target for an earlier manager.
    harness.host("h0").started.insert("ost".into());
    for (resource, is_down) in [("tank", true), ("ost", false)] {
        harness.host("h0").active.insert(resource.into());
        harness.run(2 * MINUTE);
        assert_eq!(harness.has_alert(AlertKind::GroupDown, "tank"), is_down, "{resource}");
    }
}

#[test]
fn a_target_whose_monitor_fails_in_observe_mode() {
    let mut harness = Harness::with(two_targets(), false, State::default(), LostState::Absent);
    harness.host("h0").active.insert("a".into());
    harness.host("h0").out_of_service.insert("a".into());
    harness.run(MINUTE);
    for _ in 0..60 {
        harness.run(MINUTE / 60);
        assert!(harness.has_alert(AlertKind::GroupDown, "a"), "{:#?}", harness.status().alerts);
    }

    harness.host("h0").out_of_service.clear();
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::GroupDown, "a"));
}

#[test]
fn a_new_manager_that_lacks_the_groups_of_the_old_one() {
    let mut harness = Harness::at_home(pair());
    harness.config.groups.clear();
    harness.config.resources.clear();
    harness.restart(State::default(), LostState::Absent);
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::TargetNotInService, "cluster"));

    harness.submit(Command::Takeover).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::TargetNotInService, "cluster"));
}

#[test]
fn a_standby_without_the_disk_or_with_a_failed_state_disk() {
    for fact in [ProbeFact::NoDevice, ProbeFact::NoMountpoint, ProbeFact::UnwritableState] {
        let mut harness = Harness::new(two_targets());
        harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        harness.host("h1").facts.insert("a".into(), fact);
        harness.until("the alert appears", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));

        harness.host("h1").facts.clear();
        harness.until("the alert ends", |harness| !harness.has_alert(AlertKind::NoFailoverHost, "h0"));
    }
}

#[test]
fn a_follower_whose_resource_agent_is_missing_on_the_standby() {
    let mut config = pair();
    add_follower(&mut config, &["h1"]);
    let mut harness = Harness::new(config);
    harness.runs_on("h0", "h0");
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::NoFailoverHost, "h0"));

    harness.host("h1").codes.insert(("monitor", "ost1".into()), 5);
    harness.until("the alert appears", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}

#[test]
fn a_third_host_that_is_down_in_its_maintenance_also_prevents_a_planned_move() {
    let mut harness = Harness::at_home(with_third_host());
    harness.submit(Command::Maintenance { target: Some("h2".to_owned()), time: 60 * MINUTE }).unwrap();
    harness.crash("h2");
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));

    let deactivate = || Command::Deactivate { host: "h0".into(), force: false };
    assert!(harness.submit(deactivate()).is_err());
    harness.submit(Command::ConfirmOff { host: "h2".into() }).unwrap();
    harness.submit(deactivate()).unwrap();
    harness.runs_on("h1", "h1");
}

#[test]
fn a_target_that_the_configuration_has_lost_during_a_power_cut() {
    let mut harness = Harness::new(two_targets());
    harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
    harness.config.groups.remove("a");
    harness.config.resources.remove("a");
    harness.boot("h0");
    for _ in 0..2 {
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(10 * MINUTE);
        assert!(harness.has_alert(AlertKind::TargetNotInService, "a"));
    }

    harness.submit(Command::Reload { config: Box::new(harness.config.clone()) }).unwrap();
    for other in [None, Some("b"), Some("h0")] {
        harness.submit(Command::Clear { target: other.map(str::to_owned) }).unwrap();
    }
    assert!(harness.has_alert(AlertKind::TargetNotInService, "a"));

    harness.submit(Command::Clear { target: Some("a".to_owned()) }).unwrap();
    assert!(!harness.has_alert(AlertKind::TargetNotInService, "a"));
    harness.run(Duration::from_secs(1));
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(MINUTE);
    assert!(!harness.has_alert(AlertKind::TargetNotInService, "a"));
}

#[test]
fn a_target_that_a_reload_has_lost_keeps_its_alert_unless_it_was_stopped() {
    for is_stopped in [false, true] {
        let mut harness = Harness::new(two_targets());
        harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        if is_stopped {
            harness.submit(Command::Stop { target: "a".to_owned() }).unwrap();
            harness.run(MINUTE);
        }

        let mut config = Box::new(two_targets());
        config.groups.remove("a");
        config.resources.remove("a");
        harness.submit(Command::Reload { config }).unwrap();
        harness.boot("h0");
        harness.run(10 * MINUTE);
        assert_eq!(harness.has_alert(AlertKind::TargetNotInService, "a"), !is_stopped);

        harness.submit(Command::Reload { config: Box::new(two_targets()) }).unwrap();
        assert!(!harness.has_alert(AlertKind::TargetNotInService, "a"));
    }
}

#[test]
fn a_target_that_a_reload_has_lost_during_a_site_shutdown() {
    let mut state = State::default();
    state.groups.entry("a".into()).or_default().stopped = true;
    state.stopped_with_site.insert("a".into());
    let mut harness = Harness::with(two_targets(), true, state, LostState::No);
    harness.run(MINUTE);

    let mut config = Box::new(two_targets());
    config.groups.remove("a");
    config.resources.remove("a");
    harness.submit(Command::Reload { config }).unwrap();
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::TargetNotInService, "a"));
}

#[test]
fn a_takeover_announces_the_stop_of_a_target_that_it_has_not_observed() {
    let mut state = State::default();
    state.groups.entry("a".into()).or_default().stopped = true;
    let mut harness = Harness::with(two_targets(), true, state, LostState::No);

    let preview = harness.submit_with(Command::Takeover, true).unwrap().consequences.join("\n");
    assert!(preview.contains("a may be running, and will be stopped"), "{preview}");
}

#[test]
fn a_stop_from_a_restored_backup_is_announced_and_can_be_withdrawn() {
    let mut harness = Harness::new(two_targets());
    harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
    for target in ["a", "b"] {
        harness.submit(Command::Stop { target: target.to_owned() }).unwrap();
    }
    harness.run(MINUTE);

    harness.config.settings.manage = Some(false);
    harness.host("h0").active.insert("a".into());
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(MINUTE);

    let mut config = Box::new(two_targets());
    config.settings.manage = Some(true);
    let preview = harness.submit_with(Command::Reload { config: config.clone() }, true).unwrap().consequences;
    assert!(
        matches!(&preview[..], [only] if only.starts_with("a is running on h0, and will be stopped")),
        "{preview:?}"
    );

    assert!(harness.submit(Command::Start { target: "b".to_owned() }).is_err());
    harness.submit(Command::Start { target: "a".to_owned() }).unwrap();
    assert!(harness.submit(Command::Reload { config }).unwrap().consequences.is_empty());
    harness.run(MINUTE);
    assert!(harness.is_on("a", "h0") && !harness.is_on("b", "h1"));
}

#[test]
fn a_target_that_an_old_stop_unmounts_has_an_alert_until_an_operator_decides() {
    let stop = |target: &str| Command::Stop { target: target.to_owned() };
    for decision in [stop("a"), Command::Start { target: "a".to_owned() }] {
        let mut harness = Harness::new(two_targets());
        harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        harness.submit(stop("a")).unwrap();
        harness.submit(stop("b")).unwrap();
        harness.run(MINUTE);

        harness.host("h0").active.insert("a".into());
        for _ in 0..2 {
            harness.restart(harness.stored.clone(), LostState::No);
            harness.run(MINUTE);
            assert!(harness.has_alert(AlertKind::GroupDown, "a") && !harness.is_on("a", "h0"));
            assert!(!harness.has_alert(AlertKind::GroupDown, "b"));
        }

        for command in [decision, stop("a")] {
            harness.submit(command).unwrap();
            harness.run(MINUTE);
            assert!(!harness.has_alert(AlertKind::GroupDown, "a"));
        }
    }
}

#[test]
fn a_target_that_the_configuration_has_lost_together_with_its_hosts() {
    let whole = two_targets();
    let mut harness = Harness::new(whole.clone());
    harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
    harness.config.groups.clear();
    harness.config.resources.clear();
    harness.config.hosts.clear();
    harness.boot("h0");
    harness.boot("h1");
    for _ in 0..2 {
        harness.restart(harness.stored.clone(), LostState::No);
        harness.run(10 * MINUTE);
        assert!(harness.has_alert(AlertKind::TargetNotInService, "a"));
    }

    harness.config = whole;
    harness.restart(harness.stored.clone(), LostState::No);
    assert!(!harness.has_alert(AlertKind::TargetNotInService, "a"));
}

#[test]
fn a_standby_without_the_disk_of_a_dependent_target() {
    let mut config = two_targets();
    config.groups.remove("b");
    Arc::make_mut(config.groups.get_mut("a").unwrap()).members.push("b".into());
    let dependent = Arc::make_mut(config.resources.get_mut("b").unwrap());
    (dependent.parent, dependent.group) = (Some("a".into()), "a".into());

    let mut harness = Harness::new(config);
    harness.until("both run", |harness| harness.hosts["h0"].active.contains("b"));
    harness.host("h1").facts.insert("b".into(), ProbeFact::NoDevice);
    harness.until("the alert appears", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}

#[test]
fn a_standby_that_lacks_what_was_repaired_only_on_the_active_host() {
    for fact in [ProbeFact::NoDevice, ProbeFact::NoMountpoint] {
        let mut harness = Harness::new(two_targets());
        for host in ["h0", "h1"] {
            harness.host(host).facts.insert("a".into(), fact.clone());
        }
        harness.until("both run", |harness| harness.is_on("a", "h0") && harness.is_on("b", "h1"));
        harness.until("the alert appears", |harness| harness.has_alert(AlertKind::NoFailoverHost, "h0"));
    }
}

#[test]
fn a_standby_without_the_mount_point_of_a_target_in_a_pool() {
    for point in ["/mnt/ost", "/tank/ost"] {
        let text = format!(
            "{TWO_HOSTS}
resources: [{{name: tank, kind: heartbeat/ZFS, parameters: {{pool: tank}}, dependents: [ost]}},
            {{name: ost, kind: lustre/Lustre, parameters: {{target: tank/ost, mountpoint: {point}}}}}]
resource_groups: [{{root: tank, home_host: h0, failover_hosts: [h1]}}]"
        );
        let mut harness = Harness::new(load(&text, "test").unwrap().config);
        harness.host("h1").facts.insert("ost".into(), ProbeFact::NoMountpoint);
        harness.until("the target runs", |harness| harness.hosts["h0"].active.contains("ost"));
        harness.run(10 * MINUTE);
        assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"), "{point}");
    }
}

#[test]
fn a_standby_whose_own_target_has_the_same_mount_point_or_is_an_mgs_too() {
    let system = |name: &str, hosts: &str, point: &str, mgs: Option<&str>| {
        let (shared, is_mgs) =
            (mgs.map(|owner| format!("mgs: {owner}, ")).unwrap_or_default(), mgs.is_none());
        format!(
            "{{name: {name}, {shared}nids: {{h0: [10.0.0.1@tcp], h1: [10.0.0.2@tcp]}}, targets: [{{name: MDT0000, \
             mgs: {is_mgs}, hosts: [{hosts}], device: /dev/mapper/{name}, mountpoint: {point}}}]}}"
        )
    };

    for (point, mgs, has_alert) in
        [("/mnt/b", Some("a"), false), ("/mnt/a", Some("a"), true), ("/mnt/b", None, true)]
    {
        let systems = [system("a", "h0, h1", "/mnt/a", None), system("b", "h1, h0", point, mgs)].join(",");
        let text = format!("{TWO_HOSTS}\nfile_systems: [{systems}]");
        let mut harness = Harness::new(load(&text, "test").unwrap().config);
        harness.until("both run", |harness| {
            harness.is_on("a-MDT0000", "h0") && harness.is_on("b-MDT0000", "h1")
        });
        assert_eq!(harness.has_alert(AlertKind::NoFailoverHost, "h0"), has_alert, "{point} {mgs:?}");

        harness.crash("h0");
        harness.run(10 * MINUTE);
        assert_eq!(harness.is_on("a-MDT0000", "h1"), !has_alert, "{point} {mgs:?}: {:?}", harness.log);
        assert!(harness.is_on("b-MDT0000", "h1"));
    }
}

#[test]
fn a_follower_that_must_stay_apart_from_the_group_on_the_standby() {
    let mut config = pair();
    add_follower(&mut config, &["h1"]).apart_from.insert("pool2".into());
    add_group(&mut config, 2, "h1", &[]);

    let mut harness = Harness::new(config);
    harness.runs_on("h0", "h0");
    harness.run(MINUTE);
    assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"));
}

#[test]
fn a_follower_whose_companion_would_choose_a_host_that_it_cannot_use() {
    for (failover_hosts, has_alert) in [(["h1", "h2"], true), (["h2", "h1"], false)] {
        let mut config = pair();
        add_host(&mut config, 2);
        add_group(&mut config, 0, "h0", &failover_hosts);
        add_follower(&mut config, &failover_hosts).apart_from.insert("pool2".into());
        add_group(&mut config, 2, "h1", &[]);

        let mut harness = Harness::new(config);
        harness.runs_on("h0", "h0");
        harness.run(MINUTE);
        assert_eq!(harness.has_alert(AlertKind::NoFailoverHost, "h0"), has_alert, "{failover_hosts:?}");
    }
}

#[test]
fn a_follower_whose_companion_is_stopped_unmanaged_or_has_only_one_host() {
    for command in [
        Some(Command::Stop { target: "pool0".into() }),
        Some(Command::Unmanage { group: "pool0".into() }),
        None,
    ] {
        let case = format!("{command:?}");
        let mut config = pair();
        add_group(&mut config, 0, "h0", if command.is_some() { &["h1"] } else { &[] });
        add_follower(&mut config, &["h1"]);

        let mut harness = Harness::new(config);
        harness.runs_on("h0", "h0");
        if let Some(command) = command {
            harness.submit(command).unwrap();
        }
        harness.run(MINUTE);
        assert!(harness.has_alert(AlertKind::NoFailoverHost, "h0"), "{case}");
    }
}

#[test]
fn a_follower_must_be_able_to_use_each_host_that_its_companion_may_try() {
    for (follower_lacks_on, has_alert) in [(Some("h1"), true), (Some("h2"), true), (None, false)] {
        let mut config = pair();
        add_host(&mut config, 2);
        add_group(&mut config, 0, "h0", &["h1", "h2"]);
        add_follower(&mut config, &["h1", "h2"]);

        let mut harness = Harness::new(config);
        harness.host("h1").facts.insert("ost0".into(), ProbeFact::NoMountpoint);
        if let Some(host) = follower_lacks_on {
            harness.host(host).facts.insert("ost1".into(), ProbeFact::NoMountpoint);
        }
        harness.runs_on("h0", "h0");
        harness.run(MINUTE);
        assert_eq!(harness.has_alert(AlertKind::NoFailoverHost, "h0"), has_alert, "{follower_lacks_on:?}");
    }
}

#[test]
fn a_pool_that_has_vdevs_but_no_target_to_format() {
    let vdevs = ", vdevs: [{type: mirror, disks: [{device: /dev/mapper/a, serial: a1}, {device: /dev/mapper/b, serial: b1}]}]";
    for (vdevs, has_alert) in [(vdevs, true), ("", false)] {
        let text = format!(
            "{TWO_HOSTS}
file_systems:
- name: fs
  zpools: [{{name: meta, hosts: [h0, h1]{vdevs}}}]
  targets: [{{name: MDT0000, mgs: true, device: meta/mdt0}}]"
        );
        let mut harness = Harness::new(load(&text, "test").unwrap().config);
        harness.run(MINUTE);
        assert_eq!(harness.has_alert(AlertKind::TargetNotInService, "meta"), has_alert);
    }
}
