//! Daemons with `failover on`, as real processes on the embedded Lustre.

use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use serde_json::Value;

use crate::daemon::Settings;
use crate::ha::http::{Answer, ask, ask_on};
use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::{Testbed, reserve_address};

/// After this time, a daemon whose API has not responded to a query counts as silent.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);

/// A host that runs one daemon.
#[derive(Debug, Clone)]
pub struct FailoverNode {
    pub address: IpAddr,
    /// A command that executes the daemon, such as `nsenter`. It must not fork.
    pub prefix: Vec<String>,
}

/// The daemons, numbered from 0 and killed on drop. Daemon N has its own directory and the mount N + 1.
#[derive(Debug)]
pub struct FailoverGroup<'bed> {
    bed: &'bed Testbed,
    nodes: Vec<FailoverNode>,
    processes: Vec<Option<Process>>,
    _reservations: Vec<UdpSocket>,
}

impl<'bed> FailoverGroup<'bed> {
    /// Prepares `count` daemons on loopback addresses, without configuring or starting them.
    pub fn local(bed: &'bed Testbed, count: usize) -> Self {
        let (addresses, reservations): (Vec<SocketAddr>, _) = (0..count).map(|_| reserve_address()).unzip();
        let node = |address: &SocketAddr| FailoverNode { address: address.ip(), prefix: Vec::new() };
        Self { _reservations: reservations, ..Self::on(bed, addresses.iter().map(node).collect()) }
    }

    /// Prepares one daemon on each node, without configuring or starting them.
    pub fn on(bed: &'bed Testbed, nodes: Vec<FailoverNode>) -> Self {
        Self { bed, processes: nodes.iter().map(|_| None).collect(), nodes, _reservations: Vec::new() }
    }

    /// Writes the configuration of all daemons, and that of the movers, which lists all nodes.
    pub fn configure(&self, settings: &Settings) {
        (0..self.nodes.len()).for_each(|node| self.configure_daemon(node, settings));
        let text = format!("host {}\nport {}\n{}", self.hosts(), self.bed.address().port(), settings.text());
        std::fs::write(self.bed.configuration(), text).expect("cannot write the configuration file");
    }

    /// Writes the configuration of one daemon. It has `failover on` and a `reconcile_command`, unless `settings`
    /// overrides them.
    pub fn configure_daemon(&self, node: usize, settings: &Settings) {
        let directory = self.directory(node);
        std::fs::create_dir_all(&directory).expect("cannot create the daemon's directory");
        // On loopback, list only the daemon's own address in `host`, because it could bind every address of
        // the list.
        let address = self.address(node);
        let hosts = if address.ip().is_loopback() { address.ip().to_string() } else { self.hosts() };
        let base = Settings::new()
            .line(format!("host {hosts}"))
            .line(format!("port {}", address.port()))
            .line(format!("state_dir {}", directory.join("state").display()))
            .line(format!("api_socket {}", self.api_socket(node).display()))
            .line(format!("local_socket {}", directory.join("mover.sock").display()))
            .line("failover on")
            .line(format!(
                "reconcile_command {} -C {} get-param mdt.*.hsm.agents mdt.*.hsm.active_requests",
                self.bed.programs().path("lustre-sim").display(),
                self.bed.mount(0).display()
            ));
        std::fs::write(directory.join("coordinatool.conf"), base.text() + &settings.text())
            .expect("cannot write the configuration file");
    }

    /// Starts daemon 0 as the active daemon and the others as its standbys, and waits until all are ready.
    pub fn start(&mut self) {
        self.spawn(0);
        self.wait_active(0);
        for node in 1..self.nodes.len() {
            self.spawn(node);
            self.wait_standby(node, 0);
        }
    }

    /// Starts a daemon that is not running, and returns immediately.
    pub fn spawn(&mut self, node: usize) {
        let program = self.bed.programs().path("coordinatool");
        let mut command = match self.nodes[node].prefix.split_first() {
            None => Command::new(program),
            Some((first, arguments)) => {
                let mut command = Command::new(first);
                command.args(arguments).arg(program);
                command
            }
        };
        let mount = node + 1;
        command
            .arg("--config")
            .arg(self.directory(node).join("coordinatool.conf"))
            .arg(self.bed.mount(mount));
        // Without root, the mounts are symbolic links, and only this variable tells the clients apart.
        command.env(lustre_sim::protocol::CLIENT_VARIABLE, mount.to_string());
        command.env(TEST_VARIABLE, self.bed.directory()).env("RUST_BACKTRACE", "1");
        self.bed.set_preload(&mut command, Some(self.bed.liblustreapi()));
        let name = format!("daemon{node}");
        self.processes[node] = Some(Process::spawn(&name, command, &self.bed.log_path(&name)));
    }

