//! Tests an etcd that is restored from an old snapshot, full, or down.

use serde_json::json;

use super::*;
use crate::problems::{AlertKind, Alerts, has_alert};

/// After the snapshot, a group moves to a host that the old configuration did not list for it. That host is
/// unreachable when the snapshot is restored.
#[test]
fn an_old_snapshot_with_the_same_epoch_is_detected_by_the_managers() {
    let Some(mut site) = Site::in_networks().map(Site::start) else { return };
    let Site { cluster, etcd } = &mut site;
    etcd.save();
    cluster
        .reshape(|shape| (shape.groups[0].home, shape.groups[0].failover) = ("h3".into(), vec!["h0".into()]));
    run_ok(cluster, &["reload", "-y"]);
    run_ok(cluster, &["move", "g0", "--to", "h3"]);
    let before = starts_and_stops(cluster);
    etcd.members.clear();
    cluster.link("h3").cut();
    etcd.restore();
    cluster.wait("an alert reports the etcd rollback", |status| {
        has_alert(cluster, "cluster", AlertKind::EtcdWentBack)
            && status.seen("g0", "h3") == "unknown"
            && status.is_connected("h0")
    });
    assert!(run_ok(cluster, &["status"]).contains("-> ctool ha takeover"));
    cluster.settle();
    assert_eq!((starts_and_stops(cluster), cluster.fenced()), (before, vec![]));

    cluster.link("h3").mend();
    cluster.wait_placed(&[("g0", "h3")]);
    assert_resumes_after_takeover(cluster);
}

#[test]
fn an_old_snapshot_with_an_older_epoch_is_detected_by_the_agents() {
    let mut site = Site::pair().start();
    site.etcd.save();
    let epoch = site.cluster.status().epoch;
    site.cluster.manager("m0").terminate(harness::wait_limit());
    site.wait_epoch_after(epoch);
    site.wait_running();
    run_ok(&site.cluster, &["stop", "g0"]);
    for name in MANAGERS {
        site.cluster.manager(name).kill();
        std::fs::remove_dir_all(site.cluster.manager_state(name)).unwrap();
    }
    site.etcd.restore();
    site.join(2);
    let cluster = &site.cluster;
    let status = cluster.wait("g0 is stopped and an alert reports the etcd rollback", |status| {
        status.group("g0").phase == "stopped" && status.has_alert("cluster", AlertKind::EtcdWentBack)
    });
    assert!(
        status.alert_texts("cluster").contains("etcd has lost data: the agent on h"),
        "{:?}",
        status.alerts
    );
    assert!(status.epoch > epoch + 1, "{status:?}");
    cluster.settle();
    assert!(!cluster.is_active("g0", "h0"));
    assert_resumes_after_takeover(cluster);
}

fn assert_resumes_after_takeover(cluster: &Cluster) {
    // Each manager with an even newer copy of the state writes it to etcd, which requires another
    // confirmation.
    cluster.stop_group_by_hand("g1");
    cluster.wait_until("g1 is restarted after the takeover is confirmed", |cluster| {
        if has_alert(cluster, "cluster", AlertKind::EtcdWentBack) {
            cluster.client(&["takeover", "-y"]);
        }
        cluster.is_placed("g1", "h1")
    });
}

#[test]
fn a_full_etcd_raises_an_alert_and_stops_no_resource() {
    let mut site = Site::pair();
    site.etcd.arguments = vec!["--quota-backend-bytes=3000000".into()];
    let site = site.start();
    let Site { cluster, etcd } = &site;
    let fill = || etcd.ctl(&["put", "other", &"x".repeat(100_000)]);

    // The space that a write takes depends on when etcd commits it, so measure the database.
    while etcd.database_bytes() < 1_600_000 {
        fill().unwrap();
    }
    cluster.wait("an alert reports that half of the quota is used", |status| {
        status.has_alert("cluster", AlertKind::EtcdWarning)
            && status.alert_texts("cluster").contains("of its quota")
    });
    while fill().is_ok() {}
    let before = starts_and_stops(cluster);
    cluster.stop_by_hand("g1c");
    cluster.wait("an alert reports that etcd is full", |status| {
        status.has_alert("cluster", AlertKind::StateNotStored) && status.runs_on("g0", "h0")
    });
    assert!(
        cluster.order("stop", &json!({"target": "g0"})).unwrap_err().1.contains("exceeded its storage quota")
    );
    assert_eq!(starts_and_stops(cluster), before);

    let read: harness::Value = serde_json::from_str(&etcd.ctl(&["get", "x", "-w", "json"]).unwrap()).unwrap();
    for command in [
        &["compact", "--physical", &read["header"]["revision"].to_string()][..],
        &["defrag"],
        &["alarm", "disarm"],
    ] {
        etcd.ctl(command).unwrap();
    }
    cluster.wait_placed(&PAIR);
}

#[test]
fn a_standby_detaches_from_etcd_and_attaches_again() {
    let mut site = Site::pair();
    // Make the snapshot large enough to be stored in several parts.
    let padding = (0..4).map(|number| (format!("pad{number}"), "x".repeat(30_000)));
    site.cluster.reshape(|shape| shape.groups[0].parameters.extend(padding));
    let mut site = site.start();
    let Site { cluster, etcd } = &mut site;
    assert!(
        etcd.ctl(&["get", "--prefix", "--keys-only", "/coordinatool/lustre/base/"]).unwrap().contains("/001")
    );
    run_ok(cluster, &["unmanage", "g0"]);
    cluster.wait_until("the standby's copy has the change", |cluster| {
        read(cluster.manager_state("manager").join("state")).contains(r#""unmanaged":true"#)
    });
    etcd.members.clear();
    cluster.wait("an alert reports that etcd is down", |status| {
        status.has_alert("cluster", AlertKind::StateNotStored) && status.runs_on("g1", "h1")
    });

    run_ok(cluster, &["etcd", "detach", "-y"]);
    cluster.wait("the standby leads without etcd", |status| {
        has_alert(cluster, "cluster", AlertKind::EtcdDetached)
            && status.runs_on("g1", "h1")
            && status.is_connected("h0")
    });
    etcd.start();
    run_ok(cluster, &["stop", "g1"]);

    run_ok(cluster, &["etcd", "attach", "-y"]);
    let status = cluster.wait("all managers have rejoined and the cluster has no alert", |status| {
        status.managers.len() == 3
            && status.group("g1").stopped_by_operator
            && status.group("g1").phase == "stopped"
            && !status.has_any_alert("cluster")
    });
    assert!(!status.group("g0").managed, "{status:?}");
    run_ok(cluster, &["start", "g1"]);
}
