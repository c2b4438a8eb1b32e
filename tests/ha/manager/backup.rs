//! Loses a management node, and restores it from a backup as `docs/site/backup.md` describes.

use std::fs;
use std::process::Command;

use harness::ha::{Cluster, Shape};

const BACKUP: &str = "backup.tar";
/// The manager's configuration and state directory, relative to the cluster's directory.
const FILES: [&str; 2] = ["ha.yaml", "state/manager"];

fn tar(cluster: &Cluster, operation: &str) {
    let mut tar = Command::new("tar");
    tar.args([operation, "--file", BACKUP]).args(FILES).current_dir(cluster.directory());

    // tar exits with 1 if the running manager has appended to its state meanwhile.
    let status = tar.status().unwrap();
    assert!(matches!(status.code(), Some(0 | 1)), "{status}");
}

fn set_manage(cluster: &Cluster, is_on: bool) {
    let text = fs::read_to_string(cluster.configuration()).unwrap();
    let text = text.replace(&format!("manage: {}", !is_on), &format!("manage: {is_on}"));
    fs::write(cluster.configuration(), text).unwrap();
}

fn starts_and_stops(cluster: &Cluster) -> usize {
    cluster.history().iter().filter(|record| record.what == "start" || record.what == "stop").count()
}

/// The agents reject the restored manager if the lost one has restarted since the backup.
#[test]
fn a_management_node_is_restored_from_an_outdated_backup() {
    for has_restarted in [false, true] {
        let mut cluster = Cluster::start(Shape::pair().observing().set("manage", "true"));
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
        cluster.command("groups/g0/unmanage").unwrap();
        tar(&cluster, "--create");

        // The backup does not know of this move.
        cluster.command_with("groups/g1/move", &harness::json!({"to": "h0"})).unwrap();
        if has_restarted {
            cluster.crash_manager();
            cluster.wait_connected();
        }
        cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
        let operations = starts_and_stops(&cluster);

        cluster.kill_manager();
        fs::remove_file(cluster.configuration()).unwrap();
        fs::remove_dir_all(cluster.manager_state("manager")).unwrap();

        tar(&cluster, "--extract");
        set_manage(&cluster, false);
        cluster.start_manager();
        if has_restarted {
            cluster.wait_event("superseded", "cluster");
            cluster.command("takeover").unwrap();
        }
        assert!(!cluster.wait_connected().managed);

        set_manage(&cluster, true);
        cluster.order("reload", &harness::json!({})).unwrap();
        cluster.wait("the manager manages", |status| status.managed);
        let status = cluster.wait_placed(&[("g0", "h0"), ("g1", "h0")]);
        assert!(!status.group("g0").managed, "the decision in the backup must be in force");
        assert_eq!((starts_and_stops(&cluster), cluster.fenced()), (operations, Vec::new()));

        // The restored manager can fail a group over.
        cluster.command("groups/g0/manage").unwrap();
        cluster.power_off("h0");
        cluster.wait_placed(&[("g0", "h1"), ("g1", "h1")]);
    }
}
