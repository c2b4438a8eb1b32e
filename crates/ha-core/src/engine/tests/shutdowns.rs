//! Tests of hosts that an administrator shuts down or reboots.

use std::time::Duration;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::reasons::WaitReason;
use coordinatool_ha_api::status::{AlertKind, HostState, Phase};
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Host, load};
use coordinatool_ha_model::fencing::DeviceAnswer;
use coordinatool_ha_model::jobs::order::JobOrder;
use coordinatool_ha_model::protocol::FromAgent;

use super::harness::{Harness, pair};

/// Simulates an orderly shutdown: the agent exits once the manager allows it, and then the kernel stops.
pub(super) fn shut_down(harness: &mut Harness, host: &str) {
    harness.receive_from(host, FromAgent::Leaving);
    let id = host.to_owned();
    harness.until("the agent is allowed to exit", |harness| harness.hosts[&*id].refuses);
    harness.crash(host);
    harness.host(host).refuses = false;
}

fn fencings(harness: &Harness) -> usize {
    harness.calls.iter().filter(|call| call.starts_with("off")).count()
}

#[test]
fn an_orderly_shutdown_moves_groups_without_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.log.clear();
    shut_down(&mut harness, "h1");
    harness.runs_on("h0", "h0");
    assert_eq!(harness.log, ["stop ost1 h1", "stop pool1 h1", "start pool1 h0", "start ost1 h0"]);
    assert_eq!(harness.host_status("h1").state, HostState::Off);
    harness.run(Duration::from_secs(200));
    // Resources seen stopped during the shutdown need no further proof from h1 for the next start.
    harness.host("h0").active.remove("ost1");
    harness.until("ost1 is restarted", |harness| harness.hosts["h0"].active.contains("ost1"));
    assert_eq!((fencings(&harness), harness.calls.len()), (0, 0), "{:?}", harness.calls);
    harness.boot("h1");
    harness.until("h1 is connected again", |harness| harness.host_status("h1").state == HostState::Connected);
    harness.submit(Command::Failback { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h1");
}

#[test]
fn groups_wait_for_their_host_during_shutdown_wait() {
    let mut config = pair();
    config.settings.shutdown_wait = Duration::from_secs(600);
    let mut harness = Harness::at_home(config);
    shut_down(&mut harness, "h1");
    harness.run(Duration::from_secs(300));
    assert_eq!(harness.group("pool1").phase, Phase::Planned);
    let waits = harness.waits("pool1");
    assert!(
        matches!(&waits[0], WaitReason::HostMayReturn { host, .. } if host.as_str() == "h1"),
        "{waits:?}"
    );
    harness.boot("h1");
    harness.runs_on("h0", "h1");
    // The group fails over once `shutdown_wait` has expired.
    shut_down(&mut harness, "h1");
    harness.run(Duration::from_secs(590));
    assert_eq!(harness.group("pool1").phase, Phase::Planned);
    harness.runs_on("h0", "h0");
    assert_eq!(fencings(&harness), 0);
}

/// Once the kernel responds again, any resource could be running on the host. Its agent gets time to start.
#[test]
fn a_reboot_ends_the_proofs_from_a_shutdown() {
    let mut harness = Harness::at_home(pair());
    shut_down(&mut harness, "h1");
    harness.runs_on("h0", "h0");
    harness.run(Duration::from_secs(30));
    harness.host("h1").alive = true;
    harness.host("h1").refuses = true;
    harness.run(Duration::from_secs(30));
    harness.log.clear();
    harness.host("h0").active.remove("ost1");
    harness.run(Duration::from_secs(60));
    assert!(!harness.log.contains(&"start ost1 h0".to_owned()), "{:?}", harness.log);
    assert_eq!(fencings(&harness), 0);
    harness.boot("h1");
    harness.runs_on("h0", "h0");
}

/// A hanging stop does not end when the agent exits.
#[test]
fn the_agent_is_not_released_while_a_stop_hangs() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").hung.insert(("stop", "ost1".into()));
    harness.receive_from("h1", FromAgent::Leaving);
    harness.run(Duration::from_secs(60));
    assert!(
        !harness.hosts["h1"].refuses && !harness.log.contains(&"start pool1 h0".to_owned()),
        "{:?}",
        harness.log
    );
    // Eventually the service manager kills the agent, and the host goes down.
    harness.crash("h1");
    harness.run(Duration::from_secs(40));
    assert_eq!(fencings(&harness), 0, "h1 must not be fenced during the shutdown grace period");
    harness.runs_on("h0", "h0");
}

