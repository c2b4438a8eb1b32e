//! Tests the manager's startup, shutdown and startup errors.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Stdio;

use harness::Signal;
use harness::ha::{Cluster, Shape};

use crate::problems::{AlertKind, Alerts, wait_alert};

/// Runs a manager that must fail to start, and returns its exit code and standard error.
fn run(cluster: &Cluster, name: &str, arguments: &[&str]) -> (Option<i32>, String) {
    let mut command = cluster.manager_command(name);
    let output = command.args(arguments).stdin(Stdio::null()).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[test]
fn the_socket_and_the_state_are_for_their_owner_only() {
    let cluster = Cluster::start(Shape::pair());
    let mode = |path: &std::path::Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&cluster.socket()), 0o600);
    let state = cluster.manager_state("manager");
    assert_eq!(mode(&state), 0o700);
    assert_eq!(mode(&state.join("state")), 0o600);
}

#[test]
fn two_managers_cannot_share_a_state() {
    let cluster = Cluster::start(Shape::pair());
    let state = cluster.manager_state("manager").display().to_string();
    let (code, stderr) = run(&cluster, "second", &["--state-dir", &state]);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("another manager uses this directory"), "{stderr}");
    let socket = cluster.socket().display().to_string();
    let (code, stderr) = run(&cluster, "third", &["--socket", &socket]);
    assert_eq!(code, Some(1), "{stderr}");
    assert!(stderr.contains("another manager listens on it"), "{stderr}");
    // The first manager is not affected.
    assert_eq!(cluster.ask("GET", "/api/v1/ha/status", "").code, 200);
}

#[test]
fn all_configuration_errors_are_reported_together() {
    let cluster = Cluster::new(Shape::pair());
    let text = fs::read_to_string(cluster.configuration()).unwrap();
    let broken = text.replace("home_host: h0", "home_host: h7").replace("detection_time:", "detektion_time:");
    fs::write(cluster.configuration(), broken).unwrap();
    let (code, stderr) = run(&cluster, "manager", &[]);
    assert_eq!(code, Some(64), "{stderr}");
    for words in ["detektion_time", "detection_time", "h7", "ha.yaml:"] {
        assert!(stderr.contains(words), "no {words} in {stderr}");
    }
    assert!(!cluster.manager_state("manager").exists(), "the state directory must not be created");
}

#[test]
fn the_manager_does_not_start_without_certificates() {
    let cluster = Cluster::new(Shape::pair());
    let mut command = std::process::Command::new(harness::Programs::find().path("coordinatool"));
    command.arg("ha-manager").arg("--config").arg(cluster.configuration());
    command.arg("--state-dir").arg(cluster.manager_state("manager")).args(["--tls-dir", "/nonexistent"]);
    command.arg("--socket").arg(cluster.socket());
    let output = command.output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(64), "{stderr}");
    assert!(
        stderr.contains("/nonexistent/") && stderr.contains("cert issue manager --role manager"),
        "{stderr}"
    );
}

#[test]
fn an_old_socket_is_replaced_and_a_file_is_not() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.kill_manager();
    assert!(cluster.socket().exists());
    cluster.start_manager();
    cluster.stop_manager();
    assert!(!cluster.socket().exists(), "a clean stop must remove the socket");
    fs::write(cluster.socket(), "precious").unwrap();
    let (code, stderr) = run(&cluster, "again", &["--socket", &cluster.socket().display().to_string()]);
    assert_eq!((code, stderr.contains("is not a socket")), (Some(64), true), "{stderr}");
    assert_eq!(fs::read_to_string(cluster.socket()).unwrap(), "precious");
}

#[test]
fn stopping_and_starting_the_manager_disturbs_nothing() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let before = cluster.history();
    let epoch = cluster.status().epoch;
    cluster.stop_manager();
    cluster.start_manager();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.kill_manager();
    cluster.start_manager();
    let status = cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    assert_eq!(status.epoch, epoch + 2, "each start must increment the epoch");
    let starts_and_stops = |history: &[harness::ha::Record]| {
        history.iter().filter(|one| one.what != "monitor" && one.what != "probe").count()
    };
    assert_eq!(starts_and_stops(&before), starts_and_stops(&cluster.history()), "{:?}", cluster.history());
}

#[test]
fn a_paused_manager_does_not_act_on_stale_state() {
    let mut cluster = Cluster::start(Shape::pair());
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.signal_manager(Signal::STOP);
    // While the manager is paused, an operator moves a group manually.
    cluster.stop_group_by_hand("g0");
    cluster.start_group_by_hand("g0", "h1");
    cluster.signal_manager(Signal::CONT);
    cluster.wait("g0 is found on h1", |status| status.runs_on("g0", "h1"));
    assert!(cluster.doubles().is_empty());
}

#[test]
fn the_configuration_can_come_from_a_pipe() {
    let mut cluster = Cluster::new(Shape::pair());
    let path = cluster.configuration();
    let text = fs::read_to_string(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert!(std::process::Command::new("mkfifo").args(["-m", "600"]).arg(&path).status().unwrap().success());
    let generator = std::thread::spawn(move || fs::write(path, text).unwrap());

    cluster.start_agents();
    cluster.start_manager();
    generator.join().unwrap();
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
}

#[test]
fn the_status_hides_the_secrets_of_a_resource() {
    let mut shape = Shape::pair();
    shape.groups[0].parameters.insert("db_password".to_owned(), "hunter2".to_owned());
    let mut cluster = Cluster::new(shape);
    cluster.start_manager();

    let status = cluster.ask("GET", "/api/v1/ha/status", "").json().to_string();
    assert!(status.contains(r#""db_password":"(secret)""#) && !status.contains("hunter2"), "{status}");
}

#[test]
fn an_agents_certificate_raises_an_alert_until_it_is_renewed() {
    let mut cluster = match Cluster::isolated(Shape::pair()) {
        Ok(cluster) => cluster,
        Err(reason) => return harness::skip(&reason),
    };
    let renew = |cluster: &Cluster, days: &str| {
        let mut command = std::process::Command::new(cluster.program("ctool"));
        command.args(["cert", "issue", "--renew", "h1", "--days", days, "--dir"]).arg(cluster.certificates());
        let output = command.output().unwrap();
        assert!(output.status.success(), "{output:?}");
    };

    renew(&cluster, "10");
    cluster.start_agents();
    cluster.start_manager();
    cluster.wait_connected();
    wait_alert(&cluster, "h1", AlertKind::Certificate);
    assert!(!cluster.status().has_alert("h0", AlertKind::Certificate));

    renew(&cluster, "365");
    cluster.wait("the alert has cleared", |status| !status.has_alert("h1", AlertKind::Certificate));
    assert!(cluster.fenced().is_empty());
}
