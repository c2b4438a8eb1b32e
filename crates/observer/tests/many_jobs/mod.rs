//! Checks the ranking and the memory use of the reader process with 100,000 active job ids on each target.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, BufWriter, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Instant;

use serde_json::Value;

pub const JOBS: u64 = 100_000;
/// User 777 has this many jobs. Each of them is less busy than any job of another user.
const SMALL_JOBS: u64 = 5000;
/// Each target has this many jobs of its own that are busier there than the job `wide.3`.
const LOCAL_JOBS: u64 = 150;
const UNIT: &str = include_str!("../../../../systemd/coordinatool-observer.service");

/// Returns a description of the cost of a reading. `other_lines` is appended to each job.
pub fn check_ranking(targets: usize, other_lines: &str) -> String {
    let root = tempfile::tempdir().unwrap();
    let baseline = tempfile::tempfile().unwrap();
    let write =
        |step| (0..targets).map(|target| write_jobs(root.path(), target, step, other_lines)).sum::<u64>();
    write(0);
    read(root.path(), &baseline);
    let megabytes = write(1) / 1_000_000;
    let started = Instant::now();
    let (facts, peak_bytes) = read(root.path(), &baseline);
    let took = started.elapsed();

    assert_eq!(facts["problems"], Value::Null);
    let sums = &facts["file_systems"]["big"];
    assert_eq!(
        [0, 1, 2].map(|rank| sums["top"][rank]["id"].as_str().unwrap()),
        ["new.1", "stream.2", "wide.3"]
    );
    assert_eq!(sums["users"][0]["id"], "777");
    for target in 0..targets {
        let current = &facts["targets"][target]["current"];
        let writes = current["users"][0]["rates"][0].as_f64().unwrap() * current["seconds"].as_f64().unwrap();
        assert!((writes / (10 * SMALL_JOBS) as f64 - 1.0).abs() < 0.001, "{current}");
        assert_eq!(current["top"][0]["id"], "new.1");
        assert!(!facts["targets"][target].to_string().contains("wide.3"));
    }
    let mebibytes = (peak_bytes + baseline.metadata().unwrap().len()) >> 20;
    assert!(
        mebibytes < number_after(UNIT, "MemoryMax=") / 2,
        "{mebibytes} MiB leave too little for the other sources"
    );
    format!("{megabytes} MB of job_stats ranked in {took:.1?} with {mebibytes} MiB of memory")
}

/// Writes the `job_stats` of a target after `step` intervals, and returns its size.
fn write_jobs(root: &Path, target: usize, step: u64, other_lines: &str) -> u64 {
    let directory = root.join(format!("proc/fs/lustre/obdfilter/big-OST{target:04x}"));
    fs::create_dir_all(&directory).unwrap();
    let mut file = BufWriter::new(File::create(directory.join("job_stats")).unwrap());
    let mut add = |id: &str, writes: u64, size: u64| {
        let sum = writes * size;
        writeln!(file, "- job_id: {id}\n  write_bytes: {{ samples: {writes}, sum: {sum} }}").unwrap();
        file.write_all(other_lines.as_bytes()).unwrap();
    };
    for job in 0..JOBS {
        let (user, writes) = if job < SMALL_JOBS { (777, 10) } else { (1000 + job % 500, 11 + job % 7) };
        add(&format!("simulation_{job}.{user}"), 900_000_000 + step * writes, 4096);
    }
    for job in 0..LOCAL_JOBS {
        add(&format!("local_{target}_{job}.{}", 2000 + job), step * 1001, 4096);
    }
    add("wide.3", step * 1000, 4096);
    add("stream.2", step * 5, 16 << 20);
    if step > 0 {
        add("new.1", 20_000, 1);
    }
    file.into_inner().unwrap().metadata().unwrap().len()
}

/// Runs a reader process as the observer does. Returns its JSON and its peak memory use in bytes.
fn read(root: &Path, baseline: &File) -> (Value, u64) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coordinatool-observer"));
    command.arg("--root").arg(root).args(["read", "jobs", "--baseline"]);
    let mut child = command.stdin(baseline.try_clone().unwrap()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = BufReader::new(child.stdout.take().unwrap());
    // The output is larger than a pipe, so the process has finished its work but cannot exit yet.
    output.fill_buf().unwrap();
    let status = fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap();
    let output = io::read_to_string(output).unwrap();
    assert!(child.wait().unwrap().success());
    (serde_json::from_str(output.lines().next().unwrap()).unwrap(), number_after(&status, "VmHWM:") << 10)
}

fn number_after(text: &str, key: &str) -> u64 {
    let value = text.split_once(key).unwrap().1.trim_start();
    value.split(|character: char| !character.is_ascii_digit()).next().unwrap().parse().unwrap()
}
