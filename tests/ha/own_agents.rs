//! Tests the resource agents in `conf/ocf`, and clones, with real managers and agents.

use std::fs;
use std::path::Path;
use std::process::Command;

use harness::ha::{Cluster, GroupShape, Shape};
use harness::{TestDirectory, write_program};
use serde_json::json;

use crate::problems::{AlertKind, Alerts, WaitReason, has_alert, wait_problems};

/// Creates an OCF root like the packaged one, with mocks of `lnetctl` and `lctl`. The files `HOST.down` and
/// `NID.dead` in the root make the mocks report failures. Returns `None` if the test must be skipped.
fn ocf_root() -> Option<TestDirectory> {
    if !rustix::process::geteuid().is_root() {
        harness::skip("needs root, to write to /run");
        return None;
    }
    let root = TestDirectory::new("ocf");
    let put = |path: &str, text: &str| {
        fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
        write_program(&root.join(path), text);
    };
    put("resource.d/coordinatool/exec", include_str!("../../conf/ocf/exec"));
    put("resource.d/coordinatool/lnet", include_str!("../../conf/ocf/lnet"));
    put("lib/coordinatool/attrd_updater", include_str!("../../conf/ocf/attrd_updater"));
    put("lib/coordinatool/lnetctl", LNETCTL);
    put("lib/coordinatool/lctl", LCTL);
    put("resource.d/site/score", SCORE);
    put("resource.d/site/volume", VOLUME);
    Some(root)
}

/// Mock `lnetctl` with the output format of Lustre 2.17.57. The NID `fd00:0::1@tcp` belongs to this host.
const LNETCTL: &str = r#"#!/bin/sh
if [ "$1" = ping ]; then
    [ "$2" = --timeout ] && [ "$LUSTRE_VERSION" != 2.10.8 ] && [ ! -e "$OCF_ROOT/$4.dead" ] || exit 255
    [ "$4" = fd00:0::1@tcp ] && primary=192.0.2.1@tcp || primary=$4
    printf 'ping:\n-     primary nid: %s\n      Multi-Rail: true\n' "$primary"
    exit 0
fi
[ -e "$OCF_ROOT/$OCF_RESKEY_CRM_meta_on_node.down" ] && status=down || status=up
echo "net:
-     net type: lo
      local NI(s):
      -     nid: 0@lo
            status: up
-     net type: tcp
      local NI(s):
      -     nid: 192.0.2.1@tcp
            status: $status"
"#;

/// Mock `lctl`. A ping takes 20 ms; from Lustre 2.16 on, the timeout of `lctl ping` is in milliseconds.
const LCTL: &str = r#"#!/bin/sh
case $1 in
--version) echo "lctl ${LUSTRE_VERSION:-2.17.0}" ;;
list_nids) printf '192.0.2.1@tcp\nfd00::1@tcp\n' ;;
ping)
    case $LUSTRE_VERSION in 2.1[6-9].*) [ "$3" -ge 20 ] || exit 1 ;; esac
    [ ! -e "$OCF_ROOT/$2.dead" ]
    ;;
esac
"#;

/// A resource agent that reports a score like `healthLNET`. Like that agent, it fails only if `attrd_updater`
/// fails.
const SCORE: &str = r#"#!/bin/sh
host=$OCF_ROOT/$OCF_RESKEY_CRM_meta_on_node
case $1 in
start) touch "$host.started" ;;
stop) exec rm -f "$host.started" ;;
monitor) [ -e "$host.started" ] || exit 7 ;;
*) exit 3 ;;
esac
[ -e "$host.down" ] && score=0 || score=1000
attrd_updater -n pingd -v $score -d 5s -q
"#;

