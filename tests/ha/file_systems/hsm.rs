//! Tests how `ctool fs stop`, `fs start` and the manager handle HSM requests. The daemon and a mover run on
//! an embedded Lustre with the same file system name.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::process::Stdio;
use std::sync::{Arc, Mutex};

use harness::ha::{Cluster, Shape};
use harness::{
    Daemon, FSNAME, FileSet, Gate, MoverSettings, Request, Settings, Signal, Testbed, Value, json,
};

use super::support::*;
use crate::problems::{AlertKind, Alerts, DrainProgress, Problems, has_alert, wait_alert};

/// Waits until an alert reports that HSM work is held, and the drain for the MDT's group has reached a stage.
fn wait_drain(cluster: &Cluster, group: &str, is_wanted: impl Fn(&DrainProgress) -> bool) {
    cluster.wait_until("the drain is shown", |cluster| {
        has_alert(cluster, FSNAME, AlertKind::HsmHeld)
            && Problems::of(cluster).drain_progress(group).is_some_and(&is_wanted)
    });
}

#[test]
fn running_requests_finish_before_a_stop_and_queued_ones_resume_after_the_start() {
    let mut cluster = Cluster::with_site(slow_detection());
    let disks = [cluster.add_disk(1, ON_H0), cluster.add_disk(1, ON_H1)];
    cluster.write_file_system(FSNAME, &[("MDT0000", &disks[0]), ("OST0000", &disks[1])]);
    cluster.start_agents();
    cluster.start_manager();
    cluster.run_client(&format!("fs create {FSNAME} --yes"));

    let bed = Testbed::start("fs-stop");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = MoverSettings::new(&bed, "m1", 1).own_archive(&bed).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    bed.wait("three archive requests are running", || daemon.status()["running_archive"] == 3);

    let line = |verb: &str| format!("fs {verb} {FSNAME} --hsm-socket {}", bed.api_socket().display());
    let printed = cluster.run_client(&(line("stop") + " --dry-run"));
    assert!(printed.contains("3 running requests") && daemon.status()["locked"] != 1, "{printed}");
    let is_locked = || daemon.status()["locked"] == 1;
    let begin_stop = || {
        let stop = line("stop") + " --yes";
        let stop = cluster.client_command(&stop.split(' ').collect::<Vec<_>>()).spawn().unwrap();
        bed.wait("the daemon is locked", is_locked);
        stop
    };

    // Interrupting the stop unlocks the daemon again.
    let mut stop = begin_stop();
    rustix::process::kill_process(rustix::process::Pid::from_child(&stop), Signal::INT).unwrap();
    assert_eq!((stop.wait().unwrap().code(), is_locked()), (Some(130), false));

    // A stop that fails also unlocks the daemon. This stop cannot stop the unmanaged MDT, and waits until it
    // is cancelled.
    cluster.run_client(&format!("unmanage {FSNAME}-MDT0000"));
    let unmanage = cluster.status().commands[0].id;
    let stop = line("stop") + " --yes --hsm-wait 1s";
    let mut stop = cluster.client_command(&stop.split(' ').collect::<Vec<_>>()).spawn().unwrap();
    let status = cluster.wait("the stop is submitted", |status| status.commands[0].id > unmanage);
    assert!(is_locked());
    cluster.order(&format!("commands/{}/cancel", status.commands[0].id), &json!({})).unwrap();
    assert_eq!((stop.wait().unwrap().code(), is_locked()), (Some(1), false));
    cluster.run_client(&format!("manage {FSNAME}-MDT0000"));

    let mut stop = begin_stop();
    cluster.settle();
    assert_eq!(cluster.site().mounted().len(), 2);
    gate.open();
    assert!(stop.wait().unwrap().success());
    assert_eq!((cluster.site().mounted().len(), mover.copies()), (0, 3));

    let start = line("start") + " --no-wait";
    let begun = cluster.client(&start.split(' ').collect::<Vec<_>>());
    assert!(String::from_utf8_lossy(&begun.stderr).contains("stays held") && is_locked(), "{begun:?}");
    let printed = String::from_utf8(begun.stdout).unwrap();
    cluster.run_client(&format!("wait {}", printed.split_whitespace().next_back().unwrap()));
    cluster.run_client(&line("start"));
    files.wait_archived();
}

