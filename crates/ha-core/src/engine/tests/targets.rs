//! Tests of file system targets: service nodes, and the hold during a job step.

use std::time::Duration;

use coordinatool_alert::Severity;
use coordinatool_ha_api::ids::{Epoch, ManagerRun, OperationId};
use coordinatool_ha_api::reasons::{Obstacle, WaitReason};
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::command::Command;
use coordinatool_ha_model::config::{Config, File, load_with};
use coordinatool_ha_model::file_system::device::DeviceName;
use coordinatool_ha_model::jobs::task::{Change, OfflineWork, Secrets};
use coordinatool_ha_model::protocol::{Action, ProbeFact, RUNS_TASKS, Unfinished};
use coordinatool_ha_model::state::State;

use super::harness::Harness;
use crate::engine::LostState;
use crate::engine::unconfigured_targets::has_target;

const MDT: &str = "fs-MDT0000";
const MINUTE: Duration = Duration::from_secs(60);

/// Returns three hosts and a file system with one target that has these extra YAML keys.
fn file_system(keys: &str) -> Config {
    let hosts = (0..3).map(|host| format!("- {{hostname: h{host}, fencing: [{{agent: fence_x}}]}}\n"));
    let text = format!(
        "name: fs\nnids: {{h0: [10.0.0.1@tcp], h1: [10.0.0.2@tcp], h2: [10.0.0.3@tcp]}}\n\
         targets: [{{name: MDT0000, mgs: true, {keys}}}]"
    );
    let files = [File { name: "fs.yaml".to_owned(), text }];
    load_with(&format!("hosts:\n{}", hosts.collect::<String>()), "ha.yaml", &files).unwrap().config
}

/// Starts a manager whose stored state lists these service NIDs for the target.
fn registered_at(nids: &[&str], hosts: &str) -> Harness {
    let service_nodes = [(MDT.to_owned(), nids.iter().map(ToString::to_string).collect())].into();
    let config = file_system(&format!("device: /dev/mapper/m, hosts: [{hosts}]"));
    let mut harness = Harness::with(config, true, State { service_nodes, ..State::default() }, LostState::No);
    harness.until("the target is running on its home host", |harness| harness.is_on(MDT, "h0"));
    harness
}

fn starts(harness: &Harness) -> Vec<&str> {
    harness.log.iter().filter_map(|line| line.strip_prefix("start fs-MDT0000 ")).collect()
}

#[test]
fn stored_service_nodes_decide_the_failover_of_the_mgs_itself() {
    let mut harness = registered_at(&["10.0.0.1@tcp", "10.0.0.3@tcp"], "h0, h1, h2");
    harness.crash("h0");
    harness.until("the target has failed over", |harness| harness.is_on(MDT, "h2"));
    assert_eq!(starts(&harness), ["h0", "h2"]);
}

#[test]
fn a_target_does_not_return_to_a_host_that_has_booted_with_a_wrong_nid() {
    let mut harness = registered_at(&["10.0.0.1@tcp", "10.0.0.2@tcp"], "h0, h1");
    harness.crash("h0");
    harness.boot("h0");
    harness.host("h0").version = RUNS_TASKS;
    harness.host("h0").nids = Some("10.9.9.9@tcp");
    harness.restart(harness.stored.clone(), LostState::No);
    harness.run(MINUTE);
    assert_eq!(starts(&harness), ["h0", "h1"]);
}

#[test]
fn without_another_service_node_the_target_stays_down_with_an_alert() {
    let mut harness = registered_at(&["10.0.0.1@tcp"], "h0, h1");
    harness.crash("h0");
    harness.run(MINUTE);
    assert_eq!(starts(&harness), ["h0"]);
    let waits = harness.waits(MDT);
    let [WaitReason::NoHost { obstacles, .. }] = &waits[..] else { panic!("{waits:?}") };
    let obstacle = Obstacle::NotServiceNode { host: "h1".into(), target: MDT.to_owned() };
    assert!(obstacles.contains(&obstacle), "{waits:?}");
}

#[test]
fn a_target_without_any_service_node_is_started_and_raises_a_critical_alert() {
    let alerts = registered_at(&["10.9.9.9@tcp"], "h0, h1").status().alerts;
    let found = alerts.iter().find(|alert| alert.object == MDT && alert.severity == Severity::Critical);
    assert!(found.is_some_and(|alert| alert.text.contains("only at 10.9.9.9@tcp")), "{alerts:#?}");
}

