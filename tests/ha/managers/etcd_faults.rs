//! etcd goes back, fills up, and is gone.

use serde_json::json;

use super::*;

/// A group has gone to a host that yesterday's configuration did not have for it, and that is out of reach now.
#[test]
fn yesterdays_snapshot_with_the_same_epoch_is_found_by_the_copies() {
    let Some(mut site) = Site::in_networks().map(Site::start) else { return };
    let Site { cluster, etcd } = &mut site;
    etcd.save();
    cluster
        .reshape(|shape| (shape.groups[0].home, shape.groups[0].failover) = ("h3".into(), vec!["h0".into()]));
    said(cluster, &["reload", "-y"]);
    said(cluster, &["move", "g0", "--to", "h3"]);
    let before = acts(cluster);
    etcd.members.clear();
    cluster.link("h3").cut();
    etcd.restore();
    cluster.wait("it says why", |status| {
        status.has_alert("cluster", "etcd went back")
            && status.seen("g0", "h3") == "unknown"
            && status.is_connected("h0")
    });
    assert!(said(cluster, &["status"]).contains("-> coordinatool-client ha takeover"));
    cluster.settle();
    assert_eq!((acts(cluster), cluster.fenced()), (before, vec![]));

    cluster.link("h3").mend();
    cluster.wait_placed(&[("g0", "h3")]);
    resumes(cluster);
}

#[test]
fn yesterdays_snapshot_with_an_older_epoch_is_found_by_the_agents() {
    let mut site = Site::pair().start();
    site.etcd.save();
    let epoch = site.cluster.status().epoch;
    site.cluster.manager("m0").terminate(harness::patience());
    site.wait_epoch_after(epoch);
    site.wait_running();
    said(&site.cluster, &["stop", "g0"]);
    for name in MANAGERS {
        site.cluster.manager(name).kill();
        std::fs::remove_dir_all(site.cluster.manager_state(name)).unwrap();
    }
    site.etcd.restore();
    site.join(2);
    let cluster = &site.cluster;
    let status = cluster.wait_phase(&["g0"], "stopped");
    assert!(
        status.has_alert("cluster", "etcd went back: the agent of h") && status.epoch > epoch + 1,
        "{status:?}"
    );
    cluster.settle();
    assert!(!cluster.is_active("g0", "h0"));
    resumes(cluster);
}

fn resumes(cluster: &Cluster) {
    // Each manager whose copy knows still more brings that in, and has it confirmed again.
    cluster.stop_group_by_hand("g1");
    cluster.wait_until("it goes on once that is confirmed", |cluster| {
        if cluster.try_status("manager").is_some_and(|status| status.has_alert("cluster", "went back")) {
            cluster.client(&["takeover", "-y"]);
        }
        cluster.is_placed("g1", "h1")
    });
}

#[test]
fn a_full_etcd_is_warned_of_and_stops_nothing() {
    let mut site = Site::pair();
    site.etcd.arguments = vec!["--quota-backend-bytes=3000000".into()];
    let site = site.start();
    let Site { cluster, etcd } = &site;
    let fill = || etcd.ctl(&["put", "other", &"x".repeat(100_000)]);
    (0..16).for_each(|_| drop(fill().unwrap()));
    cluster.wait("half of it is used", |status| status.has_alert("cluster", "of its quota"));
    while fill().is_ok() {}
    let before = acts(cluster);
    cluster.stop_by_hand("g1c");
    cluster.wait("it says why", |status| {
        status.has_alert("cluster", "etcd is full") && status.runs_on("g0", "h0")
    });
    assert!(cluster.order("stop", &json!({"target": "g0"})).unwrap_err().1.contains("etcd is full"));
    assert_eq!(acts(cluster), before);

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
fn a_standby_goes_on_without_etcd_and_comes_back() {
    let mut site = Site::pair();
    // A snapshot of several parts.
    let padding = (0..4).map(|number| (format!("pad{number}"), "x".repeat(30_000)));
    site.cluster.reshape(|shape| shape.groups[0].parameters.extend(padding));
    let mut site = site.start();
    let Site { cluster, etcd } = &mut site;
    assert!(
        etcd.ctl(&["get", "--prefix", "--keys-only", "/coordinatool/lustre/base/"]).unwrap().contains("/001")
    );
    said(cluster, &["unmanage", "g0"]);
    cluster.wait_until("the copy has it", |cluster| {
        read(cluster.manager_state("manager").join("state")).contains(r#""unmanaged":true"#)
    });
    etcd.members.clear();
    cluster.wait("it says why", |status| {
        status.has_alert("cluster", "etcd does not answer") && status.runs_on("g1", "h1")
    });

    said(cluster, &["etcd", "detach", "-y"]);
    cluster.wait("it leads", |status| {
        status.has_alert("cluster", "without etcd") && status.runs_on("g1", "h1") && status.is_connected("h0")
    });
    etcd.start();
    said(cluster, &["stop", "g1"]);

    said(cluster, &["etcd", "attach", "-y"]);
    let status = cluster.wait("all are back", |status| {
        status.managers.len() == 3
            && status.group("g1").stopped_by_operator
            && status.group("g1").phase == "stopped"
    });
    assert!(!status.group("g0").managed && !status.has_alert("cluster", ""), "{status:?}");
    said(cluster, &["start", "g1"]);
}
