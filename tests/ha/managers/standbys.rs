//! Tests the standbys' checks of themselves, and etcd's users.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use harness::ha::{Fencing, Status};

use super::*;
use crate::problems::{AlertKind, Alerts};

fn write_secret(path: &Path, secret: &str) {
    fs::write(path, secret).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o600)).unwrap();
}

#[test]
fn a_standby_without_a_fence_agent_or_secret_is_reported_until_it_is_repaired() {
    let mut site = Site::pair().start();
    let cluster = &mut site.cluster;
    let secret = cluster.directory().join("bmc-password");
    let device = format!(
        "  - {{agent: fence_rack, parameters: {{dir: {}}}, secrets: {{password: {}}}}}",
        cluster.directory().display(),
        secret.display()
    );
    cluster.install_fence_agent("fence_rack");
    write_secret(&secret, "hunter2");
    cluster.reshape(|shape| shape.hosts[1].1 = Fencing::Yaml(device));
    run_ok(cluster, &["reload", "-y"]);
    let standby = cluster.address().to_owned();

    cluster.remove_fence_agent("fence_rack");
    let status = wait_unready_standbys(cluster, 2);
    assert!(status.alert_texts(&standby).contains("fence_rack"), "{:?}", status.alerts);
    assert!(run_ok(cluster, &["status"]).contains("(standby, not ready)"));
    let metrics = cluster.ask_as("m0", "GET", "/metrics", "").unwrap().body;
    assert!(metrics.contains("lustre_ha_standbys_not_ready 2"), "{metrics}");
    cluster.install_fence_agent("fence_rack");
    wait_unready_standbys(cluster, 0);

    fs::remove_file(&secret).unwrap();
    let status = wait_unready_standbys(cluster, 2);
    assert!(status.alert_texts(&standby).contains("bmc-password"), "{:?}", status.alerts);
    write_secret(&secret, "hunter2");
    cluster.wait("the alert has ended", |status| !status.has_any_alert(&standby));
}

fn wait_unready_standbys(cluster: &Cluster, count: usize) -> Status {
    cluster.wait(&format!("{count} standbys are not ready"), |status| {
        status.alerts.iter().filter(|alert| alert.kind == AlertKind::StandbyNotReady.name()).count() == count
    })
}

/// The first manager has no certificate that the agents accept, so it reaches etcd but no agent.
#[test]
fn a_leader_that_never_reached_an_agent_hands_over_and_is_reported_as_a_standby() {
    let Some(mut site) = Site::in_networks() else { return };
    let foreign = site.cluster.directory().join("foreign-tls").display().to_string();
    for arguments in [&["init", "--name", "other"][..], &["issue", "stranger", "--role", "manager"]] {
        run_ok(&site.cluster, &[&["ca"], arguments, &["--dir", &foreign]].concat());
    }
    site.etcd.start();
    site.cluster.start_agents();
    let mut command = std::process::Command::new(site.cluster.program("coordinatool"));
    command.env(harness::TEST_VARIABLE, site.cluster.directory());
    command.args(["ha-manager", "--advertise", "stranger", "--tls-name", "stranger", "--tls-dir", &foreign]);
    command.arg("--config").arg(site.cluster.configuration()).arg("--manage-resources");
    command.arg("--socket").arg(site.cluster.socket_as("stranger"));
    command.arg("--state-dir").arg(site.cluster.manager_state("stranger"));
    command.arg("--statefile").arg(site.cluster.directory().join("none"));
    let _stranger = harness::Process::spawn("stranger", command, &site.cluster.manager_log_as("stranger"));
    site.cluster.wait_until("the first manager leads", |cluster| cluster.try_status("stranger").is_some());

    site.cluster.start_manager();
    site.cluster.wait_until("the second manager leads and reports the first", |cluster| {
        cluster.try_status("manager").is_some_and(|status| {
            status.has_alert("stranger", AlertKind::StandbyNotReady)
                && status.alert_texts("stranger").contains("h0")
        })
    });
    site.wait_running();
}

#[test]
fn managers_follow_when_authentication_is_enabled_and_the_password_changes() {
    let mut site = Site::pair();
    let file = site.cluster.directory().join("etcd-password");
    write_secret(&file, "first-secret\n");
    site.cluster.reshape(|shape| {
        *shape = shape.clone().set("etcd_user", "ha").set("etcd_password_file", file.to_str().unwrap());
    });
    site.etcd.arguments = vec!["--bcrypt-cost=4".into()];
    let mut site = site.start();
    for command in [
        "user add root:root",
        "user grant-role root root",
        "user add ha:first-secret",
        "role add ha",
        "role grant-permission ha --prefix readwrite /coordinatool/lustre/",
        "user grant-role ha ha",
        "auth enable",
    ] {
        site.etcd.ctl(&command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    run_ok(&site.cluster, &["stop", "g0"]);

    write_secret(&file, "second-secret\n");
    for command in ["user delete ha", "user add ha:second-secret", "user grant-role ha ha"] {
        site.etcd
            .ctl(&["--user", "root:root"].into_iter().chain(command.split(' ')).collect::<Vec<_>>())
            .unwrap();
    }
    let epoch = site.cluster.status().epoch;
    site.cluster.manager("m0").terminate(harness::wait_limit());
    site.wait_epoch_after(epoch);
    run_ok(&site.cluster, &["start", "g0"]);
    for name in MANAGERS {
        assert!(!read(site.cluster.manager_log_as(name)).contains("-secret"));
    }
}
