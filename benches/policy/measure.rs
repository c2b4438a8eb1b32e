//! Times a workload and prints its result.

use std::fs;
use std::time::Instant;

use crate::machine::ProcessStats;

/// `work` returns the number of units that it has processed. The CPU time and the memory are those of this
/// process, without its children.
pub fn measure(name: &str, unit: &str, work: impl FnOnce() -> u64) {
    let process = ProcessStats(std::process::id());
    // Resets the peak memory (proc_pid_clear_refs(5)).
    let _ = fs::write("/proc/self/clear_refs", "5");
    let cpu_before = process.cpu();
    let read_before = disk_bytes("read_bytes:");
    let written_before = disk_bytes("write_bytes:");
    let start = Instant::now();
    let count = work();
    let seconds = start.elapsed().as_secs_f64();
    println!(
        "{name:<42} {:>8.0} {unit}/s; {seconds:.2} s, {:.2} s CPU, {:.0} MiB; {} bytes read and {} written \
         for each",
        count as f64 / seconds,
        (process.cpu() - cpu_before).as_secs_f64(),
        process.memory().1,
        (disk_bytes("read_bytes:") - read_before) / count,
        (disk_bytes("write_bytes:") - written_before) / count,
    );
}

pub fn print_size(bytes: u64, entries: u64) {
    println!("{:<42} {:>8} bytes per entry", "  size of the database", bytes / entries);
}

fn disk_bytes(key: &str) -> u64 {
    let text = fs::read_to_string("/proc/self/io").expect("the kernel has no I/O accounting");
    text.lines().find_map(|line| line.strip_prefix(key)).unwrap().trim().parse().unwrap()
}
