//! A network link that can be cut without notifying either side: a network namespace behind a veth pair.
//! Needs root.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Stdio};

use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::Testbed;
use crate::wait::{poll, wait_limit};

/// A network namespace that is connected to this machine by one link.
#[derive(Debug)]
pub struct FarNetwork {
    holder: Process,
    interface: String,
    near: Ipv4Addr,
    far: Ipv4Addr,
}

impl FarNetwork {
    /// Creates the namespace, or returns the reason why that is not possible here.
    pub fn start(bed: &Testbed) -> Result<Self, String> {
        Self::start_in(bed.directory(), &bed.log_path("namespace"))
    }

    /// Like [`Self::start`], for the test with this directory.
    pub fn start_in(directory: &Path, log: &Path) -> Result<Self, String> {
        let holder = create_namespace(directory, log)?;
        // 198.18.0.0/15 is reserved for testing.
        let number = add_link(holder.id())?;
        let first = u32::from(Ipv4Addr::new(198, 18, 0, 0)) + number * 4;
        let near = Ipv4Addr::from(first + 1);
        let far = Ipv4Addr::from(first + 2);
        let network = Self { interface: format!("ct{number}"), near, far, holder };
        let peer = format!("{}p", network.interface);
        run("ip", &["address", "add", &format!("{near}/30"), "dev", &network.interface])?;
        run("ip", &["link", "set", &network.interface, "up"])?;
        network.run_far(&["ip", "address", "add", &format!("{far}/30"), "dev", &peer])?;
        network.run_far(&["ip", "link", "set", &peer, "up"])?;
        Ok(network)
    }

    /// Returns this machine's address on the link.
    pub fn near(&self) -> Ipv4Addr {
        self.near
    }

    /// Returns the namespace's address on the link.
    pub fn far(&self) -> Ipv4Addr {
        self.far
    }

    /// Returns the command prefix that runs a program in the namespace.
    pub fn prefix(&self) -> Vec<String> {
        enter(&self.holder)
    }

    /// Cuts the link, so that packets are lost in both directions.
    pub fn cut(&self) {
        self.run_far(&["ip", "link", "set", &format!("{}p", self.interface), "down"])
            .expect("cannot cut the link");
    }

    /// Restores the link.
    pub fn mend(&self) {
        self.run_far(&["ip", "link", "set", &format!("{}p", self.interface), "up"])
            .expect("cannot restore the link");
    }

    /// Adds or removes a firewall rule in the namespace that rejects all TCP packets with a reset.
    ///
    /// # Errors
    /// If nftables is not available.
    pub fn reject(&self, reject: bool) -> Result<(), String> {
        let rules = if reject {
            "add table ip test; add chain ip test in { type filter hook input priority 0; }; \
             add rule ip test in meta l4proto tcp reject with tcp reset"
        } else {
            "delete table ip test"
        };
        self.run_far(&["nft", rules])
    }

    fn run_far(&self, command: &[&str]) -> Result<(), String> {
        run_in(&self.holder, command)
    }
}

impl Drop for FarNetwork {
    fn drop(&mut self) {
        // The interfaces disappear with the namespace, but this machine's end may linger until then.
        let _ = Command::new("ip").args(["link", "delete", &self.interface]).stderr(Stdio::null()).status();
    }
}

/// Starts a process that keeps a new network namespace alive, or returns the reason why that is not possible.
pub(crate) fn create_namespace(directory: &Path, log: &Path) -> Result<Process, String> {
    if !rustix::process::geteuid().is_root() {
        return Err("needs root, to make a network namespace".to_owned());
    }
    if Command::new("ip").arg("-V").stdout(Stdio::null()).status().is_err() {
        return Err("needs the command ip (package iproute2)".to_owned());
    }
    let mut command = Command::new("unshare");
    command.args(["--net", "sleep", "infinity"]).env(TEST_VARIABLE, directory);
    let mut holder = Process::spawn("namespace", command, log);
    let own = std::fs::read_link("/proc/self/ns/net").map_err(|error| error.to_string())?;
    let theirs = format!("/proc/{}/ns/net", holder.id());
    poll(wait_limit(), || {
        let entered = std::fs::read_link(&theirs).is_ok_and(|link| link != own);
        (entered || !holder.is_running()).then_some(())
    });
    if !holder.is_running() {
        return Err(format!("cannot create a network namespace: {}", holder.log()));
    }
    Ok(holder)
}

/// Returns the command prefix that runs a program in the network namespace of `holder`.
pub(crate) fn enter(holder: &Process) -> Vec<String> {
    vec!["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", holder.id())]
}

/// Runs a command in the network namespace of `holder`.
pub(crate) fn run_in(holder: &Process, command: &[&str]) -> Result<(), String> {
    let prefix = enter(holder);
    let arguments: Vec<&str> =
        prefix[1..].iter().map(String::as_str).chain(command.iter().copied()).collect();
    run(&prefix[0], &arguments)
}

/// Creates the interface `ctNUMBER`, whose peer is in the network namespace of a process, and returns the number.
///
/// The kernel rejects a name that exists, so no other test can have the same number or the addresses derived from it.
fn add_link(pid: u32) -> Result<u32, String> {
    /// 198.18.0.0/15 has this many networks of four addresses.
    const NETWORKS: u32 = 1 << 15;
    const ATTEMPTS: u32 = 16;
    let mut last_error = String::new();
    for number in (pid..pid + ATTEMPTS).map(|number| number % NETWORKS) {
        let name = format!("ct{number}");
        let peer = format!("{name}p");
        match run(
            "ip",
            &["link", "add", &name, "type", "veth", "peer", "name", &peer, "netns", &pid.to_string()],
        ) {
            Ok(()) => return Ok(number),
            Err(error) => last_error = error,
        }
    }
    Err(last_error)
}

fn run(program: &str, arguments: &[&str]) -> Result<(), String> {
    let output =
        Command::new(program).args(arguments).output().map_err(|error| format!("{program}: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("{program} {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim()))
    }
}
