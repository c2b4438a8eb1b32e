//! Gives the demo site content for the Configure and Commands pages.

use harness::ha::Cluster;

/// Creates the file system `home` on mock disks, and leaves free disks for another one.
pub fn add_file_system_and_free_disks(cluster: &Cluster) {
    let mgt = cluster.add_disk(1, &["mds1", "mds2"]);
    let mdt = cluster.add_disk(4, &["mds2", "mds1"]);
    let osts = [["oss1", "oss2"], ["oss2", "oss1"]].map(|hosts| cluster.add_disk(64, &hosts));
    let targets = [("MGT", &mgt), ("MDT0000", &mdt), ("OST0000", &osts[0]), ("OST0001", &osts[1])];
    cluster.write_file_system("home", &targets);
    cluster.run_client("fs create home --yes");
    cluster.run_client("param set mdt.hsm.max_requests=16");

    cluster.add_disk(4, &["mds1", "mds2"]);
    for _ in 0..4 {
        cluster.add_disk(64, &["oss1", "oss2"]);
    }
    let used = cluster.add_disk(16, &["oss1"]);
    cluster.site().sign(&used.serial, "xfs", "backup");
}