/// A resource agent that mounts `volume` on `path` and checks only that path. Each mount is a line in the
/// file `mounts`.
const VOLUME: &str = r#"#!/bin/sh
line="$OCF_RESKEY_CRM_meta_on_node $OCF_RESKEY_path"
case $1 in
meta-data) echo '<resource-agent><parameters><parameter name="volume" unique="1"/></parameters></resource-agent>' ;;
start) echo "$line" >>"$OCF_ROOT/mounts" ;;
stop) sed -i "/^$line$/d" "$OCF_ROOT/mounts" ;;
monitor) grep -sqx "$line" "$OCF_ROOT/mounts" || exit 7 ;;
esac
"#;

fn resource(name: &str, kind: &str, parameters: &[(&str, &str)]) -> GroupShape {
    let mut group = GroupShape::new(name, "h0", &["h1"])
        .resource_key("operations: {monitor: {interval: 200ms}, stop: {timeout: 6s}}");
    group.children.clear();
    group.kind = kind.to_owned();
    group.parameters = parameters.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    group
}

fn volume(name: &str) -> GroupShape {
    resource(name, "site/volume", &[("volume", "v"), ("path", name)])
}

fn pair(root: &TestDirectory) -> Shape {
    Shape::hosts(2).ocf_root(root.path().to_str().unwrap())
}

fn lines(path: &Path) -> Vec<String> {
    fs::read_to_string(path).unwrap_or_default().lines().map(str::to_owned).collect()
}

