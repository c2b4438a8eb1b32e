//! Simulates the job and client statistics of a target, by dividing the target's counters among jobs.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use coordinatool_web::activity::ActorKind;
use coordinatool_web::activity::history::{ActivityHistory, Place};
use coordinatool_web::activity::ranking::{Details, Ranking, Rates, Row, Selection};
use coordinatool_web::metrics::ObjectKind;

use super::lustre_files::{Target, noise, write};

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
        // Adding half an operation keeps rounding errors from changing the counters after the storm has
        // ended.
        let storm_part = (self.storm_operations.floor() + 0.5) / operations.max(1.0);
        let ordinary = shares(target, jobs).map(|(job, nid, part)| (job, nid, part * (1.0 - storm_part)));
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

/// Returns the job ids of the simulated site. `first` is one of them.
pub fn site_jobs(first: &str) -> [&str; 7] {
    [first, "wrf.exe.1041", "python3.1041", "gmx_mpi.2210", "bwa.3307", "rsync.0", "find.2210"]
}

/// Returns each job with its client and its fraction of the target's load.
fn shares<'a>(target: &str, jobs: &[&'a str]) -> impl Iterator<Item = (&'a str, String, f64)> {
    let weight = |job: &&str| 0.1 + noise((job, &target[..target.len() - 4])).powi(2);
    let total: f64 = jobs.iter().map(weight).sum();
    (1..).zip(jobs).map(move |(client, job)| (*job, format!("10.1.0.{client}@o2ib"), weight(job) / total))
}

/// Records the rankings of the hour before `end`.
pub fn write_history(history: &ActivityHistory, targets: &[Target], jobs: &[&str], end: u64) {
    for at in (end - 3600..=end).step_by(60) {
        for kind in ActorKind::ALL {
            let record = |place, parts: &[Ranking], selection| {
                let sum = Ranking::sum(parts.iter().map(|part| (part, 1.0)), selection).unwrap();
                history.record(place, kind, at, sum).unwrap();
            };
            let mut by_file_system = BTreeMap::<_, Vec<_>>::new();
            for target in targets {
                let ranking = [ranking(target, kind, jobs, at)];
                record(Place::Target(&target.name), &ranking, Selection::WithoutDetails);
                by_file_system.entry(target.name.rsplit_once('-').unwrap().0).or_default().extend(ranking);
            }
            for (name, parts) in by_file_system {
                record(Place::FileSystem(name), &parts, Selection::All);
            }
        }
    }
}

fn ranking(target: &Target, kind: ActorKind, jobs: &[&str], at: u64) -> Ranking {
    let metric = |name| target.metric(name, at) as f32;
    let mut total = Rates::default();
    let operations: Vec<_> = if target.kind == ObjectKind::Ost {
        total.read_bytes = metric("read");
        total.write_bytes = metric("write");
        let requests_per_byte = metric("requests") / (total.read_bytes + total.write_bytes);
        ["read", "write"].map(|name| (name, metric(name) * requests_per_byte)).into()
    } else {
        ["open", "close", "getattr", "setattr", "unlink", "mkdir"].map(|name| (name, metric(name))).into()
    };
    total.operations = operations.iter().map(|(_, rate)| rate).sum();
    let rows = shares(&target.name, jobs).filter_map(|(job, nid, part)| {
        let user = job.rsplit_once('.').and_then(|(_, uid)| uid.parse::<u32>().ok());
        let (id, user) = match kind {
            ActorKind::Job => (job.to_owned(), user),
            ActorKind::User => (user?.to_string(), None),
            ActorKind::Client => (nid, None),
        };
        let mut rates = Rates::default();
        rates.add_weighted(total, part as f32);
        let operations = operations.iter().map(|&(name, rate)| (name.into(), rate * part as f32)).collect();
        let details = Details { operations, targets: vec![(target.name.as_str().into(), rates)] };
        Some(Row { id: id.into(), rates, user, details: Some(details.into()) })
    });
    Ranking { total, rows: rows.collect() }
}

pub fn job_line(name: &str, samples: u64, unit: &str, sum: u64) -> String {
    format!("  {name}: {{ samples: {samples}, unit: {unit}, min: 1, max: 1, sum: {sum} }}")
}

pub fn stats_line(name: &str, samples: u64, unit: &str, sum: u64) -> String {
    format!("{name} {samples} samples [{unit}] 1 1 {sum} 1")
}
