//! Describes the benchmark machine and reads the resource usage of processes. Both benchmarks use this
//! module.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// Returns a description of this machine, with one property per line.
pub fn describe() -> String {
    let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
    let after = |text: &str, key: &str| {
        let line = text.lines().find(|line| line.starts_with(key));
        line.and_then(|line| line.split_once(':')).map_or("?".to_owned(), |(_, rest)| rest.trim().to_owned())
    };
    let output_of = |program: &str, arguments: &[&str]| {
        let output = Command::new(program).args(arguments).output();
        output.map_or("?".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let cpus = std::thread::available_parallelism().map_or(0, usize::from);
    format!(
        "date      {}\ncommit    {}\ncpu       {} ({cpus} usable)\nmemory    {}\nkernel    \
             {}\nload      {}\nEverything runs over loopback on one machine. Other work on the machine \
             raises the load and slows the runs.",
        date(),
        output_of("git", &["describe", "--always", "--dirty"]),
        after(&read("/proc/cpuinfo"), "model name"),
        after(&read("/proc/meminfo"), "MemTotal"),
        read("/proc/sys/kernel/osrelease").trim(),
        load(),
    )
}

/// Returns the current time in UTC.
pub fn date() -> String {
    let output = Command::new("date").args(["-u", "+%Y-%m-%d %H:%M UTC"]).output();
    output.map_or("?".to_owned(), |output| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Returns the load averages over 1, 5 and 15 minutes.
pub fn load() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').take(3).collect::<Vec<_>>().join(" ")
}

/// Reads the resource usage of the process with this pid from `/proc`.
#[derive(Debug, Clone, Copy)]
pub struct ProcessStats(pub u32);

impl ProcessStats {
    /// Returns the CPU time of all threads, excluding child processes, with a resolution of 10 ms.
    pub fn cpu(self) -> Duration {
        let text = fs::read_to_string(format!("/proc/{}/stat", self.0)).unwrap_or_default();
        let fields = text.rsplit_once(')').map_or("", |(_, rest)| rest);
        let ticks = fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse::<u64>().ok());
        Duration::from_millis(ticks.sum::<u64>() * 10)
    }

    /// Returns the current and the peak resident memory, in MiB.
    pub fn memory(self) -> (f64, f64) {
        (self.status("VmRSS:") / 1024.0, self.status("VmHWM:") / 1024.0)
    }

    /// Returns the anonymous resident memory, in MiB.
    pub fn anonymous(self) -> f64 {
        self.status("RssAnon:") / 1024.0
    }

    /// Returns the locked memory, in MiB.
    pub fn locked(self) -> f64 {
        self.status("VmLck:") / 1024.0
    }

    pub fn threads(self) -> f64 {
        self.status("Threads:")
    }

    fn status(self, key: &str) -> f64 {
        let text = fs::read_to_string(format!("/proc/{}/status", self.0)).unwrap_or_default();
        let line = text.lines().find_map(|line| line.strip_prefix(key));
        let value = line.and_then(|rest| rest.split_whitespace().next()?.parse().ok());
        value.unwrap_or(f64::NAN)
    }

    /// Returns the number of open files.
    pub fn files(self) -> usize {
        fs::read_dir(Path::new("/proc").join(self.0.to_string()).join("fd")).map_or(0, Iterator::count)
    }
}
