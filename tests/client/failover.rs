//! Tests the command line with an active HSM daemon and its standbys.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};

use coordinatool_tls::pki::authority::Request;
use coordinatool_tls::pki::{Authority, Role};
use harness::{FailoverGroup, FileSet, Gate, MoverSettings, Process, Redis, Settings, Signal, Testbed};
use serde_json::{Value, json};

use crate::support::{Run, Server, finish};

/// Returns a command for `ctool` with this configuration file, and without a default certificate.
fn command(configuration: &Path, words: &str) -> Command {
    let mut command = Command::new(harness::program("ctool"));
    command
        .env_clear()
        .env("COORDINATOOL_CONF", configuration)
        .env("COORDINATOOL_CERTIFICATE", "/no/client.crt");
    command.args(words.split(' ')).stdin(Stdio::null());
    command
}

fn ctool(configuration: &Path, words: &str) -> Run {
    finish(command(configuration, words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap())
}

/// Returns the output of a successful command with `--json`.
#[track_caller]
fn json_of(run: &Run) -> Value {
    assert_eq!(run.code, Some(0), "{run:#?}");
    serde_json::from_str(&run.stdout).unwrap()
}

/// Returns whether the log of `hsm events --json` has an event that `is_wanted` accepts.
fn has_event(events: &Process, is_wanted: impl Fn(&Value) -> bool) -> bool {
    events.log().lines().filter_map(|line| serde_json::from_str(line).ok()).any(|event| is_wanted(&event))
}

/// Checks the exit code, and that the output has these texts.
#[track_caller]
fn assert_run(run: &Run, code: i32, parts: &[&str]) {
    let words: Vec<&str> = run.stdout.split_whitespace().chain(run.stderr.split_whitespace()).collect();
    let text = words.join(" ");
    assert!(run.code == Some(code) && parts.iter().all(|part| text.contains(part)), "{parts:?}: {run:#?}");
}

/// A daemon's API on a Unix socket.
struct MockApi {
    directory: tempfile::TempDir,
    /// The method and path of each request, except for those to `failover`.
    requests: Arc<Mutex<Vec<String>>>,
}

/// An HTTP status and a body, or `None` to close the connection.
type Reply = Option<(u16, Value)>;

fn error(kind: &str, text: &str) -> Reply {
    Some((503, json!({"errors": [text], "kind": kind})))
}

fn success(response: Value) -> Reply {
    Some((200, json!({"errors": [], "response": response})))
}

impl MockApi {
    /// Answers `failover` with `view`, and other requests with `replies`, whose last entry is repeated.
    fn start(view: Value, replies: Vec<Reply>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("hsm.sock");
        std::fs::write(directory.path().join("conf"), format!("api_socket {}\n", socket.display())).unwrap();
        let listener = UnixListener::bind(socket).unwrap();
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let log = requests.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut reader = BufReader::new(stream.unwrap());
                let lines = reader.by_ref().lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                let Some(first) = head.first() else { continue };
                let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                reader.read_exact(&mut vec![0; length.unwrap_or(0)]).unwrap();
                let reply = if first.contains("/failover") {
                    success(view.clone())
                } else {
                    let mut log = log.lock().unwrap();
                    log.push(first.trim_end_matches(" HTTP/1.1").to_owned());
                    replies[log.len().min(replies.len()) - 1].clone()
                };
                if let Some((status, body)) = reply {
                    let body = body.to_string();
                    let response =
                        format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
                    reader.get_mut().write_all(response.as_bytes()).unwrap();
                }
            }
        });
        Self { directory, requests }
    }

    fn configuration(&self) -> PathBuf {
        self.directory.path().join("conf")
    }

    fn run(&self, words: &str) -> Run {
        ctool(&self.configuration(), words)
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }
}

/// Returns the view of the standby hsm2.
fn view(active: Option<&str>, is_healthy: bool) -> Value {
    let problem = (!is_healthy).then_some("it cannot reach MDT 0");
    json!({"name": "hsm2", "role": "standby", "active": active, "serving": true, "daemons": [
        {"name": "hsm1", "role": "active", "healthy": true, "version": "1.0"},
        {"name": "hsm2", "role": "standby", "healthy": is_healthy, "problem": problem, "version": "1.0"},
    ]})
}