/// Starts a cluster whose file system has these additional keys.
fn cluster_with(keys: &str) -> Cluster {
    let mut cluster = Cluster::with_site(slow_detection());
    let disks = [cluster.add_disk(1, ON_H0), cluster.add_disk(1, ON_H1)];
    cluster.write_file_system(FSNAME, &[("MDT0000", &disks[0]), ("OST0000", &disks[1])]);
    let file = cluster.directory().join(format!("ha.d/{FSNAME}.yaml"));
    fs::write(&file, format!("{keys}\n{}", fs::read_to_string(&file).unwrap())).unwrap();
    cluster.start_agents();
    cluster.start_manager();
    cluster.run_client(&format!("fs create {FSNAME} --yes"));
    cluster
}

#[test]
fn the_manager_drains_before_it_moves_an_mdt_and_keeps_the_operators_lock() {
    let bed = Testbed::start("mdt-move");
    let mut daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = MoverSettings::new(&bed, "m1", 1).own_archive(&bed).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    bed.wait("three archive requests are running", || daemon.status()["running_archive"] == 3);
    let absent = bed.directory().join("absent.sock");
    let cluster = cluster_with(&format!("hsm: [{}, {}]", absent.display(), bed.api_socket().display()));
    let mdt = format!("{FSNAME}-MDT0000");
    // The daemon has no source to reconcile with, which is no reason for an alert.
    let comment = cluster.wait_event("hsm_not_reconciled", FSNAME);
    assert!(!cluster.status().has_alert(FSNAME, AlertKind::HsmNotReconciled), "{comment}");
    let begin_move = || {
        let moving = cluster.client_command(&["move", &mdt]).stdout(Stdio::piped()).spawn().unwrap();
        wait_drain(&cluster, &mdt, |progress| *progress == DrainProgress::RequestsRunning { count: 3 });
        assert_eq!(daemon.status()["locked"], 1);
        moving
    };
    let output = |moving: std::process::Child| {
        let output = moving.wait_with_output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };

    let moving = begin_move();
    cluster.run_client(&format!("fs skip-drain {FSNAME}"));
    assert!(output(moving).contains("an operator skipped the drain, with 3 running requests"));
    cluster.wait_event("hsm_resumed", FSNAME);
    assert_ne!(daemon.status()["locked"], 1);

    let moving = begin_move();
    daemon.lock(1);
    assert_eq!(cluster.site().mounted()[&mdt], "h1");
    gate.open();
    assert!(output(moving).contains(&format!("done: the HSM work of {FSNAME} was drained in")));
    cluster.wait_until("the hold has ended", |cluster| cluster.happened("hsm_resumed", FSNAME) == 2);
    assert_eq!((&daemon.status()["locked"], mover.copies()), (&json!(1), 3));
    daemon.lock(0);
    files.wait_archived();

    daemon.kill();
    let command = begin(&cluster, &format!("groups/{mdt}/move"));
    wait_drain(&cluster, &mdt, |progress| matches!(progress, DrainProgress::DaemonUnavailable { .. }));
    cluster.run_client(&format!("fs skip-drain {FSNAME}"));
    cluster.run_client(&format!("wait {command}"));
    wait_alert(&cluster, FSNAME, AlertKind::HsmNotReconciled);
}

