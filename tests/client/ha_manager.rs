//! Tests the command lines against a real manager whose agents are unreachable. Tests that need agents are in
//! `tests/ha`.

use std::net::TcpListener;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use crate::ha_support::{RunResult, program, run};
use harness::{Process, poll, wait_limit};
use serde_json::Value;
use tempfile::TempDir;

const CONFIG: &str = "\
hosts:
- {hostname: oss1, address: 127.0.0.1, port: PORT1}
- {hostname: oss2, address: 127.0.0.1, port: PORT2}
resources:
- {name: pool1, kind: lab/res, parameters: {name: a}, dependents: [ost1]}
- {name: ost1, kind: lab/res, parameters: {name: b}, dependents: []}
resource_groups:
- {root: pool1, home_host: oss1, failover_hosts: [oss2]}
";

/// A running manager and its directory.
struct Live {
    directory: TempDir,
    manager: Process,
    /// Reserves the agents' ports. Nothing responds on them.
    _ports: [TcpListener; 2],
}

impl Live {
    fn start() -> Self {
        let directory = TempDir::new().unwrap();
        let ports = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [first, second] =
            [0, 1].map(|index: usize| ports[index].local_addr().unwrap().port().to_string());
        let config = CONFIG.replace("PORT1", &first).replace("PORT2", &second);
        std::fs::write(directory.path().join("ha.yaml"), config).unwrap();
        let manager = Self::spawn(&directory);
        let live = Self { directory, manager, _ports: ports };
        live.wait();
        live
    }

    fn spawn(directory: &TempDir) -> Process {
        let path = |name: &str| directory.path().join(name);
        let mut command = Command::new(harness::program("coordinatool"));
        command.arg("ha-manager").arg("--config").arg(path("ha.yaml")).arg("--socket").arg(path("ha.sock"));
        command.arg("--state-dir").arg(path("state")).arg("--statefile").arg(path("none"));
        command.args(["--manage-resources", "--insecure-loopback"]).stdin(Stdio::null());
        Process::spawn("manager", command, &path("log"))
    }