#[test]
fn a_standby_shows_the_group_and_names_the_host_for_other_commands() {
    let standby = || vec![error("standby", "hsm2 is a standby; the active daemon is hsm1")];
    let mock = MockApi::start(view(Some("hsm1"), true), standby());
    for words in ["hsm status", "status"] {
        let rows = ["no failover alerts", "hsm1 active healthy 1.0", "hsm2 standby healthy 1.0"];
        assert_run(&mock.run(words), 0, &rows);
    }
    let json: Value = serde_json::from_str(&mock.run("hsm status --json").stdout).unwrap();
    assert_eq!((&json["failover"]["active"], json.get("queued")), (&json!("hsm1"), None));
    let findings =
        ["ok daemon hsm2 is running as a standby", "ok failover hsm1 is active", "`ctool doctor` on hsm1"];
    assert_run(&mock.run("doctor --only hsm"), 0, &findings);
    for words in ["mover list", "hsm lock", "hsm switchover", "hsm events", "mover drain m --wait"] {
        assert_run(&mock.run(words), 1, &["run this command on hsm1", "no `api_listen`"]);
    }

    let mock = MockApi::start(view(Some("hsm1"), false), standby());
    let warnings = ["WARNING no healthy standby is left", "hsm2 standby unhealthy 1.0 it cannot reach MDT 0"];
    assert_run(&mock.run("hsm status"), 0, &warnings);
}

#[test]
fn a_request_is_repeated_only_if_it_is_a_query_or_had_no_effect() {
    let standby = || error("standby", "no daemon is active yet");
    let stopping = || error("stopping", "the daemon is stopping");
    for (words, second, code, text, requests) in [
        ("hsm lock", standby(), 0, "locked", 3),
        ("hsm lock", None, 1, "may have been executed", 2),
        ("hsm lock", stopping(), 1, "the daemon is stopping", 2),
        ("hsm switchover", None, 1, "may have been executed", 2),
        ("request failed", stopping(), 3, "no failed requests", 3),
    ] {
        let mock = MockApi::start(view(None, true), vec![standby(), second, success(json!([]))]);
        assert_run(&mock.run(words), code, &[text]);
        assert_eq!(mock.requests().len(), requests, "{words}: {:?}", mock.requests());
    }
}

#[test]
fn a_wait_continues_after_a_takeover() {
    let movers =
        |running: u64| success(json!([{"id": "m", "connected": true, "running": {"archive": running}}]));
    let replies =
        vec![success(json!({})), movers(1), None, error("standby", "no daemon is active yet"), movers(0)];
    let mock = MockApi::start(view(None, true), replies);
    assert_eq!(json_of(&mock.run("mover drain m --wait --json"))["running"], 0);
}

#[test]
fn the_c_client_skips_silent_and_closed_hosts() {
    let server = Server::answering(json!({"lock": {"command": "lock"}}));
    let port = server.port;
    // The kernel accepts connections for this socket, as for a daemon that hangs.
    let _silent = TcpListener::bind(("127.0.0.2", port)).unwrap();
    let words = format!("-H 127.0.0.2,127.0.0.3,127.0.0.1 -p {port} --timeout 60 --lock");
    assert_run(&ctool(Path::new("/dev/null"), &words), 0, &["ok"]);
    let commands: Vec<Value> =
        [server.next(), server.next()].map(|message| message["command"].clone()).into();
    assert_eq!(commands, ["ehlo", "lock"]);
}

