//! A redis master with replicas and Sentinels, as real processes.

use std::fmt::Write as _;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use crate::daemon::Settings;
use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::Testbed;

/// The name under which the Sentinels monitor the master.
const MASTER_NAME: &str = "hsm";
/// The distance between the port of a node's server and that of its Sentinel.
const SENTINEL_PORT_OFFSET: u16 = 20_000;
/// After this time, a command to a stopped or unreachable process fails.
const COMMAND_TIMEOUT_SECONDS: &str = "5";

/// A host that runs one redis server and one Sentinel.
#[derive(Debug, Clone)]
pub struct RedisNode {
    /// The address that both processes bind to and announce.
    pub address: IpAddr,
    /// A command that executes the processes and `redis-cli`, such as `ip netns exec NAME`. It must not fork.
    pub prefix: Vec<String>,
}

/// PEM files. Servers, Sentinels and clients all use the same certificate.
#[derive(Debug, Clone)]
pub struct RedisCertificates {
    pub ca: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

/// The layout and the options of a [`RedisGroup`].
#[derive(Debug, Clone)]
pub struct RedisGroupSettings {
    /// The first node starts as the master.
    pub nodes: Vec<RedisNode>,
    /// The port of the first server. Each further node uses the next port.
    pub first_port: u16,
    /// How long the master must be silent before the Sentinels replace it.
    pub down_after: Duration,
    /// The password of the servers. That of the Sentinels is `sentinel-` followed by it.
    pub password: Option<String>,
    /// Enables TLS with client certificates on all ports.
    pub tls: Option<RedisCertificates>,
    /// Further lines for each server's configuration file.
    pub server_lines: Vec<String>,
}

impl RedisGroupSettings {
    pub fn new(nodes: Vec<RedisNode>) -> Self {
        let down_after = Duration::from_secs(1);
        Self { nodes, first_port: 7000, down_after, password: None, tls: None, server_lines: Vec::new() }
    }

    /// Places `count` nodes on the test's own loopback address.
    pub fn local(bed: &Testbed, count: usize) -> Self {
        Self::new(vec![RedisNode { address: bed.address().ip(), prefix: Vec::new() }; count])
    }
}

/// One of the two processes of a node. The value is the node's index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RedisMember {
    Server(usize),
    Sentinel(usize),
}
use RedisMember::{Sentinel, Server};

impl RedisMember {
    fn node(self) -> usize {
        let (Server(node) | Sentinel(node)) = self;
        node
    }
}

/// The running processes, killed on drop.
#[derive(Debug)]
pub struct RedisGroup<'bed> {
    bed: &'bed Testbed,
    settings: RedisGroupSettings,
    processes: Vec<(RedisMember, Process)>,
}

impl<'bed> RedisGroup<'bed> {
    /// Starts all processes, and waits until the group can fail over.
    pub fn start(bed: &'bed Testbed, settings: RedisGroupSettings) -> Self {
        let count = settings.nodes.len();
        let mut group = Self { bed, settings, processes: Vec::new() };
        (0..count).for_each(|node| group.create(Server(node)));
        for node in 1..count {
            bed.wait("the replica is synchronized", || {
                group
                    .try_ask(Server(node), &["INFO"])
                    .is_some_and(|info| info.contains("master_link_status:up"))
            });
        }
        (0..count).for_each(|node| group.create(Sentinel(node)));
        let complete = format!("slaves={},sentinels={count}", count - 1);
        for node in 0..count {
            bed.wait("the Sentinel has discovered the group", || {
                group.try_ask(Sentinel(node), &["INFO"]).is_some_and(|info| info.contains(&complete))
            });
        }
        group
    }

    pub fn address(&self, member: RedisMember) -> SocketAddr {
        let offset = if matches!(member, Sentinel(_)) { SENTINEL_PORT_OFFSET } else { 0 };
        let port = self.settings.first_port + offset + member.node() as u16;
        SocketAddr::new(self.settings.nodes[member.node()].address, port)
    }

