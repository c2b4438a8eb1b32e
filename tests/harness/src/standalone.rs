//! A daemon without a Lustre, on a port of its own choice, and texts of the mover protocol for its [`Peer`]s.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::{Peer, Process, Programs, TestDirectory, patience, poll};

/// Long enough for a busy machine: nothing passes by waiting less.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// A running daemon with a directory of its own.
pub struct Daemon {
    process: Process,
    port: u16,
    dir: TestDirectory,
    setup: Setup,
}

/// How to start one.
#[derive(Clone, Default)]
pub struct Setup {
    /// Content of the configuration file.
    pub conf: String,
    /// More options.
    pub args: Vec<String>,
    /// Commands of a shell that come before, such as `ulimit -n 40`.
    pub shell: Option<String>,
    /// Variables of the environment.
    pub env: Vec<(String, String)>,
    /// Whether to keep requests; in memory only otherwise.
    pub stored: bool,
}

impl Setup {
    /// With this configuration.
    pub fn conf(text: &str) -> Self {
        Self { conf: text.to_owned(), ..Self::default() }
    }

    /// With the embedded store.
    pub fn stored() -> Self {
        Self { stored: true, ..Self::default() }
    }

    /// Starts the daemon and waits until it serves.
    pub fn start(self) -> Daemon {
        Daemon::start(self)
    }
}

impl Daemon {
    /// Starts the daemon and waits until it serves.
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
        // Tests run beside each other, and beside a daemon of this host.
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
        let process = Process::spawn_piped(
            "coordinatool",
            Self::command(&setup, dir.path()),
            &dir.join("coordinatool.log"),
        );
        let mut daemon = Self { process, port: 0, dir, setup };
        // The plain port is said first, if there is one.
        let line = daemon.wait_for_log("Listening ");
        let port = line.rsplit(':').next().unwrap();
        daemon.port = port.trim().parse().unwrap();
        daemon.wait_for_log("Starting main loop");
        daemon
    }

    /// Runs one that is expected to end by itself; returns its exit code and what it said.
    pub fn run_to_end(setup: &Setup) -> (Option<i32>, String) {
        let dir = tempfile::tempdir().unwrap();
        let output = Self::command(setup, dir.path()).stdin(Stdio::null()).output().unwrap();
        (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
    }

    /// Waits for a line of the log that contains `text`, and returns it.
    pub fn wait_for_log(&self, text: &str) -> String {
        let line =
            poll(patience(), || self.log().lines().find(|line| line.contains(text)).map(str::to_owned));
        line.unwrap_or_else(|| panic!("no `{text}` in:\n{}", self.log()))
    }

    /// Everything logged so far.
    pub fn log(&self) -> String {
        let mut log = self.process.log();
        // The last line may not be whole yet.
        log.truncate(log.rfind('\n').unwrap_or(0));
        log
    }

    /// Its process id.
    pub fn pid(&self) -> Pid {
        self.process.pid()
    }

    /// Where it listens.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Where its configuration, state and socket are.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }

    /// A new connection.
    pub fn peer(&self) -> Peer {
        Peer::connect((Ipv4Addr::LOCALHOST, self.port).into()).expect("the daemon listens")
    }

    /// A mover that has introduced itself.
    pub fn mover(&self, id: &str) -> Peer {
        let mut peer = self.peer();
        assert_eq!(
            peer.ask_text(&format!(r#"{{"command": "ehlo", "fsname": "testfs0", "id": "{id}"}}"#)),
            EHLO
        );
        peer
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        kill_process(self.pid(), signal).unwrap();
    }

    /// Waits for its end.
    pub fn wait(&mut self) -> ExitStatus {
        self.process.wait(patience()).unwrap_or_else(|| panic!("the daemon does not end:\n{}", self.log()))
    }

    /// Stops it and starts another with the same directory.
    pub fn restart(mut self, signal: Signal) -> Self {
        self.signal(signal);
        let status = self.wait();
        if signal == Signal::TERM {
            assert_eq!(status.code(), Some(0), "{}", self.log());
        }
        Self::start_in(self.setup, self.dir)
    }

    /// Asks for the verbose status.
    pub fn status(&self) -> Value {
        let text = self.peer().ask_text(r#"{"command": "status", "verbose": 6}"#);
        serde_json::from_str(&text).unwrap()
    }

    /// Asks for the status until `good` says so.
    pub fn wait_for_status(&self, what: &str, good: impl Fn(&Value) -> bool) -> Value {
        let status = poll(patience(), || Some(self.status()).filter(&good));
        status.unwrap_or_else(|| panic!("never {what}: {}\n{}", self.status(), self.log()))
    }
}

/// Success of `ehlo`.
pub const EHLO: &str = r#"{"command": "ehlo"}"#;

/// A request as C's own client writes it: whole file, no group lock.
pub fn item(action: u32, oid: u32, cookie: u64, data: &str) -> String {
    item_of(action, oid, cookie, 1, data)
}

/// The same for any archive.
pub fn item_of(action: u32, oid: u32, cookie: u64, archive_id: u32, data: &str) -> String {
    let oid = oid as i32;
    let fid = format!(r#"{{"f_seq": 8589935617, "f_oid": {oid}, "f_ver": 0}}"#);
    let data = serde_json::to_string(data).unwrap();
    format!(
        r#"{{"hai_action": {action}, "hai_fid": {fid}, "hai_dfid": {fid}, "hai_extent_offset": 0, "hai_extent_length": -1, "hai_cookie": {cookie}, "hai_gid": 0, "hal_archive_id": {archive_id}, "hal_flags": 0, "hai_data": {data}}}"#
    )
}

/// The object ids of a list of work, in order.
pub fn oids(work: &Value) -> Vec<i64> {
    let list = work["hsm_action_list"]["list"].as_array().unwrap_or_else(|| panic!("no work: {work}"));
    list.iter().map(|item| item["hai_fid"]["f_oid"].as_i64().unwrap()).collect()
}

/// `text` with every number behind `key` replaced by 0: ports and times vary.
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

/// The client entry of this id in a status.
pub fn client<'a>(status: &'a Value, id: &str) -> Option<&'a Value> {
    status["clients"].as_array()?.iter().find(|client| client["client_id"] == id)
}
