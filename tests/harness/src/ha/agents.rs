//! Starts and stops a cluster's agents, each of which simulates one host.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use super::cluster::Cluster;
use super::port_blocker::blocked_marker;
use crate::process::{Process, TEST_VARIABLE, processes_of, processes_with, read_log};
use crate::wait::{poll, wait_limit};

/// The port of the first host's agent. Further hosts use the following ports, on the cluster's own address.
pub(super) const PORT: u16 = 8000;
/// An environment variable that identifies an agent's host. Resource agents do not inherit it; they are
/// identified by the parameter `dir` and the host name.
pub(super) const MACHINE: &str = "COORDINATOOL_TEST_MACHINE";

impl Cluster {
    /// Starts a host's agent and waits until it listens. A host that is off is first powered on and gets a
    /// new boot id.
    pub fn start_agent(&mut self, host: &str) {
        let directory = self.directory().to_owned();
        if self.is_off(host) {
            self.power_on(host);
        } else if !directory.join("boot").join(host).exists() {
            self.new_boot(host);
        }
        let dark = blocked_marker(&directory, host);
        assert!(
            poll(wait_limit(), || (!dark.exists()).then_some(())).is_some(),
            "the port of {host} is still blocked after power-on"
        );
        let announced = directory.join(format!("{host}.address"));
        let _ = fs::remove_file(&announced);
        let number = self.shape().hosts.iter().position(|(name, _)| name == host);
        let number = number.unwrap_or_else(|| panic!("there is no host {host}"));
        let port = PORT + u16::try_from(number).expect("the host index fits in u16");
        let mut command = self.program_by("coordinatool-agent", &self.agent_prefix(host));
        let address = self.address_of(host);
        command.args(["-v", "-v", "--host", host, "--port", &port.to_string(), "--listen", &address]);
        command.args(self.trust());
        command.arg("--ocf-root").arg(self.ocf_root());
        command.arg("--state-dir").arg(directory.join("state").join(host));
        command.arg("--boot-id").arg(directory.join("boot").join(host));
        command.arg("--address-file").arg(&announced);
        if let Some(site) = &self.site {
            command.arg("--root").arg(site.root(host));
        }
        command.args(&self.shape().agent_arguments);
        command.env(TEST_VARIABLE, &directory).env(MACHINE, directory.join(host)).env("RUST_BACKTRACE", "1");
        // Put the mock `systemctl` on the path; see `shut_down`.
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", self.fence_path().join("bin").display()));
        let log = self.agent_log(host);
        let mut process = Process::spawn(host, command, &log);
        let listens = poll(wait_limit(), || {
            assert!(process.is_running(), "the agent of {host} exited: {}", read_log(&log));
            announced.exists().then_some(())
        });
        assert!(listens.is_some(), "the agent of {host} is not listening: {}", read_log(&log));
        self.agents.insert(host.to_owned(), process);
    }

    /// Starts the agents of all hosts.
    pub fn start_agents(&mut self) {
        for host in self.host_names() {
            self.start_agent(&host);
        }
    }

    /// Kills an agent with SIGKILL. Its resources keep running.
    pub fn kill_agent(&mut self, host: &str) {
        self.agent(host).kill();
    }

    /// Stops an agent with SIGTERM and asserts that it exits successfully. Its resources keep running.
    pub fn stop_agent(&mut self, host: &str) {
        let status = self.agent(host).terminate(wait_limit());
        assert!(status.success(), "the agent of {host} exited with {status}");
    }

    /// Simulates a clean shutdown: `systemctl` reports "stopping", the agent receives SIGTERM, and the host
    /// powers off when the agent has exited.
    pub fn shut_down(&mut self, host: &str) {
        let state = self.directory().join(format!("{host}.system"));
        write(&state, "stopping");
        self.stop_agent(host);
        self.power_off(host);
        let _ = fs::remove_file(state);
    }

    /// Sends a signal to an agent, if it is running.
    pub fn signal_agent(&mut self, host: &str, signal: Signal) {
        self.agent(host).signal(signal);
    }

    /// Pauses an agent. The kernel still accepts connections, but the agent does not respond.
    pub fn pause_agent(&mut self, host: &str) {
        self.agent(host).signal(Signal::STOP);
    }

    /// Resumes a paused agent.
    pub fn resume_agent(&mut self, host: &str) {
        self.agent(host).signal(Signal::CONT);
    }

    /// Simulates a power failure: all processes and resources of a host disappear without notice.
    pub fn power_off(&mut self, host: &str) {
        self.agent(host).kill();
        kill_all(|| processes_of_host(self.directory(), host));
        if let Some(site) = &self.site {
            site.power_off(host);
            // Like the fence agent, remove the boot id, so that `simulate_hosts` boots the host when it has power
            // again.
            let _ = fs::remove_file(self.directory().join("boot").join(host));
        }
        write(&self.directory().join("power").join(host), "off");
        for kind in ["active", "busy"] {
            for entry in fs::read_dir(self.directory().join(kind)).into_iter().flatten().flatten() {
                if entry.path().extension().is_some_and(|extension| extension == host) {
                    let _ = fs::remove_file(entry.path());
                }
            }
        }
        let dark = blocked_marker(self.directory(), host);
        assert!(
            poll(wait_limit(), || dark.exists().then_some(())).is_some(),
            "the port of {host} was not blocked after power-off"
        );
    }