#[test]
fn commands_follow_two_real_daemons() {
    let bed = Testbed::start("client-failover");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    let [first, second] = [0, 1].map(|node| group.name(node));
    let [tls, other_tls] = ["tls", "other-tls"].map(|name| bed.directory().join(name));
    let authority = Authority::create(&tls, "test").unwrap();
    authority.issue(&Request::new("alice", Role::Admin)).unwrap();
    Authority::create(&other_tls, "other").unwrap().issue(&Request::new("alice", Role::Admin)).unwrap();
    let settings = Settings::new().line(format!("redis_host {}", redis.host()));
    group.configure(&settings);
    for node in 0..2 {
        let address = group.address(node).ip();
        let name = format!("hsm{node}");
        authority.issue(&Request { addresses: vec![address], ..Request::new(&name, Role::Server) }).unwrap();
        let tls = tls.display();
        let api = format!(
            "api_listen {address}:5125\ntls_ca {tls}/ca.crt\ntls_cert {tls}/{name}.crt\ntls_key \
             {tls}/{name}.key"
        );
        group.configure_daemon(node, &settings.clone().line(api));
    }
    group.start();
    // This file lists both hosts and has no socket, as on a mover's host.
    let listed = bed.configuration();
    let empty = Path::new("/dev/null");
    let alice = format!("--certificate {}/alice.crt", tls.display());
    let on_standby =
        |words: &str| ctool(empty, &format!("{words} --socket {}", group.api_socket(1).display()));

    let assert_roles = |status: &Value| {
        let daemons = status["failover"]["daemons"].as_array().unwrap();
        for (name, role) in [(&first, "active"), (&second, "standby")] {
            let daemon = daemons.iter().find(|daemon| daemon["name"] == name.as_str()).unwrap();
            assert!(daemon["role"] == role && daemon["healthy"] == true, "{status}");
        }
    };
    let without_certificate = json_of(&on_standby("hsm status --json"));
    assert_roles(&without_certificate);
    assert!(without_certificate["queue_unavailable"].is_string(), "{without_certificate}");
    let redirected = json_of(&on_standby(&format!("hsm status --json {alice}")));
    assert_roles(&redirected);
    assert_eq!(redirected["queued"]["restore"], 0);
    assert_run(&on_standby("hsm lock"), 1, &[&format!("run this command on {first}"), "client certificate"]);
    let distrusted = on_standby(&format!("hsm lock --certificate {}/alice.crt", other_tls.display()));
    assert_run(&distrusted, 1, &["certificate verification failed"]);
    let overview = json_of(&ctool(&listed, &format!("status --json {alice}")));
    assert_roles(&overview["hsm"][0]);
    assert_eq!(overview["hsm"][0]["queued"]["restore"], 0);
    let doctor = ctool(&listed, &format!("doctor --only hsm --server {second} {alice}"));
    assert!(doctor.stdout.contains(&format!("{first} is active; healthy standbys: {second}")), "{doctor:#?}");
    assert_run(&ctool(&listed, &format!("-H {second}")), 0, &["clients_connected"]);

    // A command that a local daemon may have executed is not sent to the other hosts.
    let mock = MockApi::start(view(None, true), vec![None]);
    let with_hosts =
        std::fs::read_to_string(mock.configuration()).unwrap() + &format!("host {first},{second}\n");
    std::fs::write(mock.configuration(), with_hosts).unwrap();
    assert_run(&mock.run(&format!("hsm lock {alice}")), 1, &["may have been executed"]);
    assert_eq!(json_of(&mock.run(&format!("hsm status --json {alice}")))["lock"], "unlocked");

    assert_run(&on_standby(&format!("hsm switchover --to hsm9 {alice}")), 1, &["no standby named hsm9"]);
    let switched = on_standby(&format!("hsm switchover --to {second} {alice}"));
    assert_run(&switched, 0, &[&format!("{second} is now the active daemon")]);
    group.wait_standby(0, 1);
    let upload = ctool(&listed, &format!("hsm reconcile /dev/null --json {alice}"));
    assert_eq!(json_of(&upload)["listed"], 0);

    // An event stream and a drain outlast a daemon that hangs, although its connections stay open.
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = MoverSettings::new(&bed, "m1", 3).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&harness::Request::default());
    bed.wait("the copy has begun", || mover.journal().iter().any(|step| step.step == "begun"));
    let spawn = |name: &str, words: &str| {
        let words = format!("{words} --server {second},{first} {alice}");
        Process::spawn(name, command(empty, &words), &bed.log_path(name))
    };
    let events = spawn("events", "hsm events --json");
    let mut drain = spawn("drain", "mover drain m1 --wait");
    // The drain can happen before the subscription. The stream then lacks the drain's event, but has its
    // alert.
    bed.wait("the stream shows the drain", || {
        has_event(&events, |event| event["alert"]["kind"] == "drained")
    });
    group.process(1).freeze();
    assert_run(&ctool(empty, &format!("mover list --server {second},{first} {alice}")), 0, &["m1"]);
    bed.wait("the stream follows the new daemon", || {
        has_event(&events, |event| event["alert"]["kind"] == "no_standby")
    });
    assert!(drain.is_running(), "{}", drain.log());
    gate.open();
    let status = bed.wait_for("the drain has ended", || drain.status());
    assert!(status.success(), "{}", drain.log());
    files.wait_archived();
    assert_run(&ctool(&listed, &format!("-H {second},{first}")), 0, &["clients_connected"]);
    group.process(1).signal(Signal::CONT);
}
