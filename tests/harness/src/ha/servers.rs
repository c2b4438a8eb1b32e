//! Clusters whose hosts are the servers of a [`Site`].

use std::fs;

use super::agents::write;
use super::cluster::Cluster;
use super::shape::Shape;
use super::site::{Site, succeeded};

/// The site's Lustre client host, which is not a member of the cluster.
pub const CLIENT: &str = "client";

/// A disk of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// The disk's WWN.
    pub serial: String,
    /// The disk's path, which is the same on all attached hosts.
    pub path: String,
    /// The attached hosts, starting with the home host.
    pub hosts: Vec<String>,
}

impl Cluster {
    /// Like [`Cluster::new`], with a mock site. The hosts have the NIDs `10.0.0.1@tcp`, `10.0.0.2@tcp` and so
    /// on, and no disks yet.
    pub fn with_site(shape: Shape) -> Self {
        let mut cluster = Self::new(shape);
        let site = Site::new(cluster.directory().join("site"));
        for (host, number) in cluster.host_names().iter().zip(1..) {
            site.set_host(host, &[&format!("10.0.0.{number}@tcp")]);
        }
        site.set_host(CLIENT, &["10.0.0.200@tcp"]);
        cluster.site = Some(site);
        cluster
    }

    pub fn site(&self) -> &Site {
        self.site.as_ref().expect("the cluster was created without a site")
    }

    /// Adds a blank disk of `size` GiB. It has a different `sdX` name on each host.
    pub fn add_disk(&self, size: u32, hosts: &[&str]) -> Disk {
        let number = fs::read_dir(self.site().directory().join("disks"))
            .expect("cannot list the site's disks")
            .count();
        let serial = format!("5000c500{:08x}", number + 1);
        let name = |host: &&str| {
            let place = self.host_names().iter().position(|name| name == host).expect("unknown host");
            let letter = ('a'..='z').cycle().nth(1 + number + place).expect("a cycle is infinite");
            format!("{host}:sd{letter}")
        };
        let seen: Vec<String> = hosts.iter().map(name).collect();
        self.site().add_disk(&serial, size << 10, &seen.iter().map(String::as_str).collect::<Vec<_>>());
        let path = format!("/dev/disk/by-id/wwn-0x{serial}");
        Disk { serial, path, hosts: hosts.iter().map(ToString::to_string).collect() }
    }

    /// Writes `ha.d/NAME.yaml` with the hosts' current NIDs and these targets to format, such as `MGT`,
    /// `MDT0000` and `OST0000`. Without an MGT, MDT0000 is also the MGS.
    pub fn write_file_system(&self, name: &str, targets: &[(&str, &Disk)]) {
        let mut text = format!("name: {name}\nnids:\n");
        for host in self.host_names() {
            let nids = self.site().run(&host, "lctl list_nids");
            text += &format!("  {host}: [{}]\n", nids.lines().collect::<Vec<_>>().join(", "));
        }
        text += "targets:";
        let has_mgt = targets.iter().any(|(target, _)| *target == "MGT");
        for (target, Disk { serial, path, hosts }) in targets {
            let hosts = hosts.join(", ");
            let mgs = if *target == "MDT0000" && !has_mgt { ", mgs: true" } else { "" };
            text += &format!(
                "\n- {{name: {target}, hosts: [{hosts}], device: {path}, serial: \"{serial}\", format: true{mgs}}}"
            );
        }
        let directory = self.directory().join("ha.d");
        fs::create_dir_all(&directory).expect("cannot write to the test directory");
        write(&directory.join(format!("{name}.yaml")), &text);
    }

    /// Runs `coordinatool-client ha` with the words of `line`, asserts success, and returns the standard
    /// output.
    pub fn run_client(&self, line: &str) -> String {
        succeeded(line, &self.client(&line.split_whitespace().collect::<Vec<_>>()))
    }

    /// Mounts a file system at `/mnt/NAME` on [`CLIENT`], listing all hosts as possible MGS nodes.
    pub fn mount_client(&self, name: &str) {
        let nids = |host: &String| self.site().run(host, "lctl list_nids").trim().replace('\n', ",");
        let nodes: Vec<String> = self.host_names().iter().map(nids).collect();
        self.site().make_directory(CLIENT, &format!("/mnt/{name}"));
        self.site().run(CLIENT, &format!("mount -t lustre {}:/{name} /mnt/{name}", nodes.join(":")));
    }

    /// Returns the targets that respond to the client, such as `MDT0000` and `OST0000`.
    pub fn seen_by_client(&self, name: &str) -> Vec<String> {
        let output = self.site().try_run(CLIENT, &format!("lfs df /mnt/{name}"));
        let target = |line: &str| Some(line.split_once("_UUID")?.0.rsplit('-').next()?.to_owned());
        String::from_utf8_lossy(&output.stdout).lines().filter_map(target).collect()
    }

    /// Simulates the hardware: shuts down hosts on which `systemctl poweroff` ran, and boots hosts that were
    /// powered on.
    pub fn simulate_hosts(&mut self) {
        for host in self.host_names() {
            let booted = self.directory().join("boot").join(&host);
            if self.site.as_ref().is_some_and(|site| site.shutdown_requested(&host)) {
                self.shut_down(&host);
            }
            if !booted.exists() && !self.is_off(&host) {
                self.start_agent(&host);
            }
        }
    }
}
