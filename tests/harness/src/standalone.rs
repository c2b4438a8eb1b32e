//! A daemon without Lustre on an ephemeral port, and mover protocol messages for its [`Peer`]s.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{Peer, Process, Programs, TestDirectory, poll, wait_limit};

/// A timeout that is long enough for a busy machine. It only delays failing tests.
pub const WAIT_LIMIT: Duration = Duration::from_secs(60);

/// A running daemon with its own directory.
pub struct Daemon {
    process: Process,
    port: u16,
    dir: TestDirectory,
    setup: Setup,
}

/// Options for starting a daemon.
#[derive(Clone, Default)]
pub struct Setup {
    /// Content of the configuration file.
    pub conf: String,
    /// Additional command-line arguments.
    pub args: Vec<String>,
    /// Shell commands to run before the daemon, such as `ulimit -n 40`.
    pub shell: Option<String>,
    /// Environment variables.
    pub env: Vec<(String, String)>,
    /// Whether to use the embedded store. Otherwise requests are kept only in memory.
    pub stored: bool,
}

impl Setup {
    /// Returns a setup with this configuration file content.
    pub fn conf(text: &str) -> Self {
        Self { conf: text.to_owned(), ..Self::default() }
    }

    /// Returns a setup with the embedded store.
    pub fn stored() -> Self {
        Self { stored: true, ..Self::default() }
    }

    /// Starts the daemon and waits until it is ready.
    pub fn start(self) -> Daemon {
        Daemon::start(self)
    }
}

impl Daemon {
    /// Starts the daemon and waits until it is ready.
    pub fn start(setup: Setup) -> Self {
        Self::start_in(setup, TestDirectory::new("daemon"))
    }