#[test]
fn the_agent_down_alert_announces_the_fencing() {
    let mut harness = Harness::at_home(pair());
    harness.host("h1").refuses = true;
    harness.cut("h1");
    harness.run(Duration::from_secs(1));
    let alert = harness.status().alerts.into_iter().find(|alert| alert.object == "h1").unwrap();
    assert_eq!(alert.kind, AlertKind::AgentDown);
    assert!(
        alert.text.contains("unless the agent is back within 30 s, the host will be powered off"),
        "{alert:?}"
    );
    assert!(alert.text.contains("pool1"), "{alert:?}");
}

#[test]
fn a_site_shutdown_does_not_take_a_watchdog_reset_for_a_power_off() {
    let mut config = pair();
    let h1 = Host { self_protection: Some(Duration::from_secs(10)), ..(*config.hosts["h1"]).clone() };
    config.hosts.insert("h1".into(), h1.into());
    let mut harness = Harness::at_home(config);
    harness.host("h1").watchdog_ms = Some(15_000);
    harness.cut("h1");
    harness.runs_on("h0", "h1");
    harness.run(Duration::from_secs(5));

    // The host hangs and cannot be fenced, so its watchdog resets it. It then takes long to boot.
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no route to the BMC".to_owned()));
    harness.host("h1").silent = true;
    harness.host("h1").active.clear();
    harness.until("the watchdog has fired", |it| it.engine.relies_on_watchdog(&"h1".into()));

    let order = Box::new(JobOrder::ShutDownSite { except: vec!["h0".into()] });
    let id = harness.submit(Command::Jobs { order, config: None }).unwrap().command.unwrap();
    let progress = |it: &Harness| it.engine.command_status(id).unwrap().progress;
    harness.run(Duration::from_secs(30));
    assert!(matches!(progress(&harness), Progress::Running { .. }), "{:?}", progress(&harness));

    harness.device_answers.clear();
    harness.crash("h1");
    harness.until("the site is shut down", |it| matches!(progress(it), Progress::Done { .. }));
}

#[test]
fn a_site_shutdown_accepts_an_operators_confirmation_last() {
    let mut harness = Harness::at_home(pair());
    harness.device_answers.insert("h1".into(), DeviceAnswer::Failed("no route to the BMC".to_owned()));
    harness.crash("h1");
    harness.until("h1 is lost", |it| it.host_status("h1").state == HostState::Lost);
    harness.run(Duration::from_secs(30));
    harness.submit(Command::ConfirmOff { host: "h1".into() }).unwrap();
    harness.runs_on("h0", "h0");

    let order = Box::new(JobOrder::ShutDownSite { except: Vec::new() });
    let id = harness.submit(Command::Jobs { order, config: None }).unwrap().command.unwrap();
    let open_jobs = |it: &Harness| -> Vec<String> {
        let jobs = it.engine.state().jobs[&id].jobs.iter();
        jobs.filter(|job| job.end.is_none()).map(|job| job.object.clone()).collect()
    };
    harness.run(Duration::from_secs(20));
    assert_eq!(open_jobs(&harness), ["h0", "h1"], "h1 must still be shut down if it returns now");

    harness.crash("h0");
    harness.until("the site is shut down", |it| {
        matches!(it.engine.command_status(id).unwrap().progress, Progress::Done { .. })
    });
}

#[test]
fn a_file_system_stops_although_another_host_has_a_record_of_starting_a_target() {
    let text = "
cluster: {check_service_nodes: false}
hosts: [{hostname: h0, fencing: [{agent: fence_x}]}, {hostname: h1, fencing: [{agent: fence_x}]}]
resources:
- {name: pool, kind: x/y, dependents: [ost]}
- {name: ost, kind: lustre/Lustre, parameters: {target: /dev/mapper/o, mountpoint: /mnt/o}}
resource_groups: [{root: pool, home_host: h1, failover_hosts: [h0]}]
file_systems:
- name: fs
  targets:
  - {name: MDT0000, mgs: true, device: /dev/mapper/m, hosts: [h0, h1]}
  - {name: OST0000, resource: ost}
";
    let mut harness = Harness::new(load(text, "test").unwrap().config);
    harness.until("the OST runs", |it| it.is_on("pool", "h1"));

    // The agent was killed before it had stored the end of an earlier stop.
    harness.host("h0").started.insert("ost".into());
    harness.restart_agent("h0");
    harness.run(Duration::from_secs(60));

    let order = Box::new(JobOrder::Stop("fs".into()));
    let id = harness.submit(Command::Jobs { order, config: None }).unwrap().command.unwrap();
    let progress = |it: &Harness| it.engine.command_status(id).unwrap().progress;
    harness.until("the file system has stopped", |it| matches!(progress(it), Progress::Done { .. }));
    assert!(harness.host("h0").started.is_empty());
}