#[test]
fn a_target_does_not_fail_over_to_a_copy_of_its_disk() {
    let mut harness = Harness::new(file_system("device: /dev/mapper/m, hosts: [h0, h1], serial: s1"));
    harness.until("the target is running on its home host", |harness| harness.is_on(MDT, "h0"));

    // Only the probe before the start can show the copy in time.
    harness.host("h1").facts.insert(MDT.into(), ProbeFact::Serial("copy".to_owned()));
    harness.crash("h0");
    harness.run(2 * MINUTE);
    assert_eq!(starts(&harness), ["h0"]);
    assert!(harness.has_alert(AlertKind::GroupDown, MDT), "{:#?}", harness.status().alerts);

    harness.host("h1").facts.clear();
    harness.run(2 * MINUTE);
    assert_eq!(starts(&harness), ["h0"], "a serial that cannot be read is no reason to trust the disk");

    harness.host("h1").facts.insert(MDT.into(), ProbeFact::Serial("s1".to_owned()));
    harness.run(2 * MINUTE);
    assert!(harness.is_on(MDT, "h1"), "{:?}", harness.waits(MDT));
}

#[test]
fn a_copy_that_appears_during_the_start_raises_an_alert() {
    let mut harness = Harness::new(file_system("device: /dev/mapper/m, hosts: [h0, h1], serial: s1"));
    harness.host("h0").facts_from_start.insert(MDT.into(), ProbeFact::Serial("copy".to_owned()));
    harness.until("the target is running on its home host", |harness| harness.is_on(MDT, "h0"));
    assert!(harness.has_alert(AlertKind::TargetNotInService, MDT), "{:#?}", harness.status().alerts);
}

#[test]
fn a_target_with_a_new_name_for_its_disk_is_still_configured() {
    let mut harness = Harness::new(file_system("device: /dev/disk/by-label/m, hosts: [h0, h1]"));
    harness.until("the target is running on its home host", |harness| harness.is_on(MDT, "h0"));

    let config = Box::new(file_system("device: /dev/disk/by-id/wwn-1, hosts: [h0, h1]"));
    harness.submit(Command::Reload { config }).unwrap();
    harness.run(MINUTE);
    assert_eq!(starts(&harness), ["h0"]);
    assert!(!harness.has_alert(AlertKind::TargetNotInService, MDT), "{:#?}", harness.status().alerts);
}

#[test]
fn a_reload_does_not_lift_the_hold_of_a_running_e2fsck() {
    for after in [
        "device: /dev/mapper/m, hosts: [h0, h1]",
        "device: /dev/mapper/m, hosts: [h0, h1], serial: other",
        "device: /dev/mapper/alias, hosts: [h0, h1]",
        "device: /dev/mapper/m, hosts: [h1, h2]",
    ] {
        let mut harness = Harness::new(file_system("device: /dev/mapper/m, hosts: [h0, h1], serial: s1"));
        assert!(starts(&harness).is_empty());
        let device = DeviceName { serial: "s1".to_owned(), path: "/dev/mapper/m".to_owned() };
        let check =
            Change::Offline { device, label: MDT.to_owned(), work: OfflineWork::Check { repair: true } };
        let resource = check.operation("job", &Secrets::new()).resource;
        let order = OperationId { epoch: Epoch(1), run: ManagerRun(0), number: 1 };
        harness.host("h0").unfinished.push(Unfinished {
            order,
            resource,
            action: Action::Change,
            outcome: None,
        });
        harness.run(MINUTE);
        harness.submit(Command::Reload { config: Box::new(file_system(after)) }).unwrap();
        harness.run(MINUTE);
        harness.restart(harness.engine.state().clone(), LostState::No);
        harness.run(MINUTE);
        assert!(starts(&harness).is_empty(), "{after}: {:?}", harness.log);
        harness.end("h0", 0);
        harness.until("the target starts after e2fsck has exited", |harness| starts(harness).len() == 1);
    }
}

#[test]
fn a_mounted_target_that_is_not_in_service_does_not_prevent_a_fencing() {
    let keys = "device: /dev/mapper/m, hosts: [h0, h1]}, \
                {name: OST0000, device: /dev/mapper/o, hosts: [h0, h1], serial: s1, format: true";
    let mut harness = Harness::new(file_system(keys));
    harness.host("h0").active.insert("fs-OST0000".into());
    harness.restart(harness.stored.clone(), LostState::No);
    harness.until("the MDT is running on its home host", |harness| harness.is_on(MDT, "h0"));
    harness.run(MINUTE);

    harness.host("h0").silent = true;
    harness.until("the MDT has failed over", |harness| harness.is_on(MDT, "h1"));
}

#[test]
fn a_target_is_configured_also_if_its_resource_has_another_name() {
    let hosts = "hosts:\n- {hostname: h0, resources: {meta: {kind: lustre/Lustre, parameters: {target: /dev/m, mountpoint: /m}}}}";
    let text = "name: fs\ntargets: [{name: MDT0000, mgs: true, resource: meta}]".to_owned();
    let config = load_with(hosts, "ha.yaml", &[File { name: "fs.yaml".to_owned(), text }]).unwrap().config;
    assert!(has_target(&config, MDT) && !has_target(&config, "fs-OST0000"));
}