    fn command(setup: &Setup, dir: &Path) -> Command {
        let conf = dir.join("coordinatool.conf");
        std::fs::write(&conf, &setup.conf).unwrap();
        let program = Programs::with(&["coordinatool"]).path("coordinatool");
        let mut command = match &setup.shell {
            None => Command::new(program),
            Some(before) => {
                let mut command = Command::new("sh");
                command.arg("-c").arg(format!("{before}; exec \"$0\" \"$@\"")).arg(program);
                command
            }
        };
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("COORDINATOOL") {
                command.env_remove(name);
            }
        }
        command.env_remove("STATE_DIRECTORY").env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC");
        // The default local socket would conflict with parallel tests and with a real daemon on this host.
        command.env("COORDINATOOL_LOCAL_SOCKET", "off");
        command.envs(setup.env.iter().map(|(name, value)| (name, value)));
        command.args(["--lustre", "none", "--fsname", "testfs0", "-H", "127.0.0.1", "-p", "0", "-v"]);
        command.arg("-c").arg(conf).arg("--state-dir").arg(dir.join("state"));
        command.arg("--api-socket").arg(dir.join("hsm.sock"));
        command.args(["--store", if setup.stored { "embedded" } else { "none" }]);
        command.args(&setup.args);
        command
    }

    fn start_in(setup: Setup, dir: TestDirectory) -> Self {
        // Tests limit the daemon's resident memory, which transparent huge pages would round up on some hosts.
        // Children inherit this setting (prctl(2)).
        nix::sys::prctl::set_thp_disable(true).expect("cannot disable transparent huge pages");

        let process = Process::spawn_piped(
            "coordinatool",
            Self::command(&setup, dir.path()),
            &dir.join("coordinatool.log"),
        );
        let mut daemon = Self { process, port: 0, dir, setup };
        // The daemon logs its plain TCP port first, if it has one.
        let line = daemon.wait_for_log(crate::log::LISTENING);
        let port = line.rsplit(':').next().unwrap();
        daemon.port = port.trim().parse().unwrap();
        daemon.wait_for_log(crate::log::SERVING);
        daemon
    }

    /// Runs a daemon that is expected to exit by itself. Returns its exit code and standard error.
    pub fn run_to_end(setup: &Setup) -> (Option<i32>, String) {
        let dir = tempfile::tempdir().unwrap();
        let output = Self::command(setup, dir.path()).stdin(Stdio::null()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Waits for a line of the log that has the field `event="NAME"`, and returns it.
    pub fn wait_for_event(&self, name: &str) -> String {
        self.wait_for_log(&crate::log::event_field(name))
    }

    /// Waits for a line of the log that contains `text`, and returns it. The text must be a field or a frozen
    /// line of the C version, not one of our sentences.
    pub fn wait_for_log(&self, text: &str) -> String {
        let line =
            poll(wait_limit(), || self.log().lines().find(|line| line.contains(text)).map(str::to_owned));
        line.unwrap_or_else(|| panic!("`{text}` did not appear in the log:\n{}", self.log()))
    }

    /// Returns the complete lines of the log.
    pub fn log(&self) -> String {
        let mut log = self.process.log();
        // The last line may still be incomplete.
        log.truncate(log.rfind('\n').unwrap_or(0));
        log
    }

    pub fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Returns the listening port.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Returns the directory with the daemon's configuration, state and socket.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// Opens a mover protocol connection.
    pub fn peer(&self) -> Peer {
        Peer::connect((Ipv4Addr::LOCALHOST, self.port).into()).expect("cannot connect to the daemon")
    }

    /// Connects a mover and sends its `ehlo`.
    pub fn mover(&self, id: &str) -> Peer {
        let mut peer = self.peer();
        assert_eq!(
            peer.ask_text(&format!(r#"{{"command": "ehlo", "fsname": "testfs0", "id": "{id}"}}"#)),
            EHLO
        );
        peer
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Waits for the daemon to exit.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.wait(wait_limit()).unwrap_or_else(|| panic!("the daemon did not exit:\n{}", self.log()))
    }

    /// Stops the daemon with a signal, and starts a new one in the same directory.
    pub fn restart(mut self, signal: Signal) -> Self {
        self.signal(signal);
        let status = self.wait();
        if signal == Signal::TERM {
            assert_eq!(status.code(), Some(0), "{}", self.log());
        }
        Self::start_in(self.setup, self.dir)
    }

    /// Returns the verbose status.
    pub fn status(&self) -> Value {
        let text = self.peer().ask_text(r#"{"command": "status", "verbose": 6}"#);
        serde_json::from_str(&text).unwrap()
    }

    /// Polls the status until `good` accepts it.
    pub fn wait_for_status(&self, what: &str, good: impl Fn(&Value) -> bool) -> Value {
        let status = poll(wait_limit(), || Some(self.status()).filter(&good));
        status.unwrap_or_else(|| panic!("timed out waiting for: {what}\n{}\n{}", self.status(), self.log()))
    }
}

/// The reply to a successful `ehlo`.
pub const EHLO: &str = r#"{"command": "ehlo"}"#;

/// Formats a request for archive 1 as the C client does: the whole file, without a group lock.
pub fn item(action: u32, oid: u32, cookie: u64, data: &str) -> String {
    item_of(action, oid, cookie, 1, data)
}

/// Like [`item`], for any archive id.
pub fn item_of(action: u32, oid: u32, cookie: u64, archive_id: u32, data: &str) -> String {
    let oid = oid as i32;
    let fid = format!(r#"{{"f_seq": 8589935617, "f_oid": {oid}, "f_ver": 0}}"#);
    let data = serde_json::to_string(data).unwrap();
    format!(
        r#"{{"hai_action": {action}, "hai_fid": {fid}, "hai_dfid": {fid}, "hai_extent_offset": 0, "hai_extent_length": -1, "hai_cookie": {cookie}, "hai_gid": 0, "hal_archive_id": {archive_id}, "hal_flags": 0, "hai_data": {data}}}"#
    )
}

/// Returns the object ids of the requests in a `recv` reply, in order.
pub fn oids(work: &Value) -> Vec<i64> {
    let list = work["hsm_action_list"]["list"]
        .as_array()
        .unwrap_or_else(|| panic!("the reply has no action list: {work}"));
    list.iter().map(|item| item["hai_fid"]["f_oid"].as_i64().unwrap()).collect()
}

/// Replaces every number that follows `key` with 0, to mask ports and times.
pub fn without(text: &str, key: &str) -> String {
    let mut out = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(key) {
        let (before, after) = rest.split_at(at + key.len());
        out.push_str(before);
        out.push('0');
        rest = after.trim_start_matches(|c: char| c.is_ascii_digit());
    }
    out + rest
}

/// Returns the entry of the client with this id in a status reply.
pub fn client<'a>(status: &'a Value, id: &str) -> Option<&'a Value> {
    status["clients"].as_array()?.iter().find(|client| client["client_id"] == id)
}
