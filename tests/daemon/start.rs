//! The first start on a host that is not set up for coordinatool, with no configuration or an invalid one.
//!
//! Each test runs on a "fresh host": a private network, `/etc/hosts` and `/run` (`unshare`). The default port
//! and sockets are free there, and the test controls which host names resolve.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use harness::{Daemon as LustreDaemon, FileSet, MoverSettings, Request, Settings, Testbed};
use rustix::process::{Pid, Signal, kill_process};

const ON_FRESH_HOST_VARIABLE: &str = "TEST_ON_FRESH_HOST";

/// Returns true on a fresh host. Otherwise reruns the current test on one and returns false. `names` is that
/// host's `hosts` entry in nsswitch.conf(5).
fn on_fresh_host(names: &str) -> bool {
    if std::env::var_os(ON_FRESH_HOST_VARIABLE).is_some() {
        return true;
    }
    let test = &harness::current_test_name();
    let script = "ip link set lo up && mount -t tmpfs none /run && cd /run && echo \"hosts: $2\" >nsswitch \
                  && : >hosts && echo 'nameserver 127.0.0.1' >resolv && mount --bind nsswitch \
                  /etc/nsswitch.conf && mount --bind hosts /etc/hosts && { mount --bind resolv \
                  /etc/resolv.conf || :; } && exec \"$0\" --exact \"$1\" --nocapture";
    let status = Command::new("unshare")
        .args(["--net", "--mount", "--map-root-user", "sh", "-c", script])
        .arg(std::env::current_exe().unwrap())
        .args([test, names])
        .env(ON_FRESH_HOST_VARIABLE, "1")
        .status()
        .expect("`unshare` (util-linux) is needed");
    assert!(
        status.success(),
        "the test failed on its fresh host: {status}; it needs `ip` (iproute2) and user namespaces"
    );
    false
}

fn program(path: &str, arguments: &[&str]) -> Command {
    let mut command = Command::new(path);
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("COORDINATOOL") {
            command.env_remove(name);
        }
    }
    command.args(arguments).env_remove("STATE_DIRECTORY").stdin(Stdio::null());
    command
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// A daemon with default settings and its own state directory.
struct Daemon {
    child: Child,
    log: Vec<String>,
}

impl Daemon {
    /// Starts the daemon and reads its log up to the first line that contains `until`.
    fn start(directory: &Path, arguments: &[&str], until: &str) -> Self {
        let mut command =
            program(env!("CARGO_BIN_EXE_coordinatool"), &["--lustre", "none", "--fsname", "lus"]);
        command.arg("--state-dir").arg(directory).args(arguments);
        let mut child = command.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let mut log = Vec::new();
        while log.last().is_none_or(|line: &String| !line.contains(until)) {
            match lines.next() {
                Some(line) => log.push(line.unwrap()),
                None => panic!("the daemon exited without logging `{until}`:\n{}", log.join("\n")),
            }
        }
        // Drain the rest of the log, so that the daemon does not block on a full pipe.
        std::thread::spawn(move || lines.map_while(Result::ok).for_each(drop));
        Self { child, log }
    }

