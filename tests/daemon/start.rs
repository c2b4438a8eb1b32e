//! The first start on a host that is not set up for coordinatool, with no configuration or an invalid one.
//!
//! Each test runs on a "fresh host": a private network, `/etc/hosts` and `/run` (`unshare`). The default port
//! and sockets are free there, and the test controls which host names resolve.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use harness::{
    Daemon as LustreDaemon, FileSet, MoverSettings, Peer, Process, Request, Settings, Testbed,
    TestbedSettings, poll, wait_limit,
};
use rustix::process::Signal;

use crate::observe::{listening_ports, warnings};

/// Returns true on a fresh host. Otherwise reruns the current test on one and returns false. `names` is that
/// host's `hosts` entry in nsswitch.conf(5).
fn on_fresh_host(names: &str) -> bool {
    let set_up = format!(
        "ip link set lo up && mount -t tmpfs none /run && cd /run && echo 'hosts: {names}' >nsswitch \
         && : >hosts && echo 'nameserver 127.0.0.1' >resolv && mount --bind nsswitch /etc/nsswitch.conf \
         && mount --bind hosts /etc/hosts && {{ mount --bind resolv /etc/resolv.conf || :; }}"
    );
    harness::rerun_in_namespaces(&["--net", "--mount"], &set_up)
}

fn program(path: impl AsRef<std::ffi::OsStr>, arguments: &[&str]) -> Command {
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

/// Starts a daemon with default settings. Its log is next to its state directory.
fn spawn_daemon(state: &Path, arguments: &[&str]) -> Process {
    let mut command = program(harness::program("coordinatool"), &["--lustre", "none", "--fsname", "lus"]);
    command.arg("--state-dir").arg(state).args(arguments);
    Process::spawn("coordinatool", command, &state.with_extension("log"))
}

/// Starts a daemon, and waits until it replies on its port.
fn start_daemon(state: &Path, arguments: &[&str]) -> Process {
    let daemon = spawn_daemon(state, arguments);
    let port = poll(wait_limit(), || listening_ports(daemon.id()).first().copied());
    let port = port.unwrap_or_else(|| panic!("the daemon does not listen:\n{}", daemon.log()));

    Peer::connect((Ipv4Addr::LOCALHOST, port).into()).unwrap().ask_text(r#"{"command": "status"}"#);
    daemon
}

fn stop_and_read_log(mut daemon: Process) -> String {
    assert!(daemon.terminate(wait_limit()).success(), "{}", daemon.log());
    daemon.log()
}

/// Returns whether exactly one line of the log contains all these parts.
fn one_line_contains(log: &str, parts: &[&str]) -> bool {
    log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).count() == 1
}

/// The default host name `coordinatool` does not resolve on the fresh host.
#[test]
fn a_daemon_without_a_configuration_serves_its_own_host() {
    if !on_fresh_host("files") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let state = directory.path().join("state");
    let daemon = start_daemon(&state, &[]);
    assert_eq!(listening_ports(daemon.id()), [5123]);

    for socket in ["off", "/run/coordinatool/mover-lus.sock"] {
        let mut client = program(harness::program("coordinatool-client"), &["--timeout", "10"]);
        let Output { status, stdout, stderr } =
            client.env("COORDINATOOL_LOCAL_SOCKET", socket).output().unwrap();
        assert!(status.success() && text(&stdout).contains("\"status\""), "{socket}: {}", text(&stderr));
    }

    // A second daemon for the same file system gets its own port, but cannot bind the sockets.
    let log = stop_and_read_log(start_daemon(&directory.path().join("second"), &["-p", "5200"]));
    let owner = format!("process {} (coordinatool)", daemon.id());
    for (socket, key) in [("hsm-lus.sock", "`api_socket PATH`"), ("mover-lus.sock", "`local_socket PATH`")] {
        let socket = format!("/run/coordinatool/{socket}");
        assert!(one_line_contains(&log, &[&socket, &owner, key, "stop one"]), "{log}");
    }

    // `localhost` does not resolve either, which the daemon treats as an absent redis.
    let log = stop_and_read_log(daemon);
    let summary = [" serves ", env!("CARGO_PKG_VERSION"), "lus", "127.0.0.1:5123", state.to_str().unwrap()];
    assert!(one_line_contains(&log, &summary), "{log}");
    assert!(
        one_line_contains(
            &log,
            &["`coordinatool`, the default of `host`, does not resolve", "set `host` to "]
        ),
        "{log}"
    );
    assert!(one_line_contains(&log, &["plain_role admin", "`plain_role mover`"]), "{log}");
}

#[test]
fn daemon_waits_for_an_unreachable_name_server() {
    if !on_fresh_host("files dns") {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let daemon = spawn_daemon(&directory.path().join("state"), &["--store", "none"]);
    let warns_about_host = || warnings(&daemon.log()).iter().any(|line| line.contains("`coordinatool`"));
    poll(wait_limit(), || warns_about_host().then_some(())).expect("the daemon warns about its host name");
    assert!(daemon.log().contains("no name server is responding"), "{}", daemon.log());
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
    let mut daemon = start_daemon(&directory.path().join("state"), &args);
    // Use two different signals, because the kernel may merge two of the same kind.
    daemon.signal(Signal::TERM);
    daemon.signal(Signal::INT);
    assert_eq!(daemon.wait(wait_limit()).unwrap().code(), Some(0));
}

/// Runs `--check-config` on `conf`. Returns the exit code and the output.
fn check(directory: &Path, conf: &[u8]) -> (Option<i32>, String) {
    let path = directory.join("coordinatool.conf");
    std::fs::write(&path, conf).unwrap();
    let arguments = ["--check-config", "-c", path.to_str().unwrap()];
    let output = program(harness::program("coordinatool"), &arguments).output().unwrap();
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
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("with `tag=a` go to mover0 mover1 tape\n"), "{printed}");
    assert!(
        printed.contains("conf:3: skipping unknown key `blah`") && printed.contains("valid, with 1 warning"),
        "{printed}"
    );
    let (code, printed) = check("host elsewhere\n");
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("`elsewhere` is not an address of this host"), "{printed}");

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
    bed.wait("the daemon listens", || !listening_ports(daemon.id()).is_empty());
    let mover = MoverSettings::new(&bed, "m0", 1).own_archive(&bed).start(&bed);
    let files = FileSet::create(&bed, 1..3);
    files.archive(&Request { archive_id: None, data: Vec::new() });
    files.wait_archived();
    assert!(mover.log().contains("set `host` in /etc/coordinatool.conf"), "{}", mover.log());
}

