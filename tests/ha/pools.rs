//! Tests how the agent uses the kernel's statistics about ZFS pools. The files imitate those of OpenZFS 2.1.

use std::fs;
use std::path::PathBuf;

use harness::ha::{Cluster, GroupShape, Shape};
use serde_json::json;

/// Starts two hosts with the pool `tank`, which is at home on h0. Each agent has its own `/proc`.
fn cluster_with_pool(operations: &str) -> Cluster {
    let mut pool = GroupShape::new("tank", "h0", &["h1"]).resource_key(&format!("operations: {operations}"));
    pool.children.clear();
    pool.parameters.insert("pool".to_owned(), "tank".to_owned());

    let mut shape = Shape::hosts(2).group(pool);
    let script =
        r#"root=$COORDINATOOL_TEST_MACHINE; mkdir -p "$root/proc/spl/kstat/zfs" && exec "$@" --root "$root""#;
    shape.agent_prefix = ["sh", "-c", script, "sh"].map(str::to_owned).to_vec();

    let cluster = Cluster::start(shape);
    cluster.wait_placed(&[("tank", "h0")]);
    cluster
}

fn statistics(cluster: &Cluster, host: &str) -> PathBuf {
    cluster.directory().join(host).join("proc/spl/kstat/zfs")
}

#[test]
fn a_start_outlasts_its_timeout_only_while_an_import_makes_progress() {
    let cluster = cluster_with_pool("{start: {timeout: 3s}}");
    let progress = statistics(&cluster, "h1").join("import_progress");

    cluster.behave("tank.start.h1", &["delay 5"]);
    cluster.order("groups/tank/move", &json!({"to": "h1"})).unwrap();
    let mut countdown = u32::MAX;
    let status = cluster.wait("the pool runs on h1", |status| {
        countdown -= 1;
        fs::write(&progress, format!("1234 3 {countdown} 0 $import\n")).unwrap();
        status.runs_on("tank", "h1")
    });
    assert!(status.resource("tank").failures.is_empty(), "{:?}", status.resource("tank").failures);

    fs::write(statistics(&cluster, "h0").join("import_progress"), "1234 2 0 0 tank\n").unwrap();
    cluster.behave("tank.start.h0", &["hang"]);
    cluster.order("groups/tank/move", &json!({"to": "h0"})).unwrap();
    cluster.wait("the start has timed out", |status| !status.resource("tank").failures.is_empty());
}

#[test]
fn a_suspended_pool_fails_over_without_waiting_for_the_stop_timeout() {
    let cluster = cluster_with_pool("{stop: {timeout: 1h}}");
    let pool = statistics(&cluster, "h0").join("tank");
    fs::create_dir(&pool).unwrap();
    fs::write(pool.join("state"), "SUSPENDED\n").unwrap();

    cluster.behave("tank.stop.h0", &["hang"]);
    cluster.behave("tank.monitor.h0", &["code 1"]);
    cluster.behave("tank.probe.h0", &["code 1"]);

    cluster.wait_placed(&[("tank", "h1")]);
    assert_eq!(cluster.fenced(), ["h0 off"]);
    assert_eq!(cluster.count("stop", "tank", "h0"), 0);
}