fn is_alive(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[test]
fn a_command_is_kept_running_and_leaves_nothing_behind() {
    let Some(root) = ocf_root() else { return };
    // The command's child ignores SIGTERM.
    let command = "(trap '' TERM; exec sleep 300) & echo $! >>children; echo $$ >>leaders; wait";
    let job = resource("job", "exec", &[("command", command), ("directory", root.path().to_str().unwrap())]);
    let cluster = Cluster::start(pair(&root).group(job));
    let living = |file: &str| lines(&root.join(file)).iter().map(|pid| is_alive(pid)).collect::<Vec<_>>();
    cluster.wait_phase(&["job"], "running");
    let leader = lines(&root.join("leaders"))[0].parse().unwrap();
    rustix::process::kill_process(
        rustix::process::Pid::from_raw(leader).unwrap(),
        rustix::process::Signal::KILL,
    )
    .unwrap();
    cluster.wait_until("the command is restarted", |_| living("leaders") == [false, true]);
    assert_eq!(living("children"), [false, true]);
    cluster.command_with("stop", &json!({"target": "job"})).unwrap();
    assert_eq!([living("leaders"), living("children")], [[false; 2]; 2]);
}

#[test]
fn a_command_that_cannot_run_is_reported() {
    let Some(root) = ocf_root() else { return };
    let cluster = Cluster::start(pair(&root).group(resource("job", "exec", &[("command", "/nonexistent")])));
    let status =
        cluster.wait("the failure is reported", |status| !status.resource("job").failures.is_empty());
    let failure = &status.resource("job").failures[0];
    assert!(failure.what.contains("exited immediately"), "{failure:?}");
}

#[test]
fn a_group_leaves_a_host_whose_network_is_down() {
    for (kind, reason) in [("lnet", "no LNet interface is up"), ("site/score", "pingd is 0")] {
        let Some(root) = ocf_root() else { return };
        let name = format!("net{}", std::process::id());
        let mut group = volume("ost");
        group.keys.push(format!("prefers: [{name}]"));
        let mut shape = pair(&root).group(group).set("leave_after", "2s");
        shape.clones.push(resource(&name, kind, &[]));
        let cluster = Cluster::start(shape);
        let instances = ["h0", "h1"].map(|host| format!("{name}@{host}"));
        cluster.wait_phase(&["ost", &instances[0], &instances[1]], "running");
        cluster.command("hosts/h0/failback").unwrap();
        fs::write(root.join("h0.down"), "").unwrap();
        let status = cluster.wait("the group has moved, and the instance has an alert", |status| {
            status.runs_on("ost", "h1") && status.has_alert(&instances[0], AlertKind::GroupFailed)
        });
        assert!(status.alert_texts(&instances[0]).contains(reason), "{:?}", status.alerts);
        assert_eq!((lines(&root.join("mounts")), cluster.fenced()), (vec!["h1 ost".to_owned()], vec![]));
        fs::remove_file(root.join("h0.down")).unwrap();
        assert!(cluster.client(&["clear", &instances[0]]).status.success());
        cluster.wait_phase(&[&instances[0]], "running");
        assert!(cluster.client(&["stop", &name]).status.success());
        cluster.wait_phase(&[&instances[0], &instances[1]], "stopped");
    }
}

#[test]
fn networks_and_peers_are_checked() {
    let Some(root) = ocf_root() else { return };
    fs::write(root.join("192.0.2.9@tcp.dead"), "").unwrap();
    for (version, networks, peers, code) in [
        ("2.17.0", "tcp0", "", 0),
        ("2.17.0", "tcp, o2ib", "", 1),
        ("2.17.0", "", "192.0.2.9@tcp,192.0.2.2@tcp", 0),
        ("2.17.0", "", "192.0.2.1@tcp0 192.0.2.9@tcp", 1),
        ("2.17.0", "", "fd00:0::1@tcp 192.0.2.9@tcp", 1),
        ("2.17.0", "", "192.0.2.1@tcp", 0),
        ("2.12.9", "", "192.0.2.2@tcp", 0),
        ("2.12.9", "", "192.0.2.9@tcp", 1),
        ("2.10.8", "", "192.0.2.2@tcp", 0),
        ("2.10.8", "", "192.0.2.9@tcp", 1),
    ] {
        let run = |action: &str| {
            let mut agent = Command::new(root.join("resource.d/coordinatool/lnet"));
            agent.arg(action).env("OCF_ROOT", root.path()).env("OCF_RESOURCE_INSTANCE", root.path());
            agent.env("PATH", format!("{}:/usr/bin:/bin", root.join("lib/coordinatool").display()));
            agent
                .env("LUSTRE_VERSION", version)
                .env("OCF_RESKEY_networks", networks)
                .env("OCF_RESKEY_peers", peers)
                .output()
                .unwrap()
                .status
                .code()
        };
        assert_eq!(
            ["start", "stop", "monitor"].map(run),
            [code, 0, 7].map(Some),
            "{version} {networks} {peers}"
        );
    }
}

fn at_home_on_h1(group: GroupShape) -> GroupShape {
    GroupShape { home: "h1".into(), failover: vec!["h0".into()], ..group }
}

#[test]
fn resources_with_equal_unique_parameters_are_started_once() {
    let Some(root) = ocf_root() else { return };
    let cluster = Cluster::start(pair(&root).group(volume("a")).group(at_home_on_h1(volume("b"))));
    cluster.wait("one group runs and the other has an alert", |status| {
        let phases = ["a", "b"].map(|name| status.group(name).phase.as_str());
        phases.contains(&"running")
            && phases.contains(&"frozen")
            && has_alert(&cluster, "b", AlertKind::DuplicateResource)
    });
    assert_eq!(lines(&root.join("mounts")).len(), 1);
}

#[test]
fn a_renamed_resource_is_recognized_by_its_unique_parameters() {
    let Some(root) = ocf_root() else { return };
    let mut cluster = Cluster::start(pair(&root).group(volume("a")));
    cluster.wait_phase(&["a"], "running");
    cluster.reshape(|shape| shape.groups = vec![at_home_on_h1(volume("b"))]);
    cluster.command("reload").unwrap();
    let active = WaitReason::Active { resource: "a".into(), host: "h0".into() };
    wait_problems(&cluster, "an alert reports that b waits for a", |problems| {
        problems.is_waiting("b", |reason| *reason == active)
    });
    assert_eq!(lines(&root.join("mounts")), ["h0 a"]);
    for verb in ["stop", "start"] {
        cluster.command_with(verb, &json!({"target": "b"})).unwrap();
        cluster.wait_phase(&["b"], if verb == "stop" { "stopped" } else { "running" });
    }
    assert_eq!(lines(&root.join("mounts")), ["h1 b"]);
}
