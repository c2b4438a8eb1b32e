//! The cluster of one test, with its checks and waits.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::agents::{PORT, end_agents_of, write};
use super::manager::MANAGER;
use super::port_blocker::PortBlocker;
use super::shape::Shape;
use super::site::{Entry, Site};
use super::status::Status;
use super::truth::{self, Record};
use crate::directory::TestDirectory;
use crate::network::FarNetwork;
use crate::process::Process;
use crate::programs::Programs;
use crate::wait::{poll, wait_limit};

/// A cluster of agents and managers. Dropping it kills all its processes.
#[derive(Debug)]
pub struct Cluster {
    shape: Shape,
    address: String,
    /// Keeps other tests away from `address`.
    _address_reservation: std::net::UdpSocket,
    programs: Programs,
    pub(super) agents: BTreeMap<String, Process>,
    pub(super) managers: BTreeMap<String, Process>,
    expect_double: bool,
    /// Each host's network namespace, in an isolated cluster.
    pub(super) networks: BTreeMap<String, FarNetwork>,
    pub(super) site: Option<Site>,
    port_blocker: Option<PortBlocker>,
    // This field is last, so that the directory is removed after all processes are killed.
    directory: TestDirectory,
}

impl Cluster {
    /// Writes the configuration without starting any process.
    pub fn new(shape: Shape) -> Self {
        let name =
            std::thread::current().name().unwrap_or("ha").rsplit("::").next().unwrap_or("ha").to_owned();
        let directory = TestDirectory::new(&name);
        for kind in ["active", "busy", "control", "power", "says", "boot", "dark"] {
            directory.subdirectory(kind);
        }
        let (address, reservation) = crate::testbed::reserve_address();
        let mut cluster = Self {
            shape,
            address: address.ip().to_string(),
            _address_reservation: reservation,
            programs: Programs::find_ha(),
            agents: BTreeMap::new(),
            managers: BTreeMap::new(),
            expect_double: false,
            networks: BTreeMap::new(),
            site: None,
            port_blocker: None,
            directory,
        };
        cluster.write_configuration();
        cluster.block_ports_of_off_hosts();
        cluster
    }

    /// Creates the cluster and starts all agents and the manager.
    pub fn start(shape: Shape) -> Self {
        let mut cluster = Self::new(shape);
        cluster.start_agents();
        cluster.start_manager();
        cluster
    }

    /// Starts the cluster, and waits until all groups run on their home hosts.
    pub fn start_at_home(shape: Shape) -> Self {
        let cluster = Self::start(shape);
        cluster.wait_connected();

        let groups = cluster.shape.groups.iter();
        let homes: Vec<_> = groups.map(|group| (group.root.as_str(), group.home.as_str())).collect();
        cluster.wait_placed(&homes);
        cluster
    }

    pub(super) fn write_configuration(&self) {
        let addresses = self.shape.hosts.iter().map(|(host, _)| self.address_of(host)).collect::<Vec<_>>();
        let yaml = self.shape.yaml(self.directory.path(), &addresses, PORT);
        write(&self.configuration(), &yaml);
    }

    /// Changes the shape and rewrites the configuration. The manager reads it only after `order("reload",
    /// ...)`.
    pub fn reshape(&mut self, change: impl FnOnce(&mut Shape)) {
        let hosts = self.host_names();
        change(&mut self.shape);
        self.write_configuration();
        if self.host_names() != hosts {
            self.block_ports_of_off_hosts();
        }
    }

    fn block_ports_of_off_hosts(&mut self) {
        // The old blocker must release its ports first.
        self.port_blocker = None;

        let hosts = self.host_names().into_iter().zip(PORT..).map(|(host, port)| {
            let address = self.address.parse().expect("the cluster's address is valid");
            (host, SocketAddr::new(address, port))
        });
        self.port_blocker = Some(PortBlocker::start(self.directory(), hosts.collect()));
    }

    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the path of the manager's configuration file.
    pub fn configuration(&self) -> PathBuf {
        self.directory.join("ha.yaml")
    }

    /// Returns the agents' loopback address, which no other test uses.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Returns the address on which a host's agent listens.
    pub fn address_of(&self, host: &str) -> String {
        self.networks.get(host).map_or_else(|| self.address.clone(), |network| network.far().to_string())
    }

    pub fn host_names(&self) -> Vec<String> {
        self.shape.hosts.iter().map(|(name, _)| name.clone()).collect()
    }

    /// Returns the path of a program under test.
    pub fn program(&self, name: &str) -> PathBuf {
        self.programs.path(name)
    }