    fn wait(&self) {
        poll(wait_limit(), || (self.ha(&["status"]).code == Some(0)).then_some(()))
            .expect("the manager should respond");
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn ha(&self, arguments: &[&str]) -> RunResult {
        let mut command = program("coordinatool-client");
        command.arg("ha").args(arguments).env("COORDINATOOL_HA_SOCKET", self.path("ha.sock"));
        run(command)
    }

    fn good(&self, arguments: &[&str]) -> String {
        let ran = self.ha(arguments);
        assert_eq!((ran.code, ran.err.as_str()), (Some(0), ""), "{arguments:?}: {ran:?}");
        ran.out
    }

    fn halo(&self, arguments: &[&str]) -> RunResult {
        let mut command = program("halo");
        command.args(arguments).env("HALO_SOCKET", self.path("ha.sock"));
        run(command)
    }
}

#[test]
fn commands_show_up_in_status_and_events() {
    let live = Live::start();
    let status = live.good(&["status"]);
    assert!(
        status.starts_with("Cluster lustre: managed (epoch 1)\n") && status.contains("\n  ost1 "),
        "{status}"
    );
    let out = live.good(&["unmanage", "pool1", "--reason", "a test"]);
    assert!(out.ends_with("\ndone\n"), "{out}");
    assert!(live.good(&["status", "-x"]).contains("unmanaged"));
    assert!(live.good(&["history", "pool1"]).contains("unmanage        pool1: a test (by "));
    // `move` takes any resource of a group. This one is rejected because no agent is connected.
    assert_eq!(live.ha(&["move", "ost1"]), live.ha(&["move", "pool1"]));
    // Each command is rejected for a different reason.
    for (arguments, words) in [
        (&["fence", "oss9"][..], "'oss9'"),
        (&["reset", "oss1"], "Could not reset 'oss1': Host has not been fenced."),
        (&["manage", "ost1"], "Specify root resource ID."),
        (&["move", "pool1"], "pool1"),
        (&["start", "nothing"], "nothing"),
        (&["wait", "99"], "99"),
    ] {
        let ran = live.ha(arguments);
        assert_eq!(ran.code, Some(1), "{arguments:?}: {ran:?}");
        assert!(ran.err.contains(words), "{arguments:?}: {ran:?}");
    }
    let out = live.good(&["manage", "pool1", "--dry-run", "--json"]);
    let line: Value = serde_json::from_str(&out).unwrap();
    assert!(line["command"].is_null() && line["consequences"].is_array(), "{line}");
    let out = live.good(&["maintenance", "pool1", "--for", "1h", "--json"]);
    let line: Value = serde_json::from_str(&out).unwrap();
    assert_eq!(line["progress"]["state"], "done", "{line}");
    assert!(live.good(&["status", "-x"]).contains("maintenance until"));
    live.good(&["maintenance", "pool1", "--end"]);
    let number = line["command"].to_string();
    assert!(live.good(&["wait", &number]).starts_with("done"));
    let events: Vec<Value> =
        live.good(&["events", "--json"]).lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert!(events.iter().any(|event| event["event"] == "unmanage" && event["object"] == "pool1"));
    assert!(live.good(&["events", "--object", "oss7"]).is_empty());
    live.good(&["events", "clear"]);
    assert!(!live.good(&["events"]).contains("unmanage"), "cleared events are hidden");
    assert!(live.good(&["history", "pool1"]).contains("unmanage"), "the history keeps cleared events");
}

#[test]
fn a_file_that_changed_is_loaded_or_refused() {
    let live = Live::start();
    assert!(live.ha(&["reload", "--dry-run"]).out.contains("the configuration is unchanged"));
    let text = std::fs::read_to_string(live.path("ha.yaml")).unwrap();
    std::fs::write(live.path("ha.yaml"), text.replace("name: b}", "name: c}")).unwrap();
    let ran = live.ha(&["reload", "--dry-run"]);
    assert_eq!(ran.code, Some(0), "{ran:?}");
    assert!(ran.out.contains("ost1"), "{ran:?}");
    let ran = live.ha(&["reload", "-y"]);
    assert!(ran.code == Some(0) && ran.out.ends_with("done\n"), "{ran:?}");
    let preview: Value = serde_json::from_str(&live.good(&["reload", "--dry-run", "--json"])).unwrap();
    assert_eq!(preview["difference"], serde_json::json!([]), "{preview}");
    std::fs::write(live.path("ha.yaml"), text.replace("oss1, failover", "oss3, failover")).unwrap();
    let ran = live.ha(&["reload"]);
    assert_eq!(ran.code, Some(64), "{ran:?}");
    assert!(ran.err.contains("ha.yaml:8: ") && ran.err.contains("oss3"), "{ran:?}");
    assert_eq!(live.ha(&["reload", "-y"]).code, Some(64), "-y does not change the exit code");
}

#[test]
fn halo_output_matches_the_original() {
    let live = Live::start();
    let ran = live.halo(&["status"]);
    let lines: Vec<&str> = ran.out.lines().collect();
    assert!(lines[0].starts_with("pool1               \t(lab/res)\tUnknown"), "{ran:?}");
    assert!(lines[1].starts_with(" ost1               \t(lab/res)\tUnknown"), "{ran:?}");
    assert_eq!(
        lines[2..6],
        ["", "Connected hosts:\t", "Disconnected hosts:\toss[1-2]", "Events: "],
        "{ran:?}"
    );
    let ran = live.halo(&["unmanage", "pool1", "--reason", "a test"]);
    assert_eq!(ran, RunResult { code: Some(0), out: String::new(), err: String::new() });
    let shown = live.halo(&["status", "-e", "1"]).out;
    assert!(shown.contains(" (Unmanaged)\n"), "{shown}");
    assert!(shown.ends_with(" event=unmanage object=pool1 comment=\"a test\"\n"), "{shown}");
    for (arguments, words) in [
        (&["unmanage", "x"][..], "Could not update 'x': Resource group not found.\n"),
        (&["fence", "x"], "Could not fence 'x': host not found.\n"),
        (&["reset", "oss1"], "Could not reset 'oss1': Host has not been fenced.\n"),
    ] {
        assert_eq!(live.halo(arguments), RunResult { code: Some(1), out: String::new(), err: words.into() });
    }
    assert_eq!(live.halo(&["events", "clear"]).code, Some(0));
    assert!(!live.halo(&["status"]).out.contains("event=unmanage"));
    assert!(live.halo(&["events", "show"]).out.contains("event=unmanage"));
}

/// `events --follow` reconnects after a manager restart, and repeats no event.
#[test]
fn a_manager_may_restart() {
    let mut live = Live::start();
    let mut command = program("coordinatool-client");
    command.args(["ha", "events", "--follow", "--json"]).env("COORDINATOOL_HA_SOCKET", live.path("ha.sock"));
    let follow = Process::spawn("follow", command, &live.path("followed"));
    let file = live.path("followed");
    let followed = || std::fs::read_to_string(&file).unwrap_or_default();
    let start_times = || -> Vec<i64> {
        let log = followed();
        let events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        events
            .filter(|event| event["event"] == "manager_started")
            .map(|event| event["at"].as_i64().unwrap())
            .collect()
    };
    let first = poll(wait_limit(), || start_times().first().copied()).expect("past events should be shown");

    // The log also has standard error, whose lines start with the program's name.
    live.manager.signal(harness::Signal::KILL);
    poll(wait_limit(), || {
        followed().lines().any(|line| line.starts_with("coordinatool-client: ")).then_some(())
    })
    .expect("the lost connection should be reported");

    let again = Live::spawn(&live.directory);
    let second = poll(wait_limit(), || start_times().into_iter().find(|time| *time != first))
        .expect("new events should be shown");
    assert_eq!(start_times(), [first, second], "{}", followed());
    assert!(followed().contains("lost the connection to the HA manager"), "{}", followed());
    drop((follow, again));
}
