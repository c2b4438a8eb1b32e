//! Simulates the job and client statistics of a target, by dividing the target's counters among jobs.

use std::path::{Path, PathBuf};

use super::lustre_files::{noise, write};

pub const STORM_JOB: &str = "untar_all.4105";
pub const STORM_USER: &str = "4105";
pub const STORM_CLIENT: &str = "10.1.0.19@o2ib";
const STORM_OPERATIONS_PER_SECOND: f64 = 200_000.0;

/// Formats a statistics line from the operation's name, samples, unit and sum.
pub type LineFormat = fn(&str, u64, &str, u64) -> String;

/// Starts a metadata storm by [`STORM_JOB`]. `directory` is the web UI's test directory.
pub fn start_storm(directory: &Path, mdt: &str) {
    write(storm_switch(directory, mdt), "");
}

pub fn stop_storm(directory: &Path, mdt: &str) {
    std::fs::remove_file(storm_switch(directory, mdt)).unwrap();
}

fn storm_switch(directory: &Path, mdt: &str) -> PathBuf {
    directory.join(format!("storm-on-{mdt}"))
}

/// The jobs of one mount of a target.
#[derive(Default)]
pub struct JobFiles {
    storm_operations: f64,
}

impl JobFiles {
    /// Advances a storm on `target`, and returns the operations per second that it adds. `root` is the root
    /// directory of the target's server.
    pub fn advance_storm(&mut self, root: &Path, target: &str, seconds: f64) -> f64 {
        if !storm_switch(root.parent().unwrap(), target).exists() {
            return 0.0;
        }
        self.storm_operations += STORM_OPERATIONS_PER_SECOND * seconds;
        STORM_OPERATIONS_PER_SECOND
    }

    /// Writes the files in the target's directory `service`. Each job runs on its own client. `operations` is
    /// the target's total, and `lines` formats a fraction of the target's counters.
    pub fn write(
        &self,
        service: &Path,
        jobs: &[&str],
        operations: f64,
        lines: impl Fn(f64, LineFormat) -> String,
    ) {
        let target = service.file_name().unwrap().to_str().unwrap();
        // The half operation keeps rounding errors from changing the counters after the storm has ended.
        let storm_part = (self.storm_operations.floor() + 0.5) / operations.max(1.0);
        let weight = |job: &&str| 0.1 + noise((job, &target[..target.len() - 4])).powi(2);
        let scale = (1.0 - storm_part) / jobs.iter().map(weight).sum::<f64>();
        let ordinary =
            (1..).zip(jobs).map(|(client, job)| (*job, format!("10.1.0.{client}@o2ib"), weight(job) * scale));
        let storm = (self.storm_operations > 0.0).then(|| (STORM_JOB, STORM_CLIENT.to_owned(), storm_part));
        // A file per client and target would overload the simulation of a large site.
        let has_client_files = target[..target.len() - 1].ends_with("000");
        let mut text = "job_stats:".to_owned();
        for (job, nid, part) in ordinary.chain(storm) {
            text += &format!("\n- job_id: {job}\n{}", lines(part, job_line));
            if has_client_files {
                write(service.join(format!("exports/{nid}/stats")), lines(part, stats_line));
            }
        }
        write(service.join("job_stats"), text);
    }
}

pub fn job_line(name: &str, samples: u64, unit: &str, sum: u64) -> String {
    format!("  {name}: {{ samples: {samples}, unit: {unit}, min: 1, max: 1, sum: {sum} }}")
}

pub fn stats_line(name: &str, samples: u64, unit: &str, sum: u64) -> String {
    format!("{name} {samples} samples [{unit}] 1 1 {sum} 1")
}
