//! A real etcd cluster on the test's own loopback address.

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::process::{Process, TEST_VARIABLE};
use crate::wait::{poll, wait_limit};

/// An etcd cluster, whose members are killed on drop.
#[derive(Debug)]
pub struct Etcd {
    directory: PathBuf,
    address: String,
    size: u16,
    /// Additional arguments for each member.
    pub arguments: Vec<String>,
    /// A directory with `ca.crt` and the certificates `etcd` and `manager`.
    pub tls: Option<PathBuf>,
    /// The members that were started.
    pub members: Vec<Process>,
}

impl Etcd {
    /// Returns whether `etcd` and `etcdctl` are installed.
    pub fn is_installed() -> bool {
        ["etcd", "etcdctl"].iter().all(|program| Command::new(program).arg("--help").output().is_ok())
    }

    /// Defines a cluster with `size` members without starting them.
    pub fn new(directory: &Path, address: &str, size: u16) -> Self {
        Self {
            directory: directory.to_owned(),
            address: address.to_owned(),
            size,
            arguments: Vec::new(),
            tls: None,
            members: Vec::new(),
        }
    }

    fn url(&self, member: u16) -> String {
        format!("http{}://{}:{}", if self.tls.is_some() { "s" } else { "" }, self.address, 12379 + member)
    }

    /// Returns the comma-separated client URLs of all members.
    pub fn urls(&self) -> String {
        (0..self.size).map(|member| self.url(member)).collect::<Vec<_>>().join(",")
    }

    fn peer(&self, member: u16) -> String {
        format!("http://{}:{}", self.address, 12479 + member)
    }

    fn data(&self, member: u16) -> PathBuf {
        self.directory.join(format!("etcd{member}"))
    }

    /// Returns the arguments that both a member and `etcdctl snapshot restore` need.
    fn identity(&self, member: u16) -> [String; 4] {
        let all: Vec<String> = (0..self.size).map(|other| format!("e{other}={}", self.peer(other))).collect();
        [
            format!("--name=e{member}"),
            format!("--data-dir={}", self.data(member).display()),
            format!("--initial-cluster={}", all.join(",")),
            format!("--initial-advertise-peer-urls={}", self.peer(member)),
        ]
    }

    /// Starts all members, and waits until they answer.
    pub fn start(&mut self) {
        self.members.clear();
        for member in 0..self.size {
            let mut command = Command::new("etcd");
            command
                .args(self.identity(member))
                .args(["--listen-peer-urls", &self.peer(member)])
                .args(&self.arguments);
            command.args([
                "--listen-client-urls",
                &self.url(member),
                "--advertise-client-urls",
                &self.url(member),
            ]);
            if let Some(tls) = &self.tls {
                command.current_dir(tls).args([
                    "--client-cert-auth",
                    "--trusted-ca-file=ca.crt",
                    "--cert-file=etcd.crt",
                    "--key-file=etcd.key",
                ]);
            }
            command.env(TEST_VARIABLE, &self.directory).env("NO_PROXY", "*");
            self.members.push(Process::spawn("etcd", command, &self.data(member).with_extension("log")));
        }
        assert!(
            poll(wait_limit(), || self.ctl(&["get", "x"]).ok()).is_some(),
            "etcd does not answer: {}",
            self.members[0].log()
        );
    }

    /// Runs `etcdctl` against the first member.
    ///
    /// # Errors
    /// Returns its standard error if it fails.
    pub fn ctl(&self, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new("etcdctl");
        command.args(["--endpoints", &self.url(0)]).args(arguments).env("NO_PROXY", "*");
        if let Some(tls) = &self.tls {
            command.current_dir(tls).args(["--cacert=ca.crt", "--cert=manager.crt", "--key=manager.key"]);
        }
        let output = command.output().map_err(|error| error.to_string())?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Returns the size of the first member's database.
    pub fn database_bytes(&self) -> u64 {
        let text = self.ctl(&["endpoint", "status", "-w", "json"]).expect("cannot read etcd's status");
        let status: Value = serde_json::from_str(&text).expect("etcd's status is not JSON");
        status[0]["Status"]["dbSize"].as_u64().expect("etcd's status has no size")
    }

    /// Returns the process of the current etcd leader.
    pub fn leader(&mut self) -> &mut Process {
        let found = poll(wait_limit(), || {
            let all: Vec<Value> =
                serde_json::from_str(&self.ctl(&["endpoint", "status", "--cluster", "-w", "json"]).ok()?)
                    .ok()?;
            let leader =
                all.iter().find(|one| one["Status"]["leader"] == one["Status"]["header"]["member_id"])?;
            (0..self.size).position(|member| leader["Endpoint"] == self.url(member))
        });
        &mut self.members[found.expect("etcd did not elect a leader")]
    }

    fn snapshot(&self) -> String {
        self.directory.join("snapshot.db").display().to_string()
    }

    /// Saves a snapshot.
    pub fn save(&self) {
        self.ctl(&["snapshot", "save", &self.snapshot()]).expect("cannot save an etcd snapshot");
    }

    /// Kills all members and restarts them from the saved snapshot.
    pub fn restore(&mut self) {
        self.members.clear();
        for member in 0..self.size {
            std::fs::remove_dir_all(self.data(member)).expect("cannot remove an etcd member's data");
            let [name, data, all, own] = self.identity(member);
            self.ctl(&["snapshot", "restore", &self.snapshot(), &name, &data, &all, &own])
                .expect("cannot restore the etcd snapshot");
        }
        self.start();
    }
}