    /// Returns the only log line that contains `text`.
    fn line(&self, text: &str) -> &str {
        let found: Vec<_> = self.log.iter().filter(|line| line.contains(text)).collect();
        assert_eq!(found.len(), 1, "{text}:\n{}", self.log.join("\n"));
        found[0]
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The default host name `coordinatool` does not resolve on the fresh host.
#[test]
fn a_daemon_without_a_configuration_serves_its_own_host() {
    if !on_fresh_host("files") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let daemon = Daemon::start(&state, &[], "Starting main loop");
    // `localhost` does not resolve either, which the daemon treats as an absent redis.
    let serves = daemon.line(" serves ");
    for part in [env!("CARGO_PKG_VERSION"), "lus", "127.0.0.1:5123", state.to_str().unwrap()] {
        assert!(serves.contains(part), "{part}: {serves}");
    }
    assert!(
        daemon.line("`coordinatool`, the default of `host`, does not resolve").contains("set `host` to "),
        "{:?}",
        daemon.log
    );
    assert!(daemon.line("plain_role admin").contains("`plain_role mover`"), "{:?}", daemon.log);

    for socket in ["off", "/run/coordinatool/mover-lus.sock"] {
        let mut client = program(env!("CARGO_BIN_EXE_coordinatool-client"), &["--timeout", "10"]);
        let Output { status, stdout, stderr } =
            client.env("COORDINATOOL_LOCAL_SOCKET", socket).output().unwrap();
        assert!(status.success() && text(&stdout).contains("\"status\""), "{socket}: {}", text(&stderr));
    }

    // A second daemon for the same file system gets its own port, but cannot bind the sockets.
    let second = Daemon::start(&directory.path().join("second"), &["-p", "5200"], "Starting main loop");
    let owner = format!("process {} (coordinatool)", daemon.child.id());
    for (socket, key) in [("hsm-lus.sock", "`api_socket PATH`"), ("mover-lus.sock", "`local_socket PATH`")] {
        let line = second.line(&format!("/run/coordinatool/{socket}"));
        assert!(line.contains(&owner) && line.contains(key) && line.contains("stop one"), "{line}");
    }
}

#[test]
fn daemon_waits_for_an_unreachable_name_server() {
    if !on_fresh_host("files dns") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let daemon = Daemon::start(directory.path(), &["--store", "none"], "no name server is responding");
    assert!(daemon.line("no name server is responding").contains("`coordinatool`"), "{:?}", daemon.log);
    assert!(
        std::net::TcpStream::connect("127.0.0.1:5123").is_err(),
        "the daemon must not listen yet: the name may belong to another host"
    );
    let (code, printed) = check(directory.path(), b"store none\n");
    assert_eq!(code, Some(1), "{printed}");
    assert!(
        printed.contains("the daemon cannot start: no name server is responding")
            && printed.contains("/etc/hosts"),
        "{printed}"
    );
    assert_eq!(check(directory.path(), b"store none\nhost 127.0.0.1\n").0, Some(0));
}

/// `timeout` signals both the daemon and its process group (coreutils timeout.c). If that counted as two
/// signals, the daemon would exit without a clean shutdown.
#[test]
fn simultaneous_signals_count_as_one() {
    let directory = tempfile::tempdir().unwrap();
    let args = ["-H", "127.0.0.1", "-p", "0", "--api-socket", "none", "--redis-host", ""];
    let conf = directory.path().join("conf");
    std::fs::write(&conf, "local_socket off\n").unwrap();
    let args = [&args[..], &["-c", conf.to_str().unwrap()]].concat();
    let mut daemon = Daemon::start(&directory.path().join("state"), &args, "Starting main loop");
    let pid = Pid::from_child(&daemon.child);
    // Use two different signals, because the kernel may merge two of the same kind.
    kill_process(pid, Signal::TERM).unwrap();
    kill_process(pid, Signal::INT).unwrap();
    assert_eq!(daemon.child.wait().unwrap().code(), Some(0));
}

/// Runs `--check-config` on `conf`. Returns the exit code and the output.
fn check(directory: &Path, conf: &[u8]) -> (Option<i32>, String) {
    let path = directory.join("coordinatool.conf");
    std::fs::write(&path, conf).unwrap();
    let arguments = ["--check-config", "-c", path.to_str().unwrap()];
    let output = program(env!("CARGO_BIN_EXE_coordinatool"), &arguments).output().unwrap();
    let printed = text(&output.stdout) + &text(&output.stderr);
    (output.status.code(), printed.replace(path.to_str().unwrap(), "conf"))
}

#[test]
fn check_config_accepts_only_usable_configurations() {
    if !on_fresh_host("files") {
        return;
    }
    std::fs::write("/run/hosts", "127.0.0.1 hsm0\n192.0.2.1 elsewhere\n").unwrap();
    let directory = tempfile::tempdir().unwrap();
    let check = |conf: &str| check(directory.path(), conf.as_bytes());
    let listens = "listens on             hsm0, port 5200 (no TLS)";
    for conf in [
        "host hsm0\nport 5200\n",
        "host = hsm0\nport=5200 # not the usual one\n",
        "host: hsm0\r\nport 5200\r\n",
    ] {
        let (code, printed) = check(conf);
        assert_eq!(code, Some(0), "{conf}{printed}");
        assert!(
            printed.contains(listens) && printed.ends_with("The configuration is valid.\n"),
            "{conf}{printed}"
        );
    }
    let (code, printed) = check("host hsm0\narchive_on_hosts tag=a mover[0-1],tape # both\nblah 1\n");
    assert!(code == Some(0) && printed.contains("with `tag=a` go to mover0 mover1 tape\n"), "{printed}");
    assert!(
        printed.contains("conf:3: skipping unknown key `blah`") && printed.contains("valid, with 1 warning"),
        "{printed}"
    );
    let (code, printed) = check("host elsewhere\n");
    assert!(code == Some(0) && printed.contains("`elsewhere` is not an address of this host"), "{printed}");

    // All errors are reported in one run.
    let (code, printed) = check(
        "host hsm1\nport no-such-service\nclient_grace_ms x\nprot 1\nredis_host hsm2\narchive_on_hosts a \
         m[0-\napi_group no-such-group\ntls on\n",
    );
    assert_eq!(code, Some(1), "{printed}");
    for want in [
        "conf:1: host: cannot resolve `hsm1`",
        "conf:2: port: `no-such-service` is not a port",
        "conf:3: client_grace_ms: `x`",
        "conf:4: skipping unknown key `prot`: did you mean `port`?",
        "conf:5: redis_host: cannot resolve `hsm2`",
        "conf:6: archive_on_hosts: `m[0-`: missing closing bracket",
        "conf:7: api_group: ",
        "conf:8: tls: `tls on` needs",
    ] {
        assert!(printed.contains(want), "{want}:\n{printed}");
    }
    assert!(!printed.contains("The configuration is valid"), "{printed}");
}

#[test]
fn mover_finds_the_local_daemon_if_the_host_name_does_not_resolve() {
    if !on_fresh_host("files") {
        return;
    }
    let bed = Testbed::start("unnamed");
    // The last `host` line wins, so this restores the default.
    bed.configure(&Settings::new().line("host coordinatool"));
    let daemon = LustreDaemon::start_without_waiting(&bed, &[]);
    bed.wait("the daemon has started", || daemon.log().contains("Starting main loop"));
    let mover = MoverSettings::new(&bed, "m0", 1).own_archive(&bed).start(&bed);
    let files = FileSet::create(&bed, 1..3);
    files.archive(&Request { archive_id: None, data: Vec::new() });
    files.wait_archived();
    assert!(mover.log().contains("set `host` in /etc/coordinatool.conf"), "{}", mover.log());
}
