//! Tests several managers with a real etcd.

mod configuration;
mod etcd_faults;
mod paused;
mod standbys;
mod takeovers;

use harness::ha::{Cluster, Etcd, GroupShape, Shape};

/// The first manager is the initial leader. [`Cluster`] sends its requests to the last one.
const MANAGERS: [&str; 3] = ["m0", "m1", "manager"];
const PAIR: [(&str, &str); 2] = [("g0", "h0"), ("g1", "h1")];

struct Site {
    etcd: Etcd,
    cluster: Cluster,
}

impl Site {
    /// Configures the cluster for etcd without starting any process.
    fn new(mut cluster: Cluster, members: u16) -> Self {
        let etcd = Etcd::new(cluster.directory(), cluster.address(), members);
        cluster.use_etcd(&etcd.urls());
        Self { etcd, cluster }
    }

    fn pair() -> Self {
        Self::new(Cluster::new(Shape::pair().set("detection_time", "3s")), 1)
    }

    /// Returns five hosts in separate network namespaces, each with a group, three etcd members, and
    /// certificates. Returns `None` if the test must be skipped.
    fn in_networks() -> Option<Self> {
        let group = |host: usize| {
            GroupShape::new(&format!("g{host}"), &format!("h{host}"), &[&format!("h{}", (host + 1) % 5)])
        };
        let shape = (0..5)
            .map(group)
            .fold(Shape::hosts(5), Shape::group)
            .set("detection_time", "3s")
            .set("monitor_interval", "2s");
        let cluster = Cluster::isolated(shape).map_err(|why| harness::skip(&why)).ok()?;
        let tls = cluster.certificates().display().to_string();
        run_ok(
            &cluster,
            &["ca", "issue", "api", "--role", "server", "--also", cluster.address(), "--dir", &tls],
        );
        run_ok(&cluster, &["ca", "issue", "alice", "--role", "admin", "--dir", &tls]);
        Some(Self::new(cluster, 3))
    }

    fn api(&self, manager: usize) -> String {
        format!("{}:{}", self.cluster.address(), 15126 + manager)
    }

    fn join(&mut self, manager: usize) {
        let api = self.api(manager);
        let host = self.cluster.address().to_owned();
        let arguments = ["--advertise", &host, "--api-listen", &api];
        let given = if self.cluster.certificates().exists() { 4 } else { 2 };
        self.cluster.join_manager(MANAGERS[manager], &arguments[..given]);
    }

    fn start(mut self) -> Self {
        self.etcd.start();
        self.cluster.start_agents();
        (0..3).for_each(|manager| self.join(manager));
        self.wait_running();
        self
    }

    fn wait_running(&self) {
        self.cluster
            .wait("all groups run", |status| status.groups.iter().all(|group| group.phase == "running"));
    }

    /// Waits until a new leader is connected to all hosts.
    fn wait_epoch_after(&self, epoch: u64) {
        self.cluster.wait("a standby has taken over", |status| {
            status.epoch > epoch && status.hosts.iter().all(|host| host.state == "connected")
        });
    }
}

/// Runs a client command that must succeed, and returns its standard output.
fn run_ok(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.client(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Returns the number of starts and stops so far.
fn starts_and_stops(cluster: &Cluster) -> usize {
    cluster.history().iter().filter(|record| record.code == "begin").count()
}

fn read(path: std::path::PathBuf) -> String {
    std::fs::read_to_string(path).unwrap_or_default()
}
