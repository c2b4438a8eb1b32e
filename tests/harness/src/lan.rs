//! Hosts that reach only each other: one network namespace per host, connected by a bridge in a further
//! namespace. This machine's own network is not changed. Needs root, iproute2 and nftables.

use std::net::{IpAddr, Ipv4Addr};

use crate::failover_group::FailoverNode;
use crate::network::{create_namespace, enter, run_in};
use crate::process::Process;
use crate::redis_group::RedisNode;
use crate::testbed::Testbed;

const CREATE_FIREWALL: &str =
    "add table ip test; add chain ip test in { type filter hook input priority 0; }";

/// A network whose hosts are numbered from 0.
#[derive(Debug)]
pub struct Lan {
    _switch: Process,
    hosts: Vec<Process>,
}

impl Lan {
    /// Creates the hosts, or returns the reason why that is not possible here.
    pub fn start(bed: &Testbed, host_count: usize) -> Result<Self, String> {
        let create = || create_namespace(bed.directory(), &bed.log_path("namespace"));
        let switch = create()?;
        run_in(&switch, &["ip", "link", "add", "switch", "up", "type", "bridge"])?;
        let mut hosts = Vec::new();
        for number in 0..host_count {
            let host = create()?;
            let port = format!("port{number}");
            let pid = host.id().to_string();
            run_in(
                &switch,
                &["ip", "link", "add", &port, "type", "veth", "peer", "name", "lan", "netns", &pid],
            )?;
            run_in(&switch, &["ip", "link", "set", &port, "master", "switch", "up"])?;
            run_in(&host, &["ip", "address", "add", &format!("{}/24", address(number)), "dev", "lan"])?;
            run_in(&host, &["ip", "link", "set", "lan", "up"])?;
            run_in(&host, &["ip", "link", "set", "lo", "up"])?;
            run_in(&host, &["nft", CREATE_FIREWALL])?;
            hosts.push(host);
        }
        Ok(Self { _switch: switch, hosts })
    }

    /// Returns the command prefix that runs a program on a host.
    pub fn prefix(&self, host: usize) -> Vec<String> {
        enter(&self.hosts[host])
    }

    pub fn failover_node(&self, host: usize) -> FailoverNode {
        FailoverNode { address: address(host), prefix: self.prefix(host) }
    }

    pub fn redis_node(&self, host: usize) -> RedisNode {
        RedisNode { address: address(host), prefix: self.prefix(host) }
    }

    /// Silently drops all packets between two disjoint sets of hosts, in addition to earlier cuts.
    pub fn cut(&self, one: &[usize], other: &[usize]) {
        for (receivers, senders) in [(one, other), (other, one)] {
            let senders: Vec<String> = senders.iter().map(|&host| address(host).to_string()).collect();
            let rule = format!("add rule ip test in ip saddr {{ {} }} drop", senders.join(", "));
            for &host in receivers {
                run_in(&self.hosts[host], &["nft", &rule]).expect("cannot add a firewall rule");
            }
        }
    }

    /// Cuts these hosts off from all others. They still reach each other.
    pub fn isolate(&self, hosts: &[usize]) {
        let others: Vec<usize> = (0..self.hosts.len()).filter(|host| !hosts.contains(host)).collect();
        self.cut(hosts, &others);
    }

    /// Ends all cuts.
    pub fn reconnect(&self) {
        for host in &self.hosts {
            run_in(host, &["nft", "flush chain ip test in"]).expect("cannot delete the firewall rules");
        }
    }
}

/// 198.18.0.0/15 is reserved for testing.
fn address(host: usize) -> IpAddr {
    Ipv4Addr::new(198, 18, 0, u8::try_from(host + 1).expect("the network has at most 254 hosts")).into()
}