    /// Returns the lines of `coordinatool.conf` that select this group, and writes the password files.
    pub fn configuration_lines(&self) -> Vec<String> {
        let sentinels = (0..self.settings.nodes.len()).map(|node| self.address(Sentinel(node)).to_string());
        let sentinels = sentinels.collect::<Vec<_>>().join(",");
        let mut lines = vec![format!("redis_sentinel {sentinels}"), format!("redis_master {MASTER_NAME}")];
        for (key, member) in
            [("redis_password_file", Server(0)), ("redis_sentinel_password_file", Sentinel(0))]
        {
            let Some(password) = self.password(member) else { continue };
            let path = self.directory(member).join("password");
            std::fs::write(&path, password).expect("cannot write the password file");
            std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).expect("chmod failed");
            lines.push(format!("{key} {}", path.display()));
        }
        if let Some(RedisCertificates { ca, certificate, key }) = &self.settings.tls {
            let files = [("ca", ca), ("cert", certificate), ("key", key)];
            lines.extend(files.map(|(name, path)| format!("redis_tls_{name} {}", path.display())));
        }
        lines
    }

    /// Returns daemon settings that consist of [`Self::configuration_lines`].
    pub fn daemon_settings(&self) -> Settings {
        self.configuration_lines().into_iter().fold(Settings::new(), Settings::line)
    }

    /// Returns a process, which the test can freeze, signal or kill.
    pub fn process(&mut self, member: RedisMember) -> &mut Process {
        let found = self.processes.iter_mut().find(|(candidate, _)| *candidate == member);
        &mut found.expect("the group has no such node").1
    }

    /// Starts a killed process again, with the role and the data that it has stored.
    pub fn start_again(&mut self, member: RedisMember) {
        *self.process(member) = self.spawn(member);
    }

    /// Runs `redis-cli` on the member's node. Returns its output, which may be an error reply, or `None` if
    /// the member does not respond.
    pub fn try_ask(&self, member: RedisMember, words: &[&str]) -> Option<String> {
        let address = self.address(member);
        let mut command = self.command(member, "timeout");
        command.args([COMMAND_TIMEOUT_SECONDS, "redis-cli", "-h", &address.ip().to_string()]);
        command.args(["-p", &address.port().to_string()]);
        command.envs(self.password(member).map(|password| ("REDISCLI_AUTH", password)));
        if let Some(RedisCertificates { ca, certificate, key }) = &self.settings.tls {
            command.args(["--tls", "--cacert"]).arg(ca).arg("--cert").arg(certificate).arg("--key").arg(key);
        }
        let output = command.args(words).stdin(Stdio::null()).output().expect("cannot run redis-cli");
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim_end().to_owned())
    }

    /// Returns the node that the Sentinel on `node` reports as the master, or `None` if it does not respond.
    pub fn master_according_to(&self, node: usize) -> Option<usize> {
        let reply = self.try_ask(Sentinel(node), &["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER_NAME])?;
        let port: u16 = reply.lines().nth(1)?.parse().ok()?;
        Some(port.checked_sub(self.settings.first_port)?.into())
    }

    /// Waits until the Sentinel on `node` reports a master other than `old`, and returns that master.
    pub fn wait_new_master(&self, node: usize, old: usize) -> usize {
        self.bed
            .wait_for("a replica is promoted", || self.master_according_to(node).filter(|new| *new != old))
    }

    /// Makes the Sentinel on `node` promote a replica although the master may be running. Returns the new
    /// master.
    pub fn fail_over(&self, node: usize) -> usize {
        let old = self.bed.wait_for("the Sentinel responds", || self.master_according_to(node));
        self.bed.wait("the Sentinel starts a failover", || {
            self.try_ask(Sentinel(node), &["SENTINEL", "FAILOVER", MASTER_NAME]).as_deref() == Some("OK")
        });
        self.wait_new_master(node, old)
    }

    fn password(&self, member: RedisMember) -> Option<String> {
        let prefix = if matches!(member, Sentinel(_)) { "sentinel-" } else { "" };
        self.settings.password.as_ref().map(|password| format!("{prefix}{password}"))
    }

    fn name(&self, member: RedisMember) -> String {
        format!("redis-{}", self.address(member).port())
    }

    fn directory(&self, member: RedisMember) -> PathBuf {
        self.bed.directory().join(self.name(member))
    }

    fn command(&self, member: RedisMember, program: &str) -> Command {
        let prefix = &self.settings.nodes[member.node()].prefix;
        let mut words = prefix.iter().map(String::as_str).chain([program]);
        let mut command = Command::new(words.next().unwrap_or(program));
        command.args(words).env(TEST_VARIABLE, self.bed.directory());
        command
    }

    fn create(&mut self, member: RedisMember) {
        let directory = self.directory(member);
        std::fs::create_dir_all(&directory).expect("cannot create the redis directory");
        std::fs::write(directory.join("redis.conf"), self.configuration(member))
            .expect("cannot write the redis configuration");
        self.processes.push((member, self.spawn(member)));
    }

    fn spawn(&self, member: RedisMember) -> Process {
        let program = if matches!(member, Sentinel(_)) { "redis-sentinel" } else { "redis-server" };
        let mut command = self.command(member, program);
        command.arg(self.directory(member).join("redis.conf"));
        let process = Process::spawn(program, command, &self.bed.log_path(&self.name(member)));
        self.bed.wait("redis responds", || self.try_ask(member, &["PING"]).is_some());
        process
    }

    fn configuration(&self, member: RedisMember) -> String {
        let settings = &self.settings;
        let (ip, port) = (self.address(member).ip(), self.address(member).port());
        let master = self.address(Server(0));
        let master = format!("{} {}", master.ip(), master.port());
        let mut text =
            format!("bind {ip}\nprotected-mode no\ndir \"{}\"\n", self.directory(member).display());
        let mut add = |line: &str| writeln!(text, "{line}").expect("a string accepts all text");
        match &settings.tls {
            Some(RedisCertificates { ca, certificate, key }) => {
                add(&format!("port 0\ntls-port {port}\ntls-replication yes"));
                for (name, path) in [("ca-cert", ca), ("cert", certificate), ("key", key)] {
                    add(&format!("tls-{name}-file \"{}\"", path.display()));
                }
            }
            None => add(&format!("port {port}")),
        }
        if let Some(password) = self.password(member) {
            add(&format!("requirepass {password}"));
        }
        match member {
            Server(node) => {
                add(&format!("save \"\"\nappendonly yes\nrepl-diskless-sync no\nreplica-announce-ip {ip}"));
                if node > 0 {
                    add(&format!("replicaof {master}"));
                }
                if let Some(password) = &settings.password {
                    add(&format!("masterauth {password}"));
                }
                settings.server_lines.iter().for_each(|line| add(line));
            }
            Sentinel(_) => {
                let quorum = settings.nodes.len() / 2 + 1;
                add(&format!("sentinel announce-ip {ip}\nsentinel monitor {MASTER_NAME} {master} {quorum}"));
                add(&format!(
                    "sentinel down-after-milliseconds {MASTER_NAME} {}",
                    settings.down_after.as_millis()
                ));
                // Sentinel repeats a failed election after twice this time.
                add(&format!("sentinel failover-timeout {MASTER_NAME} 4000"));
                if let Some(password) = &settings.password {
                    add(&format!("sentinel auth-pass {MASTER_NAME} {password}"));
                }
            }
        }
        text
    }
}