    /// Returns a daemon's latest process, which the test can freeze, signal or kill.
    pub fn process(&mut self, node: usize) -> &mut Process {
        self.processes[node].as_mut().expect("the daemon was never started")
    }

    /// Returns the address of a daemon's plain port.
    pub fn address(&self, node: usize) -> SocketAddr {
        SocketAddr::new(self.nodes[node].address, self.bed.address().port())
    }

    /// Returns the name under which the API lists a daemon.
    pub fn name(&self, node: usize) -> String {
        self.nodes[node].address.to_string()
    }

    pub fn api_socket(&self, node: usize) -> PathBuf {
        self.directory(node).join("hsm.sock")
    }

    /// Sends a request to a daemon's API. A `path` without a leading slash is relative to `/api/v1/hsm`.
    pub fn api(&self, node: usize, method: &str, path: &str, body: &str) -> Answer {
        ask(&self.api_socket(node), method, &absolute(path), body)
            .unwrap_or_else(|error| panic!("{method} {path} on daemon {node}: {error}"))
    }

    /// Returns the response to a GET request, or `None` if the daemon is silent or returns an error.
    pub fn query(&self, node: usize, path: &str) -> Option<Value> {
        let stream = UnixStream::connect(self.api_socket(node)).ok()?;
        stream.set_read_timeout(Some(QUERY_TIMEOUT)).ok()?;
        let answer = ask_on(stream, "GET", &absolute(path), "").ok()?;
        (answer.code == 200).then(|| answer.response())
    }

    /// Returns whether a daemon reports that it is active and has recovered the queue.
    pub fn is_serving(&self, node: usize) -> bool {
        self.query(node, "failover").is_some_and(|view| view["role"] == "active" && view["serving"] == true)
    }

    /// Waits until a daemon is serving and is registered with every MDT. Returns its epoch.
    pub fn wait_active(&self, node: usize) -> u64 {
        self.bed.wait_for(&format!("daemon {node} is active"), || {
            let is_ready = self.is_serving(node) && self.registrations(node) == self.bed.mdts();
            is_ready.then(|| self.query(node, "failover")?["epoch"].as_u64())?
        })
    }

    /// Waits until the daemons `node` and `active` both report that `node` is a healthy standby of `active`.
    pub fn wait_standby(&self, node: usize, active: usize) {
        let is_healthy = |daemon: &Value| daemon["name"] == self.name(node) && daemon["healthy"] == true;
        let agrees = |view: Value| {
            view["active"] == self.name(active)
                && view["daemons"].as_array().is_some_and(|daemons| daemons.iter().any(is_healthy))
        };
        self.bed.wait(&format!("daemon {node} is a healthy standby of daemon {active}"), || {
            [node, active].iter().all(|&reporter| self.query(reporter, "failover").is_some_and(agrees))
        });
    }

    /// Hands over from the active daemon `from` to the standby `to`. Returns the new epoch.
    pub fn switch_over(&self, from: usize, to: usize) -> u64 {
        self.wait_standby(to, from);
        let answer = self.api(from, "POST", "switchover", &format!(r#"{{"to": "{}"}}"#, self.name(to)));
        assert_eq!(answer.code, 200, "{}", answer.body);
        self.wait_active(to)
    }

    /// Returns the UUID of the Lustre client of a daemon's latest process, if its claim file exists.
    pub fn lustre_client(&self, node: usize) -> Option<String> {
        let pid = format!(",pid={},", self.processes[node].as_ref()?.id());
        let claims = std::fs::read_dir(self.bed.mount(0).join(".coordinatool")).ok()?.flatten();
        let claim = claims
            .filter_map(|entry| entry.file_name().into_string().ok())
            .find(|name| name.contains(&pid))?;
        claim.split(',').find_map(|field| field.strip_prefix("client=")).map(str::to_owned)
    }

    /// Returns the number of MDTs with which a running daemon is registered.
    pub fn registrations(&self, node: usize) -> usize {
        let agents = self.bed.lustre().parameter_text("hsm.agents");
        self.lustre_client(node).map_or(0, |uuid| agents.matches(&format!("uuid={uuid} ")).count())
    }

    fn hosts(&self) -> String {
        (0..self.nodes.len()).map(|node| self.name(node)).collect::<Vec<_>>().join(",")
    }

    fn directory(&self, node: usize) -> PathBuf {
        self.bed.directory().join(format!("daemon{node}"))
    }
}

fn absolute(path: &str) -> String {
    if path.starts_with('/') { path.to_owned() } else { format!("/api/v1/hsm/{path}") }
}