    /// Returns the directory of the mock fence agent and resource agents.
    pub(super) fn fence_path(&self) -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("../ha_agents")
            .canonicalize()
            .expect("cannot find tests/ha_agents")
    }

    pub(super) fn ocf_root(&self) -> PathBuf {
        self.shape.ocf_root.clone().unwrap_or_else(|| self.fence_path().join("ocf"))
    }

    /// Returns a command that runs a program through `prefix`, which may be empty.
    pub(super) fn program_by(&self, name: &str, prefix: &[String]) -> Command {
        match prefix.split_first() {
            Some((first, others)) => {
                let mut command = Command::new(first);
                command.args(others).arg(self.program(name));
                command
            }
            None => Command::new(self.program(name)),
        }
    }

    /// Makes an action of the mock resource agent or fence agent misbehave; see `tests/ha_agents` for the
    /// `words`. `what` is `RESOURCE.ACTION`, `RESOURCE.ACTION.HOST`, `fence.ACTION` or `fence.ACTION.HOST`.
    /// Empty `words` restore the normal behavior.
    pub fn behave(&self, what: &str, words: &[&str]) {
        let path = self.directory.join("control").join(what);
        if words.is_empty() {
            let _ = fs::remove_file(path);
        } else {
            // `write` is not suitable, because its `with_extension` would replace part of the name.
            let new = self.directory.join("control.new");
            fs::write(&new, words.join("\n") + "\n").expect("cannot write to the test directory");
            fs::rename(&new, path).expect("cannot write to the test directory");
        }
    }

    /// Starts a resource without the manager, as an administrator could.
    pub fn start_by_hand(&self, resource: &str, host: &str) {
        let path = self.directory.join("active").join(format!("{resource}.{host}"));
        fs::write(path, "").expect("cannot write to the test directory");
    }

    /// Stops a resource on all hosts without the manager.
    pub fn stop_by_hand(&self, resource: &str) {
        for (_, host) in self.active().into_iter().filter(|(name, _)| name == resource) {
            self.stop_by_hand_on(resource, &host);
        }
    }

    /// Stops a resource on one host without the manager.
    pub fn stop_by_hand_on(&self, resource: &str, host: &str) {
        let _ = fs::remove_file(self.directory.join("active").join(format!("{resource}.{host}")));
    }

    /// Starts all resources of a group without the manager.
    pub fn start_group_by_hand(&self, group: &str, host: &str) {
        for member in self.members(group) {
            self.start_by_hand(&member, host);
        }
    }

    /// Stops all resources of a group without the manager.
    pub fn stop_group_by_hand(&self, group: &str) {
        for member in self.members(group).iter().rev() {
            self.stop_by_hand(member);
        }
    }

    /// Returns the root and children of a group.
    pub fn members(&self, group: &str) -> Vec<String> {
        let found = self.shape.groups.iter().find(|one| one.root == group);
        let found = found.unwrap_or_else(|| panic!("there is no group {group}"));
        found.members().map(str::to_owned).collect()
    }

    /// Returns the sorted `(resource, host)` pairs that are really active.
    pub fn active(&self) -> Vec<(String, String)> {
        truth::active(self.directory.path())
    }

    /// Returns whether a resource is really active on a host.
    pub fn is_active(&self, resource: &str, host: &str) -> bool {
        self.active().iter().any(|(name, at)| name == resource && at == host)
    }

    /// Returns the resource agents' records, oldest first.
    pub fn history(&self) -> Vec<Record> {
        truth::history(self.directory.path())
    }

    /// Counts the calls of an action for a resource on a host. `start` and `stop` count when they begin;
    /// `monitor` and `probe` count when they finish.
    pub fn count(&self, what: &str, resource: &str, host: &str) -> usize {
        let counts = |record: &&Record| {
            record.what == what
                && record.resource == resource
                && record.host == host
                && (record.code == "begin") == matches!(what, "start" | "stop")
        };
        self.history().iter().filter(counts).count()
    }

    /// Returns the fence agent's calls other than `status`, oldest first, such as `h1 off`.
    pub fn fenced(&self) -> Vec<String> {
        let text = fs::read_to_string(self.directory.join("fencing")).unwrap_or_default();
        text.lines().filter(|line| !line.ends_with(" status")).map(str::to_owned).collect()
    }

    /// Returns the safety violations: double starts, and starts or stops on a host that was off.
    pub fn doubles(&self) -> Vec<Record> {
        truth::violations(self.directory.path())
    }

    /// Disables the check for double starts at the end of the test.
    pub fn expect_double(&mut self) {
        self.expect_double = true;
    }

    /// Waits until `is` accepts the manager's status, and returns that status. `what` describes the
    /// condition.
    pub fn wait(&self, what: &str, is: impl FnMut(&Status) -> bool) -> Status {
        self.wait_as(MANAGER, what, is)
    }

    /// Like [`Self::wait`], for the manager with this name.
    pub fn wait_as(&self, name: &str, what: &str, mut is: impl FnMut(&Status) -> bool) -> Status {
        let found = poll(wait_limit(), || self.try_status(name).filter(|status| is(status)));
        found.unwrap_or_else(|| self.fail(&format!("timed out waiting for: {what}")))
    }

    /// Waits for a condition that is not part of the manager's status.
    pub fn wait_until(&self, what: &str, mut is: impl FnMut(&Self) -> bool) {
        if poll(wait_limit(), || is(self).then_some(())).is_none() {
            self.fail(&format!("timed out waiting for: {what}"));
        }
    }

    /// Waits until each group runs on the given host, according to both the status and the resource agent's
    /// files.
    pub fn wait_placed(&self, placed: &[(&str, &str)]) -> Status {
        self.wait(&format!("groups run as in {placed:?}"), |status| {
            placed.iter().all(|(group, host)| status.runs_on(group, host) && self.is_placed(group, host))
        })
    }

    /// Returns whether all resources of a group are really active on this host and on no other.
    pub fn is_placed(&self, group: &str, host: &str) -> bool {
        let active = self.active();
        let at = |member: &String| {
            let hosts: Vec<&str> =
                active.iter().filter(|(name, _)| name == member).map(|(_, at)| at.as_str()).collect();
            hosts == [host]
        };
        self.members(group).iter().all(at)
    }

    /// Waits until all these groups are in a phase.
    pub fn wait_phase(&self, groups: &[&str], phase: &str) -> Status {
        self.wait(&format!("{groups:?} {phase}"), |status| {
            groups.iter().all(|group| status.group(group).phase == phase)
        })
    }

    /// Waits until a host is in a state.
    pub fn wait_host(&self, host: &str, state: &str) -> Status {
        self.wait(&format!("{host} {state}"), |status| status.host(host).state == state)
    }

    /// Waits until all hosts are connected.
    pub fn wait_connected(&self) -> Status {
        self.wait("all hosts are connected", |status| {
            status.hosts.iter().all(|host| host.state == "connected")
        })
    }

    /// Sleeps for several heartbeat and monitor cycles, so that an unwanted action would have time to occur.
    pub fn settle(&self) {
        std::thread::sleep(Duration::from_millis(1000));
    }

    /// Fails the test, and prints the real state and the manager's status.
    pub fn fail(&self, why: &str) -> ! {
        let mut text = format!("{why}\nreally active: {:?}\nfenced: {:?}\n", self.active(), self.fenced());
        let violations = self.doubles();
        if !violations.is_empty() {
            text += &format!("violations: {violations:?}\n");
        }
        if let Some(site) = &self.site {
            text += &format!("mounted: {:?}\n", site.mounted());
        }
        match self.try_status(MANAGER) {
            Some(status) => text += &describe(&status),
            None => text += "the manager does not answer\n",
        }
        panic!("{text}logs: {}", self.directory.path().display());
    }
}