#[test]
fn the_manager_drains_over_tls() {
    let bed = Testbed::start("drain-tls");
    let agents = bed.directory().join("ocf");
    let agent = agents.join("resource.d/lustre/Lustre");
    fs::create_dir_all(agent.parent().unwrap()).unwrap();
    let mounted = bed.directory().join("mounted");
    let script =
        "case $1 in start) touch $f;; stop) rm -f $f;; monitor) [ -e $f ] || exit 7;; *) exit 3;; esac";
    fs::write(&agent, format!("#!/bin/sh\nf={}\n{script}\n", mounted.display())).unwrap();
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755)).unwrap();
    let shape = Shape::hosts(1).set("check_service_nodes", "false").set("detection_time", "50s");
    let mut cluster = match Cluster::isolated(shape.ocf_root(agents.to_str().unwrap())) {
        Ok(cluster) => cluster,
        Err(why) => return harness::skip(&why),
    };
    let tls = cluster.certificates().display().to_string();
    let address = bed.address().ip();
    let issued = cluster.client(&[
        "ca",
        "issue",
        "hsm",
        "--role",
        "server",
        "--also",
        &address.to_string(),
        "--dir",
        &tls,
    ]);
    assert!(issued.status.success(), "{issued:?}");
    let settings = format!(
        "api_listen {address}:5125\ntls_ca {tls}/ca.crt\ntls_cert {tls}/hsm.crt\ntls_key {tls}/hsm.key"
    );
    let daemon = Daemon::start(&bed, &Settings::new().line(settings).line("reconcile_command /bin/true"));
    let target = "{name: MDT0000, mgs: true, device: /dev/mapper/mdt, hosts: [h0]}";
    fs::create_dir_all(cluster.directory().join("ha.d")).unwrap();
    let text = format!("name: {FSNAME}\nhsm: ['{address}:5129', '{address}']\ntargets: [{target}]");
    fs::write(cluster.directory().join(format!("ha.d/{FSNAME}.yaml")), text).unwrap();
    cluster.start_agents();
    cluster.start_manager();

    cluster.wait_event("hsm_reconciling", FSNAME);
    bed.wait("the daemon logs the request", || {
        harness::log::has_event(&daemon.log(), "reconciliation_requested")
    });
    assert!(daemon.log().contains("(certificate) requested a reconciliation"), "{}", daemon.log());
    let result = cluster.command(&format!("groups/{FSNAME}-MDT0000/stop")).unwrap();
    assert!(result.contains("was drained in") && !mounted.exists(), "{result}");
    cluster.wait_event("hsm_resumed", FSNAME);
}

/// Serves the API of a standby, or of a daemon that predates holds. Returns its lock.
fn mock_daemon(socket: UnixListener, is_standby: bool) -> Arc<Mutex<Value>> {
    let lock = Arc::new(Mutex::new(json!("unlocked")));
    let shared = Arc::clone(&lock);
    std::thread::spawn(move || {
        for mut stream in socket.incoming().flatten() {
            let mut reader = BufReader::new(&stream);
            let head: Vec<String> =
                (&mut reader).lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
            let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = String::new();
            reader.take(length.unwrap_or(0)).read_to_string(&mut body).unwrap();
            let mut lock = shared.lock().unwrap();
            let (code, answer) = match head[0].split(' ').nth(1).unwrap() {
                _ if is_standby => (503, json!({"errors": ["hsm2 is a standby"], "kind": "standby"})),
                "/api/v1/hsm/status" => (200, json!({"response": {"fsname": FSNAME, "lock": *lock}})),
                "/api/v1/hsm/lock" => {
                    *lock = body.parse::<Value>().unwrap()["lock"].take();
                    (200, json!({"response": null}))
                }
                path => (404, json!({"errors": [format!("there is no {path}")]})),
            };
            let answer = answer.to_string();
            let _ = write!(stream, "HTTP/1.1 {code} X\r\ncontent-length: {}\r\n\r\n{answer}", answer.len());
        }
    });
    lock
}

#[test]
fn the_client_locks_a_daemon_that_predates_holds_and_the_manager_reports_it() {
    let directory = harness::TestDirectory::new("old-daemon");
    let socket = directory.join("api.sock");
    let standby = directory.join("standby.sock");
    let lock = mock_daemon(UnixListener::bind(&socket).unwrap(), false);
    mock_daemon(UnixListener::bind(&standby).unwrap(), true);
    let cluster = cluster_with(&format!("hsm: [{}, {}]", standby.display(), socket.display()));
    let only_standby = format!("{FSNAME} --yes --hsm-socket {}", standby.display());
    let printed = refused(&cluster, &format!("fs stop {only_standby}"));
    assert!(printed.contains("hsm2 is a standby"), "{printed}");
    let both = format!("{only_standby} --hsm-socket {}", socket.display());
    let printed = cluster.run_client(&format!("fs stop {both}"));
    assert!(printed.contains("the HSM daemon is too old"), "{printed}");
    assert_eq!(*lock.lock().unwrap(), "locked");
    cluster.run_client(&format!("fs start {both}"));
    assert_eq!(*lock.lock().unwrap(), "unlocked");
}
