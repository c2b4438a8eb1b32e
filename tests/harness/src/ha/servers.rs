//! Clusters whose hosts are the servers of a [`Site`].

use std::fs;

use super::agents::write;
use super::cluster::Cluster;
use super::shape::Shape;
use super::site::{Site, succeeded};

/// A host of the site that is none of the cluster.
pub const CLIENT: &str = "client";

/// A disk of a cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// Its WWN.
    pub serial: String,
    /// Its path on all hosts that see it.
    pub path: String,
    /// Those, home first.
    pub hosts: Vec<String>,
}

impl Cluster {
    /// As [`Cluster::new`], with a site: the hosts have the NIDs `10.0.0.1@tcp`, `10.0.0.2@tcp` ... and no disks yet.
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

    /// Its site.
    pub fn site(&self) -> &Site {
        self.site.as_ref().expect("the cluster was made with a site")
    }

    /// One more blank disk, of so many GiB. Each of these hosts calls it something else.
    pub fn add_disk(&self, size: u32, hosts: &[&str]) -> Disk {
        let number = fs::read_dir(self.site().directory().join("disks")).expect("a site has disks").count();
        let serial = format!("5000c500{:08x}", number + 1);
        let name = |host: &&str| {
            let place = self.host_names().iter().position(|name| name == host).expect("there is such a host");
            let letter = ('a'..='z').cycle().nth(1 + number + place).expect("letters do not end");
            format!("{host}:sd{letter}")
        };
        let seen: Vec<String> = hosts.iter().map(name).collect();
        self.site().add_disk(&serial, size << 10, &seen.iter().map(String::as_str).collect::<Vec<_>>());
        let path = format!("/dev/disk/by-id/wwn-0x{serial}");
        Disk { serial, path, hosts: hosts.iter().map(ToString::to_string).collect() }
    }

    /// Writes `ha.d/NAME.yaml`, with the NIDs that the hosts have now and these targets to be formatted: `MGT`, `MDT0000`,
    /// `OST0000` ... Without an MGT, MDT0000 is the MGS.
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
        fs::create_dir_all(&directory).expect("the directory of a test can be written to");
        write(&directory.join(format!("{name}.yaml")), &text);
    }

    /// Runs `coordinatool-client ha` with this line, split at blanks, and it must succeed: what it has printed.
    pub fn run_client(&self, line: &str) -> String {
        succeeded(line, &self.client(&line.split_whitespace().collect::<Vec<_>>()))
    }

    /// Mounts a file system on [`CLIENT`], on `/mnt/NAME`; the MGS is looked for on all hosts.
    pub fn mount_client(&self, name: &str) {
        let nids = |host: &String| self.site().run(host, "lctl list_nids").trim().replace('\n', ",");
        let nodes: Vec<String> = self.host_names().iter().map(nids).collect();
        self.site().make_directory(CLIENT, &format!("/mnt/{name}"));
        self.site().run(CLIENT, &format!("mount -t lustre {}:/{name} /mnt/{name}", nodes.join(":")));
    }

    /// The targets that answer that client: `MDT0000`, `OST0000` ...
    pub fn seen_by_client(&self, name: &str) -> Vec<String> {
        let output = self.site().try_run(CLIENT, &format!("lfs df /mnt/{name}"));
        let target = |line: &str| Some(line.split_once("_UUID")?.0.rsplit('-').next()?.to_owned());
        String::from_utf8_lossy(&output.stdout).lines().filter_map(target).collect()
    }

    /// Hosts do what machines do by themselves: who was told `systemctl poweroff` shuts down, who was powered on boots.
    pub fn play_hosts(&mut self) {
        for host in self.host_names() {
            let booted = self.directory().join("boot").join(&host);
            if self.site.as_ref().is_some_and(|site| site.wants_to_shut_down(&host)) {
                self.shut_down(&host);
            }
            if !booted.exists() && !self.is_off(&host) {
                self.start_agent(&host);
            }
        }
    }
}
