//! Tests that a standby takes over without interrupting operators.

use std::time::Instant;

use serde_json::json;

use super::*;
use crate::problems::{AlertKind, Alerts};

#[test]
fn the_ha_leader_the_etcd_leader_and_a_server_die_together() {
    let Some(mut site) = Site::in_networks() else { return };
    let tls = site.cluster.directory().join("etcd-tls");
    let server = ["issue", "etcd", "--role", "server", "--also", site.cluster.address()];
    for arguments in [&["init", "--name", "etcd"][..], &server, &["issue", "manager", "--role", "manager"]] {
        run_ok(&site.cluster, &[&["ca"], arguments, &["--dir", tls.to_str().unwrap()]].concat());
    }
    site.cluster.reshape(|shape| {
        drop(shape.settings.insert("etcd_certificate".into(), format!("{}/manager.crt", tls.display())))
    });
    site.etcd.tls = Some(tls);
    site.cluster.use_etcd(&site.etcd.urls());
    let mut site = site.start();
    let all = [0, 1, 2].map(|manager| site.api(manager)).join(",");
    let standby = site.api(1);
    let Site { cluster, etcd } = &mut site;
    let alice = cluster.certificates().join("alice.crt");
    let remote = |cluster: &Cluster, server: &str, command| {
        run_ok(cluster, &["--server", server, "--certificate", alice.to_str().unwrap(), command])
    };

    remote(cluster, &standby, "clear");
    assert!(cluster.halo(&["manage", "g0"]).status.success());
    let by = |kind| cluster.events().into_iter().find(|event| event.event == kind).unwrap().by;
    assert!(
        by("clear").contains("alice") && by("manage").ends_with("(through a standby)"),
        "{:?}",
        cluster.events()
    );
    assert!(cluster.ask("GET", "/metrics", "").body.contains("lustre_ha_leader 0"));

    let member = etcd.leader();
    let before = starts_and_stops(cluster);
    let died = Instant::now();
    member.freeze();
    cluster.manager("m0").kill();
    cluster.link("h2").cut();
    assert!(remote(cluster, &all, "status").contains("Cluster lustre: managed"));
    cluster.wait_placed(&[("g2", "h3")]);
    // docs/reference/ha-performance.md promises two leases and 5 s more than a single manager's failover.
    // Allow twice that for a busy machine.
    println!("g2 runs again after {:?}", died.elapsed());
    assert!(died.elapsed().as_secs() < 2 * (2 * 3 + 5 + 4));
    assert_eq!((cluster.fenced(), starts_and_stops(cluster)), (vec!["h2 off".to_owned()], before + 2));
    let status = cluster.wait("an alert reports the frozen etcd member", |status| {
        status.has_alert("cluster", AlertKind::EtcdWarning)
    });
    assert!(status.alert_texts("cluster").contains("does not respond"), "{:?}", status.alerts);
}

#[test]
fn a_move_and_the_configuration_outlive_the_leader() {
    let mut site = Site::pair().start();
    let cluster = &mut site.cluster;
    cluster.reshape(|shape| shape.groups.push(GroupShape::new("new", "h0", &[])));
    cluster.pause_agent("h0");
    let command = cluster.order("groups/g0/move", &json!({"to": "h1"})).unwrap();
    cluster.manager("m0").kill();
    cluster.resume_agent("h0");
    assert!(run_ok(cluster, &["wait", &command.to_string()]).ends_with("done\n"));
    assert_eq!(cluster.wait_placed(&[("g0", "h1")]).groups.len(), 2);
    run_ok(cluster, &["reload", "-y"]);
    cluster.wait_placed(&[("new", "h0")]);
}

#[test]
fn one_manager_becomes_three() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&PAIR);
    run_ok(&cluster, &["unmanage", "g1"]);
    cluster.stop_manager();
    let before = starts_and_stops(&cluster);
    let mut site = Site::new(cluster, 1);
    site.etcd.start();
    // Start in the wrong order, so that a manager without the state leads first.
    site.join(0);
    site.cluster.start_manager();
    let status = site.cluster.wait_placed(&PAIR);
    site.join(1);
    site.cluster.stop_manager();
    site.join(2);
    site.wait_epoch_after(status.epoch);
    site.cluster.wait_placed(&PAIR);
    let status = site.cluster.wait("the cluster has no alert", |status| !status.has_any_alert("cluster"));
    assert!(!status.group("g1").managed, "{status:?}");
    assert_eq!(starts_and_stops(&site.cluster), before);
}
