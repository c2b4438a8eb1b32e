//! Demonstrates high availability on one machine without Lustre. Four agents simulate servers, and files
//! represent the targets. The demo either runs and verifies a series of failures, or opens a shell.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod site;
mod story;

use std::process::ExitCode;

use harness::ha::{Cluster, Etcd, Fencing, GroupShape, Shape};

/// Each group's root, home host and failover host. A group consists of a pool and one target.
const GROUPS: [(&str, &str, &str); 4] = [
    ("pool-mdt0", "mds1", "mds2"),
    ("pool-mdt1", "mds2", "mds1"),
    ("pool-ost0", "oss1", "oss2"),
    ("pool-ost1", "oss2", "oss1"),
];

fn main() -> ExitCode {
    if std::env::args().skip(1).eq(["--disks"]) {
        return site::open_with_disks();
    }
    harness::demo::run("demo_ha.sh", "every start and stop of a resource", story::run, site::open)
}

/// Starts the cluster and waits until every group runs on its home host. With `with_etcd`, it starts three
/// managers, of which mgmt1 is the leader.
fn start(with_etcd: bool) -> (Cluster, Option<Etcd>) {
    let mut shape = Shape::hosts(0).set("detection_time", "1500ms").set("agent_grace", "1s");
    shape.hosts = ["mds1", "mds2", "oss1", "oss2"].map(|host| (host.to_owned(), Fencing::Test)).to_vec();
    for (root, home, partner) in GROUPS {
        let mut group = GroupShape::new(root, home, &[partner]);
        group.children = vec![root.trim_start_matches("pool-").to_owned()];
        shape = shape.group(group);
    }
    let mut cluster = Cluster::new(shape);
    cluster.start_agents();
    let mut etcd = with_etcd.then(|| Etcd::new(cluster.directory(), cluster.address(), 1));
    if let Some(etcd) = &mut etcd {
        etcd.start();
        cluster.use_etcd(&etcd.urls());
        for (name, host) in [("mgmt1", "mgmt1"), ("mgmt2", "mgmt2"), ("manager", "mgmt3")] {
            cluster.join_manager(name, &["--advertise", host]);
        }
    } else {
        cluster.start_manager();
    }
    cluster.wait_placed(&GROUPS.map(|(group, home, _)| (group, home)));
    (cluster, etcd)
}
