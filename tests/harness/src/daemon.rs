//! The daemon as a real process, registered with the embedded Lustre.

use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::peer::Peer;
use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::Testbed;
use crate::wait::wait_limit;

/// Lines of the configuration file, in addition to the address and directories that the test bed sets. The
/// daemon, movers and client share one file, as in the C version.
#[derive(Debug, Clone, Default)]
pub struct Settings {
    lines: Vec<String>,
}

impl Settings {
    /// Returns empty settings, which put no limits on movers.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns settings with at most three requests of each kind per mover, and a short grace period.
    pub fn three_at_a_time() -> Self {
        Self::new()
            .line("max_archive 3")
            .line("max_restore 3")
            .line("max_remove 3")
            .line("client_grace_ms 1000")
    }

    /// Adds a line.
    #[must_use]
    pub fn line(mut self, line: impl Into<String>) -> Self {
        self.lines.push(line.into());
        self
    }

    /// Returns the lines as file content.
    pub fn text(&self) -> String {
        self.lines.iter().map(|line| format!("{line}\n")).collect()
    }
}

/// A running daemon, killed on drop.
#[derive(Debug)]
pub struct Daemon<'bed> {
    bed: &'bed Testbed,
    process: Process,
    arguments: Vec<String>,
}

impl<'bed> Daemon<'bed> {
    /// Starts the daemon on the first mount, and waits until it listens and is registered with every MDT.
    pub fn start(bed: &'bed Testbed, settings: &Settings) -> Self {
        Self::start_with(bed, settings, &[])
    }

    /// Like [`Self::start`], with additional arguments.
    pub fn start_with(bed: &'bed Testbed, settings: &Settings, arguments: &[&str]) -> Self {
        bed.configure(settings);
        let daemon = Self::start_without_waiting(bed, arguments);
        daemon.wait_ready();
        daemon
    }

    /// Starts the daemon with the existing configuration file and returns immediately.
    pub fn start_without_waiting(bed: &'bed Testbed, arguments: &[&str]) -> Self {
        let arguments: Vec<String> = arguments.iter().map(|&argument| argument.to_owned()).collect();
        Self { bed, process: spawn(bed, &arguments), arguments }
    }

    /// Returns the daemon's listening address.
    pub fn address(&self) -> SocketAddr {
        self.bed.address()
    }

    /// Returns the daemon's log, including earlier runs.
    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the process id.
    pub fn id(&self) -> u32 {
        self.process.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    /// Waits for the daemon to exit.
    pub fn wait_end(&mut self) -> ExitStatus {
        match self.process.wait(wait_limit()) {
            Some(status) => status,
            None => self.bed.fail("the daemon did not exit"),
        }
    }

    /// Stops the daemon with SIGTERM and asserts that it exits successfully.
    pub fn stop(&mut self) {
        let status = self.process.terminate(wait_limit());
        assert!(status.success(), "the daemon exited with {status} after SIGTERM");
    }

    /// Kills the daemon with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Starts the daemon again with the same configuration, and waits until it is ready.
    pub fn start_again(&mut self) {
        self.process = spawn(self.bed, &self.arguments);
        self.wait_ready();
    }

    /// Starts the daemon again and returns immediately.
    pub fn start_unready(&mut self) {
        self.process = spawn(self.bed, &self.arguments);
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn freeze(&mut self) {
        self.process.freeze();
    }

    /// Stops the daemon cleanly and starts it again.
    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// Kills the daemon and starts it again.
    pub fn crash_and_restart(&mut self) {
        self.kill();
        self.start_again();
    }

    /// Opens a mover protocol connection.
    pub fn connect(&self) -> Peer {
        Peer::connect(self.address()).expect("cannot connect to the daemon")
    }

    /// Returns the daemon's status, including all requests.
    pub fn status(&self) -> Value {
        self.bed.status().expect("the daemon did not answer a status request")
    }

    /// Returns a mover's entry in the status.
    pub fn mover_status(&self, id: &str) -> Option<Value> {
        let status = self.status();
        status["clients"].as_array()?.iter().find(|client| client["client_id"] == id).cloned()
    }

    /// Waits until a mover is connected and waiting for requests.
    pub fn wait_mover(&self, id: &str) {
        self.bed.wait(&format!("mover {id} is waiting for requests"), || {
            self.mover_status(id).is_some_and(|mover| mover["status"] == "waiting")
        });
    }

    /// Waits until exactly `count` requests are queued or running, and are durable.
    pub fn wait_known(&self, count: u64) {
        self.bed.wait(&format!("the daemon has {count} requests"), || known(&self.status()) == count);
        self.wait_stored();
    }

    /// Waits until the daemon's current state is durable. The reply to `queue` waits for the latest commit,
    /// while `status` does not.
    pub fn wait_stored(&self) {
        self.connect().ask(&json!({"command": "queue", "hsm_action_items": []}));
    }

    /// Sends `lock` on a new connection and returns the reply.
    pub fn lock(&self, value: i64) -> Value {
        self.connect().ask(&json!({"command": "lock", "locked": value}))
    }

    /// Waits until the daemon listens and is registered with every MDT. With `--lustre`, waits until it has
    /// read its store instead.
    pub fn wait_ready(&self) {
        let address = self.address();
        self.bed.wait("the daemon listens", || {
            TcpStream::connect_timeout(&address, Duration::from_secs(1)).is_ok()
        });
        if !self.arguments.iter().any(|argument| argument == "--lustre") {
            self.bed.wait("the daemon is registered with every MDT", || {
                self.bed.lustre().agents() == self.bed.mdts()
            });
        } else {
            self.bed.wait("the daemon has read its store", || self.bed.is_serving());
        }
    }
}

/// Returns the number of queued and running requests in a status reply.
pub fn known(status: &Value) -> u64 {
    ["running", "pending"]
        .iter()
        .flat_map(|state| ["restore", "archive", "remove"].map(|kind| format!("{state}_{kind}")))
        .map(|counter| status[counter].as_u64().unwrap_or(0))
        .sum()
}

fn spawn(bed: &Testbed, arguments: &[String]) -> Process {
    let mut command = Command::new(bed.programs().path("coordinatool"));
    command
        .args(["-v", "-v", "--config"])
        .arg(bed.configuration())
        .args(arguments)
        .env("COORDINATOOL_REDIS_HOST", "")
        .env(TEST_VARIABLE, bed.directory())
        .env("RUST_BACKTRACE", "1");
    bed.set_preload(&mut command, Some(bed.liblustreapi()));
    if !arguments.iter().any(|argument| argument == "--lustre") {
        command.arg(bed.mount(0));
    }
    Process::spawn("coordinatool", command, &daemon_log(bed))
}

fn daemon_log(bed: &Testbed) -> PathBuf {
    bed.log_path("coordinatool")
}