fn describe(status: &Status) -> String {
    let mut text = String::new();
    for host in &status.hosts {
        text += &format!("  {host:?}\n");
    }
    for group in &status.groups {
        let location = group.location.as_deref().unwrap_or("nowhere");
        text += &format!("  {} {} on {location}, waits for {:?}\n", group.id, group.phase, group.waits_for);
        for resource in &group.resources {
            let on: Vec<_> =
                resource.on.iter().map(|(host, seen)| format!("{host} {}", seen.state)).collect();
            text += &format!("    {} {} {:?}\n", resource.id, on.join(", "), resource.failures);
        }
    }
    for alert in &status.alerts {
        text += &format!("  {alert:?}\n");
    }
    for command in &status.commands {
        text += &format!("  {command:?}\n");
    }
    text
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.managers.clear();
        self.agents.clear();
        end_agents_of(self.directory.path());
        let mut found = truth::violations(self.directory.path());
        if let Some(site) = self.site.take() {
            site.end();
            let record =
                |Entry { host, what, serial, detail }| Record { host, what, resource: serial, code: detail };
            found.extend(site.violations().into_iter().map(record));
        }

        if found.is_empty() || self.expect_double {
            return;
        }
        self.directory.keep();
        let message = format!("started twice: {found:?}; logs: {}", self.directory.path().display());

        // A lasting double mount first makes a wait time out. It is the cause of that failure, so report it too.
        // A second panic would abort the process.
        if std::thread::panicking() {
            eprintln!("{message}");
        } else {
            panic!("{message}");
        }
    }
}