/// The next daemon cannot continue a registration for other archive ids, and normally ends it when it
/// registers.
#[test]
fn a_failed_start_ends_an_inherited_registration_that_does_not_match() {
    let bed = TestbedSettings::new("start-stale-registration").released().start();
    LustreDaemon::start(&bed, &Settings::new()).kill();
    assert_eq!(bed.lustre().agents(), bed.mdts());

    // Pass the root of the mount as a service manager does. The store cannot be created below a regular file.
    let script = "LISTEN_PID=$$ LD_PRELOAD=$LIBRARY exec \"$0\" \"$@\" 3<\"$ROOT\"";
    let mut command = program("sh", &["-c", script]);
    command.arg(harness::program("coordinatool")).args(["--store", "embedded"]);
    command.arg("--state-dir").arg(bed.configuration().join("state"));
    command.arg("--config").arg(bed.configuration()).arg(bed.mount(0));
    command.env("LIBRARY", bed.liblustreapi()).env("ROOT", bed.mount(0)).env_remove("NOTIFY_SOCKET");
    command.env("LISTEN_FDS", "1").env("LISTEN_FDNAMES", "coordinatool.1.root.other");
    let output = command.output().unwrap();

    assert_eq!(output.status.code(), Some(1), "{}", text(&output.stderr));
    assert_eq!(bed.lustre().agents(), 0, "{}", text(&output.stderr));
}
