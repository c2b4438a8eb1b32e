//! Runs the observer on a recording of a server with Lustre 2.15.8 and ZFS 2.1.11.
//!
//! In `data/zfs-2.15.txt`, a line `==> PATH <==` starts a file, and `==> $ COMMAND <==` starts the output of
//! a program.

use std::fs;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::Command;

use harness::write_program;
use serde_json::{Value, json};

fn unpack_recording(root: &Path) {
    let programs = root.join("bin");
    fs::DirBuilder::new().mode(0o755).create(&programs).unwrap();
    for program in ["zpool", "lnetctl"] {
        // A call with other arguments than the recorded ones fails.
        write_program(&programs.join(program), "#!/bin/sh\ncat \"$0 $*\"\n");
    }
    // The recording lacks this call. Without routes, it prints nothing.
    fs::write(programs.join("lnetctl route show -v"), "").unwrap();

    for section in include_str!("../data/zfs-2.15.txt").split("==> ").skip(1) {
        let (name, content) = section.split_once(" <==\n").unwrap();
        let path = match name.strip_prefix("$ ") {
            Some(command) => programs.join(command),
            None => root.join(name),
        };
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }
}

/// Returns the JSON of a source, which must have had no problem.
fn read(source: &str) -> Value {
    let root = tempfile::tempdir().unwrap();
    unpack_recording(root.path());

    let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
    command.arg("--root").arg(root.path()).args(["read", source]);
    let output =
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", root.path().display())).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    let text = String::from_utf8(output.stdout).unwrap();
    let facts: Value = text.lines().next().unwrap().parse().unwrap();
    assert_eq!(facts["problems"], Value::Null, "{source}");
    facts
}

#[track_caller]
fn assert_facts(source: &str, expected: &[(&str, Value)]) {
    let facts = read(source);
    for (pointer, value) in expected {
        assert_eq!(facts.pointer(pointer), Some(value), "{source}{pointer}");
    }
}

#[test]
fn targets_and_their_statistics_are_read() {
    assert_facts("host", &[("/version", json!("2.15.8")), ("/health/state", json!("healthy"))]);
    assert_facts(
        "targets",
        &[
            ("/mgs_of", json!(["testfs"])),
            ("/restrictions", json!([])),
            ("/targets/0/device", json!("mdt/mgt")),
            ("/targets/1/mounted_on", json!("/mnt/mdt")),
            ("/targets/1/operations/unlink", json!([6, 40510])),
            ("/targets/1/changelog", json!({"current_index": 0, "users": []})),
            ("/targets/2/backend", json!("zfs")),
            ("/targets/2/size_kilobytes", json!(1_817_600)),
            ("/targets/2/flags/no_create", json!(false)),
            ("/targets/2/recovery/status", json!("INACTIVE")),
            ("/targets/2/operations/write_bytes", json!([9, 2_097_189])),
            ("/targets/2/bulk_io/request_pages/8", json!([256, 2, 2])),
        ],
    );
}

#[test]
fn clients_jobs_and_quotas_are_read() {
    assert_facts(
        "clients",
        &[
            ("/targets/1/busiest/0/id", json!("10.0.0.3@tcp")),
            ("/targets/1/busiest/0/read_bytes", json!(2_117_649)),
        ],
    );
    assert_facts("jobs", &[("/targets/1/target", json!("testfs-OST0000")), ("/targets/1/jobs", json!(0))]);
    assert_facts(
        "usage",
        &[
            ("/quotas/1/kind", json!("project")),
            ("/quotas/1/is_usage_unavailable", json!(true)),
            ("/quotas/1/usage", json!([])),
            ("/quotas/2/kind", json!("user")),
            ("/quotas/2/usage", json!([[0, [17796, 335]]])),
        ],
    );
}

#[test]
fn pools_and_networks_are_read() {
    assert_facts(
        "storage",
        &[
            ("/pools/1/free_bytes", json!(2_002_071_552)),
            ("/components/2/state", json!("ok")),
            ("/components/2/depends_on", json!(["zfs:ost0/dev/disk/by-id/virtio-ost0-part1"])),
            ("/components/3/statistics/checksum_errors", json!(0)),
        ],
    );
    assert_facts(
        "network",
        &[
            ("/interfaces/1/nid", json!("10.0.0.1@tcp")),
            ("/interfaces/1/health", json!(1000)),
            ("/interfaces/1/drop_count", json!(2)),
        ],
    );
}
