//! The Ceph cluster behind an S3 gateway: one monitor, and one OSD that keeps its objects in memory.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::server::{ACCESS_KEY, DOMAIN, SECRET_KEY};
use crate::process::{Process, TEST_VARIABLE};
use crate::wait::wait_limit;

const FSID: &str = "7c1d5a52-31c8-4f0e-9b55-0e6d1f3a8b24";

/// A running cluster, killed on drop.
#[derive(Debug)]
pub(super) struct CephCluster {
    directory: PathBuf,
    daemons: Vec<Process>,
}

impl CephCluster {
    /// All daemons listen only on the IP address of `gateway`.
    pub(super) fn start(directory: &Path, gateway: SocketAddr) -> Self {
        for name in ["mon", "osd", "rgw"] {
            fs::create_dir_all(directory.join("ceph").join(name)).expect("cannot create Ceph's directories");
        }
        fs::write(configuration_path(directory), configuration(directory, gateway))
            .expect("cannot write ceph.conf");
        let mut cluster = Self { directory: directory.to_owned(), daemons: Vec::new() };

        let monitor = format!("[v2:{}:3300]", gateway.ip());
        cluster.run("monmaptool", &["--create", "--fsid", FSID, "--addv", "a", &monitor, "monmap"]);
        cluster.run("ceph-mon", &["--id", "a", "--mkfs", "--monmap", "monmap"]);
        cluster.start_daemon("ceph-mon", "a");

        cluster.run("ceph", &["osd", "create"]);
        cluster.run("ceph-osd", &["--id", "0", "--mkfs"]);
        cluster.start_daemon("ceph-osd", "0");

        let keys = [format!("--access-key={ACCESS_KEY}"), format!("--secret={SECRET_KEY}")];
        cluster.run(
            "radosgw-admin",
            &["user", "create", "--uid=test", "--display-name=test", &keys[0], &keys[1]],
        );
        cluster
    }

    /// Limits the number of objects in a bucket.
    pub(super) fn set_quota(&self, bucket: &str, objects: usize) {
        let (bucket, objects) = (format!("--bucket={bucket}"), format!("--max-objects={objects}"));
        self.run("radosgw-admin", &["quota", "set", "--quota-scope=bucket", &bucket, &objects]);
        self.run("radosgw-admin", &["quota", "enable", "--quota-scope=bucket", &bucket]);
    }

    fn start_daemon(&mut self, program: &str, id: &str) {
        let daemon = self.spawn(program, &["--id", id, "--foreground"]);
        self.daemons.push(daemon);
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let mut process = self.spawn(program, arguments);
        let status = process.wait(wait_limit());
        assert!(status.is_some_and(|status| status.success()), "{program}: {status:?}: {}", process.log());
    }

    fn spawn(&self, program: &str, arguments: &[&str]) -> Process {
        let mut command = Command::new(program);
        command
            .args(arguments)
            .current_dir(self.directory.join("ceph"))
            .env("CEPH_CONF", configuration_path(&self.directory))
            .env(TEST_VARIABLE, &self.directory);
        Process::spawn(program, command, &self.directory.join(format!("{program}.log")))
    }
}

pub(super) fn configure_gateway(command: &mut Command, directory: &Path) {
    command.args(["--id", "gateway", "--foreground"]).env("CEPH_CONF", configuration_path(directory));
}

fn configuration_path(directory: &Path) -> PathBuf {
    directory.join("ceph/ceph.conf")
}

fn configuration(directory: &Path, gateway: SocketAddr) -> String {
    let (home, ip) = (directory.join("ceph"), gateway.ip());
    let home = home.display();
    format!(
        r#"[global]
fsid = {FSID}
mon_host = v2:{ip}:3300
ms_bind_msgr1 = false
ms_mon_client_mode = crc
auth_cluster_required = none
auth_service_required = none
auth_client_required = none

admin_socket = ""
run_dir = {home}
crash_dir = {home}
log_to_file = false
mon_cluster_log_to_file = false

mon_data = {home}/mon
mon_data_avail_crit = 0
mon_allow_pool_size_one = true
# Each new pool waits for the monitor's next proposal.
paxos_propose_interval = 0.02

osd_data = {home}/osd
osd_objectstore = memstore
memstore_device_bytes = 4G
osd_crush_chooseleaf_type = 0
osd_pool_default_size = 1
osd_pool_default_pg_num = 1
osd_pool_default_pgp_num = 1

rgw_data = {home}/rgw
rgw_frontends = beast endpoint={gateway}
rgw_dns_name = {DOMAIN}
rgw_thread_pool_size = 16

[osd]
public_addr = {ip}
cluster_addr = {ip}
"#
    )
}