    /// Powers a host on without starting its agent.
    pub fn power_on(&self, host: &str) {
        write(&self.directory().join("power").join(host), "on");
        let _ = fs::remove_file(self.directory().join("says").join(host));
        self.new_boot(host);
    }

    /// Returns whether a host is powered off.
    pub fn is_off(&self, host: &str) -> bool {
        fs::read_to_string(self.directory().join("power").join(host)).is_ok_and(|text| text.trim() == "off")
    }

    /// Returns the number of resource agent processes on a host, including those that they left behind.
    pub fn operations_on(&self, host: &str) -> usize {
        processes_of_host(self.directory(), host).len()
    }

    pub fn agent_runs(&mut self, host: &str) -> bool {
        self.agents.get_mut(host).is_some_and(Process::is_running)
    }

    /// Returns a path that leads to `path` in the mount namespace of a host's agent.
    pub fn inside(&self, host: &str, path: &Path) -> PathBuf {
        let agent = self.agents.get(host).unwrap_or_else(|| panic!("the agent of {host} was never started"));
        let root = PathBuf::from(format!("/proc/{}/root", agent.id()));
        root.join(path.strip_prefix("/").expect("the path must be absolute"))
    }

    /// Returns the path of an agent's log.
    pub fn agent_log(&self, host: &str) -> PathBuf {
        self.directory().join(format!("{host}.log"))
    }

    fn agent(&mut self, host: &str) -> &mut Process {
        self.agents.get_mut(host).unwrap_or_else(|| panic!("the agent of {host} was never started"))
    }

    /// Gives a host a new boot id.
    fn new_boot(&self, host: &str) {
        static BOOTS: AtomicU64 = AtomicU64::new(0);
        let number = BOOTS.fetch_add(1, Ordering::Relaxed);
        write(
            &self.directory().join("boot").join(host),
            &format!("{:08x}-0000-4000-8000-{number:012x}", std::process::id()),
        );
    }
}

/// Kills all remaining processes of the test with this directory, and removes its agents' cgroups.
pub(crate) fn end_agents_of(directory: &Path) {
    let cgroups = cgroups(directory);
    let parameter = format!("OCF_RESKEY_dir={}", directory.display());
    kill_all(|| {
        let mut left = processes_with(&parameter);
        left.extend(processes_of(directory));
        left.extend(cgroups.iter().flat_map(|cgroup| processes_in(cgroup)));
        left
    });
    for cgroup in cgroups {
        remove_cgroup(&cgroup);
    }
}

/// Returns the cgroups that the agents created, as found in their logs.
fn cgroups(directory: &Path) -> Vec<PathBuf> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let logs = files.filter(|path| path.extension().is_some_and(|extension| extension == "log"));
    let mut found = Vec::new();
    for log in logs.map(|path| read_log(&path)) {
        for line in log.lines() {
            if let Some(path) = crate::log::field(line, "cgroup") {
                found.push(PathBuf::from(path));
            }
        }
    }
    found.sort();
    found.dedup();
    found
}

fn processes_of_host(directory: &Path, host: &str) -> Vec<Pid> {
    let of_test = processes_with(&format!("OCF_RESKEY_dir={}", directory.display()));
    let of_host = processes_with(&format!("OCF_RESKEY_CRM_meta_on_node={host}"));
    of_test.into_iter().filter(|process| of_host.contains(process)).collect()
}

/// Kills processes until `left` returns none. One pass is not enough, because a process may fork.
fn kill_all(mut left: impl FnMut() -> Vec<Pid>) {
    let gone = poll(Duration::from_secs(10), || {
        let left = left();
        for process in &left {
            let _ = kill_process(*process, Signal::KILL);
        }
        left.is_empty().then_some(())
    });
    if gone.is_none() {
        eprintln!("cannot kill these processes: {:?}", left());
    }
}

fn processes_in(cgroup: &Path) -> Vec<Pid> {
    let mut found: Vec<Pid> = fs::read_to_string(cgroup.join("cgroup.procs"))
        .unwrap_or_default()
        .lines()
        .filter_map(|line| Pid::from_raw(line.parse().ok()?))
        .collect();
    for below in directories(cgroup) {
        found.extend(processes_in(&below));
    }
    found
}

fn remove_cgroup(cgroup: &Path) {
    for below in directories(cgroup) {
        remove_cgroup(&below);
    }
    // A killed process takes a moment to leave its cgroup.
    poll(Duration::from_secs(2), || (fs::remove_dir(cgroup).is_ok() || !cgroup.exists()).then_some(()));
}

fn directories(path: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}

/// Writes a file atomically.
pub(super) fn write(path: &Path, text: &str) {
    let new = path.with_extension("new");
    let written = fs::write(&new, format!("{text}\n")).and_then(|()| fs::rename(&new, path));
    written.unwrap_or_else(|error| panic!("cannot write {}: {error}", path.display()));
}
