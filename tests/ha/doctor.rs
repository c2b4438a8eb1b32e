//! `ctool doctor` on a site that uses only HA, with a real manager and real agents.

use std::path::Path;
use std::process::{Command, Stdio};

use harness::TEST_VARIABLE;
use harness::ha::{Cluster, Fencing, Shape};
use serde_json::Value;

fn ctool(cluster: &Cluster) -> Command {
    let mut command = Command::new(cluster.program("ctool"));
    command.env("COORDINATOOL_HA_SOCKET", cluster.socket()).env("COORDINATOOL_CONF", "/dev/null");
    command.env(TEST_VARIABLE, cluster.directory()).stdin(Stdio::null());
    command
}

/// Returns the exit code, and each finding as `CHECK STATUS SUBJECTS: DETAIL`.
fn doctor(cluster: &Cluster, certificates: &Path) -> (i32, Vec<String>) {
    let output = ctool(cluster).args(["doctor", "--json", "--tls-dir"]).arg(certificates).output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"));
    let line = |finding: &Value| {
        let text = |field: &str| finding[field].as_str().unwrap();
        let subjects: Vec<String> = serde_json::from_value(finding["subjects"].clone()).unwrap();
        format!("{} {} {}: {}", text("check"), text("status"), subjects.join(","), text("detail"))
    };
    (output.status.code().unwrap(), report["findings"].as_array().unwrap().iter().map(line).collect())
}

#[track_caller]
fn assert_report((code, lines): (i32, Vec<String>), expected_code: i32, expected_starts: &[&str]) {
    for start in expected_starts {
        assert!(lines.iter().any(|line| line.starts_with(start)), "no `{start}` in {lines:#?}");
    }
    assert_eq!(code, expected_code, "{lines:#?}");
}

#[test]
fn the_manager_agents_fence_devices_and_certificates_are_checked() {
    let mut cluster = Cluster::start(Shape::pair().set("fence_monitor_interval", "300ms"));
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    let authority = cluster.directory().join("authority");
    for arguments in [&["init", "--name", "test"][..], &["issue", "h0", "--days", "10"]] {
        let output =
            ctool(&cluster).arg("cert").args(arguments).arg("--dir").arg(&authority).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    cluster.wait_until("the manager has checked the fence devices", |cluster| {
        doctor(cluster, &authority).1.iter().any(|line| line.starts_with("fence_devices ok h0,h1"))
    });
    let expiring = format!("certificates warning : {} expires on", authority.join("h0.crt").display());
    let healthy =
        ["hsm not_checked", "manager ok", "agents ok h0,h1", "certificates not_checked h1:", &expiring];
    assert_report(doctor(&cluster, &authority), 0, &healthy);
    assert!(cluster.fenced().is_empty());

    cluster.behave("fence.status.h1", &["code 1", "say wrong password"]);
    cluster.wait_until("the doctor reports the fence device", |cluster| doctor(cluster, &authority).0 == 1);
    assert_report(doctor(&cluster, &authority), 1, &["fence_devices ok h0:", "fence_devices failed h1:"]);

    cluster.kill_manager();
    let expected = ["manager failed", "agents not_checked", "fence_devices not_checked", &expiring];
    assert_report(doctor(&cluster, &authority), 1, &expected);
}

#[test]
fn a_lost_host_without_a_fence_device_fails_both_checks() {
    let mut cluster = Cluster::start(Shape::pair().fencing("h1", Fencing::None));
    cluster.wait_placed(&[("g0", "h0"), ("g1", "h1")]);
    cluster.kill_agent("h1");
    cluster.wait_host("h1", "lost");
    let expected = [
        "agents ok h0:",
        "agents failed h1: the host is unresponsive",
        "fence_devices not_checked h0:",
        "fence_devices failed h1: no fence device",
    ];
    assert_report(doctor(&cluster, cluster.directory()), 1, &expected);
}
