//! Clusters whose hosts are behind links that can be cut, and that use TLS as in production. They need root.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;

use super::cluster::Cluster;
use super::shape::Shape;
use crate::network::FarNetwork;

impl Cluster {
    /// Like [`Cluster::new`], but each host has its own network namespace, and the agents and the manager
    /// have certificates.
    ///
    /// # Errors
    /// Returns the reason if network namespaces are not available.
    pub fn isolated(shape: Shape) -> Result<Self, String> {
        let mut cluster = Self::new(shape);
        for host in cluster.host_names() {
            let log = cluster.directory().join(format!("{host}.network.log"));
            let network = FarNetwork::start_in(cluster.directory(), &log)?;
            cluster.networks.insert(host, network);
        }
        cluster.write_configuration();
        cluster.make_certificates();
        Ok(cluster)
    }

    /// Returns the link to a host of an isolated cluster.
    pub fn link(&self, host: &str) -> &FarNetwork {
        self.networks.get(host).unwrap_or_else(|| panic!("{host} has no network namespace"))
    }

    /// Returns the certificate directory.
    pub fn certificates(&self) -> PathBuf {
        self.directory().join("tls")
    }

    fn make_certificates(&self) {
        let directory = self.certificates();
        let hosts = self.host_names();
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let init: &[&str] = &["init", "--name", "test"];
        let manager: &[&str] = &["issue", "manager", "--role", "manager"];
        let agents = [&["issue"], &hosts[..]].concat();
        for arguments in [init, manager, &agents] {
            let mut command = Command::new(self.program("coordinatool-client"));
            command.args(["ha", "ca"]).args(arguments).arg("--dir").arg(&directory);
            let output = command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"));
            assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
        }
    }

    /// Returns the arguments that select how the agents and the manager authenticate each other.
    pub(super) fn trust(&self) -> Vec<OsString> {
        if self.networks.is_empty() {
            return vec!["--insecure-loopback".into()];
        }
        vec!["--tls-dir".into(), self.certificates().into()]
    }

    /// Returns the command prefix for starting a host's agent.
    pub(super) fn agent_prefix(&self, host: &str) -> Vec<String> {
        let mut prefix = self.networks.get(host).map(FarNetwork::prefix).unwrap_or_default();
        prefix.extend_from_slice(&self.shape().agent_prefix);
        prefix
    }
}
