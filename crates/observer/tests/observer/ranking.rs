//! Tests the ranking of jobs with real reader processes.

use std::fs::{self, File};
use std::process::{Command, Stdio};

#[test]
fn the_ranking_is_right_with_100_000_job_ids_on_each_target() {
    println!("{}", crate::many_jobs::check_ranking(3, ""));
}

#[test]
fn a_killed_reader_leaves_the_baseline_for_the_next_one() {
    let root = tempfile::tempdir().unwrap();
    let directory = root.path().join("proc/fs/lustre/mdt/a-MDT0000");
    fs::create_dir_all(&directory).unwrap();
    let pipe = directory.join("job_stats");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let baseline = tempfile::tempfile().unwrap();
    let has_rates = [false, true, false].map(|is_killed| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
        command.arg("--root").arg(root.path()).args(["read", "jobs", "--baseline"]);
        let mut reader = command.stdin(baseline.try_clone().unwrap()).stdout(Stdio::piped()).spawn().unwrap();
        // This blocks until the reader has opened the pipe.
        let writer = File::create(&pipe).unwrap();
        if is_killed {
            reader.kill().unwrap();
        }
        drop(writer);
        String::from_utf8(reader.wait_with_output().unwrap().stdout).unwrap().contains("\"current\"")
    });
    assert_eq!(has_rates, [false, false, true]);
}
